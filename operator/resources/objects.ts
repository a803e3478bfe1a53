// Builds all objects that a cluster owns, in apply order: the pods' dependencies first, the StatefulSet last.
// Each object is annotated with a hash of its content, so removed fields are detected as drift. Claims and
// Jobs are not included: the StatefulSet creates claims and the planner starts Jobs.

import type { KubeObject } from '../api/clients.ts'
import { effectiveSpec, type ResolvedSpec } from '../api/defaults.ts'
import { HASH_ANNOTATION } from '../api/labels.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { fingerprint } from '../api/units.ts'
import { certificateSecrets, type IssueCertificate, type StoredCertificate } from './certificates.ts'
import { configMap } from './config.ts'
import { disruptionBudget } from './disruption-budget.ts'
import { keySecret, type StoredNetworkKeys } from './secret.ts'
import { serviceAccount } from './service-account.ts'
import { httpService, perReplicaServices, replicasService, udpService } from './services.ts'
import { statefulSet, type VolumeTemplate } from './statefulset.ts'

/** Existing state that must be carried over because it is immutable or stored nowhere else. */
export type ExistingState = {
  readonly volumeTemplate: VolumeTemplate | null
  /** The operator-generated network keys, or null if there are none yet. */
  readonly networkKeys: StoredNetworkKeys | null
  /** Operator-generated certificates by Secret name. */
  readonly certificates: ReadonlyMap<string, StoredCertificate>
}

/**
 * Sources of new network keys, new certificates and the current time, passed in so that tests can fake them.
 */
export type Generators = {
  /** Generates a network key. */
  generateNetworkKey(): string
  readonly issueCertificate: IssueCertificate
  /** Returns the current time in milliseconds since the epoch. */
  nowMs(): number
}

export const desiredObjects = (
  resource: TrackerCluster,
  requested: ResolvedSpec,
  decisions: OwnedObjectDecisions,
  existing: ExistingState,
  generate: Generators,
): readonly KubeObject[] => {
  const s = effectiveSpec(requested, decisions)
  const keys = (): StoredNetworkKeys =>
    existing.networkKeys ?? { keyLines: [generate.generateNetworkKey()], rotationRequest: '', phase: 'Done' }
  return [
    configMap(resource, s, decisions),
    ...(s.networkKey.secretName === undefined ? [keySecret(resource, keys())] : []),
    // Build the certificate Secrets for the TLS modes that the spec requests, not those in effect, because
    // TLS is rolled out only after these Secrets exist.
    ...certificateSecrets(
      resource,
      requested,
      existing.certificates,
      generate.nowMs(),
      generate.issueCertificate,
    ),
    ...(s.pod.serviceAccountName === undefined ? [serviceAccount(resource)] : []),
    replicasService(resource),
    udpService(resource, s),
    httpService(resource, s),
    ...decisions.targets.flatMap((target, ordinal) => perReplicaServices(resource, s, ordinal, target)),
    disruptionBudget(resource),
    ...(decisions.startPods ? [statefulSet(resource, s, decisions, existing.volumeTemplate)] : []),
  ].map(withHashAnnotation)
}

/**
 * Returns the object with its content hash as an annotation. The hash excludes a Secret's data, because
 * annotations are not confidential. It also excludes volume claim templates, which are immutable and are
 * copied from the server's normalized form after the first reconcile.
 */
export const withHashAnnotation = (object: KubeObject): KubeObject => {
  const { data, spec, ...rest } = object
  const { volumeClaimTemplates: _, ...mutable } = spec ?? {}
  const hashInput = { ...rest, spec: mutable }
  const text = JSON.stringify(object.kind === 'Secret' ? hashInput : { ...hashInput, data })
  return {
    ...object,
    metadata: {
      ...object.metadata,
      annotations: { ...object.metadata.annotations, [HASH_ANNOTATION]: fingerprint(text) },
    },
  }
}
