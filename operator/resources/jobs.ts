// Builds the Jobs that operate on a stopped replica's volume: restore from a backup, force a single-member
// cluster (recover), and purge. The planner stops the pods before it starts a Job.

import type { KubeObject } from '../api/clients.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import { JOB_PURPOSE_LABEL, ownedObjectMetadata, REPLICA_ORDINAL_LABEL } from '../api/labels.ts'
import {
  jobName,
  networkKeySecretName,
  replicaClaimName,
  replicaDnsNameAndPort,
  replicaPodName,
  serviceAccountName,
} from '../api/names.ts'
import type { JobPurpose } from '../api/observed.ts'
import type { TrackerCluster } from '../api/types.ts'
import type { VolumeAndMount } from './certificates.ts'
import { DATA_MOUNT_PATH, NETWORK_KEY_MOUNT_PATH } from './config.ts'
import { containerSecurityContextOf, imageReferenceOf, podSecurityContextOf, SKEP_COMMAND } from './pod.ts'

/** Mount path of the backup volume. */
export const BACKUP_MOUNT_PATH = '/backup'
/** Time limit for a Job. */
const JOB_DEADLINE_SECONDS = 1800
const MAX_JOB_ATTEMPTS = 3
/** A ResourceQuota rejects containers without requests. These are below any usable limit of a replica. */
const JOB_RESOURCE_REQUESTS = { cpu: '20m', memory: '128Mi' } as const

/** The claim and file to restore from. Without `file`, the newest backup is used. */
export type BackupToRestore = { readonly claimName: string; readonly file?: string }

export const buildReplicaVolumeJob = (
  resource: TrackerCluster,
  s: SpecWithDefaults,
  purpose: JobPurpose,
  ordinal: number,
  source: BackupToRestore | null,
): KubeObject => {
  const { name, namespace } = resource.metadata
  const metadata = ownedObjectMetadata(resource, jobName(name, purpose, ordinal), 'job')
  const jobLabels = {
    ...metadata.labels,
    [JOB_PURPOSE_LABEL]: purpose,
    [REPLICA_ORDINAL_LABEL]: String(ordinal),
  }
  const backup = source === null ? [] : [{ name: 'backup', claim: source.claimName, path: BACKUP_MOUNT_PATH }]
  return {
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { ...metadata, labels: jobLabels },
    spec: {
      backoffLimit: MAX_JOB_ATTEMPTS - 1,
      activeDeadlineSeconds: JOB_DEADLINE_SECONDS,
      template: {
        metadata: { labels: jobLabels },
        spec: buildJobPodSpec(s, {
          args: jobArgsOf(name, namespace, purpose, ordinal, source),
          serviceAccountName: s.pod.serviceAccountName ?? serviceAccountName(name),
          volumeClaimMounts: [
            { name: 'data', claim: replicaClaimName(name, ordinal), path: DATA_MOUNT_PATH },
            ...backup,
          ],
          secret: null,
        }),
      },
    },
  }
}

const jobArgsOf = (
  cluster: string,
  namespace: string,
  purpose: JobPurpose,
  ordinal: number,
  source: BackupToRestore | null,
): readonly string[] => {
  switch (purpose) {
    case 'restore':
      return [
        'operator',
        'restore-run',
        '--folder',
        BACKUP_MOUNT_PATH,
        ...(source?.file === undefined ? [] : ['--file', source.file]),
        '--data-dir',
        DATA_MOUNT_PATH,
        '--name',
        replicaPodName(cluster, ordinal),
        '--replica-address',
        replicaDnsNameAndPort(cluster, namespace, ordinal),
      ]
    case 'recover':
      return ['ctl', 'recover', '--data-dir', DATA_MOUNT_PATH, '--force']
    case 'purge':
      return ['operator', 'purge-run', '--data-dir', DATA_MOUNT_PATH]
  }
}

type JobPodOptions = {
  readonly args: readonly string[]
  readonly serviceAccountName: string
  readonly volumeClaimMounts: readonly {
    readonly name: string
    readonly claim: string
    readonly path: string
  }[]
  /** Secret name and entry of the network key, or null if the Job does not need it. */
  readonly secret: { readonly name: string; readonly key: string } | null
  /** A volume with the replicas' TLS certificate, without its private key, so the Job can verify them. */
  readonly serverCertificateVolume?: VolumeAndMount | null
}

/** Returns a Job's pod spec, with the same security restrictions as a replica. */
export const buildJobPodSpec = (
  s: SpecWithDefaults,
  { args, serviceAccountName, volumeClaimMounts, secret, serverCertificateVolume = null }: JobPodOptions,
): object => ({
  restartPolicy: 'Never',
  serviceAccountName,
  automountServiceAccountToken: false,
  enableServiceLinks: false,
  securityContext: podSecurityContextOf(s),
  ...(s.image.pullSecrets.length === 0
    ? {}
    : { imagePullSecrets: s.image.pullSecrets.map((name) => ({ name })) }),
  ...(Object.keys(s.pod.nodeSelector).length === 0 ? {} : { nodeSelector: s.pod.nodeSelector }),
  ...(s.pod.tolerations.length === 0 ? {} : { tolerations: s.pod.tolerations }),
  containers: [
    {
      name: 'job',
      image: imageReferenceOf(s),
      imagePullPolicy: s.image.pullPolicy,
      command: [...SKEP_COMMAND],
      args,
      resources: {
        requests: JOB_RESOURCE_REQUESTS,
        ...(s.resources?.limits === undefined ? {} : { limits: s.resources.limits }),
      },
      securityContext: containerSecurityContextOf(s),
      terminationMessagePolicy: 'FallbackToLogsOnError',
      volumeMounts: [
        ...volumeClaimMounts.map(({ name, path }) => ({ name, mountPath: path })),
        ...(secret === null ? [] : [{ name: 'key', mountPath: NETWORK_KEY_MOUNT_PATH, readOnly: true }]),
        ...(serverCertificateVolume === null ? [] : [serverCertificateVolume.mount]),
        { name: 'tmp', mountPath: '/tmp' },
      ],
    },
  ],
  volumes: [
    ...volumeClaimMounts.map(({ name, claim }) => ({ name, persistentVolumeClaim: { claimName: claim } })),
    ...(secret === null
      ? []
      : [
          {
            name: 'key',
            secret: {
              secretName: secret.name,
              defaultMode: 0o440,
              items: [{ key: secret.key, path: 'network.key' }],
            },
          },
        ]),
    ...(serverCertificateVolume === null ? [] : [serverCertificateVolume.volume]),
    { name: 'tmp', emptyDir: { medium: 'Memory', sizeLimit: '16Mi' } },
  ],
})

export const networkKeySecretRefOf = (
  cluster: string,
  s: SpecWithDefaults,
): { name: string; key: string } => ({
  name: s.networkKey.secretName ?? networkKeySecretName(cluster),
  key: s.networkKey.key,
})
