// Entry point of `npm run e2e -- kube`. Tests the operator, chart and image on a real Kubernetes cluster.
// External clients keep announcing while the scenarios take away pods, nodes, networks, disks and the
// operator.

import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { formatTable } from '@skep/load/stats/table.ts'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import {
  nameListParser,
  numberRangeParser,
  print,
  runSuite,
  type Suite,
  seedOption,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
import { withTimeout } from '@skep/testing/harness/wait.ts'
import { reportMissingPrerequisite } from '@skep/testing/prerequisites.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { openTarget, type Target } from './cluster/target.ts'
import { writeDiagnostics } from './diagnostics.ts'
import { addressesScenario } from './scenarios/addresses.ts'
import { agentsScenario, pairingScenario } from './scenarios/agents.ts'
import { certificatesScenario, deniedScenario } from './scenarios/certificates.ts'
import {
  helmTestScenario,
  k6Scenario,
  lintScenario,
  releaseScenario,
  uninstallScenario,
} from './scenarios/chart.ts'
import {
  type EventRow,
  type Scenario,
  type ScenarioContext,
  scaledTimeout,
  setTimeoutFactor,
  waitUntilHealthy,
} from './scenarios/context.ts'
import {
  backupScenario,
  deletionScenario,
  invalidSpecScenario,
  lostShardScenario,
  quorumScenario,
} from './scenarios/data.ts'
import { datasetFleetScenario } from './scenarios/dataset-fleet.ts'
import { datasetFaultsScenario, datasetScenario } from './scenarios/datasets.ts'
import {
  crashScenario,
  keyRotationScenario,
  operatorFailureScenario,
  partitionScenario,
  podDeletionScenario,
  powerLossScenario,
  twoCrashesScenario,
  volumeLossScenario,
} from './scenarios/faults.ts'
import { guidesScenario, readReplicasScenario, restoreScenario, samplesScenario } from './scenarios/guides.ts'
import { helm3Scenario, helm4Scenario } from './scenarios/helm.ts'
import { autoscaleScenario, createScenario, scaleScenario } from './scenarios/lifecycle.ts'
import { multicastScenario } from './scenarios/multicast.ts'
import { optionalReplicasScenario, outagesScenario, storageScenario } from './scenarios/placement.ts'
import { platformScenario } from './scenarios/platform.ts'
import { shardsScenario } from './scenarios/shards.ts'
import { rollbackScenario, rolloutScenario, upgradeScenario } from './scenarios/upgrade.ts'
import { webUiScenario } from './scenarios/web-ui.ts'

/**
 * Scenarios in execution order. Those that install their own cluster come first, then `create`, and
 * `uninstall` is last. After `operator`, the running image differs from the one in the Helm release.
 */
const SCENARIOS: readonly Scenario[] = [
  upgradeScenario,
  rollbackScenario,
  helm3Scenario,
  helm4Scenario,
  platformScenario,
  storageScenario,
  outagesScenario,
  optionalReplicasScenario,
  guidesScenario,
  samplesScenario,
  restoreScenario,
  readReplicasScenario,
  datasetScenario,
  datasetFaultsScenario,
  datasetFleetScenario,
  createScenario,
  webUiScenario,
  pairingScenario,
  deniedScenario,
  lintScenario,
  helmTestScenario,
  k6Scenario,
  agentsScenario,
  invalidSpecScenario,
  podDeletionScenario,
  crashScenario,
  scaleScenario,
  shardsScenario,
  rolloutScenario,
  multicastScenario,
  releaseScenario,
  volumeLossScenario,
  twoCrashesScenario,
  operatorFailureScenario,
  autoscaleScenario,
  powerLossScenario,
  addressesScenario,
  partitionScenario,
  keyRotationScenario,
  certificatesScenario,
  deletionScenario,
  backupScenario,
  quorumScenario,
  lostShardScenario,
  uninstallScenario,
]

/** Scenarios that need the image of the next release. */
const UPGRADE_SCENARIOS: readonly Scenario[] = [upgradeScenario, rollbackScenario]

const EVENT_TABLE_HEADER = [
  'scenario',
  'event',
  'seconds',
  'longest gap ms',
  'max latency ms',
  'unanswered',
  '',
]

type Options = {
  full?: true
  only?: string[]
  seed: number
  nodes: number
  timeoutFactor: number
  keep?: true
  state?: string
  json?: string
  image?: string
  nextImage?: string
}
type ScenarioResult = { scenario: string; outcome: 'passed' | 'failed' | 'skipped' }

const SCENARIO_NAMES = SCENARIOS.map(({ name }) => name)
const command = suiteCommand(
  'kube',
  'Test the operator, chart and image on a local test cluster (needs Linux, root and micromamba), or on the cluster in KUBECONFIG. --keep leaves the test cluster running.',
)
  .option('--full', 'Also run the long and repetitive scenarios.')
  .option(
    '--only <names>',
    `Run only these scenarios: ${SCENARIO_NAMES.join(', ')}.`,
    nameListParser(SCENARIO_NAMES),
  )
  .option('--nodes <n>', 'Number of nodes in the test cluster.', integerArgumentParser(1, 9), 3)
  .option('--state <directory>', 'Use the test cluster that --keep left, and leave it running.')
  .option('--timeout-factor <n>', 'Multiply all timeouts, for a busy machine.', numberRangeParser(1, 20), 1)
  .option('--image <repository:tag>', 'Image that an external cluster can pull. kind does not need it.')
  .option('--next-image <repository:tag>', 'Second image for rollouts on an external cluster.')
  .option('--json <file>', 'Write the results and events to this file.')
  .addOption(seedOption())

/**
 * Adds `create` to the selection unless every selected scenario installs its own cluster
 * (`installsOwnCluster`).
 */
function withCreateScenario(chosen: readonly Scenario[]): readonly Scenario[] {
  const needed = chosen.some(({ installsOwnCluster }) => installsOwnCluster !== true)
  return SCENARIOS.filter((one) => chosen.includes(one) || (one === createScenario && needed))
}

/** Runs one scenario. On failure it dumps diagnostics and gives the cluster time to recover. */
async function runScenario(suite: Suite, scenario: Scenario, context: ScenarioContext): Promise<boolean> {
  const { name } = scenario
  context.scenario = name
  print(`--- ${name}: ${scenario.what}`)
  const run = async (): Promise<void> => {
    await withTimeout('the scenario', scaledTimeout(scenario.minutes) * 60_000, scenario.run(context))
    await scenario.end?.(context)
  }
  const passed = await suite.scenario(name, run, async (error) => {
    const report = await context.externalClients?.report().catch(() => undefined)
    return `see ${await writeDiagnostics(context.target, join(suite.folder, name), error.stack ?? error.message, report)}`
  })
  if (passed) return true
  if (scenario.end !== undefined) await scenario.end(context).catch((error: Error) => print(error.message))
  else if (context.externalClients !== undefined) await waitUntilHealthy(context, 3, 60).catch(() => {})
  return false
}

/** Returns true, and prints the reason, if the scenario cannot run. */
function skipIfUnsupported(suite: Suite, scenario: Scenario, target: Target, keep: boolean): boolean {
  const { name } = scenario
  if (suite.failed.includes(createScenario.name)) print(`skipped ${name}: the cluster could not be created`)
  else if (scenario === uninstallScenario && keep) print(`skipped ${name}: the cluster is kept`)
  else if (scenario.needsTestCluster && target.lab === undefined)
    reportMissingPrerequisite('test-cluster', `${name} needs control of the nodes`)
  else return false
  return true
}

async function run(suite: Suite, options: Options): Promise<'skipped' | undefined> {
  const { only, full, seed, nodes, state, image, nextImage } = options
  setTimeoutFactor(options.timeoutFactor)
  const keep = options.keep === true || state !== undefined
  let chosen = SCENARIOS.filter(({ name, inDefaultTier }) => only?.includes(name) ?? (full || inDefaultTier))
  const omitted = SCENARIOS.filter((one) => !chosen.includes(one)).map(({ name }) => name)
  // .ci/run copies this line to its summary.
  if (only === undefined && !full) print(`only with --full: scenarios ${omitted.join(', ')}`)
  const upgrades = chosen.some((one) => UPGRADE_SCENARIOS.includes(one))
  if (upgrades && image !== undefined) {
    reportMissingPrerequisite('release-image', 'upgrades run only on the test cluster and on kind')
    chosen = chosen.filter((one) => !UPGRADE_SCENARIOS.includes(one))
  }
  const target = await openTarget({ nodes, keep, state, image, nextImage, upgrades, print })
  if ('missing' in target) {
    reportMissingPrerequisite('kubernetes', target.missing)
    return 'skipped'
  }
  const rows: EventRow[] = []
  const context: ScenarioContext = {
    target,
    random: new Random(seed),
    print,
    rows,
    externalClients: undefined,
    scenario: '',
  }
  const results: ScenarioResult[] = []
  for (const scenario of withCreateScenario(chosen)) {
    const passed = skipIfUnsupported(suite, scenario, target, keep)
      ? undefined
      : await runScenario(suite, scenario, context)
    results.push({
      scenario: scenario.name,
      outcome: passed === undefined ? 'skipped' : passed ? 'passed' : 'failed',
    })
  }
  context.externalClients?.stop()
  printEvents(rows)
  if (options.json !== undefined)
    writeFileSync(options.json, JSON.stringify({ seed, results, rows }, null, 2))
  if (keep && target.lab !== undefined) {
    const [script] = target.lab.inside
    print(
      `left running: export BIN=${target.lab.env.BIN} STATE=${target.lab.state}; ${script} exec kubectl get tc -A; ${script} down`,
    )
  } else await target.lab?.down()
  return undefined
}

function printEvents(rows: readonly EventRow[]): void {
  const cells = rows.map(({ scenario, event, durationMs, longestGapMs, maxLatencyMs, unanswered, note }) => [
    scenario,
    event,
    (durationMs / 1000).toFixed(1),
    ...[longestGapMs, maxLatencyMs, unanswered].map((n) => n.toFixed(0)),
    note,
  ])
  const align = EVENT_TABLE_HEADER.map((_, i) => (i >= 2 && i <= 5 ? 'right' : 'left'))
  if (rows.length > 0) print(`\n${formatTable(EVENT_TABLE_HEADER, cells, align)}\n`)
}

await runSuite<Options>(command, { run })
