// The WAN benchmark: the agent beside libtorrent on emulated home connections, with delay, queues and NAT
// routers. It prints medians and compares them with the goals. `--quick` checks only that transfers happen.

import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { integerArgumentParser } from '@skep/cli/command.ts'
import { hasProgram } from '@skep/testing/harness/processes.ts'
import { installMiniupnpd } from '@skep/testing/harness/router.ts'
import { nameListParser, print, runSuite, type Suite, suiteCommand } from '@skep/testing/harness/suite.ts'
import { httpGet, startTracker } from '@skep/testing/harness/tracker.ts'
import { forEachConcurrent } from '@skep/testing/harness/wait.ts'
import { installLibtorrent, LIBTORRENT_VERSION } from '@skep/testing/tools/packages.ts'
import { median } from '../../stats/statistics.ts'
import { formatTable } from '../../stats/table.ts'
import { describeMachine } from '../common/results.ts'
import { Internet } from './internet.ts'
import { SCENES, type Scene } from './scenes.ts'
import { Trial, type TrialOptions } from './trial.ts'

type Options = { only?: string[]; runs: number; quick?: true; skepOnly?: true }
type Setup = Pick<TrialOptions, 'internet' | 'folder' | 'announceUrl'>

/** Longer than libtorrent's minimum announce interval of 300 s. */
const TIME_LIMIT_SECONDS = 330
const QUICK_TIME_LIMIT_SECONDS = 120
/** The scenes that `--quick` leaves out, because another scene covers the same behavior. */
const NOT_IN_QUICK_RUN = ['late-seeder', 'closed-leecher-waits', 'nat-pmp', 'libtorrent-dials']
const DEBIAN_PACKAGE_BY_PROGRAM = { 'transmission-cli': 'transmission-cli', nft: 'nftables' }

async function installTools(): Promise<void> {
  const missing = Object.entries(DEBIAN_PACKAGE_BY_PROGRAM).filter(([program]) => !hasProgram(program))
  if (missing.length > 0) {
    const packages = missing.map(([, name]) => name)
    print(`installing ${packages.join(', ')}`)
    execFileSync('apt-get', ['update', '-qq'])
    execFileSync('apt-get', ['install', '-y', '-qq', '--no-install-recommends', ...packages], {
      env: { ...process.env, DEBIAN_FRONTEND: 'noninteractive' },
    })
  }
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

/** Runs a scene with both subjects in alternation. Returns its rows of the table. */
async function measure(setup: Setup, scene: Scene, { runs, skepOnly }: Options): Promise<string[][]> {
  const subjects = skepOnly ? (['skep'] as const) : (['skep', 'libtorrent'] as const)
  const results = { skep: [] as number[][], libtorrent: [] as number[][] }
  const trials = Array.from({ length: runs }, () => subjects).flat()
  await forEachConcurrent(trials, scene.isMostlyIdle ? trials.length : 1, async (subject) => {
    const values = await runTrial(scene, {
      ...setup,
      subject,
      isQuick: false,
      timeLimitSeconds: TIME_LIMIT_SECONDS,
    })
    results[subject].push(values)
    print(`        ${scene.name}, ${subject}: ${values.map(formatValue).join(', ')}`)
  })
  return scene.measures.map(({ label, goal }, i) => {
    const skep = median(results.skep.map((values) => values[i]!))
    const libtorrent = skepOnly ? Number.NaN : median(results.libtorrent.map((values) => values[i]!))
    const isMet = Number.isFinite(skep) && goal.isMet(skep, libtorrent)
    return [
      scene.name,
      label,
      formatValue(skep),
      formatValue(libtorrent),
      goal.text,
      skepOnly ? '-' : isMet ? 'yes' : 'NO',
    ]
  })
}

async function run(suite: Suite, options: Options): Promise<void> {
  const setup = await setUp(suite.folder)
  const scenes = SCENES.filter(
    ({ name }) => options.only?.includes(name) ?? !(options.quick && NOT_IN_QUICK_RUN.includes(name)),
  )
  if (options.quick) return checkOutcomes(suite, setup, scenes)
  const rows: string[][] = []
  for (const scene of scenes)
    await suite.scenario(`measured ${scene.name}`, async () =>
      rows.push(...(await measure(setup, scene, options))),
    )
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
