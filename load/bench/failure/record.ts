// Computes latency and availability statistics, overall and per second, from recorded requests. All times are
// milliseconds on the recorder's clock.

import type { RequestOutcome } from '@skep/testing/harness/cluster/client.ts'
import { quantile } from '../../stats/statistics.ts'
import { longestGapMs } from '../cluster/outage.ts'

/** Statistics of the requests sent during one second. */
export type PerSecondStats = {
  readonly secondIndex: number
  readonly answeredRequestCount: number
  readonly unansweredRequestCount: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxLatencyMs: number
}

export type ClientStats = {
  readonly sentRequestCount: number
  readonly unansweredRequestCount: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly maxLatencyMs: number
  /** The median and the maximum, over all clients, of each client's longest gap between responses. */
  readonly outageMs: readonly [median: number, worst: number]
  readonly statsBySecond: readonly PerSecondStats[]
}

const responseLatenciesMs = (of: readonly RequestOutcome[]): number[] =>
  of.flatMap(({ sentMs, respondedMs }) => (respondedMs === undefined ? [] : [respondedMs - sentMs]))

/** Returns statistics for the requests sent from `fromMs` up to `toMs`. */
export function clientStats(all: readonly RequestOutcome[], fromMs: number, toMs: number): ClientStats {
  const sent = all.filter(({ sentMs }) => sentMs >= fromMs && sentMs < toMs)
  const took = responseLatenciesMs(sent)
  const clients = [...Map.groupBy(all, ({ source }) => source).values()].map((theirs) =>
    longestGapMs(
      theirs.flatMap(({ respondedMs }) => respondedMs ?? []),
      fromMs,
      toMs,
    ),
  )
  const bySecond = Map.groupBy(sent, ({ sentMs }) => Math.floor((sentMs - fromMs) / 1000))
  const statsBySecond = Array.from(
    { length: Math.ceil((toMs - fromMs) / 1000) },
    (_, secondIndex): PerSecondStats => {
      const mine = bySecond.get(secondIndex) ?? []
      const ms = responseLatenciesMs(mine)
      return {
        secondIndex,
        answeredRequestCount: ms.length,
        unansweredRequestCount: mine.length - ms.length,
        p50Ms: quantile(ms, 0.5),
        p99Ms: quantile(ms, 0.99),
        maxLatencyMs: quantile(ms, 1),
      }
    },
  )
  return {
    sentRequestCount: sent.length,
    unansweredRequestCount: sent.length - took.length,
    p50Ms: quantile(took, 0.5),
    p99Ms: quantile(took, 0.99),
    maxLatencyMs: quantile(took, 1),
    outageMs: [quantile(clients, 0.5), quantile(clients, 1)],
    statsBySecond,
  }
}
