// The control API server. It serves HTTP/1.1 and HTTP/2, with or without TLS, on one port and detects the
// protocol from the first bytes. Unauthenticated connections are limited in number and lifetime
// (lib/runtime/limits/handshake-limits.ts). Authenticated ones have their own slots, which tokens share
// fairly (lib/runtime/limits/fair-slots.ts).
//
// Requests need a valid token (tracker/admin/auth/guard.ts) with a sufficient role
// (tracker/admin/auth/roles.ts). Body size and duration are limited, and a connection with a request in
// progress is closed when its token is revoked.

import { once } from 'node:events'
import { createServer as createHttp1, type IncomingMessage, type ServerResponse } from 'node:http'
import { createServer as createHttp2, type Http2ServerRequest, type Http2ServerResponse } from 'node:http2'
import { type AddressInfo, createServer, isIP, type Socket } from 'node:net'
import { hostname } from 'node:os'
import { pipeline } from 'node:stream'
import { type ConnectRouter, createContextValues, type Interceptor } from '@connectrpc/connect'
import { connectNodeAdapter } from '@connectrpc/connect-node'
import { descriptorOf } from '@skep/native/node-sockets.ts'
import { acceptQueueLengthOf } from '@skep/native/sockets.ts'
import { bindHostOf } from '@skep/runtime/addresses.ts'
import { FairSlots } from '@skep/runtime/limits/fair-slots.ts'
import { HandshakeLimiter, ipNetworkKeyOf, KnownNetworks } from '@skep/runtime/limits/handshake-limits.ts'
import { METRICS_CONTENT_TYPE } from '@skep/runtime/prometheus.ts'
import type { Certificate } from '@skep/runtime/tls/certificates.ts'
import { TLS_HANDSHAKE_BYTE, TlsAcceptor } from '@skep/runtime/tls/server-tls.ts'
import { withoutMappedPrefix } from '@skep/wire/net/ip.ts'
import { mapValues } from '@skep/wire/objects.ts'
import { methodRuleOf } from '@skep/wire/tracker/control-methods.ts'
import { REJECTION_HEADER, RELAYED_HEADER } from '@skep/wire/tracker/relay-headers.ts'
import { grpcErrorHeaders, isGrpcRequest } from '../../frontend/rpc/grpc-errors.ts'
import { TOKENS_OUTDATED_MESSAGE } from '../../frontend/rpc/permissions.ts'
import { openFileShares } from '../../threads/open-files.ts'
import { StallDetector } from '../../threads/stall-detector.ts'
import { monotonicMs } from '../../threads/state.ts'
import { IDLE_SWEEP_INTERVAL_MS, PeriodicClientSweeper } from '../../threads/sweeper.ts'
import { type AuthRejection, authenticate, parseBearerToken } from '../auth/guard.ts'
import { InvalidTokenLimiter } from '../auth/invalid-tokens.ts'
import { slotOwnerOf } from '../auth/roles.ts'
import type { TokenAuthenticator, VerifiedToken } from '../auth/tokens.ts'
import {
  type AuditRecord,
  CALLER_CONTEXT_KEY,
  type CallerWithAddress,
  createAuditInterceptor,
  createPermissionCheck,
} from './audit.ts'
import { HandshakePacer } from './handshake-pacer.ts'

/** Limits for unauthenticated connections: total, per network, and time until the headers are complete. */
const UNAUTHENTICATED_CONNECTION_LIMITS = {
  maxPendingHandshakes: 64,
  maxPendingPerIpNetwork: 32,
  timeoutMs: 10_000,
}
/** Maximum number of TLS handshakes that wait for their turn, also as a share of the reserved open files. */
const [MAX_WAITING_HANDSHAKES, WAITING_HANDSHAKES_PER_FILE] = [1024, 1 / 4]
/** With a full backlog, the kernel drops a client's SYN, and the client waits for seconds. */
const LISTEN_BACKLOG = 4096
/** Maximum number of authenticated connections. */
const MAX_AUTHENTICATED_CONNECTIONS = 64
/** Maximum request size. */
const MAX_REQUEST_BYTES = 8 * 1024 * 1024
/** Timeout for receiving a request body. For a streamed restore, it is an idle timeout instead. */
const REQUEST_BODY_TIMEOUT_MS = 60_000
const RESTORE_RPC_PATH = '/skep.cluster.v1.Cluster/RestoreSwarms'
const BACKUP_RPC_PATH = '/skep.cluster.v1.Cluster/SaveSnapshot'
/** Timeout between requests, including the next one's headers. Node.js closes idle HTTP/1.1 sooner. */
const IDLE_TIMEOUT_MS = 60_000
const LOOPBACK_ADDRESS_PATTERN = /^127\.|^::1$/
/** Interval at which the tokens of open connections are revalidated. */
const TOKEN_RECHECK_INTERVAL_MS = 100

export type ControlServerOptions = {
  readonly controlHost: string
  readonly controlPort: number
  /** A change that waited this long during a freeze is rejected, in milliseconds. Default: no limit. */
  readonly requestTimeoutMs?: number
  /**
   * Validates bearer tokens. It is called for every request, because tokens can be revoked and keys rotated
   * at runtime.
   */
  readonly tokens: Pick<TokenAuthenticator, 'authenticate' | 'canJudge' | 'isStillValid'>
  /** Called with each audit record. */
  readonly onAuditRecord: (audited: AuditRecord) => void
  /** Allowed host names, in addition to the machine's own and those of the certificate. */
  readonly allowedHostNames?: readonly string[]
  readonly registerRoutes: (router: ConnectRouter) => void
  /** These run after the check of the caller's role, and before the audit. */
  readonly interceptors?: readonly Interceptor[]
  /**
   * TLS settings, or null for plaintext only. In `required` mode, plaintext is accepted only from loopback.
   */
  readonly tls?: ControlTls | null
  /** Liveness check for GET /health, which needs no token. */
  readonly checkLiveness: () => { readonly ok: boolean; readonly reason: string }
  /** Produces the body of GET /metrics/passkeys, which accepts a token of any role. */
  readonly renderPasskeyMetrics?: () => AsyncIterable<string>
}

export type ControlTls = {
  readonly mode: 'optional' | 'required'
  readonly certificate: { readonly value: Certificate }
}

/** The help text of each control API server counter, by counter name. */
export const CONTROL_COUNTER_HELP = {
  unauthenticatedEvicted: 'Unauthenticated connections closed to make room for newer ones',
  unauthenticatedTimedOut: 'Connections that did not authenticate in time',
  wrongTokens: 'Requests with an invalid token',
  wrongTokensLimited: 'Invalid tokens over the per-address rate limit, which get a delayed 429',
} as const

export type ControlCounters = Record<keyof typeof CONTROL_COUNTER_HELP, number>

export function createControlCounters(): ControlCounters {
  return mapValues(CONTROL_COUNTER_HELP, () => 0)
}

type Request = IncomingMessage | Http2ServerRequest
type Response = ServerResponse | Http2ServerResponse

type NonRpcResponse = {
  readonly status: number
  readonly body: { readonly code: string; readonly message: string } | { readonly status: string }
  readonly headers?: Readonly<Record<string, string>>
  /** Delay before sending the response. */
  readonly responseDelayMs?: number
}

/** State of one client connection to the control API. */
type Connection = {
  readonly socket: Socket
  readonly address: string
  /** Valid tokens presented on this connection, by hash. Empty while it is unauthenticated. */
  readonly presentedTokens: Map<string, VerifiedToken>
  /** True if the connection uses TLS. */
  usesTls: boolean
  /** No request of the connection has arrived before this monotonic time, in milliseconds. */
  inputSinceMs: number
  activeRequestCount: number
  idleTimer: NodeJS.Timeout | undefined
}

/** Starts the server. Rejects with the error of `listen`, such as EADDRINUSE. */
export async function startControlServer(options: ControlServerOptions): Promise<ControlServer> {
  const listener = new ControlServer(options)
  const host = bindHostOf(options.controlHost)
  await once(listener.server.listen(options.controlPort, host, LISTEN_BACKLOG), 'listening')
  listener.port = (listener.server.address() as AddressInfo).port
  return listener
}

export class ControlServer {
  /** The bound port, once the server listens. */
  port = 0
  readonly counters = createControlCounters()
  readonly invalidTokenLimiter = new InvalidTokenLimiter(monotonicMs)
  readonly server = createServer((socket) => this.onConnection(socket))
  private readonly options: ControlServerOptions
  private isOperatorBackupRunning = false
  private readonly allowedHostNames: readonly string[]
  private readonly tlsAcceptor: TlsAcceptor | null
  private readonly handleRpc: ReturnType<typeof connectNodeAdapter>
  private readonly connections = new Map<object, Connection>()
  /** The authenticated caller of each request. */
  private readonly callersByRequest = new WeakMap<object, CallerWithAddress>()
  private readonly authenticated = new FairSlots<Connection>(
    MAX_AUTHENTICATED_CONNECTIONS,
    ({ socket }) => socket.destroy(),
    ({ activeRequestCount }) => activeRequestCount === 0,
  )
  private readonly knownNetworks = new KnownNetworks(MAX_AUTHENTICATED_CONNECTIONS)
  private readonly unauthenticated = new HandshakeLimiter<Connection>(
    UNAUTHENTICATED_CONNECTION_LIMITS,
    ({ socket }, reason) => {
      this.counters[reason === 'timeout' ? 'unauthenticatedTimedOut' : 'unauthenticatedEvicted']++
      socket.destroy()
    },
    (network) => this.knownNetworks.has(network),
  )
  private readonly handshakes = new HandshakePacer(
    Math.min(MAX_WAITING_HANDSHAKES, WAITING_HANDSHAKES_PER_FILE * openFileShares().reserved),
  )
  private readonly http1Server = createHttp1(
    (request, response) => void this.onRequest(this.connections.get(request.socket), request, response),
  )
  private readonly http2Server = createHttp2(
    { settings: { maxConcurrentStreams: 64 } },
    (request, response) =>
      void this.onRequest(this.connections.get(request.stream.session!), request, response),
  )
  private readonly stallDetector = new StallDetector(IDLE_SWEEP_INTERVAL_MS)
  private readonly acceptQueue = this.stallDetector.addQueue(() => {
    const fd = descriptorOf(this.server)
    return fd === null ? LISTEN_BACKLOG : acceptQueueLengthOf(fd)
  })
  private readonly tokenRecheckTimer = new PeriodicClientSweeper(TOKEN_RECHECK_INTERVAL_MS, () => {
    this.stallDetector.tick(monotonicMs())
    this.closeRevokedConnections()
    return this.authenticated.size > 0
  })

  constructor(options: ControlServerOptions) {
    this.options = options
    this.tlsAcceptor = options.tls ? new TlsAcceptor(options.tls.certificate) : null
    this.allowedHostNames = [hostname(), options.controlHost, ...(options.allowedHostNames ?? [])]
    this.handleRpc = connectNodeAdapter({
      routes: options.registerRoutes,
      readMaxBytes: MAX_REQUEST_BYTES,
      grpcWeb: true,
      // Compression runs in the thread pool, which a hung disk can block. The status must not wait for it.
      compressMinBytes: 256 * 1024,
      contextValues: (request) =>
        createContextValues().set(CALLER_CONTEXT_KEY, this.callersByRequest.get(request)!),
      // Check the caller's role before the request body is read.
      requestGate: createPermissionCheck(options.onAuditRecord),
      interceptors: [...(options.interceptors ?? []), createAuditInterceptor(options.onAuditRecord)],
    })
  }

  /** Returns human-readable warnings. */
  warnings(): string[] {
    return this.invalidTokenLimiter.warnings()
  }

  stop(): Promise<void> {
    this.tokenRecheckTimer.stop()
    return new Promise((resolve) => {
      this.server.close(() => resolve())
      for (const { socket } of this.connections.values()) socket.destroy()
    })
  }

  private onConnection(socket: Socket): void {
    const address = withoutMappedPrefix(socket.remoteAddress ?? '')
    const connection: Connection = {
      socket,
      address,
      usesTls: false,
      inputSinceMs: this.stallDetector.dequeue(this.acceptQueue, monotonicMs()),
      presentedTokens: new Map(),
      activeRequestCount: 0,
      idleTimer: undefined,
    }
    this.connections.set(socket, connection)
    socket.once('close', () => {
      clearTimeout(connection.idleTimer)
      this.unauthenticated.remove(connection)
      this.authenticated.release(connection)
      this.connections.delete(socket)
    })
    socket.on('error', () => socket.destroy())
    this.unauthenticated.add(connection, address)
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) return socket.destroy()
      if (this.tlsAcceptor === null || first[0] !== TLS_HANDSHAKE_BYTE)
        this.dispatchByHttpVersion(connection, socket, first)
      else this.scheduleHandshake(connection, first)
    })
  }

  private scheduleHandshake(connection: Connection, hello: Buffer): void {
    const { socket, address } = connection
    this.unauthenticated.remove(connection)
    this.handshakes.schedule({
      address,
      isKnownNetwork: this.knownNetworks.has(ipNetworkKeyOf(address)),
      start: () => {
        if (socket.destroyed) return
        this.unauthenticated.add(connection, address)
        // A client sends no request before it has the server's part of the handshake.
        connection.inputSinceMs = monotonicMs()
        this.tlsAcceptor!.accept(
          socket,
          hello,
          (secured) => secured && this.onSecureConnection(connection, secured),
        )
      },
      evict: () => {
        this.counters.unauthenticatedEvicted++
        socket.destroy()
      },
    })
  }

  private onSecureConnection(connection: Connection, socket: Socket): void {
    connection.usesTls = true
    this.connections.set(socket, connection)
    socket.once('close', () => this.connections.delete(socket))
    socket.on('error', () => socket.destroy())
    socket.once('readable', () => {
      const first = socket.read() as Buffer | null
      if (first === null) socket.destroy()
      else this.dispatchByHttpVersion(connection, socket, first)
    })
  }

  /** Hands the socket to the HTTP/1.1 or HTTP/2 server, based on its first plaintext bytes. */
  private dispatchByHttpVersion(connection: Connection, socket: Socket, first: Buffer): void {
    // Every HTTP/2 connection starts with "PRI * HTTP/2.0" (RFC 9113, section 3.4), and PRI is not an
    // HTTP/1.1 method.
    const isHttp2 = first.subarray(0, 3).toString('latin1') === 'PRI'
    if (isHttp2)
      this.http2Server.once('session', (session) => {
        this.connections.set(session, connection)
        session.once('close', () => this.connections.delete(session))
      })
    const http = isHttp2 ? this.http2Server : this.http1Server
    socket.unshift(first)
    http.emit('connection', socket)
  }

  /** Handles a request once its headers have arrived. */
  private async onRequest(
    connection: Connection | undefined,
    request: Request,
    response: Response,
  ): Promise<void> {
    if (connection === undefined) {
      request.destroy()
      return
    }
    const arrivedAtMs = this.stallDetector.arrivalTimeMs(monotonicMs(), connection.inputSinceMs)
    const token = parseBearerToken(request.headers.authorization) ?? ''
    const canJudgeToken = await this.options.tokens.canJudge(token, connection.address)
    if (connection.socket.destroyed || request.socket.destroyed) return
    const direct =
      this.authenticateRequest(connection, request, canJudgeToken) ??
      this.errorIfExpired(request, arrivedAtMs) ??
      this.reserveBackup(request, response)
    if (direct !== null) {
      if (direct.responseDelayMs === undefined) this.sendNonRpcResponse(connection, request, response, direct)
      else
        setTimeout(
          () => this.sendNonRpcResponse(connection, request, response, direct),
          direct.responseDelayMs,
        )
      return
    }
    this.enforceTimeouts(connection, request, response)
    if (request.url === '/metrics/passkeys' && request.method === 'GET') {
      const headers = { 'content-type': METRICS_CONTENT_TYPE }
      ;(response as ServerResponse).writeHead(200, { ...headers, 'cache-control': 'no-store' })
      request.resume()
      // Ignore errors from a client that disconnects early.
      pipeline(this.options.renderPasskeyMetrics?.() ?? [], response as ServerResponse, () => undefined)
    } else this.handleRpc(request as IncomingMessage, response as ServerResponse)
  }

  /** Authenticates a request. Returns an error or /health response, or null if the request may proceed. */
  private authenticateRequest(
    connection: Connection,
    request: Request,
    canJudgeToken: boolean,
  ): NonRpcResponse | null {
    if (
      this.options.tls?.mode === 'required' &&
      !connection.usesTls &&
      !LOOPBACK_ADDRESS_PATTERN.test(connection.address)
    ) {
      const message = 'this replica requires TLS (--tls required); connect with HTTPS'
      return { status: 403, body: { code: 'permission_denied', message } }
    }
    const path = (request.url ?? '').replace(/\?.*$/, '')
    const isPublic = path === '/health' && request.method === 'GET'
    const { authorization, origin } = request.headers
    const host = (request.headers[':authority'] as string | undefined) ?? request.headers.host
    const headers = { authorization, origin, host }
    const result = authenticate(
      headers,
      (token) => this.options.tokens.authenticate(token),
      [...this.allowedHostNames, ...dnsNamesOf(this.options.tls?.certificate.value)],
      isPublic,
    )
    if (result.kind === 'refused') {
      if (!result.isInvalidToken || canJudgeToken) return this.authFailureResponse(connection, result)
      const message = `${TOKENS_OUTDATED_MESSAGE}; the network key always works`
      return { status: 503, body: { code: 'unavailable', message } }
    }
    if (result.kind === 'public') {
      const { ok, reason } = this.options.checkLiveness()
      return { status: ok ? 200 : 503, body: { status: ok ? 'ok' : reason } }
    }
    if (this.tryMarkAuthenticated(connection, result.token)) {
      const from = String(request.headers[RELAYED_HEADER] ?? '')
      const address = isIP(from) === 0 ? connection.address : `${from} via ${connection.address}`
      this.callersByRequest.set(request, { caller: result.token.caller, address })
      return null
    }
    const message = `the limit of ${MAX_AUTHENTICATED_CONNECTIONS} authenticated connections is reached; close unused connections`
    return { status: 503, body: { code: 'unavailable', message } }
  }

  /** Rejects a change that is past its deadline, because its caller may have moved on at another replica. */
  private errorIfExpired({ method, url = '' }: Request, arrivedAtMs: number): NonRpcResponse | null {
    const waitedMs = monotonicMs() - arrivedAtMs
    if (method !== 'POST' || waitedMs <= (this.options.requestTimeoutMs ?? Number.POSITIVE_INFINITY))
      return null
    // A call that is not audited has no deadline, because it changes nothing by itself.
    if (methodRuleOf({ name: url.slice(url.lastIndexOf('/') + 1) })?.isAudited === false) return null
    const message = 'the replica did not read this request in time and changed nothing; try again'
    return { status: 503, body: { code: 'unavailable', message } }
  }

  /**
   * Lets only one backup run with an operator token. A replica runs at most two, so the other one is reserved
   * for administrators. Returns null if the request may proceed.
   */
  private reserveBackup(request: Request, response: Response): NonRpcResponse | null {
    const isBackup = request.url?.split('?')[0] === BACKUP_RPC_PATH
    if (!isBackup || this.callersByRequest.get(request)?.caller.role !== 'operator') return null
    if (this.isOperatorBackupRunning) {
      const message =
        'another backup with an operator token is in progress; try again later or use an admin token'
      return { status: 429, body: { code: 'resource_exhausted', message } }
    }
    this.isOperatorBackupRunning = true
    response.once('close', () => {
      this.isOperatorBackupRunning = false
    })
    return null
  }

  private authFailureResponse(
    connection: Connection,
    { httpStatus, connectCode, message, isInvalidToken }: AuthRejection,
  ): NonRpcResponse {
    const rejection = { status: httpStatus, body: { code: connectCode, message } }
    if (!isInvalidToken) return rejection
    this.counters.wrongTokens++
    const { retryAfterSeconds, responseDelayMs } = this.invalidTokenLimiter.recordFailure(connection.address)
    if (retryAfterSeconds === 0) return rejection
    this.counters.wrongTokensLimited++
    const more = `too many invalid tokens from ${connection.address}; send a valid token or wait ${retryAfterSeconds} s`
    return {
      status: 429,
      body: { code: 'resource_exhausted', message: more },
      headers: { 'retry-after': String(retryAfterSeconds) },
      responseDelayMs,
    }
  }

  /**
   * Marks a connection as authenticated, evicting another one if necessary. Returns false if the token has no
   * share left.
   */
  private tryMarkAuthenticated(connection: Connection, token: VerifiedToken): boolean {
    this.knownNetworks.add(connection.address)
    if (!this.authenticated.tryAcquire(connection, slotOwnerOf(token.caller, connection.address)))
      return false
    connection.presentedTokens.set(Buffer.from(token.tokenDigest).toString('base64'), token)
    this.unauthenticated.remove(connection)
    this.tokenRecheckTimer.resumeNormalRate()
    return true
  }

  /** Enforces the body timeout for a request and the idle timeout after it. */
  private enforceTimeouts(connection: Connection, request: Request, response: Response): void {
    const { socket } = connection
    clearTimeout(connection.idleTimer)
    connection.activeRequestCount++
    const body =
      request.url === RESTORE_RPC_PATH
        ? destroyWhenIdle(socket)
        : setTimeout(() => socket.destroy(), REQUEST_BODY_TIMEOUT_MS)
    request.once('end', () => clearTimeout(body))
    request.once('close', () => clearTimeout(body))
    response.once('close', () => {
      clearTimeout(body)
      if (--connection.activeRequestCount === 0)
        connection.idleTimer = setTimeout(() => socket.destroy(), IDLE_TIMEOUT_MS)
      connection.idleTimer?.unref()
    })
  }

  /**
   * Sends an error or /health response, which bypasses the RPC handlers, and closes the connection if it is
   * unauthenticated. The rest of the request is drained, within the time limit for unauthenticated
   * connections, so that the client sees the response instead of a reset.
   */
  private sendNonRpcResponse(
    connection: Connection,
    request: Request,
    response: Response,
    direct: NonRpcResponse,
  ): void {
    const json = `${JSON.stringify(direct.body)}\n`
    const type = request.headers['content-type'] ?? ''
    const isGrpc = request.method === 'POST' && isGrpcRequest(type, request.httpVersionMajor === 2)
    const [status, body] = isGrpc ? [200, ''] : [direct.status, json]
    const headers = {
      'content-type': 'application/json',
      'cache-control': 'no-store',
      'content-length': Buffer.byteLength(body),
      ...direct.headers,
      ...('message' in direct.body && {
        [REJECTION_HEADER]: encodeURIComponent(direct.body.message.toWellFormed()),
      }),
      ...(isGrpc && grpcErrorHeaders(type, json)),
    }
    const closeAfterResponse = connection.presentedTokens.size === 0
    if (request.httpVersionMajor === 1) {
      const http1 = response as ServerResponse
      http1.writeHead(status, closeAfterResponse ? { ...headers, connection: 'close' } : headers)
      if (isGrpc) http1.flushHeaders()
      else http1.write(body)
      request.once('end', () => http1.end())
    } else {
      const http2 = response as Http2ServerResponse
      const { session } = http2.stream
      // The response object would send trailers, in which a client then misses the status.
      if (!isGrpc) http2.writeHead(status, headers).end(body)
      else if (!http2.stream.closed && !http2.stream.destroyed)
        http2.stream.respond(headers, { endStream: true })
      if (closeAfterResponse) http2.once('close', () => session?.close())
    }
    request.resume()
  }

  /**
   * Closes busy connections whose token is no longer valid. Idle connections stay open, because their client
   * may send its next request with a new token.
   */
  private closeRevokedConnections(): void {
    const { tokens } = this.options
    for (const { presentedTokens: token, socket, activeRequestCount } of this.authenticated.holders())
      for (const [digest, each] of token)
        if (!tokens.isStillValid(each)) {
          token.delete(digest)
          if (activeRequestCount > 0) socket.destroy()
        }
  }
}

/** Returns the DNS names that a certificate is valid for. */
function dnsNamesOf(certificate: Certificate | undefined): string[] {
  return (certificate?.names ?? '')
    .split(', ')
    .flatMap((name) => (name.startsWith('DNS:') ? [name.slice(4)] : []))
}

/** Destroys the socket if no bytes arrive during one timeout interval. */
function destroyWhenIdle(socket: Socket): NodeJS.Timeout {
  let seen = socket.bytesRead
  return setInterval(() => {
    if (socket.bytesRead === seen) socket.destroy()
    seen = socket.bytesRead
  }, REQUEST_BODY_TIMEOUT_MS)
}
