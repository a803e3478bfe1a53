// Builds the replicas' ServiceAccount. Replicas never call the Kubernetes API, so no token is mounted and no
// role is bound.

import type { KubeObject } from '../api/clients.ts'
import { ownedObjectMetadata } from '../api/labels.ts'
import { serviceAccountName } from '../api/names.ts'
import type { TrackerCluster } from '../api/types.ts'

export function buildServiceAccount(
  resource: TrackerCluster,
): KubeObject & { automountServiceAccountToken: false } {
  return {
    apiVersion: 'v1',
    kind: 'ServiceAccount',
    metadata: ownedObjectMetadata(resource, serviceAccountName(resource.metadata.name), 'replica'),
    automountServiceAccountToken: false,
  }
}
