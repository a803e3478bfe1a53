// Schema of the TrackerCluster spec. validate.ts has the operator's checks that involve several fields.

import { parseNetwork } from '@skep/wire/net/network.ts'
import * as v from 'valibot'
import { RESERVED_OPTIONS } from './reserved-options.ts'
import {
  BOOLEAN,
  boundedList,
  byteQuantity,
  DATA_KEY_SCHEMA,
  integerInRange,
  objectName,
  optional,
  STRING,
  STRING_MAP,
  stringMatching,
  withDefault,
  withImplicitDefault,
  withRules,
} from './schema.ts'
import { durationMs, multicastGroupPort, parseByteQuantity } from './units.ts'

/** Default name of the Secret's data entry that holds the network key. */
export const NETWORK_KEY_ENTRY = 'network.key'

/** Schema of a replica count. The tracker supports at most 32 Raft members. */
const REPLICA_COUNT = integerInRange(1, 32)
const PORT = integerInRange(1, 65_535)
const MODE_SCHEMA = v.picklist(['off', 'optional', 'required'])
const SPREAD_POLICY = v.picklist(['Required', 'Preferred', 'Off'])
/** An object that is copied to the pod spec without validation. */
const ANY_OBJECT = v.record(STRING, v.unknown())

const cidrSchema = (example: string, isValid?: (range: string) => boolean) =>
  stringMatching(
    /^([0-9.]+\/[0-9]{1,2}|[0-9a-fA-F:.]+\/[0-9]{1,3})$/,
    50,
    (range) => `"${range}" is not a CIDR range such as ${example}`,
    isValid,
  )

const minBytesRule = (path: string, min: string, example: string) =>
  withRules(
    byteQuantity(
      (size) => `must be a quantity of at least ${min}, such as ${example}, not "${size}"`,
      (size) => parseByteQuantity(size)! >= parseByteQuantity(min)!,
    ),
    { rule: `quantity(self).compareTo(quantity('${min}')) >= 0`, message: `${path} must be at least ${min}` },
  )

const LOOPBACK_INTERFACE_MESSAGE = 'cannot be lo: other hosts cannot reach the loopback interface'

/** Linux limits interface names to 15 characters. */
const interfaceNameSchema = (path: string) =>
  withRules(
    v.pipe(
      stringMatching(
        /^[A-Za-z0-9_][A-Za-z0-9_.@-]*$/,
        15,
        (name) =>
          `"${name}" is not a valid network interface name (at most 15 characters, such as eth0); run ip -br link on a node to list them`,
      ),
      v.check((name) => name !== 'lo', LOOPBACK_INTERFACE_MESSAGE),
    ),
    { rule: "self != 'lo'", message: `${path} ${LOOPBACK_INTERFACE_MESSAGE}` },
  )

const resourcesSchema = (requests: string, limits: string) => {
  const quantities = v.record(STRING, v.union([STRING, v.number()]))
  return v.object({ requests: optional(quantities, requests), limits: optional(quantities, limits) })
}

const IMAGE_SCHEMA = v.object({
  repository: withImplicitDefault(STRING, '', "Image repository. Defaults to the operator's repository."),
  tag: optional(STRING, "Image tag, which determines the version. Defaults to the operator's version."),
  pullPolicy: withDefault(
    v.picklist(['Always', 'IfNotPresent', 'Never']),
    'IfNotPresent',
    'Image pull policy.',
  ),
  pullSecrets: withImplicitDefault(
    v.array(objectName('Secret')),
    [],
    'Names of image pull Secrets in the same namespace.',
  ),
})

const STORAGE_SCHEMA = withRules(
  v.object({
    size: withDefault(
      minBytesRule('spec.storage.size', '256Mi', '2Gi'),
      '2Gi',
      "Size of each replica's volume. It can be increased if the StorageClass allows volume expansion, " +
        'but never decreased.',
    ),
    className: optional(
      objectName('StorageClass'),
      'StorageClass of the volumes. Immutable. Defaults to the default StorageClass.',
    ),
    retention: withDefault(
      v.picklist(['Retain', 'Delete']),
      'Retain',
      'Whether volumes are kept (Retain) or deleted (Delete) when the TrackerCluster is deleted or ' +
        'scaled down.',
    ),
  }),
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
)

const serviceSchema = <Entries extends v.ObjectEntries>(name: 'udp' | 'http', entries: Entries) =>
  withRules(
    v.object({
      type: withDefault(
        v.picklist(['ClusterIP', 'NodePort', 'LoadBalancer']),
        'LoadBalancer',
        'Service type.',
      ),
      nodePort: optional(
        PORT,
        "Node port of a NodePort or LoadBalancer Service. It must be in the API server's node port range. " +
          'If unset, the API server allocates one.',
      ),
      annotations: withImplicitDefault(
        STRING_MAP,
        {},
        'Annotations for the Service, typically used to configure the load balancer.',
      ),
      externalTrafficPolicy: withDefault(
        v.picklist(['Local', 'Cluster']),
        'Local',
        'External traffic policy of the Service. Local preserves client IP addresses, which the tracker ' +
          'returns to other peers. Cluster hides them.',
      ),
      loadBalancerClass: optional(
        STRING,
        'Load balancer class of the Service. Kubernetes does not allow changing it later.',
      ),
      loadBalancerSourceRanges: optional(
        boundedList(cidrSchema('192.0.2.0/24'), 64),
        'Client networks that the load balancer admits, in CIDR notation, if it supports this. By default ' +
          'all are admitted.',
      ),
      ...entries,
    }),
    {
      rule: "!has(self.nodePort) || self.type != 'ClusterIP'",
      message: `spec.services.${name}.nodePort cannot be set for a Service of type ClusterIP`,
      fieldPath: '.nodePort',
    },
  )

const PORT_DESCRIPTION = 'Port of the Service, and of the node if hostNetwork is set.'
const HTTP_PORT = withRules(PORT, {
  rule: 'self != 5560 && self != 8169',
  message: 'spec.services.http.port cannot be 5560 or 8169: the replicas use these ports internally',
})

const UDP_SERVICE = serviceSchema('udp', { port: withDefault(PORT, 6969, PORT_DESCRIPTION) })
const HTTP_SERVICE = serviceSchema('http', {
  port: withDefault(HTTP_PORT, 8168, PORT_DESCRIPTION),
  trustedProxies: withImplicitDefault(
    boundedList(cidrSchema('10.0.0.0/8'), 64),
    [],
    'Networks of proxies whose X-Forwarded-For header is trusted, in CIDR notation, such as the ' +
      "Ingress controller's pod network. By default no proxy is trusted.",
  ),
})
const PER_REPLICA_SERVICES = v.object({
  enabled: withDefault(
    BOOLEAN,
    false,
    'Create a UDP and an HTTP Service for each replica, of the same types as the shared Services. ' +
      'While a replica is unavailable, its Services fail over to another replica. Defaults to false, ' +
      'because each LoadBalancer Service may incur a cost.',
  ),
  annotations: withImplicitDefault(
    v.pipe(STRING_MAP, v.maxEntries(32)),
    {},
    "Annotations for each per-replica Service. $(ORDINAL) in a value is replaced with the replica's " +
      'ordinal, for example to assign addresses or host names.',
  ),
})

const SERVICES_SCHEMA = v.object({
  udp: withDefault(UDP_SERVICE, {}, 'Service for UDP (BEP 15).'),
  http: withDefault(HTTP_SERVICE, {}, 'Service for HTTP: announce, scrape, stats and metrics.'),
  perReplica: withImplicitDefault(
    PER_REPLICA_SERVICES,
    {},
    'Additional Services that give each replica its own address, for use as announce URL tiers (BEP 12).',
  ),
})

const XDP_SCHEMA = v.object({
  interface: optional(
    interfaceNameSchema('spec.xdp.interface'),
    'Node network interface on which to receive announces with AF_XDP, such as eth0. Requires ' +
      'hostNetwork, and the container starts as root. If unset, regular sockets are used.',
  ),
})

const MULTICAST_GROUP = stringMatching(
  /^(22[4-9]|23[0-9])(\.[0-9]{1,3}){3}:[0-9]{1,5}$/,
  21,
  (group) => `must be an IPv4 multicast group and port, such as 239.192.69.69:5556, not "${group}"`,
  (group) => multicastGroupPort(group) !== null,
)

const MULTICAST_SCHEMA = v.object({
  enabled: withDefault(
    BOOLEAN,
    false,
    'Run a multicast sidecar next to each replica. This implies hostNetwork and one node per replica.',
  ),
  interface: optional(
    interfaceNameSchema('spec.multicast.interface'),
    'Node network interface to listen on, such as eth1. It must have the same name on every node. ' +
      'Defaults to the interface of the default route.',
  ),
  group: withDefault(
    MULTICAST_GROUP,
    '239.192.69.69:5556',
    'IPv4 multicast group and port. Each cluster on a network link needs its own. The IPv6 group is ' +
      'ff15:: followed by the same four bytes.',
  ),
  resources: optional(
    resourcesSchema(
      'Resource requests of the sidecar container, such as memory: 128Mi.',
      'Resource limits of the sidecar container.',
    ),
    'Compute resources of the sidecar container. By default it requests 20m CPU and 96Mi of memory.',
  ),
})

const NETWORK_KEY = v.object({
  secretName: optional(
    objectName('Secret'),
    'Name of a Secret in the same namespace. If unset, the operator creates <name>-network-key.',
  ),
  key: withImplicitDefault(
    DATA_KEY_SCHEMA,
    NETWORK_KEY_ENTRY,
    'Entry of the Secret that holds the network key. Defaults to network.key.',
  ),
})

const CERTIFICATE_NAME = stringMatching(
  /^(\*\.)?[A-Za-z0-9]([A-Za-z0-9.-]*[A-Za-z0-9])?$|^[0-9a-fA-F:.]+$/,
  253,
  (name) => `"${name}" is not a DNS name or an IP address`,
)

const TLS_SCHEMA = withRules(
  v.object({
    mode: optional(
      MODE_SCHEMA,
      'TLS mode: "optional" (plaintext connections are also served), "required" (plaintext is allowed ' +
        'only for probes and from within the pod) or "off". Quote "off", or YAML parses it as a boolean. ' +
        'Defaults to "optional" if secretName is set, and to "off" otherwise.',
    ),
    secretName: optional(
      objectName('Secret'),
      'Name of a kubernetes.io/tls Secret in the same namespace. Changes to it take effect without a ' +
        'restart. If unset, the operator creates and renews the Secret <name>-tls, using its own CA.',
    ),
    dnsNames: withImplicitDefault(
      boundedList(CERTIFICATE_NAME, 32),
      [],
      'Additional DNS names and IP addresses for the operator-generated certificate. At most 32 entries.',
    ),
    hsts: withDefault(
      BOOLEAN,
      false,
      'Send the Strict-Transport-Security (HSTS) header, which tells browsers to use only HTTPS.',
    ),
  }),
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
)

const REPLICA_TLS = v.object({
  mode: optional(
    MODE_SCHEMA,
    'Replica TLS mode: "optional" (replicas authenticate with a certificate or the network key), ' +
      '"required" (with a certificate only) or "off". Quote "off", or YAML parses it as a boolean. A ' +
      'change between "off" and "required" goes through "optional" and takes two rolling updates. ' +
      'Defaults to "optional" if secretName is set, and to "off" otherwise.',
  ),
  secretName: optional(
    objectName('Secret'),
    'Name of a Secret in the same namespace with ca.crt, tls.crt and tls.key. The certificate must be ' +
      'valid for *.<name>-replicas.<namespace>.svc. If unset, the operator creates and renews the ' +
      'Secret <name>-replica-tls.',
  ),
})

/** An odd number of Raft voters, at most 7 because each voter adds commit latency. */
const VOTER_COUNT = withRules(
  v.pipe(
    integerInRange(1, 7),
    v.check(
      (n) => n % 2 === 1,
      ({ input }) => `must be odd: ${input} voters tolerate no more failures than ${input - 1}`,
    ),
  ),
  {
    rule: 'self % 2 == 1',
    message: 'spec.maxVoters must be odd: an even number of voters adds no fault tolerance',
  },
)

const KEEPALIVE_SCHEMA = withRules(
  stringMatching(
    /^([0-9]+(ms|s|m))+$/,
    16,
    (duration) => `must be a duration from 50ms to 1m, such as 500ms or 1s, not "${duration}"`,
    (duration) => durationMs(duration)! >= 50 && durationMs(duration)! <= 60_000,
  ),
  {
    rule: "duration(self) >= duration('50ms') && duration(self) <= duration('1m')",
    message: 'spec.keepalive must be a duration from 50ms to 1m',
  },
)

const INVALID_OPTION_VALUE = 'must be a single-line string; quote numbers and booleans'
const OPTION_VALUE = v.pipe(
  // biome-ignore lint/suspicious/noControlCharactersInRegex: the pattern rejects NUL
  stringMatching(/^[^\n\x00]*$/, 4096, () => INVALID_OPTION_VALUE),
  v.minLength(1, INVALID_OPTION_VALUE),
)
const QUOTED_RESERVED_OPTIONS = Object.keys(RESERVED_OPTIONS).map((name) => `'${name}'`)

const OPTIONS_SCHEMA = withRules(
  v.pipe(v.record(STRING, OPTION_VALUE), v.maxEntries(64)),
  {
    rule: "self.all(name, name.matches('^[a-z][a-z0-9-]*$'))",
    message:
      'spec.options keys must be option names from skep tracker --help-all, without the leading dashes',
  },
  {
    rule: `!self.exists(name, name in [${QUOTED_RESERVED_OPTIONS.join(', ')}])`,
    message:
      'spec.options contains an option that the operator manages; most such options have their own spec field',
  },
)

const AUTOSCALING_SCHEMA = withRules(
  v.object({
    min: withDefault(REPLICA_COUNT, 3, 'Minimum number of replicas.'),
    max: withDefault(REPLICA_COUNT, 9, 'Maximum number of replicas.'),
    announcesPerSecondPerReplica: withDefault(
      integerInRange(1, 100_000_000),
      20_000,
      'Target announce rate per replica. The cluster scales up when the rate is above the target and ' +
        'down when it is well below.',
    ),
    memoryPercent: withDefault(
      integerInRange(1, 100),
      85,
      'Swarm table usage, in percent, above which the status warns that the cluster needs more memory ' +
        'rather than more replicas.',
    ),
    upAfterSeconds: withDefault(
      integerInRange(0, 86_400),
      30,
      'Seconds that the load must stay high before scaling up.',
    ),
    downAfterSeconds: withDefault(
      integerInRange(0, 86_400),
      300,
      'Seconds that the load must stay low before scaling down.',
    ),
  }),
  {
    rule: 'self.min <= self.max',
    message: 'spec.autoscaling.min must not exceed spec.autoscaling.max',
    fieldPath: '.min',
  },
)

const TOPOLOGY_SPREAD = v.object({
  nodes: withDefault(
    SPREAD_POLICY,
    'Preferred',
    'Spreading across nodes: Required (at most one replica per node), Preferred (best effort) or Off.',
  ),
  zones: withDefault(
    SPREAD_POLICY,
    'Preferred',
    'Spreads replicas evenly across zones (maxSkew 1), so a zone can hold several replicas. Required ' +
      'leaves a pod pending if it would exceed the skew, Preferred schedules it anyway, and Off ' +
      'disables spreading.',
  ),
})

const COPIED_FIELD_DESCRIPTION = 'Copied to the field of the same name in the pod spec.'

const POD_SCHEMA = withRules(
  v.object({
    labels: withImplicitDefault(STRING_MAP, {}, 'Additional labels for the pods.'),
    annotations: withImplicitDefault(STRING_MAP, {}, 'Additional annotations for the pods.'),
    nodeSelector: withImplicitDefault(STRING_MAP, {}, COPIED_FIELD_DESCRIPTION),
    tolerations: withImplicitDefault(boundedList(ANY_OBJECT, 64), [], 'Tolerations for the pods.'),
    affinity: optional(
      ANY_OBJECT,
      'Affinity rules for the pods. They replace the anti-affinity that the operator generates.',
    ),
    priorityClassName: optional(STRING, COPIED_FIELD_DESCRIPTION),
    runtimeClassName: optional(STRING, COPIED_FIELD_DESCRIPTION),
    serviceAccountName: optional(
      STRING,
      'ServiceAccount of the pods. Replicas never call the Kubernetes API. If unset, the operator ' +
        'creates one.',
    ),
    terminationGracePeriodSeconds: withDefault(
      integerInRange(10, 3600),
      60,
      'Seconds that a terminating pod has before it is killed. Must be at least drainSeconds + 10.',
    ),
    drainSeconds: withDefault(
      integerInRange(0, 600),
      5,
      'Seconds that a terminating replica keeps serving while load balancers stop routing to it, from 0 ' +
        'to 600.',
    ),
  }),
  {
    rule: 'self.terminationGracePeriodSeconds >= self.drainSeconds + 10',
    message: 'spec.pod.terminationGracePeriodSeconds must be at least spec.pod.drainSeconds + 10',
    fieldPath: '.terminationGracePeriodSeconds',
  },
)

const ROLLOUT_SCHEMA = v.object({
  surge: withDefault(BOOLEAN, false, 'Run one extra replica during a rolling update.'),
  settleSeconds: withDefault(
    integerInRange(0, 3600),
    5,
    'Seconds that an updated pod must be ready before the next pod is replaced, from 0 to 3600.',
  ),
})

const RESTORE_FROM = withRules(
  v.object({
    backup: optional(
      objectName('TrackerBackup'),
      'Name of a TrackerBackup in the same namespace. Its latest successful backup is restored unless ' +
        'file is set.',
    ),
    claimName: optional(
      objectName('PersistentVolumeClaim'),
      'Name of a PersistentVolumeClaim that holds backup files. Mutually exclusive with backup.',
    ),
    file: optional(
      v.pipe(STRING, v.maxLength(1024)),
      'Path of the backup file within the volume. Defaults to the newest file.',
    ),
  }),
  {
    rule: 'has(self.backup) != has(self.claimName)',
    message: 'spec.restoreFrom requires exactly one of backup and claimName',
  },
)

const SPEC_FIELDS = v.object({
  replicas: withDefault(
    REPLICA_COUNT,
    3,
    'Number of tracker pods, from 1 to 32. All replicas serve clients. The largest odd number of them ' +
      'that does not exceed maxVoters are Raft voters, and the rest are learners.',
  ),
  maxVoters: withDefault(
    VOTER_COUNT,
    5,
    'Maximum number of Raft voters: 1, 3, 5 or 7. More voters tolerate more failures but increase ' +
      'write latency.',
  ),
  tolerateFailures: optional(
    integerInRange(0, 3),
    'Number of simultaneous replica failures that the cluster must tolerate, from 0 to 3. A value of ' +
      'n requires at least 2n+1 replicas and voters. If unset, no minimum is enforced.',
  ),
  image: withDefault(IMAGE_SCHEMA, {}, 'Container image of the replicas. The tag determines their version.'),
  storage: withDefault(STORAGE_SCHEMA, {}, 'Persistent volume of each replica.'),
  services: withDefault(
    SERVICES_SCHEMA,
    {},
    'Services through which clients reach the cluster. UDP and HTTP have separate Services.',
  ),
  hostNetwork: withDefault(
    BOOLEAN,
    false,
    "Run the pods in the host's network namespace, which avoids all address translation. Each replica " +
      'then needs its own node.',
  ),
  xdp: withImplicitDefault(
    XDP_SCHEMA,
    {},
    "Serve UDP announces with AF_XDP (experimental) for higher throughput per core. This traffic bypasses the node's " +
      'firewall, connection tracking and NetworkPolicies.',
  ),
  multicast: withDefault(
    MULTICAST_SCHEMA,
    {},
    "Lets clients on the nodes' local network discover and query the cluster by multicast, without " +
      'knowing its address.',
  ),
  networkKey: withImplicitDefault(
    NETWORK_KEY,
    {},
    'Shared secret from which the keys that encrypt traffic between replicas are derived. If unset, ' +
      'the operator generates one.',
  ),
  tls: withImplicitDefault(
    TLS_SCHEMA,
    {},
    'TLS for client connections: HTTPS, secure WebSocket and the control API.',
  ),
  replicaTls: withImplicitDefault(
    REPLICA_TLS,
    {},
    'Mutual TLS between replicas, as an alternative to authentication with the network key.',
  ),
  passkeys: optional(
    MODE_SCHEMA,
    'Whether clients need a passkey: "off" (passkeys are ignored), "optional" (an invalid passkey is ' +
      'rejected) or "required". Quote "off", or YAML parses it as a boolean. If unset, the value set ' +
      'with `skep ctl settings` applies, which is initially "off".',
  ),
  tickets: optional(MODE_SCHEMA, 'Deprecated: use passkeys, which takes precedence.'),
  denyNetworks: optional(
    boundedList(
      cidrSchema('192.0.2.0/24', (range) => parseNetwork(range) !== null),
      1000,
    ),
    'Client networks that the tracker does not serve, in CIDR notation such as 192.0.2.0/24. At most ' +
      '1000 entries; [] clears the list. If unset, the list is managed with `skep ctl access networks`, ' +
      'so removing this field leaves the current list active.',
  ),
  consistency: withDefault(
    v.picklist(['committed', 'relaxed']),
    'committed',
    'When the tracker responds to a request that changes state: "committed" (after a majority of ' +
      'voters has written it to disk) or "relaxed" (without waiting for the commit). Defaults to ' +
      '"committed".',
  ),
  keepalive: withDefault(
    KEEPALIVE_SCHEMA,
    '1s',
    'Raft heartbeat interval, as a duration from 50ms to 1m, such as 500ms.',
  ),
  missed: withDefault(
    integerInRange(2, 100),
    2,
    'Number of missed heartbeats after which the leader is considered failed, from 2 to 100. Together ' +
      'with keepalive, it determines the election timeout.',
  ),
  memory: withDefault(
    minBytesRule('spec.memory', '16Mi', '512Mi'),
    '512Mi',
    "Memory for each replica's swarm table, as a quantity such as 512Mi. Immutable after the cluster " +
      'has bootstrapped.',
  ),
  allowPrivate: withDefault(
    v.picklist(['auto', 'on', 'off']),
    'auto',
    'How to treat peers with private IP addresses: "auto" (return them only to clients that also have ' +
      'private addresses), "on" (treat them like any other peer) or "off" (reject them). Quote "on" and ' +
      '"off", or YAML parses them as booleans. Defaults to "auto".',
  ),
  preferHighest: withDefault(
    BOOLEAN,
    false,
    'Transfer leadership back to the highest-ranked replica once it has caught up. Defaults to false, ' +
      'which leaves leadership where it is.',
  ),
  options: withImplicitDefault(
    OPTIONS_SCHEMA,
    {},
    'Additional `skep tracker` options, keyed by flag name without the leading dashes. Options that ' +
      'the operator manages are rejected.',
  ),
  purgeOnDelete: withDefault(
    BOOLEAN,
    false,
    "Erase each replica's Raft log and snapshots from its volume when the TrackerCluster is deleted.",
  ),
  autoscaling: optional(
    AUTOSCALING_SCHEMA,
    'Scales the number of replicas with the announce rate. If unset, the cluster has the fixed size ' +
      'given by replicas.',
  ),
  resources: optional(
    resourcesSchema(
      'Resource requests of the tracker container, such as cpu: 2.',
      'Resource limits of the tracker container. The memory limit must be at least spec.memory plus 256Mi.',
    ),
    'Compute resources of the tracker container. By default it requests 100m CPU, and spec.memory ' +
      'plus 256Mi of memory.',
  ),
  topologySpread: withDefault(TOPOLOGY_SPREAD, {}, 'How replicas are spread across nodes and zones.'),
  pod: withDefault(POD_SCHEMA, {}, 'Additional settings for the replica pods.'),
  paused: withDefault(BOOLEAN, false, 'Pause reconciliation. The operator only updates the status.'),
  hibernated: withDefault(BOOLEAN, false, 'Stop all pods but keep their volumes.'),
  rollout: withDefault(ROLLOUT_SCHEMA, {}, 'Rolling update settings.'),
  replaceAfterSeconds: withDefault(
    integerInRange(30, 86_400),
    300,
    'Seconds that a replica may be unreachable before the operator recreates it with an empty volume, ' +
      'from 30 to 86400.',
  ),
  restoreFrom: optional(
    RESTORE_FROM,
    'Backup to initialize a new cluster from. Used only at bootstrap and immutable afterwards.',
  ),
})

export const CLUSTER_SPEC = withRules(
  SPEC_FIELDS,
  {
    rule: '!has(self.tolerateFailures) || (has(self.autoscaling) ? self.autoscaling.min : self.replicas) >= 2 * self.tolerateFailures + 1',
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
)
