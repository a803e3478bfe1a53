// API paths of the kinds that the operator uses. The table is static; API discovery is not used.

import type { ClusterScopedKind, WatchedKind } from '../api/clients.ts'
import { GROUP, VERSION } from '../api/types.ts'

export type Kind = WatchedKind | ClusterScopedKind | 'Lease' | 'Event'

const resourceLocation = (
  base: string,
  plural: string,
): { readonly base: string; readonly plural: string } => ({
  base,
  plural,
})
const SKEP_API = `/apis/${GROUP}/${VERSION}`

const KINDS: Readonly<Record<Kind, { readonly base: string; readonly plural: string }>> = {
  TrackerCluster: resourceLocation(SKEP_API, 'trackerclusters'),
  TorrentPolicy: resourceLocation(SKEP_API, 'torrentpolicies'),
  TrackerBackup: resourceLocation(SKEP_API, 'trackerbackups'),
  ConfigMap: resourceLocation('/api/v1', 'configmaps'),
  Secret: resourceLocation('/api/v1', 'secrets'),
  ServiceAccount: resourceLocation('/api/v1', 'serviceaccounts'),
  Service: resourceLocation('/api/v1', 'services'),
  Pod: resourceLocation('/api/v1', 'pods'),
  PersistentVolumeClaim: resourceLocation('/api/v1', 'persistentvolumeclaims'),
  EndpointSlice: resourceLocation('/apis/discovery.k8s.io/v1', 'endpointslices'),
  PodDisruptionBudget: resourceLocation('/apis/policy/v1', 'poddisruptionbudgets'),
  StatefulSet: resourceLocation('/apis/apps/v1', 'statefulsets'),
  Job: resourceLocation('/apis/batch/v1', 'jobs'),
  CronJob: resourceLocation('/apis/batch/v1', 'cronjobs'),
  Node: resourceLocation('/api/v1', 'nodes'),
  Namespace: resourceLocation('/api/v1', 'namespaces'),
  Lease: resourceLocation('/apis/coordination.k8s.io/v1', 'leases'),
  Event: resourceLocation('/apis/events.k8s.io/v1', 'events'),
}

/**
 * Returns the API path of an object, or of the collection if `name` is omitted. A null `namespace` means
 * cluster scope. `part` is a subresource.
 */
export const pathOf = (kind: Kind, namespace: string | null, name?: string, part?: string): string => {
  const { base, plural } = KINDS[kind]
  const prefix = namespace === null ? base : `${base}/namespaces/${encodeURIComponent(namespace)}`
  return [prefix, plural, name === undefined ? undefined : encodeURIComponent(name), part]
    .filter((piece) => piece !== undefined)
    .join('/')
}

export const apiVersionOf = (kind: Kind): string => KINDS[kind].base.replace(/^\/apis?\//, '')
