// The planner: a pure function from the observed state and the time to at most one step. It runs an ordered
// list of checks, and the first that returns a decision chooses the step or the reason to wait. Every
// decision is safe to repeat.

import { formatCount } from '@skep/wire/format.ts'
import type { ObservedCluster } from '../api/observed.ts'
import type { PlannedKubeEvent, ReconcilePlan } from '../api/steps.ts'
import type { Condition, LastOperatorStep } from '../api/types.ts'
import { formatRfc3339, largestOddAtMost, nonCryptoHashHex, parseTimestampMs } from '../api/units.ts'
import { growthEventsOf, waitForGrowth } from './capacity.ts'
import { waitForCertificate } from './certificates.ts'
import { computeClusterConditions, computeClusterStatus } from './conditions.ts'
import { keyRotationWaitReason, planNextKeyRotationStep, waitIfNetworkKeyMissing } from './keys.ts'
import * as lifecycle from './lifecycle.ts'
import * as membership from './membership.ts'
import { continueQuorumRecovery, startRecoveryIfAnnotated } from './recovery.ts'
import {
  isPodRestarting,
  planReturnOfNodeToVoter,
  planRollout,
  planUnstartablePodRecreation,
  waitIfVersionSkewTooLarge,
} from './rollout.ts'
import {
  FAILOVER_POLL_INTERVAL_MS,
  planServiceFailover,
  planUnusedServiceDeletion,
} from './service-failover.ts'
import { planShardLifecycle, planShards } from './shards/plan.ts'
import { shardsStatusOf } from './shards/status.ts'
import { planStorageChange } from './storage.ts'
import {
  buildPlannerView,
  desiredPodCount,
  isUnavailableOptionalReplica,
  memberOfPod,
  type PlannerDecision,
  type PlannerView,
  podNameOf,
  waitDecision,
  whySilent,
} from './view.ts'

/**
 * The planner's checks in priority order. Those after `waitForLeader` can assume that there is a
 * Raft leader with an authoritative member list.
 */
const PLANNER_CHECKS_BY_PRIORITY: readonly ((v: PlannerView) => PlannerDecision | null)[] = [
  lifecycle.waitForFreshCache,
  // This precedes `deletion`, so that volumes that the spec retains are never deleted.
  lifecycle.planClaimRelease,
  planShardLifecycle,
  lifecycle.planClusterDeletion,
  // A suspended cluster can be uninstalled together with its operator, so these two come first.
  lifecycle.planClaimAdoption,
  lifecycle.planFinalizerChange,
  lifecycle.waitWhilePaused,
  lifecycle.waitIfSpecInvalid,
  waitIfVersionSkewTooLarge,
  lifecycle.waitForOldVolumeDeletion,
  waitIfNetworkKeyMissing,
  planServiceFailover,
  lifecycle.planApplyOfDriftedObjects,
  waitForCertificate,
  planUnusedServiceDeletion,
  lifecycle.waitIfClusterIdMismatch,
  continueQuorumRecovery,
  lifecycle.planHibernation,
  planStorageChange,
  planUnstartablePodRecreation,
  startRecoveryIfAnnotated,
  lifecycle.planBootstrap,
  membership.waitForLeader,
  membership.waitForMembershipChange,
  membership.planRemovedMemberReplacement,
  membership.waitForReplacementToCatchUp,
  planReturnOfNodeToVoter,
  membership.planLostMemberReplacement,
  membership.planRemovalOfMemberWithoutPod,
  membership.planPromotionOrDemotion,
  membership.planScaleUp,
  membership.planScaleDown,
  membership.planDrainCancellation,
  planNextKeyRotationStep,
  planRollout,
  lifecycle.planUnusedClaimDeletion,
  lifecycle.planVolumeExpansion,
  waitForPodsOrKeyRotation,
  planShards,
  waitForGrowth,
]

/** Base delay before retrying a step that had no effect. It doubles with each repetition. */
const INITIAL_STEP_BACKOFF_MS = 1000
const MAX_STEP_BACKOFF_MS = 300_000
/** The retry backoff of a repeated step is reset if its last attempt was longer ago than this. */
const STEP_BACKOFF_RESET_AFTER_MS = 600_000
const REQUEUE_AFTER_STEP_MS = 1000
const REQUEUE_WHILE_WAITING_MS = 2000
const REQUEUE_WHEN_IDLE_MS = 10_000

/** Returns the plan for a cluster. `nowMs` is in milliseconds since the epoch. */
export function planReconcile(observed: ObservedCluster, nowMs: number): ReconcilePlan {
  const v = buildPlannerView(observed, nowMs)
  const found = decisionOfFirstMatchingCheck(v)
  const settled = found === null
  const decision = found ?? waitDecision('Reconciled', 'the cluster matches its spec', REQUEUE_WHEN_IDLE_MS)
  const { remainingDelayMs, lastStep } = repeatedStepBackoff(v, decision)
  const conditions = computeClusterConditions(
    v,
    decision,
    settled,
    decision.step.kind === 'none' ? 0 : (lastStep?.count ?? 0),
  )
  const ownStatus = computeClusterStatus(v, decision, settled, conditions)

  const watched =
    v.objectDecisions.serviceTargets.length > 0 ? FAILOVER_POLL_INTERVAL_MS : Number.POSITIVE_INFINITY
  const due = Math.min(watched, Math.max(100, v.desiredScale.msUntilNextScalingDecision))
  const defaultDelayMs =
    decision.requeueAfterMs ??
    (decision.step.kind === 'none' ? REQUEUE_WHILE_WAITING_MS : REQUEUE_AFTER_STEP_MS)
  return {
    step: remainingDelayMs > 0 ? { kind: 'none' } : decision.step,
    reason: decision.reason,
    message: decision.message,
    conditions,
    events: kubeEventsToRecord(v, decision, remainingDelayMs > 0 || (lastStep?.count ?? 1) > 1, conditions),
    requeueAfterMs: Math.min(remainingDelayMs > 0 ? remainingDelayMs : defaultDelayMs, due),
    // The round trip drops undefined fields, as the API server does.
    status: JSON.parse(JSON.stringify({ ...ownStatus, shards: shardsStatusOf(v, ownStatus), lastStep })),
  }
}

function decisionOfFirstMatchingCheck(v: PlannerView): PlannerDecision | null {
  for (const check of PLANNER_CHECKS_BY_PRIORITY) {
    const decision = check(v)
    if (decision !== null) return decision
  }
  return null
}

/** Waits for pods, members or a key rotation when there is no step to take. */
function waitForPodsOrKeyRotation(v: PlannerView): PlannerDecision | null {
  if (v.observed.statefulSet?.podTemplateRevision === '')
    return waitDecision(
      'RollingOut',
      'waiting for the StatefulSet controller to observe the new pod template',
      500,
    )
  // The cluster matches its spec only with the voters that the spec requests at any load.
  const minVoters = largestOddAtMost(v.spec.autoscaling?.min ?? v.spec.replicas)
  for (let i = 0; i < desiredPodCount(v); i++) {
    if (isUnavailableOptionalReplica(v, i, minVoters)) continue
    const why = lifecycle.whyPodCannotStart(v, i)
    if (why !== null) return waitDecision('Starting', why)
    const member = memberOfPod(v, i)
    if (v.pods.get(i)?.isReady === true && member?.isCaughtUp === true) continue
    const report = v.reports.get(i)
    if (member !== null && !member.isReachableFromLeader)
      return report === undefined
        ? waitDecision(
            'MemberUnreachable',
            isPodRestarting(v, i)
              ? `${member.name} is restarting`
              : `${member.name} is unreachable and will be replaced after spec.replaceAfterSeconds`,
          )
        : waitDecision(...whySilent(v, member))
    const pendingReason = report?.bootstrapPendingReason || report?.notReadyReason || ''
    return waitDecision(
      'Starting',
      `${podNameOf(v, i)} is starting${pendingReason === '' ? '' : `: ${pendingReason}`}`,
      500,
    )
  }
  const key = keyRotationWaitReason(v)
  return key === null ? null : waitDecision('RotatingKey', key)
}

type StepBackoff = { readonly remainingDelayMs: number; readonly lastStep: LastOperatorStep | undefined }

/** Applies exponential backoff if the same step is chosen again for the same observed state. */
function repeatedStepBackoff(v: PlannerView, decision: PlannerDecision): StepBackoff {
  const before = v.status.lastStep
  if (decision.step.kind === 'none') return { remainingDelayMs: 0, lastStep: before }
  const stepFingerprint = nonCryptoHashHex(JSON.stringify([decision.step, stateHashedToDetectRepeats(v)]))
  const { reason, message } = decision
  const fresh = {
    kind: decision.step.kind,
    reason,
    message,
    fingerprint: stepFingerprint,
    count: 1,
    at: formatRfc3339(v.nowMs),
  }
  const agoMs = v.nowMs - parseTimestampMs(before?.at)
  if (before?.fingerprint !== stepFingerprint || agoMs > STEP_BACKOFF_RESET_AFTER_MS)
    return { remainingDelayMs: 0, lastStep: fresh }
  const delay = Math.min(MAX_STEP_BACKOFF_MS, INITIAL_STEP_BACKOFF_MS * 2 ** Math.min(before.count, 20))
  const dueMs = delay - agoMs
  if (dueMs > 0) return { remainingDelayMs: dueMs, lastStep: before }
  return { remainingDelayMs: 0, lastStep: { ...fresh, count: before.count + 1 } }
}

/**
 * Returns the parts of the observed state that are hashed to detect a step that repeats without effect.
 * Constantly changing values are excluded.
 */
function stateHashedToDetectRepeats(v: PlannerView): unknown {
  return [
    v.observed.trackerCluster.metadata.generation,
    v.observed.statefulSet,
    v.observed.bootstrapConfig,
    v.observed.networkKey,
    v.observed.driftedObjects,
    v.observed.jobs.map((j) => [j.name, j.state]),
    v.observed.perReplicaServices,
    v.observed.pods.map((p) => [p.uid, p.isReady, p.isTerminating, p.podTemplateRevision, p.waitingReason]),
    v.observed.volumeClaims.map((c) => [c.uid, c.isTerminating, c.isOwnedByCluster]),
    v.leader?.memberID,
    v.raftMembers.map((m) => [m.id, m.isVoter, m.isReachableFromLeader, m.isCaughtUp]),
    ...(v.observed.sharding?.shards.map(({ cluster }) => [
      cluster.metadata.uid,
      cluster.metadata.generation,
    ]) ?? []),
  ]
}

const HEALTHY_WHEN_TRUE_TYPE_PATTERN = /^(\w*Ready|ClientIPPreserved)$/
/** Reasons that every new cluster passes through, and that cause no warning. */
const STARTUP_REASON_PATTERN = /^(Bootstrapping|Forming|LoadBalancerPending)$/

function kubeEventsToRecord(
  v: PlannerView,
  decision: PlannerDecision,
  again: boolean,
  conditions: readonly Condition[],
): PlannedKubeEvent[] {
  const events = growthEventsOf(v)
  if (decision.step.kind !== 'none' && !again)
    events.push({ type: 'Normal', reason: decision.reason, message: decision.message })
  if (v.desiredScale.autoscaleChangeReason !== '')
    events.push({
      type: 'Normal',
      reason: 'Scaling',
      message: `scaling to ${formatCount(v.desiredScale.replicas, 'replica')}: ${v.desiredScale.autoscaleChangeReason}`,
    })
  for (const c of conditions) {
    const before = v.status.conditions?.find((b) => b.type === c.type)
    const bad = c.status === (HEALTHY_WHEN_TRUE_TYPE_PATTERN.test(c.type) ? 'False' : 'True')
    const unchanged = before?.status === c.status && before.reason === c.reason
    if (c.type === 'Progressing' || c.type === 'Reconciling' || unchanged) continue
    if (bad && !STARTUP_REASON_PATTERN.test(c.reason))
      events.push({ type: 'Warning', reason: c.reason, message: `${c.type} is ${c.status}: ${c.message}` })
    else if (/Ready$/.test(c.type) && c.status === 'True' && before?.status !== 'True')
      events.push({ type: 'Normal', reason: c.type, message: c.message })
  }
  return events
}
