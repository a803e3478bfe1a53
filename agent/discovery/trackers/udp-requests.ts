// State machine for UDP tracker requests (BEP 15), without sockets. It schedules transmissions and matches
// responses to requests.
//
// A request has one or more endpoints that serve the same swarms. If one is slow, the next is tried long
// before BEP 15 allows a retransmission, and the first response wins. Connection IDs are cached for a minute
// and shared by all requests. Malformed datagrams and responses from unexpected sources are ignored.

import { backoffMs } from '@skep/wire/backoff.ts'
import { scopeOf } from '@skep/wire/net/scope.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import type { Request, UdpAnnounceResponse, UdpScrapeResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import type { TrackerHosts } from './hosts.ts'

/** The delays before the retransmissions of a UDP request (BEP 15). */
const RETRANSMIT_BACKOFF = { initialMs: 15_000, maxMs: 3_840_000 }
/** Request timeout. It allows two datagrams per endpoint, and the caller retries later. */
const REQUEST_TIMEOUT_MS = 45_000
/** BEP 15: a client may use a connection ID for a minute. */
const CONNECTION_ID_TTL_MS = 60_000
/**
 * Timeout for a request with a cached connection ID, after which the client reconnects. The ID may be invalid
 * after a tracker restart or a change of our address.
 */
const CACHED_CONNECTION_ID_WAIT_MS = 2000
/**
 * The next endpoint is tried after this many round-trip times of the previous one, but no earlier than
 * `MIN_FAILOVER_DELAY_MS` and no later than `MAX_FAILOVER_DELAY_MS`.
 */
const FAILOVER_DELAY_IN_RTTS = 4
const MIN_FAILOVER_DELAY_MS = 300
const MAX_FAILOVER_DELAY_MS = 1000
/** For this long after a tracker endpoint fails to respond, requests try the other endpoints first. */
const TRY_UNRESPONSIVE_LAST_FOR_MS = 600_000
/** Maximum number of endpoints remembered. */
const MAX_REMEMBERED_ENDPOINTS = 4096

const INFINITE_FUTURE_MS = Number.POSITIVE_INFINITY
const INFINITE_PAST_MS = Number.NEGATIVE_INFINITY

export type Endpoint = { readonly address: string; readonly port: number }

export type RequestOutcome =
  | {
      readonly kind: 'success'
      readonly response: UdpAnnounceResponse | UdpScrapeResponse
      readonly from: Endpoint
    }
  | { readonly kind: 'error'; readonly message: string; readonly from: Endpoint }
  | { readonly kind: 'silent' | 'unreachable' }

export type UdpRequestSpec = {
  /** At least one endpoint, without duplicates, with addresses in the OS's canonical form. */
  readonly endpoints: readonly Endpoint[]
  buildRequest(connectionId: bigint, transactionId: number): Request
  /** Called once with the response, error or timeout, unless the request was cancelled. */
  onOutcome(outcome: RequestOutcome): void
}

/** Retransmission state of one UDP transaction. */
type TransmissionState = {
  transactionId: number
  lastSentAtMs: number
  retransmitAtMs: number
  transmissionCount: number
}

type TrackerEndpointState = Endpoint & {
  /**
   * True if responses come from another address. For a multicast group that is the leader's own address
   * (docs/operations/lan-discovery.md). For a host name that a proxy resolves, it is unknown.
   */
  readonly acceptsAnySource: boolean
  connectionId: bigint
  connectionIdExpiresAtMs: number
  rttMs: number
  /** Time when the endpoint was last found unresponsive. */
  unresponsiveAtMs: number
  pendingConnect: TransmissionState | null
  /** Attempts that are waiting for a connection ID. */
  readonly attemptsAwaitingConnect: Set<EndpointAttempt>
}

type EndpointAttempt = TransmissionState & {
  readonly request: PendingRequest
  readonly server: TrackerEndpointState
  /** True if the attempt uses a cached connection ID. */
  usesCachedConnectionId: boolean
}

type PendingRequest = {
  readonly spec: UdpRequestSpec
  /** Endpoints not yet tried, in order. */
  readonly untriedServers: TrackerEndpointState[]
  readonly attempts: Set<EndpointAttempt>
  readonly deadlineMs: number
  /** The time at which to try the next endpoint, or Infinity if none is left. */
  tryNextEndpointAtMs: number
}

export class UdpRequestStateMachine {
  private readonly serversByEndpoint = new Map<string, TrackerEndpointState>()
  private readonly serversAwaitingConnect = new Set<TrackerEndpointState>()
  private readonly pendingRequests = new Set<PendingRequest>()
  private readonly ownerByTransactionId = new Map<number, EndpointAttempt | TrackerEndpointState>()
  private readonly sendDatagram: (to: Endpoint, bytes: Uint8Array) => void
  private readonly randomUint32: () => number
  private readonly trackerHosts: TrackerHosts
  /** Maps a connection ID to the address that last issued it. */
  private readonly addressByConnectionId = new Map<bigint, string>()

  /** `randomUint32` returns an unpredictable 32-bit number. */
  constructor(
    send: (to: Endpoint, bytes: Uint8Array) => void,
    randomUint32: () => number,
    hosts: TrackerHosts,
  ) {
    this.sendDatagram = send
    this.randomUint32 = randomUint32
    this.trackerHosts = hosts
  }

  /** Starts a request. Returns a function that cancels it. */
  request(nowMs: number, spec: UdpRequestSpec): () => void {
    const penalty = ({ unresponsiveAtMs }: TrackerEndpointState): number =>
      nowMs - unresponsiveAtMs < TRY_UNRESPONSIVE_LAST_FOR_MS ? unresponsiveAtMs : INFINITE_PAST_MS
    const servers = spec.endpoints.map((endpoint) => this.getOrCreateEndpointState(endpoint))
    const request: PendingRequest = {
      spec,
      untriedServers: servers.toSorted((a, b) => (penalty(a) === penalty(b) ? 0 : penalty(a) - penalty(b))),
      attempts: new Set(),
      deadlineMs: nowMs + REQUEST_TIMEOUT_MS,
      tryNextEndpointAtMs: nowMs,
    }
    this.pendingRequests.add(request)
    this.tryNextEndpoint(request, nowMs)
    return () => this.removeRequest(request)
  }

  /** Handles an incoming datagram. It is ignored unless it matches a pending transaction. */
  receive(nowMs: number, from: Endpoint, bytes: Uint8Array): void {
    const response = decodeUdpResponse(bytes, from.address.includes(':') ? 6 : 4, true)
    if (response.kind === 'refused') return
    const owner = this.ownerByTransactionId.get(response.transactionId)
    if (owner === undefined) return
    const attempt = 'server' in owner ? owner : null
    const server = attempt?.server ?? (owner as TrackerEndpointState)
    if (server.port !== from.port || (server.address !== from.address && !server.acceptsAnySource)) return
    if (attempt === null) {
      if (response.kind === 'connect') this.onConnectResponse(server, response.connectionId, nowMs)
      else if (response.kind === 'error')
        for (const { request } of [...server.attemptsAwaitingConnect])
          this.finishRequest(request, { kind: 'error', message: response.message, from })
    } else if (
      response.kind === 'error' &&
      attempt.usesCachedConnectionId &&
      /connection/i.test(response.message)
    )
      this.renewConnectionId(attempt, nowMs)
    else if (response.kind === 'error')
      this.finishRequest(attempt.request, { kind: 'error', message: response.message, from })
    else if (response.kind !== 'connect') {
      if (attempt.transmissionCount <= 1) server.rttMs = nowMs - attempt.lastSentAtMs
      server.unresponsiveAtMs = INFINITE_PAST_MS
      const { attempts } = attempt.request
      for (const other of attempts) if (other !== attempt) other.server.unresponsiveAtMs = nowMs
      this.finishRequest(attempt.request, { kind: 'success', response, from })
    }
  }

  /** Handles a send error for the given endpoint. */
  onUnreachable(nowMs: number, to: Endpoint): void {
    const server = this.serversByEndpoint.get(endpointKey(to))
    if (server === undefined) return
    server.unresponsiveAtMs = nowMs
    for (const request of [...this.pendingRequests])
      for (const attempt of request.attempts) {
        if (attempt.server !== server) continue
        this.dropAttempt(attempt)
        if (request.untriedServers.length > 0) this.tryNextEndpoint(request, nowMs)
        else if (request.attempts.size === 0) this.finishRequest(request, { kind: 'unreachable' })
      }
  }

  /** Processes due retransmissions and timeouts. Returns the time of the next one. */
  runTimersAndGetNextDueMs(nowMs: number): number {
    let next = INFINITE_FUTURE_MS
    for (const request of [...this.pendingRequests]) {
      if (request.deadlineMs <= nowMs) {
        for (const { server } of request.attempts) server.unresponsiveAtMs = nowMs
        this.finishRequest(request, { kind: 'silent' })
        continue
      }
      for (const attempt of request.attempts) {
        if (attempt.retransmitAtMs > nowMs) continue
        if (attempt.usesCachedConnectionId || attempt.server.connectionIdExpiresAtMs <= nowMs)
          this.renewConnectionId(attempt, nowMs)
        else this.sendRequest(attempt, nowMs)
      }
      if (request.tryNextEndpointAtMs <= nowMs) this.tryNextEndpoint(request, nowMs)
      next = Math.min(next, request.deadlineMs, request.tryNextEndpointAtMs)
      for (const { retransmitAtMs } of request.attempts) next = Math.min(next, retransmitAtMs)
    }
    for (const server of this.serversAwaitingConnect) {
      if (server.pendingConnect!.retransmitAtMs <= nowMs) this.sendConnect(server, nowMs)
      next = Math.min(next, server.pendingConnect!.retransmitAtMs)
    }
    return next
  }

  private getOrCreateEndpointState({ address, port }: Endpoint): TrackerEndpointState {
    const server = this.serversByEndpoint.getOrInsertComputed(endpointKey({ address, port }), () => ({
      address,
      port,
      acceptsAnySource: scopeOf(address) === 'multicast' || /^[^:]*[a-z][^:]*$/i.test(address),
      connectionId: 0n,
      connectionIdExpiresAtMs: INFINITE_PAST_MS,
      rttMs: INFINITE_FUTURE_MS,
      unresponsiveAtMs: INFINITE_PAST_MS,
      pendingConnect: null,
      attemptsAwaitingConnect: new Set(),
    }))
    // Evict the oldest endpoint at the limit. Pending requests to it keep their own reference and still work.
    dropOldestBeyond(this.serversByEndpoint, MAX_REMEMBERED_ENDPOINTS)
    return server
  }

  private tryNextEndpoint(request: PendingRequest, nowMs: number): void {
    const server = request.untriedServers.shift()!
    const waitMs = Math.min(
      MAX_FAILOVER_DELAY_MS,
      Math.max(MIN_FAILOVER_DELAY_MS, server.rttMs * FAILOVER_DELAY_IN_RTTS),
    )
    request.tryNextEndpointAtMs = request.untriedServers.length > 0 ? nowMs + waitMs : INFINITE_FUTURE_MS
    const attempt: EndpointAttempt = {
      request,
      server,
      transactionId: -1,
      lastSentAtMs: nowMs,
      retransmitAtMs: INFINITE_FUTURE_MS,
      transmissionCount: 0,
      usesCachedConnectionId: server.connectionIdExpiresAtMs > nowMs,
    }
    attempt.transactionId = this.allocateTransactionId(attempt)
    request.attempts.add(attempt)
    if (attempt.usesCachedConnectionId) this.sendRequest(attempt, nowMs)
    else this.waitForConnectionId(attempt, nowMs)
  }

  /** Sends or resends a request. The transaction ID stays the same, so that a late response still counts. */
  private sendRequest(attempt: EndpointAttempt, nowMs: number): void {
    const { server, request, transactionId } = attempt
    attempt.lastSentAtMs = nowMs
    attempt.retransmitAtMs =
      nowMs +
      (attempt.usesCachedConnectionId
        ? CACHED_CONNECTION_ID_WAIT_MS
        : backoffMs(RETRANSMIT_BACKOFF, attempt.transmissionCount++))
    this.sendDatagram(server, encodeRequest(request.spec.buildRequest(server.connectionId, transactionId)))
  }

  private waitForConnectionId(attempt: EndpointAttempt, nowMs: number): void {
    const { server } = attempt
    attempt.retransmitAtMs = INFINITE_FUTURE_MS
    server.attemptsAwaitingConnect.add(attempt)
    if (server.pendingConnect !== null) return
    server.pendingConnect = {
      transactionId: this.allocateTransactionId(server),
      lastSentAtMs: nowMs,
      retransmitAtMs: nowMs,
      transmissionCount: 0,
    }
    this.serversAwaitingConnect.add(server)
    this.sendConnect(server, nowMs)
  }

  private sendConnect(server: TrackerEndpointState, nowMs: number): void {
    const connect = server.pendingConnect!
    connect.lastSentAtMs = nowMs
    connect.retransmitAtMs = nowMs + backoffMs(RETRANSMIT_BACKOFF, connect.transmissionCount++)
    this.sendDatagram(server, encodeRequest({ kind: 'connect', transactionId: connect.transactionId }))
  }

  private onConnectResponse(server: TrackerEndpointState, id: bigint, nowMs: number): void {
    const { lastSentAtMs, transmissionCount } = server.pendingConnect!
    if (transmissionCount === 1) server.rttMs = nowMs - lastSentAtMs
    // Two addresses that issue the same connection ID share a secret, so they are replicas of one cluster.
    const other = this.addressByConnectionId.get(id)
    if (other === undefined && this.addressByConnectionId.size === MAX_REMEMBERED_ENDPOINTS)
      this.addressByConnectionId.clear()
    if (other !== undefined) this.trackerHosts.markSameTracker(server.address, other)
    this.addressByConnectionId.set(id, server.address)
    server.connectionId = id
    server.connectionIdExpiresAtMs = nowMs + CONNECTION_ID_TTL_MS
    const waiting = [...server.attemptsAwaitingConnect]
    this.clearPendingConnect(server)
    for (const attempt of waiting) this.sendRequest(attempt, nowMs)
  }

  /** Retries an attempt whose connection ID may be invalid or has expired. */
  private renewConnectionId(attempt: EndpointAttempt, nowMs: number): void {
    const { server } = attempt
    attempt.usesCachedConnectionId = false
    // Keep the cached ID if another request obtained it after this attempt was sent.
    if (server.connectionIdExpiresAtMs - CONNECTION_ID_TTL_MS <= attempt.lastSentAtMs)
      server.connectionIdExpiresAtMs = INFINITE_PAST_MS
    if (server.connectionIdExpiresAtMs > nowMs) this.sendRequest(attempt, nowMs)
    else this.waitForConnectionId(attempt, nowMs)
  }

  private finishRequest(request: PendingRequest, outcome: RequestOutcome): void {
    if (!this.pendingRequests.has(request)) return
    this.removeRequest(request)
    request.spec.onOutcome(outcome)
  }

  private removeRequest(request: PendingRequest): void {
    this.pendingRequests.delete(request)
    for (const attempt of request.attempts) this.dropAttempt(attempt)
  }

  private dropAttempt(attempt: EndpointAttempt): void {
    attempt.request.attempts.delete(attempt)
    this.ownerByTransactionId.delete(attempt.transactionId)
    attempt.server.attemptsAwaitingConnect.delete(attempt)
    if (attempt.server.attemptsAwaitingConnect.size === 0) this.clearPendingConnect(attempt.server)
  }

  private clearPendingConnect(server: TrackerEndpointState): void {
    if (server.pendingConnect !== null) this.ownerByTransactionId.delete(server.pendingConnect.transactionId)
    server.pendingConnect = null
    this.serversAwaitingConnect.delete(server)
    server.attemptsAwaitingConnect.clear()
  }

  private allocateTransactionId(owner: EndpointAttempt | TrackerEndpointState): number {
    let transaction = this.randomUint32()
    while (this.ownerByTransactionId.has(transaction)) transaction = (transaction + 1) >>> 0
    this.ownerByTransactionId.set(transaction, owner)
    return transaction
  }
}

function endpointKey({ address, port }: Endpoint): string {
  return `${address} ${port}`
}
