// Creates the server for a replica port, which authenticates either by network key or by certificate, never
// both (see auth/security.ts). It limits the number and duration of unauthenticated connections.

import { createServer, type Server, type Socket } from 'node:net'
import { createServer as createTlsServer, type TLSSocket, type Server as TlsServer } from 'node:tls'
import { certifiedServer, namesOf, type Pem, rootOf, verifyPeerCertificate } from './auth/certificates.ts'
import { codeOf, HANDSHAKE_TIMEOUT_MS } from './dial.ts'
import { refusedFrame } from './frames/frame-body.ts'
import { isWrongKey, type Psk, presentedIdentity, presentedValidKey, serverTls } from './auth/psk.ts'
import type { DialFailure, Proof } from './auth/security.ts'
import { HandshakeLimiter } from './handshake-limits.ts'

/**
 * Maximum number of authenticated connections: three per member, plus queries and old connections that are
 * still closing.
 */
const MAX_ACCEPTED = 512
/** Limits on unauthenticated connections. Members' addresses get a separate pool of the same size. */
const HANDSHAKE_LIMITS = { most: 128, mostOfNetwork: 64, forMs: HANDSHAKE_TIMEOUT_MS }
/** Time for a rejected client to read the reason before the connection is destroyed. */
const REJECTION_LINGER_MS = 1000

/** The authentication method of a port. */
export type PortAuth =
  | { readonly kind: 'plain' }
  | { readonly kind: 'keys'; readonly keys: () => readonly Psk[] }
  | { readonly kind: 'certificates'; readonly pem: () => Pem }

/** A rejected incoming connection, with the name and key identity that it presented, if any. */
export type Refused = DialFailure & { readonly name?: string; readonly identity?: string }

export type Opened = {
  readonly proof: Proof
  /** The DNS names in the client's certificate, or null if it authenticated otherwise. */
  readonly names: readonly string[] | null
}

export type ListenerOptions = {
  readonly takes: PortAuth
  /** Returns true for a network of members, which has its own pool of unauthenticated connections. */
  readonly isKnown: (network: string) => boolean
  /** Called once a connection is authenticated. */
  readonly opened: (socket: Socket, how: Opened) => void
  readonly refused: (from: string, failure: Refused) => void
}

/** Creates the server, without listening yet. */
export const listenerOf = (o: ListenerOptions): Server => {
  const { takes, opened } = o
  const server =
    takes.kind === 'plain'
      ? createServer({ noDelay: true }, (socket) => opened(socket, { proof: '', names: null }))
      : tlsServer(o, takes)
  server.maxConnections = MAX_ACCEPTED + 2 * HANDSHAKE_LIMITS.most
  server.on('drop', (d) => reportRejection(o, d?.remoteAddress, 'too many connections'))
  return server
}

const reportRejection = ({ refused }: ListenerOptions, from: string | undefined, sentence: string): void =>
  refused(from ?? 'somebody', { wrongKey: false, sentence })

const tlsServer = (o: ListenerOptions, takes: Exclude<PortAuth, { kind: 'plain' }>): Server => {
  // The raw socket and its TLS wrapper are different objects, so both are looked up by remote address and
  // port.
  const waiting = new Map<string, Socket>()
  const nameOf = (socket: Socket): string => `${socket.remoteAddress} ${socket.remotePort}`
  const limiter = new HandshakeLimiter<string>(
    HANDSHAKE_LIMITS,
    (name, reason) => {
      const socket = waiting.get(name)
      if (socket === undefined) return
      const sentence = reason === 'late' ? 'the TLS handshake timed out' : 'evicted because too many handshakes are pending'
      reportRejection(o, socket.remoteAddress, sentence)
      socket.destroy()
    },
    o.isKnown,
  )
  const settled = (name: string): void => {
    limiter.left(name)
    waiting.delete(name)
  }
  const common = { handshakeTimeout: HANDSHAKE_TIMEOUT_MS, noDelay: true }
  const tls = takes.kind === 'keys' ? serverTls(takes.keys) : certifiedServer(takes.pem())
  const server = createTlsServer({ ...tls, ...common }, (socket) => {
    const how =
      takes.kind === 'keys' ? authenticateByKey(o, takes.keys, socket) : authenticateByCertificate(o, socket)
    if (how === null) return
    settled(nameOf(socket))
    o.opened(socket, how)
  })
  if (takes.kind === 'certificates') reloadCertificate(server, takes.pem)
  server.prependListener('connection', (socket: Socket) => {
    const name = nameOf(socket)
    socket.once('close', () => {
      if (waiting.get(name) === socket) settled(name)
    })
    waiting.set(name, socket)
    limiter.came(name, socket.remoteAddress ?? '')
  })
  server.on('tlsClientError', (error: Error, socket: TLSSocket) => {
    if (!DISCONNECT_CODES.includes(codeOf(error))) reportHandshakeError(o, error, socket)
  })
  return server
}

/** Applies a reloaded certificate from the next connection on. */
const reloadCertificate = (server: TlsServer, pem: () => Pem): void => {
  let used = pem()
  server.prependListener('connection', () => {
    if (pem() === used) return
    used = pem()
    server.setSecureContext(certifiedServer(used))
  })
}

const authenticateByKey = (
  o: ListenerOptions,
  keys: () => readonly Psk[],
  socket: TLSSocket,
): Opened | null => {
  if (presentedValidKey(socket, keys())) return { proof: presentedIdentity(socket), names: null }
  reportRejection(o, socket.remoteAddress, 'the network key of the connection was removed')
  socket.destroy()
  return null
}

/**
 * Verifies the client's certificate. A rejected client is told why, and counts as unauthenticated until it
 * disconnects.
 */
const authenticateByCertificate = (o: ListenerOptions, socket: TLSSocket): Opened | null => {
  const names = namesOf(socket)
  const sentence = verifyPeerCertificate(socket, null)
  if (sentence === '') return { proof: rootOf(socket), names }
  const name = names[0]?.split('.')[0] ?? ''
  o.refused(socket.remoteAddress ?? 'somebody', { wrongKey: false, certificate: true, sentence, name })
  socket.on('error', () => {})
  socket.resume()
  socket.end(refusedFrame({ code: 'certificate', sentence }))
  setTimeout(() => socket.destroy(), REJECTION_LINGER_MS).unref()
  return null
}

const reportHandshakeError = (o: ListenerOptions, error: Error, socket: TLSSocket): void => {
  const wrongKey = o.takes.kind === 'keys' && isWrongKey(error)
  const what = o.takes.kind === 'keys' ? 'with a network key' : 'with a certificate'
  if (!wrongKey) {
    reportRejection(o, socket.remoteAddress, `the TLS handshake ${what} failed (${codeOf(error)})`)
    return
  }
  // `servername` is false or null if the client sent no SNI.
  const serverName = socket.servername as string | false | null
  const client = { identity: presentedIdentity(socket), ...(serverName ? { name: serverName } : {}) }
  o.refused(socket.remoteAddress ?? 'somebody', { wrongKey, sentence: 'wrong network key', ...client })
}

/** Errors caused by the client disconnecting, which are not reported as rejections. */
const DISCONNECT_CODES: readonly string[] = ['ECONNRESET', 'EPIPE', 'ECONNABORTED']
