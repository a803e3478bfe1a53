// Chooses how connections between replicas are authenticated: by network key or by certificate.
//
// A port accepts only one method, because a TLS server with a certificate would let clients without the key
// complete the handshake. During a migration, certificates therefore use a second port, which each replica
// advertises in its hello. Once certificates are required, both ports accept them, so that addresses do not
// change.

import type { Address } from '../frames/types.ts'
import { type CertificatePems, trustedCaFingerprints } from './certificates.ts'
import type { NetworkKeys, Psk } from './psk.ts'

export type CertificateConfig = {
  /** Returns the active certificate and trusted CAs. Called for each handshake. */
  readonly currentPems: () => CertificatePems
  /** The certificate-only port. 0 picks a free port. */
  readonly certificatePort: number
  /**
   * Offset of the certificate-only port from the replica port. Other replicas are assumed to use the same
   * offset until they advertise their port.
   */
  readonly offsetFromReplicaPort: number
  /** If true, the network key is no longer accepted. */
  readonly rejectsNetworkKey: boolean
}

export type Credentials = {
  readonly keys: NetworkKeys
  readonly certificates?: CertificateConfig | null
}

/** 'plain' disables TLS and is only for benchmarks and tests. */
export type TransportSecurity = Credentials | 'plain'

/** A route to dial: an address and an authentication method. */
export type DialRoute = { readonly address: Address; readonly auth: Psk | 'certificate' | 'plain' }

/**
 * Returns the ports and authentication methods with which to dial the replica at `address`, best first.
 * `advertisedPort` is its advertised certificate port, or 0 if there is none.
 */
export const dialRoutesTo = (
  security: TransportSecurity,
  address: Address,
  advertisedPort: number,
): readonly DialRoute[] => {
  if (security === 'plain') return [{ address, auth: 'plain' }]
  const { keys, certificates } = security
  const byKey = keys.accepted.map((auth): DialRoute => ({ address, auth }))
  if (certificates === undefined || certificates === null) return byKey
  const certificateRoute = (port: number): DialRoute => ({
    address: { host: address.host, port },
    auth: 'certificate',
  })
  const samePort = certificateRoute(address.port)
  const advertised =
    advertisedPort === 0 || advertisedPort === address.port ? [] : [certificateRoute(advertisedPort)]
  if (!certificates.rejectsNetworkKey) return [...advertised, ...byKey, samePort]
  const guess = address.port + certificates.offsetFromReplicaPort
  return advertised.length > 0 || guess === address.port || guess > 65_535
    ? [...advertised, samePort]
    : [samePort, certificateRoute(guess)]
}

/** The reason why a dial failed. */
export type DialFailure = {
  readonly message: string
  /** True if the peer is reachable but has another network key. */
  readonly wrongKey: boolean
  /** True if the peer is reachable but a certificate is invalid or missing. */
  readonly certificate?: boolean
  /** True if this port does not accept certificates, though another may. */
  readonly portRejectsCertificates?: boolean
}

/** Returns the more informative of two failures, preferring authentication errors to unreachability. */
export const moreInformativeFailure = (before: DialFailure | null, now: DialFailure): DialFailure =>
  before === null || now.wrongKey || now.certificate === true ? now : before

/** Returns the index of the next route to try after route `tried` has failed, or -1 if there is none. */
export const nextRouteIndex = (routes: readonly DialRoute[], tried: number, failure: DialFailure): number => {
  const by = routes[tried]?.auth
  return routes.findIndex((route, i) => {
    if (i <= tried) return false
    if (by === 'certificate')
      return (
        route.auth !== 'certificate' ||
        failure.certificate !== true ||
        failure.portRejectsCertificates === true
      )
    return route.auth === 'certificate' ? failure.certificate === true : failure.wrongKey
  })
}

/** Grace period for a connection whose CA is no longer trusted, so that it can be replaced. */
export const CA_REMOVAL_GRACE_MS = 60_000

/** The credential of a connection: a PSK identity or a CA fingerprint. '' for plaintext. */
export type CredentialId = string

/** Returns true if the credential is still accepted. */
export const isCredentialActive = (security: TransportSecurity, credential: CredentialId): boolean =>
  security === 'plain' ||
  (security.certificates?.rejectsNetworkKey !== true &&
    security.keys.accepted.some((k) => k.identity === credential)) ||
  (security.certificates != null &&
    trustedCaFingerprints(security.certificates.currentPems()).has(credential))
