// The dependencies of a reconcile, and the per-cluster state that is kept between reconciles. That state is
// only a cache, so losing it in a restart is harmless.

import type { KubeObject, KubernetesApi, ReplicaControlApi } from '../api/clients.ts'
import { selectorLabels } from '../api/labels.ts'
import type { MemberReport } from '../api/observed.ts'
import type { TrackerCluster } from '../api/types.ts'
import { newWriteTracker, type WriteTracker } from '../kube/recent-writes.ts'
import type { IssueCertificate } from '../resources/certificates.ts'

export type ReconcileContext = {
  readonly api: KubernetesApi
  readonly replicaControl: ReplicaControlApi
  /** Returns milliseconds since the epoch. */
  nowMs(): number
  /** Generates a random network key of at least 32 characters. */
  generateNetworkKey(): string
  readonly issueCertificate: IssueCertificate
  /** Repository of the operator's own image, or '' if it is not configured. */
  readonly defaultImageRepository: string
  /** The operator's version, which is the default image tag. */
  readonly version: string
  /** Per-cluster state by `namespace/name`. */
  readonly clusterStates: Map<string, ClusterState>
}

/** A pod's last status report, and the error of the last request if it failed. */
export type LastStatusReport = {
  readonly podUid: string
  readonly report: MemberReport | null
  readonly recordedAtMs: number
  readonly error: string
}

export type ClusterState = {
  readonly recentWrites: WriteTracker
  /** Last status reports by pod name. */
  readonly lastReports: Map<string, LastStatusReport>
  /** The cluster's network keys, active key first. members.ts derives its bearer tokens from them. */
  networkKeys: readonly string[]
  /** Pinned PEM certificates for TLS connections to the replicas, newest first. */
  pinnedCertificates: readonly string[]
  /** Error message of the last step, or '' if it succeeded. */
  lastStepError: string
  /** The cached Nodes and the namespace's Pod Security level, which determine whether multicast can work. */
  multicastEnvironment: {
    readonly nodes: readonly KubeObject[] | null
    readonly podSecurityLevel: string
    readonly recordedAtMs: number
  } | null
  /**
   * The resource generation, Raft leader and term at the last sync of the cluster-wide settings with the
   * spec, and the time of that sync.
   */
  lastSettingsSync: { readonly generationLeaderAndTerm: string; readonly recordedAtMs: number }
}

/** Returns a cluster's replica pods from the cache. */
export const replicaPodsOf = (
  api: Pick<KubernetesApi, 'list'>,
  { metadata }: Pick<TrackerCluster, 'metadata'>,
): readonly KubeObject[] => api.list('Pod', metadata.namespace, selectorLabels(metadata.name, 'replica'))

export const clusterKey = (namespace: string, name: string): string => `${namespace}/${name}`

export const clusterStateOf = (
  context: Pick<ReconcileContext, 'clusterStates'>,
  { metadata }: Pick<TrackerCluster, 'metadata'>,
): ClusterState => {
  const key = clusterKey(metadata.namespace, metadata.name)
  const state = context.clusterStates.get(key) ?? {
    recentWrites: newWriteTracker(),
    lastReports: new Map(),
    networkKeys: [],
    pinnedCertificates: [],
    lastStepError: '',
    multicastEnvironment: null,
    lastSettingsSync: { generationLeaderAndTerm: '', recordedAtMs: 0 },
  }
  context.clusterStates.set(key, state)
  return state
}
