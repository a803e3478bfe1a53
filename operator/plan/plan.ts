// The planner: a pure function from the observed state and the time to at most one step. It runs an ordered
// list of checks, and the first that returns a decision chooses the step or the reason to wait. Every
// decision is safe to repeat.

import { formatCount } from '@skep/wire/format.ts'
import { deprecationWarnings } from '../api/aliases.ts'
import type { ObservedCluster } from '../api/observed.ts'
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
  type PlannerView,
  podNameAt,
  viewOf,
  waitDecision,
} from './view.ts'

export type PlannerCheck = {
  readonly name: string
  readonly findDecision: (v: PlannerView) => Decision | null
}

/**
 * The planner's checks in priority order. Those after the check named "leader" can assume that there is a
 * Raft leader with an authoritative member list.
 */
const CHECKS: readonly PlannerCheck[] = [
  { name: 'cache', findDecision: lifecycle.waitForFreshCache },
  { name: 'deletion', findDecision: lifecycle.handleDeletion },
  { name: 'paused', findDecision: lifecycle.waitWhilePaused },
  { name: 'specification', findDecision: lifecycle.rejectInvalidSpec },
  { name: 'version skew', findDecision: checkVersionSkew },
  { name: 'finalizer', findDecision: lifecycle.syncFinalizer },
  { name: 'network key', findDecision: waitForMissingKey },
  { name: 'service failover', findDecision: planServiceFailover },
  { name: 'objects', findDecision: lifecycle.applyDriftedObjects },
  { name: 'certificates', findDecision: waitForCertificate },
  { name: 'leftover services', findDecision: deleteLeftoverServices },
  { name: 'foreign cluster', findDecision: lifecycle.detectForeignCluster },
  { name: 'recovery', findDecision: continueRecovery },
  { name: 'hibernation', findDecision: lifecycle.planHibernation },
  { name: 'cannot start', findDecision: replaceUnstartablePod },
  { name: 'recovery requested', findDecision: startRecovery },
  { name: 'bootstrap', findDecision: lifecycle.planBootstrap },
  { name: 'leader', findDecision: membership.waitForLeader },
  { name: 'membership change', findDecision: membership.waitForMembershipChange },
  { name: 'removed members', findDecision: membership.replaceRemovedMember },
  { name: 'replacement', findDecision: membership.waitForReplacement },
  { name: 'lost members', findDecision: membership.replaceLostMember },
  { name: 'orphaned members', findDecision: membership.removeOrphanedMember },
  { name: 'voter count', findDecision: membership.adjustVoters },
  { name: 'scale up', findDecision: membership.scaleUp },
  { name: 'scale down', findDecision: membership.scaleDown },
  { name: 'canceled drain', findDecision: membership.undoDrain },
  { name: 'key rotation', findDecision: advanceKeyRotation },
  { name: 'rollout', findDecision: planRollout },
  { name: 'volumes', findDecision: (v) => lifecycle.deleteLeftoverClaims(v) ?? lifecycle.expandClaims(v) },
  { name: 'progress', findDecision: (v) => waitForProgress(v) },
]

/** Base delay before retrying a step that had no effect. It doubles with each repetition. */
const INITIAL_BACKOFF_MS = 1000
const MAX_BACKOFF_MS = 300_000
/** The retry backoff of a repeated step is reset if its last attempt was longer ago than this. */
const BACKOFF_RESET_MS = 600_000
const REQUEUE_AFTER_STEP_MS = 1000
const REQUEUE_WAITING_MS = 2000
const REQUEUE_IDLE_MS = 10_000

/** Returns the plan for a cluster. `nowMs` is in milliseconds since the epoch. */
export const plan = (observed: ObservedCluster, nowMs: number): Plan => {
  const v = viewOf(observed, nowMs)
  const found = firstDecision(v)
  const settled = found === null
  const decision = found ?? waitDecision('Reconciled', 'the cluster matches its spec', REQUEUE_IDLE_MS)
  const backoff = repeatedStepBackoff(v, decision)
  const conditions = conditionsOf(
    v,
    decision,
    settled,
    decision.step.kind === 'none' ? 0 : (backoff.lastStep?.count ?? 0),
  )
  const status = statusOf(v, decision, settled, conditions)
  const watched = v.decisions.targets.length > 0 ? FAILOVER_POLL_MS : Number.POSITIVE_INFINITY
  const due = Math.min(watched, Math.max(100, v.desiredScale.nextDecisionInMs))
  const defaultDelayMs =
    decision.requeueMs ?? (decision.step.kind === 'none' ? REQUEUE_WAITING_MS : REQUEUE_AFTER_STEP_MS)
  return {
    step: backoff.remainingDelayMs > 0 ? { kind: 'none' } : decision.step,
    reason: decision.reason,
    message: decision.message,
    conditions,
    events: eventsOf(
      v,
      decision,
      backoff.remainingDelayMs > 0 || (backoff.lastStep?.count ?? 1) > 1,
      conditions,
    ),
    requeueAfterMs: Math.min(backoff.remainingDelayMs > 0 ? backoff.remainingDelayMs : defaultDelayMs, due),
    status: backoff.lastStep === null ? status : { ...status, lastStep: backoff.lastStep },
  }
}

const firstDecision = (v: PlannerView): Decision | null => {
  for (const check of CHECKS) {
    const decision = check.findDecision(v)
    if (decision !== null) return decision
  }
  return null
}

/** Waits for pods, members or a key rotation when there is no step to take. */
const waitForProgress = (v: PlannerView): Decision | null => {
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
    const report = v.reportsByOrdinal.get(i)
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

type StepBackoff = { readonly remainingDelayMs: number; readonly lastStep: LastStep | null }

/** Applies exponential backoff if the same step is chosen again for the same observed state. */
const repeatedStepBackoff = (v: PlannerView, decision: Decision): StepBackoff => {
  const before = v.status.lastStep ?? null
  if (decision.step.kind === 'none') return { remainingDelayMs: 0, lastStep: before }
  const stepFingerprint = fingerprint(JSON.stringify([decision.step, stateToFingerprint(v)]))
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
    return { remainingDelayMs: 0, lastStep: fresh }
  const delay = Math.min(MAX_BACKOFF_MS, INITIAL_BACKOFF_MS * 2 ** Math.min(before.count, 20))
  const dueMs = delay - agoMs
  if (dueMs > 0) return { remainingDelayMs: dueMs, lastStep: before }
  return { remainingDelayMs: 0, lastStep: { ...fresh, count: before.count + 1 } }
}

/**
 * Returns the parts of the observed state that are hashed to detect a step that repeats without effect.
 * Constantly changing values are excluded.
 */
const stateToFingerprint = (v: PlannerView): unknown => [
  v.observed.resource.metadata.generation,
  v.observed.statefulSet,
  v.observed.config,
  v.observed.key,
  v.observed.drift,
  v.observed.jobs.map((j) => [j.name, j.state]),
  v.observed.replicaServices,
  v.observed.pods.map((p) => [p.uid, p.ready, p.deleting, p.revision, p.waitingReason]),
  v.observed.claims.map((c) => [c.uid, c.deleting]),
  v.leader?.id,
  v.members.map((m) => [m.id, m.voter, m.alive, m.caughtUp]),
]

const HEALTHY_WHEN_TRUE = /^(Ready|ClientIPPreserved|MulticastReady|CertificatesReady|XdpReady)$/

const eventsOf = (
  v: PlannerView,
  decision: Decision,
  again: boolean,
  conditions: readonly Condition[],
): PlanEvent[] => {
  const events: PlanEvent[] = []
  if (decision.step.kind !== 'none' && !again)
    events.push({ type: 'Normal', reason: decision.reason, message: decision.message })
  const { spec, metadata } = v.observed.resource
  // Warn about deprecated fields once per spec change, and once after an upgrade from an older operator,
  // which is recognized by a status without `desiredReplicas`.
  if (
    v.status.observedGeneration !== metadata.generation ||
    v.observed.resource.status?.desiredReplicas === undefined
  )
    for (const message of deprecationWarnings(spec))
      events.push({ type: 'Warning', reason: 'DeprecatedField', message })
  if (v.desiredScale.changeReason !== '')
    events.push({
      type: 'Normal',
      reason: 'Scaling',
      message: `scaling to ${formatCount(v.desiredScale.replicas, 'replica')}: ${v.desiredScale.changeReason}`,
    })
  for (const c of conditions) {
    const before = v.status.conditions?.find((b) => b.type === c.type)
    const bad = c.status === (HEALTHY_WHEN_TRUE.test(c.type) ? 'False' : 'True')
    const unchanged = before?.status === c.status && before.reason === c.reason
    if (c.type === 'Progressing' || unchanged) continue
    if (bad && !(c.type === 'Ready' && /^(Bootstrapping|Forming)$/.test(c.reason)))
      events.push({ type: 'Warning', reason: c.reason, message: `${c.type} is ${c.status}: ${c.message}` })
    else if (/Ready$/.test(c.type) && c.status === 'True' && before?.status !== 'True')
      events.push({ type: 'Normal', reason: c.type, message: c.message })
  }
  return events
}
