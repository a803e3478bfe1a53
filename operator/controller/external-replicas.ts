// Leaves `spec.replicas` without a field manager while `kubectl scale` or an autoscaler sets it. With a
// scaler as its manager, Helm's server-side apply of a revision with another number would conflict. With Helm
// as its manager, a revision without a number would reset it.

import type { KubeObject } from '../api/clients.ts'
import { EXTERNAL_REPLICAS_ANNOTATION } from '../api/labels.ts'
import { clusterState, type ReconcileContext } from './context.ts'

/** Removes `spec.replicas` from the managed fields of a cluster with `cluster.replicas=external`. */
export async function releaseReplicasField(
  context: ReconcileContext,
  namespace: string,
  name: string,
): Promise<void> {
  const { api } = context
  const cached = api.getCached('TrackerCluster', namespace, name)
  if (cached?.metadata.annotations?.[EXTERNAL_REPLICAS_ANNOTATION] === undefined) return
  // The cache omits the field managers.
  const live: KubeObject | null = await api.getFromServer('TrackerCluster', namespace, name)
  const { managedFields = [], resourceVersion } = live?.metadata ?? {}
  const owned = managedFields.flatMap(({ fieldsV1 }) =>
    fieldsV1?.['f:spec']?.['f:replicas'] ? fieldsV1 : [],
  )
  if (owned.length === 0) return
  for (const fields of owned) {
    delete fields['f:spec']!['f:replicas']
    // An empty set would stand for the spec itself.
    if (Object.keys(fields['f:spec']!).length === 0) delete fields['f:spec']
  }
  const done = await api.patchMetadata('TrackerCluster', namespace, name, { managedFields, resourceVersion })
  clusterState(context, cached).recentWrites.recordWrite(done, context.nowMs())
}
