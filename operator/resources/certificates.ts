// Builds a cluster's certificate Secrets and the volumes and flags that give them to pods. The tracker
// watches the mounted files, so renewal needs no restart. Client-facing and replica TLS use separate CAs, so
// a server certificate does not grant cluster membership. The CA key stays in the Secret and is never
// mounted. The clock and the certificate issuer are passed in.

import type { KubeObject } from '../api/clients.ts'
import type { ResolvedSpec } from '../api/defaults.ts'
import { CERTIFICATE_NAMES_ANNOTATION, ownedMetadata, RENEW_ANNOTATION } from '../api/labels.ts'
import { certificateName, httpServiceName, replicasServiceName } from '../api/names.ts'
import type { CertificatePurpose } from '../api/observed.ts'
import type { TlsMode, TrackerCluster } from '../api/types.ts'
import { epochMs, fingerprint, rfc3339 } from '../api/units.ts'

/** A newly issued certificate with its CA and keys, in PEM format. */
export type IssuedCertificate = {
  readonly ca: string
  readonly caKey: string
  readonly cert: string
  readonly key: string
  /** Renewal time, in milliseconds since the epoch. */
  readonly renewAtMs: number
}

/** An existing operator-generated Secret and the CA it holds. */
export type StoredCertificate = {
  readonly object: KubeObject
  readonly ca: string
  readonly caKey: string
}

/**
 * Issues a certificate. Reuses the CA in `kept` so that clients keep trusting it, or creates a CA if `kept`
 * is null.
 */
export type IssueCertificate = (
  purpose: CertificatePurpose,
  names: readonly string[],
  kept: StoredCertificate | null,
) => IssuedCertificate

const MOUNT_PATHS = { tls: '/etc/skep-tls', 'replica-tls': '/etc/skep-replica-tls' } as const
const PURPOSES = ['tls', 'replica-tls'] as const

/**
 * Returns the certificates that the spec requires, with their Secret names. `generated` is true if the
 * operator generates the Secret.
 */
export const requiredCertificates = (
  cluster: string,
  s: ResolvedSpec,
): readonly {
  readonly purpose: CertificatePurpose
  readonly secretName: string
  readonly generated: boolean
}[] =>
  PURPOSES.filter((purpose) => (purpose === 'tls' ? s.tls : s.replicaTls).mode !== 'off').map((purpose) => {
    const { secretName } = purpose === 'tls' ? s.tls : s.replicaTls
    return {
      purpose,
      secretName: secretName ?? certificateName(cluster, purpose),
      generated: secretName === undefined,
    }
  })

/** Returns the names of the data entries that a certificate Secret must contain. */
export const secretEntriesOf = (purpose: CertificatePurpose): readonly string[] =>
  purpose === 'tls' ? ['tls.crt', 'tls.key'] : ['ca.crt', 'tls.crt', 'tls.key']

const subjectNamesOf = (
  purpose: CertificatePurpose,
  { metadata }: TrackerCluster,
  s: ResolvedSpec,
): string[] => {
  const { name, namespace } = metadata
  // Per-pod DNS names, which replicas use to reach each other.
  const pods = `*.${replicasServiceName(name)}.${namespace}.svc`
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
export const certificateSecrets = (
  resource: TrackerCluster,
  s: ResolvedSpec,
  kept: ReadonlyMap<string, StoredCertificate>,
  nowMs: number,
  generate: IssueCertificate,
): KubeObject[] =>
  requiredCertificates(resource.metadata.name, s)
    .filter((c) => c.generated)
    .map(({ purpose, secretName }) => {
      const names = subjectNamesOf(purpose, resource, s)
      const namesHash = fingerprint(names.join())
      const existing = kept.get(secretName) ?? null
      if (existing !== null && isCertificateCurrent(existing.object, namesHash, nowMs))
        return secretOf(resource, secretName, existing.object.metadata.annotations!, existing.object.data!)
      const { ca, caKey, cert, key, renewAtMs } = generate(purpose, names, existing)
      return secretOf(
        resource,
        secretName,
        { [CERTIFICATE_NAMES_ANNOTATION]: namesHash, [RENEW_ANNOTATION]: rfc3339(renewAtMs) },
        { 'ca.crt': btoa(ca), 'ca.key': btoa(caKey), 'tls.crt': btoa(cert), 'tls.key': btoa(key) },
      )
    })

const isCertificateCurrent = (
  { metadata: { annotations = {} } }: KubeObject,
  namesHash: string,
  nowMs: number,
): boolean =>
  annotations[CERTIFICATE_NAMES_ANNOTATION] === namesHash && epochMs(annotations[RENEW_ANNOTATION]) > nowMs

const secretOf = (
  resource: TrackerCluster,
  name: string,
  annotations: Readonly<Record<string, string>>,
  data: Readonly<Record<string, string>>,
): KubeObject => ({
  apiVersion: 'v1',
  kind: 'Secret',
  metadata: ownedMetadata(resource, name, 'replica', {
    [CERTIFICATE_NAMES_ANNOTATION]: annotations[CERTIFICATE_NAMES_ANNOTATION]!,
    [RENEW_ANNOTATION]: annotations[RENEW_ANNOTATION]!,
  }),
  type: 'kubernetes.io/tls',
  data,
})

/** Reads the CA from a Secret. Returns null if the Secret lacks the CA certificate or key. */
export const storedCertificate = (object: KubeObject): StoredCertificate | null => {
  const [ca, caKey] = [object.data?.['ca.crt'], object.data?.['ca.key']]
  return ca === undefined || caKey === undefined ? null : { object, ca: atob(ca), caKey: atob(caKey) }
}

/**
 * Returns the tracker's TLS flags. They belong in the pod template, not the ConfigMap: a restarted container
 * from an older template must not look for files that it has no volume for.
 */
export const certificateFlags = (s: ResolvedSpec): string[] => {
  const { mode, hsts } = s.tls
  const [tls, replica] = [MOUNT_PATHS.tls, MOUNT_PATHS['replica-tls']]
  return [
    ...(mode === 'off'
      ? []
      : [`${TLS_FLAG}${mode}`, `--tls-cert=${tls}/tls.crt`, `--tls-key=${tls}/tls.key`]),
    ...(mode === 'off' || !hsts ? [] : ['--hsts']),
    ...(s.replicaTls.mode === 'off'
      ? []
      : [
          `${REPLICA_TLS_FLAG}${s.replicaTls.mode}`,
          `--replica-tls-cert=${replica}/tls.crt`,
          `--replica-tls-key=${replica}/tls.key`,
          `--replica-tls-ca=${replica}/ca.crt`,
        ]),
  ]
}

const TLS_FLAG = '--tls='
const REPLICA_TLS_FLAG = '--replica-tls='

/** Returns the TLS modes set by a pod template's arguments. */
export const tlsModesOf = (
  args: readonly string[],
): { readonly tls: TlsMode; readonly replicaTls: TlsMode } => {
  const of = (flag: string): TlsMode =>
    (args.find((arg) => arg.startsWith(flag))?.slice(flag.length) ?? 'off') as TlsMode
  return { tls: of(TLS_FLAG), replicaTls: of(REPLICA_TLS_FLAG) }
}

export const certificateVolumes = (cluster: string, s: ResolvedSpec): object[] =>
  requiredCertificates(cluster, s).map(({ purpose, secretName }) => ({
    name: purpose,
    secret: {
      secretName,
      // Readable only by the owner and the pod's fsGroup.
      defaultMode: 0o440,
      items: secretEntriesOf(purpose).map((entry) => ({ key: entry, path: entry })),
    },
  }))

export const certificateMounts = (s: ResolvedSpec): object[] =>
  requiredCertificates('', s).map(({ purpose }) => ({
    name: purpose,
    mountPath: MOUNT_PATHS[purpose],
    readOnly: true,
  }))

/** A volume and its mount. */
export type PodVolume = { readonly volume: object; readonly mount: object }

export const PUBLIC_CERTIFICATE = `${MOUNT_PATHS.tls}/tls.crt`

/**
 * Returns a volume with the server certificate but not its key, for clients of the replicas. Returns null if
 * TLS is off.
 */
export const publicCertificate = (cluster: string, s: ResolvedSpec): PodVolume | null => {
  const found = requiredCertificates(cluster, s).find((c) => c.purpose === 'tls')
  if (found === undefined) return null
  const items = [{ key: 'tls.crt', path: 'tls.crt' }]
  return {
    volume: { name: 'tls', secret: { secretName: found.secretName, defaultMode: 0o440, items } },
    mount: { name: 'tls', mountPath: MOUNT_PATHS.tls, readOnly: true },
  }
}
