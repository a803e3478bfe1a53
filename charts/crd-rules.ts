// CRD schema details that operator/model/types.ts cannot express: defaults, limits, CEL validation rules and
// additional descriptions. Entries are keyed by kind and field path; `[]` denotes list items and `{}` map
// values. The fields themselves come only from types.ts, and the generator fails on a path that does not
// exist there.

import { LIMITS } from '../operator/model/types.ts'
import { RESERVED_OPTIONS } from '../operator/model/validate.ts'

export type Rule = {
  /** CEL expression. `self` is the field's value and `oldSelf` its previous value. */
  readonly rule: string
  readonly message: string
  /** Path that the error is reported for, relative to the field that has the rule. */
  readonly fieldPath?: string
}
export type Extra = {
  readonly words?: string
  readonly default?: unknown
  readonly minimum?: number
  readonly maximum?: number
  readonly minLength?: number
  readonly maxLength?: number
  readonly pattern?: string
  readonly maxItems?: number
  readonly maxProperties?: number
  /** Accept integers as well as strings, like a pod's resource quantities. */
  readonly orNumber?: true
  /** Allow fractional values. Numbers are integers by default. */
  readonly fraction?: true
  /** Field that uniquely identifies a list item (`x-kubernetes-list-map-keys`). */
  readonly listKey?: string
  readonly rules?: readonly Rule[]
}

const SIZE = { pattern: '^[0-9]+(\\.[0-9]+)?(Ki|Mi|Gi|Ti|k|M|G|T)?$', maxLength: 32 } as const
const NAME = { pattern: '^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$', maxLength: 253 } as const
const CIDR = { pattern: '^([0-9.]+/[0-9]{1,2}|[0-9a-fA-F:.]+/[0-9]{1,3})$', maxLength: 50 } as const
const PORT = { minimum: 1, maximum: 65_535 } as const

const atLeast = (path: string, size: string): Rule => ({
  rule: `quantity(self).compareTo(quantity('${size}')) >= 0`,
  message: `${path} must be at least ${size}`,
})
const immutable = (path: string): Rule => ({ rule: 'self == oldSelf', message: `${path} is immutable` })

const service = (name: 'udp' | 'http', port: number): Record<string, Extra> => {
  const at = `TrackerCluster.spec.services.${name}`
  return {
    [at]: {
      words: `Service for ${name === 'udp' ? 'UDP (BEP 15)' : 'HTTP: announce, scrape, stats and metrics'}.`,
      default: {},
      rules: [
        {
          rule: "!has(self.nodePort) || self.type != 'ClusterIP'",
          message: `spec.services.${name}.nodePort cannot be set for a Service of type ClusterIP`,
          fieldPath: '.nodePort',
        },
      ],
    },
    [`${at}.type`]: { default: 'LoadBalancer' },
    [`${at}.nodePort`]: PORT,
    [`${at}.externalTrafficPolicy`]: { default: 'Local' },
    [`${at}.port`]: {
      words: `Port of the Service, and of the node if hostNetwork is set. Defaults to ${port}.`,
      default: port,
      ...PORT,
    },
    [`${at}.loadBalancerClass`]: {
      words: 'Load balancer class of the Service. Kubernetes does not allow changing it later.',
    },
    [`${at}.loadBalancerSourceRanges`]: { maxItems: 64 },
    [`${at}.loadBalancerSourceRanges[]`]: CIDR,
  }
}

const isBootstrapped = 'has(oldSelf.status) && has(oldSelf.status.clusterID)'
const interfaceOf = (field: string): Extra => ({
  pattern: '^[A-Za-z0-9_][A-Za-z0-9_.@-]*$',
  maxLength: 15,
  rules: [
    {
      rule: "self != 'lo'",
      message: `spec.${field}.interface cannot be lo: other hosts cannot reach the loopback interface`,
    },
  ],
})

const reserved = Object.keys(RESERVED_OPTIONS)
  .map((name) => `'${name}'`)
  .join(', ')
/** CEL expression for the guaranteed replica count: `autoscaling.min` if set, otherwise `replicas`. */
const minReplicas = '(has(self.autoscaling) ? self.autoscaling.min : self.replicas)'

const CLUSTER: Record<string, Extra> = {
  TrackerCluster: {
    words: 'A BitTorrent tracker whose swarm table is replicated to each of its pods by Raft.',
    rules: [
      {
        rule: `self.metadata.name.size() <= ${LIMITS.nameLength}`,
        message: `metadata.name must have at most ${LIMITS.nameLength} characters`,
      },
      {
        rule: "self.metadata.name.matches('^[a-z]([a-z0-9-]*[a-z0-9])?$')",
        message: 'metadata.name must be lower-case letters, digits and hyphens, and begin with a letter',
      },
      {
        rule: `!(${isBootstrapped}) || quantity(self.spec.memory).compareTo(quantity(oldSelf.spec.memory)) == 0`,
        message:
          'spec.memory is immutable after the cluster has bootstrapped: back up, and restore into a new cluster',
        fieldPath: '.spec.memory',
      },
      {
        rule: `!(${isBootstrapped}) || (has(self.spec.restoreFrom) == has(oldSelf.spec.restoreFrom) && (!has(self.spec.restoreFrom) || self.spec.restoreFrom == oldSelf.spec.restoreFrom))`,
        message: 'spec.restoreFrom is immutable after the cluster has bootstrapped',
        fieldPath: '.spec.restoreFrom',
      },
    ],
  },
  'TrackerCluster.spec': {
    words: 'Desired state of the cluster. All fields are optional.',
    default: {},
    rules: [
      {
        rule: `!has(self.tolerateFailures) || ${minReplicas} >= 2 * self.tolerateFailures + 1`,
        message:
          'spec.replicas (with autoscaling: spec.autoscaling.min) must be at least 2 * spec.tolerateFailures + 1',
        fieldPath: '.tolerateFailures',
      },
      {
        rule: '!has(self.tolerateFailures) || self.maxVoters >= 2 * self.tolerateFailures + 1',
        message: 'spec.maxVoters must be at least 2 * spec.tolerateFailures + 1',
        fieldPath: '.maxVoters',
      },
      {
        rule: "!self.hostNetwork || self.topologySpread.nodes != 'Off'",
        message:
          'spec.topologySpread.nodes cannot be Off with spec.hostNetwork: replicas on the same node would need the same ports',
        fieldPath: '.topologySpread.nodes',
      },
      {
        rule: 'self.hostNetwork || !has(self.xdp) || !has(self.xdp.interface)',
        message:
          "spec.xdp.interface requires spec.hostNetwork: traffic to a pod network has already passed through the node's network stack",
        fieldPath: '.xdp.interface',
      },
      {
        rule: "!self.multicast.enabled || self.topologySpread.nodes != 'Off'",
        message:
          'spec.topologySpread.nodes cannot be Off with spec.multicast: replicas on the same node would need the same ports',
        fieldPath: '.topologySpread.nodes',
      },
      {
        rule: '!has(self.tls) || !has(self.tls.secretName) || !has(self.replicaTls) || !has(self.replicaTls.secretName) || self.tls.secretName != self.replicaTls.secretName',
        message:
          'spec.replicaTls.secretName must differ from spec.tls.secretName: otherwise a client-facing certificate could authenticate as a replica',
        fieldPath: '.replicaTls.secretName',
      },
    ],
  },
  'TrackerCluster.spec.replicas': { default: 3, minimum: 1, maximum: LIMITS.replicas },
  'TrackerCluster.spec.maxVoters': {
    default: 5,
    minimum: 1,
    maximum: LIMITS.maxVoters,
    rules: [
      {
        rule: 'self % 2 == 1',
        message: 'spec.maxVoters must be odd: an even number of voters adds no fault tolerance',
      },
    ],
  },
  'TrackerCluster.spec.tolerateFailures': { minimum: 0, maximum: LIMITS.tolerateFailures },
  'TrackerCluster.spec.image': { default: {} },
  'TrackerCluster.spec.image.repository': {
    words: "Image repository. Defaults to the operator's repository.",
  },
  'TrackerCluster.spec.image.tag': {
    words: "Image tag, which determines the version. Defaults to the operator's version.",
  },
  'TrackerCluster.spec.image.pullPolicy': {
    words: 'Image pull policy. Defaults to IfNotPresent.',
    default: 'IfNotPresent',
  },
  'TrackerCluster.spec.image.pullSecrets[]': NAME,
  'TrackerCluster.spec.storage': {
    default: {},
    rules: [
      {
        rule: 'quantity(self.size).compareTo(quantity(oldSelf.size)) >= 0',
        message: 'spec.storage.size cannot be decreased: volumes cannot shrink',
        fieldPath: '.size',
      },
      {
        rule: 'has(self.className) == has(oldSelf.className) && (!has(self.className) || self.className == oldSelf.className)',
        message: 'spec.storage.className is immutable: back up, and restore into a new cluster',
        fieldPath: '.className',
      },
    ],
  },
  'TrackerCluster.spec.storage.size': {
    words:
      "Size of each replica's volume. It can be increased if the StorageClass allows volume expansion, but never decreased. Defaults to 2Gi.",
    default: '2Gi',
    ...SIZE,
    rules: [atLeast('spec.storage.size', '256Mi')],
  },
  'TrackerCluster.spec.storage.className': {
    words: 'StorageClass of the volumes. Immutable. Defaults to the default StorageClass.',
    ...NAME,
  },
  'TrackerCluster.spec.storage.retention': { default: 'Retain' },
  'TrackerCluster.spec.services': { default: {} },
  ...service('udp', 6969),
  ...service('http', 8168),
  'TrackerCluster.spec.services.http.port': {
    words: 'Port of the Service, and of the node if hostNetwork is set. Defaults to 8168.',
    default: 8168,
    ...PORT,
    rules: [
      {
        rule: 'self != 5560 && self != 8169',
        message: 'spec.services.http.port cannot be 5560 or 8169: the replicas use these ports internally',
      },
    ],
  },
  'TrackerCluster.spec.services.perReplica.enabled': { default: false },
  'TrackerCluster.spec.services.perReplica.annotations': { maxProperties: 32 },
  'TrackerCluster.spec.services.http.trustedProxies': { maxItems: 64 },
  'TrackerCluster.spec.services.http.trustedProxies[]': CIDR,
  'TrackerCluster.spec.hostNetwork': { default: false },
  'TrackerCluster.spec.xdp.interface': interfaceOf('xdp'),
  'TrackerCluster.spec.multicast': { default: {} },
  'TrackerCluster.spec.multicast.enabled': { default: false },
  'TrackerCluster.spec.multicast.interface': interfaceOf('multicast'),
  'TrackerCluster.spec.multicast.group': {
    default: '239.192.69.69:5556',
    pattern: '^(22[4-9]|23[0-9])(\\.[0-9]{1,3}){3}:[0-9]{1,5}$',
    maxLength: 21,
  },
  'TrackerCluster.spec.multicast.resources.requests': {
    words: 'Resource requests of the sidecar container, such as memory: 128Mi.',
  },
  'TrackerCluster.spec.multicast.resources.limits': { words: 'Resource limits of the sidecar container.' },
  'TrackerCluster.spec.multicast.resources.requests{}': { orNumber: true },
  'TrackerCluster.spec.multicast.resources.limits{}': { orNumber: true },
  'TrackerCluster.spec.networkKey.secretName': {
    words: 'Name of a Secret in the same namespace. If unset, the operator creates <name>-network-key.',
    ...NAME,
  },
  'TrackerCluster.spec.networkKey.key': {
    words: 'Entry of the Secret that holds the network key. Defaults to network.key.',
    maxLength: 253,
  },
  'TrackerCluster.spec.tls': {
    rules: [
      {
        rule: '!has(self.secretName) || !has(self.dnsNames)',
        message:
          'spec.tls.dnsNames applies only to operator-issued certificates and cannot be combined with spec.tls.secretName',
        fieldPath: '.dnsNames',
      },
      {
        rule: "!self.hsts || (has(self.mode) ? self.mode != 'off' : has(self.secretName))",
        message: 'spec.tls.hsts requires TLS: it would lock browsers out while spec.tls.mode is off',
        fieldPath: '.hsts',
      },
    ],
  },
  'TrackerCluster.spec.tls.secretName': NAME,
  'TrackerCluster.spec.tls.dnsNames': { maxItems: 32 },
  'TrackerCluster.spec.tls.dnsNames[]': {
    pattern: '^(\\*\\.)?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9a-fA-F:.]+$',
    maxLength: 253,
  },
  'TrackerCluster.spec.tls.hsts': { default: false },
  'TrackerCluster.spec.replicaTls.secretName': NAME,
  'TrackerCluster.spec.denyNetworks': { maxItems: 1000 },
  'TrackerCluster.spec.denyNetworks[]': CIDR,
  'TrackerCluster.spec.consistency': { default: 'committed' },
  'TrackerCluster.spec.keepalive': {
    default: '1s',
    pattern: '^([0-9]+(ms|s|m))+$',
    maxLength: 16,
    rules: [
      {
        rule: "duration(self) >= duration('50ms') && duration(self) <= duration('1m')",
        message: 'spec.keepalive must be a duration from 50ms to 1m',
      },
    ],
  },
  'TrackerCluster.spec.missed': { default: 2, minimum: 2, maximum: 100 },
  'TrackerCluster.spec.memory': { default: '512Mi', ...SIZE, rules: [atLeast('spec.memory', '16Mi')] },
  'TrackerCluster.spec.allowPrivate': {
    words:
      'How to treat peers with private IP addresses: "auto" (return them only to clients that also have private addresses), "on" (treat them like any other peer) or "off" (reject them). ' +
      'Quote "on" and "off", or YAML parses them as booleans. Defaults to "auto".',
    default: 'auto',
  },
  'TrackerCluster.spec.preferHighest': { default: false },
  'TrackerCluster.spec.options': {
    maxProperties: 64,
    rules: [
      {
        rule: "self.all(name, name.matches('^[a-z][a-z0-9-]*$'))",
        message:
          'spec.options keys must be option names from skep tracker --help-all, without the leading dashes',
      },
      {
        rule: `!self.exists(name, name in [${reserved}])`,
        message:
          'spec.options contains an option that the operator manages; most such options have their own spec field',
      },
    ],
  },
  'TrackerCluster.spec.options{}': { minLength: 1, maxLength: 4096, pattern: '^[^\\n\\x00]*$' },
  'TrackerCluster.spec.purgeOnDelete': { default: false },
  'TrackerCluster.spec.autoscaling': {
    rules: [
      {
        rule: 'self.min <= self.max',
        message: 'spec.autoscaling.min must not exceed spec.autoscaling.max',
        fieldPath: '.min',
      },
    ],
  },
  'TrackerCluster.spec.autoscaling.min': { default: 3, minimum: 1, maximum: LIMITS.replicas },
  'TrackerCluster.spec.autoscaling.max': { default: 9, minimum: 1, maximum: LIMITS.replicas },
  'TrackerCluster.spec.autoscaling.announcesPerSecondPerReplica': {
    default: 20_000,
    minimum: 1,
    maximum: 100_000_000,
  },
  'TrackerCluster.spec.autoscaling.memoryPercent': { default: 85, minimum: 1, maximum: 100 },
  'TrackerCluster.spec.autoscaling.upAfterSeconds': { default: 30, minimum: 0, maximum: 86_400 },
  'TrackerCluster.spec.autoscaling.downAfterSeconds': { default: 300, minimum: 0, maximum: 86_400 },
  'TrackerCluster.spec.resources.requests': {
    words: 'Resource requests of the tracker container, such as cpu: 2.',
  },
  'TrackerCluster.spec.resources.limits': {
    words:
      'Resource limits of the tracker container. The memory limit must be at least spec.memory plus 256Mi.',
  },
  'TrackerCluster.spec.resources.requests{}': { orNumber: true },
  'TrackerCluster.spec.resources.limits{}': { orNumber: true },
  'TrackerCluster.spec.topologySpread': { default: {} },
  'TrackerCluster.spec.topologySpread.nodes': { default: 'Preferred' },
  'TrackerCluster.spec.topologySpread.zones': {
    words:
      'Spreads replicas evenly across zones (maxSkew 1), so a zone can hold several replicas. Required leaves a pod pending if it would exceed the skew, Preferred schedules it anyway, and Off disables spreading. Defaults to Preferred.',
    default: 'Preferred',
  },
  'TrackerCluster.spec.pod': {
    default: {},
    rules: [
      {
        rule: 'self.terminationGracePeriodSeconds >= self.drainSeconds + 10',
        message: 'spec.pod.terminationGracePeriodSeconds must be at least spec.pod.drainSeconds + 10',
        fieldPath: '.terminationGracePeriodSeconds',
      },
    ],
  },
  'TrackerCluster.spec.pod.labels': { words: 'Additional labels for the pods.' },
  'TrackerCluster.spec.pod.annotations': { words: 'Additional annotations for the pods.' },
  'TrackerCluster.spec.pod.nodeSelector': { words: 'Copied to the field of the same name in the pod spec.' },
  'TrackerCluster.spec.pod.priorityClassName': {
    words: 'Copied to the field of the same name in the pod spec.',
  },
  'TrackerCluster.spec.pod.runtimeClassName': {
    words: 'Copied to the field of the same name in the pod spec.',
  },
  'TrackerCluster.spec.pod.serviceAccountName': {
    words:
      'ServiceAccount of the pods. Replicas never call the Kubernetes API. If unset, the operator creates one.',
  },
  'TrackerCluster.spec.pod.tolerations': { maxItems: 64 },
  'TrackerCluster.spec.pod.terminationGracePeriodSeconds': { default: 60, minimum: 10, maximum: 3600 },
  'TrackerCluster.spec.pod.drainSeconds': { default: 5, minimum: 0, maximum: 600 },
  'TrackerCluster.spec.paused': { default: false },
  'TrackerCluster.spec.hibernated': { default: false },
  'TrackerCluster.spec.rollout': { words: 'Rolling update settings.', default: {} },
  'TrackerCluster.spec.rollout.surge': { default: false },
  'TrackerCluster.spec.rollout.settleSeconds': { default: 5, minimum: 0, maximum: 3600 },
  'TrackerCluster.spec.replaceAfterSeconds': { default: 300, minimum: 30, maximum: 86_400 },
  'TrackerCluster.spec.restoreFrom': {
    rules: [
      {
        rule: 'has(self.backup) != has(self.claimName)',
        message: 'spec.restoreFrom requires exactly one of backup and claimName',
      },
    ],
  },
  'TrackerCluster.spec.restoreFrom.backup': NAME,
  'TrackerCluster.spec.restoreFrom.claimName': NAME,
  'TrackerCluster.spec.restoreFrom.file': { maxLength: 1024 },
  'TrackerCluster.status': { words: 'Most recently observed state of the cluster.' },
  'TrackerCluster.status.term': { words: 'Current Raft term.' },
  'TrackerCluster.status.readyReplicas': { words: 'Number of pods that are ready to serve clients.' },
  'TrackerCluster.status.voters': { words: 'Number of Raft voters. A majority of them forms a quorum.' },
  'TrackerCluster.status.announcesPerSecond': {
    words: 'Recent announces per second, summed over all replicas.',
    fraction: true,
  },
  'TrackerCluster.status.torrents': { words: 'Number of torrents in the swarm table.' },
  'TrackerCluster.status.peers': { words: 'Number of peers in the swarm table.' },
  'TrackerCluster.status.members': {
    words: 'State of each replica and its Raft membership.',
    listKey: 'name',
  },
}

const OTHERS: Record<string, Extra> = {
  TorrentPolicy: {
    words:
      'An allow list or deny list of torrents that the operator applies to every replica of a TrackerCluster.',
  },
  'TorrentPolicy.spec': {
    words: 'Desired contents of the list.',
    rules: [
      {
        rule: 'has(self.infoHashes) || has(self.infoHashesFrom)',
        message: 'spec requires infoHashes or infoHashesFrom; use infoHashes: [] for an empty list',
      },
    ],
  },
  'TorrentPolicy.spec.clusterName': { ...NAME, rules: [immutable('spec.clusterName')] },
  'TorrentPolicy.spec.list': { rules: [immutable('spec.list')] },
  'TorrentPolicy.spec.infoHashes': { maxItems: 10_000 },
  'TorrentPolicy.spec.infoHashes[]': { minLength: 32, maxLength: 4096 },
  'TorrentPolicy.spec.infoHashesFrom.configMapName': { words: 'Name of the ConfigMap.', ...NAME },
  'TorrentPolicy.spec.infoHashesFrom.key': {
    words: 'Entry of the ConfigMap to read. Defaults to all entries.',
    maxLength: 253,
  },
  'TorrentPolicy.status': { words: 'Most recently observed state of the list.' },
  'TorrentPolicy.status.entries': { words: 'Number of torrents in the list.' },
  'TorrentPolicy.status.revision': { words: 'Revision that the cluster assigned to the list.' },
  TrackerBackup: { words: 'A one-time or scheduled backup of a TrackerCluster to a volume.' },
  'TrackerBackup.spec': { words: 'Source, schedule and destination of the backup.' },
  'TrackerBackup.spec.clusterName': { ...NAME, rules: [immutable('spec.clusterName')] },
  'TrackerBackup.spec.schedule': { minLength: 9, maxLength: 100 },
  'TrackerBackup.spec.suspend': { words: 'Suspends new backups. Defaults to false.', default: false },
  'TrackerBackup.spec.keep': { default: 7, minimum: 1, maximum: 1000 },
  'TrackerBackup.spec.storage': { words: 'Volume that stores the backup files.', default: {} },
  'TrackerBackup.spec.storage.claimName': NAME,
  'TrackerBackup.spec.storage.size': { default: '10Gi', ...SIZE },
  'TrackerBackup.spec.storage.className': {
    words:
      'StorageClass of the PersistentVolumeClaim that the operator creates. Defaults to the default StorageClass.',
    ...NAME,
  },
  'TrackerBackup.status': { words: 'Results of the most recent backups.' },
  'TrackerBackup.status.lastSuccess': { words: 'Completion time of the last successful backup (RFC 3339).' },
  'TrackerBackup.status.lastFile': { words: 'File name of the last successful backup.' },
  'TrackerBackup.status.lastBytes': { words: 'Size of the last successful backup, in bytes.' },
  'TrackerBackup.status.lastFailure': {
    words: 'Error of the last attempt. Absent if that attempt succeeded.',
  },
}

export const EXTRAS: Readonly<Record<string, Extra>> = { ...CLUSTER, ...OTHERS }

/** Fallback descriptions by field name, for fields without a docstring or an entry in `EXTRAS`. */
export const COMMON_DESCRIPTIONS: Readonly<Record<string, string>> = {
  observedGeneration: 'The metadata.generation that this status is based on.',
  conditions: 'Current conditions of the resource.',
  name: 'Name of the object.',
  ready: 'True if the replica is ready to serve clients.',
  version: 'Skep version that the replica runs.',
  node: 'Node of the pod.',
  type: 'Type of the condition.',
  status: 'True, False or Unknown.',
  kind: 'Kind of the step.',
  reason: 'Machine-readable reason in CamelCase.',
  message: 'Human-readable details.',
  phase: 'Current phase.',
  since: 'Start time (RFC 3339).',
  highSince:
    'Time since which the load has been above the scale-up threshold (RFC 3339). Absent if it is not.',
  lowSince:
    'Time since which the load has been below the scale-down threshold (RFC 3339). Absent if it is not.',
  lastChange: 'Time at which the autoscaler last changed the replica count (RFC 3339).',
  autoscaling: 'State of the autoscaler.',
  networkKey: 'Progress of the network key rotation.',
  recovery: 'Progress of the recovery from quorum loss.',
  lastStep: "The operator's most recent step and its reason.",
}
