// API paths of the kinds that the operator uses. The table is static; API discovery is not used.

import type { ClusterScopedKind, WatchedKind } from '../api/clients.ts'
import { API_GROUP, API_VERSION } from '../api/types.ts'

export type Kind = WatchedKind | ClusterScopedKind | 'Lease' | 'Event'

/** All other kinds belong to the core group, `v1`. */
const KINDS_BY_API_VERSION: Readonly<Record<string, readonly Kind[]>> = {
  [`${API_GROUP}/${API_VERSION}`]: ['TrackerCluster', 'TorrentPolicy', 'TrackerBackup', 'Torrent'],
  'apps/v1': ['StatefulSet', 'DaemonSet'],
  'batch/v1': ['Job', 'CronJob'],
  'coordination.k8s.io/v1': ['Lease'],
  'discovery.k8s.io/v1': ['EndpointSlice'],
  'events.k8s.io/v1': ['Event'],
  'policy/v1': ['PodDisruptionBudget'],
}

/**
 * Returns the API path of an object, or of the collection if `name` is omitted. A null `namespace` means
 * cluster scope. `part` is a subresource.
 */
export function apiPathOf(kind: Kind, namespace: string | null, name?: string, part?: string): string {
  const apiVersion = apiVersionOf(kind)
  const apiGroupPath = apiVersion === 'v1' ? '/api/v1' : `/apis/${apiVersion}`
  const pluralName = `${kind.toLowerCase().replace(/y$/, 'ie')}s`
  const prefix =
    namespace === null ? apiGroupPath : `${apiGroupPath}/namespaces/${encodeURIComponent(namespace)}`
  return [prefix, pluralName, name === undefined ? undefined : encodeURIComponent(name), part]
    .filter((piece) => piece !== undefined)
    .join('/')
}

export function apiVersionOf(kind: Kind): string {
  return Object.entries(KINDS_BY_API_VERSION).find(([, kinds]) => kinds.includes(kind))?.[0] ?? 'v1'
}
