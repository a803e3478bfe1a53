// Interprets the load that the replicas report: how many replicas it needs, and which part of it more
// replicas cannot relieve. scaling.ts decides when to act on it, and capacity.ts reports it.

import { MAX_FAILED_SHARE } from '@skep/wire/tracker/health.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import type { ReplicaStatusReport } from '../api/observed.ts'

export type AutoscalingSpec = NonNullable<SpecWithDefaults['autoscaling']>

const SATURATED_UTILIZATION = 0.9
/** Below this, the serving threads are not why a replica drops requests. */
const BUSY_UTILIZATION = 0.5
/** A saturated replica cannot tell how much more it is asked for, so assume twice its capacity. */
const ASSUMED_SATURATED_LOAD = 2
/** Above this, commits leave so little of a CPU limit that the serving threads only seem to be the cause. */
const MAX_COMMIT_UTILIZATION = 0.7
/** The faults of a replica that has reached a limit which each replica has for itself. */
const REPLICA_LIMIT_FAULT_PATTERN = /^(http|webtorrent)_full$/

/** The causes of dropped requests that more replicas would not remove, in priority order. */
const BOTTLENECKS = {
  disk: ({ fault = '' }) => fault.startsWith('disk_'),
  table: ({ fault }) => fault === 'table_full',
  commits: (report) =>
    isBusyWithCommits(report) ||
    report.fault === 'commits_stalled' ||
    (dropsRequests(report) && report.utilization!.serving < BUSY_UTILIZATION),
} satisfies Record<string, (report: ReplicaStatusReport) => boolean>

export type Bottleneck = keyof typeof BOTTLENECKS

/**
 * Returns the first bottleneck that any replica has, with those replicas, or null if there is none.
 * `isReplication` is true if only the leader is busy with commits, so that fewer followers would relieve it.
 */
export function findBottleneck(reports: readonly ReplicaStatusReport[]) {
  for (const [kind, applies] of Object.entries(BOTTLENECKS)) {
    const replicas = reports.filter(applies)
    const isReplication = kind === 'commits' && replicas.every((r) => r.isLeader && isBusyWithCommits(r))
    if (replicas.length > 0) return { kind: kind as Bottleneck, replicas, isReplication }
  }
  return null
}

function isBusyWithCommits({ utilization }: ReplicaStatusReport): boolean {
  return (utilization?.commits ?? 0) > MAX_COMMIT_UTILIZATION
}

export function dropsRequests({ utilization }: ReplicaStatusReport): boolean {
  return (utilization?.droppedShare ?? 0) > MAX_FAILED_SHARE
}

/** Returns the replicas that get more requests than they can serve, and that more replicas could relieve. */
export function saturatedReplicasOf(reports: readonly ReplicaStatusReport[]): ReplicaStatusReport[] {
  const countsDrops = findBottleneck(reports) === null
  return reports
    .filter(hasMeasuredLoad)
    .filter(
      (report) =>
        report.utilization!.serving >= SATURATED_UTILIZATION ||
        (countsDrops && (dropsRequests(report) || REPLICA_LIMIT_FAULT_PATTERN.test(report.fault ?? ''))),
    )
}

/** False if the replica has only just begun to serve, or if commits hide its load. */
function hasMeasuredLoad(report: ReplicaStatusReport): boolean {
  return report.utilization !== undefined && !isBusyWithCommits(report)
}

/**
 * Returns the replicas' mean load as a multiple of its target, for the measure that is highest, with the name
 * of that measure. Returns null if no replica has measured its load. Using the mean, a flood that reaches
 * only one replica adds few others.
 */
export function relativeLoadOf(reports: readonly ReplicaStatusReport[], autoscaling: AutoscalingSpec) {
  const measured = reports.filter(hasMeasuredLoad)
  if (measured.length === 0) return null
  const { targetUtilizationPercent: percent, announcesPerSecondPerReplica: maxRate } = autoscaling
  const saturated = saturatedReplicasOf(reports)
  const mean = (load: (report: ReplicaStatusReport) => number) =>
    measured.reduce((sum, report) => sum + load(report), 0) / measured.length
  const serving = mean((r) => (saturated.includes(r) ? ASSUMED_SATURATED_LOAD : r.utilization!.serving))
  const measures = [
    { ratio: (serving * 100) / percent, name: 'the utilization of the serving threads' },
    { ratio: (mean((r) => r.utilization!.webSockets) * 100) / percent, name: 'the number of WebSockets' },
    { ratio: maxRate ? mean((r) => r.announcesPerSecond) / maxRate : 0, name: 'the announce rate' },
  ]
  return measures.reduce((highest, measure) => (measure.ratio > highest.ratio ? measure : highest))
}
