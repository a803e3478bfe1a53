// Planner checks for Raft membership: finish pending changes, replace lost members, promote and demote, scale
// up and scale down. Membership changes need a leader and are made one at a time. A member is replaced only
// after the grace period, and the cluster shrinks only when its desired size does.

import type { MemberReport } from '../api/observed.ts'
import { largestOddAtMost, majority, rfc3339 } from '../api/units.ts'
import {
  claimNameAt,
  countReadyPods,
  type Decision,
  desiredPodCount,
  faultTolerance,
  joinNames,
  type Leader,
  type Member,
  memberAt,
  needsSurgePod,
  type PlannerView,
  plural,
  podNameAt,
  resizeStep,
  transferTarget,
  voters,
  waitDecision,
} from './view.ts'

/**
 * Maximum number of pods added at once. Voters are added in pairs, and each new pod receives the full state
 * from the leader.
 */
const MAX_PODS_PER_STEP = 2
/** Matches the Kubernetes container waiting reasons that replacing the pod's volume would not fix. */
const NON_VOLUME_FAILURES = /Image|Config|CrashLoop|RunContainer|CreateContainer|Invalid/
/**
 * Exit codes of a replica whose disk or log is corrupt, whose volume was rolled back, or that was removed.
 * Only with these codes does a crash loop justify a new volume.
 */
const BAD_VOLUME_EXIT_CODES: readonly (number | null)[] = [65, 74, 78]

/**
 * Waits while there is no leader. Membership cannot change then, and any other step could make things worse.
 */
export const waitForLeader = (v: PlannerView): Decision | null => {
  if (v.leader !== null) return null
  const reached = countReachableVoters(v)
  const known = countKnownVoters(v)
  if (known === 0 || reached >= majority(known))
    return waitDecision('NoLeader', 'waiting for a leader to be elected', 1000)
  if (countReadyPods(v) > v.reportsByOrdinal.size)
    return waitDecision(
      'ControlAPIUnreachable',
      'replicas are ready, but the operator cannot reach their control API: check NetworkPolicies and the network key. Reconciliation is suspended',
    )
  const { recovery } = v.status
  const how =
    recovery?.phase === 'Refused'
      ? recovery.message
      : 'Restart the stopped replicas or their nodes; if they are permanently lost, recover with the annotation skep.dev/recover'
  return waitDecision(
    'QuorumLost',
    `${reached} of ${plural(known, 'voter')} reachable, but quorum requires ${majority(known)}: reconciliation is suspended. ${how}`,
    2000,
  )
}

const mostUpToDateReport = (v: PlannerView): MemberReport | null =>
  [...v.reportsByOrdinal.values()].sort((a, b) => b.commitIndex - a.commitIndex)[0] ?? null

/** Returns the number of voters in the most up-to-date report, or else in the last status. */
export const countKnownVoters = (v: PlannerView): number => {
  const reported = mostUpToDateReport(v)?.members.filter((m) => m.voter).length ?? 0
  return reported > 0 ? reported : (v.status.voters ?? 0)
}

/**
 * Returns the number of voters that respond to the operator. Learners and empty replicas do not count toward
 * a quorum.
 */
export const countReachableVoters = (v: PlannerView): number => {
  const reported = mostUpToDateReport(v)?.members.filter((m) => m.voter) ?? []
  const ours = [...v.reportsByOrdinal.values()].filter(
    (r) => r.clusterID === v.clusterID && r.removalReason === '',
  )
  if (reported.length === 0) return ours.length
  return ours.filter((r) => reported.some((m) => m.id === r.memberID)).length
}

export const waitForMembershipChange = (v: PlannerView): Decision | null =>
  v.leader?.report.membershipChanging === true
    ? waitDecision('MembershipChanging', 'waiting for a Raft membership change to commit', 500)
    : null

/**
 * Replaces a replica that reports it was removed, or that has long been unknown to the leader. It could never
 * rejoin with its current volume.
 */
export const replaceRemovedMember = (v: PlannerView): Decision | null => {
  for (const [ordinal, r] of v.reportsByOrdinal) {
    const pod = v.pods.get(ordinal)
    if (pod === undefined || pod.deleting || ordinal >= desiredPodCount(v)) continue
    if (memberAt(v, ordinal)?.alive === true) continue
    const unknown = r.bootstrapPendingReason === '' && !v.members.some((m) => m.id === r.memberID)
    const forLong = !pod.ready && v.nowMs - pod.createdAtMs >= v.spec.replaceAfterSeconds * 1000
    if (r.removalReason === '' && !(unknown && forLong)) continue
    const why = r.removalReason === '' ? `member ID ${r.memberID} is unknown` : r.removalReason
    return replaceDecision(
      v,
      ordinal,
      'RemovedMemberRunning',
      `${podNameAt(v, ordinal)} was removed from the cluster (${why})`,
    )
  }
  return null
}

/**
 * Replaces a replica that has been unreachable from both the operator and the leader for longer than the
 * grace period.
 */
export const replaceLostMember = (v: PlannerView): Decision | null => {
  const graceMs = v.spec.replaceAfterSeconds * 1000
  for (const [ordinal, since] of [...v.unreachableSinceMs].sort(([a], [b]) => a - b)) {
    if (ordinal >= desiredPodCount(v)) continue
    const pod = v.pods.get(ordinal)
    const claim = v.claims.get(ordinal)
    // Skip pods that are missing or already being replaced.
    if (pod === undefined || (claim?.deleting === true && pod.deleting)) continue
    if (v.nowMs - Math.max(since, pod.createdAtMs) < graceMs) continue
    // An unbound claim holds no data, so replacing it would not help.
    if (claim?.phase === 'Pending') continue
    if (NON_VOLUME_FAILURES.test(pod.waitingReason) && !BAD_VOLUME_EXIT_CODES.includes(pod.exitCode)) continue
    const others = voters(v).filter((m) => m.ordinal !== ordinal)
    if (others.filter((m) => m.alive).length < majority(voters(v).length)) continue
    return replaceDecision(
      v,
      ordinal,
      'MemberLost',
      `${podNameAt(v, ordinal)} has been unreachable since ${rfc3339(since)}`,
    )
  }
  return null
}

const replaceDecision = (v: PlannerView, ordinal: number, reason: string, why: string): Decision => ({
  step: {
    kind: 'replace-member',
    ordinal,
    pod: podNameAt(v, ordinal),
    podUid: v.pods.get(ordinal)?.uid ?? null,
    claim: claimNameAt(v, ordinal),
    claimUid: v.claims.get(ordinal)?.uid ?? null,
    memberID: memberAt(v, ordinal)?.id ?? null,
  },
  reason,
  message: `${why}: replacing it with a new member on an empty volume`,
})

/**
 * Waits while a new member catches up to replace a lost voter. The Raft leader then replaces the voter
 * without the operator.
 */
export const waitForReplacement = (v: PlannerView): Decision | null => {
  const replacement = v.members.find((m) => m.replacedMemberID !== '0' && m.alive)
  return replacement === undefined
    ? null
    : waitDecision(
        'Replacing',
        `waiting for ${replacement.name} to catch up and replace the lost member of the same name`,
        1000,
      )
}

/**
 * Removes unreachable members that have no desired pod, such as those left by manual changes or a recovery.
 */
export const removeOrphanedMember = (v: PlannerView): Decision | null => {
  const leader = v.leader!
  const limit = Math.max(desiredPodCount(v), v.observed.statefulSet?.replicas ?? 0)
  const orphan = v.members.find((m) => !m.alive && (m.ordinal === null || m.ordinal >= limit))
  if (orphan === undefined || !canRemove(v, orphan)) return null
  return removeDecision(
    leader,
    orphan,
    'OrphanedMember',
    `member ${orphan.name} is unreachable and has no desired pod`,
  )
}

/** True if a majority of the remaining voters is alive after removing this member. */
const canRemove = (v: PlannerView, m: Member): boolean =>
  !m.voter || faultTolerance(voters(v).filter((o) => o.id !== m.id)) >= 0

/**
 * Delay until the next reconcile after a Raft member is removed. It is short because, until the pod leaves
 * the Services, clients are routed to a replica that may no longer respond.
 */
const REQUEUE_AFTER_REMOVAL_MS = 100
const REQUEUE_WHILE_DRAINING_MS = 250

const removeDecision = (leader: Leader, m: Member, reason: string, why: string): Decision => ({
  step: { kind: 'remove-member', at: leader.pod, member: m.id, name: m.name },
  requeueMs: REQUEUE_AFTER_REMOVAL_MS,
  reason,
  message: `${why}: removing it from the cluster`,
})

/**
 * Adjusts the voters to the desired odd number. Promotes learners that have caught up, or demotes excess
 * voters.
 */
export const adjustVoters = (v: PlannerView): Decision | null => {
  const leader = v.leader!
  const now = voters(v)
  if (departingLeader(v) !== null) return null
  const ready = promotionCandidates(v)
  const target = Math.min(v.desiredVoters, largestOddAtMost(now.length + ready.length))
  if (target > now.length) {
    const chosen = ready.slice(0, target - now.length)
    return {
      step: { kind: 'promote', at: leader.pod, members: chosen.map((m) => m.id) },
      reason: 'Promoting',
      message: `promoting ${joinNames(chosen)} to voter: the cluster will have ${plural(target, 'voter')}`,
    }
  }
  const limit = Math.min(now.length, Math.max(v.desiredVoters, largestOddAtMost(target)))
  if (limit >= now.length) return null
  const demoted = now
    .filter((m) => !m.isLeader)
    .sort((a, b) => Number(a.alive) - Number(b.alive) || ordinalSortKey(b) - ordinalSortKey(a))
    .slice(0, now.length - limit)
  if (faultTolerance(now.filter((m) => !demoted.includes(m))) < 0)
    return waitDecision(
      'QuorumAtRisk',
      `cannot demote ${joinNames(demoted)}: too few of the other voters are reachable`,
    )
  return {
    step: { kind: 'demote', at: leader.pod, members: demoted.map((m) => m.id) },
    reason: 'Demoting',
    message: `demoting ${joinNames(demoted)} to learner: the cluster will have ${plural(limit, 'voter')}`,
  }
}

const ordinalSortKey = (m: Member): number => m.ordinal ?? Number.MAX_SAFE_INTEGER

const promotionCandidates = (v: PlannerView): Member[] =>
  v.members
    .filter((m) => !m.voter && m.caughtUp && m.replacedMemberID === '0' && !m.diskFailing && !m.draining)
    .filter((m) => m.ordinal !== null && m.ordinal < v.desiredScale.replicas)
    .sort((a, b) => ordinalSortKey(a) - ordinalSortKey(b))

export const scaleUp = (v: PlannerView): Decision | null => {
  const { statefulSet } = v.observed
  const targetSize = desiredPodCount(v)
  if (statefulSet === null || statefulSet.replicas >= targetSize) return null
  const n = statefulSet.replicas
  const behind = Array.from({ length: n }, (_, i) => i).filter((i) => memberAt(v, i)?.caughtUp !== true)
  if (behind.length > 0)
    return waitDecision(
      'ScalingUp',
      `waiting for ${behind.map((i) => podNameAt(v, i)).join(', ')} to catch up before adding more replicas`,
      500,
    )
  // A volume claim left by an earlier pod with this ordinal is reused only if its member is still in the
  // cluster, which happens if it joined while its pod was terminating.
  const used = v.claims.has(n) && memberAt(v, n) === null
  if (used) return deleteLeftoverClaim(v, n)
  const to = Math.min(targetSize, n + MAX_PODS_PER_STEP)
  // If the next ordinal has a leftover claim, handle it in a later reconcile.
  const until = v.claims.has(n + 1) ? n + 1 : to
  return {
    step: resizeStep(v, until, needsSurgePod(v) && n >= v.desiredScale.replicas ? 'surge' : 'grow'),
    reason: 'ScalingUp',
    message: `adding ${plural(until - n, 'replica')} (${until} of ${targetSize}); new replicas join as learners`,
  }
}

/** Deletes a leftover claim. A replica with the data of a removed member could never join. */
const deleteLeftoverClaim = (v: PlannerView, ordinal: number): Decision => {
  const claim = v.claims.get(ordinal)!
  if (claim.deleting)
    return waitDecision(
      'ScalingUp',
      `waiting for the old volume of ${podNameAt(v, ordinal)} to be deleted`,
      500,
    )
  // Keep the old volume until its pod has stopped, because that replica may still join the cluster.
  if (v.pods.has(ordinal))
    return waitDecision(
      'ScalingUp',
      `waiting for ${podNameAt(v, ordinal)} to stop before deleting its old volume`,
      500,
    )
  return {
    step: { kind: 'delete-claim', claim: claim.name, uid: claim.uid },
    reason: 'ScalingUp',
    message: `deleting ${claim.name}, which holds the data of a removed member: a new member needs an empty volume`,
  }
}

/**
 * Drains a replica before its removal. Otherwise its clients would get no response until the load balancers
 * notice.
 */
const drainBeforeRemoval = (v: PlannerView, m: Member, ordinal: number): Decision | null => {
  const [report, pod] = [v.reportsByOrdinal.get(ordinal), v.pods.get(ordinal)]
  if (m.isLeader || report === undefined || pod === undefined || pod.deleting || !pod.ready) return null
  if (report.draining)
    return waitDecision(
      'ScalingDown',
      `waiting for ${pod.name} to drain before removing it`,
      REQUEUE_WHILE_DRAINING_MS,
    )
  return {
    step: { kind: 'drain', at: pod.name, undo: false },
    requeueMs: REQUEUE_WHILE_DRAINING_MS,
    reason: 'ScalingDown',
    message: `draining ${pod.name} before removing it: it leaves its Services but keeps serving`,
  }
}

/** Undoes the drain of a replica whose scale-down was canceled. */
export const undoDrain = (v: PlannerView): Decision | null => {
  for (const [ordinal, report] of v.reportsByOrdinal) {
    const pod = v.pods.get(ordinal)
    if (!report.draining || ordinal >= desiredPodCount(v) || pod === undefined || pod.deleting) continue
    return {
      step: { kind: 'drain', at: pod.name, undo: true },
      reason: 'Serving',
      message: `canceling the drain of ${pod.name}, which is no longer being removed`,
    }
  }
  return null
}

/**
 * Returns the leader if its pod will be removed and leadership must be transferred first, or null otherwise.
 */
const departingLeader = (v: PlannerView): Leader | null =>
  v.leader !== null && v.leader.ordinal >= desiredPodCount(v) && voters(v).length > 1 ? v.leader : null

/**
 * Scales down by one replica: transfers leadership if needed, drains the highest ordinal, removes its Raft
 * member, and then shrinks the StatefulSet. The volume is handled afterwards.
 */
export const scaleDown = (v: PlannerView): Decision | null => {
  const { statefulSet } = v.observed
  const targetSize = desiredPodCount(v)
  if (statefulSet === null || statefulSet.replicas <= targetSize) return null
  const leader = v.leader!
  const top = statefulSet.replicas - 1
  if (departingLeader(v) !== null) {
    const to = transferTarget(v, (_, ordinal) => ordinal < targetSize)
    if (to === null)
      return waitDecision(
        'ScalingDown',
        `cannot remove the leader ${leader.pod} yet: no other voter is ready to take over`,
      )
    return {
      step: { kind: 'transfer', at: leader.pod, to: to.id, name: to.name },
      reason: 'ScalingDown',
      message: `transferring leadership from ${leader.pod} to ${to.name} before scaling down`,
    }
  }
  const member = v.members.find((m) => m.ordinal === top)
  if (member === undefined)
    return {
      step: resizeStep(v, top, 'shrink'),
      reason: 'ScalingDown',
      message: `${podNameAt(v, top)} is no longer a member: scaling down to ${plural(top, 'replica')}`,
    }
  if (member.isLeader && !v.members.some((m) => !m.isLeader && m.caughtUp && (m.ordinal ?? top) < top))
    return waitDecision(
      'ScalingDown',
      `cannot remove ${leader.pod} yet: it is the only voter and no other replica has caught up`,
    )
  if (!member.isLeader && !canRemove(v, member))
    return waitDecision(
      'QuorumAtRisk',
      `cannot remove ${member.name}: too few of the other voters are reachable`,
    )
  const drain = drainBeforeRemoval(v, member, top)
  if (drain !== null) return drain
  return removeDecision(
    leader,
    member,
    'ScalingDown',
    `scaling down to ${plural(targetSize, 'replica')}, and ${member.name} has the highest ordinal`,
  )
}
