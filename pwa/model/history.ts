// What replicas did lately, as lines over time: rates from what they have counted since their start. Refuses:
// a point where a replica was away or began anew between two looks: the line has a gap there.

import type { Instance } from './cluster.ts'
import type { ClusterEvent, Reign } from './elections.ts'

/** Of one replica, at one look. */
export type Point = {
  /** A second. */
  readonly announces: number | null
  /** That a new peer waited for its answer, milliseconds; null also where none came. */
  readonly answerMs: number | null
  /** Log entries that it lacks. */
  readonly lag: number | null
}
/** By name. */
export type Sample = { readonly atMs: number; readonly points: ReadonlyMap<string, Point> }
type Look = { readonly atMs: number; readonly instances: readonly Instance[] }

/** Looks that are kept: one a second. */
const SAMPLES_MOST = 600

export function withSample(samples: readonly Sample[], before: Look | null, now: Look): Sample[] {
  const points = now.instances.map((one) => {
    const was = before?.instances.find(({ name }) => name === one.name)
    return [one.name, pointOf(was, one, (now.atMs - (before?.atMs ?? 0)) / 1000)] as const
  })
  return [...samples.slice(1 - SAMPLES_MOST), { atMs: now.atMs, points: new Map(points) }]
}

function pointOf(was: Instance | undefined, { status, role, lag }: Instance, seconds: number): Point {
  const behind = role === 'leader' ? 0 : status === null || role === 'stopped' ? null : lag
  const [now, before] = [status?.load, was?.status?.load]
  const goesOn = (status?.uptimeSeconds ?? 0) >= (was?.status?.uptimeSeconds ?? Number.POSITIVE_INFINITY)
  if (now === undefined || before === undefined || !goesOn)
    return { announces: null, answerMs: null, lag: behind }
  const announces = Number(now.announces ?? 0) - Number(before.announces ?? 0)
  const batches = Number(now.committedBatches ?? 0) - Number(before.committedBatches ?? 0)
  const waited = (now.commitWaitSeconds ?? 0) - (before.commitWaitSeconds ?? 0)
  return {
    announces: announces < 0 ? null : announces / seconds,
    answerMs: batches > 0 && waited >= 0 ? (waited / batches) * 1000 : null,
    lag: behind,
  }
}

/** A time in which something failed, or the moment at which somebody caused it. */
export type Mark = { readonly fromMs: number; readonly toMs: number }

/** Times without a leader, and failures on purpose. */
export const marksOf = (reigns: readonly Reign[], events: readonly ClusterEvent[]): Mark[] => [
  ...reigns
    .filter(({ gapMs }) => gapMs !== null)
    .map(({ from, gapMs }) => ({ fromMs: from - gapMs!, toMs: from })),
  ...events
    .filter(({ kind, detail = '' }) => kind === 'asked' && /: (InjectFault|Stop)\b/.test(detail))
    .map(({ at }) => ({ fromMs: Date.parse(at), toMs: Date.parse(at) })),
]
