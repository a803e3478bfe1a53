// Builds a cluster's certificate Secrets and the volumes and flags that give them to pods. The tracker
// watches the mounted files, so renewal needs no restart. Client-facing and replica TLS use separate CAs, so
// a server certificate does not grant cluster membership. The CA key stays in the Secret and is never
// mounted. The clock and the certificate issuer are passed in.

import type { KubeObject } from '../api/clients.ts'
import type { SpecWithDefaults } from '../api/defaults.ts'
import {
  CERT_HOSTS_HASH_ANNOTATION,
  CERT_RENEWAL_TIME_ANNOTATION,
  ownedObjectMetadata,
} from '../api/labels.ts'
import { certificateSecretName, headlessServiceName, httpServiceName } from '../api/names.ts'
import type { CertificatePurpose } from '../api/observed.ts'
import type { TlsMode, TrackerCluster } from '../api/types.ts'
import { formatRfc3339, nonCryptoHashHex, parseTimestampToEpochMs } from '../api/units.ts'

/** A newly issued certificate with its CA and keys, in PEM format. */
export type IssuedCertificate = {
  readonly caCertPem: string
  readonly caKeyPem: string
  readonly cert: string
  readonly key: string
  /** Renewal time, in milliseconds since the epoch. */
  readonly renewAtMs: number
}

/** An existing operator-generated Secret and the CA it holds. */
export type StoredCertificateSecret = {
  readonly secretObject: KubeObject
  readonly caCertPem: string
  readonly caKeyPem: string
}

/**
 * Issues a certificate. Reuses the CA in `kept` so that clients keep trusting it, or creates a CA if `kept`
 * is null.
 */
export type IssueCertificate = (
  purpose: CertificatePurpose,
  names: readonly string[],
  kept: StoredCertificateSecret | null,
) => IssuedCertificate

const MOUNT_PATH_BY_PURPOSE = { tls: '/etc/skep-tls', 'replica-tls': '/etc/skep-replica-tls' } as const
const CERTIFICATE_PURPOSES = ['tls', 'replica-tls'] as const

/**
 * Returns the certificates that the spec requires, with the name of each one's Secret and whether the
 * operator generates it.
 */
export const requiredCertificates = (
  cluster: string,
  s: SpecWithDefaults,
): readonly {
  readonly purpose: CertificatePurpose
  readonly secretName: string
  readonly isOperatorGenerated: boolean
}[] =>
  CERTIFICATE_PURPOSES.filter((purpose) => (purpose === 'tls' ? s.tls : s.replicaTls).mode !== 'off').map(
    (purpose) => {
      const { secretName } = purpose === 'tls' ? s.tls : s.replicaTls
      return {
        purpose,
        secretName: secretName ?? certificateSecretName(cluster, purpose),
        isOperatorGenerated: secretName === undefined,
      }
    },
  )

/** Returns the names of the data entries that a certificate Secret must contain. */
export const requiredSecretEntriesOf = (purpose: CertificatePurpose): readonly string[] =>
  purpose === 'tls' ? ['tls.crt', 'tls.key'] : ['ca.crt', 'tls.crt', 'tls.key']

const subjectNamesOf = (
  purpose: CertificatePurpose,
  { metadata }: TrackerCluster,
  s: SpecWithDefaults,
): string[] => {
  const { name, namespace } = metadata
  // This wildcard covers the DNS names of all pods, which replicas use to reach each other.
  const pods = `*.${headlessServiceName(name)}.${namespace}.svc`
  if (purpose === 'replica-tls') return [pods]
  const service = `${httpServiceName(name)}.${namespace}.svc`
  return [
    ...s.tls.dnsNames,
    httpServiceName(name),
    `${httpServiceName(name)}.${namespace}`,
    service,
    pods,
    'localhost',
  ]
}

/**
 * Returns the certificate Secrets that the operator generates. An existing certificate is reused unless its
 * host names changed or it is due for renewal.
 */
export const buildCertificateSecrets = (
  resource: TrackerCluster,
  s: SpecWithDefaults,
  kept: ReadonlyMap<string, StoredCertificateSecret>,
  nowMs: number,
  generate: IssueCertificate,
): KubeObject[] =>
  requiredCertificates(resource.metadata.name, s)
    .filter((c) => c.isOperatorGenerated)
    .map(({ purpose, secretName }) => {
      const names = subjectNamesOf(purpose, resource, s)
      const namesHash = nonCryptoHashHex(names.join())
      const existing = kept.get(secretName) ?? null
      if (existing !== null && isCertificateCurrent(existing.secretObject, namesHash, nowMs))
        return buildTlsSecret(
          resource,
          secretName,
          existing.secretObject.metadata.annotations!,
          existing.secretObject.data!,
        )
      const { caCertPem, caKeyPem, cert, key, renewAtMs } = generate(purpose, names, existing)
      return buildTlsSecret(
        resource,
        secretName,
        { [CERT_HOSTS_HASH_ANNOTATION]: namesHash, [CERT_RENEWAL_TIME_ANNOTATION]: formatRfc3339(renewAtMs) },
        { 'ca.crt': btoa(caCertPem), 'ca.key': btoa(caKeyPem), 'tls.crt': btoa(cert), 'tls.key': btoa(key) },
      )
    })

const isCertificateCurrent = (
  { metadata: { annotations = {} } }: KubeObject,
  namesHash: string,
  nowMs: number,
): boolean =>
  annotations[CERT_HOSTS_HASH_ANNOTATION] === namesHash &&
  parseTimestampToEpochMs(annotations[CERT_RENEWAL_TIME_ANNOTATION]) > nowMs

const buildTlsSecret = (
  resource: TrackerCluster,
  name: string,
  annotations: Readonly<Record<string, string>>,
  data: Readonly<Record<string, string>>,
): KubeObject => ({
  apiVersion: 'v1',
  kind: 'Secret',
  metadata: ownedObjectMetadata(resource, name, 'replica', {
    [CERT_HOSTS_HASH_ANNOTATION]: annotations[CERT_HOSTS_HASH_ANNOTATION]!,
    [CERT_RENEWAL_TIME_ANNOTATION]: annotations[CERT_RENEWAL_TIME_ANNOTATION]!,
  }),
  type: 'kubernetes.io/tls',
  data,
})

/** Reads the CA from a Secret. Returns null if the Secret lacks the CA certificate or key. */
export const readCaFromSecret = (secretObject: KubeObject): StoredCertificateSecret | null => {
  const [ca, caKey] = [secretObject.data?.['ca.crt'], secretObject.data?.['ca.key']]
  return ca === undefined || caKey === undefined
    ? null
    : { secretObject, caCertPem: atob(ca), caKeyPem: atob(caKey) }
}

/**
 * Returns the tracker's TLS flags. They belong in the pod template, not the ConfigMap: a restarted container
 * from an older template must not look for files that it has no volume for.
 */
export const trackerTlsFlags = (s: SpecWithDefaults): string[] => {
  const { mode, hsts } = s.tls
  const [tls, replica] = [MOUNT_PATH_BY_PURPOSE.tls, MOUNT_PATH_BY_PURPOSE['replica-tls']]
  return [
    ...(mode === 'off'
      ? []
      : [`${TLS_MODE_FLAG_PREFIX}${mode}`, `--tls-cert=${tls}/tls.crt`, `--tls-key=${tls}/tls.key`]),
    ...(mode === 'off' || !hsts ? [] : ['--hsts']),
    ...(s.replicaTls.mode === 'off'
      ? []
      : [
          `${REPLICA_TLS_MODE_FLAG_PREFIX}${s.replicaTls.mode}`,
          `--replica-tls-cert=${replica}/tls.crt`,
          `--replica-tls-key=${replica}/tls.key`,
          `--replica-tls-ca=${replica}/ca.crt`,
        ]),
  ]
}

const TLS_MODE_FLAG_PREFIX = '--tls='
const REPLICA_TLS_MODE_FLAG_PREFIX = '--replica-tls='

/** Returns the TLS modes set by a pod template's arguments. */
export const parseTlsModesFromArgs = (
  args: readonly string[],
): { readonly clientTlsMode: TlsMode; readonly replicaTlsMode: TlsMode } => {
  const of = (flag: string): TlsMode =>
    (args.find((arg) => arg.startsWith(flag))?.slice(flag.length) ?? 'off') as TlsMode
  return { clientTlsMode: of(TLS_MODE_FLAG_PREFIX), replicaTlsMode: of(REPLICA_TLS_MODE_FLAG_PREFIX) }
}

export const certificateVolumes = (cluster: string, s: SpecWithDefaults): object[] =>
  requiredCertificates(cluster, s).map(({ purpose, secretName }) => ({
    name: purpose,
    secret: {
      secretName,
      // Make the Secret's files readable only by their owner and the pod's fsGroup.
      defaultMode: 0o440,
      items: requiredSecretEntriesOf(purpose).map((entry) => ({ key: entry, path: entry })),
    },
  }))

export const certificateMounts = (s: SpecWithDefaults): object[] =>
  requiredCertificates('', s).map(({ purpose }) => ({
    name: purpose,
    mountPath: MOUNT_PATH_BY_PURPOSE[purpose],
    readOnly: true,
  }))

/** A volume and its mount. */
export type VolumeAndMount = { readonly volume: object; readonly mount: object }

export const SERVER_CERTIFICATE_PATH = `${MOUNT_PATH_BY_PURPOSE.tls}/tls.crt`

/**
 * Returns a volume with the server certificate but not its key, for clients of the replicas. Returns null if
 * TLS is off.
 */
export const serverCertificateOnlyVolume = (cluster: string, s: SpecWithDefaults): VolumeAndMount | null => {
  const found = requiredCertificates(cluster, s).find((c) => c.purpose === 'tls')
  if (found === undefined) return null
  const items = [{ key: 'tls.crt', path: 'tls.crt' }]
  return {
    volume: { name: 'tls', secret: { secretName: found.secretName, defaultMode: 0o440, items } },
    mount: { name: 'tls', mountPath: MOUNT_PATH_BY_PURPOSE.tls, readOnly: true },
  }
}
