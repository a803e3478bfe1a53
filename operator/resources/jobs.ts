// Builds the Jobs that operate on a stopped replica's volume: restore from a backup, force a single-member
// cluster (recover), and purge. The planner stops the pods before it starts a Job.

import type { KubeObject } from '../api/clients.ts'
import type { ResolvedSpec } from '../api/defaults.ts'
import { ORDINAL_LABEL, ownedMetadata, PURPOSE_LABEL } from '../api/labels.ts'
import {
  claimName,
  jobName,
  keySecretName,
  podName,
  replicaAddress,
  serviceAccountName,
} from '../api/names.ts'
import type { JobPurpose } from '../api/observed.ts'
import type { TrackerCluster } from '../api/types.ts'
import type { PodVolume } from './certificates.ts'
import { DATA_FOLDER, KEY_FOLDER } from './config.ts'
import { CONTAINER_SECURITY, imageOf, POD_SECURITY, SKEP_COMMAND } from './pod.ts'

/** Mount path of the backup volume. */
export const BACKUP_FOLDER = '/backup'
/** Time limit for a Job. */
const DEADLINE_SECONDS = 1800
const MAX_JOB_ATTEMPTS = 3

/** The claim and file to restore from. Without `file`, the newest backup is used. */
export type RestoreSource = { readonly claimName: string; readonly file?: string }

export const buildJob = (
  resource: TrackerCluster,
  s: ResolvedSpec,
  purpose: JobPurpose,
  ordinal: number,
  source: RestoreSource | null,
): KubeObject => {
  const { name, namespace } = resource.metadata
  const metadata = ownedMetadata(resource, jobName(name, purpose, ordinal), 'job')
  const jobLabels = { ...metadata.labels, [PURPOSE_LABEL]: purpose, [ORDINAL_LABEL]: String(ordinal) }
  const backup = source === null ? [] : [{ name: 'backup', claim: source.claimName, path: BACKUP_FOLDER }]
  return {
    apiVersion: 'batch/v1',
    kind: 'Job',
    metadata: { ...metadata, labels: jobLabels },
    spec: {
      backoffLimit: MAX_JOB_ATTEMPTS - 1,
      activeDeadlineSeconds: DEADLINE_SECONDS,
      template: {
        metadata: { labels: jobLabels },
        spec: jobPod(s, {
          args: jobArgsOf(name, namespace, purpose, ordinal, source),
          serviceAccount: s.pod.serviceAccountName ?? serviceAccountName(name),
          claims: [{ name: 'data', claim: claimName(name, ordinal), path: DATA_FOLDER }, ...backup],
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
  source: RestoreSource | null,
): readonly string[] => {
  switch (purpose) {
    case 'restore':
      return [
        'operator',
        'restore-run',
        '--folder',
        BACKUP_FOLDER,
        ...(source?.file === undefined ? [] : ['--file', source.file]),
        '--data-dir',
        DATA_FOLDER,
        '--name',
        podName(cluster, ordinal),
        '--replica-address',
        replicaAddress(cluster, namespace, ordinal),
      ]
    case 'recover':
      return ['ctl', 'recover', '--data-dir', DATA_FOLDER, '--force']
    case 'purge':
      return ['operator', 'purge-run', '--data-dir', DATA_FOLDER]
  }
}

type JobPodOptions = {
  readonly args: readonly string[]
  readonly serviceAccount: string
  readonly claims: readonly { readonly name: string; readonly claim: string; readonly path: string }[]
  /** Secret name and entry of the network key, or null if the Job does not need it. */
  readonly secret: { readonly name: string; readonly key: string } | null
  /** A volume with the replicas' TLS certificate, without its private key, so the Job can verify them. */
  readonly certificate?: PodVolume | null
}

/** Returns a Job's pod spec, with the same security restrictions as a replica. */
export const jobPod = (
  s: ResolvedSpec,
  { args, serviceAccount, claims, secret, certificate = null }: JobPodOptions,
): object => ({
  restartPolicy: 'Never',
  serviceAccountName: serviceAccount,
  automountServiceAccountToken: false,
  enableServiceLinks: false,
  securityContext: POD_SECURITY,
  ...(s.image.pullSecrets.length === 0
    ? {}
    : { imagePullSecrets: s.image.pullSecrets.map((name) => ({ name })) }),
  ...(Object.keys(s.pod.nodeSelector).length === 0 ? {} : { nodeSelector: s.pod.nodeSelector }),
  ...(s.pod.tolerations.length === 0 ? {} : { tolerations: s.pod.tolerations }),
  containers: [
    {
      name: 'job',
      image: imageOf(s),
      imagePullPolicy: s.image.pullPolicy,
      command: [...SKEP_COMMAND],
      args,
      securityContext: CONTAINER_SECURITY,
      terminationMessagePolicy: 'FallbackToLogsOnError',
      volumeMounts: [
        ...claims.map(({ name, path }) => ({ name, mountPath: path })),
        ...(secret === null ? [] : [{ name: 'key', mountPath: KEY_FOLDER, readOnly: true }]),
        ...(certificate === null ? [] : [certificate.mount]),
        { name: 'tmp', mountPath: '/tmp' },
      ],
    },
  ],
  volumes: [
    ...claims.map(({ name, claim }) => ({ name, persistentVolumeClaim: { claimName: claim } })),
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
    ...(certificate === null ? [] : [certificate.volume]),
    { name: 'tmp', emptyDir: { medium: 'Memory', sizeLimit: '16Mi' } },
  ],
})

export const networkKeySourceOf = (cluster: string, s: ResolvedSpec): { name: string; key: string } => ({
  name: s.networkKey.secretName ?? keySecretName(cluster),
  key: s.networkKey.key,
})
