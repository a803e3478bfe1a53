// The HTTP front end's server. It accepts connections, schedules them fairly, waits for announces to commit,
// enforces timeouts and shuts down gracefully. The announce logic is in announce/tracker.ts.

import type { Socket } from 'node:net'
import type { Certificate } from '@skep/cli/tls/certificates.ts'
import { TlsAcceptor } from '@skep/cli/tls/server-tls.ts'
import type { StoreBuffers } from '../../swarm/table/layout.ts'
import { DeniedNetworks } from '../../swarm/table/networks.ts'
import { Store } from '../../swarm/table/store.ts'
import type { ProducerBuffers } from '../../threads/producer.ts'
import { Control, monotonicMs } from '../../threads/state.ts'
import { Sweeper } from '../../threads/sweeper.ts'
import { httpResponse } from './announce/responses.ts'
import { HttpTracker } from './announce/tracker.ts'
import { type ClientAddress, parseAddress, TrustedNetworks } from './common/address.ts'
import { type HttpCounts, httpCounts } from './common/counters.ts'
import { headerValue, type RequestHead, type RpcHandler } from './common/messages.ts'
import {
  type AddressQuota,
  AddressQuotas,
  type ConnectionSource,
  IterationBudget,
  MESSAGE_WORK_UNITS,
  type Schedulable,
  workUnitsOf,
} from './common/scheduling.ts'
import type { ConnectionOwner, TrackedConnection, UpgradeTarget } from './connection-owner.ts'
import { FastPathParser } from './fast-path.ts'
import { Http1Connection } from './http1-connection.ts'
import { Http2Connection } from './http2-connection.ts'
import { Listeners } from './listeners.ts'
import { type PageSources, singleFlight } from './pages/pages.ts'
import { readProxyPreamble } from './proxy-protocol.ts'
import { Router } from './router.ts'
import { TlsHandshakeQueue } from './tls-handshakes.ts'
import {
  UpgradedConnection,
  type WebSocketHandler,
  type WebSocketShare,
  webSocketPasskey,
} from './websocket-upgrade.ts'

/** Interval at which waiting requests are checked, in milliseconds. */
const SWEEP_INTERVAL_MS = 50
/** Maximum number of bytes buffered for all clients together: unread responses and unprocessed requests. */
const MAX_BUFFERED_BYTES = 64 * 1024 * 1024
/** One address may use at most 1/ADDRESS_SHARE_DIVISOR of the connections. */
const ADDRESS_SHARE_DIVISOR = 4
/** Lower bound on the per-address connection limit. */
const MIN_CONNECTIONS_PER_ADDRESS = 16
/** Above this percentage of the connection limit, idle connections time out sooner. */
const NEAR_LIMIT_PERCENT = 75
/**
 * Maximum number of concurrent connections that get a 503 for exceeding the per-address limit. Further ones
 * are closed at once.
 */
const MAX_REJECTING_CONNECTIONS = 64
/** How long a rejected client has to read its error response, in milliseconds. */
const REJECT_TIMEOUT_MS = 1000
/** Timeout for a PROXY protocol header and for a TLS handshake, in milliseconds. */
const SETUP_TIMEOUT_MS = 10_000
/** How long HTTP/2 clients have to read their last responses at shutdown, in milliseconds. */
const SHUTDOWN_GRACE_MS = 1000

export type HttpOptions = PageSources & {
  /** Addresses to listen on. */
  readonly hosts: readonly string[]
  /** TCP port. 0 picks a free port, the same on all hosts. */
  readonly port: number
  readonly store: StoreBuffers
  readonly control: SharedArrayBuffer
  readonly producer: ProducerBuffers
  /** Maximum time that a request waits for a leader or for its commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Maximum number of requests that wait for a leader. */
  readonly maxWaiting: number
  readonly maxConnections: number
  /** The `min interval` of responses, in seconds, capped at the announce interval. 0 omits it. */
  readonly minIntervalSeconds: number
  readonly fullScrape: boolean
  /**
   * Changes per second above which the busiest senders are rate-limited. 0 or absent disables rate
   * limiting.
   */
  readonly floodThreshold?: number
  /**
   * Shared memory for statistics on the busiest senders (ratelimit/top-talkers.ts). If absent, none are
   * recorded.
   */
  readonly talkers?: SharedArrayBuffer
  /** Addresses or CIDR blocks of proxies that are trusted to report client addresses. */
  readonly trustedProxies: readonly string[]
  /** Creates the handler of the gRPC/Connect API. */
  readonly rpc: (context: RpcContext) => RpcHandler
  readonly onError?: (error: unknown) => void
  /** If absent, WebSockets are not supported. */
  readonly webSockets?: WebSocketHandler
  /** If absent or null, TLS is disabled. */
  readonly tls?: TlsOptions | null
}

/** The parts of the HTTP server that the gRPC/Connect API handler uses. */
export type RpcContext = {
  readonly tracker: HttpTracker
  readonly store: Store
  readonly counts: HttpCounts
  /** Maximum time to wait for a commit, in milliseconds. */
  readonly requestTimeoutMs: number
  /** Schedules sending new changes to the replica thread. Call it after each `tracker.request`. */
  readonly scheduleFlush: () => void
}

export type TlsOptions = {
  /** With `required`, plaintext requests are redirected to HTTPS. */
  readonly mode: 'optional' | 'required'
  /** `value` is the current certificate. It may be replaced at any time. */
  readonly certificate: { readonly value: Certificate }
  /** If true, pages served over TLS have a Strict-Transport-Security header. */
  readonly hsts: boolean
}

export type HttpFrontEnd = {
  readonly port: number
  /** The hosts actually listened on. An address family that the machine lacks is skipped. */
  readonly hosts: readonly string[]
  counters(): Record<string, number>
  /**
   * Stops accepting requests, waits up to about `requestTimeoutMs` for pending ones, and closes all
   * connections.
   */
  stop(): Promise<void>
  /** Resolves if a listening socket fails after startup. */
  readonly failed: Promise<Error>
}

export async function startHttp(options: HttpOptions): Promise<HttpFrontEnd> {
  const front = new FrontEnd(options)
  await front.listen()
  return front
}

class FrontEnd implements HttpFrontEnd, ConnectionOwner {
  readonly tracker: HttpTracker
  readonly networks: TrustedNetworks
  readonly fastPath = new FastPathParser()
  readonly budget = new IterationBudget()
  readonly failed: Promise<Error>
  readonly counts = httpCounts()
  private readonly options: HttpOptions
  private readonly control: Control
  readonly router: Router
  private readonly listeners: Listeners
  private readonly quotas: AddressQuotas
  private readonly handshakes = new TlsHandshakeQueue()
  private readonly connections = new Set<TrackedConnection>()
  private readonly tlsAcceptor: TlsAcceptor | null
  private readonly rpc: RpcHandler
  /** Connections that wait for their next time slice, in order. */
  private deferredTasks: Schedulable[] = []
  private bufferedBytes = 0
  private connectionsBeingRejected = 0
  private fail!: (error: Error) => void
  private sweeper: Sweeper | undefined
  private lastSweepMs = 0
  private readonly denied: DeniedNetworks
  private flushScheduled = false
  private stopped = false

  constructor(options: HttpOptions) {
    this.options = options
    this.control = new Control(options.control)
    this.tlsAcceptor = options.tls ? new TlsAcceptor(options.tls.certificate) : null
    this.networks = new TrustedNetworks(options.trustedProxies)
    this.quotas = new AddressQuotas(
      Math.max(MIN_CONNECTIONS_PER_ADDRESS, Math.ceil(options.maxConnections / ADDRESS_SHARE_DIVISOR)),
    )
    this.listeners = new Listeners(options.hosts, options.port, (socket) => this.onConnection(socket))
    this.failed = new Promise((resolve) => {
      this.fail = resolve
    })
    const store = new Store(options.store)
    this.denied = new DeniedNetworks(store)
    this.tracker = new HttpTracker({
      ...options,
      store,
      denied: this.denied,
      control: this.control,
      counts: this.counts,
      seed: (Math.random() * 2 ** 31) | 1,
    })
    const { tracker, counts, networks, budget } = this
    this.rpc = options.rpc({
      tracker,
      store,
      counts,
      requestTimeoutMs: options.requestTimeoutMs,
      scheduleFlush: () => this.scheduleFlush(),
    })
    const pages = {
      ...options,
      stats: singleFlight(async () => options.stats()),
      metricsText: singleFlight(options.metricsText),
    }
    this.router = new Router({
      tracker,
      rpc: this.rpc,
      pages,
      counts,
      networks,
      budget,
      requireTls: this.tls === 'required',
      hsts: options.tls?.hsts === true,
      onError: options.onError ?? (() => {}),
    })
  }

  get port(): number {
    return this.listeners.port
  }

  get webSockets(): boolean {
    return this.options.webSockets !== undefined
  }

  get tls(): ConnectionOwner['tls'] {
    return this.options.tls?.mode ?? 'off'
  }

  get hosts(): readonly string[] {
    return this.listeners.hosts
  }

  async listen(): Promise<void> {
    await this.rpc.warmUp()
    await this.listeners.open((error) => this.fail(error))
    this.sweeper = new Sweeper(SWEEP_INTERVAL_MS, () => this.sweep())
  }

  private onConnection(socket: Socket): void {
    const remote = socket.remoteAddress
    const trusted = remote !== undefined && this.networks.has(remote)
    const client = remote === undefined ? null : parseAddress(remote)
    if (client === null || this.stopped) {
      socket.on('error', () => {})
      socket.destroy()
      return
    }
    this.counts.connections++
    this.sweeper?.wake()
    if (trusted) this.readProxyHeader(socket, client)
    else this.admit(socket, client, false)
  }

  /**
   * Reads an optional PROXY protocol header from a trusted proxy. If it names a client, the connection counts
   * as that client's.
   */
  private readProxyHeader(socket: Socket, client: ClientAddress): void {
    const quota = this.quotas.get(client, true)
    this.quotas.acquire(quota, client)
    const waiting = this.trackConnectionInSetup(socket, client, quota)
    socket.on('error', () => socket.destroy())
    readProxyPreamble(socket, (preamble) => {
      this.onClosed(waiting)
      if (preamble === null) {
        this.counts.badRequests++
        socket.destroy()
        return
      }
      if (preamble.rest.length > 0) socket.unshift(preamble.rest)
      this.admit(socket, preamble.client ?? client, preamble.client === null)
    })
  }

  /** Tracks a connection that has no protocol handler yet, and closes it after a timeout. */
  private trackConnectionInSetup(
    socket: Socket,
    client: ClientAddress,
    quota: AddressQuota,
  ): TrackedConnection {
    const since = monotonicMs()
    const close = (): void => void socket.destroy()
    const sweep = (nowMs: number): void => {
      if (nowMs - since > SETUP_TIMEOUT_MS) close()
    }
    const tracked: TrackedConnection = { client, quota, sweep, shutdown: close, close }
    this.connections.add(tracked)
    return tracked
  }

  private admit(socket: Socket, client: ClientAddress, trusted: boolean): void {
    // Reject denied networks. Clients behind a trusted proxy are checked per request instead.
    if (!trusted && this.denied.denies(client.v6, client.words)) {
      this.deny(socket)
      return
    }
    const quota = this.quotas.get(client, trusted)
    if (quota.openConnections >= quota.maxConnections) {
      this.rejectOverLimit(socket)
      return
    }
    this.quotas.acquire(quota, client)
    const source = { client, trusted, quota, secure: false }
    this.connections.add(new Http1Connection(socket, source, this, monotonicMs()))
    // Accept the connections that are already queued first, because closing the listener would reset them.
    if (this.connections.size >= this.options.maxConnections) setImmediate(this.suspendAccepting)
  }

  /** Resets a connection from a denied network without a response. */
  private deny(socket: Socket): void {
    this.counts.deniedNetwork++
    socket.on('error', () => {})
    socket.resetAndDestroy()
  }

  private readonly suspendAccepting = (): void => {
    if (this.connections.size < this.options.maxConnections || this.stopped) return
    if (this.listeners.suspend()) this.counts.connectionsRefused++
  }

  /** Responds with 503 to a connection over its address's limit. */
  private rejectOverLimit(socket: Socket): void {
    this.counts.connectionsOverIpLimit++
    socket.on('error', () => {})
    if (this.connectionsBeingRejected >= MAX_REJECTING_CONNECTIONS) {
      socket.destroy()
      return
    }
    this.connectionsBeingRejected++
    socket.once('close', () => this.connectionsBeingRejected--)
    this.tracker.failOverIpLimit()
    this.sendFailureAndClose(socket)
  }

  /** Sends the tracker's current failure response and closes the connection. */
  private sendFailureAndClose(socket: Socket): void {
    socket.on('error', () => {})
    socket.setTimeout(REJECT_TIMEOUT_MS, () => socket.destroy())
    socket.resume()
    socket.end(httpResponse(this.tracker.status, this.tracker.body, true), 'latin1')
  }

  scheduleHandshake(quota: AddressQuota, start: () => void): void {
    this.handshakes.schedule(quota, start)
    this.scheduleFlush()
  }

  upgrade(
    connection: ConnectionSource & TrackedConnection,
    socket: Socket,
    rest: string,
    to: UpgradeTarget,
  ): void {
    this.connections.delete(connection)
    if (to === 'tls') this.upgradeToTls(connection, socket, rest)
    else if (to === 'http2') {
      this.counts.sessions++
      this.connections.add(new Http2Connection(socket, rest, connection, this, monotonicMs()))
    } else this.upgradeToWebSocket(connection, socket, to, rest)
  }

  /**
   * Performs the TLS handshake. The connection keeps the current certificate even if that is replaced later.
   */
  private upgradeToTls({ client, quota, trusted }: ConnectionSource, socket: Socket, hello: string): void {
    const handshaking = this.trackConnectionInSetup(socket, client, quota)
    this.counts.tls++
    this.tlsAcceptor!.accept(socket, Buffer.from(hello, 'latin1'), (secured) => {
      if (secured === null) {
        this.counts.tlsFailed++
        this.onClosed(handshaking)
        return
      }
      this.connections.delete(handshaking)
      const source = { client, quota, trusted, secure: true }
      this.connections.add(new Http1Connection(secured, source, this, monotonicMs()))
    })
  }

  /**
   * Hands off a WebSocket. Behind a trusted proxy, it also counts against the limit of the forwarded client
   * address.
   */
  private upgradeToWebSocket(
    { client, quota, trusted }: ConnectionSource,
    socket: Socket,
    head: RequestHead,
    rest: string,
  ): void {
    const forwarded = trusted ? this.networks.client(headerValue(head.fields, 'x-forwarded-for')) : null
    const forwardedQuota = forwarded === null ? null : this.quotas.get(forwarded, false)
    const upgraded = new UpgradedConnection(socket, quota, client, (closed) => {
      if (forwardedQuota !== null) this.quotas.release(forwardedQuota, forwarded!)
      this.onClosed(closed)
    })
    this.connections.add(upgraded)
    if (forwardedQuota !== null) this.quotas.acquire(forwardedQuota, forwarded!)
    if (forwarded !== null && this.denied.denies(forwarded.v6, forwarded.words)) this.deny(socket)
    else if (trusted && forwardedQuota === null) {
      this.tracker.failNoClientAddress()
      this.sendFailureAndClose(socket)
    } else if (forwardedQuota !== null && forwardedQuota.openConnections > forwardedQuota.maxConnections)
      this.rejectOverLimit(socket)
    else {
      this.counts.webSockets++
      const request = { ...head, passkey: webSocketPasskey(head) }
      const share = this.webSocketWorkBudgetOf(forwardedQuota ?? quota, forwarded ?? client)
      this.options.webSockets!(socket, request, Buffer.from(rest, 'latin1'), share)
    }
  }

  private webSocketWorkBudgetOf(quota: AddressQuota, from: ClientAddress): WebSocketShare {
    const { budget } = this
    return {
      from,
      hasRoom: () => budget.hasRoomFor(quota),
      use: (requestBytes, responseBytes) => {
        budget.charge(quota, MESSAGE_WORK_UNITS + workUnitsOf(requestBytes, responseBytes))
        this.scheduleFlush()
      },
      defer: (task) => {
        this.defer(task)
        this.scheduleFlush()
      },
    }
  }

  onClosed(connection: TrackedConnection): void {
    this.connections.delete(connection)
    this.quotas.release(connection.quota, connection.client)
    this.resumeAccepting()
  }

  /**
   * Resumes listening once the number of connections is a margin below the limit. The margin keeps the
   * listener from reopening for every closed connection.
   */
  private resumeAccepting(): void {
    if (!this.listeners.suspended) return
    const { maxConnections } = this.options
    const spare = Math.max(1, maxConnections >> 6)
    if (!this.stopped && this.connections.size <= maxConnections - spare) void this.listeners.resume()
  }

  trackBuffered(bytes: number): boolean {
    this.bufferedBytes += bytes
    return this.bufferedBytes <= MAX_BUFFERED_BYTES
  }

  defer(task: Schedulable): void {
    this.deferredTasks.push(task)
  }

  /** Schedules `endIteration`, at most once per event loop iteration. */
  scheduleFlush(): void {
    if (this.flushScheduled) return
    this.flushScheduled = true
    setImmediate(this.endIteration)
  }

  /**
   * Resumes the deferred connections, passes this event loop iteration's swarm changes to the replica thread
   * as one batch, and watches for their commit results.
   */
  private readonly endIteration = (): void => {
    this.flushScheduled = false
    this.budget.next()
    if (this.handshakes.nextIteration()) this.scheduleFlush()
    if (this.deferredTasks.length > 0) {
      const queue = this.deferredTasks
      this.deferredTasks = []
      let next = 0
      while (next < queue.length && this.budget.hasRoom) queue[next++]!.runTimeSlice()
      this.deferredTasks = queue.slice(next).concat(this.deferredTasks)
      this.scheduleFlush()
    }
    this.tracker.pending.publish(this.control)
    this.tracker.pending.watchOutcomes(this.drain)
  }

  /** Responds to announces whose commit result has arrived. Returns true if some need another attempt. */
  private readonly drain = (): boolean => {
    this.tracker.drain()
    if (this.tracker.pending.unpublished) this.scheduleFlush()
    return this.tracker.hasRetries
  }

  private sweep(): boolean {
    const now = monotonicMs()
    this.tracker.sweep(now)
    if (this.tracker.pending.unpublished) this.scheduleFlush()
    if (now - this.lastSweepMs >= 1000) this.sweepConnections(now)
    return this.connections.size + this.tracker.pending.size + this.tracker.waitingRequestCount > 0
  }

  private sweepConnections(now: number): void {
    this.lastSweepMs = now
    this.denied.refresh()
    const nearLimit = this.connections.size * 100 > this.options.maxConnections * NEAR_LIMIT_PERCENT
    for (const connection of this.connections) connection.sweep(now, nearLimit)
    this.resumeAccepting()
  }

  counters(): Record<string, number> {
    return {
      ...this.counts,
      connectionsNow: this.connections.size,
      callsNow: this.rpc.inFlight,
      pendingNow: this.tracker.pending.size,
      waitingNow: this.tracker.waitingRequestCount,
    }
  }

  async stop(): Promise<void> {
    if (this.stopped) return
    this.stopped = true
    this.listeners.suspend()
    this.tracker.stop()
    this.tracker.sweep(monotonicMs())
    this.tracker.pending.publish(this.control)
    const deadline = monotonicMs() + this.options.requestTimeoutMs + 4 * SWEEP_INTERVAL_MS
    while ((this.tracker.pending.size > 0 || this.rpc.inFlight > 0) && monotonicMs() < deadline)
      await new Promise((resolve) => setTimeout(resolve, SWEEP_INTERVAL_MS / 5))
    this.sweeper?.stop()
    // Give the last responses one event loop iteration to be flushed.
    await new Promise((resolve) => setImmediate(resolve))
    for (const connection of this.connections) connection.shutdown()
    const graceDeadline = monotonicMs() + SHUTDOWN_GRACE_MS
    while (
      [...this.connections].some((each) => each instanceof Http2Connection) &&
      monotonicMs() < graceDeadline
    )
      await new Promise((resolve) => setTimeout(resolve, SWEEP_INTERVAL_MS / 5))
    for (const connection of this.connections) connection.close()
    await new Promise((resolve) => setImmediate(resolve))
  }
}
