// Labels, annotations and owner references of a cluster's objects. Selectors use only the immutable identity
// labels. Other labels, such as versions, can change while pods are running, and a selector that included
// them would stop matching those pods.

import type { KubeObject } from './clients.ts'
import { GROUP, type TrackerCluster, VERSION } from './types.ts'

/** Annotations that users set on a TrackerCluster to request one-time actions. */
export const ANNOTATIONS = {
  /**
   * Recovers a cluster that lost its quorum from one surviving replica. The value must be `<clusterID> I
   * accept losing what only the lost replicas had`.
   */
  recover: 'skep.dev/recover',
  /** Setting this annotation to a new value rotates the operator-generated network key. */
  rotateKey: 'skep.dev/rotate-key',
  /** Setting this annotation to a new value triggers a rolling restart, with the leader last. */
  restart: 'skep.dev/restart',
  /** Setting this annotation to an image tag allows that tag even if it is over one minor version away. */
  allowSkew: 'skep.dev/allow-skew',
} as const

/** Confirmation text that must follow the cluster ID and a space in the `skep.dev/recover` annotation. */
export const RECOVER_CONFIRMATION = 'I accept losing what only the lost replicas had'
export const FINALIZER = 'skep.dev/cluster'

/**
 * Label that holds the name of the TrackerCluster that an object belongs to. Apart from its custom resources,
 * the operator caches only objects with this label.
 */
export const CLUSTER_LABEL = 'skep.dev/cluster'
/** Label that names the component of a cluster that an object belongs to. `ClusterPart` lists the values. */
export const PART_LABEL = 'skep.dev/part'
/** Label that holds the name of the TrackerBackup that an object belongs to. */
export const BACKUP_LABEL = 'skep.dev/backup'
/** Label that holds a Job's purpose: restore, recover or purge. */
export const PURPOSE_LABEL = 'skep.dev/purpose'
/** Label that is set to `https` on an HTTP Service that requires TLS. */
export const SCHEME_LABEL = 'skep.dev/scheme'
export const ORDINAL_LABEL = 'skep.dev/ordinal'
/** Label that holds the pod's name. The StatefulSet controller sets it. */
export const POD_LABEL = 'statefulset.kubernetes.io/pod-name'
/**
 * Annotation with a hash of the object as the operator last applied it. A different hash reveals that a field
 * was removed from the desired object.
 */
export const HASH_ANNOTATION = 'skep.dev/desired'
/** StatefulSet annotation with the replica count to restore after hibernation, which scales it to zero. */
export const SIZE_ANNOTATION = 'skep.dev/size'
/** Pod annotation with a hash of the replica's startup options. Changing it triggers a rolling update. */
export const CONFIG_ANNOTATION = 'skep.dev/config'
/**
 * Annotation on the network key Secret that holds the skep.dev/rotate-key value of its latest rotation.
 * `PHASE_ANNOTATION` holds the phase of that rotation.
 */
export const ROTATION_ANNOTATION = 'skep.dev/rotation'
export const PHASE_ANNOTATION = 'skep.dev/rotation-phase'

/**
 * Annotation on a generated certificate Secret that holds a hash of the certificate's host names.
 * `RENEW_ANNOTATION` holds the time at which the certificate is due for renewal.
 */
export const CERTIFICATE_NAMES_ANNOTATION = 'skep.dev/certificate-names'
export const RENEW_ANNOTATION = 'skep.dev/renew-after'

export type ClusterPart = 'replica' | 'peers' | 'udp' | 'http' | 'own-udp' | 'own-http' | 'job' | 'backup'

/** Returns the labels that never change during a cluster's lifetime, for use in selectors. */
export const selectorLabels = (cluster: string, part: ClusterPart): Record<string, string> => ({
  [CLUSTER_LABEL]: cluster,
  [PART_LABEL]: part,
})

export const standardLabels = (cluster: string, part: ClusterPart): Record<string, string> => ({
  'app.kubernetes.io/name': 'skep',
  'app.kubernetes.io/instance': cluster,
  'app.kubernetes.io/component': part,
  'app.kubernetes.io/managed-by': 'skep-operator',
  ...selectorLabels(cluster, part),
})

/**
 * Returns the owner reference by which an object is garbage collected with its owner. blockOwnerDeletion is
 * omitted because it requires permission to update the owner's finalizers.
 */
export const ownedBy = (owner: {
  readonly kind: string
  readonly metadata: { readonly name: string; readonly uid: string }
}): NonNullable<KubeObject['metadata']['ownerReferences']> => [
  {
    apiVersion: `${GROUP}/${VERSION}`,
    kind: owner.kind,
    name: owner.metadata.name,
    uid: owner.metadata.uid,
    controller: true,
  },
]

/** Returns the metadata for an object owned by the cluster. */
export const ownedMetadata = (
  { kind, metadata }: Pick<TrackerCluster, 'kind' | 'metadata'>,
  name: string,
  part: ClusterPart,
  annotations: Readonly<Record<string, string>> = {},
): KubeObject['metadata'] => ({
  name,
  namespace: metadata.namespace,
  labels: standardLabels(metadata.name, part),
  ...(Object.keys(annotations).length === 0 ? {} : { annotations }),
  ownerReferences: ownedBy({ kind, metadata }),
})

/** Returns the label selector for all replica pods, regardless of template revision. */
export const replicaSelector = (cluster: string): string =>
  Object.entries(selectorLabels(cluster, 'replica'))
    .map(([key, value]) => `${key}=${value}`)
    .join(',')
