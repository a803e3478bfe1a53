// Computes a cluster's conditions and the rest of its status. To avoid a status write on every reconcile,
// fast-changing numbers are rounded and timestamps are reported instead of durations.

import { replicaSelector } from '../api/labels.ts'
import type { MemberReport } from '../api/observed.ts'
import type { Condition, ConditionType, MemberState, TrackerClusterStatus } from '../api/types.ts'
import { epochMs, majority, rfc3339 } from '../api/units.ts'
import { certificatesReadyCondition } from './certificates.ts'
import { podStartProblem } from './lifecycle.ts'
import { countKnownVoters, countReachableVoters } from './membership.ts'
import { maxSchedulableReplicas, multicastReadyCondition } from './multicast.ts'
import {
  countReadyPods,
  type Decision,
  faultTolerance,
  joinNames,
  memberAt,
  needsSurgePod,
  type PlannerView,
  plural,
  podNameAt,
  voters,
} from './view.ts'
import { xdpReadyCondition } from './xdp.ts'

/** The Stalled condition becomes True after the operator has waited this long for the same reason. */
const STALLED_AFTER_MS = 600_000
const STALLED_AFTER_STEPS = 5
/** The Stalled condition becomes True when the same failing step has been chosen this many times. */
const STALLED_AFTER_FAILURES = 3
/** Minimum number of announces needed to judge whether client IPs are preserved. */
const MIN_ANNOUNCES_FOR_IP_CHECK = 200
/**
 * Reasons of the Ready condition that imply that all replicas of the cluster were ready at some earlier time.
 */
const PREVIOUSLY_READY_REASONS =
  /^(Serving|Electing|NoLeader|NoEndpoint|QuorumLost|ControlAPIUnreachable|Hibernated)$/
/** Matches the planner's reason codes that indicate a problem and set the Degraded condition. */
const PROBLEM_REASONS =
  /^(InvalidSpec|ForeignCluster|NoLeader|QuorumLost|ControlAPIUnreachable|Recovering|RecoverRefused|RecoverFailed|RestoreFailed|PurgeFailed|NetworkKeyMissing|VersionSkew|WaitingForExistingCluster|WaitingForCertificate)$/

type ConditionState = Pick<Condition, 'status' | 'reason' | 'message'>
const condition = (status: ConditionState['status'], reason: string, message: string): ConditionState => ({
  status,
  reason,
  message,
})

export const conditionsOf = (
  v: PlannerView,
  decision: Decision,
  settled: boolean,
  repeated: number,
): Condition[] => {
  const all: Record<ConditionType, ConditionState | null> = {
    Ready: readyCondition(v),
    Progressing: settled
      ? condition('False', 'Reconciled', 'the cluster matches its spec')
      : condition(
          PROBLEM_REASONS.test(decision.reason) && decision.reason !== 'Recovering' ? 'False' : 'True',
          decision.reason,
          decision.message,
        ),
    Degraded: degradedCondition(v, decision),
    QuorumAtRisk: quorumAtRiskCondition(v),
    Stalled: stalledCondition(v, decision, settled, repeated),
    ClientIPPreserved: clientIPPreservedCondition(v),
    MulticastReady: multicastReadyCondition(v),
    CertificatesReady: certificatesReadyCondition(v),
    XdpReady: xdpReadyCondition(v),
  }
  return Object.entries(all).flatMap(([type, s]) => (s === null ? [] : mergeCondition(v, type, s)))
}

const mergeCondition = (v: PlannerView, type: string, s: ConditionState): Condition => {
  const before = v.status.conditions?.find((c) => c.type === type)
  const kept = before !== undefined && before.status === s.status
  return {
    type,
    ...s,
    lastTransitionTime: kept ? before.lastTransitionTime : rfc3339(v.nowMs),
    observedGeneration: v.observed.resource.metadata.generation,
  }
}

/**
 * Computes the Ready condition: clients are being served. A new cluster becomes ready once all replicas are
 * up. After that, losing a replica does not make it unready.
 */
const readyCondition = (v: PlannerView): ConditionState => {
  const before = v.status.conditions?.find((c) => c.type === 'Ready')
  const formed = before !== undefined && PREVIOUSLY_READY_REASONS.test(before.reason)
  const readyCount = countReadyPods(v)
  if (v.clusterID === null) return condition('False', 'Bootstrapping', 'the cluster has not bootstrapped yet')
  if (v.spec.hibernated && v.pods.size === 0)
    return condition('False', 'Hibernated', 'the cluster is hibernated: spec.hibernated is set')
  if (v.leader === null && readyCount > 0 && v.reportsByOrdinal.size < v.pods.size)
    return condition(
      'Unknown',
      'ControlAPIUnreachable',
      'replicas are ready, but the operator cannot reach their control API',
    )
  // A replica stays ready for ten seconds without a leader, so an election does not affect readiness.
  if (v.leader === null && readyCount > 0 && formed)
    return condition('True', 'Electing', 'a leader election is in progress; replicas are still ready')
  if (v.leader === null)
    return condition(
      'False',
      isQuorumLost(v) ? 'QuorumLost' : formed ? 'NoLeader' : 'Forming',
      'the cluster has no leader, so new peers cannot be stored',
    )
  if (!formed && (readyCount < v.desiredScale.replicas || voters(v).length < v.desiredVoters))
    return condition(
      'False',
      'Forming',
      `${readyCount} of ${plural(v.desiredScale.replicas, 'replica')} ready, ${voters(v).length} of ${plural(v.desiredVoters, 'voter')}`,
    )
  if (readyCount === 0)
    return condition(
      'False',
      'NoEndpoint',
      `${v.leader.pod} is the leader, but no replica is ready to serve clients`,
    )
  return condition(
    'True',
    'Serving',
    `${v.leader.pod} is the leader, ${plural(readyCount, 'replica')} ready to serve clients`,
  )
}

const isQuorumLost = (v: PlannerView): boolean => {
  const known = countKnownVoters(v)
  const hibernated = (v.observed.statefulSet?.replicas ?? 0) === 0
  return (
    !hibernated &&
    v.leader === null &&
    known > 0 &&
    countReachableVoters(v) < majority(known) &&
    countReadyPods(v) === 0
  )
}

const degradedCondition = (v: PlannerView, decision: Decision): ConditionState => {
  if (PROBLEM_REASONS.test(decision.reason)) return condition('True', decision.reason, decision.message)
  const silent = [...v.unreachableSinceMs].filter(([i]) => v.pods.has(i) || memberAt(v, i) !== null)
  // Allow more time for a pod that has not joined yet, since it may still be pulling its image.
  const unreachable = silent.filter(
    ([i, since]) => v.nowMs - since >= (memberAt(v, i) === null ? 120_000 : 15_000),
  )
  for (const [ordinal, since] of unreachable) {
    const why = podStartProblem(v, ordinal)
    return condition(
      'True',
      why === null ? 'MemberLost' : 'PodCannotStart',
      `${podNameAt(v, ordinal)} has been unreachable since ${rfc3339(since)}${why === null ? '' : `; ${why}`}`,
    )
  }
  const partitioned = v.members.find(
    (m) => !m.alive && m.ordinal !== null && v.reportsByOrdinal.has(m.ordinal),
  )
  if (
    partitioned !== undefined &&
    memberAt(v, partitioned.ordinal!)?.alive !== true &&
    v.reportsByOrdinal.get(partitioned.ordinal!)!.bootstrapPendingReason === ''
  )
    return condition(
      'True',
      'MemberPartitioned',
      `${partitioned.name} is reachable from the operator, but not from the leader (${v.leader!.pod})`,
    )
  for (const ordinal of v.pods.keys()) {
    const why = podStartProblem(v, ordinal)
    if (
      why !== null &&
      v.pods.get(ordinal)?.ready === false &&
      !/^(ContainerCreating|PodInitializing)$/.test(v.pods.get(ordinal)!.waitingReason)
    )
      return condition('True', 'PodCannotStart', why)
  }
  const disk = v.members.find((m) => m.diskFailing)?.name ?? findReplicaName(v, (r) => r.diskFull)
  if (disk !== undefined)
    return condition(
      'True',
      'DiskWriteFailed',
      `${disk} cannot write to its disk: new peers are rejected while it is the leader`,
    )
  if (v.desiredScale.memoryWarning !== '')
    return condition('True', 'TableNearlyFull', v.desiredScale.memoryWarning)
  const maxReplicas = maxSchedulableReplicas(v.observed, v.spec)
  if (v.spec.autoscaling === undefined && v.spec.replicas > maxReplicas)
    return condition(
      'True',
      'TooFewNodes',
      `the spec requests ${plural(v.spec.replicas, 'replica')}, but multicast requires one node per replica and only ${maxReplicas} can be scheduled`,
    )
  const full = findReplicaName(v, (r) => r.swarmTableUsage > 0.95)
  if (full !== undefined)
    return condition(
      'True',
      'TableNearlyFull',
      `the swarm table of ${full} is more than 95% full: new peers may not be stored`,
    )
  return condition('False', 'AsExpected', 'no problems detected')
}

const findReplicaName = (v: PlannerView, fits: (r: MemberReport) => boolean): string | undefined =>
  [...v.reportsByOrdinal.values()].find(fits)?.name

const quorumAtRiskCondition = (v: PlannerView): ConditionState => {
  if (v.pods.size === 0) return condition('Unknown', 'Stopped', 'no replicas are running')
  if (v.leader === null)
    return isQuorumLost(v)
      ? condition('True', 'QuorumLost', 'a majority of the voters is unreachable')
      : condition('Unknown', 'NoLeader', 'quorum health is unknown without a leader')
  const all = voters(v)
  const silent = all.filter((m) => !m.alive)
  const more = faultTolerance(all)
  if (all.length === 1)
    return v.desiredVoters === 1
      ? condition(
          'False',
          'OneVoter',
          'the spec requests a single voter: new peers cannot be stored while it is down',
        )
      : condition(
          'True',
          'OneVoter',
          `the cluster has a single voter until ${plural(v.desiredVoters, 'replica')} can vote: losing it loses quorum`,
        )
  if (more <= 0)
    return condition(
      'True',
      'NoFaultTolerance',
      `${silent.length === 0 ? plural(all.length, 'voter') : `${joinNames(silent)} unreachable`}: one more failure loses quorum`,
    )
  return condition('False', 'FaultTolerant', `the cluster tolerates the loss of ${plural(more, 'voter')}`)
}

const stalledCondition = (
  v: PlannerView,
  decision: Decision,
  settled: boolean,
  repeated: number,
): ConditionState => {
  const { lastStepError } = v.observed
  if (repeated >= STALLED_AFTER_FAILURES && lastStepError !== '')
    return condition(
      'True',
      'RepeatedStepFailure',
      `step keeps failing (${decision.message}): ${lastStepError}`,
    )
  if (repeated >= STALLED_AFTER_STEPS)
    return condition('True', 'NoProgress', `step repeated without effect: ${decision.message}`)
  const since = waitingSince(v, decision, settled)
  if (since !== null && v.nowMs - since >= STALLED_AFTER_MS)
    return condition(
      'True',
      'ProgressDeadlineExceeded',
      `waiting since ${rfc3339(since)}: ${decision.message}`,
    )
  return condition('False', 'NotStalled', 'reconciliation is not stalled')
}

const waitingSince = (v: PlannerView, decision: Decision, settled: boolean): number | null => {
  if (settled || decision.step.kind !== 'none') return null
  const { waiting } = v.status
  return waiting?.reason === decision.reason ? epochMs(waiting.since) : v.nowMs
}

/**
 * Computes the ClientIPPreserved condition. The tracker returns the source addresses it sees as peers, so
 * with source NAT it would return the address of a node or gateway.
 */
const clientIPPreservedCondition = (v: PlannerView): ConditionState => {
  const hidden = v.observed.services.find(
    (s) => s.externalTrafficPolicy === 'Cluster' && (s.type === 'NodePort' || s.type === 'LoadBalancer'),
  )
  const field = hidden === undefined ? '' : `spec.services.${hidden.protocol}.externalTrafficPolicy`
  if (hidden !== undefined)
    return condition(
      'False',
      'TrafficPolicyCluster',
      `${field} is Cluster, so nodes replace client IP addresses with their own. Set it to Local`,
    )
  const reports = [...v.reportsByOrdinal.values()]
  const announces = reports.reduce((sum, r) => sum + r.announceCount, 0)
  const privateAnnounces = reports.reduce((sum, r) => sum + r.privateAnnounceCount, 0)
  if (announces < MIN_ANNOUNCES_FOR_IP_CHECK)
    return condition('Unknown', 'NoTraffic', 'too few announces so far to check client IP addresses')
  if (privateAnnounces * 2 < announces)
    return condition('True', 'PublicClients', 'announces come from public addresses')
  if (v.spec.allowPrivate === 'on')
    return condition(
      'Unknown',
      'PrivateNetwork',
      'most announces come from private addresses, which spec.allowPrivate allows',
    )
  return condition(
    'False',
    'ClientIPsMasked',
    'most announces come from private addresses: a node, proxy or gateway is probably replacing client IP addresses',
  )
}

/** Returns the TrackerCluster's new status, except for `lastStep`, which plan.ts adds. */
export const statusOf = (
  v: PlannerView,
  decision: Decision,
  settled: boolean,
  conditions: readonly Condition[],
): TrackerClusterStatus => {
  const before = v.status
  const { leader, observed } = v
  const reports = [...v.reportsByOrdinal.values()]
  const recovery = decision.recovery ?? before.recovery
  const clusterId = decision.step.kind === 'record-bootstrap' ? decision.step.clusterID : v.clusterID
  const sum = (of: (r: MemberReport) => number): number => reports.reduce((n, r) => n + of(r), 0)
  const version = reports.map((r) => r.version).sort(compareVersions)[0] ?? before.version
  const voting = leader === null ? before.voters : voters(v).length
  const term = leader?.term ?? before.term
  const rotating = observed.key?.generated === true && observed.key.rotation !== ''
  return {
    observedGeneration: observed.resource.metadata.generation,
    conditions,
    ...(clusterId === null ? {} : { clusterID: clusterId }),
    ...(leader === null ? {} : { leader: leader.pod }),
    ...(term === undefined ? {} : { term }),
    replicas: observed.pods.length,
    readyReplicas: countReadyPods(v),
    ...(voting === undefined ? {} : { voters: voting }),
    desiredReplicas: v.desiredScale.replicas,
    // `wishedReplicas` is deprecated, but a version 0.4.0 operator reads it for autoscaling after a rollback.
    wishedReplicas: v.desiredScale.replicas,
    selector: replicaSelector(v.name),
    announcesPerSecond: smoothNumber(
      before.announcesPerSecond,
      sum((r) => r.announcesPerSecond),
    ),
    torrents: smoothNumber(before.torrents, leader?.report.torrentCount ?? before.torrents ?? 0),
    peers: smoothNumber(before.peers, leader?.report.peerCount ?? before.peers ?? 0),
    ...(version === undefined ? {} : { version }),
    members: memberStatesOf(v),
    ...(v.desiredScale.autoscalingState === null ? {} : { autoscaling: v.desiredScale.autoscalingState }),
    ...(rotating ? { networkKey: { rotation: observed.key!.rotation, phase: observed.key!.phase } } : {}),
    ...(recovery === undefined ? {} : { recovery }),
    ...(needsSurgePod(v) ? { surge: true } : {}),
    ...waitingStatusOf(v, decision, settled),
  }
}

const waitingStatusOf = (
  v: PlannerView,
  decision: Decision,
  settled: boolean,
): Pick<TrackerClusterStatus, 'waiting'> => {
  const since = waitingSince(v, decision, settled)
  return since === null ? {} : { waiting: { reason: decision.reason, since: rfc3339(since) } }
}

/**
 * Rounds a status number to two significant digits, and keeps the previous value if it is within 10%. This
 * avoids a status write for every small change.
 */
const smoothNumber = (before: number | undefined, now: number): number => {
  if (before !== undefined && Math.abs(now - before) <= Math.max(before, now) * 0.1) return before
  return now === 0 ? 0 : Number(now.toPrecision(2))
}

const VERSION_COLLATOR = new Intl.Collator('en', { numeric: true })
const compareVersions = (a: string, b: string): number => VERSION_COLLATOR.compare(a, b)

const memberStatesOf = (v: PlannerView): MemberState[] => {
  const n = Math.max(v.observed.statefulSet?.replicas ?? 0, ...[...v.pods.keys()].map((i) => i + 1))
  return Array.from({ length: n }, (_, i) => memberState(v, i))
}

const memberState = (v: PlannerView, ordinal: number): MemberState => {
  const pod = v.pods.get(ordinal)
  const report = v.reportsByOrdinal.get(ordinal)
  const member = memberAt(v, ordinal)
  const silent = v.unreachableSinceMs.get(ordinal)
  const id = member?.id ?? (report?.memberID || undefined)
  const version = report?.version
  const detail =
    podStartProblem(v, ordinal) ??
    (report?.bootstrapPendingReason || report?.removalReason || report?.notReadyReason || '')
  const lag =
    member === null || !member.alive || member.lagEntries === null
      ? undefined
      : roundLag(member.lagEntries, member.caughtUp)
  return {
    name: podNameAt(v, ordinal),
    ...(id === undefined ? {} : { id }),
    role: roleOf(v, ordinal),
    ready: pod?.ready === true && !pod.deleting,
    ...(lag === undefined ? {} : { lag }),
    ...(version === undefined ? {} : { version }),
    ...(pod === undefined || pod.node === '' ? {} : { node: pod.node }),
    ...(silent === undefined ? {} : { silentSince: rfc3339(silent) }),
    ...(detail === '' ? {} : { detail }),
  }
}

/** Rounds the lag up to a power of two, or returns 0 if the member is caught up. */
const roundLag = (lag: number, caughtUp: boolean): number =>
  caughtUp ? 0 : 2 ** Math.ceil(Math.log2(Math.max(1, lag)))

const roleOf = (v: PlannerView, ordinal: number): MemberState['role'] => {
  const report = v.reportsByOrdinal.get(ordinal)
  const member = memberAt(v, ordinal)
  if (report !== undefined && report.removalReason !== '') return 'Removed'
  if (v.unreachableSinceMs.has(ordinal)) return v.pods.has(ordinal) ? 'Unreachable' : 'Stopped'
  if (member === null) {
    // The leader is unknown or does not list this replica, so take the role from the replica's own report.
    const own = report?.members.find((m) => m.id === report.memberID)
    return own === undefined ? 'Joining' : own.voter ? 'Voter' : 'Learner'
  }
  if (member.isLeader) return 'Leader'
  return member.voter ? 'Voter' : 'Learner'
}
