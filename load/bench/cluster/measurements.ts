// Measures the cost of replication: committed joins, a mixed workload compared with a single replica, and the
// bytes added to the log and the replica links. The goals are in report.ts.

import type { LocalCluster, LocalReplica } from '@skep/testing/harness/cluster/local.ts'
import { trackerStats } from '@skep/testing/harness/tracker.ts'
import type { Generator } from '../../generator/generator.ts'
import type { Shape } from '../../generator/model.ts'
import type { Workload } from '../../generator/sender.ts'
import { median } from '../../stats/statistics.ts'
import { type ClusterWindow, closeLoads, clusterWork, drain, measureCluster, openLoads } from './load.ts'
import { metricOf, openCluster } from './replicas.ts'

export type ClusterSettings = {
  readonly folder: string
  readonly replicas: number
  readonly rounds: number
  readonly windowMs: number
  readonly seed: number
  readonly kills: number
  readonly moves: number
  readonly full: boolean
  /** Another Skep checkout, with its dependencies installed, that is measured alternately with this one. */
  readonly beside?: string | undefined
  readonly print: (line: string) => void
}

export type LoadRow = Omit<ClusterWindow, 'threads'> & {
  readonly name: string
  readonly rounds: readonly ClusterWindow[]
  readonly threads: Record<string, number>
  /** The same measurement for the other checkout. */
  readonly beside?: LoadRow | undefined
}

const SMALL = { torrents: 10_000, peers: 6_000, skew: 3, seeders: 0.75 }
const LARGE = { torrents: 10_000, peers: 60_000, skew: 3, seeders: 0.75 }
const WARM_MS = 500
const SATURATED_WINDOW = 256
const HALF_RATE = 36_000
const RATE_WINDOW = 512
/** Burst size at a fixed rate, as in the other benchmarks. */
const RATE_BURST = 8
const MIX_RATE = 60_000
const MIX_WINDOW = 64
/** Per 100 requests: 95 refreshes, 4 joins and 1 scrape. */
const MIX: Partial<Workload> = { mix: [99, 1, 0], joinsPermille: 40 }
const BYTES_RATE = 20_000
/** A large log size, so that no snapshot truncates the log while its growth is measured. */
const LONG_LOG = ['--snapshot-log-size', '8GiB']
const SETTLE_MS = 1500

const medianRow = (name: string, rounds: readonly ClusterWindow[]): LoadRow => {
  const of = (pick: (window: ClusterWindow) => number): number => median(rounds.map(pick))
  return {
    name,
    rounds,
    responsesPerSecond: of((w) => w.responsesPerSecond),
    joinsPerSecond: of((w) => w.joinsPerSecond),
    cpuUs: of((w) => w.cpuUs),
    cpuUsPerJoin: of((w) => w.cpuUsPerJoin),
    clusterCores: of((w) => w.clusterCores),
    generatorCores: of((w) => w.generatorCores),
    p50Ms: of((w) => w.p50Ms),
    p99Ms: of((w) => w.p99Ms),
    loss: of((w) => w.loss),
    throttled: rounds.reduce((sum, w) => sum + w.throttled, 0),
    faults: rounds.reduce((sum, w) => sum + w.faults, 0),
    threads: rounds.at(-1)?.threads ?? {},
  }
}

/** Runs an unmeasured window in which every response is verified. Throws if any is wrong. */
async function verified(cluster: LocalCluster, loads: readonly Generator[], work: Workload): Promise<void> {
  const window = await measureCluster(cluster, loads, { ...work, verify: true }, { warmMs: 0, ms: 1000 })
  await drain(loads, work, 2000)
  if (window.faults === 0) return
  const kinds = loads.flatMap((load) => Object.entries(load.verifier.tally).filter(([, count]) => count > 0))
  const texts = loads.flatMap((load) => [...load.errorTexts.keys()])
  throw new Error(
    `wrong responses: ${kinds.map(([kind, n]) => `${kind} ${n}`).join(', ')} ${texts.join('; ')}`,
  )
}

type Side = { readonly cluster: LocalCluster; readonly loads: Generator[] }

/**
 * Calls `use` with preloaded clusters of the given sizes, first from this checkout and then from the other
 * one.
 */
async function withSides<T>(
  { folder, seed, beside }: ClusterSettings,
  sizes: readonly number[],
  shapeOf: (replicas: number) => Omit<Shape, 'seed'>,
  use: (sides: readonly Side[]) => Promise<T>,
): Promise<T> {
  const sides: Side[] = []
  try {
    for (const tree of new Set([undefined, beside]))
      for (const replicas of sizes) {
        const side: Side = { cluster: await openCluster(folder, replicas, [], tree), loads: [] }
        sides.push(side)
        side.loads.push(...(await openLoads(side.cluster.replicas, shapeOf(replicas), seed)))
      }
    return await use(sides)
  } finally {
    for (const { cluster, loads } of sides) {
      closeLoads(loads)
      await cluster.stop()
    }
  }
}

/** Measures each cluster in turn, reversing the order every round. Returns one row per cluster. */
async function measureAlternately(
  name: string,
  sides: readonly Side[],
  work: Workload,
  settings: ClusterSettings,
): Promise<LoadRow[]> {
  const all = sides.map((side) => ({ ...side, rounds: [] as ClusterWindow[] }))
  for (let i = 0; i < settings.rounds; i++)
    for (const { cluster, loads, rounds } of i % 2 === 0 ? all : all.toReversed()) {
      rounds.push(await measureCluster(cluster, loads, work, { warmMs: WARM_MS, ms: settings.windowMs }))
      await drain(loads, work, 2000)
    }
  const rows = all.map(({ rounds }) => medianRow(name, rounds))
  settings.print(`${name}: ${rows.map(({ cpuUs }) => cpuUs.toFixed(1)).join(', ')} us per response`)
  return rows
}

/** Returns the median of the per-round ratios a / b. */
export const paired = (a: LoadRow, b: LoadRow, what: 'cpuUs' | 'p99Ms'): number =>
  median(a.rounds.map((window, i) => window[what] / b.rounds[i]![what]))

async function leaderAlone({ cluster, loads }: Side): Promise<Side> {
  return { cluster, loads: [loads[cluster.replicas.indexOf(await cluster.waitForLeader())]!] }
}

/**
 * Measures joins of new peers, saturated and at a fixed rate, sent to all replicas and to the leader only.
 * `maxRows` limits the number of rows.
 */
export function joinRows(settings: ClusterSettings, maxRows = 4): Promise<LoadRow[]> {
  settings.print('== joins of new peers, each committed before its response')
  const saturated = clusterWork(1000, { window: SATURATED_WINDOW })
  const fixed = { ...saturated, window: RATE_WINDOW, burst: RATE_BURST, rate: HALF_RATE }
  const measure = async (sides: readonly Side[]): Promise<LoadRow[]> => {
    for (const { cluster, loads } of sides) await verified(cluster, loads, saturated)
    const leaders = await Promise.all(sides.map(leaderAlone))
    const rows: LoadRow[] = []
    for (const [name, targets, work] of [
      ['saturated, sent to all replicas', sides, saturated],
      [`${HALF_RATE}/s offered to each`, sides, fixed],
      ['saturated, sent to the leader', leaders, saturated],
      [`${HALF_RATE}/s offered to the leader`, leaders, fixed],
    ] as const) {
      const [own, beside] = await measureAlternately(name, targets, work, settings)
      if (rows.push({ ...own!, beside }) === maxRows) break
    }
    return rows
  }
  return withSides(settings, [settings.replicas], () => SMALL, measure)
}

export type MixRow = {
  readonly name: string
  readonly cluster: LoadRow
  readonly single: LoadRow
  /** Responses per CPU second of the cluster divided by those of a single replica, paired by round. */
  readonly ratio: number
  readonly beside?: MixRow | undefined
}

/** Measures the mixed workload on the cluster and on a single replica, alternately. */
export function mixRows(settings: ClusterSettings): Promise<MixRow[]> {
  settings.print('== mix of refreshes, joins and scrapes, compared with a single replica')
  const closed = clusterWork(0, { ...MIX, window: MIX_WINDOW })
  const fixed = { ...closed, window: RATE_WINDOW, burst: RATE_BURST, rate: MIX_RATE }
  const measure = async (sides: readonly Side[]): Promise<MixRow[]> => {
    for (const { cluster, loads } of sides) await verified(cluster, loads, closed)
    const rows: MixRow[] = []
    for (const [name, work] of [
      ['saturated', closed],
      [`${MIX_RATE}/s offered`, fixed],
    ] as const) {
      const all = await measureAlternately(name, sides, work, settings)
      const rowOf = ([cluster, single]: readonly LoadRow[]): MixRow | undefined =>
        cluster && single && { name, cluster, single, ratio: paired(single, cluster, 'cpuUs') }
      rows.push({ ...rowOf(all)!, beside: rowOf(all.slice(2)) })
    }
    return rows
  }
  return withSides(settings, [settings.replicas, 1], (n) => ({ ...LARGE, peers: LARGE.peers / n }), measure)
}

export type BytesRow = {
  readonly name: string
  readonly count: number
  readonly logBytes: number
  /** Bytes per leader-follower link, in both directions together. */
  readonly linkBytes: number
}

type Counters = { log: number; link: number; joins: number; refreshes: number }

async function readCounters(leader: LocalReplica): Promise<Counters> {
  const stats = await trackerStats(leader)
  const sent = await metricOf(leader, 'skep_link_bytes_total', 'direction="sent"')
  const received = await metricOf(leader, 'skep_link_bytes_total', 'direction="received"')
  const { joins = 0, refreshes = 0 } = stats?.events ?? {}
  return { log: stats?.log.bytes ?? Number.NaN, link: sent + received, joins, refreshes }
}

/** Measures the bytes that a change and a refresh add to the log and to each of the leader's links. */
export async function bytesRows(settings: ClusterSettings): Promise<BytesRow[]> {
  settings.print('== bytes in the log and on the links')
  const cluster = await openCluster(settings.folder, settings.replicas, LONG_LOG)
  const loads: Generator[] = []
  try {
    loads.push(...(await openLoads(cluster.replicas, LARGE, settings.seed)))
    const leader = await cluster.waitForLeader()
    const leaderLoads = [loads[cluster.replicas.indexOf(leader)]!]
    const paced = (joinsPermille: number): Workload =>
      clusterWork(joinsPermille, { rate: BYTES_RATE, window: RATE_WINDOW, burst: RATE_BURST })
    const rows: BytesRow[] = []
    for (const [name, some, work, what] of [
      ['change, sent to the leader', leaderLoads, paced(1000), 'joins'],
      ['change, sent to all replicas', loads, paced(1000), 'joins'],
      ['refresh, sent to the leader', leaderLoads, paced(0), 'refreshes'],
      ['refresh, sent to all replicas', loads, paced(0), 'refreshes'],
    ] as const) {
      await measureCluster(cluster, some, work, { warmMs: 0, ms: 1000 })
      await drain(some, work, SETTLE_MS)
      const before = await readCounters(leader)
      await measureCluster(cluster, some, work, { warmMs: 0, ms: settings.windowMs * 2 })
      await drain(some, work, SETTLE_MS)
      const after = await readCounters(leader)
      if ((await cluster.waitForLeader()) !== leader)
        throw new Error('the leader changed during the measurement')
      const count = after[what] - before[what]
      const links = settings.replicas - 1
      rows.push({
        name,
        count,
        logBytes: (after.log - before.log) / count,
        linkBytes: (after.link - before.link) / count / links,
      })
      settings.print(
        `${name}: ${rows.at(-1)!.logBytes.toFixed(1)} bytes in the log, ${rows.at(-1)!.linkBytes.toFixed(1)} bytes per link`,
      )
    }
    return rows
  } finally {
    closeLoads(loads)
    await cluster.stop()
  }
}
