// The sending half of the UDP load generator. Draws requests from the configured mix, encodes them, sends
// them in batches and renews connection IDs. generator.ts handles the responses. Times are passed in as
// arguments.

import {
  HASHES_PER_SCRAPE,
  InFlight,
  KIND_CONNECT,
  KIND_NEW_PEER,
  KIND_PRELOAD,
  KIND_REFRESH,
  KIND_SCRAPE,
} from './in-flight.ts'
import {
  isSeeder,
  type PeerPopulation,
  peersBySocket,
  pickTorrent,
  type SourceLayout,
  socketOf,
  swarmSizeOf,
} from './model.ts'
import { type Random, seededRandom } from './random.ts'
import { type Announce, writeAnnounce, writeConnect, writeScrape, writeScrapeHash } from './requests.ts'
import type { LoadSockets } from './sockets.ts'
import type { ExpectedSwarms } from './verify.ts'

/** The workload of a measurement. */
export type Workload = {
  /** Relative weights of announces, scrapes and connects. */
  readonly mix: readonly [announces: number, scrapes: number, connects: number]
  /** Number of announces per 1,000 that add a new peer. The rest come from peers that the tracker knows. */
  readonly joinsPermille: number
  readonly numwant: number
  /** Requests in flight per source. With a fixed rate, it is an upper limit. */
  readonly window: number
  /** Requests per second over all sources, or 0 to send as fast as responses arrive. */
  readonly rate: number
  /** With a fixed rate, the number of requests sent together. */
  readonly burst: number
  /** A request without a response for this long counts as lost. */
  readonly timeoutMs: number
  readonly verify: boolean
  /** With a fixed rate, sleep until a request is due or a response arrives, instead of busy-polling. */
  readonly sleeps?: boolean
}

/** BEP 15 lets a client use a connection ID for one minute. */
const CONNECTION_ID_LIFETIME_MS = 60_000
/** Retry interval for renewing a connection ID. */
const CONNECT_RETRY_MS = 500
/** Maximum number of requests in flight per source, and thus the largest window. */
const IN_FLIGHT_PER_SOURCE = 1024
const EVENT_NONE = 0
const EVENT_STARTED = 2

export class RequestSender {
  readonly inFlight: InFlight
  /** The `numwant` value of announces. */
  numWant = 0
  sentRequestCount = 0
  private readonly sockets: LoadSockets
  private readonly model: PeerPopulation
  private readonly sourceLayout: SourceLayout
  private readonly expectedSwarms: ExpectedSwarms
  private readonly peersBySocket: Uint32Array[]
  private readonly random: Random
  private readonly connectionIdHigh: Int32Array
  private readonly connectionIdLow: Int32Array
  private readonly connectionIdReceivedAt: Float64Array
  private readonly datagramLengths: Int32Array
  private readonly inFlightSlotBySendSlot: Int32Array
  private readonly inFlightSlotBySegment: Int32Array
  private readonly announce: Announce
  private readonly preloadCursor: Uint32Array
  /** Peers whose initial announce must be retried, by socket. */
  private readonly preloadRetries: number[][]
  /** New peers that were drawn for another socket and wait for it, as alternating torrent and rank values. */
  private readonly queuedNewPeersBySocket: number[][]

  constructor(io: LoadSockets, swarms: ExpectedSwarms, sourceLayout: SourceLayout, seed: number) {
    this.sockets = io
    this.model = swarms.model
    this.sourceLayout = sourceLayout
    this.expectedSwarms = swarms
    this.random = seededRandom(seed ^ 0x6a09e667)
    this.inFlight = new InFlight(io.socketCount * IN_FLIGHT_PER_SOURCE, io.socketCount, this.random.next())
    this.peersBySocket = peersBySocket(swarms.model, sourceLayout)
    this.connectionIdHigh = new Int32Array(io.socketCount)
    this.connectionIdLow = new Int32Array(io.socketCount)
    this.connectionIdReceivedAt = new Float64Array(io.socketCount).fill(-CONNECTION_ID_LIFETIME_MS)
    this.datagramLengths = new Int32Array(io.maxSlots)
    this.inFlightSlotBySendSlot = new Int32Array(io.maxSlots)
    this.inFlightSlotBySegment = new Int32Array(io.maxSegments)
    this.preloadCursor = new Uint32Array(io.socketCount)
    this.preloadRetries = Array.from({ length: io.socketCount }, () => [])
    this.queuedNewPeersBySocket = Array.from({ length: io.socketCount }, () => [])
    this.announce = {
      transactionId: 0,
      torrentIndex: 0,
      peerIndexInTorrent: 0,
      event: 0,
      numWant: 0,
      connectionIdHigh: 0,
      connectionIdLow: 0,
    }
  }

  /** Returns the number of sources without a valid connection ID. */
  countUnconnected(now: number): number {
    return this.connectionIdReceivedAt.reduce(
      (sum, at) => sum + (now - at >= CONNECTION_ID_LIFETIME_MS ? 1 : 0),
      0,
    )
  }

  /** Sends a connect request from every source without a valid connection ID. */
  connectMissing(now: number): void {
    for (let k = 0; k < this.sockets.socketCount; k++)
      if (now - this.connectionIdReceivedAt[k]! >= CONNECTION_ID_LIFETIME_MS) this.sendConnect(k, now)
  }

  storeConnectionId(k: number, high: number, low: number, now: number): void {
    this.connectionIdHigh[k] = high
    this.connectionIdLow[k] = low
    this.connectionIdReceivedAt[k] = now
  }

  /** Discards a connection ID that the tracker rejected. The source's next send requests a new one. */
  discardConnectionId(k: number, now: number): void {
    this.connectionIdReceivedAt[k] = now - CONNECTION_ID_LIFETIME_MS * 2
  }

  /** Queues a retry if the request in `slot` was a preload announce. */
  retryPreload(slot: number): void {
    const { inFlight } = this
    if (inFlight.requestKindBySlot[slot] === KIND_PRELOAD)
      this.preloadRetries[inFlight.socketIndexBySlot[slot]!]!.push(
        this.model.firstPeerIndexByTorrent[inFlight.torrentBySlot[slot]!]! +
          inFlight.peerIndexOrHashCountBySlot[slot]!,
      )
  }

  clearPreloadRetries(): void {
    this.preloadCursor.fill(0)
    for (const list of this.preloadRetries) list.length = 0
  }

  /**
   * Announces a leecher of the largest swarm and returns the request's slot. A seeder would bias the sample,
   * because trackers give seeders leechers first.
   */
  announceToLargestSwarm(now: number): number {
    const { shape, largestTorrentIndex } = this.model
    const size = swarmSizeOf(this.model, largestTorrentIndex)
    let rank = 0
    while (rank < size - 1 && isSeeder(shape, largestTorrentIndex, rank)) rank++
    const k = socketOf(this.sourceLayout, largestTorrentIndex, rank)
    const slot = this.allocateAnnounce(KIND_REFRESH, k, largestTorrentIndex, rank, now)
    this.writeAnnounceAt(this.sockets.slotSendBuffer, 0, slot, EVENT_NONE)
    this.datagramLengths[0] = 98
    this.sockets.sendSlots(k, 1, this.datagramLengths)
    return slot
  }

  /** Sends `count` requests from the mix on socket `k`. */
  sendMixedRequests(k: number, work: Workload, count: number, now: number): void {
    this.renewConnectionId(k, now)
    const [announces, scrapes, connects] = work.mix
    const total = announces + scrapes + connects
    const { inFlight, sockets, random } = this
    let segments = 0
    let others = 0
    for (let i = 0; i < count && inFlight.freeSlotCount > 0; i++) {
      const drawn = random.below(total)
      if (drawn < announces) {
        const join = work.joinsPermille > 0 && random.below(1000) < work.joinsPermille
        const slot = join ? this.allocateNewPeerAnnounce(k, now) : this.allocateReannounce(k, now)
        if (slot < 0) continue
        this.writeAnnounceAt(
          sockets.segmentSendBuffer,
          segments * 98,
          slot,
          join ? EVENT_STARTED : EVENT_NONE,
        )
        this.inFlightSlotBySegment[segments++] = slot
        if (segments === sockets.maxSegments) segments = this.flushSegments(k, segments)
      } else if (others < sockets.maxSlots) {
        this.inFlightSlotBySendSlot[others] =
          drawn < announces + scrapes
            ? this.writeScrapeAt(k, others, now)
            : this.writeConnectAt(k, others, now)
        others++
      }
    }
    this.flushSegments(k, segments)
    this.flushSlots(k, others)
  }

  /**
   * Returns a slot for a new peer's announce on socket `k`. Draws new peers by the skew, and queues those
   * that belong to other sockets.
   */
  private allocateNewPeerAnnounce(k: number, now: number): number {
    const { shape } = this.model
    const queued = this.queuedNewPeersBySocket[k]!
    while (queued.length === 0) {
      const torrent = pickTorrent(this.random.nextFraction(), shape.torrents, shape.skew)
      const rank = this.expectedSwarms.allocatePeer(torrent)
      this.queuedNewPeersBySocket[socketOf(this.sourceLayout, torrent, rank)]!.push(torrent, rank)
    }
    const rank = queued.pop()!
    const torrent = queued.pop()!
    return this.allocateAnnounce(KIND_NEW_PEER, k, torrent, rank, now)
  }

  private allocateReannounce(k: number, now: number): number {
    const list = this.peersBySocket[k]!
    if (list.length === 0) return -1
    const p = list[this.random.below(list.length)]!
    const torrent = this.model.torrentByPeer[p]!
    return this.allocateAnnounce(
      KIND_REFRESH,
      k,
      torrent,
      p - this.model.firstPeerIndexByTorrent[torrent]!,
      now,
    )
  }

  private allocateAnnounce(kind: number, k: number, torrent: number, rank: number, now: number): number {
    const slot = this.inFlight.allocate(kind, k, torrent, rank, now)
    this.inFlight.minExpectedPeersBySlot[slot] = this.expectedSwarms.acknowledgedPeers[torrent]!
    this.inFlight.minExpectedSeedersBySlot[slot] = this.expectedSwarms.acknowledgedSeeders[torrent]!
    return slot
  }

  /** Sends the next preload announces on socket `k`. Retries come last. */
  sendPreload(k: number, window: number, now: number): void {
    this.renewConnectionId(k, now)
    const { inFlight, sockets, model, preloadCursor } = this
    const list = this.peersBySocket[k]!
    const retries = this.preloadRetries[k]!
    const room = Math.min(sockets.maxSegments, window - inFlight.countBySocket[k]!)
    if (room < Math.min(window >> 1, 16) && inFlight.countBySocket[k]! > 0) return
    let segments = 0
    while (segments < room) {
      const p = preloadCursor[k]! < list.length ? list[preloadCursor[k]!++] : retries.pop()
      if (p === undefined) break
      const torrent = model.torrentByPeer[p]!
      const slot = inFlight.allocate(
        KIND_PRELOAD,
        k,
        torrent,
        p - model.firstPeerIndexByTorrent[torrent]!,
        now,
      )
      this.writeAnnounceAt(sockets.segmentSendBuffer, segments * 98, slot, EVENT_STARTED)
      this.inFlightSlotBySegment[segments++] = slot
    }
    this.flushSegments(k, segments)
  }

  private renewConnectionId(k: number, now: number): void {
    if (now - this.connectionIdReceivedAt[k]! <= CONNECTION_ID_LIFETIME_MS) return
    this.sendConnect(k, now)
    this.connectionIdReceivedAt[k] = now - CONNECTION_ID_LIFETIME_MS + CONNECT_RETRY_MS
  }

  private sendConnect(k: number, now: number): void {
    this.inFlightSlotBySendSlot[0] = this.writeConnectAt(k, 0, now)
    this.flushSlots(k, 1)
  }

  private writeAnnounceAt(out: Uint8Array, at: number, slot: number, event: number): void {
    const { announce: ask, inFlight } = this
    const k = inFlight.socketIndexBySlot[slot]!
    ask.transactionId = inFlight.transactionIdBySlot[slot]!
    ask.torrentIndex = inFlight.torrentBySlot[slot]!
    ask.peerIndexInTorrent = inFlight.peerIndexOrHashCountBySlot[slot]!
    ask.event = event
    ask.numWant = this.numWant
    ask.connectionIdHigh = this.connectionIdHigh[k]!
    ask.connectionIdLow = this.connectionIdLow[k]!
    writeAnnounce(out, at, this.model, this.sourceLayout, ask)
  }

  private writeScrapeAt(k: number, index: number, now: number): number {
    const { inFlight, sockets, random, model } = this
    const hashes = 1 + random.below(HASHES_PER_SCRAPE)
    const slot = inFlight.allocate(KIND_SCRAPE, k, -1, hashes, now)
    const at = index * sockets.slotBytes
    writeScrape(
      sockets.slotSendBuffer,
      at,
      inFlight.transactionIdBySlot[slot]!,
      this.connectionIdHigh[k]!,
      this.connectionIdLow[k]!,
    )
    for (let i = 0; i < hashes; i++) {
      const torrent = random.below(model.shape.torrents)
      inFlight.scrapedTorrents[slot * HASHES_PER_SCRAPE + i] = torrent
      writeScrapeHash(sockets.slotSendBuffer, at, i, model, torrent)
    }
    this.datagramLengths[index] = 16 + 20 * hashes
    return slot
  }

  private writeConnectAt(k: number, index: number, now: number): number {
    const slot = this.inFlight.allocate(KIND_CONNECT, k, -1, 0, now)
    writeConnect(
      this.sockets.slotSendBuffer,
      index * this.sockets.slotBytes,
      this.inFlight.transactionIdBySlot[slot]!,
    )
    this.datagramLengths[index] = 16
    return slot
  }

  private flushSegments(k: number, count: number): number {
    if (count === 0) return 0
    const left = this.sockets.sendSegments(k, count, 98)
    this.sentRequestCount += left
    for (let i = left; i < count; i++) this.releaseUnsent(this.inFlightSlotBySegment[i]!)
    return 0
  }

  private flushSlots(k: number, count: number): void {
    if (count === 0) return
    const left = this.sockets.sendSlots(k, count, this.datagramLengths)
    this.sentRequestCount += left
    for (let i = left; i < count; i++) this.releaseUnsent(this.inFlightSlotBySendSlot[i]!)
  }

  /**
   * Releases a request that the kernel did not accept (full buffer or closed port). New peers are queued
   * again.
   */
  private releaseUnsent(slot: number): void {
    const { inFlight } = this
    const k = inFlight.socketIndexBySlot[slot]!
    this.retryPreload(slot)
    if (inFlight.requestKindBySlot[slot] === KIND_NEW_PEER)
      this.queuedNewPeersBySocket[k]!.push(
        inFlight.torrentBySlot[slot]!,
        inFlight.peerIndexOrHashCountBySlot[slot]!,
      )
    inFlight.release(slot)
  }
}
