// The dependencies of a reconcile, and the per-cluster state that is kept between reconciles. That state is
// only a cache, so losing it in a restart is harmless.

import type { Api, KubeObject, Members } from '../api/clients.ts'
import { selectorLabels } from '../api/labels.ts'
import type { MemberReport } from '../api/observed.ts'
import type { TrackerCluster } from '../api/types.ts'
import { newWriteTracker, type WriteTracker } from '../kube/recent-writes.ts'
import type { IssueCertificate } from '../resources/certificates.ts'

export type ReconcileContext = {
  readonly api: Api
  readonly members: Members
  /** Returns milliseconds since the epoch. */
  nowMs(): number
  /** Generates a random network key of at least 32 characters. */
  generateKey(): string
  readonly issueCertificate: IssueCertificate
  /** Repository of the operator's own image, or '' if it is not configured. */
  readonly repository: string
  /** The operator's version, which is the default image tag. */
  readonly version: string
  /** Per-cluster state by `namespace/name`. */
  readonly clusterStates: Map<string, ClusterState>
}

/** A pod's last status report, and the error of the last request if it failed. */
export type LastReport = {
  readonly podUid: string
  readonly report: MemberReport | null
  readonly atMs: number
  readonly error: string
}

export type ClusterState = {
  readonly written: WriteTracker
  /** Last status reports by pod name. */
  readonly lastReports: Map<string, LastReport>
  /** The cluster's network keys, active key first. members.ts derives its bearer tokens from them. */
  keys: readonly string[]
  /** Pinned PEM certificates for TLS connections to the replicas, newest first. */
  certificates: readonly string[]
  /** Error message of the last step, or '' if it succeeded. */
  failure: string
  /** Cached nodes and Pod Security level for the multicast decision. */
  environment: {
    readonly nodes: readonly KubeObject[] | null
    readonly podSecurity: string
    readonly atMs: number
  } | null
  /** The generation, leader and term for which the settings were last synced, and the time of that sync. */
  settingsSynced: { readonly key: string; readonly atMs: number }
}

/** Returns a cluster's replica pods from the cache. */
export const replicasOf = (
  api: Pick<Api, 'list'>,
  { metadata }: Pick<TrackerCluster, 'metadata'>,
): readonly KubeObject[] => api.list('Pod', metadata.namespace, selectorLabels(metadata.name, 'replica'))

export const clusterKey = (namespace: string, name: string): string => `${namespace}/${name}`

export const clusterStateOf = (
  context: Pick<ReconcileContext, 'clusterStates'>,
  { metadata }: Pick<TrackerCluster, 'metadata'>,
): ClusterState => {
  const key = clusterKey(metadata.namespace, metadata.name)
  const state = context.clusterStates.get(key) ?? {
    written: newWriteTracker(),
    lastReports: new Map(),
    keys: [],
    certificates: [],
    failure: '',
    environment: null,
    settingsSynced: { key: '', atMs: 0 },
  }
  context.clusterStates.set(key, state)
  return state
}
