// Builds the replicas' StatefulSet, which is used only to create pods and volumes. Pods start in parallel,
// because otherwise a cluster that lost pod 0 could never recover. The OnDelete strategy lets the planner
// choose the rollout order, with the leader last. The planner also decides the size. podManagementPolicy,
// serviceName, the selector and the volume claim template are immutable.

import type { KubeObject } from '../api/clients.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import {
  ownedObjectMetadata,
  REPLICA_COUNT_ANNOTATION,
  rootClusterNameOf,
  selectorLabels,
  standardLabels,
} from '../api/labels.ts'
import { headlessServiceName } from '../api/names.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { buildPodTemplate } from './pod.ts'
import { buildMulticastSidecar } from './sidecar.ts'

/** Size and storage class of an existing StatefulSet's volume claim template, which is immutable. */
export type VolumeSizeAndClass = { readonly size: string; readonly className?: string | undefined }

export const buildStatefulSet = (
  resource: TrackerCluster,
  s: SpecWithDefaults,
  decisions: OwnedObjectDecisions,
  existing: VolumeSizeAndClass | null,
): KubeObject => {
  const { name } = resource.metadata
  const volume = existing ?? s.storage
  return {
    apiVersion: 'apps/v1',
    kind: 'StatefulSet',
    metadata: ownedObjectMetadata(resource, name, 'replica', {
      [REPLICA_COUNT_ANNOTATION]: String(decisions.replicasWhenNotHibernated),
    }),
    spec: {
      replicas: decisions.statefulSetReplicas,
      serviceName: headlessServiceName(rootClusterNameOf(resource)),
      podManagementPolicy: 'Parallel',
      updateStrategy: { type: 'OnDelete' },
      revisionHistoryLimit: 5,
      // Only the operator deletes volumes, after their member has been removed from the Raft configuration.
      // Deleting the StatefulSet by mistake must not delete data.
      persistentVolumeClaimRetentionPolicy: { whenDeleted: 'Retain', whenScaled: 'Retain' },
      selector: { matchLabels: selectorLabels(name, 'replica') },
      template: buildPodTemplate(resource, s, s.multicast.enabled ? [buildMulticastSidecar(s)] : []),
      volumeClaimTemplates: [
        {
          apiVersion: 'v1',
          kind: 'PersistentVolumeClaim',
          metadata: { name: 'data', labels: standardLabels(name, 'replica') },
          spec: buildVolumeClaimSpec(volume),
        },
      ],
    },
  }
}

export const buildVolumeClaimSpec = (volume: VolumeSizeAndClass): object => ({
  accessModes: ['ReadWriteOnce'],
  volumeMode: 'Filesystem',
  ...(volume.className === undefined ? {} : { storageClassName: volume.className }),
  resources: { requests: { storage: volume.size } },
})

type VolumeClaimTemplate = {
  readonly spec?: {
    readonly storageClassName?: string
    readonly resources?: { readonly requests?: { readonly storage?: string } }
  }
}

export const volumeSizeAndClassOf = (object: KubeObject): VolumeSizeAndClass | null => {
  const [template] = (object.spec?.volumeClaimTemplates ?? []) as readonly VolumeClaimTemplate[]
  const size = template?.spec?.resources?.requests?.storage
  if (size === undefined) return null
  const className = template?.spec?.storageClassName
  return { size, ...(className === undefined ? {} : { className }) }
}
