// Performance goals for the agent, mostly relative to libtorrent in the same run. A missed goal is reported
// but does not fail the benchmark.

import { median } from '../../stats/statistics.ts'
import { type Goal, goalAtLeast, goalAtMost } from '../rivals/goals.ts'
import { LIBTORRENT, SKEP } from './clients.ts'
import type { ThroughputLimit } from './limits.ts'
import type { ClientResult, IdleRow, ShapeRow } from './measurements.ts'
import type { TransferResult } from './transfer.ts'

export type Results = {
  pair?: ShapeRow
  two?: ShapeRow
  three?: ShapeRow
  memory?: ShapeRow
  crowd?: { one: ShapeRow; crowd: ShapeRow }
  idle?: IdleRow[]
  /** The first row is the baseline without hostile peers. */
  hostile?: ShapeRow[]
  limits?: ThroughputLimit[]
}

const MAX_LEECHER_CPU_RATIO = 0.7
const MAX_SEEDER_CPU_RATIO = 0.5
const MIN_SPEED_RATIO = { pair: 1.5, two: 1.5, three: 1.1 } as const
const MAX_MEMORY_MB = 128
/** Maximum additional memory for 1,000 idle torrents. */
const MAX_IDLE_TORRENTS_EXTRA_MB = 60
const MAX_IDLE_CPU_PERCENT = 0.5
const MAX_CROWD_CPU_RATIO = 1.3
const MIN_HOSTILE_SPEED_RATIO = 0.9

const findClientResult = (row: ShapeRow | undefined, name: string): ClientResult | undefined =>
  row?.results.find((result) => result.name === name && result.failed === undefined)

/**
 * Returns the median of the per-round ratios ours / theirs. Background load affects both runs of a round
 * about equally.
 */
export function medianRoundRatio(
  row: ShapeRow | undefined,
  ours: string,
  theirs: string,
  pick: (one: TransferResult) => number,
): number {
  const [a, b] = [findClientResult(row, ours), findClientResult(row, theirs)]
  const pairs = (a?.rounds ?? []).flatMap((one, i) => {
    const other = b?.rounds[i]
    return one === undefined || other === undefined ? [] : [pick(one) / pick(other)]
  })
  return median(pairs)
}

export function agentGoals(results: Results): Goal[] {
  const list: Goal[] = []
  const vsLibtorrent = (row: ShapeRow | undefined, pick: (one: TransferResult) => number): number =>
    medianRoundRatio(row, SKEP, LIBTORRENT, pick)
  if (results.pair !== undefined)
    list.push(
      goalAtMost(
        '1 to 1: CPU of the leecher',
        vsLibtorrent(results.pair, (one) => one.leecherCpu),
        MAX_LEECHER_CPU_RATIO,
        LIBTORRENT_RATIO_UNIT,
      ),
      goalAtMost(
        '1 to 1: CPU of the seeder',
        vsLibtorrent(results.pair, (one) => one.seederCpu),
        MAX_SEEDER_CPU_RATIO,
        LIBTORRENT_RATIO_UNIT,
      ),
    )
  for (const [key, name] of [
    ['pair', '1 to 1'],
    ['two', '2 to 1'],
    ['three', '1 to 3'],
  ] as const)
    if (results[key] !== undefined) {
      const speed = vsLibtorrent(results[key], (one) => one.megabytesPerSecond)
      list.push(goalAtLeast(`${name}: speed`, speed, MIN_SPEED_RATIO[key], LIBTORRENT_RATIO_UNIT))
    }
  if (results.memory !== undefined) {
    const bytes = findClientResult(results.memory, SKEP)?.medians.anonymousBytes ?? Number.NaN
    list.push(goalAtMost('memory leeching 4 GiB', bytes / 1e6, MAX_MEMORY_MB, 'MB'))
  }
  const idle = results.idle?.find(({ name }) => name === SKEP)
  if (idle !== undefined)
    list.push(
      goalAtMost('1,000 idle torrents: memory', idle.extraBytes / 1e6, MAX_IDLE_TORRENTS_EXTRA_MB, 'MB more'),
      goalAtMost('1,000 idle torrents: CPU', idle.cores * 100, MAX_IDLE_CPU_PERCENT, '% of a core'),
    )
  if (results.crowd !== undefined) {
    const cpu = (row: ShapeRow): number => findClientResult(row, SKEP)?.medians.leecherCpu ?? Number.NaN
    const { crowd, one } = results.crowd
    list.push(goalAtMost('200 slow peers: CPU', cpu(crowd) / cpu(one), MAX_CROWD_CPU_RATIO, 'x one peer'))
  }
  const [baseline, ...disturbed] = results.hostile ?? []
  const speed = (row: ShapeRow | undefined): number =>
    findClientResult(row, SKEP)?.medians.megabytesPerSecond ?? Number.NaN
  for (const row of disturbed)
    list.push(
      goalAtLeast(
        `${row.name}: speed`,
        speed(row) / speed(baseline),
        MIN_HOSTILE_SPEED_RATIO,
        'x undisturbed',
      ),
    )
  return list
}

/** Unit label for ratios to libtorrent. */
const LIBTORRENT_RATIO_UNIT = `x ${LIBTORRENT}`
