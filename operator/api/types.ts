// The skep.dev/v1alpha1 custom resources: their schemas, from which the CRDs are generated, and their types.

import * as v from 'valibot'
import { CLUSTER_SPEC } from './cluster-spec.ts'
import { CLUSTER_STATUS, type CONDITION, CONDITIONS, OBSERVED_GENERATION } from './cluster-status.ts'
import {
  BOOLEAN,
  boundedList,
  byteQuantity,
  DATA_KEY_SCHEMA,
  INT64,
  immutable,
  integerInRange,
  objectName,
  optional,
  required,
  STRING,
  type Stored,
  withDefault,
  withRules,
} from './schema.ts'

export const GROUP = 'skep.dev'
export const VERSION = 'v1alpha1'

/** The cluster name, with a suffix such as "-replicas" and an ordinal, must fit in a DNS label. */
export const MAX_NAME_LENGTH = 50

const IS_BOOTSTRAPPED = 'has(oldSelf.status) && has(oldSelf.status.clusterID)'

const CLUSTER_SCHEMA = withRules(
  v.object({
    spec: withDefault(CLUSTER_SPEC, {}, 'Desired state of the cluster. All fields are optional.'),
    status: optional(CLUSTER_STATUS, 'Most recently observed state of the cluster.'),
  }),
  {
    rule: `self.metadata.name.size() <= ${MAX_NAME_LENGTH}`,
    message: `metadata.name must have at most ${MAX_NAME_LENGTH} characters`,
  },
  {
    rule: "self.metadata.name.matches('^[a-z]([a-z0-9-]*[a-z0-9])?$')",
    message: 'metadata.name must be lower-case letters, digits and hyphens, and begin with a letter',
  },
  {
    rule: `!(${IS_BOOTSTRAPPED}) || quantity(self.spec.memory).compareTo(quantity(oldSelf.spec.memory)) == 0`,
    message:
      'spec.memory is immutable after the cluster has bootstrapped: back up, and restore into a new cluster',
    fieldPath: '.spec.memory',
  },
  {
    rule: `!(${IS_BOOTSTRAPPED}) || (has(self.spec.restoreFrom) == has(oldSelf.spec.restoreFrom) && (!has(self.spec.restoreFrom) || self.spec.restoreFrom == oldSelf.spec.restoreFrom))`,
    message: 'spec.restoreFrom is immutable after the cluster has bootstrapped',
    fieldPath: '.spec.restoreFrom',
  },
)

const CLUSTER_NAME = required(
  immutable(objectName('TrackerCluster'), 'spec.clusterName'),
  'Name of a TrackerCluster in the same namespace. Immutable.',
)

const HASH_SOURCE = v.object({
  configMapName: required(objectName('ConfigMap'), 'Name of the ConfigMap.'),
  key: optional(DATA_KEY_SCHEMA, 'Entry of the ConfigMap to read. Defaults to all entries.'),
})

const POLICY_SPEC = withRules(
  v.object({
    clusterName: CLUSTER_NAME,
    list: required(
      immutable(v.picklist(['Allow', 'Deny']), 'spec.list'),
      'List type: Allow (only the listed torrents are tracked) or Deny (the listed torrents are ' +
        'rejected). A cluster can have one policy of each type. Immutable.',
    ),
    infoHashes: optional(
      boundedList(v.pipe(STRING, v.minLength(32), v.maxLength(4096)), 10_000),
      'Info hashes in hexadecimal or base32, or magnet links. At most 10000 entries. They are combined ' +
        'with those from infoHashesFrom.',
    ),
    infoHashesFrom: optional(
      HASH_SOURCE,
      'A ConfigMap in the same namespace whose values list info hashes, one per line.',
    ),
  }),
  {
    rule: 'has(self.infoHashes) || has(self.infoHashesFrom)',
    message: 'spec requires infoHashes or infoHashesFrom; use infoHashes: [] for an empty list',
  },
)

const POLICY_STATUS = v.object({
  observedGeneration: OBSERVED_GENERATION,
  entries: optional(INT64, 'Number of torrents in the list.'),
  revision: optional(INT64, 'Revision that the cluster assigned to the list.'),
  appliedReplicas: optional(STRING, 'Number of replicas that have applied the list, such as "3 of 3".'),
  inForce: optional(STRING, 'Deprecated: use appliedReplicas, which has the same value.'),
  conditions: CONDITIONS,
})

const POLICY_SCHEMA = v.object({
  spec: required(POLICY_SPEC, 'Desired contents of the list.'),
  status: optional(POLICY_STATUS, 'Most recently observed state of the list.'),
})

const BACKUP_STORAGE = v.object({
  claimName: optional(
    objectName('PersistentVolumeClaim'),
    'Name of an existing PersistentVolumeClaim. If unset, the operator creates the claim <name>-backup.',
  ),
  size: withDefault(
    byteQuantity((size) => `must be a quantity such as 10Gi, not "${size}"`),
    '10Gi',
    'Size of the claim that the operator creates.',
  ),
  className: optional(
    objectName('StorageClass'),
    'StorageClass of the PersistentVolumeClaim that the operator creates. Defaults to the default ' +
      'StorageClass.',
  ),
})

export const BACKUP_SPEC = v.object({
  clusterName: CLUSTER_NAME,
  schedule: optional(
    v.pipe(STRING, v.minLength(9), v.maxLength(100)),
    'Backup schedule in cron format, in UTC. If unset, one backup is taken immediately.',
  ),
  suspend: withDefault(BOOLEAN, false, 'Suspends new backups.'),
  keep: withDefault(
    integerInRange(1, 1000),
    7,
    'Number of backup files to keep, from 1 to 1000. Older files are deleted after a successful backup.',
  ),
  storage: withDefault(BACKUP_STORAGE, {}, 'Volume that stores the backup files.'),
})

const BACKUP_STATUS = v.object({
  observedGeneration: OBSERVED_GENERATION,
  lastSuccess: optional(STRING, 'Completion time of the last successful backup (RFC 3339).'),
  lastFile: optional(STRING, 'File name of the last successful backup.'),
  lastBytes: optional(INT64, 'Size of the last successful backup, in bytes.'),
  lastFailure: optional(STRING, 'Error of the last attempt. Absent if that attempt succeeded.'),
  conditions: CONDITIONS,
})

const BACKUP_SCHEMA = v.object({
  spec: required(BACKUP_SPEC, 'Source, schedule and destination of the backup.'),
  status: optional(BACKUP_STATUS, 'Results of the most recent backups.'),
})

/** The schema of each kind, without `apiVersion`, `kind` and `metadata`. */
export const SCHEMAS = {
  TrackerCluster: required(
    CLUSTER_SCHEMA,
    'A BitTorrent tracker whose swarm table is replicated to each of its pods by Raft.',
  ),
  TorrentPolicy: required(
    POLICY_SCHEMA,
    'An allow list or deny list of torrents that the operator applies to every replica of a ' +
      'TrackerCluster.',
  ),
  TrackerBackup: required(BACKUP_SCHEMA, 'A one-time or scheduled backup of a TrackerCluster to a volume.'),
}

type ObjectMeta = {
  readonly name: string
  readonly namespace: string
  readonly uid: string
  readonly generation: number
  readonly resourceVersion: string
  readonly labels?: Readonly<Record<string, string>>
  readonly annotations?: Readonly<Record<string, string>>
  readonly finalizers?: readonly string[]
  /** Creation time in RFC 3339 format. */
  readonly creationTimestamp?: string
  readonly deletionTimestamp?: string
}

type Resource<Kind extends keyof typeof SCHEMAS, Spec, Status> = {
  readonly apiVersion: `${typeof GROUP}/${typeof VERSION}`
  readonly kind: Kind
  readonly metadata: ObjectMeta
  readonly spec: Spec
  readonly status?: Status
}

export type TrackerClusterSpec = Stored<typeof CLUSTER_SPEC>
export type TrackerClusterStatus = Stored<typeof CLUSTER_STATUS>
export type TrackerCluster = Resource<'TrackerCluster', TrackerClusterSpec, TrackerClusterStatus>
export type TorrentPolicy = Resource<
  'TorrentPolicy',
  Stored<typeof POLICY_SPEC>,
  Stored<typeof POLICY_STATUS>
>
export type TrackerBackup = Resource<
  'TrackerBackup',
  Stored<typeof BACKUP_SPEC>,
  Stored<typeof BACKUP_STATUS>
>

export type TlsMode = NonNullable<NonNullable<TrackerClusterSpec['tls']>['mode']>
export type Condition = Stored<typeof CONDITION>
export type MemberState = NonNullable<TrackerClusterStatus['members']>[number]
export type LastStep = NonNullable<TrackerClusterStatus['lastStep']>
/** Progress of the recovery of a cluster that has permanently lost its quorum. */
export type Recovery = NonNullable<TrackerClusterStatus['recovery']>

/** The conditions that a TrackerCluster can have. */
export const CONDITION_TYPES = [
  'Ready',
  'Progressing',
  'Degraded',
  'QuorumAtRisk',
  'Stalled',
  'ClientIPPreserved',
  'MulticastReady',
  'CertificatesReady',
  'XdpReady',
] as const
export type ConditionType = (typeof CONDITION_TYPES)[number]
