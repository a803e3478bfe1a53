// The measurements of the UDP benchmark: saturation, fixed rates, latency, joins, memory and scaling. Each
// starts and stops its own servers, or reuses a loaded set. The goals are in goals.ts.

import { cpus } from 'node:os'
import { type Measured, measure } from '../../generator/measure.ts'
import type { Shape } from '../../generator/model.ts'
import type { Work } from '../../generator/sender.ts'
import { median } from '../../stats/statistics.ts'
import { type SyncedWrites, syncedWrites } from './disk.ts'
import { runRounds, type ServerResult } from './rounds.ts'
import { type Contender, OURS } from './servers.ts'
import { baseWork, openServerSet, type ServerSet } from './setup.ts'

export type BenchSettings = {
  readonly folder: string
  readonly rounds: number
  /** Measurement window per server and round. */
  readonly windowMs: number
  readonly cores: string | undefined
  readonly seed: number
  readonly say: (line: string) => void
}

export type ShapeRow = {
  readonly name: string
  readonly shape: Shape
  readonly numwant: number
  readonly standings: ServerResult[]
}
export type RateRow = { readonly name: string; readonly rate: number; readonly standings: ServerResult[] }
export type LatencyRow = {
  readonly name: string
  readonly rate: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly p999Ms: number
  readonly serverCores: number
}
export type JoinRow = {
  readonly name: string
  readonly rate: number
  readonly joinsPerSecond: number
  readonly cpuUs: number
  /** This server's CPU time divided by this tree's, paired by round. */
  readonly timesOurs: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly loss: number
  readonly threads: Record<string, number>
}
export type MemoryRow = { readonly name: string; readonly peers: number; readonly bytesPerPeer: number }
export type ScalingRow = {
  readonly workers: number
  readonly answersPerSecond: number
  readonly cpuUs: number
  /** Throughput divided by that of one worker, paired by round. */
  readonly timesOne: number
}

const SHAPES = {
  hot: { name: '10k torrents, 100k peers, 30 wanted', torrents: 10_000, peers: 100_000, numwant: 30 },
  cold: { name: '100k torrents, 1M peers, 30 wanted', torrents: 100_000, peers: 1_000_000, numwant: 30 },
  large: { name: '10k torrents, 1M peers, 50 wanted', torrents: 10_000, peers: 1_000_000, numwant: 50 },
} as const

/** Burst size at a fixed rate. The reference figures were measured with this value. */
const RATE_BURST = 8
const RATE_WINDOW = 512
const WARM_MS = 100
const LATENCY_MS = 3000
/** Limit on join rounds. Joins grow the table, and a much larger table would change what is measured. */
const MAX_JOIN_ROUNDS = 9

export const shapeOf = (torrents: number, peers: number): Shape => ({
  torrents,
  peers,
  skew: 3,
  seeders: 0.75,
  seed: 1,
})

const start = (
  settings: BenchSettings,
  more: { workers?: number; details?: boolean; memory?: string } = {},
) => ({
  folder: settings.folder,
  cores: settings.cores,
  workers: more.workers ?? 1,
  peerDetails: more.details ?? false,
  memory: more.memory ?? '1GiB',
  say: settings.say,
})

/**
 * Measures saturated throughput for one population. `also` runs more measurements before the servers are
 * stopped.
 */
export async function shapeRow(
  which: keyof typeof SHAPES,
  contenders: readonly Contender[],
  settings: BenchSettings,
  also: (servers: ServerSet, row: ShapeRow) => Promise<void> = async () => {},
): Promise<ShapeRow> {
  const { name, torrents, peers, numwant } = SHAPES[which]
  const shape = shapeOf(torrents, peers)
  settings.say(`== ${name}`)
  const servers = await openServerSet(contenders, shape, numwant, start(settings))
  try {
    const standings = await runRounds(servers, baseWork(numwant), {
      ...settings,
      warmMs: WARM_MS,
      ms: settings.windowMs,
    })
    const row = { name, shape, numwant, standings }
    await also(servers, row)
    return row
  } finally {
    await servers.stop()
  }
}

/** Measures a fixed request rate on servers that are already loaded. */
export async function rateRow(servers: ServerSet, rate: number, settings: BenchSettings): Promise<RateRow> {
  settings.say(`== fixed ${rate} requests/s`)
  const work: Work = { ...baseWork(30), rate, burst: RATE_BURST, window: RATE_WINDOW }
  const standings = await runRounds(servers, work, { ...settings, warmMs: WARM_MS, ms: settings.windowMs })
  return { name: `fixed ${rate}/s offered`, rate, standings }
}

/** Measures each server's latency at half of its saturated throughput. */
export async function latencyRows(
  servers: ServerSet,
  row: ShapeRow,
  settings: BenchSettings,
): Promise<LatencyRow[]> {
  settings.say('== latency at half load')
  const rows: LatencyRow[] = []
  for (const { running, generator, failed } of servers.entrants) {
    const best =
      row.standings.find((standing) => standing.name === running.name)?.answersPerSecond ?? Number.NaN
    if (failed !== undefined || !Number.isFinite(best)) continue
    const rate = Math.round(best / 2)
    const work: Work = { ...baseWork(30), rate, window: RATE_WINDOW, verify: running.name === OURS }
    const runs: Measured[] = []
    for (let i = 0; i < 3; i++)
      runs.push(
        await measure(generator, work, { warmMs: 300, ms: LATENCY_MS / 3, pids: [running.server.pid] }),
      )
    rows.push({
      name: running.name,
      rate,
      p50Ms: median(runs.map((m) => m.p50Ms)),
      p99Ms: median(runs.map((m) => m.p99Ms)),
      p999Ms: median(runs.map((m) => m.p999Ms)),
      serverCores: median(runs.map((m) => m.serverCores)),
    })
  }
  return rows
}

/**
 * Measures joins through a single-node Raft log at saturation, at 30,000 per second and at half load, and the
 * disk's synced write latency. The first of `trees` is this tree, and the others are interleaved with it.
 */
export async function joinRows(
  trees: readonly Contender[],
  settings: BenchSettings,
): Promise<{ rows: JoinRow[]; beside: JoinRow[]; disk: SyncedWrites }> {
  settings.say('== first joins of new peers')
  const servers = await openServerSet(trees, shapeOf(10_000, 20_000), 30, start(settings))
  try {
    const [rows, beside]: [JoinRow[], JoinRow[]] = [[], []]
    const rounds = Math.min(settings.rounds, MAX_JOIN_ROUNDS)
    const measureJoins = async (name: string, work: Work): Promise<JoinRow> => {
      const standings = await runRounds(servers, work, { ...settings, rounds, warmMs: 300, ms: 1000 })
      const [own, ...others] = standings.map((standing) => joinRowOf(name, work.rate, standing))
      settings.say(`${name}: ${own!.joinsPerSecond.toFixed(0)} joins/s, ${own!.cpuUs.toFixed(2)} us`)
      rows.push(own!)
      beside.push(...others)
      return own!
    }
    const joins: Work = { ...baseWork(30), mix: [1, 0, 0], joinsPermille: 1000, timeoutMs: 5000 }
    const { joinsPerSecond } = await measureJoins('saturated', { ...joins, window: 128 })
    const paced = { ...joins, window: RATE_WINDOW, burst: RATE_BURST }
    await measureJoins('30,000/s offered', { ...paced, rate: 30_000 })
    await measureJoins('half load', { ...paced, rate: Math.max(1000, Math.round(joinsPerSecond / 2)) })
    return { rows, beside, disk: syncedWrites(servers.entrants[0]!.running.dataDir, 16_384, 300) }
  } finally {
    await servers.stop()
  }
}

/** Converts a server's result to a row. Throws if the server failed verification. */
function joinRowOf(name: string, rate: number, standing: ServerResult): JoinRow {
  const { rounds, failed, cpuUs, timesOurs, p50Ms, p99Ms } = standing
  if (failed !== undefined) throw new Error(`${standing.name} ${failed}`)
  return {
    name: standing.name === OURS ? name : `${name}, ${standing.name}`,
    rate,
    cpuUs,
    timesOurs,
    p50Ms,
    p99Ms,
    joinsPerSecond: median(rounds.map((m) => m.joinsPerSecond)),
    loss: median(rounds.map((m) => m.loss)),
    threads: rounds.at(-1)!.threads,
  }
}

/** Measures the resident bytes added per peer. */
export async function memoryRow(
  ours: Contender,
  torrents: number,
  peers: number,
  details: boolean,
  settings: BenchSettings,
): Promise<MemoryRow> {
  const name = `${OURS}, ${peers / 1e6}M peers in ${torrents / 1000}k torrents, details ${details ? 'on' : 'off'}`
  settings.say(`== memory: ${name}`)
  const memory = peers > 2_000_000 ? '4GiB' : '1GiB'
  const options = { ...start(settings, { details, memory }), weighed: true }
  const servers = await openServerSet([ours], shapeOf(torrents, peers), 0, options)
  await servers.stop()
  return { name, peers, bytesPerPeer: servers.entrants[0]!.bytesPerPeer }
}

/**
 * Measures throughput with two or more workers, as far as cores allow. The generator keeps the last core. On
 * a two-core machine, the second worker shares that core.
 */
export async function scalingRows(ours: Contender, settings: BenchSettings): Promise<ScalingRow[] | string> {
  if (cpus().length < 2) return 'scaling needs two cores or more'
  const rows: ScalingRow[] = []
  for (let workers = 2; workers <= Math.max(2, cpus().length - 1); workers++) {
    settings.say(`== scaling: ${workers} workers, alternating with one worker`)
    const many: Contender = {
      name: `${OURS}-${workers}`,
      start: async (folder, options) => ({
        ...(await ours.start(folder, { ...options, workers, cores: `0-${workers - 1}` })),
        name: many.name,
      }),
    }
    const servers = await openServerSet([ours, many], shapeOf(10_000, 100_000), 30, start(settings))
    try {
      const work = { ...baseWork(30), window: 24 * workers }
      const [one, all] = await runRounds(servers, work, {
        ...settings,
        warmMs: WARM_MS,
        ms: settings.windowMs,
      })
      const { answersPerSecond, cpuUs, rounds } = all!
      const timesOne = median(rounds.map((m, i) => m.answersPerSecond / one!.rounds[i]!.answersPerSecond))
      rows.push({ workers, answersPerSecond, cpuUs, timesOne })
    } finally {
      await servers.stop()
    }
  }
  return rows
}
