// Builds the PodDisruptionBudget, which allows one replica to be evicted at a time. `maxUnavailable` is
// relative to the StatefulSet's size, so it needs no update on scaling. `minAvailable` would be briefly wrong
// after every resize and would block all node drains if it were too high.

import type { KubeObject } from '../api/clients.ts'
import { ownedObjectMetadata, selectorLabels } from '../api/labels.ts'
import type { TrackerCluster } from '../api/types.ts'

export const buildPodDisruptionBudget = (resource: TrackerCluster): KubeObject => ({
  apiVersion: 'policy/v1',
  kind: 'PodDisruptionBudget',
  metadata: ownedObjectMetadata(resource, resource.metadata.name, 'replica'),
  spec: {
    maxUnavailable: 1,
    selector: { matchLabels: selectorLabels(resource.metadata.name, 'replica') },
  },
})
