// Builds the objects for a TrackerBackup: a claim for the files (unless the spec names one), and a Job or,
// with a schedule, a CronJob. The Job downloads the swarm table from a replica's control API and prunes old
// files after a successful backup. The claim has no owner reference, so backups outlive both the cluster and
// the TrackerBackup.

import type { KubeObject } from '../api/clients.ts'
import type { ResolvedSpec } from '../api/defaults.ts'
import { BACKUP_LABEL, ownedBy, standardLabels } from '../api/labels.ts'
import { CONTROL_PORT, podName, replicasServiceName, serviceAccountName } from '../api/names.ts'
import { applyDefaults } from '../api/schema.ts'
import { BACKUP_SPEC, type TrackerBackup, type TrackerCluster } from '../api/types.ts'
import { PUBLIC_CERTIFICATE, publicCertificate } from './certificates.ts'
import { KEY_FOLDER } from './config.ts'
import { BACKUP_FOLDER, jobPod, networkKeySourceOf } from './jobs.ts'

/** Time limit for a backup Job. */
const DEADLINE_SECONDS = 3600

export const backupClaimName = ({ metadata, spec }: TrackerBackup): string =>
  spec.storage?.claimName ?? `${metadata.name}-backup`

const backupLabels = ({ metadata, spec }: TrackerBackup): Record<string, string> => ({
  ...standardLabels(spec.clusterName, 'backup'),
  [BACKUP_LABEL]: metadata.name,
})

/** Returns the PersistentVolumeClaim for the backup files, or null if the spec names an existing one. */
export const backupVolume = (backup: TrackerBackup): KubeObject | null => {
  const { storage } = applyDefaults(BACKUP_SPEC, backup.spec)
  if (storage.claimName !== undefined) return null
  return {
    apiVersion: 'v1',
    kind: 'PersistentVolumeClaim',
    metadata: {
      name: backupClaimName(backup),
      namespace: backup.metadata.namespace,
      labels: backupLabels(backup),
    },
    spec: {
      accessModes: ['ReadWriteOnce'],
      ...(storage.className === undefined ? {} : { storageClassName: storage.className }),
      resources: { requests: { storage: storage.size } },
    },
  }
}

/** Returns the backup Job or CronJob. It tries the `size` replicas in turn until one returns a snapshot. */
export const backupJobOrCronJob = (
  backup: TrackerBackup,
  cluster: TrackerCluster,
  s: ResolvedSpec,
  size: number,
): KubeObject => {
  const { name, namespace } = backup.metadata
  const metadata = {
    name: `${name}-backup`,
    namespace,
    labels: backupLabels(backup),
    ownerReferences: ownedBy(backup),
  }
  const job = {
    backoffLimit: 2,
    activeDeadlineSeconds: DEADLINE_SECONDS,
    template: {
      metadata: { labels: backupLabels(backup) },
      spec: jobPod(s, {
        args: backupArgsOf(backup, s, size),
        serviceAccount: s.pod.serviceAccountName ?? serviceAccountName(cluster.metadata.name),
        claims: [{ name: 'backup', claim: backupClaimName(backup), path: BACKUP_FOLDER }],
        secret: networkKeySourceOf(cluster.metadata.name, s),
        certificate: publicCertificate(cluster.metadata.name, s),
      }),
    },
  }
  if (backup.spec.schedule === undefined) return { apiVersion: 'batch/v1', kind: 'Job', metadata, spec: job }
  return {
    apiVersion: 'batch/v1',
    kind: 'CronJob',
    metadata,
    spec: {
      schedule: backup.spec.schedule,
      timeZone: 'Etc/UTC',
      suspend: applyDefaults(BACKUP_SPEC, backup.spec).suspend,
      // Concurrent runs would write to the same volume and produce redundant snapshots.
      concurrencyPolicy: 'Forbid',
      startingDeadlineSeconds: 600,
      successfulJobsHistoryLimit: 2,
      failedJobsHistoryLimit: 2,
      jobTemplate: { metadata: { labels: backupLabels(backup) }, spec: job },
    },
  }
}

const backupArgsOf = (backup: TrackerBackup, s: ResolvedSpec, size: number): readonly string[] => {
  const { clusterName: cluster, keep } = applyDefaults(BACKUP_SPEC, backup.spec)
  const { namespace } = backup.metadata
  const hosts = Array.from(
    { length: Math.max(1, size) },
    // Try the highest ordinal first. The lowest is usually the leader, which is the busiest replica.
    (_, i) => `${podName(cluster, size - 1 - i)}.${replicasServiceName(cluster)}.${namespace}.svc`,
  )
  return [
    'operator',
    'backup-run',
    '--folder',
    BACKUP_FOLDER,
    '--keep',
    String(keep),
    '--cluster',
    cluster,
    '--control-port',
    String(CONTROL_PORT),
    '--network-key-file',
    `${KEY_FOLDER}/network.key`,
    // Pin the server certificate itself, because it may only list the names that external clients use.
    ...(s.tls.mode === 'off' ? [] : ['--ca', PUBLIC_CERTIFICATE]),
    ...hosts.flatMap((host) => ['--replica', host]),
  ]
}
