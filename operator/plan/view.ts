// Derives the planner's view from the observed state: the leader, which members are alive and caught up, the
// desired numbers of replicas and voters, and how long replicas have been unreachable. Membership always
// comes from Raft and is never inferred from pods.

import { upgradeStatus } from '../api/aliases.ts'
import { type ResolvedSpec, withDefaults } from '../api/defaults.ts'
import { claimName, ordinalOf, podName } from '../api/names.ts'
import type {
  MemberReport,
  ObservedClaim,
  ObservedCluster,
  ObservedPod,
  RaftMember,
} from '../api/observed.ts'
import type { OwnedObjectDecisions, Step } from '../api/steps.ts'
import type { Recovery, TrackerClusterStatus } from '../api/types.ts'
import { durationMs, epochMs, largestOddAtMost, majority } from '../api/units.ts'
import { decide, recordedClusterId } from './decisions.ts'
import { maxSchedulableReplicas } from './multicast.ts'
import { type DesiredScale, desiredScale } from './scaling.ts'

/** Status reports older than this are ignored. */
const MAX_REPORT_AGE_MS = 10_000
/**
 * A member counts as caught up if it lags by at most this many entries. The tracker uses the same threshold.
 */
const MAX_CAUGHT_UP_LAG_ENTRIES = 256
/** Maximum age of the leader's status report. It is short because membership decisions rely on the report. */
const MAX_LEADER_REPORT_AGE_MS = 3000
/** Allowance for the delay between a heartbeat and the operator observing it. */
const HEARTBEAT_SLACK_MS = 2000

/** Result of a planner check: a step to take or, with the step `none`, a reason to wait. */
export type Decision = {
  readonly step: Step
  readonly reason: string
  readonly message: string
  /** Requeue delay. The default depends on the kind of step. */
  readonly requeueMs?: number
  /** Recovery state to write to the status. */
  readonly recovery?: Recovery
}

export type Member = RaftMember & {
  /** Ordinal of the member's pod, or null if the member's name matches no pod of this cluster. */
  readonly ordinal: number | null
  readonly alive: boolean
  readonly caughtUp: boolean
  readonly isLeader: boolean
}

export type Leader = {
  readonly pod: string
  readonly ordinal: number
  readonly id: string
  readonly term: number
  readonly report: MemberReport
}

export type PlannerView = {
  readonly observed: ObservedCluster
  readonly nowMs: number
  readonly name: string
  readonly namespace: string
  readonly spec: ResolvedSpec
  readonly status: TrackerClusterStatus
  readonly decisions: OwnedObjectDecisions
  readonly clusterID: string | null
  readonly desiredScale: DesiredScale
  /** Desired number of voters. */
  readonly desiredVoters: number
  /** Recent status reports of the current pods, by ordinal. */
  readonly reportsByOrdinal: ReadonlyMap<number, MemberReport>
  readonly pods: ReadonlyMap<number, ObservedPod>
  readonly claims: ReadonlyMap<number, ObservedClaim>
  /** The Raft leader, or null if no recent status report shows a current leader. */
  readonly leader: Leader | null
  /** The members as the leader sees them. Empty if there is no leader. */
  readonly members: readonly Member[]
  /**
   * By ordinal, the time since which neither the operator nor the leader has heard from the replica, in
   * milliseconds since the epoch.
   */
  readonly unreachableSinceMs: ReadonlyMap<number, number>
}

export const viewOf = (observed: ObservedCluster, nowMs: number): PlannerView => {
  const { metadata } = observed.resource
  const status = upgradeStatus(observed.resource.status ?? {})
  const spec = withDefaults(observed.resource.spec, observed.version)
  const pods = new Map(observed.pods.map((p) => [p.ordinal, p]))
  const reportsByOrdinal = freshReports(observed, pods)
  const clusterID = recordedClusterId(observed)
  const leader = leaderOf(observed, reportsByOrdinal, clusterID)
  const members = leader === null ? [] : membersOf(metadata.name, spec, leader)
  const desired = capScale(
    desiredScale(spec, status, [...reportsByOrdinal.values()], observed.statefulSet?.size ?? null, nowMs),
    maxSchedulableReplicas(observed, spec),
  )
  return {
    observed,
    nowMs,
    name: metadata.name,
    namespace: metadata.namespace,
    spec,
    status,
    decisions: decide(observed),
    clusterID,
    desiredScale: desired,
    desiredVoters: largestOddAtMost(Math.min(desired.replicas, spec.maxVoters)),
    reportsByOrdinal,
    pods,
    claims: new Map(observed.claims.map((c) => [c.ordinal, c])),
    leader,
    members,
    unreachableSinceMs: unreachableSince(observed, reportsByOrdinal, members, nowMs),
  }
}

/** Limits the desired count to the number of replicas that can be scheduled. */
const capScale = (w: DesiredScale, limit: number): DesiredScale =>
  w.replicas <= limit ? w : { ...w, replicas: limit, changeReason: '' }

const freshReports = (
  observed: ObservedCluster,
  pods: ReadonlyMap<number, ObservedPod>,
): Map<number, MemberReport> => {
  const reports = new Map<number, MemberReport>()
  for (const m of observed.members)
    if (m.report !== null && m.ageMs <= MAX_REPORT_AGE_MS && pods.get(m.ordinal)?.uid === m.podUid)
      reports.set(m.ordinal, m.report)
  return reports
}

/**
 * Returns the replica that leads in the highest reported term. A replica that claims leadership in an older
 * term is stale.
 */
const leaderOf = (
  observed: ObservedCluster,
  reports: ReadonlyMap<number, MemberReport>,
  clusterID: string | null,
): Leader | null => {
  const ours = [...reports].filter(
    ([, r]) => r.clusterID !== '' && (clusterID ?? r.clusterID) === r.clusterID,
  )
  const term = Math.max(0, ...ours.filter(([, r]) => r.removalReason === '').map(([, r]) => r.term))
  const found = ours.find(
    ([i, r]) => r.isLeader && r.term === term && reportAgeMs(observed, i) <= MAX_LEADER_REPORT_AGE_MS,
  )
  if (found === undefined) return null
  const [ordinal, report] = found
  return {
    pod: podName(observed.resource.metadata.name, ordinal),
    ordinal,
    id: report.memberID,
    term,
    report,
  }
}

const reportAgeMs = (observed: ObservedCluster, ordinal: number): number =>
  observed.members.find((m) => m.ordinal === ordinal)?.ageMs ?? Number.POSITIVE_INFINITY

const membersOf = (cluster: string, spec: ResolvedSpec, { id, report }: Leader): Member[] => {
  const deadAfterMs = (durationMs(spec.keepalive) ?? 1000) * spec.missed + HEARTBEAT_SLACK_MS
  return report.members.map((m) => {
    const isLeader = m.id === id
    const alive = isLeader || (m.lastContactMsAgo !== null && m.lastContactMsAgo <= deadAfterMs)
    const caughtUp = isLeader || (alive && m.lagEntries !== null && m.lagEntries <= MAX_CAUGHT_UP_LAG_ENTRIES)
    return { ...m, ordinal: ordinalOf(cluster, m.name), alive, caughtUp, isLeader }
  })
}

const unreachableSince = (
  observed: ObservedCluster,
  reports: ReadonlyMap<number, MemberReport>,
  members: readonly Member[],
  nowMs: number,
): Map<number, number> => {
  const silent = new Map<number, number>()
  const cluster = observed.resource.metadata.name
  const size = observed.statefulSet?.replicas ?? 0
  for (let i = 0; i < size; i++) {
    if (reports.has(i) || members.some((m) => m.ordinal === i && m.alive)) continue
    const before = observed.resource.status?.members?.find((m) => m.name === podName(cluster, i))?.silentSince
    const since = epochMs(before)
    // Round the time down to whole seconds, as the status stores it, so that the next reconcile sees the same
    // value.
    silent.set(i, Number.isNaN(since) ? Math.floor(nowMs / 1000) * 1000 : since)
  }
  return silent
}

export const voters = (v: PlannerView): Member[] => v.members.filter((m) => m.voter)

/** Returns the member for an ordinal. If two members share the name, the live one is preferred. */
export const memberAt = (v: PlannerView, ordinal: number): Member | null => {
  const named = v.members.filter((m) => m.ordinal === ordinal)
  return named.find((m) => m.alive) ?? named[0] ?? null
}

export const countReadyPods = (v: PlannerView): number =>
  v.observed.pods.filter((p) => p.ready && !p.deleting).length

/** Returns how many more of these voters can fail. A negative value means that there is no quorum. */
export const faultTolerance = (vs: readonly Member[]): number =>
  vs.filter((m) => m.alive).length - majority(vs.length)

/**
 * Returns the desired number of pods, including the extra pod that spec.rollout.surge adds during a rolling
 * update.
 */
export const desiredPodCount = (v: PlannerView): number =>
  v.desiredScale.replicas + (needsSurgePod(v) ? 1 : 0)

/** True if spec.rollout.surge requires an extra pod because some pods still have an outdated template. */
export const needsSurgePod = (v: PlannerView): boolean => {
  if (!v.spec.rollout.surge) return false
  const { statefulSet } = v.observed
  if (statefulSet === null) return false
  if (statefulSet.revision === '') return v.status.surge === true
  return [...v.pods.values()].some(
    (p) => p.ordinal < v.desiredScale.replicas && p.revision !== statefulSet.revision,
  )
}

/**
 * Returns a voter to transfer leadership to: caught up, with a working disk and not draining. Prefers the
 * lowest ordinal, which is the last to be scaled away.
 */
export const transferTarget = (
  v: PlannerView,
  fits: (m: Member, ordinal: number) => boolean,
): Member | null => {
  const candidates = voters(v).filter(
    (m) =>
      !m.isLeader && m.caughtUp && !m.diskFailing && !m.draining && m.ordinal !== null && fits(m, m.ordinal),
  )
  return candidates.sort((a, b) => a.ordinal! - b.ordinal!)[0] ?? null
}

export const podNameAt = (v: PlannerView, ordinal: number): string => podName(v.name, ordinal)
export const claimNameAt = (v: PlannerView, ordinal: number): string => claimName(v.name, ordinal)

export const waitDecision = (reason: string, message: string, requeueMs?: number): Decision => ({
  step: { kind: 'none' },
  reason,
  message,
  ...(requeueMs === undefined ? {} : { requeueMs }),
})

/** Returns a step that resizes the StatefulSet to `to` replicas, with the desired object state to match. */
export const resizeStep = (
  v: PlannerView,
  to: number,
  why: Extract<Step, { kind: 'set-size' }>['why'],
): Extract<Step, { kind: 'set-size' }> => ({
  kind: 'set-size',
  from: v.observed.statefulSet?.replicas ?? 0,
  to,
  why,
  // Only scaling changes the skep.dev/size annotation. Stopping all pods, as in hibernation, keeps it so that
  // the same number of pods can be started again.
  decisions: {
    ...v.decisions,
    replicas: to,
    size: ['grow', 'shrink', 'surge'].includes(why) ? to : v.decisions.size,
  },
})

export const joinNames = (ms: readonly { readonly name: string }[]): string =>
  ms.map((m) => m.name).join(', ')
export const plural = (n: number, one: string, several = `${one}s`): string =>
  `${n} ${n === 1 ? one : several}`
