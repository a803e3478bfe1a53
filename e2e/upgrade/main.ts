// Entry point of `npm run e2e:upgrade`. Upgrades a cluster from an older version to this one, one replica at
// a time and under client load, and tests rollback for as long as it is supported.

import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { canNamespace, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { buildNetwork, type Host, hubAddresses } from '@skep/testing/harness/network.ts'
import { olderTree, type Tree, versionOf } from '@skep/testing/harness/release.ts'
import { type Row, runUpgrade } from './steps.ts'

const HELP = `npm run e2e:upgrade -- [--from v0.3.0] [--seed N] [--rate 120] [--folder PATH] [--loopback] [--keep]

  --from NAME    a tag or a commit of this history; its tree is built beside this one, once
  --seed N       what the users say
  --rate N       requests a second, 20 to 1000
  --folder PATH  where data folders and logs are made
  --loopback     no hosts of their own, even where they could be had
  --keep         logs and the last answers also when all went well

With root every replica has a network and a disk of its own; without it, addresses of loopback.
Exit codes: 0 all well, 1 something lost, unanswered, wrong or stuck, 64 usage.`

/** Exit code of a run that was interrupted by a signal. */
const STOPPED = 130
/** Two extra hosts: one for a replica that joins and leaves, and one for restoring backups. */
const SPARE = 2
const SOURCES = 4

type Settings = {
  readonly from: string
  readonly seed: number
  readonly rate: number
  readonly folder: string
  readonly keep: boolean
  /** Directory of the older tree. Set only when the script re-executes itself inside a network namespace. */
  readonly tree: string | undefined
}

const say = (line: string): void => void process.stdout.write(`${line}\n`)

function parseSettings(): Settings | number {
  try {
    const { values } = parseArgs({
      options: {
        ...{ from: { type: 'string', default: 'v0.3.0' }, seed: { type: 'string' } },
        ...{ rate: { type: 'string', default: '120' }, folder: { type: 'string', default: tmpdir() } },
        ...{ loopback: { type: 'boolean' }, tree: { type: 'string' }, inside: { type: 'string' } },
        help: { type: 'boolean' },
        keep: { type: 'boolean', default: false },
      },
    })
    if (values.help === true) {
      say(HELP)
      return 0
    }
    const rate = Number(values.rate)
    if (!(rate >= 20 && rate <= 1000)) throw new Error('--rate: a number from 20 to 1000')
    const seed = Number(values.seed ?? Date.now() % 1_000_000)
    if (!Number.isInteger(seed) || seed < 0) throw new Error('--seed: a whole number')
    const folder = values.inside ?? mkdtempSync(join(values.folder, 'skep-upgrade-'))
    return { from: values.from, seed, rate, folder, keep: values.keep, tree: values.tree }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
}

async function run(settings: Settings, older: Tree, alone: boolean): Promise<number> {
  const names = Array.from({ length: 3 + SPARE }, (_, i) => `host ${i}`)
  const onLoopback = (name: string, i: number): Host => ({
    ...{ name, address4: `127.0.88.${i + 1}`, address6: '::1', enter: [] },
  })
  const hosts = alone ? names.map(onLoopback) : await buildNetwork(names)
  const sources = alone
    ? Array.from({ length: SOURCES }, (_, i) => `127.0.88.${200 + i}`)
    : hubAddresses(SOURCES)
  const { from, seed, rate, folder, keep } = settings
  say(`seed ${seed}`)
  const { rows, faults, notes } = await runUpgrade({
    older,
    from,
    seed,
    rate,
    folder,
    hosts,
    sources,
    alone,
    keep,
    say,
  })
  say(`\n${table(rows)}\n`)
  for (const note of notes) say(note)
  for (const fault of faults) say(`FAILED  ${fault}`)
  if (faults.length > 0) {
    say(`logs and the last answers: ${folder}`)
    say(`again: npm run e2e:upgrade -- --from ${from} --seed ${seed} --rate ${rate}`)
  } else if (keep) say(`kept: ${folder}`)
  else rmSync(folder, { recursive: true, force: true })
  say(`upgrade: ${rows.length} steps passed, ${faults.length > 0 ? 1 : 0} failed`)
  return faults.length > 0 ? 1 : 0
}

function table(rows: readonly Row[]): string {
  const head = ['step', 'seconds', 'silence ms', 'slowest ms', 'answers', 'unanswered']
  const cells = rows.map((row) => [
    ...[row.what, (row.tookMs / 1000).toFixed(1), row.silenceMs.toFixed(0), row.worstMs.toFixed(0)],
    ...[String(row.answers), String(row.unanswered)],
  ])
  const widths = head.map((title, i) => Math.max(title.length, ...cells.map((cell) => cell[i]!.length)))
  const pad = (cell: string, i: number): string =>
    i === 0 ? cell.padEnd(widths[i]!) : cell.padStart(widths[i]!)
  return [head, ...cells].map((line) => line.map(pad).join('  ')).join('\n')
}

async function main(): Promise<number> {
  const settings = parseSettings()
  if (typeof settings === 'number') return settings
  const { tree, from, folder } = settings
  if (tree !== undefined) {
    const older = { root: tree, node: join(tree, 'node_modules/.bin/node'), version: versionOf(tree) }
    return run(settings, older, false)
  }
  // Build the older tree before entering the network namespace, which cannot reach a package registry.
  const older = await olderTree(from, say).catch((error: Error) => {
    for (const line of error.message.split('\n')) say(`FAILED  ${line}`)
    say('upgrade: 0 steps passed, 1 failed')
    return undefined
  })
  if (older === undefined) return 1
  if (process.argv.includes('--loopback') || !canNamespace()) return run(settings, older, true)
  const inside = ['--inside', folder, '--tree', older.root]
  const code = await runInNamespaces(fileURLToPath(import.meta.url), [...process.argv.slice(2), ...inside])
  if (code === STOPPED) rmSync(folder, { recursive: true, force: true })
  return code
}

process.exit(await main())
