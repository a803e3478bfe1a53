// Computes the desired replica count, from the spec or by autoscaling with hysteresis. The load must stay
// high or low for a configured time, and the count changes by one replica at a time.

import { formatCount } from '@skep/wire/format.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import type { ReplicaStatusReport } from '../api/observed.ts'
import type { TrackerClusterStatus } from '../api/types.ts'
import { formatRfc3339, parseTimestampMs } from '../api/units.ts'

/** Scale down only if the remaining replicas would stay below this fraction of their target load. */
const SCALE_DOWN_LOAD_FRACTION = 0.7

export type DesiredScale = {
  readonly replicas: number
  /** Autoscaling state for the status, or null if autoscaling is off. */
  readonly autoscalingState: NonNullable<TrackerClusterStatus['autoscaling']> | null
  /** Why the autoscaler changed the replica count in this reconcile, or '' if it did not. */
  readonly autoscaleChangeReason: string
  /** A warning that the swarm table is nearly full, which more replicas cannot fix. Empty otherwise. */
  readonly tableFullWarning: string
  /** Milliseconds until the next scaling decision is due, or Infinity if none is pending. */
  readonly msUntilNextScalingDecision: number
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

export function computeDesiredScale(
  spec: SpecWithDefaults,
  status: TrackerClusterStatus,
  reports: readonly ReplicaStatusReport[],
  /**
   * The StatefulSet's skep.dev/size annotation: the replica count when the cluster is not hibernated. Used if
   * the status has no autoscaling state. Null if there is no StatefulSet.
   */
  size: number | null,
  nowMs: number,
): DesiredScale {
  const a = spec.autoscaling
  const fixed = {
    autoscalingState: null,
    autoscaleChangeReason: '',
    tableFullWarning: '',
    msUntilNextScalingDecision: Number.POSITIVE_INFINITY,
  }
  if (a === undefined) return { ...fixed, replicas: spec.replicas }
  const clamp = (n: number): number => Math.min(a.max, Math.max(a.min, n))
  // Start from the current size if the status was lost or autoscaling was just enabled.
  const before = clamp((status.autoscaling === undefined ? size : status.desiredReplicas) ?? spec.replicas)
  const share = Math.max(0, ...reports.map((r) => r.swarmTableUsedFraction))
  const tableFullWarning =
    share * 100 > a.memoryPercent
      ? `the swarm table is ${Math.round(share * 20) * 5}% full: every replica holds the whole table, so raise spec.memory instead of adding replicas`
      : ''
  const load = reports.reduce((sum, r) => sum + r.announcesPerSecond, 0)
  // The load of unreachable replicas is unknown, so scale down only if all replicas have reported.
  const known = reports.length >= before
  const high = reports.length > 0 && load > before * a.announcesPerSecondPerReplica
  const low =
    known && before > a.min && load < (before - 1) * a.announcesPerSecondPerReplica * SCALE_DOWN_LOAD_FRACTION
  const { highSince, lowSince, lastChange } = status.autoscaling ?? {}
  const since = (is: boolean, at: string | undefined): string | undefined =>
    is ? (at ?? formatRfc3339(nowMs)) : undefined
  const highFrom = since(high && before < a.max, highSince)
  const lowFrom = since(low, lowSince)
  const due = (from: string | undefined, seconds: number): number =>
    from === undefined ? Number.POSITIVE_INFINITY : parseTimestampMs(from) + seconds * 1000 - nowMs
  const [up, down] = [due(highFrom, a.upAfterSeconds), due(lowFrom, a.downAfterSeconds)]
  const per = `${formatCount(a.announcesPerSecondPerReplica, 'announce')} per second per replica`
  // A change restarts the timers for high and low load, so that its effect is observed before the next one.
  const scaleTo = (replicas: number, autoscaleChangeReason: string): DesiredScale => ({
    ...fixed,
    replicas,
    tableFullWarning,
    autoscaleChangeReason,
    autoscalingState: { lastChange: formatRfc3339(nowMs) },
  })
  if (up <= 0) return scaleTo(before + 1, `more than ${per} for ${formatCount(a.upAfterSeconds, 'second')}`)
  if (down <= 0)
    return scaleTo(before - 1, `the load of the last ${a.downAfterSeconds} seconds fits on one replica fewer`)
  return {
    replicas: before,
    autoscaleChangeReason: '',
    tableFullWarning,
    msUntilNextScalingDecision: Math.min(up, down),
    autoscalingState: {
      highSince: highFrom,
      lowSince: lowFrom,
      lastChange,
    },
  }
}
