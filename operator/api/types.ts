// The skep.dev/v1alpha1 custom resources: their schemas, from which the CRDs are generated, and their types.

import * as v from 'valibot'
import { CLUSTER_SPEC_SCHEMA } from './cluster-spec.ts'
import {
  CLUSTER_STATUS_SCHEMA,
  type CONDITION_SCHEMA,
  CONDITIONS_FIELD,
  OBSERVED_GENERATION_FIELD,
} from './cluster-status.ts'
import {
  BOOLEAN_SCHEMA,
  byteQuantitySchema,
  DATA_ENTRY_NAME_SCHEMA,
  fieldWithCrdDefault,
  INT64_SCHEMA,
  immutableField,
  integerInRange,
  listWithMaxItems,
  objectNameSchema,
  optionalField,
  requiredField,
  STRING_SCHEMA,
  type StoredValueOf,
  withCelRules,
} from './schema.ts'

export const API_GROUP = 'skep.dev'
export const API_VERSION = 'v1alpha1'

/** Maximum length of a cluster name, so that it fits in a DNS label with a suffix such as "-replicas". */
export const MAX_CLUSTER_NAME_LENGTH = 50

const IS_BOOTSTRAPPED_CEL = 'has(oldSelf.status) && has(oldSelf.status.clusterID)'

const CLUSTER_SCHEMA = withCelRules(
  v.object({
    spec: fieldWithCrdDefault(
      CLUSTER_SPEC_SCHEMA,
      {},
      'Desired state of the cluster. All fields are optional.',
    ),
    status: optionalField(CLUSTER_STATUS_SCHEMA, 'Most recently observed state of the cluster.'),
  }),
  {
    rule: `self.metadata.name.size() <= ${MAX_CLUSTER_NAME_LENGTH}`,
    message: `metadata.name must have at most ${MAX_CLUSTER_NAME_LENGTH} characters`,
  },
  {
    rule: "self.metadata.name.matches('^[a-z]([a-z0-9-]*[a-z0-9])?$')",
    message: 'metadata.name must be lower-case letters, digits and hyphens, and begin with a letter',
  },
  {
    rule: `!(${IS_BOOTSTRAPPED_CEL}) || quantity(self.spec.memory).compareTo(quantity(oldSelf.spec.memory)) == 0`,
    message:
      'spec.memory is immutable after the cluster has bootstrapped: back up, and restore into a new cluster',
    fieldPath: '.spec.memory',
  },
  {
    rule: `!(${IS_BOOTSTRAPPED_CEL}) || (has(self.spec.restoreFrom) == has(oldSelf.spec.restoreFrom) && (!has(self.spec.restoreFrom) || self.spec.restoreFrom == oldSelf.spec.restoreFrom))`,
    message: 'spec.restoreFrom is immutable after the cluster has bootstrapped',
    fieldPath: '.spec.restoreFrom',
  },
)

const CLUSTER_NAME_FIELD = requiredField(
  immutableField(objectNameSchema('TrackerCluster'), 'spec.clusterName'),
  'Name of a TrackerCluster in the same namespace. Immutable.',
)

const INFO_HASH_CONFIG_MAP_SCHEMA = v.object({
  configMapName: requiredField(objectNameSchema('ConfigMap'), 'Name of the ConfigMap.'),
  key: optionalField(DATA_ENTRY_NAME_SCHEMA, 'Entry of the ConfigMap to read. Defaults to all entries.'),
})

const POLICY_SPEC_SCHEMA = withCelRules(
  v.object({
    clusterName: CLUSTER_NAME_FIELD,
    list: requiredField(
      immutableField(v.picklist(['Allow', 'Deny']), 'spec.list'),
      'List type: Allow (only the listed torrents are tracked) or Deny (the listed torrents are ' +
        'rejected). A cluster can have one policy of each type. Immutable.',
    ),
    infoHashes: optionalField(
      listWithMaxItems(v.pipe(STRING_SCHEMA, v.minLength(32), v.maxLength(4096)), 10_000),
      'Info hashes in hexadecimal or base32, or magnet links. At most 10000 entries. They are combined ' +
        'with those from infoHashesFrom.',
    ),
    infoHashesFrom: optionalField(
      INFO_HASH_CONFIG_MAP_SCHEMA,
      'A ConfigMap in the same namespace whose values list info hashes, one per line.',
    ),
  }),
  {
    rule: 'has(self.infoHashes) || has(self.infoHashesFrom)',
    message: 'spec requires infoHashes or infoHashesFrom; use infoHashes: [] for an empty list',
  },
)

const POLICY_STATUS_SCHEMA = v.object({
  observedGeneration: OBSERVED_GENERATION_FIELD,
  entries: optionalField(INT64_SCHEMA, 'Number of torrents in the list.'),
  revision: optionalField(INT64_SCHEMA, 'Revision that the cluster assigned to the list.'),
  appliedReplicas: optionalField(
    STRING_SCHEMA,
    'Number of replicas that have applied the list, such as "3 of 3".',
  ),
  inForce: optionalField(STRING_SCHEMA, 'Deprecated: use appliedReplicas, which has the same value.'),
  conditions: CONDITIONS_FIELD,
})

const TORRENT_POLICY_SCHEMA = v.object({
  spec: requiredField(POLICY_SPEC_SCHEMA, 'Desired contents of the list.'),
  status: optionalField(POLICY_STATUS_SCHEMA, 'Most recently observed state of the list.'),
})

const BACKUP_STORAGE_SCHEMA = v.object({
  claimName: optionalField(
    objectNameSchema('PersistentVolumeClaim'),
    'Name of an existing PersistentVolumeClaim. If unset, the operator creates the claim <name>-backup.',
  ),
  size: fieldWithCrdDefault(
    byteQuantitySchema((size) => `must be a quantity such as 10Gi, not "${size}"`),
    '10Gi',
    'Size of the claim that the operator creates.',
  ),
  className: optionalField(
    objectNameSchema('StorageClass'),
    'StorageClass of the PersistentVolumeClaim that the operator creates. Defaults to the default ' +
      'StorageClass.',
  ),
})

export const BACKUP_SPEC_SCHEMA = v.object({
  clusterName: CLUSTER_NAME_FIELD,
  schedule: optionalField(
    v.pipe(STRING_SCHEMA, v.minLength(9), v.maxLength(100)),
    'Backup schedule in cron format, in UTC. If unset, one backup is taken immediately.',
  ),
  suspend: fieldWithCrdDefault(BOOLEAN_SCHEMA, false, 'Suspends new backups.'),
  keep: fieldWithCrdDefault(
    integerInRange(1, 1000),
    7,
    'Number of backup files to keep, from 1 to 1000. Older files are deleted after a successful backup.',
  ),
  withCredentials: fieldWithCrdDefault(
    BOOLEAN_SCHEMA,
    false,
    'Include the secrets that keep passkeys, client keys and tokens valid after a restore. Restrict ' +
      'access to the backup volume if you enable this. Requires replicas of version 0.5.0 or later.',
  ),
  storage: fieldWithCrdDefault(BACKUP_STORAGE_SCHEMA, {}, 'Volume that stores the backup files.'),
})

const BACKUP_STATUS_SCHEMA = v.object({
  observedGeneration: OBSERVED_GENERATION_FIELD,
  lastSuccess: optionalField(STRING_SCHEMA, 'Completion time of the last successful backup (RFC 3339).'),
  lastFile: optionalField(STRING_SCHEMA, 'File name of the last successful backup.'),
  lastBytes: optionalField(INT64_SCHEMA, 'Size of the last successful backup, in bytes.'),
  lastFailure: optionalField(STRING_SCHEMA, 'Error of the last attempt. Absent if that attempt succeeded.'),
  conditions: CONDITIONS_FIELD,
})

const BACKUP_SCHEMA = v.object({
  spec: requiredField(BACKUP_SPEC_SCHEMA, 'Source, schedule and destination of the backup.'),
  status: optionalField(BACKUP_STATUS_SCHEMA, 'Results of the most recent backups.'),
})

/** The schema of each kind, without `apiVersion`, `kind` and `metadata`. */
export const SCHEMAS_BY_RESOURCE_KIND = {
  TrackerCluster: requiredField(
    CLUSTER_SCHEMA,
    'A BitTorrent tracker whose swarm table is replicated to each of its pods by Raft.',
  ),
  TorrentPolicy: requiredField(
    TORRENT_POLICY_SCHEMA,
    'An allow list or deny list of torrents that the operator applies to every replica of a ' +
      'TrackerCluster.',
  ),
  TrackerBackup: requiredField(
    BACKUP_SCHEMA,
    'A one-time or scheduled backup of a TrackerCluster to a volume.',
  ),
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

type CustomResource<Kind extends keyof typeof SCHEMAS_BY_RESOURCE_KIND, Spec, Status> = {
  readonly apiVersion: `${typeof API_GROUP}/${typeof API_VERSION}`
  readonly kind: Kind
  readonly metadata: ObjectMeta
  readonly spec: Spec
  readonly status?: Status
}

export type TrackerClusterSpec = StoredValueOf<typeof CLUSTER_SPEC_SCHEMA>
export type TrackerClusterStatus = StoredValueOf<typeof CLUSTER_STATUS_SCHEMA>
export type TrackerCluster = CustomResource<'TrackerCluster', TrackerClusterSpec, TrackerClusterStatus>
export type TorrentPolicy = CustomResource<
  'TorrentPolicy',
  StoredValueOf<typeof POLICY_SPEC_SCHEMA>,
  StoredValueOf<typeof POLICY_STATUS_SCHEMA>
>
export type TrackerBackup = CustomResource<
  'TrackerBackup',
  StoredValueOf<typeof BACKUP_SPEC_SCHEMA>,
  StoredValueOf<typeof BACKUP_STATUS_SCHEMA>
>

export type TlsMode = NonNullable<NonNullable<TrackerClusterSpec['tls']>['mode']>
export type Condition = StoredValueOf<typeof CONDITION_SCHEMA>
export type MemberStatusEntry = NonNullable<TrackerClusterStatus['members']>[number]
export type LastOperatorStep = NonNullable<TrackerClusterStatus['lastStep']>
/** Progress of the recovery of a cluster that has permanently lost its quorum. */
export type QuorumRecoveryStatus = NonNullable<TrackerClusterStatus['recovery']>

/** The conditions that a TrackerCluster can have. */
export const CONDITION_TYPES = [
  'Ready',
  'Progressing',
  'Reconciling',
  'Degraded',
  'QuorumAtRisk',
  'Stalled',
  'ClientIPPreserved',
  'MulticastReady',
  'CertificatesReady',
  'XdpReady',
] as const
export type ConditionType = (typeof CONDITION_TYPES)[number]
