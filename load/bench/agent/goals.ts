// Performance goals for the agent, mostly relative to libtorrent in the same run. A missed goal is reported
// but does not fail the benchmark.

import { median } from '../../stats/statistics.ts'
import { type Goal, goalAtLeast, goalAtMost } from '../rivals/goals.ts'
import { LIBTORRENT, SKEP } from './clients.ts'
import type { ThroughputLimit } from './limits.ts'
import type { ClientResult, IdleTorrentCost, TransferScenarioResult } from './measurements.ts'
import type { TransferResult } from './transfer.ts'

export type Results = {
  /** Transfer from one seeder to one leecher. */
  pair?: TransferScenarioResult
  /** Transfer from two seeders to one leecher. */
  two?: TransferScenarioResult
  /** Transfer from one seeder to three leechers. */
  three?: TransferScenarioResult
  largeDownloadMemory?: TransferScenarioResult
  slowPeerComparison?: { fromOneFastPeer: TransferScenarioResult; fromManySlowPeers: TransferScenarioResult }
  idleTorrentCosts?: IdleTorrentCost[]
  /** The first row is the baseline without hostile peers. */
  hostilePeerDownloads?: TransferScenarioResult[]
  machineLimits?: ThroughputLimit[]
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

const findClientResult = (row: TransferScenarioResult | undefined, name: string): ClientResult | undefined =>
  row?.clientResults.find((result) => result.name === name && result.failureReason === undefined)

/**
 * Returns the median of the per-round ratios ours / theirs. Background load affects both runs of a round
 * about equally.
 */
export function medianRoundRatio(
  row: TransferScenarioResult | undefined,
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
  const vsLibtorrent = (
    row: TransferScenarioResult | undefined,
    pick: (one: TransferResult) => number,
  ): number => medianRoundRatio(row, SKEP, LIBTORRENT, pick)
  if (results.pair !== undefined)
    list.push(
      goalAtMost(
        '1 seeder to 1 leecher: CPU of the leecher',
        vsLibtorrent(results.pair, (one) => one.leecherCpuSecondsPerGb),
        MAX_LEECHER_CPU_RATIO,
        LIBTORRENT_RATIO_UNIT,
      ),
      goalAtMost(
        '1 seeder to 1 leecher: CPU of the seeder',
        vsLibtorrent(results.pair, (one) => one.seederCpuSecondsPerGb),
        MAX_SEEDER_CPU_RATIO,
        LIBTORRENT_RATIO_UNIT,
      ),
    )
  for (const [key, name] of [
    ['pair', '1 seeder to 1 leecher'],
    ['two', '2 seeders to 1 leecher'],
    ['three', '1 seeder to 3 leechers'],
  ] as const)
    if (results[key] !== undefined) {
      const speed = vsLibtorrent(results[key], (one) => one.megabytesPerSecond)
      list.push(goalAtLeast(`${name}: speed`, speed, MIN_SPEED_RATIO[key], LIBTORRENT_RATIO_UNIT))
    }
  if (results.largeDownloadMemory !== undefined) {
    const bytes =
      findClientResult(results.largeDownloadMemory, SKEP)?.medians.peakAnonymousMemoryBytes ?? Number.NaN
    list.push(goalAtMost('memory while downloading 4 GiB', bytes / 1e6, MAX_MEMORY_MB, 'MB'))
  }
  const idle = results.idleTorrentCosts?.find(({ name }) => name === SKEP)
  if (idle !== undefined)
    list.push(
      goalAtMost(
        '1,000 idle torrents: memory',
        idle.extraMemoryBytes / 1e6,
        MAX_IDLE_TORRENTS_EXTRA_MB,
        'MB more',
      ),
      goalAtMost('1,000 idle torrents: CPU', idle.cpuCoresUsed * 100, MAX_IDLE_CPU_PERCENT, '% of a core'),
    )
  if (results.slowPeerComparison !== undefined) {
    const cpu = (row: TransferScenarioResult): number =>
      findClientResult(row, SKEP)?.medians.leecherCpuSecondsPerGb ?? Number.NaN
    const { fromManySlowPeers, fromOneFastPeer } = results.slowPeerComparison
    list.push(
      goalAtMost(
        '200 slow peers: CPU',
        cpu(fromManySlowPeers) / cpu(fromOneFastPeer),
        MAX_CROWD_CPU_RATIO,
        'x the CPU with one fast peer',
      ),
    )
  }
  const [baseline, ...disturbed] = results.hostilePeerDownloads ?? []
  const speed = (row: TransferScenarioResult | undefined): number =>
    findClientResult(row, SKEP)?.medians.megabytesPerSecond ?? Number.NaN
  for (const row of disturbed)
    list.push(
      goalAtLeast(
        `${row.name}: speed`,
        speed(row) / speed(baseline),
        MIN_HOSTILE_SPEED_RATIO,
        'x the speed without hostile peers',
      ),
    )
  return list
}

/** Unit label for ratios to libtorrent. */
const LIBTORRENT_RATIO_UNIT = `x ${LIBTORRENT}`
