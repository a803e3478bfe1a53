// Creates the server for a replica port, which authenticates either by network key or by certificate, never
// both (see auth/security.ts). It limits the number and duration of unauthenticated connections.

import { createServer, type Server, type Socket } from 'node:net'
import { createServer as createTlsServer, type TLSSocket, type Server as TlsServer } from 'node:tls'
import { HandshakeLimiter } from '@skep/cli/limits/handshake-limits.ts'
import {
  type CertificatePems,
  certificateServerOptions,
  peerCertificateDnsNames,
  peerCertificateError,
  peerRootCaFingerprint,
} from './auth/certificates.ts'
import {
  isWrongNetworkKeyError,
  KEY_REMOVED_MESSAGE,
  type NetworkKeys,
  presentedPskIdentity,
  pskServerOptions,
} from './auth/psk.ts'
import type { CredentialId, DialFailure } from './auth/security.ts'
import { errorCodeOf, HANDSHAKE_TIMEOUT_MS } from './dial.ts'
import { encodeRejectionFrame } from './frames/frame-body.ts'

/**
 * Maximum number of authenticated connections: three per member, plus queries and old connections that are
 * still closing.
 */
const MAX_ACCEPTED_CONNECTIONS = 512
/** Limits on unauthenticated connections. Members' addresses get a separate pool of the same size. */
const HANDSHAKE_LIMITS = {
  maxPendingHandshakes: 128,
  maxPendingPerIpNetwork: 64,
  timeoutMs: HANDSHAKE_TIMEOUT_MS,
}
/** Time for a rejected client to read the reason before the connection is destroyed. */
const CLOSE_DELAY_AFTER_REJECTION_MS = 1000

/** The authentication method of a port. */
export type PortAuth =
  | { readonly kind: 'plain' }
  | { readonly kind: 'keys'; readonly keys: NetworkKeys }
  | { readonly kind: 'certificates'; readonly currentPems: () => CertificatePems }

/** A rejected incoming connection, with the name and key identity that it presented, if any. */
export type RejectedClient = DialFailure & { readonly name?: string; readonly identity?: string }

export type ConnectionAuth = {
  readonly credential: CredentialId
  /** The DNS names in the client's certificate, or null if it authenticated otherwise. */
  readonly certificateDnsNames: readonly string[] | null
}

export type ListenerOptions = {
  readonly authMethod: PortAuth
  /** Returns true for a network of members, which has its own pool of unauthenticated connections. */
  readonly isKnownNetwork: (network: string) => boolean
  /** Called once a connection is authenticated. */
  readonly onAuthenticated: (socket: Socket, auth: ConnectionAuth) => void
  readonly onRejected: (from: string, failure: RejectedClient) => void
}

/** Creates the server, without listening yet. */
export const createListener = (o: ListenerOptions): Server => {
  const { authMethod, onAuthenticated } = o
  const server =
    authMethod.kind === 'plain'
      ? createServer({ noDelay: true }, (socket) =>
          onAuthenticated(socket, { credential: '', certificateDnsNames: null }),
        )
      : createTlsListener(o, authMethod)
  server.maxConnections = MAX_ACCEPTED_CONNECTIONS + 2 * HANDSHAKE_LIMITS.maxPendingHandshakes
  server.on('drop', (d) => reportRejection(o, d?.remoteAddress, 'too many connections'))
  return server
}

const reportRejection = ({ onRejected }: ListenerOptions, from: string | undefined, message: string): void =>
  onRejected(from ?? 'unknown client', { wrongKey: false, message })

const createTlsListener = (o: ListenerOptions, authMethod: Exclude<PortAuth, { kind: 'plain' }>): Server => {
  // The raw socket and its TLS wrapper are different objects, so both are looked up by remote address and
  // port.
  const waiting = new Map<string, Socket>()
  const nameOf = (socket: Socket): string => `${socket.remoteAddress} ${socket.remotePort}`
  const limiter = new HandshakeLimiter<string>(
    HANDSHAKE_LIMITS,
    (name, reason) => {
      const socket = waiting.get(name)
      if (socket === undefined) return
      const message =
        reason === 'timeout'
          ? 'the TLS handshake timed out'
          : 'evicted because too many handshakes are pending'
      reportRejection(o, socket.remoteAddress, message)
      socket.destroy()
    },
    o.isKnownNetwork,
  )
  const settled = (name: string): void => {
    limiter.remove(name)
    waiting.delete(name)
  }
  const common = { handshakeTimeout: HANDSHAKE_TIMEOUT_MS, noDelay: true }
  const tls =
    authMethod.kind === 'keys'
      ? pskServerOptions(authMethod.keys)
      : certificateServerOptions(authMethod.currentPems())
  const server = createTlsServer({ ...tls, ...common }, (socket) => {
    const auth =
      authMethod.kind === 'keys'
        ? authenticateByKey(o, authMethod.keys, socket)
        : authenticateByCertificate(o, socket)
    if (auth === null) return
    settled(nameOf(socket))
    o.onAuthenticated(socket, auth)
  })
  if (authMethod.kind === 'certificates') reloadCertificateOnConnection(server, authMethod.currentPems)
  server.prependListener('connection', (socket: Socket) => {
    const name = nameOf(socket)
    socket.once('close', () => {
      if (waiting.get(name) === socket) settled(name)
    })
    waiting.set(name, socket)
    limiter.add(name, socket.remoteAddress ?? '')
  })
  server.on('tlsClientError', (error: Error, socket: TLSSocket) => {
    if (!CLIENT_DISCONNECT_ERROR_CODES.includes(errorCodeOf(error))) reportHandshakeError(o, error, socket)
  })
  return server
}

/** Applies a reloaded certificate from the next connection on. */
const reloadCertificateOnConnection = (server: TlsServer, pem: () => CertificatePems): void => {
  let used = pem()
  server.prependListener('connection', () => {
    if (pem() === used) return
    used = pem()
    server.setSecureContext(certificateServerOptions(used))
  })
}

const authenticateByKey = (
  o: ListenerOptions,
  keys: NetworkKeys,
  socket: TLSSocket,
): ConnectionAuth | null => {
  const credential = presentedPskIdentity(socket)
  if (keys.find(credential) !== undefined) {
    keys.closeOnRemoval(socket, credential)
    return { credential, certificateDnsNames: null }
  }
  reportRejection(o, socket.remoteAddress, KEY_REMOVED_MESSAGE)
  socket.destroy()
  return null
}

/**
 * Verifies the client's certificate. A rejected client is told why, and counts as unauthenticated until it
 * disconnects.
 */
const authenticateByCertificate = (o: ListenerOptions, socket: TLSSocket): ConnectionAuth | null => {
  const certificateDnsNames = peerCertificateDnsNames(socket)
  const message = peerCertificateError(socket, null)
  if (message === '') return { credential: peerRootCaFingerprint(socket), certificateDnsNames }
  const name = certificateDnsNames[0]?.split('.')[0] ?? ''
  o.onRejected(socket.remoteAddress ?? 'unknown client', {
    wrongKey: false,
    certificate: true,
    message,
    name,
  })
  socket.on('error', () => {})
  socket.resume()
  socket.end(encodeRejectionFrame({ code: 'certificate', message }))
  setTimeout(() => socket.destroy(), CLOSE_DELAY_AFTER_REJECTION_MS).unref()
  return null
}

const reportHandshakeError = (o: ListenerOptions, error: Error, socket: TLSSocket): void => {
  const wrongKey = o.authMethod.kind === 'keys' && isWrongNetworkKeyError(error)
  const what = o.authMethod.kind === 'keys' ? 'with a network key' : 'with a certificate'
  if (!wrongKey) {
    reportRejection(o, socket.remoteAddress, `the TLS handshake ${what} failed (${errorCodeOf(error)})`)
    return
  }
  // `servername` is false or null if the client sent no SNI.
  const serverName = socket.servername as string | false | null
  const client = { identity: presentedPskIdentity(socket), ...(serverName ? { name: serverName } : {}) }
  o.onRejected(socket.remoteAddress ?? 'unknown client', {
    wrongKey,
    message: 'wrong network key',
    ...client,
  })
}

/** Errors caused by the client disconnecting, which are not reported as rejections. */
const CLIENT_DISCONNECT_ERROR_CODES: readonly string[] = ['ECONNRESET', 'EPIPE', 'ECONNABORTED']
