// Reconciles a TrackerBackup: its claim, its Job or CronJob, and its status. The snapshot itself is taken by
// operator/jobs/backup.ts in the Job's pod. Deleting a TrackerBackup does not delete its files.

import { ApiError, HTTP_CONFLICT, type KubeObject, type KubernetesApi } from '../api/clients.ts'
import { withDefaultImage, withSpecDefaults } from '../api/defaults.ts'
import { BACKUP_NAME_LABEL, standardLabels } from '../api/labels.ts'
import { type ConditionState, conditionState, type TrackerBackup, type TrackerCluster } from '../api/types.ts'
import {
  backupLocationOf,
  buildBackupJobOrCronJob,
  buildBackupVolumeClaim,
  buildClusterBackup,
} from '../resources/backup.ts'
import { hashOf } from '../resources/drift.ts'
import { withUserMetadata } from '../resources/metadata.ts'
import { withHashAnnotation } from '../resources/objects.ts'
import { backupRunsOf, backupStatusOf, isHibernated } from './backup-status.ts'
import { clusterState, type ReconcileContext } from './context.ts'
import { controlApiAddressesOf } from './observe.ts'
import { isJobWithoutPod, neverBoundStateOf, toObservedStatefulSet } from './observe-objects.ts'
import { recordFailure } from './reconcile.ts'
import { recordChangeOfReason, writeStatusIfChanged } from './status.ts'

const REQUEUE_WHILE_JOB_RUNS_MS = 10_000
const REQUEUE_WHEN_IDLE_MS = 60_000

/** Reconciles one TrackerBackup. Returns the requeue delay in milliseconds, or null if it was deleted. */
export async function reconcileBackup(
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<number | null> {
  const backup = context.api.getCached('TrackerBackup', namespace, name)
  if (backup === null || backup.metadata.deletionTimestamp !== undefined) return null
  const cluster = context.api.getCached('TrackerCluster', namespace, backup.spec.clusterName)
  let obstacle: ConditionState | null = null
  try {
    if (cluster !== null)
      await applyBackupClaimAndJob(context, backup, withDefaultImage(cluster, context.defaultImage))
  } catch (error) {
    if (!(error instanceof ApiError) || error.code === HTTP_CONFLICT) throw error
    obstacle = conditionState('False', 'ApplyFailed', error.message)
  }
  obstacle ??= await findCreationFailure(context.api, backup)
  const runs = backupRunsOf(context, backup)
  const status = backupStatusOf(backup, cluster, runs, obstacle, context.nowMs())
  await recordChangeOfReason(context, backup, status.conditions[0]!)
  await writeStatusIfChanged(context, backup, status)
  if (cluster !== null) await reportToReplicas(context, backup, cluster, status.conditions[0]!)
  return runs.some((r) => r.state === 'running') ? REQUEUE_WHILE_JOB_RUNS_MS : REQUEUE_WHEN_IDLE_MS
}

/** Degrades the cluster's health while a schedule fails, so that `skep ctl` and the web UI show that too. */
async function reportToReplicas(
  context: ReconcileContext,
  { metadata, spec, status }: TrackerBackup,
  cluster: TrackerCluster,
  ready: ConditionState,
): Promise<void> {
  const wasFailing = status?.conditions?.[0]?.status === 'False'
  if (ready.status !== 'False' && !wasFailing) return
  // A failed one-time or suspended backup would degrade it until someone deletes the resource.
  const isFailing = ready.status === 'False' && spec.schedule !== undefined && spec.suspend !== true
  await Promise.all(
    controlApiAddressesOf(context, cluster).map((at) =>
      context.replicaControl.reportBackup(
        at,
        `TrackerBackup ${metadata.name}`,
        isFailing ? ready.message : '',
      ),
    ),
  )
}

/**
 * Creates, updates or deletes the TrackerBackup for a cluster's `spec.backup`. A failure, such as a user's
 * TrackerBackup with that name, is thrown and also recorded as an event of the cluster.
 */
export async function syncClusterBackup(
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<void> {
  const cluster = context.api.getCached('TrackerCluster', namespace, name)
  if (cluster === null || cluster.spec.paused || cluster.metadata.deletionTimestamp !== undefined) return
  await applyClusterBackup(context, cluster).catch(async (error: unknown) => {
    await recordFailure(context, cluster, 'BackupNotScheduled', error)
    throw error
  })
}

async function applyClusterBackup(context: ReconcileContext, cluster: TrackerCluster): Promise<void> {
  const { api } = context
  const { namespace, name } = cluster.metadata
  const backup = buildClusterBackup(cluster)
  // The cache may lack a TrackerBackup that the user has just created.
  const existing =
    api.getCached('TrackerBackup', namespace, name) ??
    (backup && (await api.getFromServer('TrackerBackup', namespace, name)))
  // Labels identify it, because it has no owner reference after the cluster was replaced or restored.
  const isOwn = Object.entries(standardLabels(name, 'backup')).every(
    ([key, value]) => existing?.metadata.labels?.[key] === value,
  )
  if (backup === null) {
    // That of an earlier cluster stays, because `spec.restoreFrom` may name it.
    if (isOwn && existing?.metadata.ownerReferences?.some(({ uid }) => uid === cluster.metadata.uid))
      await api.delete('TrackerBackup', namespace, name, { uid: existing.metadata.uid })
    return
  }
  if (existing !== null && !isOwn)
    throw new Error(
      `cannot apply spec.backup: a TrackerBackup named ${name} already exists; delete it, which keeps its files`,
    )
  const desired = withHashAnnotation(withUserMetadata(backup, cluster.spec))
  const { admitted } = clusterState(context, cluster)
  if (existing === null || admitted.hasDrifted(desired, existing))
    admitted.record(desired, await api.serverSideApply(desired))
}

/** Returns the condition for a volume, a pod or a scheduled Job that cannot be created, or null. */
async function findCreationFailure(
  api: KubernetesApi,
  backup: TrackerBackup,
): Promise<ConditionState | null> {
  const { namespace, name } = backup.metadata
  const { claimName } = backupLocationOf(backup)
  const claim = claimName ? api.getCached('PersistentVolumeClaim', namespace, claimName) : null
  for (const object of [
    ...(claim?.status?.phase === 'Pending' ? [claim] : []),
    ...jobsWithoutPodOf(api, backup),
    ...api.listCached('CronJob', namespace, { [BACKUP_NAME_LABEL]: name }),
  ]) {
    const error = await api.readCreationError(object)
    if (error !== '') return conditionState('False', 'PodCreationFailed', error)
  }
  return null
}

function jobsWithoutPodOf(api: KubernetesApi, { metadata }: TrackerBackup): KubeObject[] {
  return api
    .listCached('Job', metadata.namespace, { [BACKUP_NAME_LABEL]: metadata.name })
    .filter(isJobWithoutPod)
}

async function applyBackupClaimAndJob(
  context: ReconcileContext,
  backup: TrackerBackup,
  cluster: TrackerCluster,
): Promise<void> {
  const { namespace } = backup.metadata
  const { api, operatorVersion } = context
  const { admitted } = clusterState(context, cluster)
  const volume = buildBackupVolumeClaim(backup)
  if (volume !== null) await applyBackupClaim(api, withUserMetadata(volume, cluster.spec))
  // Create no backup Job before the cluster has bootstrapped, because the Job would fail.
  if (cluster.status?.clusterID === undefined) return
  const s = withSpecDefaults(cluster.spec, operatorVersion)
  const cachedSet = api.getCached('StatefulSet', cluster.metadata.namespace, cluster.metadata.name)
  const set = cachedSet && toObservedStatefulSet(cachedSet)
  const size = set?.replicasWhenNotHibernated ?? 1
  // Take the TLS mode from the StatefulSet, not from the spec: if TLS is requested but not yet rolled out,
  // the backup would wait for a missing certificate.
  const plain = set === null || set.clientTlsMode === 'off'
  const effective = plain ? { ...s, tls: { ...s.tls, mode: 'off' as const } } : s
  const source = isHibernated(cluster) ? { ...backup, spec: { ...backup.spec, suspend: true } } : backup
  const run = withHashAnnotation(withUserMetadata(buildBackupJobOrCronJob(source, effective, size), s))
  const kind = run.kind as 'Job' | 'CronJob'
  const existing = api.getCached(kind, namespace, run.metadata.name)
  const isRestarting = cluster.status.conditions?.some((c) => c.type === 'Ready' && c.reason === 'Restarting')
  const mayStart = !isHibernated(cluster) && !isRestarting
  // Jobs are immutable, so only a CronJob is updated. People and cleaners delete finished Jobs, and a second
  // run could replace the backup with one of a later state.
  const needsApply =
    kind === 'CronJob'
      ? existing === null || admitted.hasDrifted(run, existing)
      : existing === null && backup.status?.lastSuccess === undefined && mayStart
  if (needsApply) admitted.record(run, await api.serverSideApply(run))
  // A Job whose pod is refused keeps its old template, and would block the corrected one until its deadline.
  if (existing !== null && hashOf(existing) !== hashOf(run))
    for (const job of jobsWithoutPodOf(api, backup))
      if ((await api.readCreationError(job)) !== '')
        await api.delete('Job', namespace, job.metadata.name, { uid: job.metadata.uid })
  const other = kind === 'Job' ? 'CronJob' : 'Job'
  // If spec.schedule was added or removed, delete the Job or CronJob that is no longer needed.
  if (api.getCached(other, namespace, run.metadata.name) !== null)
    await api.delete(other, namespace, run.metadata.name, {})
}

/** Creates the claim. One that requests other storage and was never bound is deleted first. */
async function applyBackupClaim(api: KubernetesApi, desired: KubeObject): Promise<void> {
  const { name, namespace } = desired.metadata
  // The cache lacks a claim that the user created.
  const existing =
    api.getCached('PersistentVolumeClaim', namespace!, name) ??
    (await api.getFromServer('PersistentVolumeClaim', namespace!, name))
  if (existing === null) return void (await api.serverSideApply(desired))
  const unbound = neverBoundStateOf(existing)
  // The deletion fails if the claim was bound after it was observed.
  if (unbound && unbound.storage !== neverBoundStateOf(desired)!.storage)
    await api.delete('PersistentVolumeClaim', namespace!, name, { resourceVersion: unbound.resourceVersion })
}
