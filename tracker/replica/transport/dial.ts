// Opens outgoing connections: TLS with the network key (PSK) or certificates, or plaintext for benchmarks.
// DNS results are not cached, so each dial finds a moved member.

import { connect, type LookupFunction, type Socket } from 'node:net'
import { type TLSSocket, connect as tlsConnect } from 'node:tls'
import { certifiedClient, type MemberName, rootOf, verifyPeerCertificate } from './auth/certificates.ts'
import { refusedFrame } from './frames/frame-body.ts'
import { clientTls, isWrongKey, usedPsk } from './auth/psk.ts'
import type { DialFailure, DialRoute, Proof, Security } from './auth/security.ts'
import type { Address } from './frames/types.ts'

/** Time limit for a new connection to authenticate and identify itself. */
export const HANDSHAKE_TIMEOUT_MS = 5000

export type DialOptions = {
  readonly way: DialRoute
  readonly security: Security
  readonly lookup?: LookupFunction | undefined
  /** Name of the dialing replica. */
  readonly name?: string
  /** The expected member, or null for any. It can be verified only with certificates. */
  readonly who?: MemberName | null
}

/**
 * Makes one connection attempt. Calls either `opened`, once the connection is authenticated, or `failed`,
 * exactly once. The caller enforces a timeout by destroying the socket.
 */
export const dial = (
  o: DialOptions,
  opened: (socket: Socket, proof: Proof) => void,
  failed: (failure: DialFailure) => void,
): Socket => {
  const { way } = o
  let settled = false
  const once = (act: () => void): void => {
    if (settled) return
    settled = true
    act()
  }
  /** The error in the peer's certificate. It takes precedence over whatever ends the connection. */
  let certificateFailure: DialFailure | null = null
  const fail = (failure: DialFailure): void => once(() => failed(certificateFailure ?? failure))
  const socket = socketTo(o)
  socket.once(way.by === 'plain' ? 'connect' : 'secureConnect', () => {
    if (way.by === 'plain') return once(() => opened(socket, ''))
    if (way.by === 'certificate') return verifyPeer(socket as TLSSocket)
    const { identity } = way.by
    if (usedPsk(socket as TLSSocket)) return once(() => opened(socket, identity))
    socket.destroy()
    fail({ wrongKey: true, sentence: 'the peer did not authenticate with the network key' })
  })
  const verifyPeer = (tlsSocket: TLSSocket): void => {
    const sentence = verifyPeerCertificate(tlsSocket, o.who ?? null)
    if (sentence === '') {
      once(() => opened(tlsSocket, rootOf(tlsSocket)))
      return
    }
    const failure = { wrongKey: false, certificate: true, sentence }
    certificateFailure = failure
    // The peer may trust this replica, so tell it why its certificate was rejected.
    tlsSocket.end(refusedFrame({ code: 'certificate', sentence }), () => fail(failure))
  }
  socket.on('error', (error) => fail(failureOf(error, way)))
  socket.on('close', () => fail({ wrongKey: false, sentence: 'the connection closed during the handshake' }))
  return socket
}

const socketTo = ({ way, security, lookup, name }: DialOptions): Socket => {
  const { host, port } = way.address
  const to = { host, port, ...(lookup === undefined ? {} : { lookup }) }
  if (way.by === 'plain' || security === 'plain') return connect(to)
  if (way.by !== 'certificate') return tlsConnect({ ...to, ...clientTls(way.by, name) })
  return tlsConnect({ ...to, ...certifiedClient(security.certificates!.pem()) })
}

export const codeOf = (error: Error): string => (error as NodeJS.ErrnoException).code ?? error.message

const failureOf = (error: Error, { address, by }: DialRoute): DialFailure => {
  const at = addressText(address)
  if (by === 'certificate' && isWrongKey(error))
    return {
      ...{ wrongKey: false, certificate: true, otherPort: true },
      sentence: `${at} accepts only the network key, not certificates`,
    }
  if (isWrongKey(error)) return { wrongKey: true, sentence: 'wrong network key' }
  if (UNTRUSTED_CODES.test(codeOf(error)))
    return {
      wrongKey: false,
      certificate: true,
      sentence: `${at} accepts only certificates, not the network key: set --replica-tls-cert, --replica-tls-key and --replica-tls-ca`,
    }
  return { wrongKey: false, sentence: describeDialError(codeOf(error), address) }
}

/**
 * OpenSSL's certificate verification errors. When dialing with the key, they mean that the peer requires
 * certificates.
 */
const UNTRUSTED_CODES = /^(SELF_SIGNED|DEPTH_ZERO|UNABLE_TO|CERT_|INVALID_|HOSTNAME_)/

const describeDialError = (code: string, { host, port }: Address): string => {
  if (code === 'ENOTFOUND') return `cannot resolve the host name ${host}`
  if (code === 'ECONNREFUSED') return `connection refused by ${addressText({ host, port })}`
  if (code === 'ERR_SSL_WRONG_VERSION_NUMBER' || code === 'ERR_SSL_PACKET_LENGTH_TOO_LONG')
    return `${addressText({ host, port })} does not use TLS: check that it is a replica port`
  return `${addressText({ host, port })}: ${code}`
}

export const addressText = ({ host, port }: Address): string =>
  host.includes(':') ? `[${host}]:${port}` : `${host}:${port}`
