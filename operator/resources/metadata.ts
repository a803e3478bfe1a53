// Adds the user's labels and annotations to the objects that the operator creates.

import type { KubeObject } from '../api/clients.ts'
import type { TrackerClusterSpec } from '../api/types.ts'
import { nonCryptoHashHex } from '../api/units.ts'

type Metadata = Partial<Record<'labels' | 'annotations', Readonly<Record<string, string>> | undefined>>
type ObjectOrTemplate = Pick<KubeObject, 'spec'> & { readonly metadata: Metadata }

/**
 * Returns the object with `spec.commonLabels` and `spec.commonAnnotations`, also in its Job and pod
 * templates. A pod template gets those of `spec.pod` too. The operator's own entries win, because selectors
 * need them.
 */
export function withUserMetadata<O extends ObjectOrTemplate>(object: O, cluster: TrackerClusterSpec): O {
  const { metadata, spec } = object
  const pod = spec?.containers ? cluster.pod : undefined
  const labels = { ...cluster.commonLabels, ...pod?.labels, ...metadata.labels }
  const annotations = { ...cluster.commonAnnotations, ...pod?.annotations, ...metadata.annotations }
  const template = ['template', 'jobTemplate'].find((key) => spec?.[key])
  return {
    ...object,
    metadata: { ...metadata, labels, ...(Object.keys(annotations).length > 0 && { annotations }) },
    ...(template && { spec: { ...spec, [template]: withUserMetadata(spec![template] as O, cluster) } }),
  }
}

/** Returns a hash of the labels and annotations for all objects, or undefined if the spec has none. */
export function userMetadataHashOf({
  commonLabels,
  commonAnnotations,
}: TrackerClusterSpec): string | undefined {
  return (
    (commonLabels ?? commonAnnotations) && nonCryptoHashHex(JSON.stringify([commonLabels, commonAnnotations]))
  )
}
