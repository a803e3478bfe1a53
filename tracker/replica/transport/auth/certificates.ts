// Mutual TLS 1.3 between replicas. Each side trusts only its configured CAs, never the system's. Certificates
// are matched against the member's name, because addresses can be reassigned. One DNS name must equal that
// name (`r1`), start with it (`skep-0.skep.default.svc`, as for a StatefulSet pod), or be a wildcard that
// covers the member's host. The subject CN is ignored, and resumed sessions are rejected.

import { constants, X509Certificate } from 'node:crypto'
import {
  createSecureContext,
  type SecureContext,
  type TLSSocket,
  type ConnectionOptions as TlsConnectOptions,
  type TlsOptions,
} from 'node:tls'

/** PEM contents: this replica's certificate chain and private key. */
export type CertificatePems = {
  readonly cert: string
  readonly key: string
  /** Trusted CA certificates. There are two during a CA rotation. */
  readonly ca: string
}

const COMMON_TLS_OPTIONS = {
  minVersion: 'TLSv1.3',
  maxVersion: 'TLSv1.3',
  ciphers: 'TLS_AES_128_GCM_SHA256',
} as const

/** Returns options for `tls.createServer`, and for `setSecureContext` after a reload. */
export const certificateServerOptions = ({ cert, key, ca }: CertificatePems): TlsOptions => ({
  ...COMMON_TLS_OPTIONS,
  cert,
  key,
  ca,
  secureOptions: constants.SSL_OP_NO_TICKET,
  requestCert: true,
  // Certificates are verified after the handshake, so that a rejected client can be told why.
  rejectUnauthorized: false,
})

/** Returns options for `tls.connect`. */
export const certificateClientOptions = (pem: CertificatePems): TlsConnectOptions => ({
  secureContext: secureContextOf(pem),
  rejectUnauthorized: false,
  checkServerIdentity: () => undefined,
})

const secureContextCache = new WeakMap<CertificatePems, SecureContext>()

const secureContextOf = (pem: CertificatePems): SecureContext => {
  const known = secureContextCache.get(pem)
  if (known !== undefined) return known
  const { cert, key, ca } = pem
  const context = createSecureContext({ ...COMMON_TLS_OPTIONS, cert, key, ca })
  secureContextCache.set(pem, context)
  return context
}

/** Parses all certificates in an already validated PEM text. */
export const parsePemCertificates = (text: string): X509Certificate[] =>
  (text.match(/-----BEGIN CERTIFICATE-----[^-]+-----END CERTIFICATE-----/g) ?? []).map(
    (block) => new X509Certificate(block),
  )

const caFingerprintCache = new WeakMap<CertificatePems, ReadonlySet<string>>()

/** Returns the fingerprints of the trusted CAs. */
export const trustedCaFingerprints = (pem: CertificatePems): ReadonlySet<string> => {
  const known = caFingerprintCache.get(pem)
  if (known !== undefined) return known
  const all = new Set(parsePemCertificates(pem.ca).map(({ fingerprint256 }) => fingerprint256))
  caFingerprintCache.set(pem, all)
  return all
}

/** Returns the fingerprint of the root of the peer's certificate chain, or '' if there is no certificate. */
export const peerRootCaFingerprint = (socket: TLSSocket): string => {
  let at = socket.getPeerCertificate(true)
  for (let n = 0; n < MAX_CHAIN_LENGTH && at?.issuerCertificate !== undefined; n++) {
    if (at.issuerCertificate.fingerprint256 === at.fingerprint256) return at.fingerprint256
    at = at.issuerCertificate
  }
  return at?.fingerprint256 ?? ''
}

/** Maximum length of a certificate chain to follow. */
const MAX_CHAIN_LENGTH = 10

/** Returns the DNS names in the peer's certificate, without verifying it. */
export const peerCertificateDnsNames = (socket: TLSSocket): readonly string[] =>
  dnsNamesOf(socket.getPeerCertificate()?.subjectaltname)

/** Extracts the DNS names from a subjectAltName in Node's format: `DNS:r1, IP Address:10.0.0.1`. */
export const dnsNamesOf = (text = ''): readonly string[] => {
  // Node quotes certificate names that contain special characters. Ignore such a list, because one quoted
  // name could be mistaken for several.
  if (text.includes('"')) return []
  return [...text.matchAll(/(?:^|, )DNS:([^,\s]+)/g)].map((found) => found[1]!.toLowerCase())
}

/** A member's name and known host. */
export type MemberNameAndHost = { readonly name: string; readonly host: string }

/** Returns true if a certificate with these DNS names is valid for the member. */
export const dnsNamesMatchMember = (names: readonly string[], { name, host }: MemberNameAndHost): boolean => {
  const own = name.toLowerCase()
  const at = host.toLowerCase().replace(/\.$/, '')
  return names.some(
    (n) => n === own || n.startsWith(`${own}.`) || (n.startsWith('*.') && at === `${own}${n.slice(1)}`),
  )
}

/**
 * Verifies the peer's certificate, and its name if the member is given. Returns an error message, or '' if it
 * is valid.
 */
export const peerCertificateError = (socket: TLSSocket, who: MemberNameAndHost | null): string => {
  const names = peerCertificateDnsNames(socket)
  const description = `the certificate for ${names.slice(0, MAX_DNS_NAMES_IN_ERROR).join(', ') || '(no DNS name)'}`
  if (socket.isSessionReused()) return 'resumed TLS sessions are not accepted; a certificate is required'
  if (!socket.authorized) return authorizationErrorMessage(socket, description)
  return who === null || dnsNamesMatchMember(names, who) ? '' : nameMismatchMessage(names, who)
}

/** Returns the error message for a certificate whose names do not match the member. */
export const nameMismatchMessage = (names: readonly string[], { name }: MemberNameAndHost): string =>
  `the certificate for ${names.slice(0, MAX_DNS_NAMES_IN_ERROR).join(', ') || '(no DNS name)'} is not valid for "${name}": ` +
  `one of its DNS names must be ${name}, or begin with "${name}."`

/** Maximum number of names listed in an error message. */
const MAX_DNS_NAMES_IN_ERROR = 3

const authorizationErrorMessage = (socket: TLSSocket, description: string): string => {
  const certificate = socket.getPeerCertificate()
  const code = String(socket.authorizationError)
  if (certificate?.valid_to === undefined) return 'the peer presented no certificate'
  if (code === 'CERT_HAS_EXPIRED') return `${description} has expired (${certificate.valid_to})`
  if (code === 'CERT_NOT_YET_VALID')
    return `${description} is not valid until ${certificate.valid_from}: check the clocks`
  if (code === 'INVALID_PURPOSE')
    return `${description} has the wrong purpose: it needs the extended key usages serverAuth and clientAuth`
  return `${description} is signed by a CA that is not in --replica-tls-ca (${code})`
}
