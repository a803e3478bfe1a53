// Time series of replica metrics, with rates computed from cumulative counters. A series has a gap where a
// replica was unreachable or restarted between two polls.

import type { Instance } from './cluster.ts'
import type { ClusterEvent, LeaderTerm } from './elections.ts'

/** One replica's values at one poll. */
export type PlotPoint = {
  /** Announces per second. */
  readonly announces: number | null
  /** Mean response latency for new peers in milliseconds, or null if there were none. */
  readonly responseMs: number | null
  /** Number of log entries that it is behind. */
  readonly lag: number | null
}
/** The points of one poll, by replica name. */
export type Sample = { readonly atMs: number; readonly points: ReadonlyMap<string, PlotPoint> }
type Poll = { readonly atMs: number; readonly instances: readonly Instance[] }

/** Number of samples kept, at one per second. */
const MAX_SAMPLES = 600

export function appendSample(samples: readonly Sample[], before: Poll | null, now: Poll): Sample[] {
  const points = now.instances.map((instance) => {
    const was = before?.instances.find(({ name }) => name === instance.name)
    return [instance.name, computePlotPoint(was, instance, (now.atMs - (before?.atMs ?? 0)) / 1000)] as const
  })
  return [...samples.slice(1 - MAX_SAMPLES), { atMs: now.atMs, points: new Map(points) }]
}

function computePlotPoint(
  was: Instance | undefined,
  { status, role, lag }: Instance,
  seconds: number,
): PlotPoint {
  const behind = role === 'leader' ? 0 : status === null || role === 'stopped' ? null : lag
  const [now, before] = [status?.load, was?.status?.load]
  const notRestarted =
    Number(status?.uptimeSeconds ?? 0) >= Number(was?.status?.uptimeSeconds ?? Number.POSITIVE_INFINITY)
  if (now === undefined || before === undefined || !notRestarted)
    return { announces: null, responseMs: null, lag: behind }
  const announces = Number(now.announces ?? 0) - Number(before.announces ?? 0)
  const batches = Number(now.committedBatches ?? 0) - Number(before.committedBatches ?? 0)
  const commitWaitSeconds = Number(now.commitWaitSeconds ?? 0) - Number(before.commitWaitSeconds ?? 0)
  return {
    announces: announces < 0 ? null : announces / seconds,
    responseMs: batches > 0 && commitWaitSeconds >= 0 ? (commitWaitSeconds / batches) * 1000 : null,
    lag: behind,
  }
}

/** A period of failure, or the instant at which a fault was injected. */
export type MarkedPeriod = { readonly fromMs: number; readonly toMs: number }

/** Returns marks for leaderless periods and for `InjectFault` and `Stop` calls. */
export function markedPeriodsOf(
  terms: readonly LeaderTerm[],
  events: readonly ClusterEvent[],
): MarkedPeriod[] {
  return [
    ...terms
      .filter(({ gapMs }) => gapMs !== null)
      .map(({ from, gapMs }) => ({ fromMs: from - gapMs!, toMs: from })),
    ...events
      .filter(({ kind, detail = '' }) => kind === 'audit' && /: (InjectFault|Stop)\b/.test(detail))
      .map(({ at = '' }) => ({ fromMs: Date.parse(at), toMs: Date.parse(at) })),
  ]
}
