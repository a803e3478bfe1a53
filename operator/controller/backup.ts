// Reconciles a TrackerBackup: its claim, its Job or CronJob, and its status. The snapshot itself is taken by
// operator/jobs/backup.ts in the Job's pod. Deleting a TrackerBackup does not delete its files.

import * as v from 'valibot'
import type { KubeObject, KubernetesApi, ObjectOfKind } from '../api/clients.ts'
import { withDefaultImage, withSpecDefaults } from '../api/defaults.ts'
import { BACKUP_NAME_LABEL } from '../api/labels.ts'
import {
  type Condition,
  conditionState,
  nextCondition,
  type TrackerBackup,
  type TrackerCluster,
} from '../api/types.ts'
import { backupClaimName, buildBackupJobOrCronJob, buildBackupVolumeClaim } from '../resources/backup.ts'
import { firstDriftedFieldPath } from '../resources/drift.ts'
import { withHashAnnotation } from '../resources/objects.ts'
import type { ReconcileContext } from './context.ts'
import { isJobWithoutPod, neverBoundStateOf, toObservedStatefulSet } from './observe-objects.ts'
import { recordChangeOfReason, writeStatusIfChanged } from './status.ts'

const REQUEUE_WHILE_JOB_RUNS_MS = 10_000
const REQUEUE_WHEN_IDLE_MS = 60_000

/** The termination message of a successful backup Job. */
const backupResultSchema = v.fallback(
  v.pipe(v.string(), v.parseJson(), v.partial(v.object({ file: v.string(), bytes: v.number() }))),
  {},
)

/** Reconciles one TrackerBackup. Returns the requeue delay in milliseconds, or null if it was deleted. */
export async function reconcileBackup(
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<number | null> {
  const backup = context.api.getCached('TrackerBackup', namespace, name)
  if (backup === null || backup.metadata.deletionTimestamp !== undefined) return null
  const cluster = context.api.getCached('TrackerCluster', namespace, backup.spec.clusterName)
  if (cluster !== null)
    await applyBackupClaimAndJob(context, backup, withDefaultImage(cluster, context.defaultImage))
  const runs = backupRunsOf(context, backup)
  const claim = context.api.getCached('PersistentVolumeClaim', namespace, backupClaimName(backup))
  const blocked =
    claim?.status?.phase === 'Pending'
      ? claim
      : context.api.listCached('Job', namespace, { [BACKUP_NAME_LABEL]: name }).find(isJobWithoutPod)
  const creationError = blocked === undefined ? '' : await context.api.readCreationError(blocked)
  const status = backupStatusOf(context, backup, cluster === null, runs, creationError)
  await recordChangeOfReason(context, backup, status.conditions[0]!)
  await writeStatusIfChanged(context, backup, status)
  return runs.some((r) => r.state === 'running') ? REQUEUE_WHILE_JOB_RUNS_MS : REQUEUE_WHEN_IDLE_MS
}

async function applyBackupClaimAndJob(
  { api, operatorVersion }: ReconcileContext,
  backup: TrackerBackup,
  cluster: TrackerCluster,
): Promise<void> {
  const { namespace } = backup.metadata
  const volume = buildBackupVolumeClaim(backup)
  if (volume !== null) await applyBackupClaim(api, volume)
  // Create no backup Job before the cluster has bootstrapped, because the Job would fail.
  if (cluster.status?.clusterID === undefined) return
  const size = cluster.status.replicas ?? 1
  const s = withSpecDefaults(cluster.spec, operatorVersion)
  const set = api.getCached('StatefulSet', cluster.metadata.namespace, cluster.metadata.name)
  // Take the TLS mode from the StatefulSet, not from the spec: if TLS is requested but not yet rolled out,
  // the backup would wait for a missing certificate.
  const plain = set === null || toObservedStatefulSet(set).clientTlsMode === 'off'
  const effective = plain ? { ...s, tls: { ...s.tls, mode: 'off' as const } } : s
  const run = withHashAnnotation(buildBackupJobOrCronJob(backup, effective, size))
  const kind = run.kind as 'Job' | 'CronJob'
  const existing = api.getCached(kind, namespace, run.metadata.name)
  // Jobs are immutable, so only a CronJob is updated.
  if (existing === null || (kind === 'CronJob' && firstDriftedFieldPath(run, existing) !== null))
    await api.serverSideApply(run)
  const other = kind === 'Job' ? 'CronJob' : 'Job'
  // If spec.schedule was added or removed, delete the Job or CronJob that is no longer needed.
  if (api.getCached(other, namespace, run.metadata.name) !== null)
    await api.delete(other, namespace, run.metadata.name, {})
}

/** Creates the claim. One that requests other storage and was never bound is deleted first. */
async function applyBackupClaim(api: KubernetesApi, desired: KubeObject): Promise<void> {
  const { name, namespace } = desired.metadata
  const existing = api.getCached('PersistentVolumeClaim', namespace!, name)
  if (existing === null) return void (await api.serverSideApply(desired))
  const unbound = neverBoundStateOf(existing)
  // The deletion fails if the claim was bound after it was observed.
  if (unbound && unbound.storage !== neverBoundStateOf(desired)!.storage)
    await api.delete('PersistentVolumeClaim', namespace!, name, { resourceVersion: unbound.resourceVersion })
}

type BackupJobRun = {
  readonly state: 'running' | 'succeeded' | 'failed'
  /** When the Job ended or, if it is still running, when it was created (RFC 3339). */
  readonly timestamp: string
  readonly message: string
  readonly file?: string | undefined
  readonly bytes?: number | undefined
}

/** Returns the state of each Job of the TrackerBackup, newest first. */
function backupRunsOf({ api }: ReconcileContext, { metadata }: TrackerBackup): BackupJobRun[] {
  const selector = { [BACKUP_NAME_LABEL]: metadata.name }
  const pods = api.listCached('Pod', metadata.namespace, selector)
  const runs = api.listCached('Job', metadata.namespace, selector).map((job): BackupJobRun => {
    const status = job.status ?? {}
    const ended = status.conditions?.find((c) => c.status === 'True' && /^(Complete|Failed)$/.test(c.type))
    const message = latestTerminationMessage(
      pods.filter((p) => p.metadata.labels?.['batch.kubernetes.io/job-name'] === job.metadata.name),
    )
    if (ended === undefined)
      return { state: 'running', timestamp: job.metadata.creationTimestamp ?? '', message }
    const timestamp = status.completionTime ?? ended.lastTransitionTime ?? ''
    if (ended.type === 'Failed')
      return { state: 'failed', timestamp, message: message || (ended.message ?? '') }
    return { state: 'succeeded', timestamp, message, ...v.parse(backupResultSchema, message) }
  })
  return runs.sort((a, b) => (a.timestamp < b.timestamp ? 1 : -1))
}

/** Returns the last line of the termination message of a Job's most recently finished pod. */
function latestTerminationMessage(pods: readonly ObjectOfKind<'Pod'>[]): string {
  const messages = pods.flatMap((pod) => {
    const ended = pod.status?.containerStatuses?.[0]?.state?.terminated
    return ended === undefined
      ? []
      : [{ timestamp: ended.finishedAt ?? '', text: (ended.message ?? '').trim() }]
  })
  return (
    messages
      .sort((a, b) => (a.timestamp < b.timestamp ? 1 : -1))[0]
      ?.text.split('\n')
      .at(-1) ?? ''
  )
}

type BackupStatus = NonNullable<TrackerBackup['status']> & { readonly conditions: readonly Condition[] }

function backupStatusOf(
  context: ReconcileContext,
  backup: TrackerBackup,
  orphan: boolean,
  runs: readonly BackupJobRun[],
  creationError: string,
): BackupStatus {
  const good = runs.find((r) => r.state === 'succeeded')
  const bad = runs.find((r) => r.state === 'failed')
  const before = backup.status ?? {}
  // Finished backup Jobs are eventually deleted, so fall back to the values in the previous status.
  const lastSuccess = good?.timestamp ?? before.lastSuccess
  const lastFile = good?.file ?? before.lastFile
  const lastBytes = good?.bytes ?? before.lastBytes
  // `lastFailure` starts with the time of the failure, so it can be compared with `lastSuccess`.
  const newestFailure = bad === undefined ? before.lastFailure : `${bad.timestamp}: ${bad.message}`
  const lastFailure = (newestFailure ?? '') > (lastSuccess ?? '') ? newestFailure : undefined
  const readyCondition =
    creationError !== ''
      ? conditionState('False', 'PodCreationFailed', creationError)
      : lastFailure !== undefined
        ? conditionState('False', 'Failed', lastFailure.replace(/^\S*: /, ''))
        : lastSuccess !== undefined
          ? conditionState('True', 'Saved', `${lastFile ?? 'a snapshot'} was saved at ${lastSuccess}`)
          : orphan
            ? conditionState('Unknown', 'NoCluster', `TrackerCluster ${backup.spec.clusterName} not found`)
            : conditionState('Unknown', 'Waiting', 'no backup has completed yet')
  return {
    observedGeneration: backup.metadata.generation,
    lastSuccess,
    lastFile,
    lastBytes,
    lastFailure,
    conditions: [nextCondition(backup, 'Ready', readyCondition, context.nowMs())],
  }
}
