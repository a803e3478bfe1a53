// Types of the skep.dev/v1alpha1 custom resources. The CRDs are generated from this file, and the field
// docstrings become the descriptions shown by `kubectl explain`. Defaults are applied in defaults.ts and
// specs are validated in validate.ts.

export const GROUP = 'skep.dev'
export const VERSION = 'v1alpha1'

/** Limits on the spec, shared with the CRD schema. */
export const LIMITS = {
  /** Maximum number of members that the tracker supports. */
  replicas: 32,
  /** More voters add commit latency. Seven tolerate three failures. */
  maxVoters: 7,
  tolerateFailures: 3,
  /** The cluster name, with a suffix such as "-replicas" and an ordinal, must fit in a DNS label. */
  nameLength: 50,
} as const

export type ObjectMeta = {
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

export type TrackerCluster = {
  readonly apiVersion: 'skep.dev/v1alpha1'
  readonly kind: 'TrackerCluster'
  readonly metadata: ObjectMeta
  readonly spec: TrackerClusterSpec
  readonly status?: TrackerClusterStatus
}

export type TrackerClusterSpec = {
  /**
   * Number of tracker pods, from 1 to 32. All replicas serve clients. The largest odd number of them that
   * does not exceed maxVoters are Raft voters, and the rest are learners. Defaults to 3.
   */
  readonly replicas?: number
  /**
   * Maximum number of Raft voters: 1, 3, 5 or 7. More voters tolerate more failures but increase write
   * latency. Defaults to 5.
   */
  readonly maxVoters?: number
  /**
   * Number of simultaneous replica failures that the cluster must tolerate, from 0 to 3. A value of n
   * requires at least 2n+1 replicas and voters. If unset, no minimum is enforced.
   */
  readonly tolerateFailures?: number
  /** Container image of the replicas. The tag determines their version. */
  readonly image?: Image
  /** Persistent volume of each replica. */
  readonly storage?: Storage
  /** Services through which clients reach the cluster. UDP and HTTP have separate Services. */
  readonly services?: {
    readonly udp?: UdpService
    readonly http?: HttpService
    /** Additional Services that give each replica its own address, for use as announce URL tiers (BEP 12). */
    readonly perReplica?: PerReplica
  }
  /**
   * Run the pods in the host's network namespace, which avoids all address translation. Each replica then
   * needs its own node. Defaults to false.
   */
  readonly hostNetwork?: boolean
  /**
   * Serve UDP announces with AF_XDP for higher throughput per core. This traffic bypasses the node's
   * firewall, connection tracking and NetworkPolicies.
   */
  readonly xdp?: Xdp
  /**
   * Lets clients on the nodes' local network discover and query the cluster by multicast, without knowing its
   * address.
   */
  readonly multicast?: Multicast
  /**
   * Shared secret from which the keys that encrypt traffic between replicas are derived. If unset, the
   * operator generates one.
   */
  readonly networkKey?: { readonly secretName?: string; readonly key?: string }
  /** TLS for client connections: HTTPS, secure WebSocket and the control API. */
  readonly tls?: Tls
  /** Mutual TLS between replicas, as an alternative to authentication with the network key. */
  readonly replicaTls?: ReplicaTls
  /**
   * Whether clients need a passkey: "off" (passkeys are ignored), "optional" (an invalid passkey is rejected)
   * or "required". Quote "off", or YAML parses it as a boolean. If unset, the value set with `skep ctl
   * settings` applies, which is initially "off".
   */
  readonly passkeys?: 'off' | 'optional' | 'required'
  /** Deprecated: use passkeys, which takes precedence. */
  readonly tickets?: 'off' | 'optional' | 'required'
  /**
   * Client networks that the tracker does not serve, in CIDR notation such as 192.0.2.0/24. At most 1000
   * entries; [] clears the list. If unset, the list is managed with `skep ctl access networks`, so removing
   * this field leaves the current list active.
   */
  readonly denyNetworks?: readonly string[]
  /**
   * When the tracker responds to a request that changes state: "committed" (after a majority of voters has
   * written it to disk) or "relaxed" (without waiting for the commit). Defaults to "committed".
   */
  readonly consistency?: 'committed' | 'relaxed'
  /** Raft heartbeat interval, as a duration from 50ms to 1m, such as 500ms. Defaults to 1s. */
  readonly keepalive?: string
  /**
   * Number of missed heartbeats after which the leader is considered failed, from 2 to 100. Together with
   * keepalive, it determines the election timeout. Defaults to 2.
   */
  readonly missed?: number
  /**
   * Memory for each replica's swarm table, as a quantity such as 512Mi. Immutable after the cluster has
   * bootstrapped. Defaults to 512Mi.
   */
  readonly memory?: string
  /**
   * How to treat peers with private IP addresses: "auto" (return them only to clients that also have private
   * addresses), "on" (treat them like any other peer) or "off" (reject them). Defaults to "auto".
   */
  readonly allowPrivate?: 'auto' | 'on' | 'off'
  /**
   * Transfer leadership back to the highest-ranked replica once it has caught up. Defaults to false, which
   * leaves leadership where it is.
   */
  readonly preferHighest?: boolean
  /**
   * Additional `skep tracker` options, keyed by flag name without the leading dashes. Options that the
   * operator manages are rejected.
   */
  readonly options?: Readonly<Record<string, string>>
  /**
   * Erase each replica's Raft log and snapshots from its volume when the TrackerCluster is deleted. Defaults
   * to false.
   */
  readonly purgeOnDelete?: boolean
  /**
   * Scales the number of replicas with the announce rate. If unset, the cluster has the fixed size given by
   * replicas.
   */
  readonly autoscaling?: Autoscaling
  /**
   * Compute resources of the tracker container. By default it requests 100m CPU, and spec.memory plus 256Mi
   * of memory.
   */
  readonly resources?: Resources
  /** How replicas are spread across nodes and zones. */
  readonly topologySpread?: TopologySpread
  /** Additional settings for the replica pods. */
  readonly pod?: PodOverrides
  /** Pause reconciliation. The operator only updates the status. Defaults to false. */
  readonly paused?: boolean
  /** Stop all pods but keep their volumes. Defaults to false. */
  readonly hibernated?: boolean
  readonly rollout?: Rollout
  /**
   * Seconds that a replica may be unreachable before the operator recreates it with an empty volume, from 30
   * to 86400. Defaults to 300.
   */
  readonly replaceAfterSeconds?: number
  /** Backup to initialize a new cluster from. Used only at bootstrap and immutable afterwards. */
  readonly restoreFrom?: RestoreFrom
}

export type Image = {
  /** Image repository. Defaults to the operator's own. */
  readonly repository?: string
  /** Image tag. Defaults to the operator's version. */
  readonly tag?: string
  /** Image pull policy. Defaults to IfNotPresent. */
  readonly pullPolicy?: 'Always' | 'IfNotPresent' | 'Never'
  /** Names of image pull Secrets in the same namespace. */
  readonly pullSecrets?: readonly string[]
}

export type Storage = {
  /**
   * Size of each replica's volume. It can be increased but not decreased. The operator resizes the existing
   * claims, which requires a StorageClass that allows volume expansion. Defaults to 2Gi.
   */
  readonly size?: string
  /** StorageClass of the volumes. Immutable. Defaults to the Kubernetes cluster's default StorageClass. */
  readonly className?: string
  /**
   * Whether volumes are kept (Retain) or deleted (Delete) when the TrackerCluster is deleted or scaled down.
   * Defaults to Retain.
   */
  readonly retention?: 'Retain' | 'Delete'
}

export type ServiceSpec = {
  /** Service type. Defaults to LoadBalancer. */
  readonly type?: 'ClusterIP' | 'NodePort' | 'LoadBalancer'
  /**
   * Node port of a NodePort or LoadBalancer Service. It must be in the API server's node port range. If
   * unset, the API server allocates one.
   */
  readonly nodePort?: number
  /** Annotations for the Service, typically used to configure the load balancer. */
  readonly annotations?: Readonly<Record<string, string>>
  /**
   * External traffic policy of the Service. Local preserves client IP addresses, which the tracker returns to
   * other peers. Cluster hides them. Defaults to Local.
   */
  readonly externalTrafficPolicy?: 'Local' | 'Cluster'
  readonly loadBalancerClass?: string
  /**
   * Client networks that the load balancer admits, in CIDR notation, if it supports this. By default all are
   * admitted.
   */
  readonly loadBalancerSourceRanges?: readonly string[]
}
export type UdpService = ServiceSpec & {
  /** Port of the UDP Service, and of the node if hostNetwork is set. Defaults to 6969. */
  readonly port?: number
}
export type HttpService = ServiceSpec & {
  /** Port of the HTTP Service, and of the node if hostNetwork is set. Defaults to 8168. */
  readonly port?: number
  /**
   * Networks of proxies whose X-Forwarded-For header is trusted, in CIDR notation, such as the Ingress
   * controller's pod network. By default no proxy is trusted.
   */
  readonly trustedProxies?: readonly string[]
}

export type PerReplica = {
  /**
   * Create a UDP and an HTTP Service for each replica, of the same types as the shared Services. While a
   * replica is unavailable, its Services fail over to another replica. Defaults to false, because each
   * LoadBalancer Service may incur a cost.
   */
  readonly enabled?: boolean
  /**
   * Annotations for each per-replica Service. $(ORDINAL) in a value is replaced with the replica's ordinal,
   * for example to assign addresses or host names.
   */
  readonly annotations?: Readonly<Record<string, string>>
}

export type Xdp = {
  /**
   * Node network interface on which to receive announces with AF_XDP, such as eth0. Requires hostNetwork, and
   * the container starts as root. If unset, regular sockets are used.
   */
  readonly interface?: string
}

export type Multicast = {
  /**
   * Run a multicast sidecar next to each replica. This implies hostNetwork and one node per replica. Defaults
   * to false.
   */
  readonly enabled?: boolean
  /**
   * Node network interface to listen on, such as eth1. It must have the same name on every node. Defaults to
   * the interface of the default route.
   */
  readonly interface?: string
  /**
   * IPv4 multicast group and port. Each cluster on a network link needs its own. The IPv6 group is ff15::
   * followed by the same four bytes. Defaults to 239.192.69.69:5556.
   */
  readonly group?: string
  /** Compute resources of the sidecar container. By default it requests 20m CPU and 96Mi of memory. */
  readonly resources?: Resources
}

export type TlsMode = 'off' | 'optional' | 'required'

export type Tls = {
  /**
   * TLS mode: "optional" (plaintext connections are also served), "required" (plaintext is allowed only for
   * probes and from within the pod) or "off". Quote "off", or YAML parses it as a boolean. Defaults to
   * "optional" if secretName is set, and to "off" otherwise.
   */
  readonly mode?: TlsMode
  /**
   * Name of a kubernetes.io/tls Secret in the same namespace. Changes to it take effect without a restart. If
   * unset, the operator creates and renews the Secret <name>-tls, using its own CA.
   */
  readonly secretName?: string
  /** Additional DNS names and IP addresses for the operator-generated certificate. At most 32 entries. */
  readonly dnsNames?: readonly string[]
  /**
   * Send the Strict-Transport-Security (HSTS) header, which tells browsers to use only HTTPS. Defaults to
   * false.
   */
  readonly hsts?: boolean
}

export type ReplicaTls = {
  /**
   * Replica TLS mode: "optional" (replicas authenticate with a certificate or the network key), "required"
   * (with a certificate only) or "off". Quote "off", or YAML parses it as a boolean. A change between "off"
   * and "required" goes through "optional" and takes two rolling updates. Defaults to "optional" if
   * secretName is set, and to "off" otherwise.
   */
  readonly mode?: TlsMode
  /**
   * Name of a Secret in the same namespace with ca.crt, tls.crt and tls.key. The certificate must be valid
   * for *.<name>-replicas.<namespace>.svc. If unset, the operator creates and renews the Secret
   * <name>-replica-tls.
   */
  readonly secretName?: string
}

export type Autoscaling = {
  /** Minimum number of replicas. Defaults to 3. */
  readonly min?: number
  /** Maximum number of replicas. Defaults to 9. */
  readonly max?: number
  /**
   * Target announce rate per replica. The cluster scales up when the rate is above the target and down when
   * it is well below. Defaults to 20000.
   */
  readonly announcesPerSecondPerReplica?: number
  /**
   * Swarm table usage, in percent, above which the status warns that the cluster needs more memory rather
   * than more replicas. Defaults to 85.
   */
  readonly memoryPercent?: number
  /** Seconds that the load must stay high before scaling up. Defaults to 30. */
  readonly upAfterSeconds?: number
  /** Seconds that the load must stay low before scaling down. Defaults to 300. */
  readonly downAfterSeconds?: number
}

export type Resources = {
  readonly requests?: Readonly<Record<string, string>>
  readonly limits?: Readonly<Record<string, string>>
}

export type TopologySpread = {
  /**
   * Spreading across nodes: Required (at most one replica per node), Preferred (best effort) or Off. Defaults
   * to Preferred.
   */
  readonly nodes?: 'Required' | 'Preferred' | 'Off'
  /**
   * Spreading across zones: Required (replicas must be spread evenly), Preferred (best effort) or Off.
   * Defaults to Preferred.
   */
  readonly zones?: 'Required' | 'Preferred' | 'Off'
}

export type PodOverrides = {
  readonly labels?: Readonly<Record<string, string>>
  readonly annotations?: Readonly<Record<string, string>>
  readonly nodeSelector?: Readonly<Record<string, string>>
  /** Tolerations for the pods. */
  readonly tolerations?: readonly Readonly<Record<string, unknown>>[]
  /** Affinity rules for the pods. They replace the anti-affinity that the operator generates. */
  readonly affinity?: Readonly<Record<string, unknown>>
  readonly priorityClassName?: string
  readonly runtimeClassName?: string
  readonly serviceAccountName?: string
  /**
   * Seconds that a terminating pod has before it is killed. Must be at least drainSeconds + 10. Defaults to
   * 60.
   */
  readonly terminationGracePeriodSeconds?: number
  /**
   * Seconds that a terminating replica keeps serving while load balancers stop routing to it, from 0 to 600.
   * Defaults to 5.
   */
  readonly drainSeconds?: number
}

export type Rollout = {
  /** Run one extra replica during a rolling update. Defaults to false. */
  readonly surge?: boolean
  /**
   * Seconds that an updated pod must be ready before the next pod is replaced, from 0 to 3600. Defaults to 5.
   */
  readonly settleSeconds?: number
}

export type RestoreFrom = {
  /**
   * Name of a TrackerBackup in the same namespace. Its latest successful backup is restored unless file is
   * set.
   */
  readonly backup?: string
  /** Name of a PersistentVolumeClaim that holds backup files. Mutually exclusive with backup. */
  readonly claimName?: string
  /** Path of the backup file within the volume. Defaults to the newest file. */
  readonly file?: string
}

export type ConditionType =
  | 'Ready'
  | 'Progressing'
  | 'Degraded'
  | 'QuorumAtRisk'
  | 'Stalled'
  | 'ClientIPPreserved'
  | 'MulticastReady'
  | 'CertificatesReady'
  | 'XdpReady'

export type Condition = {
  readonly type: string
  readonly status: 'True' | 'False' | 'Unknown'
  /** Machine-readable reason for the condition, in CamelCase. */
  readonly reason: string
  /** Human-readable details about the condition. */
  readonly message: string
  /** Time at which the condition's status last changed, in RFC 3339 format. */
  readonly lastTransitionTime: string
  readonly observedGeneration: number
}

export type TrackerClusterStatus = {
  readonly observedGeneration?: number
  readonly conditions?: readonly Condition[]
  /**
   * Cluster ID of 32 hexadecimal digits, assigned at bootstrap. While it is set, no pod can bootstrap a new
   * cluster.
   */
  readonly clusterID?: string
  /** Name of the pod that is the Raft leader. Absent if no leader is known. */
  readonly leader?: string
  readonly term?: number
  /** Current number of pods. Used by the scale subresource. */
  readonly replicas?: number
  readonly readyReplicas?: number
  readonly voters?: number
  /** Desired number of replicas. With autoscaling, the operator chooses it. */
  readonly desiredReplicas?: number
  /** Deprecated: use desiredReplicas, which has the same value. */
  readonly wishedReplicas?: number
  /** Label selector for the pods. Used by the scale subresource. */
  readonly selector?: string
  readonly announcesPerSecond?: number
  readonly torrents?: number
  readonly peers?: number
  /** Oldest version among the running replicas. */
  readonly version?: string
  readonly members?: readonly MemberState[]
  readonly lastStep?: LastStep
  readonly autoscaling?: {
    /**
     * Time since which the load has been above the scale-up threshold, in RFC 3339 format. Absent if it is
     * not.
     */
    readonly highSince?: string
    readonly lowSince?: string
    readonly lastChange?: string
  }
  readonly networkKey?: {
    /** Value of the skep.dev/rotate-key annotation for the current or last rotation. */
    readonly rotation?: string
    readonly phase?: 'Adding' | 'Swapping' | 'Dropping' | 'Done'
  }
  readonly recovery?: Recovery
  /** True while an extra replica is running for a rolling update. */
  readonly surge?: boolean
  /**
   * What the operator is waiting for, and since when. Waiting too long for the same reason sets the Stalled
   * condition.
   */
  readonly waiting?: { readonly reason: string; readonly since: string }
}

export type MemberState = {
  /** Name of the member, which is also the name of its pod. */
  readonly name: string
  /** Raft member ID. It is a decimal string because it may exceed the precision of a JSON number. */
  readonly id?: string
  /** Role of the replica in the Raft group. Silent is the deprecated name of Unreachable. */
  readonly role: 'Leader' | 'Voter' | 'Learner' | 'Joining' | 'Removed' | 'Unreachable' | 'Silent' | 'Stopped'
  readonly ready: boolean
  /** Number of log entries that the member is behind the leader. Absent if unknown. */
  readonly lag?: number
  readonly version?: string
  readonly node?: string
  /** Time since which neither the operator nor the leader has heard from the member, in RFC 3339 format. */
  readonly silentSince?: string
  /** Explanation of why the member is not healthy. */
  readonly detail?: string
}

export type LastStep = {
  readonly kind: string
  readonly reason: string
  readonly message: string
  /** Hash of the step and of the observed state in which it was chosen. */
  readonly fingerprint: string
  /** Number of consecutive times that the step was chosen without any observable change. */
  readonly count: number
  /** Time of the step, in RFC 3339 format. */
  readonly at: string
}

/** Progress of the recovery of a cluster that has permanently lost its quorum. */
export type Recovery = {
  readonly phase: 'Stopping' | 'Rewriting' | 'Wiping' | 'Starting' | 'Done' | 'Refused'
  /** Value of the skep.dev/recover annotation that requested the recovery. */
  readonly accepted: string
  /**
   * Ordinal of the replica that the cluster is recovered from. Absent if no replica has data, in which case
   * an empty cluster is bootstrapped.
   */
  readonly survivor?: number
  /** Number of pods before the recovery. */
  readonly size: number
  readonly message: string
}

/** A declarative allow list or deny list of torrents, applied to all replicas of a cluster. */
export type TorrentPolicy = {
  readonly apiVersion: 'skep.dev/v1alpha1'
  readonly kind: 'TorrentPolicy'
  readonly metadata: ObjectMeta
  readonly spec: {
    /** Name of a TrackerCluster in the same namespace. Immutable. */
    readonly clusterName: string
    /**
     * List type: Allow (only the listed torrents are tracked) or Deny (the listed torrents are rejected). A
     * cluster can have one policy of each type. Immutable.
     */
    readonly list: 'Allow' | 'Deny'
    /**
     * Info hashes in hexadecimal or base32, or magnet links. At most 10000 entries. They are combined with
     * those from infoHashesFrom.
     */
    readonly infoHashes?: readonly string[]
    /** A ConfigMap in the same namespace whose values list info hashes, one per line. */
    readonly infoHashesFrom?: { readonly configMapName: string; readonly key?: string }
  }
  readonly status?: {
    readonly observedGeneration?: number
    readonly entries?: number
    readonly revision?: number
    /** Number of replicas that have applied the list, such as "3 of 3". */
    readonly appliedReplicas?: string
    /** Deprecated: use appliedReplicas, which has the same value. */
    readonly inForce?: string
    readonly conditions?: readonly Condition[]
  }
}

/** One-time or scheduled backups of a cluster to a persistent volume. */
export type TrackerBackup = {
  readonly apiVersion: 'skep.dev/v1alpha1'
  readonly kind: 'TrackerBackup'
  readonly metadata: ObjectMeta
  readonly spec: {
    /** Name of a TrackerCluster in the same namespace. Immutable. */
    readonly clusterName: string
    /** Backup schedule in cron format, in UTC. If unset, one backup is taken immediately. */
    readonly schedule?: string
    readonly suspend?: boolean
    /**
     * Number of backup files to keep, from 1 to 1000. Older files are deleted after a successful backup.
     * Defaults to 7.
     */
    readonly keep?: number
    readonly storage: {
      /**
       * Name of an existing PersistentVolumeClaim. If unset, the operator creates the claim <name>-backup.
       */
      readonly claimName?: string
      /** Size of the claim that the operator creates. Defaults to 10Gi. */
      readonly size?: string
      readonly className?: string
    }
  }
  readonly status?: {
    readonly observedGeneration?: number
    readonly lastSuccess?: string
    readonly lastFile?: string
    readonly lastBytes?: number
    readonly lastFailure?: string
    readonly conditions?: readonly Condition[]
  }
}
