// The WAN benchmark: the agent beside libtorrent on emulated home connections, with delay, queues and NAT
// routers. It prints medians and compares them with the goals. `--quick` checks only that transfers happen.

import { join } from 'node:path'
import { integerArgumentParser } from '@skep/cli/command.ts'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { installMiniupnpd } from '@skep/testing/harness/router.ts'
import { nameListParser, print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { httpGet, startTracker } from '@skep/testing/harness/tracker.ts'
import { forEachConcurrent } from '@skep/testing/harness/wait.ts'
import { installLibtorrent, installPackages, LIBTORRENT_VERSION } from '@skep/testing/tools/packages.ts'
import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { describeMachine } from '../common/results.ts'
import { Internet } from './internet.ts'
import { SCENES, type Scene } from './scenes.ts'
import { Trial, type TrialOptions } from './trial.ts'

type Options = { only?: string[]; runs: number; quick?: true; skepOnly?: true }
type Setup = Pick<TrialOptions, 'internet' | 'folder' | 'announceUrl'>
type Subject = TrialOptions['subject']

const MAX_CONCURRENT_RUNS = 3
/** Longer than libtorrent's minimum announce interval of 300 s. */
const TIME_LIMIT_SECONDS = 330
const QUICK_TIME_LIMIT_SECONDS = 120
/** The scenes that `--quick` leaves out, because another scene covers the same behavior. */
const NOT_IN_QUICK_RUN = [
  'late-seeder',
  'closed-leecher-waits',
  'nat-pmp',
  'libtorrent-dials',
  'utp-download-cpu',
  'utp-upload-cpu',
]
const DEBIAN_PACKAGE_BY_PROGRAM = { 'transmission-cli': 'transmission-cli', nft: 'nftables' }

async function installTools(): Promise<void> {
  const missing = Object.entries(DEBIAN_PACKAGE_BY_PROGRAM).filter(([program]) => !hasProgram(program))
  installPackages(
    missing.map(([, name]) => name),
    print,
  )
  await installLibtorrent()
  await installMiniupnpd()
}

/** Creates the emulated Internet with a Skep tracker that has default intervals. */
async function setUp(folder: string): Promise<Setup> {
  const internet = new Internet(folder)
  const host = await internet.addHost({ upMegabits: 1000, downMegabits: 1000, delayMs: 5 }, () => {})
  const { program, udpPort, httpPort } = startTracker({
    commandPrefix: host.enter,
    dataDir: join(host.folder, 'data'),
    log: join(host.folder, 'log'),
    hosts: [host.address],
    udpPort: 6969,
    httpPort: 8168,
    detached: false,
    extraFlags: ['--memory=16MiB', '--udp-workers=1'],
  })
  await program.until('the tracker is ready', 120_000, () =>
    host.inside(() => httpGet(`http://${host.address}:${httpPort}/readyz`)),
  )
  return { internet, folder, announceUrl: `udp://${host.address}:${udpPort}/announce` }
}

async function runTrial(scene: Scene, options: TrialOptions): Promise<number[]> {
  const trial = new Trial(options)
  try {
    return await scene.run(trial)
  } finally {
    await trial.close()
  }
}

/**
 * Runs small versions of the scenes at once, with Skep only. A scene fails if its transfer does not happen.
 */
async function checkOutcomes(suite: Suite, setup: Setup, scenes: readonly Scene[]): Promise<void> {
  const options = {
    ...setup,
    subject: 'skep',
    isQuick: true,
    timeLimitSeconds: QUICK_TIME_LIMIT_SECONDS,
  } as const
  const check = async (scene: Scene): Promise<void> => {
    const values = await runTrial(scene, options)
    if (!values.every(Number.isFinite)) throw new Error('the transfer did not happen')
  }
  await Promise.all(scenes.map((scene) => suite.scenario(scene.name, () => check(scene))))
}

const formatValue = (value: number): string =>
  Number.isFinite(value) ? value.toFixed(value < 100 ? 2 : 0) : Number.isNaN(value) ? '-' : 'never'

/** Runs a scene with one subject, and prints each result. Returns the median of each measure. */
async function measure(setup: Setup, scene: Scene, subject: Subject, runs: number): Promise<number[]> {
  const options = { ...setup, subject, isQuick: false, timeLimitSeconds: TIME_LIMIT_SECONDS }
  const results: number[][] = []
  await forEachConcurrent(Array(runs).fill(options), scene.isCpuHeavy ? 1 : MAX_CONCURRENT_RUNS, async () => {
    const values = await runTrial(scene, options)
    results.push(values)
    print(`        ${scene.name}, ${subject}: ${values.map(formatValue).join(', ')}`)
  })
  return scene.measures.map((_, i) => median(results.map((values) => values[i]!)))
}

/** Returns a scene's rows of the table. `libtorrent` is null if it was not measured. */
const formatRows = (
  scene: Scene,
  skep: readonly number[],
  libtorrent: readonly number[] | null,
): string[][] =>
  scene.measures.map(({ label, goal }, i) => {
    const [ours, theirs] = [skep[i]!, libtorrent?.[i] ?? Number.NaN]
    const isMet = Number.isFinite(ours) && goal.isMet(ours, theirs)
    const verdict = libtorrent === null ? '-' : isMet ? 'yes' : 'NO'
    return [scene.name, label, formatValue(ours), formatValue(theirs), goal.text, verdict]
  })

/** Measures the scenes in turn, and prints the rows of each as soon as they are known. */
async function measureAll(suite: Suite, setup: Setup, scenes: readonly Scene[], options: Options) {
  const rowsByScene = new Map<Scene, string[][]>()
  const pending: Promise<unknown>[] = []
  // The scenes in which libtorrent waits start first, so that they end before the others.
  for (const scene of scenes.toSorted((a, b) => Number(!a.libtorrentWaits) - Number(!b.libtorrentWaits))) {
    const skep = measure(setup, scene, 'skep', options.runs)
    const finished = suite.scenario(`measured ${scene.name}`, async () => {
      const ours = await skep
      const theirs = options.skepOnly ? null : await measure(setup, scene, 'libtorrent', options.runs)
      const rows = formatRows(scene, ours, theirs)
      rowsByScene.set(scene, rows)
      for (const row of rows) print(`        median: ${row.join(' | ')}`)
    })
    pending.push(finished)
    await Promise.allSettled([scene.libtorrentWaits ? skep : finished])
  }
  await Promise.all(pending)
  return scenes.flatMap((scene) => rowsByScene.get(scene) ?? [])
}

async function run(suite: Suite, options: Options): Promise<void> {
  const setup = await setUp(suite.folder)
  const scenes = SCENES.filter(
    ({ name }) => options.only?.includes(name) ?? !(options.quick && NOT_IN_QUICK_RUN.includes(name)),
  )
  if (options.quick) return checkOutcomes(suite, setup, scenes)
  const rows = await measureAll(suite, setup, scenes, options)
  const head = ['scene', 'measure', 'Skep', `libtorrent ${LIBTORRENT_VERSION}`, 'goal', 'met']
  print(`\n${formatTable(head, rows, ['left', 'left', 'right', 'right', 'left', 'left'])}\n`)
  print(
    `Medians of ${options.runs} runs. "never" means not within ${TIME_LIMIT_SECONDS} s. ${describeMachine()}`,
  )
}

const sceneNames = SCENES.map(({ name }) => name)
const command = suiteCommand(
  'wan',
  'Measures the agent beside libtorrent on emulated home connections. Needs root.',
)
  .name('npm run bench -- wan')
  .option('--only <names>', `Scenes to run: ${sceneNames.join(', ')}.`, nameListParser(sceneNames))
  .option('--runs <n>', 'Runs per scene and client.', integerArgumentParser(1, 15), 3)
  .option('--skep-only', 'Do not measure libtorrent.')
  .option('--quick', 'Run small scenes once, and check only that their transfers happen.')

await runSuite<Options>(command, { namespaces: 'required', prepare: installTools, run })
