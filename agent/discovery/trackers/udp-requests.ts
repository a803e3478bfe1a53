// State machine for UDP tracker requests (BEP 15), without sockets. It schedules transmissions and matches
// responses to requests.
//
// A request has one or more endpoints that serve the same swarms. If one is slow, the next is tried long
// before BEP 15 allows a retransmission, and the first response wins. Connection IDs are cached for a minute
// and shared by all requests. Malformed datagrams and responses from unexpected sources are ignored.

import { scopeOf } from '@skep/wire/net/scope.ts'
import type { Request, UdpAnnounceResponse, UdpScrapeResponse } from '@skep/wire/tracker/udp-tracker.ts'
import { decodeUdpResponse, encodeRequest } from '@skep/wire/tracker/udp-tracker.ts'
import type { TrackerHosts } from './hosts.ts'

/** The n-th retransmission waits this times 2^n (BEP 15). */
const BASE_RETRANSMIT_MS = 15_000
/** Request timeout. It allows two datagrams per endpoint, and the caller retries later. */
const REQUEST_TIMEOUT_MS = 45_000
/** BEP 15: a client may use a connection ID for a minute. */
const CONNECTION_ID_TTL_MS = 60_000
/**
 * Timeout for a request with a cached connection ID, after which the client reconnects. The ID may be invalid
 * after a tracker restart or a change of our address.
 */
const CACHED_ID_TIMEOUT_MS = 2000
/**
 * The next endpoint is tried after this many round-trip times of the previous one, but no earlier than
 * `MIN_FAILOVER_MS` and no later than `MAX_FAILOVER_MS`.
 */
const FAILOVER_RTTS = 4
const MIN_FAILOVER_MS = 300
const MAX_FAILOVER_MS = 1000
/** An unresponsive endpoint is tried last for this long. */
const UNRESPONSIVE_PENALTY_MS = 600_000
/** Maximum number of endpoints remembered. */
const MAX_SERVERS = 4096

const NEVER_MS = Number.POSITIVE_INFINITY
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
  /** Called once, unless the request was cancelled. */
  done(outcome: RequestOutcome): void
}

/** Retransmission state of one UDP transaction. `sent` is the number of times that it was transmitted. */
type TransmissionState = { transaction: number; sentMs: number; dueMs: number; sent: number }

type Server = Endpoint & {
  /**
   * True for a multicast group. Its responses come from the leader's own address
   * (docs/operations/lan-discovery.md).
   */
  readonly isMulticast: boolean
  id: bigint
  idExpiresAtMs: number
  rttMs: number
  /** Time when the endpoint was last found unresponsive. */
  unresponsiveAtMs: number
  connect: TransmissionState | null
  /** Attempts that are waiting for a connection ID. */
  readonly waiting: Set<Attempt>
}

type Attempt = TransmissionState & {
  readonly request: PendingRequest
  readonly server: Server
  /** True if the attempt uses a cached connection ID. */
  usesCachedId: boolean
}

type PendingRequest = {
  readonly spec: UdpRequestSpec
  /** Endpoints not yet tried, in order. */
  readonly servers: Server[]
  readonly attempts: Set<Attempt>
  readonly deadlineMs: number
  /** Time to try the next endpoint, or `NEVER_MS` if none is left. */
  nextMs: number
}

export class UdpRequests {
  private readonly servers = new Map<string, Server>()
  private readonly connectingServers = new Set<Server>()
  private readonly pendingRequests = new Set<PendingRequest>()
  private readonly transactions = new Map<number, Attempt | Server>()
  private readonly send: (to: Endpoint, bytes: Uint8Array) => void
  private readonly random32: () => number
  private readonly hosts: TrackerHosts
  /** Maps a connection ID to the address that last issued it. */
  private readonly addressByConnectionId = new Map<bigint, string>()

  /** `random32` returns an unpredictable 32-bit number. */
  constructor(send: (to: Endpoint, bytes: Uint8Array) => void, random32: () => number, hosts: TrackerHosts) {
    this.send = send
    this.random32 = random32
    this.hosts = hosts
  }

  /** Starts a request. Returns a function that cancels it. */
  request(nowMs: number, spec: UdpRequestSpec): () => void {
    const penalty = ({ unresponsiveAtMs }: Server): number =>
      nowMs - unresponsiveAtMs < UNRESPONSIVE_PENALTY_MS ? unresponsiveAtMs : INFINITE_PAST_MS
    const servers = spec.endpoints.map((endpoint) => this.serverOf(endpoint))
    const request: PendingRequest = {
      spec,
      servers: servers.toSorted((a, b) => (penalty(a) === penalty(b) ? 0 : penalty(a) - penalty(b))),
      attempts: new Set(),
      deadlineMs: nowMs + REQUEST_TIMEOUT_MS,
      nextMs: nowMs,
    }
    this.pendingRequests.add(request)
    this.tryNextEndpoint(request, nowMs)
    return () => this.removeRequest(request)
  }

  /** Handles an incoming datagram. It is ignored unless it matches a pending transaction. */
  receive(nowMs: number, from: Endpoint, bytes: Uint8Array): void {
    const response = decodeUdpResponse(bytes, from.address.includes(':') ? 6 : 4, true)
    if (response.kind === 'refused') return
    const owner = this.transactions.get(response.transactionId)
    if (owner === undefined) return
    const attempt = 'server' in owner ? owner : null
    const server = attempt?.server ?? (owner as Server)
    if (server.port !== from.port || (server.address !== from.address && !server.isMulticast)) return
    if (attempt === null) {
      if (response.kind === 'connect') this.onConnected(server, response.connectionId, nowMs)
      else if (response.kind === 'error')
        for (const { request } of [...server.waiting])
          this.finishRequest(request, { kind: 'error', message: response.message, from })
    } else if (response.kind === 'error' && attempt.usesCachedId && /connection/i.test(response.message))
      this.renewConnectionId(attempt, nowMs)
    else if (response.kind === 'error')
      this.finishRequest(attempt.request, { kind: 'error', message: response.message, from })
    else if (response.kind !== 'connect') {
      if (attempt.sent <= 1) server.rttMs = nowMs - attempt.sentMs
      server.unresponsiveAtMs = INFINITE_PAST_MS
      const { attempts } = attempt.request
      for (const other of attempts) if (other !== attempt) other.server.unresponsiveAtMs = nowMs
      this.finishRequest(attempt.request, { kind: 'success', response, from })
    }
  }

  /** Handles a send error for the given endpoint. */
  onUnreachable(nowMs: number, to: Endpoint): void {
    const server = this.servers.get(endpointKey(to))
    if (server === undefined) return
    server.unresponsiveAtMs = nowMs
    for (const request of [...this.pendingRequests])
      for (const attempt of request.attempts) {
        if (attempt.server !== server) continue
        this.dropAttempt(attempt)
        if (request.servers.length > 0) this.tryNextEndpoint(request, nowMs)
        else if (request.attempts.size === 0) this.finishRequest(request, { kind: 'unreachable' })
      }
  }

  /** Processes due retransmissions and timeouts. Returns the time of the next one. */
  tick(nowMs: number): number {
    let next = NEVER_MS
    for (const request of [...this.pendingRequests]) {
      if (request.deadlineMs <= nowMs) {
        for (const { server } of request.attempts) server.unresponsiveAtMs = nowMs
        this.finishRequest(request, { kind: 'silent' })
        continue
      }
      for (const attempt of request.attempts) {
        if (attempt.dueMs > nowMs) continue
        if (attempt.usesCachedId || attempt.server.idExpiresAtMs <= nowMs)
          this.renewConnectionId(attempt, nowMs)
        else this.sendRequest(attempt, nowMs)
      }
      if (request.nextMs <= nowMs) this.tryNextEndpoint(request, nowMs)
      next = Math.min(next, request.deadlineMs, request.nextMs)
      for (const { dueMs } of request.attempts) next = Math.min(next, dueMs)
    }
    for (const server of this.connectingServers) {
      if (server.connect!.dueMs <= nowMs) this.sendConnect(server, nowMs)
      next = Math.min(next, server.connect!.dueMs)
    }
    return next
  }

  private serverOf({ address, port }: Endpoint): Server {
    const key = endpointKey({ address, port })
    const known = this.servers.get(key)
    if (known !== undefined) return known
    const server: Server = {
      address,
      port,
      isMulticast: scopeOf(address) === 'multicast',
      id: 0n,
      idExpiresAtMs: INFINITE_PAST_MS,
      rttMs: NEVER_MS,
      unresponsiveAtMs: INFINITE_PAST_MS,
      connect: null,
      waiting: new Set(),
    }
    this.servers.set(key, server)
    // Pending requests hold their own references, so eviction loses only cached state.
    if (this.servers.size > MAX_SERVERS) this.servers.delete(this.servers.keys().next().value!)
    return server
  }

  private tryNextEndpoint(request: PendingRequest, nowMs: number): void {
    const server = request.servers.shift()!
    const waitMs = Math.min(MAX_FAILOVER_MS, Math.max(MIN_FAILOVER_MS, server.rttMs * FAILOVER_RTTS))
    request.nextMs = request.servers.length > 0 ? nowMs + waitMs : NEVER_MS
    const attempt: Attempt = {
      request,
      server,
      transaction: -1,
      sentMs: nowMs,
      dueMs: NEVER_MS,
      sent: 0,
      usesCachedId: server.idExpiresAtMs > nowMs,
    }
    attempt.transaction = this.allocateTransactionId(attempt)
    request.attempts.add(attempt)
    if (attempt.usesCachedId) this.sendRequest(attempt, nowMs)
    else this.waitForConnectionId(attempt, nowMs)
  }

  /** Retransmissions reuse the transaction ID, so a late response to an earlier one still counts. */
  private sendRequest(attempt: Attempt, nowMs: number): void {
    const { server, request, transaction } = attempt
    attempt.sentMs = nowMs
    attempt.dueMs =
      nowMs + (attempt.usesCachedId ? CACHED_ID_TIMEOUT_MS : BASE_RETRANSMIT_MS * 2 ** attempt.sent++)
    this.send(server, encodeRequest(request.spec.buildRequest(server.id, transaction)))
  }

  private waitForConnectionId(attempt: Attempt, nowMs: number): void {
    const { server } = attempt
    attempt.dueMs = NEVER_MS
    server.waiting.add(attempt)
    if (server.connect !== null) return
    server.connect = { transaction: this.allocateTransactionId(server), sentMs: nowMs, dueMs: nowMs, sent: 0 }
    this.connectingServers.add(server)
    this.sendConnect(server, nowMs)
  }

  private sendConnect(server: Server, nowMs: number): void {
    const connect = server.connect!
    connect.sentMs = nowMs
    connect.dueMs = nowMs + BASE_RETRANSMIT_MS * 2 ** connect.sent++
    this.send(server, encodeRequest({ kind: 'connect', transactionId: connect.transaction }))
  }

  private onConnected(server: Server, id: bigint, nowMs: number): void {
    const { sentMs, sent } = server.connect!
    if (sent === 1) server.rttMs = nowMs - sentMs
    // Two addresses that issue the same connection ID share a secret, so they are replicas of one cluster.
    const other = this.addressByConnectionId.get(id)
    if (other === undefined && this.addressByConnectionId.size === MAX_SERVERS)
      this.addressByConnectionId.clear()
    if (other !== undefined) this.hosts.markSameTracker(server.address, other)
    this.addressByConnectionId.set(id, server.address)
    server.id = id
    server.idExpiresAtMs = nowMs + CONNECTION_ID_TTL_MS
    const waiting = [...server.waiting]
    this.clearPendingConnect(server)
    for (const attempt of waiting) this.sendRequest(attempt, nowMs)
  }

  /** Retries an attempt whose connection ID may be invalid or has expired. */
  private renewConnectionId(attempt: Attempt, nowMs: number): void {
    const { server } = attempt
    attempt.usesCachedId = false
    // Keep the cached ID if another request obtained it after this attempt was sent.
    if (server.idExpiresAtMs - CONNECTION_ID_TTL_MS <= attempt.sentMs) server.idExpiresAtMs = INFINITE_PAST_MS
    if (server.idExpiresAtMs > nowMs) this.sendRequest(attempt, nowMs)
    else this.waitForConnectionId(attempt, nowMs)
  }

  private finishRequest(request: PendingRequest, outcome: RequestOutcome): void {
    if (!this.pendingRequests.has(request)) return
    this.removeRequest(request)
    request.spec.done(outcome)
  }

  private removeRequest(request: PendingRequest): void {
    this.pendingRequests.delete(request)
    for (const attempt of request.attempts) this.dropAttempt(attempt)
  }

  private dropAttempt(attempt: Attempt): void {
    attempt.request.attempts.delete(attempt)
    this.transactions.delete(attempt.transaction)
    attempt.server.waiting.delete(attempt)
    if (attempt.server.waiting.size === 0) this.clearPendingConnect(attempt.server)
  }

  private clearPendingConnect(server: Server): void {
    if (server.connect !== null) this.transactions.delete(server.connect.transaction)
    server.connect = null
    this.connectingServers.delete(server)
    server.waiting.clear()
  }

  private allocateTransactionId(owner: Attempt | Server): number {
    let transaction = this.random32()
    while (this.transactions.has(transaction)) transaction = (transaction + 1) >>> 0
    this.transactions.set(transaction, owner)
    return transaction
  }
}

const endpointKey = ({ address, port }: Endpoint): string => `${address} ${port}`
