// Lets Helm change a cluster whose size `kubectl scale` or an autoscaler has set. Such a scaler becomes the
// field manager of `spec.replicas`, so a server-side apply of any revision with another number would conflict.

import type { KubeObject } from '../api/clients.ts'
import { EXTERNAL_REPLICAS_ANNOTATION } from '../api/labels.ts'
import { clusterState, type ReconcileContext } from './context.ts'

/** Removes the scalers from the field managers of a cluster with `cluster.replicas=external`. */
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
  const { managedFields: all = [], resourceVersion } = live?.metadata ?? {}
  const managedFields = all.filter(({ subresource }) => subresource !== 'scale')
  if (managedFields.length === all.length) return
  const done = await api.patchMetadata('TrackerCluster', namespace, name, { managedFields, resourceVersion })
  clusterState(context, cached).recentWrites.recordWrite(done, context.nowMs())
}
