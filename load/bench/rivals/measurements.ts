// The measurements of the UDP benchmark: saturation, fixed rates, latency, new peers, memory and scaling.
// Each starts and stops its own servers, or reuses a set that was preloaded with peers. The goals are in
// goals.ts.

import { cpus } from 'node:os'
import { type Measurement, measureWorkload } from '../../generator/measure.ts'
import type { PopulationShape } from '../../generator/model.ts'
import type { Workload } from '../../generator/sender.ts'
import { median } from '../../stats/statistics.ts'
import { measureSyncedWrites, type SyncedWriteLatency } from './disk.ts'
import { runRounds, type ServerResult } from './rounds.ts'
import { type BenchServer, SKEP } from './servers.ts'
import { baseWorkload, openServerSet, type ServerSet } from './setup.ts'

export type BenchSettings = {
  readonly folder: string
  readonly rounds: number
  /** Measurement window per server and round. */
  readonly roundDurationMs: number
  readonly cores: string | undefined
  readonly seed: number
  readonly print: (line: string) => void
}

export type PopulationThroughput = {
  readonly name: string
  readonly population: PopulationShape
  readonly numwant: number
  readonly results: ServerResult[]
}
export type FixedRateResult = {
  readonly name: string
  readonly rate: number
  readonly results: ServerResult[]
}
export type LatencyRow = {
  readonly name: string
  readonly rate: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly p999Ms: number
  readonly serverCpuCoresUsed: number
}
export type NewPeerResult = {
  readonly name: string
  readonly rate: number
  readonly newPeersPerSecond: number
  readonly cpuUsPerResponse: number
  /** This server's CPU time divided by that of this Skep checkout, paired by round. */
  readonly cpuRelativeToSkep: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly lostRequestFraction: number
  readonly cpuUsPerResponseByThread: Record<string, number>
}
export type MemoryRow = { readonly name: string; readonly peers: number; readonly bytesPerPeer: number }
export type ScalingRow = {
  readonly workers: number
  readonly responsesPerSecond: number
  readonly cpuUsPerResponse: number
  /** Throughput divided by that of one worker, paired by round. */
  readonly speedupOverOneWorker: number
}

const POPULATION_SHAPES = {
  hot: {
    name: '10k torrents, 100k peers, 30 peers per response',
    torrents: 10_000,
    peers: 100_000,
    numwant: 30,
  },
  cold: {
    name: '100k torrents, 1M peers, 30 peers per response',
    torrents: 100_000,
    peers: 1_000_000,
    numwant: 30,
  },
  large: {
    name: '10k torrents, 1M peers, 50 peers per response',
    torrents: 10_000,
    peers: 1_000_000,
    numwant: 50,
  },
} as const

/** Burst size at a fixed rate. The reference figures were measured with this value. */
const FIXED_RATE_BURST_SIZE = 8
const FIXED_RATE_MAX_IN_FLIGHT = 512
const WARMUP_MS = 100
const LATENCY_MEASURE_MS = 3000
/**
 * Maximum number of rounds that add new peers. They grow the table, and a much larger table would change what
 * is measured.
 */
const MAX_NEW_PEER_ROUNDS = 9

export const populationShape = (torrents: number, peers: number): PopulationShape => ({
  torrents,
  peers,
  skew: 3,
  seeders: 0.75,
  seed: 1,
})

const serverSetOptions = (
  settings: BenchSettings,
  more: { workers?: number; details?: boolean; skepMaxTableSize?: string } = {},
) => ({
  folder: settings.folder,
  cores: settings.cores,
  workerCount: more.workers ?? 1,
  storePeerDetails: more.details ?? false,
  skepMaxTableSize: more.skepMaxTableSize ?? '1GiB',
  print: settings.print,
})

/**
 * Measures saturated throughput for one population. `also` runs more measurements before the servers are
 * stopped.
 */
export async function measurePopulationThroughput(
  which: keyof typeof POPULATION_SHAPES,
  clients: readonly BenchServer[],
  settings: BenchSettings,
  also: (servers: ServerSet, row: PopulationThroughput) => Promise<void> = async () => {},
): Promise<PopulationThroughput> {
  const { name, torrents, peers, numwant } = POPULATION_SHAPES[which]
  const population = populationShape(torrents, peers)
  settings.print(`== ${name}`)
  const servers = await openServerSet(clients, population, numwant, serverSetOptions(settings))
  try {
    const results = await runRounds(servers, baseWorkload(numwant), {
      ...settings,
      warmUpMs: WARMUP_MS,
      durationMs: settings.roundDurationMs,
    })
    const row = { name, population, numwant, results }
    await also(servers, row)
    return row
  } finally {
    await servers.stop()
  }
}

/** Sends `rate` requests per second to servers that were preloaded with peers, and measures each server. */
export async function measureAtFixedRate(
  servers: ServerSet,
  rate: number,
  settings: BenchSettings,
): Promise<FixedRateResult> {
  settings.print(`== fixed ${rate} requests/s`)
  const work: Workload = {
    ...baseWorkload(30),
    rate,
    burst: FIXED_RATE_BURST_SIZE,
    window: FIXED_RATE_MAX_IN_FLIGHT,
  }
  const results = await runRounds(servers, work, {
    ...settings,
    warmUpMs: WARMUP_MS,
    durationMs: settings.roundDurationMs,
  })
  return { name: `fixed rate of ${rate} requests/s`, rate, results }
}

/** Measures each server's latency at half of its saturated throughput. */
export async function measureLatencies(
  servers: ServerSet,
  row: PopulationThroughput,
  settings: BenchSettings,
): Promise<LatencyRow[]> {
  settings.print('== latency at half load')
  const rows: LatencyRow[] = []
  for (const { runningServer, generator, failureReason } of servers.servers) {
    const best =
      row.results.find((result) => result.name === runningServer.name)?.responsesPerSecond ?? Number.NaN
    if (failureReason !== undefined || !Number.isFinite(best)) continue
    const rate = Math.round(best / 2)
    const work: Workload = {
      ...baseWorkload(30),
      rate,
      window: FIXED_RATE_MAX_IN_FLIGHT,
      verify: runningServer.name === SKEP,
    }
    const runs: Measurement[] = []
    for (let i = 0; i < 3; i++)
      runs.push(
        await measureWorkload(generator, work, {
          warmUpMs: 300,
          durationMs: LATENCY_MEASURE_MS / 3,
          pids: [runningServer.server.pid],
        }),
      )
    rows.push({
      name: runningServer.name,
      rate,
      p50Ms: median(runs.map((m) => m.p50Ms)),
      p99Ms: median(runs.map((m) => m.p99Ms)),
      p999Ms: median(runs.map((m) => m.p999Ms)),
      serverCpuCoresUsed: median(runs.map((m) => m.serverCores)),
    })
  }
  return rows
}

/**
 * Measures announces of new peers, committed to a single-node Raft log, at the maximum rate, at 30,000 per
 * second and at half load, and the disk's synced write latency. The first of `trees` is this checkout, and
 * the others are interleaved with it.
 */
export async function measureNewPeerAnnounces(
  trees: readonly BenchServer[],
  settings: BenchSettings,
): Promise<{
  rows: NewPeerResult[]
  otherCheckoutRows: NewPeerResult[]
  syncedWriteLatency: SyncedWriteLatency
}> {
  settings.print('== announces of new peers')
  const servers = await openServerSet(trees, populationShape(10_000, 20_000), 30, serverSetOptions(settings))
  try {
    const [rows, otherCheckoutRows]: [NewPeerResult[], NewPeerResult[]] = [[], []]
    const rounds = Math.min(settings.rounds, MAX_NEW_PEER_ROUNDS)
    const measureJoins = async (name: string, work: Workload): Promise<NewPeerResult> => {
      const results = await runRounds(servers, work, { ...settings, rounds, warmUpMs: 300, durationMs: 1000 })
      const [own, ...others] = results.map((result) => toNewPeerResult(name, work.rate, result))
      settings.print(
        `${name}: ${own!.newPeersPerSecond.toFixed(0)} new peers/s, ${own!.cpuUsPerResponse.toFixed(2)} us of CPU each`,
      )
      rows.push(own!)
      otherCheckoutRows.push(...others)
      return own!
    }
    const joins: Workload = { ...baseWorkload(30), mix: [1, 0, 0], joinsPermille: 1000, timeoutMs: 5000 }
    const { newPeersPerSecond } = await measureJoins('saturated', { ...joins, window: 128 })
    const paced = { ...joins, window: FIXED_RATE_MAX_IN_FLIGHT, burst: FIXED_RATE_BURST_SIZE }
    await measureJoins('30,000 requests/s', { ...paced, rate: 30_000 })
    await measureJoins('half load', { ...paced, rate: Math.max(1000, Math.round(newPeersPerSecond / 2)) })
    return {
      rows,
      otherCheckoutRows,
      syncedWriteLatency: measureSyncedWrites(servers.servers[0]!.runningServer.dataDir, 16_384, 300),
    }
  } finally {
    await servers.stop()
  }
}

/** Converts a server's result to a row. Throws if the server failed verification. */
function toNewPeerResult(name: string, rate: number, result: ServerResult): NewPeerResult {
  const { rounds, failureReason, cpuUsPerResponse, cpuRelativeToSkep, p50Ms, p99Ms } = result
  if (failureReason !== undefined) throw new Error(`${result.name} ${failureReason}`)
  return {
    name: result.name === SKEP ? name : `${name}, ${result.name}`,
    rate,
    cpuUsPerResponse,
    cpuRelativeToSkep,
    p50Ms,
    p99Ms,
    newPeersPerSecond: median(rounds.map((m) => m.joinsPerSecond)),
    lostRequestFraction: median(rounds.map((m) => m.loss)),
    cpuUsPerResponseByThread: rounds.at(-1)!.threads,
  }
}

/** Measures the resident bytes added per peer. */
export async function measureMemory(
  ours: BenchServer,
  torrents: number,
  peers: number,
  details: boolean,
  settings: BenchSettings,
): Promise<MemoryRow> {
  const name = `${SKEP}, ${peers / 1e6}M peers in ${torrents / 1000}k torrents, details ${details ? 'on' : 'off'}`
  settings.print(`== memory: ${name}`)
  const skepMaxTableSize = peers > 2_000_000 ? '4GiB' : '1GiB'
  const options = { ...serverSetOptions(settings, { details, skepMaxTableSize }), measuresMemory: true }
  const servers = await openServerSet([ours], populationShape(torrents, peers), 0, options)
  await servers.stop()
  return { name, peers, bytesPerPeer: servers.servers[0]!.bytesPerPeer }
}

/**
 * Measures throughput with two or more workers, as far as cores allow. The generator keeps the last core. On
 * a two-core machine, the second worker shares that core.
 */
export async function measureScaling(
  ours: BenchServer,
  settings: BenchSettings,
): Promise<ScalingRow[] | string> {
  if (cpus().length < 2) return 'scaling needs two cores or more'
  const rows: ScalingRow[] = []
  for (let workerCount = 2; workerCount <= Math.max(2, cpus().length - 1); workerCount++) {
    settings.print(`== scaling: ${workerCount} workers, alternating with one worker`)
    const many: BenchServer = {
      name: `${SKEP}-${workerCount}`,
      start: async (folder, options) => ({
        ...(await ours.start(folder, { ...options, workerCount, cores: `0-${workerCount - 1}` })),
        name: many.name,
      }),
    }
    const servers = await openServerSet(
      [ours, many],
      populationShape(10_000, 100_000),
      30,
      serverSetOptions(settings),
    )
    try {
      const work = { ...baseWorkload(30), window: 24 * workerCount }
      const [one, all] = await runRounds(servers, work, {
        ...settings,
        warmUpMs: WARMUP_MS,
        durationMs: settings.roundDurationMs,
      })
      const { responsesPerSecond, cpuUsPerResponse, rounds } = all!
      const speedupOverOneWorker = median(
        rounds.map((m, i) => m.responsesPerSecond / one!.rounds[i]!.responsesPerSecond),
      )
      rows.push({ workers: workerCount, responsesPerSecond, cpuUsPerResponse, speedupOverOneWorker })
    } finally {
      await servers.stop()
    }
  }
  return rows
}
