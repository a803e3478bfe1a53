// Merges the histories of all replicas into that of the tracker. Each replica counts only its own requests,
// but knows all peers and torrents of its shard.

import type {
  HistoryResponseJson,
  HistorySampleJson,
} from '@skep/wire/proto/gen/skep/cluster/v1/cluster_pb.js'
import { HISTORY_PERIODS, type HistoryPeriod, stepStartOf } from '@skep/wire/tracker/history.ts'

export type Counts = Readonly<Record<string, number>>
export type Metric = 'announces' | 'peers' | 'torrents' | 'failures' | 'commitTime' | 'fill'

/** A metric in one step. */
export type Point = {
  /** Null if no replica knows them. */
  readonly parts: Counts | null
  /** True if a replica or a shard that existed at the time is missing from `parts`. */
  readonly isPartial: boolean
}

/**
 * `start` is in Unix seconds, `announces` are per second, and `failures` are fractions of all requests.
 * `commitTime` is a mean in milliseconds, and `fill` is the used fraction of the fullest shard.
 */
export type Step = Record<Metric, Point> & { readonly start: number }

/**
 * A new step appears after this delay, when it has enough requests and every replica's clock has reached it.
 */
const NEW_STEP_DELAY_SECONDS = { live: 2, hour: 10, day: 10 }
/** After this time, the last hour has enough columns to show a trend. */
const YOUNG_CLUSTER_SECONDS = 15 * 60

/** Returns the period to show first. A history is only as old as its replica. */
export function defaultPeriodOf(uptimesSeconds: readonly number[]): HistoryPeriod {
  return Math.max(...uptimesSeconds) < YOUNG_CLUSTER_SECONDS ? 'live' : 'hour'
}

/** Returns all steps of a period, oldest first. `nowSeconds` is used only if there is no history. */
export function mergeHistories(
  histories: readonly HistoryResponseJson[],
  period: HistoryPeriod,
  nowSeconds: number,
): Step[] {
  const { stepSeconds, steps } = HISTORY_PERIODS[period]
  const last = stepStartOf(period, Number(histories[0]?.time ?? nowSeconds) - NEW_STEP_DELAY_SECONDS[period])
  return Array.from({ length: steps }, (_, i) => {
    const start = last - (steps - 1 - i) * stepSeconds
    const found = histories.flatMap(({ shard, samples = [] }) =>
      samples.filter((sample) => sample.start === start).map((sample) => ({ ...sample, shard })),
    )
    return { start, ...mergeSamples([...Map.groupBy(found, ({ shard }) => shard).values()]) }
  })
}

function mergeSamples(shards: readonly HistorySampleJson[][]): Record<Metric, Point> {
  const all = shards.flat()
  const shardCount = Math.max(...all.map(({ shardCount = 1 }) => shardCount))
  const lacksReplica =
    shards.length < shardCount ||
    shards.some((samples) => samples.some(({ replicaCount = 1 }) => samples.length < replicaCount))
  const ofReplicas = (field: 'announces' | 'requests', divisor: number): Point => ({
    parts: all.length === 0 ? null : sumCounts(all, field, divisor || 1),
    isPartial: lacksReplica,
  })
  const serving = shards.flatMap((samples) => samples.find(({ peers }) => peers) ?? [])
  const ofShards = (field: 'peers' | 'torrents'): Point => ({
    parts: serving.length === 0 ? null : sumCounts(serving, field),
    isPartial: serving.length < shardCount,
  })
  const { batches, waitMs = 0 } = sumCounts(all, 'commits')
  const fills = serving.flatMap(({ fill }) => (fill === undefined ? [] : Number(fill)))
  return {
    // A replica that started during the step took requests from the others, so all share one duration.
    announces: ofReplicas('announces', Math.max(...all.map(({ seconds = 0 }) => Number(seconds)))),
    failures: ofReplicas('requests', sumOf(Object.values(sumCounts(all, 'requests')))),
    peers: ofShards('peers'),
    torrents: ofShards('torrents'),
    commitTime: { parts: batches ? { mean: waitMs / batches } : null, isPartial: lacksReplica },
    fill: {
      parts: fills.length > 0 ? { fullest: Math.max(...fills) } : null,
      isPartial: fills.length < shardCount,
    },
  }
}

/** Adds up the counts in one field of all messages, name by name, and divides them by `divisor`. */
export function sumCounts<Field extends string>(
  messages: readonly { readonly [name in Field]?: object }[],
  field: Field,
  divisor = 1,
): Counts {
  const sums: Record<string, number> = {}
  for (const [name, count] of messages.flatMap((message) => Object.entries(message[field] ?? {})))
    sums[name] = (sums[name] ?? 0) + count / divisor
  return sums
}

export function sumOf(values: readonly number[]): number {
  return values.reduce((sum, value) => sum + value, 0)
}
