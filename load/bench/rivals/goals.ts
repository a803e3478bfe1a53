// Performance goals for the tracker, compared with the measured results. A missed goal is reported but does
// not fail the benchmark.

import type { SyncedWriteLatency } from './disk.ts'
import type {
  FixedRateResult,
  LatencyRow,
  MemoryRow,
  NewPeerResult,
  PopulationThroughput,
  ScalingRow,
} from './measurements.ts'
import type { ServerResult } from './rounds.ts'
import { ECHO, SKEP } from './servers.ts'

export type Results = {
  throughputByPopulation: Partial<Record<'hot' | 'cold' | 'large', PopulationThroughput>>
  fixedRateResults: FixedRateResult[]
  halfLoadLatencies: LatencyRow[]
  newPeerAnnounces?: {
    rows: NewPeerResult[]
    otherCheckoutRows: NewPeerResult[]
    syncedWriteLatency: SyncedWriteLatency
  }
  memoryPerPeer: MemoryRow[]
  workerScaling?: ScalingRow[] | string
}

export type Goal = {
  readonly description: string
  readonly measuredValue: number
  readonly unit: string
  readonly min?: number
  readonly max?: number
  /** Undefined if the value could not be measured in this run. */
  readonly isMet: boolean | undefined
}

const MAX_CPU_US_ABOVE_ECHO_SERVER = { hot: 0.6, cold: 0.9 } as const
const MIN_SPEED_RELATIVE_TO_ECHO = { hot: 0.85, cold: 0.8, large: 0.82 } as const
const MIN_SPEED_RELATIVE_TO_RIVALS = { cold: 1.1, large: 1.15 } as const
const MIN_SPEED_RELATIVE_TO_ECHO_AT_FIXED_RATE = 0.8
const MAX_FIXED_RATE_P99_MS = 1
const MAX_PEER_BYTES = 32
const MAX_BYTES_PER_PEER_AT_10M_PEERS = 24
const MAX_PEER_BYTES_WITH_DETAILS = 96
const MAX_CPU_US_PER_NEW_PEER_AT_FULL_LOAD = 6.5
const MAX_CPU_US_PER_NEW_PEER_AT_FIXED_RATE = 12
const MAX_NEW_PEER_P99_RELATIVE_TO_SYNCED_WRITE = 10
const MIN_SCALING_EFFICIENCY = 0.9

export const goalAtMost = (
  description: string,
  measuredValue: number,
  limit: number,
  unit: string,
): Goal => ({
  description,
  measuredValue,
  unit,
  max: limit,
  isMet: Number.isFinite(measuredValue) ? measuredValue <= limit : undefined,
})
export const goalAtLeast = (
  description: string,
  measuredValue: number,
  limit: number,
  unit: string,
): Goal => ({
  description,
  measuredValue,
  unit,
  min: limit,
  isMet: Number.isFinite(measuredValue) ? measuredValue >= limit : undefined,
})

const findServerResult = (
  results: readonly ServerResult[] | undefined,
  name: string,
): ServerResult | undefined =>
  results?.find((result) => result.name === name && result.failureReason === undefined)

export function evaluateGoals(results: Results): Goal[] {
  const list: Goal[] = []
  for (const key of ['hot', 'cold', 'large'] as const) {
    const row = results.throughputByPopulation[key]
    if (row === undefined) continue
    const ours = findServerResult(row.results, SKEP)
    if (key !== 'large')
      list.push(
        goalAtMost(
          `${row.name}: CPU above the echo server`,
          ours?.cpuUsAboveEchoServer ?? Number.NaN,
          MAX_CPU_US_ABOVE_ECHO_SERVER[key],
          'us',
        ),
      )
    list.push(
      goalAtLeast(
        `${row.name}: speed relative to the echo server`,
        ours?.speedRelativeToEchoServer ?? Number.NaN,
        MIN_SPEED_RELATIVE_TO_ECHO[key],
        'x',
      ),
    )
    if (key !== 'hot')
      for (const rival of row.results.filter(({ name }) => name !== SKEP && name !== ECHO))
        list.push(
          goalAtLeast(
            `${row.name}: speed relative to ${rival.name}`,
            rival.failureReason === undefined && ours !== undefined ? rival.cpuRelativeToSkep : Number.NaN,
            MIN_SPEED_RELATIVE_TO_RIVALS[key],
            'x',
          ),
        )
  }
  for (const row of results.fixedRateResults) {
    const ours = findServerResult(row.results, SKEP)
    list.push(
      goalAtLeast(
        `${row.name}: speed relative to the echo server`,
        ours?.speedRelativeToEchoServer ?? Number.NaN,
        MIN_SPEED_RELATIVE_TO_ECHO_AT_FIXED_RATE,
        'x',
      ),
    )
    const busy =
      ours === undefined ? Number.NaN : ours.rounds.map((m) => m.serverCores).sort((a, b) => a - b)[0]!
    if (busy <= 0.5) list.push(goalAtMost(`${row.name}: p99`, ours!.p99Ms, MAX_FIXED_RATE_P99_MS, 'ms'))
  }
  for (const row of results.memoryPerPeer) {
    if (!row.name.startsWith(SKEP)) continue
    const off = row.peers >= 5_000_000 ? MAX_BYTES_PER_PEER_AT_10M_PEERS : MAX_PEER_BYTES
    list.push(
      goalAtMost(
        `${row.name}: memory`,
        row.bytesPerPeer,
        row.name.endsWith('on') ? MAX_PEER_BYTES_WITH_DETAILS : off,
        'bytes per peer',
      ),
    )
  }
  if (results.newPeerAnnounces !== undefined) list.push(...peerJoinGoals(results.newPeerAnnounces))
  if (Array.isArray(results.workerScaling))
    for (const { workers, speedupOverOneWorker } of results.workerScaling)
      list.push(
        goalAtLeast(
          `${workers} workers: speed per core`,
          speedupOverOneWorker / workers,
          MIN_SCALING_EFFICIENCY,
          'x',
        ),
      )
  return list
}

function peerJoinGoals({ rows, syncedWriteLatency }: NonNullable<Results['newPeerAnnounces']>): Goal[] {
  const [saturated, fixed, half] = rows
  return [
    goalAtMost(
      'CPU per new peer at the maximum rate',
      saturated?.cpuUsPerResponse ?? Number.NaN,
      MAX_CPU_US_PER_NEW_PEER_AT_FULL_LOAD,
      'us',
    ),
    goalAtMost(
      'CPU per new peer at 30,000 per second',
      fixed?.cpuUsPerResponse ?? Number.NaN,
      MAX_CPU_US_PER_NEW_PEER_AT_FIXED_RATE,
      'us',
    ),
    goalAtMost(
      'p99 latency of new peers at half load, relative to the median synced disk write',
      (half?.p99Ms ?? Number.NaN) / syncedWriteLatency.medianMs,
      MAX_NEW_PEER_P99_RELATIVE_TO_SYNCED_WRITE,
      'x',
    ),
  ]
}
