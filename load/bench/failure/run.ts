// Runs one cluster through the selected fault scenarios under open-loop load. Like a Kubernetes Service, it
// routes clients to the replicas that passed their last readiness probe. The run fails if the cluster does
// not recover.

import { spawnSync } from 'node:child_process'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import {
  ClusterClient,
  type ReplicaEndpoint,
  type RequestOutcome,
} from '@skep/testing/harness/cluster/client.ts'
import { History } from '@skep/testing/harness/cluster/history.ts'
import { Load } from '@skep/testing/harness/cluster/load.ts'
import {
  areAllServing,
  assertNoneExited,
  leaseDurationMs,
  type Replica,
  Replicas,
} from '@skep/testing/harness/cluster/replicas.ts'
import type { Host } from '@skep/testing/harness/network.ts'
import { until } from '@skep/testing/harness/wait.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { type ClientStats, clientStats } from './record.ts'
import { SCENARIOS } from './scenarios.ts'

const TORRENT_COUNT = 400
/** Fault-free time before each scenario, which gives the plot a baseline. */
const BASELINE_MS = 3000
/** Time to keep measuring after recovery. */
const MEASURE_AFTER_RECOVERY_MS = 2000
const RECOVERY_TIMEOUT_MS = 120_000
/**
 * Readiness probe interval. As with a load balancer, a replica that fails or times out gets no more requests.
 */
const PROBE_INTERVAL_MS = 200
const PROBE_TIMEOUT_MS = 300
const SKEP_SCRIPT = join(import.meta.dirname, '../../../skep.ts')

export type BenchmarkOptions = {
  readonly folder: string
  readonly hosts: readonly Host[]
  readonly clientAddresses: readonly string[]
  readonly scenarios: readonly string[]
  readonly runsPerScenario: number
  /** Total requests per second over all replicas. */
  readonly requestsPerSecond: number
  readonly keepaliveMs: number
  readonly print: (line: string) => void
}

export type TimelineMark = { readonly atMs: number; readonly label: string }
export type ScenarioRun = {
  readonly scenario: string
  readonly clientStats: ClientStats
  /**
   * Time from the loss of the leader until a follower detected it. `recoveryMs` is the further time until a
   * write was acknowledged.
   */
  readonly leaderLossDetectionMs: number
  readonly recoveryMs: number
  /** Events, with times relative to the start of this scenario run. */
  readonly timelineMarks: readonly TimelineMark[]
}
export type BenchmarkResult = {
  readonly replicas: number
  readonly clientCount: number
  readonly requestsPerSecond: number
  readonly keepaliveMs: number
  readonly runs: readonly ScenarioRun[]
  readonly checkedResponseCount: number
  /** Consistency violations found by the history checker. */
  readonly consistencyViolations: readonly string[]
}

export async function runBenchmark(options: BenchmarkOptions): Promise<BenchmarkResult> {
  const { hosts, requestsPerSecond, keepaliveMs, print } = options
  const leaseMs = leaseDurationMs(keepaliveMs)
  const history = new History(TORRENT_COUNT, leaseMs)
  const client = new ClusterClient(history, 1)
  const replicas = new Replicas(options.folder, hosts, false, ['--keepalive', `${keepaliveMs}ms`])
  const outcomes: RequestOutcome[] = []
  client.onOutcome = (one) => void outcomes.push(one)
  const ready = new Set<string>()
  const targets = (): ReplicaEndpoint[] => {
    const all = replicas.targets().map((endpoint) => ({ ...endpoint, faultInjected: false }))
    const answering = all.filter(({ name }) => ready.has(name))
    // If no replica is ready, clients try all of them.
    return answering.length > 0 ? answering : all
  }
  const probing = setInterval(() => probeReadiness(replicas, ready), PROBE_INTERVAL_MS)
  const load = new Load(client, new Random(1), {
    boundMs: leaseMs + 100,
    perSecond: () => requestsPerSecond,
    targets,
  })
  const runs: ScenarioRun[] = []
  try {
    replicas.bootstrap(hosts.length)
    await client.open(options.clientAddresses)
    const waitUntilRecovered = async (): Promise<void> => {
      await until('all replicas respond', RECOVERY_TIMEOUT_MS, async () => {
        assertNoneExited(replicas)
        return (await areAllServing(replicas)) && ready.size === hosts.length
      })
    }
    await waitUntilRecovered()
    load.start()
    await sleep(BASELINE_MS)
    for (const name of options.scenarios)
      for (let time = 0; time < options.runsPerScenario; time++) {
        outcomes.length = 0
        const act = await runScenario(name, { replicas, client, waitUntilRecovered, outcomes })
        runs.push(act)
        print(
          `${SCENARIOS[name]!.description}: ${act.clientStats.unansweredRequestCount} of ${act.clientStats.sentRequestCount} requests got no response`,
        )
      }
  } finally {
    load.stop()
    clearInterval(probing)
    client.close()
    await replicas.killAll()
  }
  const { checkedResponseCount, faults } = history
  return {
    replicas: hosts.length,
    clientCount: options.clientAddresses.length,
    requestsPerSecond,
    keepaliveMs,
    runs,
    checkedResponseCount,
    consistencyViolations: faults,
  }
}

type RunContext = {
  readonly replicas: Replicas
  readonly client: ClusterClient
  readonly outcomes: readonly RequestOutcome[]
  waitUntilRecovered(): Promise<void>
}

async function runScenario(name: string, context: RunContext): Promise<ScenarioRun> {
  const { replicas, client, waitUntilRecovered, outcomes } = context
  const fixture = SCENARIOS[name]!
  const fromMs = performance.now()
  await sleep(BASELINE_MS)
  const leader = await until('a leader', RECOVERY_TIMEOUT_MS, () => replicas.leader())
  const timelineMarks: TimelineMark[] = []
  const addTimelineMark = (label: string): void =>
    void timelineMarks.push({ atMs: performance.now() - fromMs, label })
  const followers = replicas.all.filter((each) => each !== leader)
  const lostMs = performance.now()
  await fixture.run({ replicas, leader, followers, addTimelineMark, waitUntilRecovered })
  await waitUntilRecovered()
  await sleep(MEASURE_AFTER_RECOVERY_MS)
  const toMs = performance.now()
  await client.waitForOutstanding(replicas.all.map((each) => each.name))
  const detectedAtMs = fixture.losesLeader ? leaderLossDetectedAt(replicas, followers, lostMs) : Number.NaN
  const writeAckTimes = outcomes
    .filter(({ change, sentMs, respondedMs }) => change && sentMs > lostMs && respondedMs! > detectedAtMs)
    .map(({ respondedMs }) => respondedMs!)
  return {
    scenario: name,
    timelineMarks,
    clientStats: clientStats(outcomes, fromMs, toMs),
    leaderLossDetectionMs: detectedAtMs - lostMs,
    recoveryMs: Math.min(...writeAckTimes) - detectedAtMs,
  }
}

/** Returns the earliest time after `afterMs` at which a follower logged the `leader lost` event. */
function leaderLossDetectedAt(replicas: Replicas, followers: readonly Replica[], afterMs: number): number {
  const seen = followers.flatMap((each) => {
    const result = spawnSync(
      process.execPath,
      [
        ...[SKEP_SCRIPT, 'ctl', 'events', '--json', '--control-host', each.address],
        ...['--network-key-file', replicas.keyFile],
      ],
      { encoding: 'utf8' },
    )
    return result.stdout
      .split('\n')
      .filter((line) => line.startsWith('{'))
      .map((line) => JSON.parse(line) as { kind: string; at: string })
      .filter(({ kind }) => kind === 'leader lost')
      .map(({ at }) => Date.parse(at) - performance.timeOrigin)
  })
  return Math.min(...seen.filter((ms) => ms > afterMs))
}

function probeReadiness(replicas: Replicas, ready: Set<string>): void {
  for (const { name, address, httpPort } of replicas.targets())
    void fetch(`http://${address}:${httpPort}/readyz`, {
      signal: AbortSignal.timeout(PROBE_TIMEOUT_MS),
    }).then(
      ({ ok }) => (ok ? ready.add(name) : ready.delete(name)),
      () => ready.delete(name),
    )
}
