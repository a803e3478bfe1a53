// The control API server. It serves HTTP/1.1 and HTTP/2, with or without TLS, on one port and detects the
// protocol from the first bytes. Unauthenticated connections are limited in number and lifetime
// (handshake-limits.ts) and authenticated ones have their own slots, so a client with a token can always
// connect.
//
// Requests need a valid token (tracker/admin/auth/guard.ts) with a sufficient role
// (tracker/admin/auth/roles.ts). Body size and duration are limited, and a connection with a request in
// progress is closed when its token is revoked.

import { createServer as createHttp1, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createHttp2, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { type AddressInfo, createServer, isIP, type Socket } from 'node:net'
import { hostname } from 'node:os'
import { pipeline } from 'node:stream'
import { type ConnectRouter, createContextValues } from '@connectrpc/connect'
import { connectNodeAdapter } from '@connectrpc/connect-node'
import type { Certificate } from '@skep/cli/tls/certificates.ts'
import { TLS_HANDSHAKE_BYTE, TlsAcceptor } from '@skep/cli/tls/server-tls.ts'
import { RELAYED_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { acceptDeprecatedNames } from '../../frontend/rpc/aliases.ts'
import { HandshakeLimiter, KnownNetworks } from '../../replica/transport/handshake-limits.ts'
import { monotonicMs } from '../../threads/state.ts'
import { Sweeper } from '../../threads/sweeper.ts'
import { type AuthRejection, authenticate } from '../auth/guard.ts'
import { InvalidTokenLimiter } from '../auth/token-rate-limit.ts'
import type { PresentedToken, Tokens } from '../auth/tokens.ts'
import {
  type AuditRecord,
  CALLER_KEY,
  type CallerInfo,
  createAuditInterceptor,
  createAuthorizer,
} from './audit.ts'

/** Limits for unauthenticated connections: total, per network, and time until the headers are complete. */
const UNAUTHENTICATED_LIMITS = { max: 64, maxPerNetwork: 32, timeoutMs: 10_000 }
/** Maximum number of authenticated connections. */
const MAX_AUTHENTICATED_CONNECTIONS = 64
/** Maximum request size. A list of 131,072 info hashes takes 3 MiB. */
const MAX_REQUEST_BYTES = 8 * 1024 * 1024
/** Timeout for receiving a request body. For a streamed restore, it is an idle timeout instead. */
const BODY_TIMEOUT_MS = 60_000
const RESTORE_PATH = '/skep.cluster.v1.Cluster/RestoreSwarms'
/** URL paths of the per-passkey metrics. /metrics/tickets is a deprecated alias. */
const PASSKEY_METRICS_PATHS = ['/metrics/passkeys', '/metrics/tickets']
/** Idle timeout between requests, including the next request's headers. */
const IDLE_TIMEOUT_MS = 60_000
const LOOPBACK = /^(::ffff:)?127\.|^::1$/
/** Interval at which the tokens of open connections are revalidated. */
const TOKEN_RECHECK_MS = 100

export type ControlServerOptions = {
  readonly controlHost: string
  readonly controlPort: number
  /**
   * Validates bearer tokens. It is called for every request, because tokens can be revoked and keys rotated
   * at runtime.
   */
  readonly tokens: Pick<Tokens, 'authenticate' | 'isStillValid'>
  /** Called with each audit record. */
  readonly audit: (audited: AuditRecord) => void
  /** Allowed host names, in addition to the machine's own. */
  readonly names?: readonly string[]
  readonly routes: (router: ConnectRouter) => void
  /**
   * TLS settings, or null for plaintext only. In `required` mode, plaintext is accepted only from loopback.
   */
  readonly tls?: ControlTls | null
  /** Liveness check for GET /health, which needs no token. */
  readonly live: () => { readonly ok: boolean; readonly reason: string }
  /** Produces the body of GET /metrics/passkeys, which accepts a token of any role. */
  readonly passkeyMetrics?: () => AsyncIterable<string>
}

export type ControlTls = {
  readonly mode: 'optional' | 'required'
  readonly certificate: { readonly value: Certificate }
}

/** The server's counters and their help texts. */
export const CONTROL_COUNTERS = {
  unauthenticatedEvicted: 'Unauthenticated connections closed to make room for newer ones',
  unauthenticatedTimedOut: 'Connections that did not authenticate in time',
  wrongTokens: 'Requests with an invalid token',
  wrongTokensLimited: 'Invalid tokens over the per-address rate limit, which get a delayed 429',
} as const

export type ControlCounts = Record<keyof typeof CONTROL_COUNTERS, number>

export const controlCounts = (): ControlCounts => ({
  unauthenticatedEvicted: 0,
  unauthenticatedTimedOut: 0,
  wrongTokens: 0,
  wrongTokensLimited: 0,
})

export type ControlServer = {
  readonly port: number
  readonly counts: Readonly<ControlCounts>
  /** Returns human-readable warnings. */
  warnings(): string[]
  stop(): Promise<void>
}

type Request = IncomingMessage | Http2ServerRequest
type Response = ServerResponse | Http2ServerResponse

type DirectResponse = {
  readonly status: number
  /** A string is sent as is, and an object as JSON. */
  readonly body: object | string
  readonly headers?: Readonly<Record<string, string>>
  /** Delay before sending the response. */
  readonly delayMs?: number
}

/** State of one client connection to the control API. */
type Connection = {
  readonly socket: Socket
  readonly address: string
  /** Valid tokens presented on this connection, by hash. Empty while it is unauthenticated. */
  readonly tokens: Map<string, PresentedToken>
  /** True if the connection uses TLS. */
  secure: boolean
  requests: number
  idle: NodeJS.Timeout | undefined
}

/** Starts the server. Rejects with the error of `listen`, such as EADDRINUSE. */
export async function startControlServer(options: ControlServerOptions): Promise<ControlServer> {
  const listener = new ControlListener(options)
  const { server } = listener
  await new Promise<void>((resolve, reject) => {
    server.once('error', reject)
    server.listen(options.controlPort, options.controlHost, () => {
      server.off('error', reject)
      resolve()
    })
  })
  return {
    port: (server.address() as AddressInfo).port,
    counts: listener.counts,
    warnings: () => listener.invalidTokens.warnings(),
    stop: () => listener.stop(),
  }
}

class ControlListener {
  readonly counts = controlCounts()
  readonly invalidTokens = new InvalidTokenLimiter(monotonicMs)
  readonly server = createServer((socket) => this.onConnection(socket))
  private readonly options: ControlServerOptions
  private readonly names: readonly string[]
  private readonly tlsAcceptor: TlsAcceptor | null
  private readonly handleRpc: ReturnType<typeof connectNodeAdapter>
  private readonly connections = new Map<object, Connection>()
  /** The authenticated caller of each request. */
  private readonly callers = new WeakMap<object, CallerInfo>()
  private readonly authenticated = new Set<Connection>()
  private readonly knownNetworks = new KnownNetworks(MAX_AUTHENTICATED_CONNECTIONS)
  private readonly unauthenticated = new HandshakeLimiter<Connection>(
    UNAUTHENTICATED_LIMITS,
    ({ socket }, reason) => {
      this.counts[reason === 'timeout' ? 'unauthenticatedTimedOut' : 'unauthenticatedEvicted']++
      socket.destroy()
    },
    (network) => this.knownNetworks.has(network),
  )
  private readonly http1 = createHttp1((request, response) =>
    this.onRequest(this.connections.get(request.socket), request, response),
  )
  private readonly http2 = createHttp2({ settings: { maxConcurrentStreams: 64 } }, (request, response) =>
    this.onRequest(this.connections.get(request.stream.session!), request, response),
  )
  private readonly tokenSweeper = new Sweeper(TOKEN_RECHECK_MS, () => this.recheckTokens())

  constructor(options: ControlServerOptions) {
    this.options = options
    this.tlsAcceptor = options.tls ? new TlsAcceptor(options.tls.certificate) : null
    this.names = [hostname(), options.controlHost, ...(options.names ?? [])]
    this.handleRpc = connectNodeAdapter({
      routes(router) {
        options.routes(router)
        acceptDeprecatedNames(router)
      },
      readMaxBytes: MAX_REQUEST_BYTES,
      grpcWeb: true,
      contextValues: (request) => createContextValues().set(CALLER_KEY, this.callers.get(request)!),
      // Check the caller's role before the request body is read.
      requestGate: createAuthorizer(options.audit),
      interceptors: [createAuditInterceptor(options.audit)],
    })
  }

  stop(): Promise<void> {
    this.tokenSweeper.stop()
    return new Promise((resolve) => {
      this.server.close(() => resolve())
      for (const { socket } of this.connections.values()) socket.destroy()
    })
  }

  private onConnection(socket: Socket): void {
    const address = socket.remoteAddress ?? ''
    const connection: Connection = {
      socket,
      address,
      secure: false,
      tokens: new Map(),
      requests: 0,
      idle: undefined,
    }
    this.connections.set(socket, connection)
    socket.once('close', () => {
      clearTimeout(connection.idle)
      this.unauthenticated.remove(connection)
      this.authenticated.delete(connection)
      this.connections.delete(socket)
    })
    socket.on('error', () => socket.destroy())
    this.unauthenticated.add(connection, address)
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) return socket.destroy()
      if (this.tlsAcceptor === null || first[0] !== TLS_HANDSHAKE_BYTE)
        this.dispatch(connection, socket, first)
      else
        this.tlsAcceptor.accept(
          socket,
          first,
          (tlsSocket) => tlsSocket !== null && this.onSecureConnection(connection, tlsSocket),
        )
    })
  }

  private onSecureConnection(connection: Connection, socket: Socket): void {
    connection.secure = true
    this.connections.set(socket, connection)
    socket.once('close', () => this.connections.delete(socket))
    socket.on('error', () => socket.destroy())
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) socket.destroy()
      else this.dispatch(connection, socket, first)
    })
  }

  /** Hands the socket to the HTTP/1.1 or HTTP/2 server, based on its first plaintext bytes. */
  private dispatch(connection: Connection, socket: Socket, first: Buffer): void {
    // Every HTTP/2 connection starts with "PRI * HTTP/2.0" (RFC 9113, section 3.4), and PRI is not an
    // HTTP/1.1 method.
    const isHttp2 = first.subarray(0, 3).toString('latin1') === 'PRI'
    if (isHttp2)
      this.http2.once('session', (session) => {
        this.connections.set(session, connection)
        session.once('close', () => this.connections.delete(session))
      })
    const http = isHttp2 ? this.http2 : this.http1
    socket.unshift(first)
    http.emit('connection', socket)
  }

  /** Handles a request once its headers have arrived. */
  private onRequest(connection: Connection | undefined, request: Request, response: Response): void {
    if (connection === undefined) {
      request.destroy()
      return
    }
    const direct = this.checkRequest(connection, request)
    if (direct !== null) {
      if (direct.delayMs === undefined) this.respond(connection, request, response, direct)
      else setTimeout(() => this.respond(connection, request, response, direct), direct.delayMs)
      return
    }
    this.enforceTimeouts(connection, request, response)
    if (PASSKEY_METRICS_PATHS.includes(request.url ?? '') && request.method === 'GET') {
      const headers = { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }
      ;(response as ServerResponse).writeHead(200, { ...headers, 'cache-control': 'no-store' })
      request.resume()
      // Ignore errors from a client that disconnects early.
      pipeline(this.options.passkeyMetrics?.() ?? [], response as ServerResponse, () => undefined)
    } else this.handleRpc(request as IncomingMessage, response as ServerResponse)
  }

  /** Checks a request. Returns the response to send directly, or null if the request may proceed. */
  private checkRequest(connection: Connection, request: Request): DirectResponse | null {
    if (this.options.tls?.mode === 'required' && !connection.secure && !LOOPBACK.test(connection.address)) {
      const message = 'this replica requires TLS (--tls required); connect with HTTPS'
      return { status: 403, body: { code: 'permission_denied', message } }
    }
    const path = (request.url ?? '').replace(/\?.*$/, '')
    const isPublic = path === '/health' && request.method === 'GET'
    const { authorization, origin } = request.headers
    const host = (request.headers[':authority'] as string | undefined) ?? request.headers.host
    const headers = { authorization, origin: origin as string | undefined, host }
    const result = authenticate(
      headers,
      (token) => this.options.tokens.authenticate(token),
      this.names,
      isPublic,
    )
    if (result.kind === 'refused') return this.reject(connection, result)
    if (result.kind === 'open') {
      const { ok, reason } = this.options.live()
      return { status: ok ? 200 : 503, body: { status: ok ? 'ok' : reason } }
    }
    if (this.markAuthenticated(connection, result.token)) {
      const from = String(request.headers[RELAYED_HEADER] ?? '')
      const address = isIP(from) === 0 ? connection.address : `${from} via ${connection.address}`
      this.callers.set(request, { caller: result.token.caller, address })
      return null
    }
    const message = `the limit of ${MAX_AUTHENTICATED_CONNECTIONS} authenticated connections is reached; close unused connections`
    return { status: 503, body: { code: 'unavailable', message } }
  }

  private reject(
    connection: Connection,
    { status, code, message, isInvalidToken }: AuthRejection,
  ): DirectResponse {
    if (!isInvalidToken) return { status, body: { code, message } }
    this.counts.wrongTokens++
    const { retryAfterSeconds, delayMs } = this.invalidTokens.recordFailure(connection.address)
    if (retryAfterSeconds === 0) return { status, body: { code, message } }
    this.counts.wrongTokensLimited++
    const more = `too many invalid tokens from ${connection.address}; send a valid token or wait ${retryAfterSeconds} s`
    return {
      status: 429,
      body: { code: 'resource_exhausted', message: more },
      headers: { 'retry-after': String(retryAfterSeconds) },
      delayMs,
    }
  }

  /**
   * Marks a connection as authenticated, evicting an idle one if necessary. Returns false if no slot is free.
   */
  private markAuthenticated(connection: Connection, token: PresentedToken): boolean {
    this.knownNetworks.add(connection.address)
    if (connection.tokens.size === 0 && this.authenticated.size >= MAX_AUTHENTICATED_CONNECTIONS) {
      const idle = [...this.authenticated].find((each) => each.requests === 0)
      if (idle === undefined) return false
      this.authenticated.delete(idle)
      idle.socket.destroy()
    }
    connection.tokens.set(Buffer.from(token.digest).toString('base64'), token)
    this.unauthenticated.remove(connection)
    this.tokenSweeper.wake()
    this.authenticated.add(connection)
    return true
  }

  /** Enforces the body timeout for a request and the idle timeout after it. */
  private enforceTimeouts(connection: Connection, request: Request, response: Response): void {
    const { socket } = connection
    clearTimeout(connection.idle)
    connection.requests++
    const body =
      request.url === RESTORE_PATH
        ? destroyWhenIdle(socket)
        : setTimeout(() => socket.destroy(), BODY_TIMEOUT_MS)
    request.once('end', () => clearTimeout(body))
    request.once('close', () => clearTimeout(body))
    response.once('close', () => {
      clearTimeout(body)
      if (--connection.requests === 0) connection.idle = setTimeout(() => socket.destroy(), IDLE_TIMEOUT_MS)
      connection.idle?.unref()
    })
  }

  /**
   * Sends an error or /health response, which bypasses the RPC handlers, and closes the connection if it is
   * unauthenticated. The rest of the request is drained, within the time limit for unauthenticated
   * connections, so that the client sees the response instead of a reset.
   */
  private respond(
    connection: Connection,
    request: Request,
    response: Response,
    direct: DirectResponse,
  ): void {
    const { status } = direct
    const body = typeof direct.body === 'string' ? direct.body : `${JSON.stringify(direct.body)}\n`
    const headers = {
      'content-type': 'application/json',
      'cache-control': 'no-store',
      'content-length': Buffer.byteLength(body),
      ...direct.headers,
    }
    const closeAfterResponse = connection.tokens.size === 0
    if (request.httpVersionMajor === 1) {
      const http1 = response as ServerResponse
      http1.writeHead(status, closeAfterResponse ? { ...headers, connection: 'close' } : headers)
      http1.write(body)
      request.once('end', () => http1.end())
    } else {
      const http2 = response as Http2ServerResponse
      const { session } = http2.stream
      http2.writeHead(status, headers)
      http2.end(body)
      if (closeAfterResponse) http2.once('close', () => session?.close())
    }
    request.resume()
  }

  /**
   * Closes busy connections whose token is no longer valid. Idle connections stay open, because their client
   * may send its next request with a new token.
   */
  private recheckTokens(): boolean {
    const { tokens } = this.options
    for (const { tokens: token, socket, requests } of this.authenticated)
      for (const [digest, each] of token)
        if (!tokens.isStillValid(each)) {
          token.delete(digest)
          if (requests > 0) socket.destroy()
        }
    return this.authenticated.size > 0
  }
}

/** Destroys the socket if no bytes arrive during one timeout interval. */
function destroyWhenIdle(socket: Socket): NodeJS.Timeout {
  let seen = socket.bytesRead
  return setInterval(() => {
    if (socket.bytesRead === seen) socket.destroy()
    seen = socket.bytesRead
  }, BODY_TIMEOUT_MS)
}
