// Entry point of `npm run hostile`. Tests the agent against each hostile peer behavior in turn while one
// honest peer is present, and then against lying peers alone. It runs only inside an isolated network
// namespace.

import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { fileURLToPath } from 'node:url'
import { newCommand, wholeNumber } from '@skep/cli/command.ts'
import { parseOr } from '@skep/cli/errors.ts'
import { findContenders, OURS } from '@skep/load/bench/agent/clients.ts'
import { makeContent } from '@skep/load/bench/agent/content.ts'
import { BENCH_ADDRESS, makeNetwork } from '@skep/load/bench/agent/network.ts'
import { openTracker } from '@skep/load/bench/agent/tracker.ts'
import { fixed, table } from '@skep/load/stats/table.ts'
import { canNamespace, runInNamespaces } from '@skep/testing/harness/namespaces.ts'
import { NAMES, pathTraversalTrial } from './path-traversal.ts'
import { HOSTILE_BEHAVIORS, type Trial, trialWithHonestPeer, trialWithoutHonestPeer } from './trials.ts'

const TMPFS_DIR = '/dev/shm'
const PIECE_BYTES = 256 * 1024
const FIRST_PORT = 7000
/** The `--quick` subset, which runs on every change: one behavior per kind of harm. */
const QUICK = ['garbage', 'garbage-64', 'huge-message', 'out-of-range', 'metadata'] as const
/** Behaviors that send wrong data, which could be mistaken for valid content. */
const LIARS = ['garbage', 'garbage-64', 'unasked'] as const

const ALL = [...HOSTILE_BEHAVIORS, NAMES]

type Options = { only?: readonly string[]; quick?: boolean; size: number; folder: string; inside?: boolean }

const command = newCommand(
  'npm run hostile --',
  'Bad peers against an agent of ours, in a network of its own.',
)
  .option('--only <ways>', `only these: ${ALL.join(',')}`, (text) => text.split(','))
  .option('--quick', `only ${QUICK.join(', ')}`)
  .option('--size <MiB>', 'of the file that is downloaded', wholeNumber(16, 16_384), 128)
  .option('--folder <path>', 'where the files lie; needs three times their size', TMPFS_DIR)
  .option('--inside', 'internal: already in its own network')
  .addHelpText('after', '\nNeeds Linux and root. Exit codes: 0 it withstood all, 1 it did not, 64 usage.')

const print = (line: string): void => void process.stdout.write(`${line}\n`)

const rowOf = ({ way, moved, wasted, banned, left, failed, does }: Trial): string[] => [
  way,
  fixed(moved?.megabytesPerSecond ?? Number.NaN, 0),
  fixed(100 * (wasted ?? Number.NaN)),
  fixed(banned ?? Number.NaN, 0),
  fixed(left ?? Number.NaN, 0),
  fixed((moved?.anonymousBytes ?? Number.NaN) / 1e6, 0),
  failed === undefined ? 'ok' : 'FAILED',
  failed ?? does,
]
const HEAD = ['peers', 'MB/s', '% wasted', 'banned', 'still there', 'MB of memory', '', 'what they do']

async function run({ only, quick, size, folder: root }: Options): Promise<number> {
  makeNetwork()
  const { contenders, missing } = await findContenders([OURS])
  const ours = contenders[0]
  if (ours === undefined) throw new Error(missing.join(', '))
  const folder = mkdtempSync(join(root, 'skep-hostile-'))
  const trials: Trial[] = []
  const tracker = await openTracker(BENCH_ADDRESS)
  try {
    let port = FIRST_PORT
    const world = { folder, tracker, nextPort: () => port++ }
    mkdirSync(join(folder, 'content'))
    const content = makeContent(join(folder, 'content'), 'file.bin', size * 2 ** 20, PIECE_BYTES, tracker.url)
    const note = (trial: Trial): Trial => {
      print(
        `${trial.failed === undefined ? 'ok    ' : 'FAILED'}  ${trial.way}: ${trial.failed ?? trial.does}`,
      )
      trials.push(trial)
      return trial
    }
    const { moved } = note(await trialWithHonestPeer(world, ours, content, undefined))
    const behaviors = only ?? (quick === true ? QUICK : ALL)
    for (const way of behaviors)
      note(
        way === NAMES
          ? await pathTraversalTrial(world, ours)
          : await trialWithHonestPeer(world, ours, content, way, moved),
      )
    for (const way of LIARS.filter((one) => behaviors.includes(one)))
      note(await trialWithoutHonestPeer(world, ours, content, way))
  } finally {
    tracker.close()
    rmSync(folder, { recursive: true, force: true })
  }
  print(
    `\n${table(HEAD, trials.map(rowOf), [...HEAD.slice(0, 6).map((_, i) => (i === 0 ? 'left' : 'right') as 'left' | 'right'), 'left', 'left'])}`,
  )
  const failed = trials.filter((trial) => trial.failed !== undefined).length
  print(`\nhostile: ${trials.length - failed} withstood, ${failed} not`)
  return failed === 0 ? 0 : 1
}

async function main(args: string[]): Promise<number> {
  const exitCode = parseOr(command, args)
  if (exitCode !== null) return exitCode
  const options = command.opts<Options>()
  if (options.inside === true) return run(options)
  if (!canNamespace()) {
    print('not run: this needs Linux and root, for a network of its own')
    return 0
  }
  return runInNamespaces(fileURLToPath(import.meta.url), [...args, '--inside'])
}

process.exit(await main(process.argv.slice(2)))
