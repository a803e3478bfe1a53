// Builds the replicas' StatefulSet, which is used only to create pods and volumes. Pods start in parallel,
// because otherwise a cluster that lost pod 0 could never recover. The OnDelete strategy lets the planner
// choose the rollout order, with the leader last. The planner also decides the size. podManagementPolicy,
// serviceName, the selector and the volume claim template are immutable.

import type { KubeObject } from '../api/clients.ts'
import type { ResolvedSpec } from '../api/defaults.ts'
import { ownedMetadata, SIZE_ANNOTATION, selectorLabels, standardLabels } from '../api/labels.ts'
import { replicasServiceName } from '../api/names.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { podTemplate } from './pod.ts'
import { sidecarContainer } from './sidecar.ts'

/** Size and storage class of an existing StatefulSet's volume claim template, which is immutable. */
export type VolumeTemplate = { readonly size: string; readonly className?: string }

export const statefulSet = (
  resource: TrackerCluster,
  s: ResolvedSpec,
  decisions: OwnedObjectDecisions,
  existing: VolumeTemplate | null,
): KubeObject => {
  const { name } = resource.metadata
  const volume = existing ?? s.storage
  return {
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: ownedMetadata(resource, name, 'replica', { [SIZE_ANNOTATION]: String(decisions.size) }),
    spec: {
      replicas: decisions.replicas,
      serviceName: replicasServiceName(name),
      podManagementPolicy: 'Parallel',
      updateStrategy: { type: 'OnDelete' },
      revisionHistoryLimit: 5,
      // Only the operator deletes volumes, after their member has been removed from the Raft configuration.
      // Deleting the StatefulSet by mistake must not delete data.
      persistentVolumeClaimRetentionPolicy: { whenDeleted: 'Retain', whenScaled: 'Retain' },
      selector: { matchLabels: selectorLabels(name, 'replica') },
      template: podTemplate(resource, s, s.multicast.enabled ? [sidecarContainer(s)] : []),
      volumeClaimTemplates: [
        {
          apiVersion: 'v1',
          kind: 'PersistentVolumeClaim',
          metadata: { name: 'data', labels: standardLabels(name, 'replica') },
          spec: claimSpec(volume),
        },
      ],
    },
  }
}

export const claimSpec = (volume: VolumeTemplate): object => ({
  accessModes: ['ReadWriteOnce'],
  volumeMode: 'Filesystem',
  ...(volume.className === undefined ? {} : { storageClassName: volume.className }),
  resources: { requests: { storage: volume.size } },
})

type ClaimTemplate = {
  readonly spec?: {
    readonly storageClassName?: string
    readonly resources?: { readonly requests?: { readonly storage?: string } }
  }
}

export const volumeTemplateOf = (object: KubeObject): VolumeTemplate | null => {
  const [template] = (object.spec?.volumeClaimTemplates ?? []) as readonly ClaimTemplate[]
  const size = template?.spec?.resources?.requests?.storage
  if (size === undefined) return null
  const className = template?.spec?.storageClassName
  return { size, ...(className === undefined ? {} : { className }) }
}
