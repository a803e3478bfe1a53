// Decides which certificates the pods get, and computes the CertificatesReady condition. A missing
// certificate blocks a new cluster, which would otherwise serve plaintext. A running cluster continues
// without it and reports the problem, so that no pod is replaced by one that cannot start.

import { withDefaults } from '../api/defaults.ts'
import { podName } from '../api/names.ts'
import type {
  CertificatePurpose,
  CertificateReport,
  ObservedCertificate,
  ObservedCluster,
} from '../api/observed.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { Condition, TlsMode } from '../api/types.ts'
import { rfc3339 } from '../api/units.ts'
import { lacksFeature } from '../api/versions.ts'
import type { Decision, PlannerView } from './view.ts'

/** A certificate that expires within this time (14 days) sets the CertificatesReady condition to False. */
const EXPIRES_SOON_MS = 14 * 86_400_000
const SPEC_FIELD_PATHS = { tls: 'spec.tls', 'replica-tls': 'spec.replicaTls' } as const

type ConditionState = Pick<Condition, 'status' | 'reason' | 'message'>
type DecisionInput = Pick<ObservedCluster, 'resource' | 'statefulSet' | 'pods' | 'certificates' | 'version'>

/**
 * Returns the TLS settings for the pod template. TLS that is already enabled stays enabled if its Secret
 * disappears, because the replicas have loaded the certificate.
 */
export const decideTls = (
  observed: DecisionInput,
): Pick<OwnedObjectDecisions, 'tls' | 'replicaTls' | 'replicaSecret'> => {
  const { tls, replicaTls } = withDefaults(observed.resource.spec, observed.version)
  const had = observed.statefulSet
  return {
    tls: mayUseCertificate(observed, 'tls', had?.tls) ? tls.mode : 'off',
    replicaSecret:
      observed.certificates.find((c) => c.purpose === 'replica-tls')?.secretName ?? had?.replicaSecret ?? '',
    replicaTls: nextTlsMode(
      mayUseCertificate(observed, 'replica-tls', had?.replicaTls) ? replicaTls.mode : 'off',
      observed,
    ),
  }
}

/**
 * Returns the next replica TLS mode. Replicas in `off` and `required` mode cannot communicate, so all
 * replicas must first be rolled out with `optional`.
 */
const nextTlsMode = (desired: TlsMode, { statefulSet, pods }: DecisionInput): TlsMode => {
  const now = statefulSet?.replicaTls ?? desired
  if (now === desired) return desired
  if (now !== 'optional') return 'optional'
  const all = pods.filter((p) => p.ready && !p.deleting && p.revision === statefulSet!.revision)
  return all.length === pods.length && pods.length === statefulSet!.replicas ? desired : 'optional'
}

const mayUseCertificate = (
  observed: DecisionInput,
  purpose: CertificatePurpose,
  had: TlsMode | undefined,
): boolean =>
  !isImageTooOld(observed) &&
  observed.certificates.some((c) => c.purpose === purpose && (isAvailable(c) || (had ?? 'off') !== 'off'))

/** True if the Secret is usable. Operator-generated Secrets are always created before the pods. */
const isAvailable = ({ generated, error }: ObservedCertificate): boolean => generated || error === ''

const isImageTooOld = ({ resource, version }: DecisionInput): boolean =>
  lacksFeature('tls', withDefaults(resource.spec, version).image.tag, version)

/**
 * Returns a False CertificatesReady condition if the pods cannot be given a certificate that the spec
 * requires, or null if they get all of them.
 */
const missingCertificateCondition = (observed: DecisionInput): ConditionState | null => {
  const { tls, replicaTls } = decideTls(observed)
  const lost = observed.certificates.find((c) => (c.purpose === 'tls' ? tls : replicaTls) === 'off')
  if (lost === undefined) return null
  const { purpose, secretName, error } = lost
  if (isImageTooOld(observed))
    return {
      status: 'False',
      reason: 'UnsupportedVersion',
      message: `image tag ${withDefaults(observed.resource.spec, observed.version).image.tag} does not support TLS certificates: ${SPEC_FIELD_PATHS[purpose]} requires a newer image`,
    }
  return {
    status: 'False',
    reason: 'SecretMissing',
    message: `${SPEC_FIELD_PATHS[purpose]}.secretName: Secret ${secretName} ${error}`,
  }
}

/** True unless a missing certificate blocks the creation of the StatefulSet. */
export const certificatesAllowStart = (observed: DecisionInput): boolean =>
  observed.statefulSet !== null || missingCertificateCondition(observed) === null

export const waitForCertificate = (v: PlannerView): Decision | null => {
  const condition = v.observed.statefulSet === null ? missingCertificateCondition(v.observed) : null
  if (condition === null) return null
  const message = `waiting for a certificate before starting the cluster: ${condition.message}`
  return { step: { kind: 'none' }, reason: 'WaitingForCertificate', message }
}

/**
 * Returns the CertificatesReady condition, based on the Secrets and the replicas' reports. Returns null if
 * TLS is not used.
 */
export const certificatesReadyCondition = (v: PlannerView): ConditionState | null => {
  if (v.observed.certificates.length === 0) return null
  const lost = missingCertificateCondition(v.observed)
  if (lost !== null) return lost
  const gone = v.observed.certificates.find((c) => !c.generated && c.error !== '')
  if (gone !== undefined)
    return condition(
      'False',
      'SecretMissing',
      `Secret ${gone.secretName} ${gone.error}: new pods cannot start`,
    )
  const used = [...v.reportsByOrdinal].flatMap(([ordinal, r]) =>
    r.certificates.map((c) => ({ ...c, ordinal })),
  )
  const unreadable = used.find((c) => c.error !== '')
  if (unreadable !== undefined)
    return condition(
      'False',
      'Unreadable',
      `${podName(v.name, unreadable.ordinal)} cannot load the new certificate and still uses the previous one: ${unreadable.error}`,
    )
  const [first] = used.sort((a, b) => a.expiresAtMs - b.expiresAtMs)
  if (first === undefined)
    return condition('Unknown', 'RollingOut', 'no replica has loaded its certificate yet')
  return expiryCondition(v, first)
}

const expiryCondition = (v: PlannerView, { purpose, expiresAtMs }: CertificateReport): ConditionState => {
  const { secretName, generated } = v.observed.certificates.find((c) => c.purpose === purpose) ?? {}
  const until = `the certificate in Secret ${secretName ?? '?'} expires at ${rfc3339(expiresAtMs)}`
  const hint =
    generated === true ? '' : ': the operator does not manage this Secret, so renew the certificate yourself'
  if (expiresAtMs <= v.nowMs) return condition('False', 'Expired', `${until}${hint}`)
  if (expiresAtMs - v.nowMs < EXPIRES_SOON_MS) return condition('False', 'ExpiresSoon', `${until}${hint}`)
  return condition('True', 'Valid', until)
}

const condition = (status: ConditionState['status'], reason: string, message: string): ConditionState => ({
  status,
  reason,
  message,
})
