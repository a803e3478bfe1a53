// Entry point of `npm run e2e -- crash`. Tests a real tracker process on a real disk against SIGKILL under
// load, file corruption, a full disk and dying threads. No acknowledged join may be lost, and the process may
// not keep running in a degraded state.

import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { median } from '@skep/load/bench/statistics.ts'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { freePorts } from '@skep/testing/harness/ports.ts'
import {
  nameListParser,
  print,
  runSuite,
  type Suite,
  seedOption,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { runCorruptionTests } from './corruption.ts'
import { runFullDiskTest, tryMountTmpfs, unmount } from './full-disk.ts'
import { openClient, runCrashRound, type TrackerSetup, withCheckedTracker } from './rounds.ts'
import { runThreadCrashTests } from './threads.ts'

const TORRENT_COUNT = 4000
const SUITE_PARTS = ['kill', 'damage', 'disk', 'threads']

type Options = { rounds: number; damage: number; seed: number; only: string[] }

const command = suiteCommand(
  'crash',
  'Test that a tracker loses nothing in a crash. --folder should be on a real disk.',
)
  .option('--rounds <n>', 'Number of kills under load.', integerArgumentParser(0, 1_000_000), 200)
  .option(
    '--damage <n>',
    'Number of flipped bytes. Truncated and torn logs each add a quarter.',
    integerArgumentParser(0, 1_000_000),
    60,
  )
  .option('--only <parts>', 'Run only these parts.', nameListParser(SUITE_PARTS), SUITE_PARTS)
  .addOption(seedOption())

/** Runs the kill rounds, then corrupts the data that they left. */
async function runKillAndCorruptionTests(suite: Suite, setup: TrackerSetup, options: Options): Promise<void> {
  const random = new Random(options.seed)
  const client = await openClient(TORRENT_COUNT, options.seed)
  const rounds = options.only.includes('kill') ? options.rounds : 3
  const survived = await suite.scenario('kill -9', async () => {
    const { history } = client
    const restartMs: number[] = []
    for (let round = 1; round <= rounds; round++) {
      restartMs.push(await runCrashRound(setup, client, random))
      if (round % 10 === 0)
        print(`round ${round} of ${rounds}: ${history.acknowledged} announces acknowledged`)
    }
    restartMs.push(await withCheckedTracker(setup, client))
    return `${rounds} rounds, ${history.acknowledged} announces acknowledged, median restart ${median(restartMs).toFixed(0)} ms`
  })
  if (!survived || !options.only.includes('damage')) return
  await suite.scenario('damage', async () => {
    const { byKind, faults } = await runCorruptionTests(setup, client, random, options.damage, print)
    for (const [kind, { rejected, intact }] of Object.entries(byKind))
      print(`${kind}: ${rejected} rejected with a reason, ${intact} served without loss`)
    if (faults.length > 0) throw new Error(faults.join('\n'))
  })
}

await runSuite<Options>(command, {
  async run(suite, options) {
    const { folder } = suite
    const { only } = options
    const [udpPort, httpPort] = (await freePorts(2)) as [number, number]
    const setup: TrackerSetup = { folder, dataDir: join(folder, 'data'), udpPort, httpPort }
    if (only.includes('kill') || only.includes('damage'))
      await runKillAndCorruptionTests(suite, setup, options)
    if (only.includes('threads'))
      await suite.scenario('threads', async () => (await runThreadCrashTests(setup)).join('\n        '))
    if (!only.includes('disk')) return
    const mounted = join(folder, 'small-disk')
    if (!tryMountTmpfs(mounted)) return reportMissingPrerequisite('root', 'the full disk test mounts a tmpfs')
    // This must run before the temporary directory is deleted.
    process.prependListener('exit', () => unmount(mounted))
    const dataDir = join(mounted, 'data')
    mkdirSync(dataDir)
    await suite.scenario('full disk', async () =>
      (await runFullDiskTest({ ...setup, dataDir }, mounted)).join('\n        '),
    )
  },
})
