// Server-side TLS for ports that also serve plain HTTP. The listener inspects the first byte and passes TLS
// connections here. `enableTls` does this for a node:http server. Whether plaintext is allowed is up to the
// caller.
//
// TLS has no port of its own, because published torrents cannot change their port, and HSTS keeps the port.

import type { Server as HttpServer } from 'node:http'
import type { Socket } from 'node:net'
import { createServer, type Server, type TLSSocket } from 'node:tls'
import { connectionKey } from '../limits/server-connections.ts'
import type { Certificate } from './certificates.ts'
import type { Psk } from './psk.ts'

/** The first byte of a TLS connection: the handshake record type (RFC 8446, section 5.1). */
export const TLS_HANDSHAKE_BYTE = 0x16
/** Handshake timeout in milliseconds. */
const HANDSHAKE_TIMEOUT_MS = 10_000
/** Timeout for the first byte, in milliseconds. */
const FIRST_BYTE_TIMEOUT_MS = 10_000

type HandshakeCallback = (secured: TLSSocket | null) => void

export class TlsAcceptor {
  private readonly protocols: string[]
  /** New connections get the active certificate. Existing ones are unaffected by a reload. */
  private readonly certificate: { readonly value: Pick<Certificate, 'pem'> } | null
  private readonly psk: Psk | undefined
  private serverCertificate: object | undefined
  private server: Server | null = null
  /** Handshakes in progress, keyed by the connection's 4-tuple. */
  private readonly pendingHandshakes = new Map<string, HandshakeCallback>()

  /**
   * `protocols` are the ALPN protocols, best first (RFC 7301). After its address has changed, Transmission
   * keeps using a dead HTTP/2 connection for nine minutes. gRPC clients offer only `h2`. A client that has
   * `psk` needs no certificate.
   */
  constructor(certificate: TlsAcceptor['certificate'], protocols = ['http/1.1', 'h2'], psk?: Psk) {
    this.psk = psk
    this.certificate = certificate
    this.protocols = protocols
  }

  /**
   * Performs the handshake. `hello` holds the bytes already read. `done` is called once, with null if the
   * connection closed first.
   */
  accept(socket: Socket, hello: Buffer, done: HandshakeCallback): void {
    const key = connectionKey(socket)
    const once = (secured: TLSSocket | null): void => {
      if (this.pendingHandshakes.get(key) !== once) return
      this.pendingHandshakes.delete(key)
      if (secured !== null) secured.allowHalfOpen = allowHalfOpen
      done(secured)
    }
    this.pendingHandshakes.set(key, once)
    socket.on('error', () => socket.destroy())
    socket.once('close', () => once(null))
    // Treat a FIN during the handshake as a disconnect. Half-open connections are allowed again afterwards.
    const { allowHalfOpen } = socket
    socket.allowHalfOpen = false
    socket.unshift(hello)
    this.currentServer().emit('connection', socket)
  }

  private currentServer(): Server {
    const [value, psk] = [this.certificate?.value, this.psk]
    if (this.server !== null && this.serverCertificate === value) return this.server
    const options = { ...value?.pem, minVersion: 'TLSv1.2', ALPNProtocols: this.protocols } as const
    this.server = createServer({
      ...options,
      ...(psk && { pskCallback: (_: TLSSocket, name: string) => (name === psk.identity ? psk.key : null) }),
      handshakeTimeout: HANDSHAKE_TIMEOUT_MS,
    })
    this.server.on('secureConnection', (secured) => {
      // A connection that was reset has no address, so its key is not the one that it had.
      if (secured.remoteAddress === undefined) secured.destroy()
      else this.pendingHandshakes.get(connectionKey(secured))?.(secured)
    })
    this.server.on('tlsClientError', (_, secured) => secured.destroy())
    this.serverCertificate = value
    return this.server
  }
}

/**
 * Makes an HTTP server accept both TLS and plaintext. Call it before `listen`. A request's `socket.encrypted`
 * tells them apart. Returns a function that closes all connections, including those that
 * `closeAllConnections` does not know yet.
 */
export function enableTls(
  server: HttpServer,
  certificate: TlsAcceptor['certificate'],
  psk?: Psk,
): () => void {
  const [serveHttp] = server.listeners('connection') as [(socket: Socket) => void]
  const acceptor = new TlsAcceptor(certificate, ['http/1.1'], psk)
  const connected = new Set<Socket>()
  server.removeListener('connection', serveHttp)
  server.on('connection', (socket) => {
    const end = (): void => void socket.destroy()
    connected.add(socket)
    socket.once('close', () => connected.delete(socket))
    socket.on('error', end)
    socket.setTimeout(FIRST_BYTE_TIMEOUT_MS, end)
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) return end()
      socket.setTimeout(0)
      socket.removeListener('timeout', end)
      if (first[0] === TLS_HANDSHAKE_BYTE)
        acceptor.accept(socket, first, (secured) => {
          if (secured !== null) serveHttp.call(server, secured)
        })
      else {
        socket.unshift(first)
        serveHttp.call(server, socket)
      }
    })
  })
  return () => {
    for (const socket of connected) socket.destroy()
  }
}
