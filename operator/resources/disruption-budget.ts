// Builds the PodDisruptionBudget, which allows one replica to be evicted at a time. `maxUnavailable` is
// relative to the StatefulSet's size, so it needs no update on scaling. `minAvailable` would be briefly wrong
// after every resize and would block all node drains if it were too high.
//
// The exception is a failed optional replica, which would use up `maxUnavailable` for as long as it is down.
// The budget then counts only the other replicas, so it allows no second eviction if that replica returns.

import type { KubeObject } from '../api/clients.ts'
import { ownedObjectMetadata, POD_NAME_LABEL, selectorLabels } from '../api/labels.ts'
import type { TrackerCluster } from '../api/types.ts'

export function buildPodDisruptionBudget(resource: TrackerCluster): KubeObject {
  const { members = [] } = resource.status ?? {}
  const values = members.filter((m) => m.skipped).map((m) => m.name)
  const selector = { matchLabels: selectorLabels(resource.metadata.name, 'replica') }
  return {
    apiVersion: 'policy/v1',
    kind: 'PodDisruptionBudget',
    metadata: ownedObjectMetadata(resource, resource.metadata.name, 'replica'),
    spec:
      values.length === 0
        ? { maxUnavailable: 1, selector }
        : {
            minAvailable: members.length - values.length - 1,
            selector: { ...selector, matchExpressions: [{ key: POD_NAME_LABEL, operator: 'NotIn', values }] },
          },
  }
}
