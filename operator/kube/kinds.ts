// API paths of the kinds that the operator uses. The table is static; API discovery is not used.

import type { ClusterScopedKind, WatchedKind } from '../api/clients.ts'
import { GROUP, VERSION } from '../api/types.ts'

export type Kind = WatchedKind | ClusterScopedKind | 'Lease' | 'Event'

const at = (base: string, plural: string): { readonly base: string; readonly plural: string } => ({
  base,
  plural,
})
const SKEP_API = `/apis/${GROUP}/${VERSION}`

const KINDS: Readonly<Record<Kind, { readonly base: string; readonly plural: string }>> = {
  TrackerCluster: at(SKEP_API, 'trackerclusters'),
  TorrentPolicy: at(SKEP_API, 'torrentpolicies'),
  TrackerBackup: at(SKEP_API, 'trackerbackups'),
  ConfigMap: at('/api/v1', 'configmaps'),
  Secret: at('/api/v1', 'secrets'),
  ServiceAccount: at('/api/v1', 'serviceaccounts'),
  Service: at('/api/v1', 'services'),
  Pod: at('/api/v1', 'pods'),
  PersistentVolumeClaim: at('/api/v1', 'persistentvolumeclaims'),
  EndpointSlice: at('/apis/discovery.k8s.io/v1', 'endpointslices'),
  PodDisruptionBudget: at('/apis/policy/v1', 'poddisruptionbudgets'),
  StatefulSet: at('/apis/apps/v1', 'statefulsets'),
  Job: at('/apis/batch/v1', 'jobs'),
  CronJob: at('/apis/batch/v1', 'cronjobs'),
  Node: at('/api/v1', 'nodes'),
  Namespace: at('/api/v1', 'namespaces'),
  Lease: at('/apis/coordination.k8s.io/v1', 'leases'),
  Event: at('/apis/events.k8s.io/v1', 'events'),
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
