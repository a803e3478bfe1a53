// Performance goals for the tracker, compared with the measured results. A missed goal is reported but does
// not fail the benchmark.

import type { SyncedWriteLatency } from './disk.ts'
import type { JoinRow, LatencyRow, MemoryRow, RateRow, ScalingRow, ShapeRow } from './measurements.ts'
import type { ServerResult } from './rounds.ts'
import { ECHO, SKEP } from './servers.ts'

export type Results = {
  shapes: Partial<Record<'hot' | 'cold' | 'large', ShapeRow>>
  rates: RateRow[]
  latency: LatencyRow[]
  joins?: { rows: JoinRow[]; beside: JoinRow[]; disk: SyncedWriteLatency }
  memory: MemoryRow[]
  scaling?: ScalingRow[] | string
}

export type Goal = {
  readonly what: string
  readonly measured: number
  readonly unit: string
  readonly min?: number
  readonly max?: number
  /** Undefined if the value could not be measured in this run. */
  readonly met: boolean | undefined
}

const MAX_OVER_ECHO_US = { hot: 0.6, cold: 0.9 } as const
const MIN_SPEED_RELATIVE_TO_ECHO = { hot: 0.85, cold: 0.8, large: 0.82 } as const
const MIN_SPEED_RELATIVE_TO_RIVALS = { cold: 1.1, large: 1.15 } as const
const MIN_SPEED_RELATIVE_TO_ECHO_AT_FIXED_RATE = 0.8
const MAX_FIXED_RATE_P99_MS = 1
const MAX_PEER_BYTES = 32
const MAX_PEER_BYTES_10M = 24
const MAX_PEER_BYTES_WITH_DETAILS = 96
const MAX_JOIN_SATURATED_US = 6.5
const MAX_JOIN_30K_US = 12
const MAX_JOIN_P99_IN_SYNCED_WRITES = 10
const MIN_SCALING_EFFICIENCY = 0.9

export const goalAtMost = (what: string, measured: number, limit: number, unit: string): Goal => ({
  what,
  measured,
  unit,
  max: limit,
  met: Number.isFinite(measured) ? measured <= limit : undefined,
})
export const goalAtLeast = (what: string, measured: number, limit: number, unit: string): Goal => ({
  what,
  measured,
  unit,
  min: limit,
  met: Number.isFinite(measured) ? measured >= limit : undefined,
})

const findServerResult = (
  results: readonly ServerResult[] | undefined,
  name: string,
): ServerResult | undefined => results?.find((result) => result.name === name && result.failed === undefined)

export function evaluateGoals(results: Results): Goal[] {
  const list: Goal[] = []
  for (const key of ['hot', 'cold', 'large'] as const) {
    const row = results.shapes[key]
    if (row === undefined) continue
    const ours = findServerResult(row.results, SKEP)
    if (key !== 'large')
      list.push(
        goalAtMost(
          `${row.name}: CPU above the echo server`,
          ours?.overEchoUs ?? Number.NaN,
          MAX_OVER_ECHO_US[key],
          'us',
        ),
      )
    list.push(
      goalAtLeast(
        `${row.name}: speed relative to the echo server`,
        ours?.speedOfEcho ?? Number.NaN,
        MIN_SPEED_RELATIVE_TO_ECHO[key],
        'x',
      ),
    )
    if (key !== 'hot')
      for (const rival of row.results.filter(({ name }) => name !== SKEP && name !== ECHO))
        list.push(
          goalAtLeast(
            `${row.name}: times ${rival.name}`,
            rival.failed === undefined && ours !== undefined ? rival.cpuRelativeToSkep : Number.NaN,
            MIN_SPEED_RELATIVE_TO_RIVALS[key],
            'x',
          ),
        )
  }
  for (const row of results.rates) {
    const ours = findServerResult(row.results, SKEP)
    list.push(
      goalAtLeast(
        `${row.name}: speed relative to the echo server`,
        ours?.speedOfEcho ?? Number.NaN,
        MIN_SPEED_RELATIVE_TO_ECHO_AT_FIXED_RATE,
        'x',
      ),
    )
    const busy =
      ours === undefined ? Number.NaN : ours.rounds.map((m) => m.serverCores).sort((a, b) => a - b)[0]!
    if (busy <= 0.5) list.push(goalAtMost(`${row.name}: p99`, ours!.p99Ms, MAX_FIXED_RATE_P99_MS, 'ms'))
  }
  for (const row of results.memory) {
    if (!row.name.startsWith(SKEP)) continue
    const off = row.peers >= 5_000_000 ? MAX_PEER_BYTES_10M : MAX_PEER_BYTES
    list.push(
      goalAtMost(
        `${row.name}: memory`,
        row.bytesPerPeer,
        row.name.endsWith('on') ? MAX_PEER_BYTES_WITH_DETAILS : off,
        'bytes per peer',
      ),
    )
  }
  if (results.joins !== undefined) list.push(...peerJoinGoals(results.joins))
  if (Array.isArray(results.scaling))
    for (const { workers, speedup } of results.scaling)
      list.push(
        goalAtLeast(`${workers} workers: speed per core`, speedup / workers, MIN_SCALING_EFFICIENCY, 'x'),
      )
  return list
}

function peerJoinGoals({ rows, disk }: NonNullable<Results['joins']>): Goal[] {
  const [saturated, fixed, half] = rows
  return [
    goalAtMost('first joins, saturated: CPU', saturated?.cpuUs ?? Number.NaN, MAX_JOIN_SATURATED_US, 'us'),
    goalAtMost('first joins at 30,000/s: CPU', fixed?.cpuUs ?? Number.NaN, MAX_JOIN_30K_US, 'us'),
    goalAtMost(
      'first joins at half load: p99 / median synced write',
      (half?.p99Ms ?? Number.NaN) / disk.medianMs,
      MAX_JOIN_P99_IN_SYNCED_WRITES,
      'x',
    ),
  ]
}
