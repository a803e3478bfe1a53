// Entry point of `npm run e2e -- kube`. Tests the operator, chart and image on a real Kubernetes cluster.
// External clients keep announcing while the scenarios take away pods, nodes, networks, disks and the
// operator.

import assert from 'node:assert/strict'
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, type TestContext, test } from 'node:test'
import { inspect } from 'node:util'
import { integerArgumentParser } from '@skep/runtime/command.ts'
import { formatTable } from '@skep/runtime/terminal/report-table.ts'
import { onFailure } from '@skep/testing/harness/scenarios.ts'
import {
  enterSuite,
  numberRangeParser,
  print,
  seedOption,
  skipSuite,
  suiteCommand,
} from '@skep/testing/harness/suite.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { FROM_OPTION } from '../upgrade/upgrade-path.ts'
import { openTarget } from './cluster/target.ts'
import { writeDiagnostics } from './diagnostics.ts'
import { addressesScenario } from './scenarios/addresses.ts'
import { agentsScenario, pairingScenario } from './scenarios/agents.ts'
import { certificatesScenario, deniedScenario } from './scenarios/certificates.ts'
import { helmTestScenario, k6Scenario, uninstallScenario } from './scenarios/chart.ts'
import {
  type EventRow,
  type Scenario,
  type ScenarioContext,
  scaledTimeout,
  setTimeoutFactor,
  waitUntilHealthy,
} from './scenarios/context.ts'
import { datasetScenario } from './scenarios/datasets.ts'
import { drillScenario } from './scenarios/drill.ts'
import { keyRotationScenario, operatorFailureScenario, volumeLossScenario } from './scenarios/faults.ts'
import { withoutAlarms } from './scenarios/gitops.ts'
import { guidesScenario, restoreScenario } from './scenarios/guides.ts'
import { helm3Scenario, helm4Scenario } from './scenarios/helm.ts'
import { laptopScenario } from './scenarios/laptop.ts'
import { createScenario, scaleScenario } from './scenarios/lifecycle.ts'
import { managedScenario } from './scenarios/managed.ts'
import { multicastScenario } from './scenarios/multicast.ts'
import { passkeyUrlsScenario } from './scenarios/passkey-urls.ts'
import { platformScenario } from './scenarios/platform.ts'
import { s3Scenario } from './scenarios/s3.ts'
import { shardsScenario } from './scenarios/shards.ts'
import { rollbackScenario } from './scenarios/upgrade.ts'

/**
 * Scenarios in execution order. Those that install their own cluster come first, then `create`, and
 * `uninstall` is last. From `certificates` on, the cluster differs from its Helm release.
 */
const SCENARIOS: readonly Scenario[] = [
  rollbackScenario,
  managedScenario,
  helm3Scenario,
  helm4Scenario,
  platformScenario,
  laptopScenario,
  guidesScenario,
  restoreScenario,
  s3Scenario,
  drillScenario,
  datasetScenario,
  createScenario,
  deniedScenario,
  passkeyUrlsScenario,
  helmTestScenario,
  k6Scenario,
  agentsScenario,
  pairingScenario,
  scaleScenario,
  shardsScenario,
  multicastScenario,
  volumeLossScenario,
  addressesScenario,
  keyRotationScenario,
  certificatesScenario,
  operatorFailureScenario,
  uninstallScenario,
]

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
  seed: number
  nodes: number
  ipv6?: true
  timeoutFactor: number
  keep?: true
  state?: string
  json?: string
  image?: string
  nextImage?: string
  from?: string
}

const command = suiteCommand(
  'kube',
  'Test the operator, chart and image on a local test cluster (needs Linux, root and micromamba), or on the cluster in KUBECONFIG. --keep leaves the test cluster running.',
)
  .option('--nodes <n>', 'Number of nodes in the test cluster.', integerArgumentParser(1, 9), 3)
  .option('--ipv6', 'Give the test cluster only IPv6 addresses. Some scenarios need IPv4.')
  .option('--state <directory>', 'Use the test cluster that --keep left, and leave it running.')
  .option('--timeout-factor <n>', 'Multiply all timeouts, for a busy machine.', numberRangeParser(1, 20), 1)
  .option('--image <repository:tag>', 'Image that an external cluster can pull. kind does not need it.')
  .option('--next-image <repository:tag>', 'Second image for rollouts on an external cluster.')
  .option(...FROM_OPTION)
  .option('--json <file>', 'Write the measured events to this file.')
  .addOption(seedOption())

const { folder, options } = await enterSuite<Options>(command)
const { seed, nodes, state, image, nextImage, from } = options
const keep = options.keep === true || state !== undefined
setTimeoutFactor(options.timeoutFactor)
let context: ScenarioContext
let sharedCluster: 'none' | 'incomplete' | 'created' = 'none'

async function openCluster(): Promise<void> {
  const target = await openTarget({
    nodes,
    keep,
    ipv6: options.ipv6 === true,
    state,
    image,
    nextImage,
    from,
    print,
  })
  if ('missing' in target) skipSuite('kubernetes', target.missing)
  context = { target, random: new Random(seed), print, rows: [], externalClients: undefined, scenario: '' }
}

async function closeCluster(): Promise<void> {
  const { externalClients, rows, target } = context
  externalClients?.stop()
  printEvents(rows)
  if (options.json !== undefined) writeFileSync(options.json, JSON.stringify({ seed, rows }, null, 2))
  if (keep && target.lab !== undefined) {
    const [script] = target.lab.inside
    print(
      `left running: export BIN=${target.lab.env.BIN} STATE=${target.lab.state}; ${script} exec kubectl get tc -A; ${script} down`,
    )
  } else await target.lab?.down()
}

async function runScenario(t: TestContext, scenario: Scenario): Promise<void> {
  if (scenario.needsTestCluster && context.target.lab === undefined)
    return t.skip('test-cluster: needs control of the nodes')
  if (scenario === rollbackScenario && image !== undefined)
    return t.skip('release-image: upgrades run only on the test cluster and on kind')
  assert.notEqual(sharedCluster, 'incomplete', 'the cluster could not be created')
  context.scenario = scenario.name
  print(`--- ${scenario.name}`)
  onFailure(t, () => diagnoseAndRecover(scenario, t.error))
  // A name filter may have left out the scenario that creates the shared cluster.
  if (!scenario.installsOwnCluster && sharedCluster === 'none') {
    sharedCluster = 'incomplete'
    await createScenario.run(context)
    sharedCluster = 'created'
  }
  if (scenario.isPlanned) await withoutAlarms(context, () => scenario.run(context))
  else if (scenario !== createScenario) await scenario.run(context)
  await scenario.end?.(context)
}

/** Writes diagnostics, and gives the cluster time to recover for the next scenario. */
async function diagnoseAndRecover({ name, end }: Scenario, error: unknown): Promise<string> {
  const report = await context.externalClients?.report().catch(() => undefined)
  const path = await writeDiagnostics(context.target, join(folder, name), inspect(error), report)
  if (end !== undefined) await end(context).catch(({ message }: Error) => print(message))
  else if (context.externalClients !== undefined) await waitUntilHealthy(context, 3, 60).catch(() => {})
  return `see ${path}`
}

describe('kube', () => {
  before(openCluster)
  after(() => context && closeCluster())
  for (const scenario of SCENARIOS) {
    const { name, what, minutes } = scenario
    if (scenario === uninstallScenario && keep) continue
    // With a name filter, any scenario may have to create the shared cluster.
    const timeout = scaledTimeout(minutes + createScenario.minutes) * 60_000
    test(`${name}: ${what}`, { timeout }, (t) => runScenario(t, scenario))
  }
})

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
