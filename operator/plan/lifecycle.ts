// Planner checks for the cluster lifecycle: deletion, owned objects, bootstrap, hibernation and volumes. They
// never modify a cluster whose ID differs from the recorded one, and never bootstrap a cluster where one may
// already exist.

import { FINALIZER } from '../api/labels.ts'
import { ordinalOf } from '../api/names.ts'
import { parseByteQuantity } from '../api/units.ts'
import { formatFieldErrors, validate } from '../api/validate.ts'
import { clusterIdOf } from './decisions.ts'
import { type Decision, type PlannerView, plural, podNameAt, resizeStep, waitDecision } from './view.ts'

/** A finalizer is needed only if volumes must be purged or deleted with the cluster. */
const needsFinalizer = (v: PlannerView): boolean =>
  v.spec.purgeOnDelete || v.spec.storage.retention === 'Delete'

export const handleDeletion = (v: PlannerView): Decision | null => {
  const { metadata } = v.observed.resource
  if (metadata.deletionTimestamp === undefined) return null
  if (!(metadata.finalizers ?? []).includes(FINALIZER))
    return waitDecision(
      'Deleting',
      'the cluster is being deleted; Kubernetes removes its objects, and its volumes are retained',
    )
  const { statefulSet } = v.observed
  if (statefulSet !== null && statefulSet.replicas > 0)
    return {
      step: resizeStep(v, 0, 'delete'),
      reason: 'Deleting',
      message: 'stopping all replicas before purging or deleting their volumes',
    }
  if (v.pods.size > 0)
    return waitDecision(
      'Deleting',
      `waiting for ${plural(v.pods.size, 'replica')} to stop before purging or deleting volumes`,
    )
  return purgeVolumes(v) ?? deleteClaims(v) ?? deletionFinishedDecision()
}

/** Runs a purge Job for each volume. Returns null when all have succeeded. */
const purgeVolumes = (v: PlannerView): Decision | null => {
  if (!v.spec.purgeOnDelete) return null
  // A terminating claim was already purged, and its Job was deleted with it.
  const left = [...v.claims.values()].filter((c) => !c.deleting).map((c) => c.ordinal)
  for (const ordinal of left.sort((a, b) => a - b)) {
    const job = v.observed.jobs.find((j) => j.purpose === 'purge' && j.ordinal === ordinal)
    if (job === undefined)
      return {
        step: { kind: 'run-job', purpose: 'purge', ordinal },
        reason: 'Purging',
        message: `purging the volume of ${podNameAt(v, ordinal)}`,
      }
    if (job.state === 'failed')
      return waitDecision(
        'PurgeFailed',
        `failed to purge the volume of ${podNameAt(v, ordinal)} (${job.message}): delete Job ${job.name} to retry, or set spec.purgeOnDelete to false`,
      )
    if (job.state === 'running')
      return waitDecision('Purging', `waiting for the volume of ${podNameAt(v, ordinal)} to be purged`)
  }
  return null
}

const deleteClaims = (v: PlannerView): Decision | null => {
  if (v.spec.storage.retention !== 'Delete') return null
  const claim = [...v.claims.values()].find((c) => !c.deleting)
  if (claim !== undefined)
    return {
      step: { kind: 'delete-claim', claim: claim.name, uid: claim.uid },
      reason: 'Deleting',
      message: `deleting the volume of ${podNameAt(v, claim.ordinal)} because spec.storage.retention is Delete`,
    }
  return v.claims.size > 0 ? waitDecision('Deleting', 'waiting for volumes to be deleted') : null
}

const deletionFinishedDecision = (): Decision => ({
  step: { kind: 'remove-finalizer' },
  reason: 'Deleted',
  message: 'cleanup is complete',
})

export const rejectInvalidSpec = (v: PlannerView): Decision | null => {
  const errors = validate(v.observed.resource)
  if (errors.length === 0) return null
  return waitDecision(
    'InvalidSpec',
    `reconciliation is suspended until the spec is fixed: ${formatFieldErrors(errors)}`,
  )
}

export const waitWhilePaused = (v: PlannerView): Decision | null =>
  v.spec.paused ? waitDecision('Paused', 'spec.paused is set: the operator only updates the status') : null

export const waitForFreshCache = (v: PlannerView): Decision | null =>
  v.observed.staleCacheReason === null
    ? null
    : waitDecision('StaleCache', `waiting for the cache to catch up: ${v.observed.staleCacheReason}`, 200)

export const syncFinalizer = (v: PlannerView): Decision | null => {
  const has = (v.observed.resource.metadata.finalizers ?? []).includes(FINALIZER)
  if (needsFinalizer(v) === has) return null
  return has
    ? {
        step: { kind: 'remove-finalizer' },
        reason: 'RemovingFinalizer',
        message: 'removing the finalizer, because volumes are retained when the cluster is deleted',
      }
    : {
        step: { kind: 'add-finalizer' },
        reason: 'AddingFinalizer',
        message: 'adding a finalizer, so that volumes are purged or deleted when the cluster is deleted',
      }
}

export const applyDriftedObjects = (v: PlannerView): Decision | null => {
  const { decisions, observed } = v
  const objects = observed.drift.filter((d) => d.kind !== 'StatefulSet' || decisions.startPods)
  if (objects.length === 0) return null
  const absent = objects.every((o) => o.absent)
  return {
    step: { kind: 'apply', objects: objects.map(({ kind, name }) => ({ kind, name })), decisions },
    reason: absent ? 'Creating' : 'Applying',
    message: `${absent ? 'creating' : 'updating'} ${objects.map((o) => `${o.kind} ${o.name}`).join(', ')}`,
  }
}

/**
 * Halts the planner if a replica reports a different cluster ID, because any step could destroy one of the
 * two clusters.
 */
export const detectForeignCluster = (v: PlannerView): Decision | null => {
  if (v.clusterID === null) return null
  for (const [ordinal, r] of v.reportsByOrdinal)
    if (r.clusterID !== '' && r.clusterID !== v.clusterID)
      return waitDecision(
        'ForeignCluster',
        `${podNameAt(v, ordinal)} belongs to cluster ${r.clusterID}, not ${v.clusterID}: reconciliation is suspended. If its data is not ` +
          'needed, delete its PersistentVolumeClaim and the pod, and it rejoins with an empty volume',
      )
  return null
}

export const planBootstrap = (v: PlannerView): Decision | null => {
  if (v.clusterID !== null) return null
  const id = clusterIdOf(v.observed)
  if (id !== null)
    return {
      step: { kind: 'record-bootstrap', clusterID: id },
      reason: 'Bootstrapped',
      message: `cluster ${id} has bootstrapped; replicas can now only join it`,
    }
  const restoring = planRestore(v)
  if (restoring !== null) return restoring
  const pendingReason = [...v.reportsByOrdinal.values()].find(
    (r) => r.bootstrapPendingReason !== '',
  )?.bootstrapPendingReason
  if (v.decisions.bootstrap === 'join' && v.spec.restoreFrom === undefined)
    return waitDecision(
      'WaitingForExistingCluster',
      `found existing volumes (${[...v.claims.values()].map((c) => c.name).join(', ')}), so no new cluster is bootstrapped: ` +
        `waiting for the cluster stored on them to start${pendingReason === undefined ? '' : ` (${pendingReason})`}. If they hold no cluster, delete them and this resource`,
    )
  return waitDecision('Starting', podStartProblem(v, 0) ?? 'the first replica is starting', 500)
}

/** Returns why a pod cannot start, or null if it is running or starting normally. */
export const podStartProblem = (v: PlannerView, ordinal: number): string | null => {
  const pod = v.pods.get(ordinal)
  if (pod === undefined || pod.waitingReason === '') return null
  const message = pod.waitingMessage === undefined ? '' : `: ${pod.waitingMessage}`
  const code = pod.exitCode === null ? '' : ` (exit code ${pod.exitCode})`
  return `${pod.name} is not running: ${pod.waitingReason}${code}${message}`
}

const planRestore = (v: PlannerView): Decision | null => {
  if (v.spec.restoreFrom === undefined || v.decisions.startPods) return null
  const job = v.observed.jobs.find((j) => j.purpose === 'restore')
  if (job === undefined)
    return {
      step: { kind: 'run-job', purpose: 'restore', ordinal: 0 },
      reason: 'Restoring',
      message: "restoring the backup to the first replica's volume",
    }
  if (job.state === 'failed')
    return waitDecision(
      'RestoreFailed',
      `failed to restore the backup (${job.message}): fix spec.restoreFrom or the backup that it refers to, then delete Job ${job.name}`,
    )
  return waitDecision('Restoring', "waiting for the backup to be restored to the first replica's volume")
}

export const planHibernation = (v: PlannerView): Decision | null => {
  const { statefulSet } = v.observed
  if (statefulSet === null) return null
  if (!v.spec.hibernated) return resumeFromHibernation(v, statefulSet.replicas, statefulSet.size)
  if (statefulSet.replicas > 0)
    return {
      step: resizeStep(v, 0, 'hibernate'),
      reason: 'Hibernating',
      message: `stopping ${plural(statefulSet.replicas, 'replica')}; volumes are retained`,
    }
  if (v.pods.size > 0)
    return waitDecision('Hibernating', `waiting for ${plural(v.pods.size, 'replica')} to stop`)
  return waitDecision(
    'Hibernated',
    `the cluster is hibernated: spec.hibernated is set, ${plural(v.claims.size, 'volume')} retained`,
    60_000,
  )
}

/**
 * Restores the StatefulSet's size after hibernation. This also undoes an external scale-down, which would not
 * have removed the Raft members.
 */
const resumeFromHibernation = (v: PlannerView, replicas: number, size: number): Decision | null => {
  if (replicas >= size) return null
  const before =
    replicas === 0 ? 'is resuming from hibernation' : `was scaled down to ${replicas} outside the operator`
  return {
    step: resizeStep(v, size, 'wake'),
    reason: 'Resuming',
    message: `the cluster ${before}: starting ${plural(size, 'replica')} at once to restore quorum`,
  }
}

/** Deletes the volume claims of replicas removed by a scale-down, if spec.storage.retention is Delete. */
export const deleteLeftoverClaims = (v: PlannerView): Decision | null => {
  const { statefulSet } = v.observed
  if (statefulSet === null || v.leader === null || v.spec.storage.retention !== 'Delete') return null
  const claim = [...v.claims.values()].find(
    (c) =>
      c.ordinal >= Math.max(statefulSet.replicas, statefulSet.size) && !c.deleting && !v.pods.has(c.ordinal),
  )
  if (claim === undefined || v.members.some((m) => ordinalOf(v.name, m.name) === claim.ordinal)) return null
  return {
    step: { kind: 'delete-claim', claim: claim.name, uid: claim.uid },
    reason: 'ScalingDown',
    message: `deleting the volume of ${podNameAt(v, claim.ordinal)}, which left the cluster, because spec.storage.retention is Delete`,
  }
}

/**
 * Expands claims that are smaller than `spec.storage.size`. The CRD schema rejects a decrease. Claims that no
 * replica uses are left unchanged.
 */
export const expandClaims = (v: PlannerView): Decision | null => {
  const { statefulSet } = v.observed
  const { size } = v.spec.storage
  const bytes = parseByteQuantity(size) ?? 0
  if (statefulSet === null || v.leader === null) return null
  const claim = [...v.claims.values()].find(
    (c) =>
      c.ordinal < statefulSet.size &&
      c.phase === 'Bound' &&
      !c.deleting &&
      c.requestedBytes > 0 &&
      c.requestedBytes < bytes,
  )
  if (claim === undefined) return null
  return {
    step: { kind: 'grow-claim', claim: claim.name, uid: claim.uid, size },
    reason: 'ExpandingVolumes',
    message: `expanding ${claim.name} to ${size} to match spec.storage.size`,
  }
}
