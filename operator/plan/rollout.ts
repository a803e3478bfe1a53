// Rolling update order: pods that are not running first, then learners, then followers, and the leader last
// after a leadership transfer. A running pod is not replaced while any member is lagging, unreachable or
// newly started. Also checks version skew.

import { ANNOTATIONS } from '../api/labels.ts'
import type { ObservedPod } from '../api/observed.ts'
import {
  type Decision,
  desiredPodCount,
  faultTolerance,
  memberAt,
  type PlannerView,
  podNameAt,
  transferTarget,
  voters,
  waitDecision,
} from './view.ts'

/** Matches container waiting reasons that mean no process is running, so the pod can be deleted safely. */
const NO_PROCESS_REASONS = /Image|Config|CrashLoop|RunContainer|CreateContainer|Invalid/

/** An unreachable pod with an outdated template is replaced ahead of the healthy ones once it is this old. */
const STUCK_AFTER_MS = 60_000

const outdatedPods = (v: PlannerView): ObservedPod[] => {
  const revision = v.observed.statefulSet?.revision ?? ''
  return revision === '' ? [] : [...v.pods.values()].filter((p) => p.revision !== revision)
}

/**
 * Recreates an outdated pod that cannot start, which would otherwise block the template that fixes it. This
 * needs no leader and keeps the volume.
 */
export const replaceUnstartablePod = (v: PlannerView): Decision | null => {
  const pod = outdatedPods(v).find(
    (p) =>
      !p.deleting &&
      !p.ready &&
      NO_PROCESS_REASONS.test(p.waitingReason) &&
      !v.reportsByOrdinal.has(p.ordinal),
  )
  if (pod === undefined) return null
  return {
    step: { kind: 'delete-pod', pod: pod.name, uid: pod.uid, force: false, why: 'cannot start' },
    reason: 'RollingOut',
    message: `${pod.name} is not running (${pod.waitingReason}) and has an outdated template: recreating the pod and keeping its volume`,
  }
}

export const planRollout = (v: PlannerView): Decision | null => {
  const old = outdatedPods(v).filter((p) => p.ordinal < desiredPodCount(v))
  if (old.length === 0) return null
  const stuck = old.find(
    (p) => !p.ready && !p.deleting && memberAt(v, p.ordinal)?.alive !== true && isOverdueToRespond(v, p),
  )
  if (stuck !== undefined) return replacePodDecision(stuck, old.length, 'unreachable')
  const blocked = rolloutBlocker(v)
  if (blocked !== null) return waitDecision('RollingOut', `${blocked}; ${old.length} left to update`, 500)
  const leader = v.leader!
  const next = old
    .filter((p) => p.ordinal !== leader.ordinal)
    .sort((a, b) => voteCountOf(v, a) - voteCountOf(v, b) || b.ordinal - a.ordinal)[0]
  if (next !== undefined)
    return replacePodDecision(next, old.length, voteCountOf(v, next) === 0 ? 'learner' : 'follower')
  const to = transferTarget(v, () => true)
  if (to !== null)
    return {
      step: { kind: 'transfer', at: leader.pod, to: to.id, name: to.name },
      reason: 'RollingOut',
      message: `transferring leadership from ${leader.pod}, the last outdated pod, to ${to.name}`,
    }
  if (voters(v).length > 1)
    return waitDecision(
      'RollingOut',
      `cannot update the leader ${leader.pod} yet: no other voter is ready to take over`,
    )
  return replacePodDecision(old[0]!, 1, 'only voter: clients must wait until it restarts')
}

/** True if the pod is at least `STUCK_AFTER_MS` old and the operator has no recent status report from it. */
const isOverdueToRespond = (v: PlannerView, pod: ObservedPod): boolean =>
  v.nowMs - pod.createdAtMs >= STUCK_AFTER_MS && !v.reportsByOrdinal.has(pod.ordinal)

const voteCountOf = (v: PlannerView, pod: ObservedPod): number =>
  memberAt(v, pod.ordinal)?.voter === true ? 1 : 0

const replacePodDecision = (pod: ObservedPod, left: number, what: string): Decision => ({
  step: { kind: 'delete-pod', pod: pod.name, uid: pod.uid, force: false, why: 'rollout' },
  reason: 'RollingOut',
  message: `updating ${pod.name} (${what}), ${left - 1} remaining`,
})

/** Returns why no pod may be taken down now, or null if one may. */
const rolloutBlocker = (v: PlannerView): string | null => {
  const { statefulSet } = v.observed
  for (let i = 0; i < (statefulSet?.replicas ?? 0); i++) {
    const pod = v.pods.get(i)
    if (pod === undefined || pod.deleting) return `${podNameAt(v, i)} is starting`
    if (!pod.ready) return `${pod.name} is not ready`
    const settledMs = v.nowMs - (pod.readySinceMs ?? v.nowMs)
    if (pod.revision === statefulSet!.revision && settledMs < v.spec.rollout.settleSeconds * 1000)
      return `${pod.name} has been ready for less than ${v.spec.rollout.settleSeconds} seconds`
    const member = memberAt(v, i)
    if (member === null) return `${pod.name} is not a member yet`
    if (!member.alive) return `${member.name} is unreachable`
    if (!member.caughtUp) return `${member.name} has not caught up`
  }
  const all = voters(v)
  const silent = all.find((m) => !m.alive)
  if (silent !== undefined) return `voter ${silent.name} is unreachable`
  // The quorum must survive the restart of one voter. A single-voter cluster is exempt, because it never can.
  return all.length > 1 && faultTolerance(all) < 1 ? 'restarting a voter would lose quorum' : null
}

type Semver = readonly [major: number, minor: number]
const parseSemver = (text: string): Semver | null => {
  const m = /^v?(\d+)\.(\d+)\.\d+/.exec(text)
  return m === null ? null : [Number(m[1]), Number(m[2])]
}

/**
 * Allows upgrades and downgrades of one minor version at a time. Tags that are not versions are not checked.
 * This runs before the template is updated, because any recreated pod would use the new template.
 */
export const checkVersionSkew = (v: PlannerView): Decision | null => {
  const to = parseSemver(v.spec.image.tag)
  const passed = v.observed.resource.metadata.annotations?.[ANNOTATIONS.allowSkew] === v.spec.image.tag
  if (to === null || passed) return null
  for (const [ordinal, r] of v.reportsByOrdinal) {
    const from = parseSemver(r.version)
    if (from === null || (from[0] === to[0] && Math.abs(from[1] - to[1]) <= 1)) continue
    return waitDecision(
      'VersionSkew',
      `${podNameAt(v, ordinal)} runs ${r.version}, and ${v.spec.image.tag} is more than one minor version away: step through the ` +
        `intermediate versions, or set the annotation ${ANNOTATIONS.allowSkew} to ${v.spec.image.tag}`,
    )
  }
  return null
}
