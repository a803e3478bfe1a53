// BEP 15 proxy for clients on this machine. Some clients drop responses from an address other than the one
// they sent to, which is always the case with multicast. The proxy answers connect requests itself, keeps the
// cluster's connection ID, and forwards announces and scrapes. It also retransmits, since some clients never
// do. It does no I/O: datagrams and the time are passed in, and datagrams to send are returned.

import { randomInt } from 'node:crypto'
import { backoffMs } from '@skep/wire/backoff.ts'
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
import { dataViewOf } from '../consensus/transport/frames/frame-body.ts'

/** Maximum number of client requests that wait for the cluster's response. */
const MAX_PENDING_REQUESTS = 1024
/** How long an unanswered request is retransmitted. Clients wait for up to a minute. */
const REQUEST_TIMEOUT_MS = 60_000
/** The delays between the retransmissions of a request. */
const RETRY_BACKOFF = { initialMs: 1000, maxMs: 8000 }
/**
 * How long a connection ID is used. BEP 15 allows clients one minute, and the cluster accepts at least two.
 */
const CONNECTION_ID_LIFETIME_MS = 50_000
/** Maximum request size, with room for all options that clients add. */
const MAX_REQUEST_BYTES = 2048
/** The connection ID given to local clients. They need not prove their address, so any ID is accepted. */
const CONNECTION_ID_FOR_LOCAL_CLIENTS = 0x736b_6570n

/** A datagram for a local client, or for the cluster if the client's address is null. */
export type OutgoingDatagram = {
  readonly destinationClientAddress: string | null
  readonly bytes: Uint8Array
}

type PendingRequest = {
  readonly clientAddress: string
  readonly transactionId: number
  readonly bytes: Uint8Array
  readonly receivedAtMs: number
  /** When the request was last sent, or null while it waits for a connection ID. */
  lastSentAtMs: number | null
  sendAttemptCount: number
}

export class LoopbackProxy {
  /** Pending requests by upstream transaction ID. */
  private readonly pendingByUpstreamId = new Map<number, PendingRequest>()
  /** Upstream transaction IDs by client and client transaction ID, to detect retransmissions. */
  private readonly upstreamIds = new Map<string, number>()
  private connectionId: { readonly value: bigint; readonly atMs: number } | null = null
  private pendingConnect: {
    readonly transactionId: number
    readonly atMs: number
    readonly sendAttemptCount: number
  } | null = null
  private readonly randomTransactionId: () => number
  /** Number of requests dropped because too many were pending. */
  droppedRequestCount = 0
  /** Time since which requests have been pending without any response, or null if none is pending. */
  upstreamSilentSinceMs: number | null = null

  /** `randomTransactionId` returns unpredictable 32-bit transaction IDs. */
  constructor(randomTransactionId: () => number = () => randomInt(2 ** 32)) {
    this.randomTransactionId = randomTransactionId
  }

  get pendingRequestCount(): number {
    return this.pendingByUpstreamId.size
  }

  /**
   * Resets the connection ID after a switch to another tracker address or interface, and reconnects for the
   * pending requests.
   */
  resetUpstream(nowMs: number): OutgoingDatagram[] {
    this.connectionId = this.pendingConnect = null
    this.upstreamSilentSinceMs = this.pendingByUpstreamId.size > 0 ? nowMs : null
    for (const request of this.pendingByUpstreamId.values()) request.lastSentAtMs = null
    return this.pendingByUpstreamId.size > 0 ? this.sendUpstreamConnect(nowMs) : []
  }

  /** Handles a local client's BEP 15 request, and returns the datagrams to send. */
  handleRequest(clientAddress: string, request: Uint8Array, nowMs: number): OutgoingDatagram[] {
    if (request.length < CONNECT_BYTES || request.length > MAX_REQUEST_BYTES) return []
    const view = dataViewOf(request)
    const action = view.getUint32(8)
    const transactionId = view.getUint32(12)
    if (action === CONNECT) {
      if (view.getBigUint64(0) !== PROTOCOL_ID) return []
      return [
        {
          destinationClientAddress: clientAddress,
          bytes: encodeUdpResponse(
            { kind: 'connect', transactionId, connectionId: CONNECTION_ID_FOR_LOCAL_CLIENTS },
            4,
          ),
        },
      ]
    }
    if (action !== ANNOUNCE && action !== SCRAPE) return []
    const key = `${clientAddress} ${transactionId}`
    const before = this.upstreamIds.get(key)
    if (before !== undefined) return this.retransmit(before, this.pendingByUpstreamId.get(before)!, nowMs)
    if (this.pendingByUpstreamId.size >= MAX_PENDING_REQUESTS) {
      this.droppedRequestCount++
      return []
    }
    let upstreamId = this.randomTransactionId()
    while (this.pendingByUpstreamId.has(upstreamId)) upstreamId = this.randomTransactionId()
    const pendingRequest: PendingRequest = {
      clientAddress,
      transactionId,
      bytes: request.slice(),
      receivedAtMs: nowMs,
      lastSentAtMs: null,
      sendAttemptCount: 0,
    }
    this.pendingByUpstreamId.set(upstreamId, pendingRequest)
    this.upstreamIds.set(key, upstreamId)
    this.upstreamSilentSinceMs ??= nowMs
    return this.forwardToUpstream(upstreamId, pendingRequest, nowMs)
  }

  /** Handles a datagram from the cluster. */
  handleResponse(response: Uint8Array, nowMs: number): OutgoingDatagram[] {
    if (response.length < 8) return []
    const view = dataViewOf(response)
    const action = view.getUint32(0)
    const transaction = view.getUint32(4)
    if (action === CONNECT) {
      if (this.pendingConnect?.transactionId !== transaction || response.length < CONNECT_BYTES) return []
      this.pendingConnect = null
      this.connectionId = { value: view.getBigUint64(8), atMs: nowMs }
      return Array.from(this.pendingByUpstreamId).flatMap(([upstreamId, request]) =>
        request.lastSentAtMs === null ? this.forwardToUpstream(upstreamId, request, nowMs) : [],
      )
    }
    const request = this.pendingByUpstreamId.get(transaction)
    if (request === undefined || request.sendAttemptCount === 0) return []
    if (action !== ERROR && action !== dataViewOf(request.bytes).getUint32(8)) return []
    this.removePendingRequest(transaction, request)
    this.upstreamSilentSinceMs = this.pendingByUpstreamId.size > 0 ? nowMs : null
    const bytes = response.slice()
    dataViewOf(bytes).setUint32(4, request.transactionId)
    return [{ destinationClientAddress: request.clientAddress, bytes }]
  }

  /** Retransmits and expires requests. Call it several times per second while any is pending. */
  retransmitAndExpire(nowMs: number): OutgoingDatagram[] {
    const sent: OutgoingDatagram[] = []
    if (
      this.pendingConnect !== null &&
      nowMs - this.pendingConnect.atMs >= retryDelayMs(this.pendingConnect.sendAttemptCount)
    )
      sent.push(...this.sendUpstreamConnect(nowMs))
    for (const [upstreamId, request] of this.pendingByUpstreamId)
      if (nowMs - request.receivedAtMs > REQUEST_TIMEOUT_MS) this.removePendingRequest(upstreamId, request)
      else if (
        request.lastSentAtMs !== null &&
        nowMs - request.lastSentAtMs >= retryDelayMs(request.sendAttemptCount)
      )
        sent.push(...this.retransmit(upstreamId, request, nowMs))
    if (this.pendingByUpstreamId.size === 0) this.pendingConnect = this.upstreamSilentSinceMs = null
    return sent
  }

  private removePendingRequest(upstreamId: number, request: PendingRequest): void {
    this.pendingByUpstreamId.delete(upstreamId)
    this.upstreamIds.delete(`${request.clientAddress} ${request.transactionId}`)
  }

  /** Retransmits a request. The timeout may be due to an expired connection ID, so that is renewed first. */
  private retransmit(upstreamId: number, request: PendingRequest, nowMs: number): OutgoingDatagram[] {
    if (request.lastSentAtMs === null) return []
    if (this.connectionId !== null && this.connectionId.atMs <= request.lastSentAtMs) this.connectionId = null
    return this.forwardToUpstream(upstreamId, request, nowMs)
  }

  private forwardToUpstream(upstreamId: number, request: PendingRequest, nowMs: number): OutgoingDatagram[] {
    if (this.connectionId === null || nowMs - this.connectionId.atMs > CONNECTION_ID_LIFETIME_MS) {
      request.lastSentAtMs = null
      return this.pendingConnect === null ? this.sendUpstreamConnect(nowMs) : []
    }
    request.lastSentAtMs = nowMs
    request.sendAttemptCount++
    const bytes = request.bytes.slice()
    const view = dataViewOf(bytes)
    view.setBigUint64(0, this.connectionId.value)
    view.setUint32(12, upstreamId)
    return [{ destinationClientAddress: null, bytes }]
  }

  private sendUpstreamConnect(nowMs: number): OutgoingDatagram[] {
    const transactionId = this.pendingConnect?.transactionId ?? this.randomTransactionId()
    this.pendingConnect = {
      transactionId,
      atMs: nowMs,
      sendAttemptCount: (this.pendingConnect?.sendAttemptCount ?? 0) + 1,
    }
    return [{ destinationClientAddress: null, bytes: encodeRequest({ kind: 'connect', transactionId }) }]
  }
}

function retryDelayMs(tries: number): number {
  return backoffMs(RETRY_BACKOFF, tries - 1)
}
