// Builds all objects that a cluster owns, in apply order: the pods' dependencies first, the StatefulSet last.
// Each object is annotated with a hash of its content, so removed fields are detected as drift. Claims and
// Jobs are not included: the StatefulSet creates claims and the planner starts Jobs.

import type { KubeObject } from '../api/clients.ts'
import { type SpecWithDefaults, specWithDecisionsApplied } from '../api/defaults.ts'
import { DESIRED_STATE_HASH_ANNOTATION, shardNumberOf } from '../api/labels.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { TrackerCluster } from '../api/types.ts'
import { nonCryptoHashHex } from '../api/units.ts'
import {
  buildCertificateSecrets,
  type IssueCertificate,
  type StoredCertificateSecret,
} from './certificates.ts'
import { buildReplicaConfigMap } from './config.ts'
import { buildPodDisruptionBudget } from './disruption-budget.ts'
import { withUserMetadata } from './metadata.ts'
import { buildNetworkKeySecret, type StoredNetworkKeys } from './secret.ts'
import { buildServiceAccount } from './service-account.ts'
import {
  buildHeadlessService,
  buildHttpService,
  buildPerReplicaServices,
  buildUdpService,
} from './services.ts'
import { buildStatefulSet } from './statefulset.ts'

/** Existing state that must be carried over because it is immutable or stored nowhere else. */
export type StateToPreserve = {
  readonly volumeClaimTemplate: KubeObject | null
  /** The operator-generated network keys, or null if there are none yet. */
  readonly networkKeys: StoredNetworkKeys | null
  /** The operator-generated certificate, if there is one. */
  readonly certificate: StoredCertificateSecret | null
}

/**
 * Sources of new network keys, new certificates and the current time, passed in so that tests can fake them.
 */
export type SecretGenerators = {
  /** Generates a network key. */
  generateNetworkKey(): string
  readonly issueCertificate: IssueCertificate
  /** Returns the current time in milliseconds since the epoch. */
  nowMs(): number
}

export function buildDesiredObjects(
  resource: TrackerCluster,
  requested: SpecWithDefaults,
  decisions: OwnedObjectDecisions,
  existing: StateToPreserve,
  generate: SecretGenerators,
): readonly KubeObject[] {
  const s = specWithDecisionsApplied(requested, decisions)
  const keys = (): StoredNetworkKeys =>
    existing.networkKeys ?? {
      keysActiveFirst: [generate.generateNetworkKey()],
      rotationId: '',
      phase: 'Done',
    }
  return [
    buildReplicaConfigMap(resource, s, decisions),
    ...(s.networkKey.secretName === undefined ? [buildNetworkKeySecret(resource, keys())] : []),
    // Build the certificate Secret for the TLS mode that the spec requests, not the one in effect, because
    // TLS is rolled out only after the Secret exists.
    ...buildCertificateSecrets(
      resource,
      requested,
      existing.certificate,
      generate.nowMs(),
      generate.issueCertificate,
    ),
    ...(s.pod.serviceAccountName === undefined ? [buildServiceAccount(resource)] : []),
    ...(shardNumberOf(resource) === 0
      ? [buildHeadlessService(resource), buildUdpService(resource, s), buildHttpService(resource, s)]
      : []),
    ...decisions.serviceTargets.flatMap((target, ordinal) =>
      buildPerReplicaServices(resource, s, ordinal, target),
    ),
    buildPodDisruptionBudget(resource),
    ...(decisions.mayStartPods
      ? [buildStatefulSet(resource, s, decisions, existing.volumeClaimTemplate)]
      : []),
  ].map((object) => withHashAnnotation(withUserMetadata(object, resource.spec)))
}

/**
 * Returns the object with its content hash as an annotation. The hash excludes a Secret's data, because
 * annotations are not confidential. It also excludes volume claim templates, which are immutable and are
 * copied from the server's normalized form after the first reconcile.
 */
export function withHashAnnotation(object: KubeObject): KubeObject {
  const { data, spec, ...rest } = object
  const { volumeClaimTemplates: _, ...mutable } = spec ?? {}
  const hashInput = { ...rest, spec: mutable }
  const text = JSON.stringify(object.kind === 'Secret' ? hashInput : { ...hashInput, data })
  return {
    ...object,
    metadata: {
      ...object.metadata,
      annotations: {
        ...object.metadata.annotations,
        [DESIRED_STATE_HASH_ANNOTATION]: nonCryptoHashHex(text),
      },
    },
  }
}
