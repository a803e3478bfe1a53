// Loads and watches the certificate, key and trusted CAs for connections between replicas
// (`--replica-tls-cert`, `--replica-tls-key`, `--replica-tls-ca`). Rejects a certificate that the other
// replicas would reject, so that the error is reported locally.

import { X509Certificate } from 'node:crypto'
import { CertificateError, openCertificate } from '@skep/cli/tls/certificates.ts'
import type { TrackerConfig } from '../../config/types.ts'
import { advertisedReplicaAddressOf } from '../../config/validation.ts'
import { parseMemberAddress } from '../../replica/directory/directory.ts'
import {
  type CertificatePems,
  dnsNamesMatchMember,
  dnsNamesOf,
  type MemberNameAndHost,
  parsePemCertificates,
} from '../../replica/transport/auth/certificates.ts'

export type WatchedReplicaTls = {
  /** The active certificate, key and CAs. */
  readonly pem: CertificatePems
  /** Expiry of the certificate, in Unix milliseconds. */
  readonly expiresAt: number
  /** Number of trusted CA certificates. */
  readonly trustedCaCount: number
  /** The reason why the current files could not be activated, or '' if they are active. */
  readonly error: string
  warnings(): string[]
  subscribe(onChange: (pem: CertificatePems) => void): void
  stop(): void
}

/** Loads the replica certificate. Returns null if none is configured. Rejects with CertificateError. */
export async function openReplicaTls(
  config: TrackerConfig,
  signal: AbortSignal,
): Promise<WatchedReplicaTls | null> {
  const { name, replicaTlsCertFile: cert, replicaTlsKeyFile: key, replicaTlsCaFile: ca } = config
  if (cert === null || key === null || ca === null) return null
  const identity = { name, host: parseMemberAddress(advertisedReplicaAddressOf(config) ?? '')?.host ?? '' }
  const watched = await openCertificate({ cert, key, ca }, { signal })
  const errorOf = (pem: CertificatePems): string => {
    const error = replicaCertificateError(pem, identity)
    return error === '' ? '' : `replica certificate ${cert}: ${error}`
  }
  let pem = watched.pem as CertificatePems
  let error = errorOf(pem)
  if (error !== '') {
    watched.stop()
    throw new CertificateError(error)
  }
  const listeners = new Set<(pem: CertificatePems) => void>()
  watched.subscribe(({ pem: next }) => {
    error = errorOf(next as CertificatePems)
    const same = next.cert === pem.cert && next.key === pem.key && next.ca === pem.ca
    if (error !== '' || same) return
    pem = next as CertificatePems
    for (const onChange of listeners) onChange(pem)
  })
  return {
    get pem() {
      return pem
    },
    get expiresAt() {
      return new X509Certificate(pem.cert).validToDate.getTime()
    },
    get trustedCaCount() {
      return parsePemCertificates(pem.ca).length
    },
    get error() {
      return watched.error || error
    },
    warnings: () => [
      ...watched.warnings(),
      ...(error === '' ? [] : [`${error}; the previous certificate stays active`]),
    ],
    subscribe: (onChange) => void listeners.add(onChange),
    stop: () => watched.stop(),
  }
}

/** Required extended key usages (RFC 5280, section 4.2.1.12). Every replica is both a client and a server. */
const REQUIRED_KEY_USAGE_OIDS = { serverAuth: '1.3.6.1.5.5.7.3.1', clientAuth: '1.3.6.1.5.5.7.3.2' }

/**
 * Returns the reason why replicas that trust the same CAs would reject this certificate, or '' if they would
 * accept it.
 */
export function replicaCertificateError(pem: CertificatePems, identity: MemberNameAndHost): string {
  const [leaf, ...intermediates] = parsePemCertificates(pem.cert)
  const names = dnsNamesOf(leaf!.subjectAltName)
  if (!dnsNamesMatchMember(names, identity))
    return (
      `it was issued for ${names.join(', ') || 'no DNS name'}, but this replica is ${identity.name}: one of its DNS names must be ` +
      `${identity.name} or start with "${identity.name}." (create one with skep ctl certs)`
    )
  const usages = leaf!.keyUsage as readonly string[] | undefined
  for (const [usage, id] of Object.entries(REQUIRED_KEY_USAGE_OIDS))
    if (usages !== undefined && !usages.includes(id)) return `its extended key usage lacks ${usage}`
  return chainsToTrustedCa(leaf!, intermediates, parsePemCertificates(pem.ca))
    ? ''
    : 'it was not issued by a CA in --replica-tls-ca, so the other replicas would reject it'
}

function chainsToTrustedCa(
  leaf: X509Certificate,
  intermediates: readonly X509Certificate[],
  authorities: readonly X509Certificate[],
): boolean {
  const by = (issuer: X509Certificate): boolean => leaf.checkIssued(issuer) && leaf.verify(issuer.publicKey)
  if (authorities.some(by)) return true
  const next = intermediates.find(by)
  return (
    next !== undefined &&
    chainsToTrustedCa(
      next,
      intermediates.filter((item) => item !== next),
      authorities,
    )
  )
}
