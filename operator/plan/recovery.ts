// Recovers a cluster that has permanently lost its quorum from one surviving replica. All pods stop, the
// survivor's log is rewritten as a single-member cluster, the other volumes are deleted, and all pods start
// and rejoin. Recovery can lose data, so it starts only if a user sets the annotation with the cluster ID and
// the exact confirmation text, and only while there is no quorum.

import { ANNOTATIONS, RECOVER_CONFIRMATION } from '../api/labels.ts'
import type { Recovery } from '../api/types.ts'
import { majority } from '../api/units.ts'
import { knownVoters, reachedVoters } from './membership.ts'
import { cannotStart } from './rollout.ts'
import { type Decision, plural, podOf, readyPods, resize, type View, wait } from './view.ts'

/** How long the lost replicas must have been unreachable. */
const UNREACHABLE_MS = 30_000

const recovering = (r: Recovery | undefined): r is Recovery =>
  r !== undefined && r.phase !== 'Done' && r.phase !== 'Refused'

export const continueRecovery = (v: View): Decision | null => {
  const r = v.status.recovery
  return recovering(r) ? advance(v, r) : null
}

/**
 * Starts a recovery if the annotation is set. This runs after the checks that start pods, because any pod may
 * hold the best log.
 */
export const startRecovery = (v: View): Decision | null => {
  const annotation = v.observed.resource.metadata.annotations?.[ANNOTATIONS.recover]
  if (annotation === undefined || v.clusterID === null) return null
  return begin(v, annotation)
}

const begin = (v: View, annotation: string): Decision | null => {
  if (v.leader !== null)
    return {
      step: { kind: 'clear-recover', value: annotation },
      reason: 'RecoverNotNeeded',
      message: `${v.leader.pod} is the leader, so no recovery is needed: removing the annotation ${ANNOTATIONS.recover}`,
    }
  const known = knownVoters(v)
  if (known > 0 && reachedVoters(v) >= majority(known)) return null
  if (annotation !== `${v.clusterID} ${RECOVER_CONFIRMATION}`)
    return rejected(
      v,
      annotation,
      `the annotation ${ANNOTATIONS.recover} must be exactly "${v.clusterID} ${RECOVER_CONFIRMATION}"`,
    )
  // A ready replica had a leader within the last seconds, even if the operator cannot reach that leader.
  if (readyPods(v) > 0)
    return wait(
      'ControlAPIUnreachable',
      'not recovering: a replica is ready, so the cluster still has quorum',
    )
  const tooEarly = [...v.silentSince.values()].some((since) => v.nowMs - since < UNREACHABLE_MS)
  if (tooEarly)
    return wait(
      'Recovering',
      `waiting until replicas have been unreachable for ${UNREACHABLE_MS / 1000} seconds before treating them as lost`,
      2000,
    )
  const survivor = survivorOf(v)
  if (survivor === null)
    return rejected(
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
  return record(
    {
      phase: 'Stopping',
      accepted: annotation,
      survivor,
      size: v.observed.statefulSet?.size ?? survivor + 1,
      message: '',
    },
    `recovering from ${podOf(v, survivor)}, which has the most up-to-date log; stopping all replicas first`,
  )
}

/** Chooses the survivor: highest commit index, then highest term, then longest log. */
const survivorOf = (v: View): number | null => {
  const candidates = [...v.reports].filter(
    ([, r]) => r.clusterID === v.clusterID && r.removed === '' && r.bootstrapPendingReason === '',
  )
  candidates.sort(
    ([i, a], [j, b]) =>
      b.commitIndex - a.commitIndex || b.term - a.term || b.lastIndex - a.lastIndex || i - j,
  )
  return candidates[0]?.[0] ?? null
}

const rejected = (v: View, accepted: string, message: string): Decision => {
  const size = v.observed.statefulSet?.size ?? 0
  return { ...wait('RecoverRefused', message), recovery: { phase: 'Refused', accepted, size, message } }
}

const record = (r: Recovery, message: string): Decision => ({
  step: { kind: 'record-recovery', phase: r.phase },
  reason: 'Recovering',
  message,
  recovery: { ...r, message },
})

const advance = (v: View, r: Recovery): Decision => {
  const survivor = r.survivor ?? 0
  switch (r.phase) {
    case 'Stopping':
      return stopping(v, r, survivor)
    case 'Rewriting':
      return rewriting(v, r, survivor)
    case 'Wiping':
      return wiping(v, r, survivor)
    case 'Starting':
      return starting(v, r)
    default:
      throw new Error(`cannot continue a recovery in phase ${r.phase}`)
  }
}

const stopping = (v: View, r: Recovery, survivor: number): Decision => {
  if ((v.observed.statefulSet?.replicas ?? 0) > 0)
    return { step: resize(v, 0, 'recover'), reason: 'Recovering', message: 'stopping all replicas' }
  // Never force-delete the survivor's pod, because its process could keep writing. The user has accepted the
  // loss of the others.
  const stuck = [...v.pods.values()].find(
    (p) => p.deleting && p.ordinal !== survivor && !v.reports.has(p.ordinal),
  )
  if (stuck !== undefined)
    return {
      step: { kind: 'delete-pod', pod: stuck.name, uid: stuck.uid, force: true, why: 'recover' },
      reason: 'Recovering',
      message: `force-deleting the unreachable pod ${stuck.name}`,
    }
  if (v.pods.size > 0)
    return wait('Recovering', `waiting for ${plural(v.pods.size, 'replica')} to stop`, 1000)
  return record(
    { ...r, phase: 'Rewriting' },
    `all replicas have stopped; converting ${podOf(v, survivor)} to a single-member cluster`,
  )
}

const rewriting = (v: View, r: Recovery, survivor: number): Decision => {
  const job = v.observed.jobs.find((j) => j.purpose === 'recover')
  if (job === undefined)
    return {
      step: { kind: 'run-job', purpose: 'recover', ordinal: survivor },
      reason: 'Recovering',
      message: `running skep ctl recover --force on the volume of ${podOf(v, survivor)}`,
    }
  if (job.state === 'failed')
    return wait(
      'RecoverFailed',
      `${job.message}; delete Job ${job.name} to retry. No volume has been deleted`,
    )
  if (job.state === 'running') return wait('Recovering', `Job ${job.name} is running`, 1000)
  return record(
    { ...r, phase: 'Wiping' },
    'the surviving replica is now a single-member cluster; deleting the other volumes',
  )
}

const wiping = (v: View, r: Recovery, survivor: number): Decision => {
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
    return wait('Recovering', 'waiting for the volumes of discarded members to be deleted', 1000)
  return record(
    { ...r, phase: 'Starting' },
    'restarting all replicas; those with empty volumes join as new members',
  )
}

const starting = (v: View, r: Recovery): Decision => {
  if ((v.observed.statefulSet?.replicas ?? 0) === 0)
    return {
      step: resize(v, r.size, 'recover'),
      reason: 'Recovering',
      message: `starting ${plural(r.size, 'replica')}`,
    }
  // Replace pods that cannot start, in case the template has been fixed since.
  if (v.leader === null)
    return (
      cannotStart(v) ?? wait('Recovering', 'waiting for the surviving replica to become the leader', 1000)
    )
  const annotation = v.observed.resource.metadata.annotations?.[ANNOTATIONS.recover]
  if (annotation !== undefined)
    return {
      step: { kind: 'clear-recover', value: annotation },
      reason: 'Recovering',
      message: `${v.leader.pod} is the leader and recovery is complete: removing the annotation ${ANNOTATIONS.recover}`,
    }
  return record({ ...r, phase: 'Done' }, `recovered from ${podOf(v, r.survivor ?? 0)}`)
}
