// Measures the cost of replication: announces that add peers, a mixed workload compared with a single
// replica, and the bytes added to the log and the replica links. The goals are in report.ts.

import type { Replica, Replicas } from '@skep/testing/harness/cluster/replicas.ts'
import { trackerStats } from '@skep/testing/harness/tracker.ts'
import type { Generator } from '../../generator/generator.ts'
import type { PopulationShape } from '../../generator/model.ts'
import type { Workload } from '../../generator/sender.ts'
import { median } from '../../stats/statistics.ts'
import {
  type ClusterMeasurement,
  closeGenerators,
  clusterWorkload,
  drainResponses,
  measureCluster,
  openGenerators,
} from './load.ts'
import { fetchMetric, openCluster } from './replicas.ts'

export type ClusterSettings = {
  readonly folder: string
  readonly replicas: number
  readonly rounds: number
  readonly roundDurationMs: number
  readonly seed: number
  readonly leaderKillCount: number
  readonly leadershipTransferCount: number
  readonly useLargeSnapshot: boolean
  /** Another Skep checkout, with its dependencies installed, that is measured alternately with this one. */
  readonly otherCheckout?: string | undefined
  readonly print: (line: string) => void
}

export type ClusterLoadResult = Omit<ClusterMeasurement, 'cpuUsPerResponseByThread'> & {
  readonly name: string
  readonly rounds: readonly ClusterMeasurement[]
  readonly cpuUsPerResponseByThread: Record<string, number>
  /** The same measurement for the other checkout. */
  readonly otherCheckout?: ClusterLoadResult | undefined
}

const SMALL_POPULATION = { torrents: 10_000, peers: 6_000, skew: 3, seeders: 0.75 }
const LARGE_POPULATION = { torrents: 10_000, peers: 60_000, skew: 3, seeders: 0.75 }
const WARMUP_MS = 500
const SATURATED_MAX_IN_FLIGHT = 256
const FIXED_RATE_NEW_PEERS_PER_SECOND = 36_000
const FIXED_RATE_MAX_IN_FLIGHT = 512
/** Burst size at a fixed rate, as in the other benchmarks. */
const FIXED_RATE_BURST_SIZE = 8
const MIX_REQUESTS_PER_SECOND = 60_000
const MIX_MAX_IN_FLIGHT = 64
/** Per 100 requests: 95 announces of known peers, 4 announces of new peers and 1 scrape. */
const MIXED_WORKLOAD: Partial<Workload> = { mix: [99, 1, 0], joinsPermille: 40 }
const BYTES_TEST_REQUESTS_PER_SECOND = 20_000
/** A large log size, so that no snapshot truncates the log while its growth is measured. */
const LONG_LOG_FLAGS = ['--snapshot-log-size', '8GiB']
const SETTLE_MS = 1500

const medianRow = (name: string, rounds: readonly ClusterMeasurement[]): ClusterLoadResult => {
  const of = (pick: (window: ClusterMeasurement) => number): number => median(rounds.map(pick))
  return {
    name,
    rounds,
    responsesPerSecond: of((w) => w.responsesPerSecond),
    newPeersPerSecond: of((w) => w.newPeersPerSecond),
    cpuUsPerResponse: of((w) => w.cpuUsPerResponse),
    cpuUsPerNewPeer: of((w) => w.cpuUsPerNewPeer),
    clusterCpuCoresUsed: of((w) => w.clusterCpuCoresUsed),
    generatorCpuCoresUsed: of((w) => w.generatorCpuCoresUsed),
    p50Ms: of((w) => w.p50Ms),
    p99Ms: of((w) => w.p99Ms),
    lostRequestFraction: of((w) => w.lostRequestFraction),
    unsentRequestCount: rounds.reduce((sum, w) => sum + w.unsentRequestCount, 0),
    wrongResponseCount: rounds.reduce((sum, w) => sum + w.wrongResponseCount, 0),
    cpuUsPerResponseByThread: rounds.at(-1)?.cpuUsPerResponseByThread ?? {},
  }
}

/** Runs an unmeasured window in which every response is verified. Throws if any is wrong. */
async function verifyResponses(
  cluster: Replicas,
  loads: readonly Generator[],
  work: Workload,
): Promise<void> {
  const window = await measureCluster(
    cluster,
    loads,
    { ...work, verify: true },
    { warmUpMs: 0, durationMs: 1000 },
  )
  await drainResponses(loads, work, 2000)
  if (window.wrongResponseCount === 0) return
  const kinds = loads.flatMap((load) => Object.entries(load.verifier.tally).filter(([, count]) => count > 0))
  const texts = loads.flatMap((load) => [...load.countByErrorMessage.keys()])
  throw new Error(
    `wrong responses: ${kinds.map(([kind, n]) => `${kind} ${n}`).join(', ')} ${texts.join('; ')}`,
  )
}

type ClusterUnderLoad = { readonly cluster: Replicas; readonly generators: Generator[] }

/**
 * Calls `use` with preloaded clusters of the given sizes, first from this checkout and then from the other
 * one.
 */
async function withComparedClusters<T>(
  { folder, seed, otherCheckout }: ClusterSettings,
  sizes: readonly number[],
  shapeOf: (replicas: number) => Omit<PopulationShape, 'seed'>,
  use: (sides: readonly ClusterUnderLoad[]) => Promise<T>,
): Promise<T> {
  const sides: ClusterUnderLoad[] = []
  try {
    for (const tree of new Set([undefined, otherCheckout]))
      for (const replicas of sizes) {
        const side: ClusterUnderLoad = {
          cluster: await openCluster(folder, replicas, [], tree),
          generators: [],
        }
        sides.push(side)
        side.generators.push(...(await openGenerators(side.cluster.all, shapeOf(replicas), seed)))
      }
    return await use(sides)
  } finally {
    for (const { cluster, generators } of sides) {
      closeGenerators(generators)
      await cluster.stop()
    }
  }
}

/** Measures each cluster in turn, reversing the order every round. Returns one row per cluster. */
async function measureAlternately(
  name: string,
  sides: readonly ClusterUnderLoad[],
  work: Workload,
  settings: ClusterSettings,
): Promise<ClusterLoadResult[]> {
  const all = sides.map((side) => ({ ...side, rounds: [] as ClusterMeasurement[] }))
  for (let i = 0; i < settings.rounds; i++)
    for (const { cluster, generators, rounds } of i % 2 === 0 ? all : all.toReversed()) {
      rounds.push(
        await measureCluster(cluster, generators, work, {
          warmUpMs: WARMUP_MS,
          durationMs: settings.roundDurationMs,
        }),
      )
      await drainResponses(generators, work, 2000)
    }
  const rows = all.map(({ rounds }) => medianRow(name, rounds))
  settings.print(
    `${name}: ${rows.map(({ cpuUsPerResponse }) => cpuUsPerResponse.toFixed(1)).join(', ')} us of CPU per response`,
  )
  return rows
}

/** Returns the median of the per-round ratios a / b. */
export const medianRoundRatio = (
  a: ClusterLoadResult,
  b: ClusterLoadResult,
  what: 'cpuUsPerResponse' | 'p99Ms',
): number => median(a.rounds.map((window, i) => window[what] / b.rounds[i]![what]))

async function withLeaderOnlyLoad({ cluster, generators }: ClusterUnderLoad): Promise<ClusterUnderLoad> {
  return { cluster, generators: [generators[cluster.all.indexOf(await cluster.waitForLeader())]!] }
}

/**
 * Measures announces of new peers, at the maximum rate and at a fixed rate, sent to all replicas and to the
 * leader only. `maxRows` limits the number of rows.
 */
export function measureNewPeerAnnounces(
  settings: ClusterSettings,
  maxRows = 4,
): Promise<ClusterLoadResult[]> {
  settings.print('== announces of new peers, each committed before its response')
  const saturated = clusterWorkload(1000, { window: SATURATED_MAX_IN_FLIGHT })
  const fixed = {
    ...saturated,
    window: FIXED_RATE_MAX_IN_FLIGHT,
    burst: FIXED_RATE_BURST_SIZE,
    rate: FIXED_RATE_NEW_PEERS_PER_SECOND,
  }
  const measure = async (sides: readonly ClusterUnderLoad[]): Promise<ClusterLoadResult[]> => {
    for (const { cluster, generators } of sides) await verifyResponses(cluster, generators, saturated)
    const leaders = await Promise.all(sides.map(withLeaderOnlyLoad))
    const rows: ClusterLoadResult[] = []
    for (const [name, targets, work] of [
      ['saturated, sent to all replicas', sides, saturated],
      [`${FIXED_RATE_NEW_PEERS_PER_SECOND} requests/s, sent to all replicas`, sides, fixed],
      ['saturated, sent to the leader', leaders, saturated],
      [`${FIXED_RATE_NEW_PEERS_PER_SECOND} requests/s, sent to the leader`, leaders, fixed],
    ] as const) {
      const [own, otherCheckout] = await measureAlternately(name, targets, work, settings)
      if (rows.push({ ...own!, otherCheckout }) === maxRows) break
    }
    return rows
  }
  return withComparedClusters(settings, [settings.replicas], () => SMALL_POPULATION, measure)
}

export type MixedWorkloadResult = {
  readonly name: string
  readonly cluster: ClusterLoadResult
  readonly singleReplica: ClusterLoadResult
  /** Responses per CPU second of the cluster divided by those of a single replica, paired by round. */
  readonly efficiencyRelativeToSingleReplica: number
  readonly otherCheckout?: MixedWorkloadResult | undefined
}

/** Measures the mixed workload on the cluster and on a single replica, alternately. */
export function measureMixedWorkload(settings: ClusterSettings): Promise<MixedWorkloadResult[]> {
  settings.print(
    '== mix of known-peer announces, new-peer announces and scrapes, compared with a single replica',
  )
  const closed = clusterWorkload(0, { ...MIXED_WORKLOAD, window: MIX_MAX_IN_FLIGHT })
  const fixed = {
    ...closed,
    window: FIXED_RATE_MAX_IN_FLIGHT,
    burst: FIXED_RATE_BURST_SIZE,
    rate: MIX_REQUESTS_PER_SECOND,
  }
  const measure = async (sides: readonly ClusterUnderLoad[]): Promise<MixedWorkloadResult[]> => {
    for (const { cluster, generators } of sides) await verifyResponses(cluster, generators, closed)
    const rows: MixedWorkloadResult[] = []
    for (const [name, work] of [
      ['saturated', closed],
      [`${MIX_REQUESTS_PER_SECOND} requests/s`, fixed],
    ] as const) {
      const all = await measureAlternately(name, sides, work, settings)
      const rowOf = ([cluster, singleReplica]: readonly ClusterLoadResult[]):
        | MixedWorkloadResult
        | undefined =>
        cluster &&
        singleReplica && {
          name,
          cluster,
          singleReplica,
          efficiencyRelativeToSingleReplica: medianRoundRatio(singleReplica, cluster, 'cpuUsPerResponse'),
        }
      rows.push({ ...rowOf(all)!, otherCheckout: rowOf(all.slice(2)) })
    }
    return rows
  }
  return withComparedClusters(
    settings,
    [settings.replicas, 1],
    (n) => ({ ...LARGE_POPULATION, peers: LARGE_POPULATION.peers / n }),
    measure,
  )
}

export type ReplicationBytesResult = {
  readonly name: string
  readonly announceCount: number
  readonly logBytesPerAnnounce: number
  /** Bytes per leader-follower link, in both directions together. */
  readonly linkBytesPerAnnounce: number
}

type ReplicationCounters = {
  raftLogBytes: number
  replicaLinkBytes: number
  joins: number
  refreshes: number
}

async function readCounters(leader: Replica): Promise<ReplicationCounters> {
  const stats = await trackerStats(leader)
  const sent = await fetchMetric(leader, 'skep_link_bytes_total', 'direction="sent"')
  const received = await fetchMetric(leader, 'skep_link_bytes_total', 'direction="received"')
  const { joins = 0, refreshes = 0 } = stats?.events ?? {}
  return { raftLogBytes: stats?.log.bytes ?? Number.NaN, replicaLinkBytes: sent + received, joins, refreshes }
}

/**
 * Measures the bytes that an announce of a new peer (a change) or of a known peer (a refresh) adds to the
 * Raft log and to each of the leader's links.
 */
export async function measureReplicationBytes(settings: ClusterSettings): Promise<ReplicationBytesResult[]> {
  settings.print('== bytes per announce in the Raft log and on the links between replicas')
  const cluster = await openCluster(settings.folder, settings.replicas, LONG_LOG_FLAGS)
  const loads: Generator[] = []
  try {
    loads.push(...(await openGenerators(cluster.all, LARGE_POPULATION, settings.seed)))
    const leader = await cluster.waitForLeader()
    const leaderLoads = [loads[cluster.all.indexOf(leader)]!]
    const paced = (joinsPermille: number): Workload =>
      clusterWorkload(joinsPermille, {
        rate: BYTES_TEST_REQUESTS_PER_SECOND,
        window: FIXED_RATE_MAX_IN_FLIGHT,
        burst: FIXED_RATE_BURST_SIZE,
      })
    const rows: ReplicationBytesResult[] = []
    for (const [name, some, work, what] of [
      ['change, sent to the leader', leaderLoads, paced(1000), 'joins'],
      ['change, sent to all replicas', loads, paced(1000), 'joins'],
      ['refresh, sent to the leader', leaderLoads, paced(0), 'refreshes'],
      ['refresh, sent to all replicas', loads, paced(0), 'refreshes'],
    ] as const) {
      await measureCluster(cluster, some, work, { warmUpMs: 0, durationMs: 1000 })
      await drainResponses(some, work, SETTLE_MS)
      const before = await readCounters(leader)
      await measureCluster(cluster, some, work, { warmUpMs: 0, durationMs: settings.roundDurationMs * 2 })
      await drainResponses(some, work, SETTLE_MS)
      const after = await readCounters(leader)
      if ((await cluster.waitForLeader()) !== leader)
        throw new Error('the leader changed during the measurement')
      const announceCount = after[what] - before[what]
      const links = settings.replicas - 1
      rows.push({
        name,
        announceCount,
        logBytesPerAnnounce: (after.raftLogBytes - before.raftLogBytes) / announceCount,
        linkBytesPerAnnounce: (after.replicaLinkBytes - before.replicaLinkBytes) / announceCount / links,
      })
      settings.print(
        `${name}: ${rows.at(-1)!.logBytesPerAnnounce.toFixed(1)} bytes in the log, ${rows.at(-1)!.linkBytesPerAnnounce.toFixed(1)} bytes per link`,
      )
    }
    return rows
  } finally {
    closeGenerators(loads)
    await cluster.stop()
  }
}
