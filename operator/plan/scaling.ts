// Computes the desired replica count, from the spec or by autoscaling with hysteresis. The load (load.ts)
// must stay high or low for a configured time, and the count then changes by at most two.

import { backoffMs } from '@skep/wire/backoff.ts'
import { formatCount } from '@skep/wire/format.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import type { ObservedPod, ReplicaStatusReport } from '../api/observed.ts'
import type { TrackerClusterStatus } from '../api/types.ts'
import { formatRfc3339, largestOddAtMost, parseTimestampMs } from '../api/units.ts'
import {
  type AutoscalingSpec,
  dropsRequests,
  findBottleneck,
  relativeLoadOf,
  saturatedReplicasOf,
} from './load.ts'

/** Scale down only if the remaining replicas would stay below this fraction of their target load. */
const SCALE_DOWN_LOAD_FRACTION = 0.7
/** Voters come and go in pairs. A larger change would rest on a guess about the load. */
const MAX_REPLICAS_PER_CHANGE = 2
/** For this long after a change, the cluster grows again only when all replicas have measured their load. */
const REPLICA_STARTUP_MS = 300_000
/** Missing reports prolong a period of high load by at most this long. */
const MAX_SILENCE_MS = 300_000
/** A scale-up this soon after a scale-down reverses it. */
const REVERSAL_WINDOW_MS = 3_600_000
const MAX_SCALE_DOWN_DELAY_FACTOR = 16

type AutoscalingState = NonNullable<TrackerClusterStatus['autoscaling']>

/** What the autoscaler observes. */
export type ScalingInputs = {
  readonly status: TrackerClusterStatus
  readonly reports: readonly ReplicaStatusReport[]
  readonly pods: readonly ObservedPod[]
  /**
   * The StatefulSet's skep.dev/size annotation: the replica count when the cluster is not hibernated. Used if
   * the status has no autoscaling state. Null if there is no StatefulSet.
   */
  readonly size: number | null
  /** True while the operator starts, restarts or stops a replica that the cluster keeps. */
  readonly hasPlannedWork: boolean
  readonly nowMs: number
}

export type DesiredScale = {
  readonly replicas: number
  /** Autoscaling state for the status, or null if autoscaling is off. */
  readonly autoscalingState: AutoscalingState | null
  /** Why the autoscaler changed the replica count in this reconcile, or '' if it did not. */
  readonly autoscaleChangeReason: string
  /** Milliseconds until the next scaling decision is due, or Infinity if none is pending. */
  readonly msUntilNextScalingDecision: number
  /** True if the load needs fewer replicas, whose voters would not survive the loss of a node. */
  readonly isKeptToSpreadVoters?: boolean
}

/** The highest value of `spec.replicas`. */
const MAX_REPLICAS = 32

/** Returns the spec with more replicas. With autoscaling, its minimum rises and its maximum still applies. */
export function withReadReplicas(spec: SpecWithDefaults, count: number): SpecWithDefaults {
  const a = spec.autoscaling
  if (count === 0) return spec
  return a === undefined
    ? { ...spec, replicas: Math.min(MAX_REPLICAS, spec.replicas + count) }
    : { ...spec, autoscaling: { ...a, min: Math.min(a.max, a.min + count) } }
}

export function computeDesiredScale(spec: SpecWithDefaults, inputs: ScalingInputs): DesiredScale {
  const a = spec.autoscaling
  const idle = { autoscaleChangeReason: '', msUntilNextScalingDecision: Number.POSITIVE_INFINITY }
  if (a === undefined) return { ...idle, replicas: spec.replicas, autoscalingState: null }
  const { status, size, nowMs } = inputs
  // Start from the current size if the status was lost or autoscaling was just enabled.
  const recorded = (status.autoscaling === undefined ? size : status.desiredReplicas) ?? spec.replicas
  const current = Math.min(a.max, Math.max(a.min, recorded))
  const state = status.autoscaling ?? {}
  const { highSince, lowSince, ...history } = state
  const load = relativeLoadOf(inputs.reports, a)
  // Saturated replicas may miss a status request, so silence does not end a period of high load.
  const mayStillBeHigh =
    !spec.hibernated &&
    countMeasuredPods(inputs, current) < current &&
    nowMs - parseTimestampMs(highSince) < a.upAfterSeconds * 1000 + MAX_SILENCE_MS
  const unchanged = {
    ...idle,
    replicas: current,
    autoscalingState: mayStillBeHigh ? { ...history, highSince } : history,
  }
  // During planned work, fewer replicas carry the load and new ones are slow. That starts no period,
  // unless they drop requests.
  const isDemand = highSince !== undefined || inputs.reports.some(dropsRequests)
  if (load === null || (inputs.hasPlannedWork && (!isDemand || load.ratio <= 1))) return unchanged

  const sizes =
    load.ratio > 1
      ? [largerSize(a, current, load.ratio, inputs)]
      : smallerSizes(a, current, load.ratio, inputs)
  // A StatefulSet loses its highest ordinals, which may be the only replicas on their nodes.
  const replicas = sizes.find((n) => canSpreadVoters(spec, inputs, n)) ?? sizes[0] ?? current
  if (replicas === current) return { ...unchanged, isKeptToSpreadVoters: sizes.length > 1 }
  const isUp = replicas > current
  const since = (isUp ? highSince : lowSince) ?? formatRfc3339(nowMs)
  const delayMs = isUp ? a.upAfterSeconds * 1000 : scaleDownDelayMs(a, state)
  const remainingMs = parseTimestampMs(since) + delayMs - nowMs
  if (remainingMs > 0)
    return {
      ...idle,
      replicas: current,
      msUntilNextScalingDecision: remainingMs,
      autoscalingState: { ...history, [isUp ? 'highSince' : 'lowSince']: since },
    }
  return {
    ...idle,
    replicas,
    autoscaleChangeReason: `${isUp ? `${load.name} has been above` : 'the load has been well below'} its target for ${formatCount(delayMs / 1000, 'second')}`,
    autoscalingState: stateAfterChange(state, isUp, nowMs),
  }
}

/** Returns the size to grow to if the load stays at `ratio` times its target. */
function largerSize(a: AutoscalingSpec, current: number, ratio: number, inputs: ScalingInputs): number {
  const { highSince, lastChange } = inputs.status.autoscaling ?? {}
  // A period of high load begins only after the startup.
  const isStarting =
    highSince === undefined &&
    countMeasuredPods(inputs, current) < current &&
    inputs.nowMs - parseTimestampMs(lastChange) < REPLICA_STARTUP_MS
  if (isStarting || scheduledPodsOf(inputs, current).length < current) return current
  return Math.min(a.max, current + MAX_REPLICAS_PER_CHANGE, Math.ceil(current * ratio))
}

/** Returns the sizes up to `current` that suffice at `ratio` times the target load, in ascending order. */
function smallerSizes(a: AutoscalingSpec, current: number, ratio: number, inputs: ScalingInputs): number[] {
  const { reports } = inputs
  const scheduled = scheduledPodsOf(inputs, current).length
  const isKnown = countMeasuredPods(inputs, current) === scheduled
  const bottleneck = findBottleneck(reports)
  if (!isKnown || (bottleneck && !bottleneck.isReplication) || saturatedReplicasOf(reports).length > 0)
    return []
  const needed = Math.ceil((scheduled * ratio) / SCALE_DOWN_LOAD_FRACTION)
  return [...Array(current + 1).keys()]
    .slice(Math.max(a.min, current - MAX_REPLICAS_PER_CHANGE, needed))
    .filter((size) => scheduledPodsOf(inputs, size).length >= Math.min(needed, scheduled))
}

/** Returns those of the first `size` pods that exist and have a node. The others carry no load. */
function scheduledPodsOf({ pods }: ScalingInputs, size: number): ObservedPod[] {
  return pods.filter((pod) => pod.ordinal < size && pod.nodeName !== '')
}

/** Returns how many of the first `size` pods report their utilization. */
function countMeasuredPods(inputs: ScalingInputs, size: number): number {
  return scheduledPodsOf(inputs, size).filter((pod) =>
    inputs.reports.some(({ name, utilization }) => name === pod.name && utilization !== undefined),
  ).length
}

/** True if the first `size` pods can supply all voters, spread over nodes unless the spec says not to. */
function canSpreadVoters(spec: SpecWithDefaults, inputs: ScalingInputs, size: number): boolean {
  const voters = largestOddAtMost(Math.min(size, spec.maxVoters))
  const maxPerNode = voters === 1 || spec.topologySpread.nodes === 'Off' ? voters : (voters - 1) / 2
  const podsByNode = Map.groupBy(scheduledPodsOf(inputs, size), (pod) => pod.nodeName)
  return podsByNode.values().reduce((sum, { length }) => sum + Math.min(length, maxPerNode), 0) >= voters
}

/** The delay grows until it outlasts the pauses of a load that comes and goes. */
function scaleDownDelayMs(
  { downAfterSeconds }: AutoscalingSpec,
  { reversals = 0 }: AutoscalingState,
): number {
  const initialMs = downAfterSeconds * 1000
  return backoffMs({ initialMs, maxMs: initialMs * MAX_SCALE_DOWN_DELAY_FACTOR }, reversals)
}

/** Restarts the timers for high and low load, so that the change's effect is observed before the next one. */
function stateAfterChange(before: AutoscalingState, isUp: boolean, nowMs: number): AutoscalingState {
  let { reversals } = before
  if (isUp && before.lastDirection === 'Down')
    reversals =
      nowMs - parseTimestampMs(before.lastChange) < REVERSAL_WINDOW_MS ? (reversals ?? 0) + 1 : undefined
  return { lastChange: formatRfc3339(nowMs), lastDirection: isUp ? 'Up' : 'Down', reversals }
}
