// BEP 15 proxy for clients on this machine. Some clients drop responses from an address other than the one
// they sent to, which is always the case with multicast. The proxy answers connect requests itself, keeps the
// cluster's connection ID, and forwards announces and scrapes. It also retransmits, since some clients never
// do. It does no I/O: datagrams and the time are passed in, and datagrams to send are returned.

import { randomInt } from 'node:crypto'
import {
  ANNOUNCE,
  CONNECT,
  CONNECT_BYTES,
  ERROR,
  encodeRequest,
  encodeUdpResponse,
  PROTOCOL_ID,
  SCRAPE,
} from '@skep/wire/tracker/udp-tracker.ts'

/** Maximum number of client requests that wait for the cluster's response. */
const MAX_PENDING_REQUESTS = 1024
/** How long an unanswered request is retransmitted. Clients wait for up to a minute. */
const PENDING_TIMEOUT_MS = 60_000
/** Retransmission backoff, which doubles from the initial to the maximum delay. */
const INITIAL_RETRY_MS = 1000
const MAX_RETRY_MS = 8000
/**
 * How long a connection ID is used. BEP 15 allows clients one minute, and the cluster accepts at least two.
 */
const CONNECTION_ID_LIFETIME_MS = 50_000
/** Maximum request size, with room for all options that clients add. */
const MAX_REQUEST_BYTES = 2048
/** The connection ID given to local clients. They need not prove their address, so any ID is accepted. */
const LOCAL_CONNECTION_ID = 0x736b_6570n

export type Datagram = { readonly to: string | null; readonly bytes: Uint8Array }

type PendingRequest = {
  readonly client: string
  readonly transaction: number
  readonly bytes: Uint8Array
  readonly sinceMs: number
  /** When the request was last sent, or null while it waits for a connection ID. */
  sentMs: number | null
  tries: number
}

export class LoopbackProxy {
  /** Pending requests by upstream transaction ID. */
  private readonly pending = new Map<number, PendingRequest>()
  /** Upstream transaction IDs by client and client transaction ID, to detect retransmissions. */
  private readonly byClient = new Map<string, number>()
  private connectionId: { readonly value: bigint; readonly atMs: number } | null = null
  private pendingConnect: {
    readonly transaction: number
    readonly atMs: number
    readonly tries: number
  } | null = null
  private readonly randomTransactionId: () => number
  /** Number of requests dropped because too many were pending. */
  droppedCount = 0
  /** Time since which requests have been pending without any response, or null if none is pending. */
  silentSinceMs: number | null = null

  /** `randomTransactionId` returns unpredictable 32-bit transaction IDs. */
  constructor(randomTransactionId: () => number = () => randomInt(2 ** 32)) {
    this.randomTransactionId = randomTransactionId
  }

  get size(): number {
    return this.pending.size
  }

  /**
   * Resets the connection ID after a switch to another tracker address or interface, and reconnects for the
   * pending requests.
   */
  resetUpstream(nowMs: number): Datagram[] {
    this.connectionId = this.pendingConnect = null
    this.silentSinceMs = this.pending.size > 0 ? nowMs : null
    for (const request of this.pending.values()) request.sentMs = null
    return this.pending.size > 0 ? this.connect(nowMs) : []
  }

  /** Handles a client's request. `client` is any string that identifies its address and port. */
  handleRequest(client: string, request: Uint8Array, nowMs: number): Datagram[] {
    if (request.length < CONNECT_BYTES || request.length > MAX_REQUEST_BYTES) return []
    const view = viewOf(request)
    const action = view.getUint32(8)
    const transaction = view.getUint32(12)
    if (action === CONNECT) {
      if (view.getBigUint64(0) !== PROTOCOL_ID) return []
      return [
        {
          to: client,
          bytes: encodeUdpResponse(
            { kind: 'connect', transactionId: transaction, connectionId: LOCAL_CONNECTION_ID },
            4,
          ),
        },
      ]
    }
    if (action !== ANNOUNCE && action !== SCRAPE) return []
    const key = `${client} ${transaction}`
    const before = this.byClient.get(key)
    if (before !== undefined) return this.retransmit(before, this.pending.get(before)!, nowMs)
    if (this.pending.size >= MAX_PENDING_REQUESTS) {
      this.droppedCount++
      return []
    }
    let upstreamId = this.randomTransactionId()
    while (this.pending.has(upstreamId)) upstreamId = this.randomTransactionId()
    const pendingRequest: PendingRequest = {
      client,
      transaction,
      bytes: request.slice(),
      sinceMs: nowMs,
      sentMs: null,
      tries: 0,
    }
    this.pending.set(upstreamId, pendingRequest)
    this.byClient.set(key, upstreamId)
    this.silentSinceMs ??= nowMs
    return this.forward(upstreamId, pendingRequest, nowMs)
  }

  /** Handles a datagram from the cluster. */
  handleResponse(response: Uint8Array, nowMs: number): Datagram[] {
    if (response.length < 8) return []
    const view = viewOf(response)
    const action = view.getUint32(0)
    const transaction = view.getUint32(4)
    if (action === CONNECT) {
      if (this.pendingConnect?.transaction !== transaction || response.length < CONNECT_BYTES) return []
      this.pendingConnect = null
      this.connectionId = { value: view.getBigUint64(8), atMs: nowMs }
      return Array.from(this.pending).flatMap(([upstreamId, request]) =>
        request.sentMs === null ? this.forward(upstreamId, request, nowMs) : [],
      )
    }
    const request = this.pending.get(transaction)
    if (request === undefined || request.tries === 0) return []
    if (action !== ERROR && action !== viewOf(request.bytes).getUint32(8)) return []
    this.remove(transaction, request)
    this.silentSinceMs = this.pending.size > 0 ? nowMs : null
    const bytes = response.slice()
    viewOf(bytes).setUint32(4, request.transaction)
    return [{ to: request.client, bytes }]
  }

  /** Retransmits and expires requests. Call it several times per second while `size` is not 0. */
  tick(nowMs: number): Datagram[] {
    const sent: Datagram[] = []
    if (
      this.pendingConnect !== null &&
      nowMs - this.pendingConnect.atMs >= retryDelayMs(this.pendingConnect.tries)
    )
      sent.push(...this.connect(nowMs))
    for (const [upstreamId, request] of this.pending)
      if (nowMs - request.sinceMs > PENDING_TIMEOUT_MS) this.remove(upstreamId, request)
      else if (request.sentMs !== null && nowMs - request.sentMs >= retryDelayMs(request.tries))
        sent.push(...this.retransmit(upstreamId, request, nowMs))
    if (this.pending.size === 0) this.pendingConnect = this.silentSinceMs = null
    return sent
  }

  private remove(upstreamId: number, request: PendingRequest): void {
    this.pending.delete(upstreamId)
    this.byClient.delete(`${request.client} ${request.transaction}`)
  }

  /** Retransmits a request. The timeout may be due to an expired connection ID, so that is renewed first. */
  private retransmit(upstreamId: number, request: PendingRequest, nowMs: number): Datagram[] {
    if (request.sentMs === null) return []
    if (this.connectionId !== null && this.connectionId.atMs <= request.sentMs) this.connectionId = null
    return this.forward(upstreamId, request, nowMs)
  }

  private forward(upstreamId: number, request: PendingRequest, nowMs: number): Datagram[] {
    if (this.connectionId === null || nowMs - this.connectionId.atMs > CONNECTION_ID_LIFETIME_MS) {
      request.sentMs = null
      return this.pendingConnect === null ? this.connect(nowMs) : []
    }
    request.sentMs = nowMs
    request.tries++
    const bytes = request.bytes.slice()
    const view = viewOf(bytes)
    view.setBigUint64(0, this.connectionId.value)
    view.setUint32(12, upstreamId)
    return [{ to: null, bytes }]
  }

  private connect(nowMs: number): Datagram[] {
    const transaction = this.pendingConnect?.transaction ?? this.randomTransactionId()
    this.pendingConnect = { transaction, atMs: nowMs, tries: (this.pendingConnect?.tries ?? 0) + 1 }
    return [{ to: null, bytes: encodeRequest({ kind: 'connect', transactionId: transaction }) }]
  }
}

const retryDelayMs = (tries: number): number => Math.min(INITIAL_RETRY_MS * 2 ** (tries - 1), MAX_RETRY_MS)

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
