// Opens outgoing connections: TLS with the network key (PSK) or certificates, or plaintext for benchmarks.
// DNS results are not cached, so each dial finds a moved member.

import { connect, type LookupFunction, type OnReadOpts, type Socket } from 'node:net'
import { type TLSSocket, connect as tlsConnect } from 'node:tls'
import {
  certificateClientOptions,
  type MemberNameAndHost,
  peerCertificateError,
  peerRootCaFingerprint,
} from './auth/certificates.ts'
import { didHandshakeUsePsk, isWrongNetworkKeyError, pskClientOptions } from './auth/psk.ts'
import type { CredentialId, DialFailure, DialRoute, TransportSecurity } from './auth/security.ts'
import { encodeRejectionFrame } from './frames/frame-body.ts'
import type { Address } from './frames/types.ts'

/** Time limit for a new connection to authenticate and identify itself. */
export const HANDSHAKE_TIMEOUT_MS = 5000

export type DialOptions = {
  readonly route: DialRoute
  readonly security: TransportSecurity
  readonly lookup?: LookupFunction | undefined
  /** Name of the dialing replica. */
  readonly name?: string
  /** The expected member, or null for any. It can be verified only with certificates. */
  readonly expectedMember?: MemberNameAndHost | null
  /** Receives the input in a reused buffer, instead of `data` events. */
  readonly onread?: OnReadOpts
}

/**
 * Makes one connection attempt. Calls either `opened`, once the connection is authenticated, or `failed`,
 * exactly once. The caller enforces a timeout by destroying the socket.
 */
export const dial = (
  o: DialOptions,
  opened: (socket: Socket, credential: CredentialId) => void,
  failed: (failure: DialFailure) => void,
): Socket => {
  const { route } = o
  let settled = false
  const once = (act: () => void): void => {
    if (settled) return
    settled = true
    act()
  }
  /** The error in the peer's certificate. It takes precedence over whatever ends the connection. */
  let certificateFailure: DialFailure | null = null
  const fail = (failure: DialFailure): void => once(() => failed(certificateFailure ?? failure))
  const socket = openSocket(o)
  socket.once(route.auth === 'plain' ? 'connect' : 'secureConnect', () => {
    if (route.auth === 'plain') return once(() => opened(socket, ''))
    if (route.auth === 'certificate') return verifyPeer(socket as TLSSocket)
    const { identity } = route.auth
    if (didHandshakeUsePsk(socket as TLSSocket)) return once(() => opened(socket, identity))
    socket.destroy()
    fail({ wrongKey: true, message: 'the peer did not authenticate with the network key' })
  })
  const verifyPeer = (tlsSocket: TLSSocket): void => {
    const message = peerCertificateError(tlsSocket, o.expectedMember ?? null)
    if (message === '') {
      once(() => opened(tlsSocket, peerRootCaFingerprint(tlsSocket)))
      return
    }
    const failure = { wrongKey: false, certificate: true, message }
    certificateFailure = failure
    // The peer may trust this replica, so tell it why its certificate was rejected.
    tlsSocket.end(encodeRejectionFrame({ code: 'certificate', message }), () => fail(failure))
  }
  socket.on('error', (error) => fail(dialFailureOf(error, route)))
  socket.on('close', () => fail({ wrongKey: false, message: 'the connection closed during the handshake' }))
  if (o.security !== 'plain' && typeof route.auth === 'object')
    o.security.keys.closeOnRemoval(socket, route.auth.identity)
  return socket
}

const openSocket = ({ route, security, lookup, name, onread }: DialOptions): Socket => {
  const { host, port } = route.address
  const to = { host, port, ...(lookup === undefined ? {} : { lookup }), ...(onread && { onread }) }
  if (route.auth === 'plain' || security === 'plain') return connect(to)
  if (route.auth !== 'certificate') return tlsConnect({ ...to, ...pskClientOptions(route.auth, name) })
  return tlsConnect({ ...to, ...certificateClientOptions(security.certificates!.currentPems()) })
}

export const errorCodeOf = (error: Error): string => (error as NodeJS.ErrnoException).code ?? error.message

const dialFailureOf = (error: Error, { address, auth }: DialRoute): DialFailure => {
  const at = formatAddress(address)
  if (auth === 'certificate' && isWrongNetworkKeyError(error))
    return {
      wrongKey: false,
      certificate: true,
      portRejectsCertificates: true,
      message: `${at} accepts only the network key, not certificates`,
    }
  if (isWrongNetworkKeyError(error)) return { wrongKey: true, message: 'wrong network key' }
  if (CERTIFICATE_ERROR_CODE_PATTERN.test(errorCodeOf(error)))
    return {
      wrongKey: false,
      certificate: true,
      message: `${at} accepts only certificates, not the network key: set --replica-tls-cert, --replica-tls-key and --replica-tls-ca`,
    }
  return { wrongKey: false, message: describeDialError(errorCodeOf(error), address) }
}

/**
 * OpenSSL's certificate verification errors. When dialing with the network key, they mean that the peer
 * requires certificates.
 */
const CERTIFICATE_ERROR_CODE_PATTERN = /^(SELF_SIGNED|DEPTH_ZERO|UNABLE_TO|CERT_|INVALID_|HOSTNAME_)/

const describeDialError = (code: string, { host, port }: Address): string => {
  if (code === 'ENOTFOUND') return `cannot resolve the host name ${host}`
  if (code === 'ECONNREFUSED') return `connection refused by ${formatAddress({ host, port })}`
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG')
    return `${formatAddress({ host, port })} does not use TLS: check that it is a replica port`
  return `${formatAddress({ host, port })}: ${code}`
}

export const formatAddress = ({ host, port }: Address): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
