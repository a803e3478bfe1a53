// API paths of the kinds that the operator uses. The table is static; API discovery is not used.

import type { ClusterScopedKind, WatchedKind } from '../api/clients.ts'
import { API_GROUP, API_VERSION } from '../api/types.ts'

export type Kind = WatchedKind | ClusterScopedKind | 'Lease' | 'Event'

function apiPathAndPlural(
  apiGroupPath: string,
  pluralName: string,
): { readonly apiGroupPath: string; readonly pluralName: string } {
  return {
    apiGroupPath,
    pluralName,
  }
}

const SKEP_API_PATH = `/apis/${API_GROUP}/${API_VERSION}`

const API_PATHS_BY_KIND: Readonly<
  Record<Kind, { readonly apiGroupPath: string; readonly pluralName: string }>
> = {
  TrackerCluster: apiPathAndPlural(SKEP_API_PATH, 'trackerclusters'),
  TorrentPolicy: apiPathAndPlural(SKEP_API_PATH, 'torrentpolicies'),
  TrackerBackup: apiPathAndPlural(SKEP_API_PATH, 'trackerbackups'),
  Torrent: apiPathAndPlural(SKEP_API_PATH, 'torrents'),
  ConfigMap: apiPathAndPlural('/api/v1', 'configmaps'),
  Secret: apiPathAndPlural('/api/v1', 'secrets'),
  ServiceAccount: apiPathAndPlural('/api/v1', 'serviceaccounts'),
  Service: apiPathAndPlural('/api/v1', 'services'),
  Pod: apiPathAndPlural('/api/v1', 'pods'),
  PersistentVolumeClaim: apiPathAndPlural('/api/v1', 'persistentvolumeclaims'),
  EndpointSlice: apiPathAndPlural('/apis/discovery.k8s.io/v1', 'endpointslices'),
  PodDisruptionBudget: apiPathAndPlural('/apis/policy/v1', 'poddisruptionbudgets'),
  StatefulSet: apiPathAndPlural('/apis/apps/v1', 'statefulsets'),
  Job: apiPathAndPlural('/apis/batch/v1', 'jobs'),
  CronJob: apiPathAndPlural('/apis/batch/v1', 'cronjobs'),
  Node: apiPathAndPlural('/api/v1', 'nodes'),
  Namespace: apiPathAndPlural('/api/v1', 'namespaces'),
  Lease: apiPathAndPlural('/apis/coordination.k8s.io/v1', 'leases'),
  Event: apiPathAndPlural('/apis/events.k8s.io/v1', 'events'),
}

/**
 * Returns the API path of an object, or of the collection if `name` is omitted. A null `namespace` means
 * cluster scope. `part` is a subresource.
 */
export function apiPathOf(kind: Kind, namespace: string | null, name?: string, part?: string): string {
  const { apiGroupPath, pluralName } = API_PATHS_BY_KIND[kind]
  const prefix =
    namespace === null ? apiGroupPath : `${apiGroupPath}/namespaces/${encodeURIComponent(namespace)}`
  return [prefix, pluralName, name === undefined ? undefined : encodeURIComponent(name), part]
    .filter((piece) => piece !== undefined)
    .join('/')
}

export function apiVersionOf(kind: Kind): string {
  return API_PATHS_BY_KIND[kind].apiGroupPath.replace(/^\/apis?\//, '')
}
