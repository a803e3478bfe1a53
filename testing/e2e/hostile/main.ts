// Entry point of `npm run e2e -- hostile`. Tests the agent against each hostile peer behavior in turn while
// one honest peer is present, and then against lying peers alone. It runs only inside an isolated network
// namespace.

import { mkdirSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { skepClient } from '@skep/load/bench/agent/clients.ts'
import { makeContent } from '@skep/load/bench/agent/content.ts'
import { BENCH_ADDRESS, makeNetwork } from '@skep/load/bench/agent/network.ts'
import { openTracker } from '@skep/load/bench/agent/tracker.ts'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { formatFixed, formatTable } from '@skep/runtime/terminal/report-table.ts'
import { setupTest } from '@skep/testing/harness/scenarios.ts'
import { enterSuite, print, suiteCommand } from '@skep/testing/harness/suite.ts'
import { PATH_TRAVERSAL_TRIAL_NAME, pathTraversalTrial } from './path-traversal.ts'
import { HOSTILE_BEHAVIORS, type Trial, trialWithHonestPeer, trialWithoutHonestPeer } from './trials.ts'

const TMPFS_DIR = '/dev/shm'
const PIECE_BYTES = 256 * 1024
const FIRST_PORT = 7000
/** Behaviors that send wrong data, which could be mistaken for valid content. */
const METADATA_BEHAVIORS = ['garbage', 'garbage-64', 'unasked'] as const

const ALL_TRIAL_NAMES = [...HOSTILE_BEHAVIORS, PATH_TRAVERSAL_TRIAL_NAME]

type Options = { size: number }

const command = suiteCommand(
  'hostile',
  'Test the agent against malicious peers. Needs Linux and root.',
  TMPFS_DIR,
).option(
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

const { folder, options } = await enterSuite<Options>(command, { namespaces: 'required' })
// V8 enlarges its young generation the longer a flood lasts, which would count as memory that the peers hold.
process.env.NODE_OPTIONS = `${process.env.NODE_OPTIONS ?? ''} --max-semi-space-size=8`
makeNetwork()
const ours = skepClient({ name: 'skep' })
const tracker = await openTracker(BENCH_ADDRESS)
let port = FIRST_PORT
const context = { folder, tracker, nextPort: () => port++ }
const contentDir = join(folder, 'content')
mkdirSync(contentDir)
const content = makeContent(contentDir, 'file.bin', options.size * 2 ** 20, PIECE_BYTES, tracker.url)
const trials: Trial[] = []

function check(trial: Trial): void {
  trials.push(trial)
  if (trial.failed !== undefined) throw new Error(trial.failed)
}

const honestTransfer = setupTest('one honest peer', async () => {
  const trial = await trialWithHonestPeer(context, ours, content, undefined)
  check(trial)
  return trial.transfer
})

for (const behavior of ALL_TRIAL_NAMES)
  test(behavior, async () =>
    check(
      behavior === PATH_TRAVERSAL_TRIAL_NAME
        ? await pathTraversalTrial(context, ours)
        : await trialWithHonestPeer(context, ours, content, behavior, await honestTransfer()),
    ),
  )

for (const behavior of METADATA_BEHAVIORS)
  test(`${behavior} without an honest peer`, async () =>
    check(await trialWithoutHonestPeer(context, ours, content, behavior)))

after(() => {
  tracker.close()
  // The content is in memory by default, so do not keep it after a failure.
  rmSync(contentDir, { recursive: true, force: true })
  const align = TABLE_HEADER.map((_, i) => (i > 0 && i < 6 ? 'right' : 'left'))
  print(`\n${formatTable(TABLE_HEADER, trials.map(formatTrialRow), align)}\n`)
})
