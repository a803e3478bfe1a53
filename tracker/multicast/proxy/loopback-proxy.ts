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
  MAGIC,
  SCRAPE,
} from '@skep/wire/tracker/udp-tracker.ts'

/** Maximum number of pending requests. */
const MAX_PENDING = 1024
/** How long a request stays pending. Clients wait for up to a minute. */
const PENDING_TIMEOUT_MS = 60_000
/** Retransmission backoff, which doubles from the initial to the maximum delay. */
const INITIAL_RETRY_MS = 1000
const MAX_RETRY_MS = 8000
/**
 * How long a connection ID is used. BEP 15 allows clients one minute, and the cluster accepts at least two.
 */
const ID_MS = 50_000
/** Maximum request size, with room for all options that clients add. */
const MAX_REQUEST_BYTES = 2048
/** The connection ID given to local clients. They need not prove their address, so any ID is accepted. */
const LOCAL_ID = 0x736b_6570n

export type Sent = { readonly to: string | null; readonly bytes: Uint8Array }

type PendingRequest = {
  readonly client: string
  readonly transaction: number
  readonly bytes: Uint8Array
  readonly sinceMs: number
  /** When the request was last sent, or null while it waits for a connection ID. */
  askedMs: number | null
  tries: number
}

export class Front {
  /** Pending requests by upstream transaction ID. */
  private readonly waiting = new Map<number, PendingRequest>()
  /** Upstream transaction IDs by client and client transaction ID, to detect retransmissions. */
  private readonly byClient = new Map<string, number>()
  private id: { readonly value: bigint; readonly atMs: number } | null = null
  private connecting: { readonly transaction: number; readonly atMs: number; readonly tries: number } | null =
    null
  private readonly draw: () => number
  /** Number of requests dropped because too many were pending. */
  tooMany = 0
  /** Time since which requests have been pending without any response, or null if none is pending. */
  silentSinceMs: number | null = null

  /** `draw` returns unpredictable 32-bit transaction IDs. */
  constructor(draw: () => number = () => randomInt(2 ** 32)) {
    this.draw = draw
  }

  get size(): number {
    return this.waiting.size
  }

  /** Resets the connection ID after the upstream changes, and reconnects for the pending requests. */
  turnElsewhere(nowMs: number): Sent[] {
    this.id = this.connecting = null
    this.silentSinceMs = this.waiting.size > 0 ? nowMs : null
    for (const one of this.waiting.values()) one.askedMs = null
    return this.waiting.size > 0 ? this.connect(nowMs) : []
  }

  /** Handles a client's request. `client` is any string that identifies its address and port. */
  take(client: string, request: Uint8Array, nowMs: number): Sent[] {
    if (request.length < CONNECT_BYTES || request.length > MAX_REQUEST_BYTES) return []
    const view = viewOf(request)
    const action = view.getUint32(8)
    const transaction = view.getUint32(12)
    if (action === CONNECT) {
      if (view.getBigUint64(0) !== MAGIC) return []
      return [
        {
          to: client,
          bytes: encodeUdpResponse(
            { kind: 'connect', transactionId: transaction, connectionId: LOCAL_ID },
            4,
          ),
        },
      ]
    }
    if (action !== ANNOUNCE && action !== SCRAPE) return []
    const who = `${client} ${transaction}`
    const before = this.byClient.get(who)
    if (before !== undefined) return this.retransmit(before, this.waiting.get(before)!, nowMs)
    if (this.waiting.size >= MAX_PENDING) {
      this.tooMany++
      return []
    }
    let upstreamId = this.draw()
    while (this.waiting.has(upstreamId)) upstreamId = this.draw()
    const one: PendingRequest = {
      client,
      transaction,
      bytes: request.slice(),
      sinceMs: nowMs,
      askedMs: null,
      tries: 0,
    }
    this.waiting.set(upstreamId, one)
    this.byClient.set(who, upstreamId)
    this.silentSinceMs ??= nowMs
    return this.forward(upstreamId, one, nowMs)
  }

  /** Handles a datagram from the cluster. */
  takeAnswer(response: Uint8Array, nowMs: number): Sent[] {
    if (response.length < 8) return []
    const view = viewOf(response)
    const action = view.getUint32(0)
    const transaction = view.getUint32(4)
    if (action === CONNECT) {
      if (this.connecting?.transaction !== transaction || response.length < CONNECT_BYTES) return []
      this.connecting = null
      this.id = { value: view.getBigUint64(8), atMs: nowMs }
      return Array.from(this.waiting).flatMap(([upstreamId, one]) =>
        one.askedMs === null ? this.forward(upstreamId, one, nowMs) : [],
      )
    }
    const one = this.waiting.get(transaction)
    if (one === undefined || one.tries === 0) return []
    if (action !== ERROR && action !== viewOf(one.bytes).getUint32(8)) return []
    this.forget(transaction, one)
    this.silentSinceMs = this.waiting.size > 0 ? nowMs : null
    const bytes = response.slice()
    viewOf(bytes).setUint32(4, one.transaction)
    return [{ to: one.client, bytes }]
  }

  /** Retransmits and expires requests. Call it several times per second while `size` is not 0. */
  tick(nowMs: number): Sent[] {
    const sent: Sent[] = []
    if (this.connecting !== null && nowMs - this.connecting.atMs >= pauseAfter(this.connecting.tries))
      sent.push(...this.connect(nowMs))
    for (const [upstreamId, one] of this.waiting)
      if (nowMs - one.sinceMs > PENDING_TIMEOUT_MS) this.forget(upstreamId, one)
      else if (one.askedMs !== null && nowMs - one.askedMs >= pauseAfter(one.tries))
        sent.push(...this.retransmit(upstreamId, one, nowMs))
    if (this.waiting.size === 0) this.connecting = this.silentSinceMs = null
    return sent
  }

  private forget(upstreamId: number, one: PendingRequest): void {
    this.waiting.delete(upstreamId)
    this.byClient.delete(`${one.client} ${one.transaction}`)
  }

  /** Retransmits a request. The timeout may be due to an expired connection ID, so that is renewed first. */
  private retransmit(upstreamId: number, one: PendingRequest, nowMs: number): Sent[] {
    if (one.askedMs === null) return []
    if (this.id !== null && this.id.atMs <= one.askedMs) this.id = null
    return this.forward(upstreamId, one, nowMs)
  }

  private forward(upstreamId: number, one: PendingRequest, nowMs: number): Sent[] {
    if (this.id === null || nowMs - this.id.atMs > ID_MS) {
      one.askedMs = null
      return this.connecting === null ? this.connect(nowMs) : []
    }
    one.askedMs = nowMs
    one.tries++
    const bytes = one.bytes.slice()
    const view = viewOf(bytes)
    view.setBigUint64(0, this.id.value)
    view.setUint32(12, upstreamId)
    return [{ to: null, bytes }]
  }

  private connect(nowMs: number): Sent[] {
    const transaction = this.connecting?.transaction ?? this.draw()
    this.connecting = { transaction, atMs: nowMs, tries: (this.connecting?.tries ?? 0) + 1 }
    return [{ to: null, bytes: encodeRequest({ kind: 'connect', transactionId: transaction }) }]
  }
}

const pauseAfter = (tries: number): number => Math.min(INITIAL_RETRY_MS * 2 ** (tries - 1), MAX_RETRY_MS)

const viewOf = (bytes: Uint8Array): DataView => new DataView(bytes.buffer, bytes.byteOffset, bytes.byteLength)
