// Entry point of `npm run e2e -- hostile`. Tests the agent against each hostile peer behavior in turn while
// one honest peer is present, and then against lying peers alone. It runs only inside an isolated network
// namespace.

import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { skepClient } from '@skep/load/bench/agent/clients.ts'
import { makeContent } from '@skep/load/bench/agent/content.ts'
import { BENCH_ADDRESS, makeNetwork } from '@skep/load/bench/agent/network.ts'
import { openTracker } from '@skep/load/bench/agent/tracker.ts'
import { formatFixed, formatTable } from '@skep/load/stats/table.ts'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { nameListParser, print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { PATH_TRAVERSAL_TRIAL_NAME, pathTraversalTrial } from './path-traversal.ts'
import { HOSTILE_BEHAVIORS, type Trial, trialWithHonestPeer, trialWithoutHonestPeer } from './trials.ts'

const TMPFS_DIR = '/dev/shm'
const PIECE_BYTES = 256 * 1024
const FIRST_PORT = 7000
/** The `--quick` subset, which runs on every change: one behavior per kind of harm. */
const QUICK_BEHAVIORS = ['garbage', 'garbage-64', 'huge-message', 'out-of-range', 'metadata'] as const
/** Behaviors that send wrong data, which could be mistaken for valid content. */
const METADATA_BEHAVIORS = ['garbage', 'garbage-64', 'unasked'] as const

const ALL_TRIAL_NAMES = [...HOSTILE_BEHAVIORS, PATH_TRAVERSAL_TRIAL_NAME]

type Options = { only?: readonly string[]; quick?: true; size: number }

const command = suiteCommand(
  'hostile',
  'Test the agent against malicious peers. Needs Linux and root.',
  TMPFS_DIR,
)
  .option(
    '--only <behaviors>',
    `Test only these: ${ALL_TRIAL_NAMES.join(', ')}.`,
    nameListParser(ALL_TRIAL_NAMES),
  )
  .option('--quick', `Test only ${QUICK_BEHAVIORS.join(', ')}.`)
  .option(
    '--size <MiB>',
    'Size of the download. --folder needs three times as much.',
    integerArgumentParser(16, 16_384),
    128,
  )

function formatTrialRow({
  behavior,
  transfer,
  wasted,
  banned,
  stillConnected,
  failed,
  does,
}: Trial): string[] {
  return [
    behavior,
    formatFixed(transfer?.megabytesPerSecond ?? Number.NaN, 0),
    formatFixed(100 * (wasted ?? Number.NaN)),
    formatFixed(banned ?? Number.NaN, 0),
    formatFixed(stillConnected ?? Number.NaN, 0),
    formatFixed((transfer?.peakAnonymousMemoryBytes ?? Number.NaN) / 1e6, 0),
    failed === undefined ? 'ok' : 'FAILED',
    failed ?? does,
  ]
}

const TABLE_HEADER = [
  'peers',
  'MB/s',
  '% wasted',
  'banned',
  'still connected',
  'MB of memory',
  '',
  'behavior',
]

async function run(suite: Suite, { only, quick, size }: Options): Promise<void> {
  makeNetwork()
  const ours = skepClient({ name: 'skep' })
  const folder = suite.folder
  const trials: Trial[] = []
  const tracker = await openTracker(BENCH_ADDRESS)
  try {
    let port = FIRST_PORT
    const context = { folder, tracker, nextPort: () => port++ }
    mkdirSync(join(folder, 'content'))
    const content = makeContent(join(folder, 'content'), 'file.bin', size * 2 ** 20, PIECE_BYTES, tracker.url)
    const note = (trial: Trial): Trial => {
      if (trial.failed === undefined) suite.pass(trial.behavior, `: ${trial.does}`)
      else suite.fail(trial.behavior, trial.failed)
      trials.push(trial)
      return trial
    }
    const { transfer } = note(await trialWithHonestPeer(context, ours, content, undefined))
    const behaviors = only ?? (quick === true ? QUICK_BEHAVIORS : ALL_TRIAL_NAMES)
    for (const way of behaviors)
      note(
        way === PATH_TRAVERSAL_TRIAL_NAME
          ? await pathTraversalTrial(context, ours)
          : await trialWithHonestPeer(context, ours, content, way, transfer),
      )
    for (const way of METADATA_BEHAVIORS.filter((one) => behaviors.includes(one)))
      note(await trialWithoutHonestPeer(context, ours, content, way))
  } finally {
    tracker.close()
    // The content is in memory by default, so do not keep it after a failure.
    rmSync(join(folder, 'content'), { recursive: true, force: true })
  }
  print(
    `\n${formatTable(
      TABLE_HEADER,
      trials.map(formatTrialRow),
      TABLE_HEADER.map((_, i) => (i > 0 && i < 6 ? 'right' : 'left')),
    )}\n`,
  )
}

await runSuite<Options>(command, { namespaces: 'required', run })
