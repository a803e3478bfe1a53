// Decides which certificates the pods get, and computes the CertificatesReady condition. A missing
// certificate blocks a new cluster, which would otherwise serve plaintext. A running cluster continues
// without it and reports the problem, so that no pod is replaced by one that cannot start.

import { withSpecDefaults } from '../api/defaults.ts'
import { replicaPodName } from '../api/names.ts'
import type {
  CertificatePurpose,
  LoadedCertificateStatus,
  ObservedCertificate,
  ObservedCluster,
} from '../api/observed.ts'
import type { OwnedObjectDecisions } from '../api/steps.ts'
import type { Condition, TlsMode } from '../api/types.ts'
import { formatRfc3339 } from '../api/units.ts'
import { imageLacksFeature } from '../api/versions.ts'
import type { PlannerDecision, PlannerView } from './view.ts'

/** A certificate that expires within this time (14 days) sets the CertificatesReady condition to False. */
const EXPIRY_WARNING_PERIOD_MS = 14 * 86_400_000
const SPEC_PATH_BY_CERT_PURPOSE = { tls: 'spec.tls', 'replica-tls': 'spec.replicaTls' } as const

type ConditionState = Pick<Condition, 'status' | 'reason' | 'message'>
type TlsDecisionInput = Pick<
  ObservedCluster,
  'trackerCluster' | 'statefulSet' | 'pods' | 'certificates' | 'operatorVersion'
>

/**
 * Returns the TLS settings for the pod template. TLS that is already enabled stays enabled if its Secret
 * disappears, because the replicas have loaded the certificate.
 */
export const decidePodTlsSettings = (
  observed: TlsDecisionInput,
): Pick<OwnedObjectDecisions, 'clientTlsMode' | 'replicaTlsMode' | 'replicaTlsSecretName'> => {
  const { tls, replicaTls } = withSpecDefaults(observed.trackerCluster.spec, observed.operatorVersion)
  const had = observed.statefulSet
  return {
    clientTlsMode: mayUseCertificate(observed, 'tls', had?.clientTlsMode) ? tls.mode : 'off',
    replicaTlsSecretName:
      observed.certificates.find((c) => c.purpose === 'replica-tls')?.secretName ??
      had?.replicaTlsSecretName ??
      '',
    replicaTlsMode: nextReplicaTlsMode(
      mayUseCertificate(observed, 'replica-tls', had?.replicaTlsMode) ? replicaTls.mode : 'off',
      observed,
    ),
  }
}

/**
 * Returns the next replica TLS mode. Replicas in `off` and `required` mode cannot communicate, so all
 * replicas must first be rolled out with `optional`.
 */
const nextReplicaTlsMode = (desired: TlsMode, { statefulSet, pods }: TlsDecisionInput): TlsMode => {
  const now = statefulSet?.replicaTlsMode ?? desired
  if (now === desired) return desired
  if (now !== 'optional') return 'optional'
  const all = pods.filter(
    (p) => p.isReady && !p.isTerminating && p.podTemplateRevision === statefulSet!.podTemplateRevision,
  )
  return all.length === pods.length && pods.length === statefulSet!.replicas ? desired : 'optional'
}

const mayUseCertificate = (
  observed: TlsDecisionInput,
  purpose: CertificatePurpose,
  had: TlsMode | undefined,
): boolean =>
  !isImageTooOldForTls(observed) &&
  observed.certificates.some(
    (c) => c.purpose === purpose && (isCertificateSecretUsable(c) || (had ?? 'off') !== 'off'),
  )

/** True if the Secret is usable. Operator-generated Secrets are always created before the pods. */
const isCertificateSecretUsable = ({ isOperatorGenerated, error }: ObservedCertificate): boolean =>
  isOperatorGenerated || error === ''

const isImageTooOldForTls = ({ trackerCluster, operatorVersion }: TlsDecisionInput): boolean =>
  imageLacksFeature('tls', withSpecDefaults(trackerCluster.spec, operatorVersion).image.tag, operatorVersion)

/**
 * Returns a False CertificatesReady condition if the pods cannot be given a certificate that the spec
 * requires, or null if they get all of them.
 */
const missingCertificateCondition = (observed: TlsDecisionInput): ConditionState | null => {
  const { clientTlsMode, replicaTlsMode } = decidePodTlsSettings(observed)
  const lost = observed.certificates.find(
    (c) => (c.purpose === 'tls' ? clientTlsMode : replicaTlsMode) === 'off',
  )
  if (lost === undefined) return null
  const { purpose, secretName, error } = lost
  if (isImageTooOldForTls(observed))
    return {
      status: 'False',
      reason: 'UnsupportedVersion',
      message: `image tag ${withSpecDefaults(observed.trackerCluster.spec, observed.operatorVersion).image.tag} does not support TLS certificates: ${SPEC_PATH_BY_CERT_PURPOSE[purpose]} requires a newer image`,
    }
  return {
    status: 'False',
    reason: 'SecretMissing',
    message: `${SPEC_PATH_BY_CERT_PURPOSE[purpose]}.secretName: Secret ${secretName} ${error}`,
  }
}

/** True unless a missing certificate blocks the creation of the StatefulSet. */
export const certificatesAllowPodStart = (observed: TlsDecisionInput): boolean =>
  observed.statefulSet !== null || missingCertificateCondition(observed) === null

export const waitForCertificate = (v: PlannerView): PlannerDecision | null => {
  const conditionState = v.observed.statefulSet === null ? missingCertificateCondition(v.observed) : null
  if (conditionState === null) return null
  const message = `waiting for a certificate before starting the cluster: ${conditionState.message}`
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
  const gone = v.observed.certificates.find((c) => !c.isOperatorGenerated && c.error !== '')
  if (gone !== undefined)
    return conditionState(
      'False',
      'SecretMissing',
      `Secret ${gone.secretName} ${gone.error}: new pods cannot start`,
    )
  const used = [...v.statusReportsByOrdinal].flatMap(([ordinal, r]) =>
    r.certificates.map((c) => ({ ...c, ordinal })),
  )
  const unreadable = used.find((c) => c.error !== '')
  if (unreadable !== undefined)
    return conditionState(
      'False',
      'Unreadable',
      `${replicaPodName(v.clusterName, unreadable.ordinal)} cannot load the new certificate and still uses the previous one: ${unreadable.error}`,
    )
  const [first] = used.sort((a, b) => a.expiresAtMs - b.expiresAtMs)
  if (first === undefined)
    return conditionState('Unknown', 'RollingOut', 'no replica has loaded its certificate yet')
  return certificateExpiryCondition(v, first)
}

const certificateExpiryCondition = (
  v: PlannerView,
  { purpose, expiresAtMs }: LoadedCertificateStatus,
): ConditionState => {
  const { secretName, isOperatorGenerated } = v.observed.certificates.find((c) => c.purpose === purpose) ?? {}
  const verb = expiresAtMs <= v.nowMs ? 'expired' : 'expires'
  const until = `the certificate in Secret ${secretName ?? '?'} ${verb} at ${formatRfc3339(expiresAtMs)}`
  const hint =
    isOperatorGenerated === true
      ? ''
      : ': the operator does not manage this Secret, so renew the certificate yourself'
  if (expiresAtMs <= v.nowMs) return conditionState('False', 'Expired', `${until}${hint}`)
  if (expiresAtMs - v.nowMs < EXPIRY_WARNING_PERIOD_MS)
    return conditionState('False', 'ExpiresSoon', `${until}${hint}`)
  return conditionState('True', 'Valid', until)
}

const conditionState = (
  status: ConditionState['status'],
  reason: string,
  message: string,
): ConditionState => ({
  status,
  reason,
  message,
})
