// Entry point of `npm run crash`. Tests a real tracker process on a real disk against SIGKILL under load,
// file corruption, a full disk and dying threads. No acknowledged join may be lost, and the process may not
// keep running in a degraded state.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { JoinRecorder } from '@skep/testing/harness/join-recorder.ts'
import { freePorts } from '@skep/testing/harness/processes.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { damageRuns } from './corruption.ts'
import { fullDisk, tryMountTmpfs, unmount } from './full-disk.ts'
import { crashRounds, SOURCE, type TrackerSetup } from './rounds.ts'
import { threadRuns } from './threads.ts'

const HELP = `npm run crash -- [--rounds 200] [--damage 60] [--seed N] [--folder PATH] [--only kill,damage,disk,threads]

  --rounds N     kill -9 at a random moment under load, so many times
  --damage N     flipped bytes, each on a copy of the data folder (a quarter more with cut and torn tails each)
  --seed N       random moments, bytes and swarms follow from it (the times of a real machine do not)
  --folder PATH  where the data folders are made: a real disk
  --only LIST    some of: kill, damage, disk, threads

Exit codes: 0 nothing lost, 1 something lost or wrong, 64 usage.`

const TORRENTS = 4000
const PARTS = ['kill', 'damage', 'disk', 'threads'] as const

type Part = (typeof PARTS)[number]
type Settings = { rounds: number; damage: number; seed: number; folder: string; parts: ReadonlySet<Part> }

function parseSettings(): Settings | number {
  try {
    const { values } = parseArgs({
      options: {
        rounds: { type: 'string', default: '200' },
        damage: { type: 'string', default: '60' },
        seed: { type: 'string', default: String(Date.now() % 1_000_000) },
        folder: { type: 'string', default: tmpdir() },
        only: { type: 'string', default: PARTS.join(',') },
        help: { type: 'boolean' },
      },
    })
    if (values.help === true) {
      process.stdout.write(`${HELP}\n`)
      return 0
    }
    const whole = (name: 'rounds' | 'damage' | 'seed'): number => {
      const value = Number(values[name])
      if (!Number.isInteger(value) || value < 0 || value > 1_000_000)
        throw new Error(`--${name}: a whole number`)
      return value
    }
    const parts = new Set(values.only.split(',') as Part[])
    for (const part of parts) if (!PARTS.includes(part)) throw new Error(`--only: no such part: ${part}`)
    return {
      rounds: whole('rounds'),
      damage: whole('damage'),
      seed: whole('seed'),
      folder: values.folder,
      parts,
    }
  } catch (error) {
    process.stderr.write(`${(error as Error).message}\n${HELP}\n`)
    return 64
  }
}

const print = (line: string): void => void process.stdout.write(`${line}\n`)
const median = (values: readonly number[]): number =>
  [...values].sort((a, b) => a - b)[values.length >> 1] ?? Number.NaN

/** Runs the kill rounds, then corrupts the data that they left. Returns the number of failures. */
async function killAndDamage(setup: TrackerSetup, settings: Settings): Promise<number> {
  const random = new Random(settings.seed)
  const witness = new JoinRecorder(TORRENTS, settings.seed, SOURCE)
  const rounds = settings.parts.has('kill') ? settings.rounds : 3
  const killed = await crashRounds(setup, witness, random, rounds, print)
  print(
    `kill -9: ${killed.rounds} of ${rounds} rounds, ${killed.answeredJoins} answered joins, ${killed.faults.length} lost or wrong, ` +
      `${killed.cutOff} cut off unanswered, restart median ${median(killed.restartMs).toFixed(0)} ms`,
  )
  if (killed.failed !== undefined) {
    print(`FAILED  ${killed.failed}`)
    return 1
  }
  if (!settings.parts.has('damage')) return 0
  const damaged = await damageRuns(setup, witness, random, settings.damage, print)
  for (const [kind, { refused, whole }] of Object.entries(damaged.byKind))
    print(
      `damage, ${kind}: ${refused + whole} judged: ${refused} refused with a reason, ${whole} served with nothing lost`,
    )
  for (const fault of damaged.faults) print(`FAILED  ${fault}`)
  return damaged.faults.length
}

async function attempt(what: string, run: () => Promise<string[]>): Promise<number> {
  try {
    for (const line of await run()) print(`${what}: ${line}`)
    return 0
  } catch (error) {
    print(`FAILED  ${what}: ${(error as Error).message}`)
    return 1
  }
}

async function main(): Promise<number> {
  const settings = parseSettings()
  if (typeof settings === 'number') return settings
  const folder = mkdtempSync(join(settings.folder, 'skep-crash-'))
  const [udpPort, httpPort] = await freePorts(2)
  const setup: TrackerSetup = {
    folder,
    dataDir: join(folder, 'data'),
    udpPort: udpPort!,
    httpPort: httpPort!,
  }
  const mounted = join(folder, 'small-disk')
  let failed = 0
  print(`seed ${settings.seed}`)
  try {
    if (settings.parts.has('kill') || settings.parts.has('damage'))
      failed += await killAndDamage(setup, settings)
    if (settings.parts.has('disk')) {
      if (tryMountTmpfs(mounted)) {
        mkdirSync(join(mounted, 'data'))
        failed += await attempt('full disk', () =>
          fullDisk({ ...setup, dataDir: join(mounted, 'data') }, mounted),
        )
      } else print('not run: full disk (needs root, to mount a small one)')
    }
    if (settings.parts.has('threads')) failed += await attempt('thread', () => threadRuns(setup))
  } finally {
    unmount(mounted)
    rmSync(folder, { recursive: true, force: true })
  }
  if (failed > 0)
    print(
      `again: npm run crash -- --rounds ${settings.rounds} --damage ${settings.damage} --seed ${settings.seed}`,
    )
  print(`crash: ${failed === 0 ? 'nothing lost' : `${failed} failed`}`)
  return failed === 0 ? 0 : 1
}

process.exit(await main())
