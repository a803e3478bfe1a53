// The planner: a pure function from the observed state and the time to at most one step. It runs an ordered
// list of checks, and the first that returns a decision chooses the step or the reason to wait. Every
// decision is safe to repeat.

import { formatCount } from '@skep/wire/format.ts'
import { deprecationWarnings } from '../api/aliases.ts'
import type { Observed } from '../api/observed.ts'
import type { Plan, PlanEvent } from '../api/steps.ts'
import type { Condition, LastStep } from '../api/types.ts'
import { epochMs, fingerprint, rfc3339 } from '../api/units.ts'
import { waitForCertificate } from './certificates.ts'
import { conditionsOf, statusOf } from './conditions.ts'
import { advanceKeyRotation, keyRotationWaitReason, waitForMissingKey } from './keys.ts'
import * as lifecycle from './lifecycle.ts'
import * as membership from './membership.ts'
import { continueRecovery, startRecovery } from './recovery.ts'
import { checkVersionSkew, planRollout, replaceUnstartablePod } from './rollout.ts'
import { deleteLeftoverServices, FAILOVER_POLL_MS, planServiceFailover } from './service-failover.ts'
import {
  type Decision,
  desiredPodCount,
  memberAt,
  podNameAt,
  type View,
  viewOf,
  waitDecision,
} from './view.ts'

export type Check = { readonly name: string; readonly find: (v: View) => Decision | null }

/**
 * The checks in priority order. Those after "leader" can assume that there is a leader with an authoritative
 * member list.
 */
const CHECKS: readonly Check[] = [
  { name: 'cache', find: lifecycle.waitForFreshCache },
  { name: 'deletion', find: lifecycle.handleDeletion },
  { name: 'paused', find: lifecycle.waitWhilePaused },
  { name: 'specification', find: lifecycle.rejectInvalidSpec },
  { name: 'version skew', find: checkVersionSkew },
  { name: 'finalizer', find: lifecycle.syncFinalizer },
  { name: 'network key', find: waitForMissingKey },
  { name: 'service failover', find: planServiceFailover },
  { name: 'objects', find: lifecycle.applyDriftedObjects },
  { name: 'certificates', find: waitForCertificate },
  { name: 'addresses', find: deleteLeftoverServices },
  { name: 'foreign cluster', find: lifecycle.detectForeignCluster },
  { name: 'recovery', find: continueRecovery },
  { name: 'sleep', find: lifecycle.planHibernation },
  { name: 'cannot start', find: replaceUnstartablePod },
  { name: 'recovery requested', find: startRecovery },
  { name: 'bootstrap', find: lifecycle.planBootstrap },
  { name: 'leader', find: membership.waitForLeader },
  { name: 'membership change', find: membership.waitForMembershipChange },
  { name: 'expelled', find: membership.replaceRemovedMember },
  { name: 'replacement', find: membership.waitForReplacement },
  { name: 'lost', find: membership.replaceLostMember },
  { name: 'ghosts', find: membership.removeOrphanedMember },
  { name: 'ballot', find: membership.adjustVoters },
  { name: 'grow', find: membership.scaleUp },
  { name: 'shrink', find: membership.scaleDown },
  { name: 'drained', find: membership.undoDrain },
  { name: 'key rotation', find: advanceKeyRotation },
  { name: 'rollout', find: planRollout },
  { name: 'volumes', find: (v) => lifecycle.deleteLeftoverClaims(v) ?? lifecycle.expandClaims(v) },
  { name: 'progress', find: (v) => waitForProgress(v) },
]

/** Base delay before retrying a step that had no effect. It doubles with each repetition. */
const INITIAL_BACKOFF_MS = 1000
const MAX_BACKOFF_MS = 300_000
/** A step last taken longer ago than this no longer counts as a repetition. */
const BACKOFF_RESET_MS = 600_000
const REQUEUE_AFTER_STEP_MS = 1000
const REQUEUE_WAITING_MS = 2000
const REQUEUE_IDLE_MS = 10_000

/** Returns the plan for a cluster. `nowMs` is in milliseconds since the epoch. */
export const plan = (observed: Observed, nowMs: number): Plan => {
  const v = viewOf(observed, nowMs)
  const found = firstDecision(v)
  const settled = found === null
  const decision = found ?? waitDecision('Reconciled', 'the cluster matches its spec', REQUEUE_IDLE_MS)
  const backoff = repeatedStepBackoff(v, decision)
  const conditions = conditionsOf(
    v,
    decision,
    settled,
    decision.step.kind === 'none' ? 0 : (backoff.last?.count ?? 0),
  )
  const status = statusOf(v, decision, settled, conditions)
  const watched = v.decisions.targets.length > 0 ? FAILOVER_POLL_MS : Number.POSITIVE_INFINITY
  const due = Math.min(watched, Math.max(100, v.scale.dueMs))
  const defaultDelayMs =
    decision.requeueMs ?? (decision.step.kind === 'none' ? REQUEUE_WAITING_MS : REQUEUE_AFTER_STEP_MS)
  return {
    step: backoff.forMs > 0 ? { kind: 'none' } : decision.step,
    reason: decision.reason,
    message: decision.message,
    conditions,
    events: eventsOf(v, decision, backoff.forMs > 0 || (backoff.last?.count ?? 1) > 1, conditions),
    requeueAfterMs: Math.min(backoff.forMs > 0 ? backoff.forMs : defaultDelayMs, due),
    status: backoff.last === null ? status : { ...status, lastStep: backoff.last },
  }
}

const firstDecision = (v: View): Decision | null => {
  for (const check of CHECKS) {
    const decision = check.find(v)
    if (decision !== null) return decision
  }
  return null
}

/** Waits for pods, members or a key rotation when there is no step to take. */
const waitForProgress = (v: View): Decision | null => {
  if (v.observed.statefulSet?.revision === '')
    return waitDecision(
      'RollingOut',
      'waiting for the StatefulSet controller to observe the new pod template',
      500,
    )
  for (let i = 0; i < desiredPodCount(v); i++) {
    const why = lifecycle.podStartProblem(v, i)
    if (why !== null) return waitDecision('Starting', why)
    const member = memberAt(v, i)
    if (v.pods.get(i)?.ready === true && member?.caughtUp === true) continue
    const report = v.reports.get(i)
    if (member !== null && !member.alive)
      return report === undefined
        ? waitDecision(
            'MemberUnreachable',
            `${member.name} is unreachable and will be replaced after spec.replaceAfterSeconds`,
          )
        : waitDecision(
            'MemberPartitioned',
            `${member.name} is reachable from the operator, but not from the leader (${v.leader!.pod})`,
          )
    const pendingReason = report?.bootstrapPendingReason || report?.notReadyReason || ''
    return waitDecision(
      'Starting',
      `${podNameAt(v, i)} is starting${pendingReason === '' ? '' : `: ${pendingReason}`}`,
      500,
    )
  }
  const key = keyRotationWaitReason(v)
  return key === null ? null : waitDecision('RotatingKey', key)
}

type StepBackoff = { readonly forMs: number; readonly last: LastStep | null }

/** Applies exponential backoff if the same step is chosen again for the same observed state. */
const repeatedStepBackoff = (v: View, decision: Decision): StepBackoff => {
  const before = v.status.lastStep ?? null
  if (decision.step.kind === 'none') return { forMs: 0, last: before }
  const stepFingerprint = fingerprint(JSON.stringify([decision.step, stableState(v)]))
  const { reason, message } = decision
  const fresh = {
    kind: decision.step.kind,
    reason,
    message,
    fingerprint: stepFingerprint,
    count: 1,
    at: rfc3339(v.nowMs),
  }
  const agoMs = v.nowMs - epochMs(before?.at)
  if (before === null || before.fingerprint !== stepFingerprint || agoMs > BACKOFF_RESET_MS)
    return { forMs: 0, last: fresh }
  const delay = Math.min(MAX_BACKOFF_MS, INITIAL_BACKOFF_MS * 2 ** Math.min(before.count, 20))
  const dueMs = delay - agoMs
  if (dueMs > 0) return { forMs: dueMs, last: before }
  return { forMs: 0, last: { ...fresh, count: before.count + 1 } }
}

/**
 * Returns the parts of the observed state that identify a repetition. Constantly changing values are
 * excluded.
 */
const stableState = (v: View): unknown => [
  v.observed.resource.metadata.generation,
  v.observed.statefulSet,
  v.observed.config,
  v.observed.key,
  v.observed.drift,
  v.observed.jobs.map((j) => [j.name, j.state]),
  v.observed.replicaServices,
  v.observed.pods.map((p) => [p.uid, p.ready, p.deleting, p.revision, p.waiting]),
  v.observed.claims.map((c) => [c.uid, c.deleting]),
  v.leader?.id,
  v.members.map((m) => [m.id, m.voter, m.alive, m.caughtUp]),
]

const POSITIVE_CONDITIONS = /^(Ready|ClientIPPreserved|MulticastReady|CertificatesReady|XdpReady)$/

const eventsOf = (
  v: View,
  decision: Decision,
  again: boolean,
  conditions: readonly Condition[],
): PlanEvent[] => {
  const events: PlanEvent[] = []
  if (decision.step.kind !== 'none' && !again)
    events.push({ type: 'Normal', reason: decision.reason, message: decision.message })
  const { spec, metadata } = v.observed.resource
  // Warn once per spec change, and once after an upgrade from an operator that wrote no desiredReplicas.
  if (
    v.status.observedGeneration !== metadata.generation ||
    v.observed.resource.status?.desiredReplicas === undefined
  )
    for (const message of deprecationWarnings(spec))
      events.push({ type: 'Warning', reason: 'DeprecatedField', message })
  if (v.scale.changeReason !== '')
    events.push({
      type: 'Normal',
      reason: 'Scaling',
      message: `scaling to ${formatCount(v.scale.replicas, 'replica')}: ${v.scale.changeReason}`,
    })
  for (const c of conditions) {
    const before = v.status.conditions?.find((b) => b.type === c.type)
    const bad = c.status === (POSITIVE_CONDITIONS.test(c.type) ? 'False' : 'True')
    const unchanged = before?.status === c.status && before.reason === c.reason
    if (c.type === 'Progressing' || unchanged) continue
    if (bad && !(c.type === 'Ready' && /^(Bootstrapping|Forming)$/.test(c.reason)))
      events.push({ type: 'Warning', reason: c.reason, message: `${c.type} is ${c.status}: ${c.message}` })
    else if (/Ready$/.test(c.type) && c.status === 'True' && before?.status !== 'True')
      events.push({ type: 'Normal', reason: c.type, message: c.message })
  }
  return events
}
