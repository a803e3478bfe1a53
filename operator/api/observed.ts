// The observed state of one cluster in one reconcile, as plain data: cached Kubernetes objects and each
// replica's status report with its age. controller/observe.ts collects it, and it is the planner's only input
// about the cluster. The planner (plan/) decides whether a replica is lost or has caught up.

import type { TlsMode, TrackerCluster } from './types.ts'

export type ObservedCluster = {
  readonly resource: TrackerCluster
  /** Describes a cache that is out of date, or null if all are current. The planner waits while it is set. */
  readonly staleCacheReason: string | null
  /**
   * Error message of the last attempted step, from the API server or a replica. Empty if the step succeeded.
   */
  readonly lastStepError: string
  /**
   * Owned objects that are missing or differ from those that resources/ builds from the resource and the
   * planner's decisions (plan/decisions.ts).
   */
  readonly drift: readonly DriftedObject[]
  /** The bootstrap settings in the cluster's ConfigMap, or null if the ConfigMap does not exist. */
  readonly config: ObservedBootstrapConfig | null
  readonly key: ObservedNetworkKey | null
  /** One entry for each certificate that the spec requires. */
  readonly certificates: readonly ObservedCertificate[]
  readonly statefulSet: ObservedStatefulSet | null
  readonly pods: readonly ObservedPod[]
  readonly claims: readonly ObservedClaim[]
  /** Null if multicast is not enabled in the spec. */
  readonly multicast: ObservedMulticast | null
  readonly services: readonly ObservedService[]
  /** The Services that give each replica its own address (spec.services.perReplica). */
  readonly replicaServices: readonly ObservedReplicaService[]
  readonly jobs: readonly ObservedJob[]
  /** The latest status report of each replica pod, or the error of the request for it. */
  readonly members: readonly ObservedMember[]
  /** Number of ready endpoints of the UDP Service. */
  readonly readyEndpointCount: number
  /** The operator's version, which is the default image tag. */
  readonly version: string
}

export type ObjectKind =
  | 'ConfigMap'
  | 'Secret'
  | 'ServiceAccount'
  | 'Service'
  | 'PodDisruptionBudget'
  | 'StatefulSet'
/** An owned Kubernetes object that is missing (`absent`) or differs from its desired state. */
export type DriftedObject = { readonly kind: ObjectKind; readonly name: string; readonly absent: boolean }

/**
 * Bootstrap mode for pods without data. With `create`, pod 0 may form a new cluster. With `join`, pods may
 * only join an existing one.
 */
export type BootstrapMode = 'create' | 'join'

export type ObservedBootstrapConfig = {
  readonly bootstrap: BootstrapMode
  /**
   * The cluster ID, or null before bootstrap. The ConfigMap keeps it in case the resource's status is lost.
   */
  readonly clusterID: string | null
}

export type ObservedNetworkKey = {
  readonly secretName: string
  /** True if the operator generated the key. Only such keys are rotated. */
  readonly generated: boolean
  /** IDs (hashes) of the network keys, active key first. Empty if there is no usable key. */
  readonly names: readonly string[]
  /**
   * The Secret's skep.dev/rotation annotation: the skep.dev/rotate-key value that last changed it, or '' if
   * it was never rotated.
   */
  readonly rotation: string
  /**
   * The Secret's skep.dev/rotation-phase annotation. Adding: old key first, new key second. Swapping: new key
   * first, old key second. Done: only the new key.
   */
  readonly phase: 'Adding' | 'Swapping' | 'Done'
}

/** Whether a certificate secures client or replica-to-replica connections. Also used as its volume name. */
export type CertificatePurpose = 'tls' | 'replica-tls'

export type ObservedCertificate = {
  readonly purpose: CertificatePurpose
  readonly secretName: string
  /** True if the operator generates the certificate. */
  readonly generated: boolean
  /** Describes what is missing from the Secret, or '' if it is complete. */
  readonly error: string
}

export type ObservedStatefulSet = {
  readonly uid: string
  /** The StatefulSet's spec.replicas. */
  readonly replicas: number
  /** The skep.dev/size annotation: the replica count when the cluster is not hibernated. */
  readonly size: number
  /** True if the pod template has the multicast sidecar. */
  readonly multicast: boolean
  /** TLS mode in the pod template. */
  readonly tls: TlsMode
  readonly replicaTls: TlsMode
  /** Name of the replica TLS Secret that the template mounts, or '' if there is none. */
  readonly replicaSecret: string
  /**
   * Revision of the template for new pods. Empty until the StatefulSet controller has observed the latest
   * generation.
   */
  readonly revision: string
  readonly deleting: boolean
}

export type ObservedPod = {
  readonly name: string
  readonly ordinal: number
  readonly uid: string
  readonly revision: string
  readonly phase: 'Pending' | 'Running' | 'Succeeded' | 'Failed' | 'Unknown'
  readonly ready: boolean
  /** When `ready` last changed, in milliseconds since the epoch, or null if unknown. */
  readonly readySinceMs: number | null
  readonly deleting: boolean
  /** Creation time of the pod, in milliseconds since the epoch. */
  readonly createdAtMs: number
  /** Node name, or '' until the pod is scheduled. */
  readonly node: string
  readonly hostIP?: string
  /**
   * Kubernetes' reason why the container is not running, such as CrashLoopBackOff, ImagePullBackOff or
   * Unschedulable. Empty if it is running.
   */
  readonly waitingReason: string
  readonly waitingMessage?: string
  /** Exit code of the container's last termination, or null if it never terminated. */
  readonly exitCode: number | null
}

export type ObservedClaim = {
  readonly name: string
  readonly ordinal: number
  readonly uid: string
  readonly phase: 'Pending' | 'Bound' | 'Lost'
  readonly deleting: boolean
  /** Storage size that the PersistentVolumeClaim requests, in bytes, or 0 if unknown. */
  readonly requestedBytes: number
}

export type ObservedService = {
  readonly name: string
  readonly protocol: 'udp' | 'http'
  readonly type: string
  readonly externalTrafficPolicy: string
  readonly nodePort: number | null
  /** Load balancer ingress addresses. */
  readonly loadBalancerAddresses: readonly string[]
}

/** A Service that gives one replica its own address (spec.services.perReplica). */
export type ObservedReplicaService = {
  readonly name: string
  readonly uid: string
  readonly ordinal: number
  /** Ordinal of the pod that the Service selects, or null if its selector names no replica pod. */
  readonly target: number | null
}

/** Observed state that determines whether multicast discovery can work. */
export type ObservedMulticast = {
  /**
   * Number of nodes that can run a replica, given cordons, taints, the node selector and the host ports used
   * by other clusters. Null if nodes cannot be read, there are too many to list, or the count is not needed.
   */
  readonly eligibleNodeCount: number | null
  /** Other clusters, as `namespace/name`, whose replicas occupy the ports on otherwise eligible nodes. */
  readonly clustersUsingHostPorts: readonly string[]
  /** An older cluster that uses the same multicast group, as `namespace/name`, or '' if none is visible. */
  readonly conflictingCluster: string
  /** Pod Security level that the namespace enforces. Empty if there is none or it cannot be read. */
  readonly podSecurityLevel: string
  /** The state of the multicast sidecar of each pod that has one. */
  readonly sidecars: readonly ObservedSidecar[]
}

export type ObservedSidecar = {
  readonly ordinal: number
  /** The sidecar's own explanation of why it is not listening, or '' if it is listening. */
  readonly error: string
}

export type JobPurpose = 'restore' | 'recover' | 'purge'
export type ObservedJob = {
  readonly name: string
  readonly purpose: JobPurpose
  readonly ordinal: number
  readonly state: 'running' | 'succeeded' | 'failed'
  /** The reason and message of the Job's Failed condition, or '' if the Job has not failed. */
  readonly message: string
}

/** The latest status report from a pod's replica. */
export type ObservedMember = {
  readonly pod: string
  readonly ordinal: number
  /** UID of the queried pod. A report from an earlier pod with the same name does not apply. */
  readonly podUid: string
  /** Age of `report` in milliseconds, or Infinity if the replica never responded. */
  readonly ageMs: number
  readonly report: MemberReport | null
  /** Why the last status request failed, or '' if it succeeded. */
  readonly error: string
}

/** The parts of the control API's StatusResponse that the planner uses. IDs are decimal strings. */
export type MemberReport = {
  readonly name: string
  readonly version: string
  readonly ready: boolean
  readonly notReadyReason: string
  /**
   * What the replica is waiting for before it can create or join a cluster, or '' once it is a member. Until
   * then the report's Raft and swarm table fields are empty.
   */
  readonly bootstrapPendingReason: string
  readonly draining: boolean
  /** IDs (hashes) of the network keys that the replica accepts, active key first. */
  readonly networkKeyIds: readonly string[]
  readonly clusterID: string
  readonly memberID: string
  readonly isLeader: boolean
  /** Raft member ID of the leader, or '0' if no leader is known. */
  readonly leaderID: string
  readonly term: number
  readonly commitIndex: number
  readonly lastIndex: number
  /** True during a membership change or joint consensus. */
  readonly membershipChanging: boolean
  /**
   * What the replicas' own membership controller is waiting for, such as a replacement catching up. Empty if
   * nothing is pending.
   */
  readonly membershipPendingReason: string
  /** Why the replica was removed from the cluster, or '' if it is a member. */
  readonly removalReason: string
  readonly members: readonly RaftMember[]
  readonly announcesPerSecond: number
  /** Number of announces since the replica started. */
  readonly announceCount: number
  readonly privateAnnounceCount: number
  readonly torrentCount: number
  readonly peerCount: number
  /** Fraction of the swarm table's capacity in use, from 0 to 1. */
  readonly swarmTableUsage: number
  readonly diskFull: boolean
  /** Why AF_XDP is inactive. Empty if it is active, and null if the replica does not report on it. */
  readonly xdpError: string | null
  readonly certificates: readonly CertificateReport[]
}

/** State of a certificate that a replica has loaded. */
export type CertificateReport = {
  readonly purpose: CertificatePurpose
  /** Expiry time of the certificate, in milliseconds since the epoch. */
  readonly expiresAtMs: number
  /** Why the current certificate files could not be loaded, or '' if they are in use. */
  readonly error: string
}

/** A Raft member as seen by one replica. Only the leader knows `lagEntries` and `lastContactMsAgo`. */
export type RaftMember = {
  readonly id: string
  readonly name: string
  readonly voter: boolean
  /** Number of log entries that the member is behind, or null if unknown. */
  readonly lagEntries: number | null
  /**
   * Milliseconds since the leader last heard from this member. Null if it has not heard from the member yet,
   * and 0 for the leader itself.
   */
  readonly lastContactMsAgo: number | null
  /** ID of the lost voter that this member replaces, or '0' if it replaces none. */
  readonly replacedMemberID: string
  readonly diskFailing: boolean
  readonly draining: boolean
}
