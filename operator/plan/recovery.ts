// Recovers a cluster that has permanently lost its quorum from one surviving replica. All pods stop, the
// survivor's log is rewritten as a single-member cluster, the other volumes are deleted, and all pods start
// and rejoin. Recovery can lose data, so it starts only if a user sets the annotation with the cluster ID and
// the exact confirmation text, and only while there is no quorum.

import { ANNOTATIONS, RECOVER_CONFIRMATION } from '../api/labels.ts'
import type { Recovery } from '../api/types.ts'
import { majority } from '../api/units.ts'
import { countKnownVoters, countReachableVoters } from './membership.ts'
import { replaceUnstartablePod } from './rollout.ts'
import {
  countReadyPods,
  type Decision,
  type PlannerView,
  plural,
  podNameAt,
  resizeStep,
  waitDecision,
} from './view.ts'

/** How long the lost replicas must have been unreachable before a recovery from quorum loss starts. */
const UNREACHABLE_MS = 30_000

const isRecoveryActive = (r: Recovery | undefined): r is Recovery =>
  r !== undefined && r.phase !== 'Done' && r.phase !== 'Refused'

export const continueRecovery = (v: PlannerView): Decision | null => {
  const r = v.status.recovery
  return isRecoveryActive(r) ? advanceRecovery(v, r) : null
}

/**
 * Starts a recovery if the skep.dev/recover annotation is set. This runs after the checks that start pods,
 * because any pod may hold the most up-to-date Raft log.
 */
export const startRecovery = (v: PlannerView): Decision | null => {
  const annotation = v.observed.resource.metadata.annotations?.[ANNOTATIONS.recover]
  if (annotation === undefined || v.clusterID === null) return null
  return beginRecovery(v, annotation)
}

const beginRecovery = (v: PlannerView, annotation: string): Decision | null => {
  if (v.leader !== null)
    return {
      step: { kind: 'clear-recover', value: annotation },
      reason: 'RecoverNotNeeded',
      message: `${v.leader.pod} is the leader, so no recovery is needed: removing the annotation ${ANNOTATIONS.recover}`,
    }
  const known = countKnownVoters(v)
  if (known > 0 && countReachableVoters(v) >= majority(known)) return null
  if (annotation !== `${v.clusterID} ${RECOVER_CONFIRMATION}`)
    return rejectRecovery(
      v,
      annotation,
      `the annotation ${ANNOTATIONS.recover} must be exactly "${v.clusterID} ${RECOVER_CONFIRMATION}"`,
    )
  // A ready replica had a leader within the last seconds, even if the operator cannot reach that leader.
  if (countReadyPods(v) > 0)
    return waitDecision(
      'ControlAPIUnreachable',
      'not recovering: a replica is ready, so the cluster still has quorum',
    )
  const tooEarly = [...v.unreachableSinceMs.values()].some((since) => v.nowMs - since < UNREACHABLE_MS)
  if (tooEarly)
    return waitDecision(
      'Recovering',
      `waiting until replicas have been unreachable for ${UNREACHABLE_MS / 1000} seconds before treating them as lost`,
      2000,
    )
  const survivor = survivorOf(v)
  if (survivor === null)
    return rejectRecovery(
      v,
      annotation,
      'no reachable replica has any data: start one that does, or delete this resource and its PersistentVolumeClaims and recreate it',
    )
  const stale = v.observed.jobs.find((j) => j.purpose === 'recover')
  if (stale !== undefined)
    return {
      step: { kind: 'delete-job', job: stale.name },
      reason: 'Recovering',
      message: 'deleting the Job of a previous recovery',
    }
  return recordRecoveryPhase(
    {
      phase: 'Stopping',
      accepted: annotation,
      survivor,
      size: v.observed.statefulSet?.size ?? survivor + 1,
      message: '',
    },
    `recovering from ${podNameAt(v, survivor)}, which has the most up-to-date log; stopping all replicas first`,
  )
}

/**
 * Returns the ordinal of the replica to recover the cluster from: highest commit index, then highest term,
 * then longest log.
 */
const survivorOf = (v: PlannerView): number | null => {
  const candidates = [...v.reportsByOrdinal].filter(
    ([, r]) => r.clusterID === v.clusterID && r.removalReason === '' && r.bootstrapPendingReason === '',
  )
  candidates.sort(
    ([i, a], [j, b]) =>
      b.commitIndex - a.commitIndex || b.term - a.term || b.lastIndex - a.lastIndex || i - j,
  )
  return candidates[0]?.[0] ?? null
}

const rejectRecovery = (v: PlannerView, accepted: string, message: string): Decision => {
  const size = v.observed.statefulSet?.size ?? 0
  return {
    ...waitDecision('RecoverRefused', message),
    recovery: { phase: 'Refused', accepted, size, message },
  }
}

const recordRecoveryPhase = (r: Recovery, message: string): Decision => ({
  step: { kind: 'record-recovery', phase: r.phase },
  reason: 'Recovering',
  message,
  recovery: { ...r, message },
})

const advanceRecovery = (v: PlannerView, r: Recovery): Decision => {
  const survivor = r.survivor ?? 0
  switch (r.phase) {
    case 'Stopping':
      return planStoppingPhase(v, r, survivor)
    case 'Rewriting':
      return planRewritingPhase(v, r, survivor)
    case 'Wiping':
      return planWipingPhase(v, r, survivor)
    case 'Starting':
      return planStartingPhase(v, r)
    default:
      throw new Error(`cannot continue a recovery in phase ${r.phase}`)
  }
}

const planStoppingPhase = (v: PlannerView, r: Recovery, survivor: number): Decision => {
  if ((v.observed.statefulSet?.replicas ?? 0) > 0)
    return { step: resizeStep(v, 0, 'recover'), reason: 'Recovering', message: 'stopping all replicas' }
  // Never force-delete the pod that the cluster is recovered from, because its process could keep writing to
  // the volume. The user has accepted the loss of the other replicas.
  const stuck = [...v.pods.values()].find(
    (p) => p.deleting && p.ordinal !== survivor && !v.reportsByOrdinal.has(p.ordinal),
  )
  if (stuck !== undefined)
    return {
      step: { kind: 'delete-pod', pod: stuck.name, uid: stuck.uid, force: true, why: 'recover' },
      reason: 'Recovering',
      message: `force-deleting the unreachable pod ${stuck.name}`,
    }
  if (v.pods.size > 0)
    return waitDecision('Recovering', `waiting for ${plural(v.pods.size, 'replica')} to stop`, 1000)
  return recordRecoveryPhase(
    { ...r, phase: 'Rewriting' },
    `all replicas have stopped; converting ${podNameAt(v, survivor)} to a single-member cluster`,
  )
}

const planRewritingPhase = (v: PlannerView, r: Recovery, survivor: number): Decision => {
  const job = v.observed.jobs.find((j) => j.purpose === 'recover')
  if (job === undefined)
    return {
      step: { kind: 'run-job', purpose: 'recover', ordinal: survivor },
      reason: 'Recovering',
      message: `running skep ctl recover --force on the volume of ${podNameAt(v, survivor)}`,
    }
  if (job.state === 'failed')
    return waitDecision(
      'RecoverFailed',
      `${job.message}; delete Job ${job.name} to retry. No volume has been deleted`,
    )
  if (job.state === 'running') return waitDecision('Recovering', `Job ${job.name} is running`, 1000)
  return recordRecoveryPhase(
    { ...r, phase: 'Wiping' },
    'the surviving replica is now a single-member cluster; deleting the other volumes',
  )
}

const planWipingPhase = (v: PlannerView, r: Recovery, survivor: number): Decision => {
  const job = v.observed.jobs.find((j) => j.purpose === 'recover')
  if (job !== undefined)
    return {
      step: { kind: 'delete-job', job: job.name },
      reason: 'Recovering',
      message: 'deleting the completed recovery Job',
    }
  const others = [...v.claims.values()].filter((c) => c.ordinal !== survivor)
  const claim = others.find((c) => !c.deleting)
  if (claim !== undefined)
    return {
      step: { kind: 'delete-claim', claim: claim.name, uid: claim.uid },
      reason: 'Recovering',
      message: `deleting ${claim.name}, which belongs to a discarded member`,
    }
  if (others.length > 0)
    return waitDecision('Recovering', 'waiting for the volumes of discarded members to be deleted', 1000)
  return recordRecoveryPhase(
    { ...r, phase: 'Starting' },
    'restarting all replicas; those with empty volumes join as new members',
  )
}

const planStartingPhase = (v: PlannerView, r: Recovery): Decision => {
  if ((v.observed.statefulSet?.replicas ?? 0) === 0)
    return {
      step: resizeStep(v, r.size, 'recover'),
      reason: 'Recovering',
      message: `starting ${plural(r.size, 'replica')}`,
    }
  // While there is no leader, recreate pods that cannot start and have an outdated pod template.
  if (v.leader === null)
    return (
      replaceUnstartablePod(v) ??
      waitDecision('Recovering', 'waiting for the surviving replica to become the leader', 1000)
    )
  const annotation = v.observed.resource.metadata.annotations?.[ANNOTATIONS.recover]
  if (annotation !== undefined)
    return {
      step: { kind: 'clear-recover', value: annotation },
      reason: 'Recovering',
      message: `${v.leader.pod} is the leader and recovery is complete: removing the annotation ${ANNOTATIONS.recover}`,
    }
  return recordRecoveryPhase({ ...r, phase: 'Done' }, `recovered from ${podNameAt(v, r.survivor ?? 0)}`)
}
