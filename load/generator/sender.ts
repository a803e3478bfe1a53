// The sending half of the UDP load generator. Draws requests from the configured mix, encodes them, sends
// them in batches and renews connection IDs. generator.ts handles the responses. Times are passed in as
// arguments.

import { CONNECTING, InFlight, JOINING, LOADING, REFRESHING, SCRAPE_HASHES, SCRAPING } from './in-flight.ts'
import { isSeeder, type Model, peersBySocket, pickTorrent, type SourceLayout, socketOf } from './model.ts'
import { type Random, seeded } from './random.ts'
import { type Announce, writeAnnounce, writeConnect, writeScrape, writeScrapeHash } from './requests.ts'
import type { LoadSockets } from './sockets.ts'
import type { Swarms } from './verify.ts'

/** The workload of a measurement. */
export type Workload = {
  /** Relative weights of announces, scrapes and connects. */
  readonly mix: readonly [number, number, number]
  /** Joins of new peers per 1,000 announces. The rest refresh preloaded peers. */
  readonly joinsPermille: number
  readonly numwant: number
  /** Requests in flight per source. With a fixed rate, it is an upper limit. */
  readonly window: number
  /** Requests per second over all sources, or 0 for a closed loop limited only by the window. */
  readonly rate: number
  /** With a fixed rate, the number of requests sent together. */
  readonly burst: number
  /** A request without a response for this long counts as lost. */
  readonly timeoutMs: number
  readonly verify: boolean
}

/** BEP 15 lets a client use a connection ID for one minute. */
const ID_LIFE_MS = 60_000
/** Retry interval for renewing a connection ID. */
const ID_RETRY_MS = 500
/** Maximum number of requests in flight per source, and thus the largest window. */
const IN_FLIGHT_PER_SOURCE = 1024
const EVENT_NONE = 0
const EVENT_STARTED = 2

export class RequestSender {
  readonly flights: InFlight
  /** The `numwant` value of announces. */
  numWant = 0
  sent = 0
  private readonly io: LoadSockets
  private readonly model: Model
  private readonly sourceLayout: SourceLayout
  private readonly swarms: Swarms
  private readonly lists: Uint32Array[]
  private readonly random: Random
  private readonly idHigh: Int32Array
  private readonly idLow: Int32Array
  private readonly idAt: Float64Array
  private readonly lengths: Int32Array
  private readonly slotOf: Int32Array
  private readonly segmentSlot: Int32Array
  private readonly announce: Announce
  private readonly cursor: Uint32Array
  /** Peers whose preload announce must be retried, by socket. */
  private readonly retries: number[][]
  /** Joins that were drawn for another socket and wait for it, as alternating torrent and rank values. */
  private readonly waitingJoins: number[][]

  constructor(
    io: LoadSockets,
    swarms: Swarms,
    sourceLayout: SourceLayout,
    seed: number,
    lists?: Uint32Array[],
  ) {
    this.io = io
    this.model = swarms.model
    this.sourceLayout = sourceLayout
    this.swarms = swarms
    this.random = seeded(seed ^ 0x6a09e667)
    this.flights = new InFlight(io.count * IN_FLIGHT_PER_SOURCE, io.count, this.random.next())
    this.lists = lists ?? peersBySocket(swarms.model, sourceLayout)
    this.idHigh = new Int32Array(io.count)
    this.idLow = new Int32Array(io.count)
    this.idAt = new Float64Array(io.count).fill(-ID_LIFE_MS)
    this.lengths = new Int32Array(io.maxSlots)
    this.slotOf = new Int32Array(io.maxSlots)
    this.segmentSlot = new Int32Array(io.maxSegments)
    this.cursor = new Uint32Array(io.count)
    this.retries = Array.from({ length: io.count }, () => [])
    this.waitingJoins = Array.from({ length: io.count }, () => [])
    this.announce = { transaction: 0, torrent: 0, rank: 0, event: 0, numWant: 0, idHigh: 0, idLow: 0 }
  }

  /** Returns the number of sources without a valid connection ID. */
  unconnected(now: number): number {
    return this.idAt.reduce((sum, at) => sum + (now - at >= ID_LIFE_MS ? 1 : 0), 0)
  }

  /** Sends a connect request from every source without a valid connection ID. */
  connectMissing(now: number): void {
    for (let k = 0; k < this.io.count; k++) if (now - this.idAt[k]! >= ID_LIFE_MS) this.sendConnect(k, now)
  }

  adopt(k: number, high: number, low: number, now: number): void {
    this.idHigh[k] = high
    this.idLow[k] = low
    this.idAt[k] = now
  }

  /** Discards a connection ID that the tracker rejected. The source's next send requests a new one. */
  forgetId(k: number, now: number): void {
    this.idAt[k] = now - ID_LIFE_MS * 2
  }

  /** Queues a retry if the request in `slot` was a preload announce. */
  retryPreload(slot: number): void {
    const { flights } = this
    if (flights.kind[slot] === LOADING)
      this.retries[flights.socket[slot]!]!.push(
        this.model.start[flights.torrent[slot]!]! + flights.rank[slot]!,
      )
  }

  clearPreloadRetries(): void {
    this.cursor.fill(0)
    for (const list of this.retries) list.length = 0
  }

  /**
   * Announces a leecher of the largest swarm and returns the request's slot. A seeder would bias the sample,
   * because trackers give seeders leechers first.
   */
  announceToLargestSwarm(now: number): number {
    const { shape, largest, start } = this.model
    const size = start[largest + 1]! - start[largest]!
    let rank = 0
    while (rank < size - 1 && isSeeder(shape, largest, rank)) rank++
    const k = socketOf(this.sourceLayout, largest, rank)
    const slot = this.takeAnnounce(REFRESHING, k, largest, rank, now)
    this.writeAnnounceAt(this.io.slots, 0, slot, EVENT_NONE)
    this.lengths[0] = 98
    this.io.sendSlots(k, 1, this.lengths)
    return slot
  }

  /** Sends `count` requests from the mix on socket `k`. */
  sendMix(k: number, work: Workload, count: number, now: number): void {
    this.renewId(k, now)
    const [announces, scrapes, connects] = work.mix
    const total = announces + scrapes + connects
    const { flights, io, random } = this
    let segments = 0
    let others = 0
    for (let i = 0; i < count && flights.freeSlots > 0; i++) {
      const drawn = random.below(total)
      if (drawn < announces) {
        const join = work.joinsPermille > 0 && random.below(1000) < work.joinsPermille
        const slot = join ? this.takeJoin(k, now) : this.takeRefresh(k, now)
        if (slot < 0) continue
        this.writeAnnounceAt(io.segments, segments * 98, slot, join ? EVENT_STARTED : EVENT_NONE)
        this.segmentSlot[segments++] = slot
        if (segments === io.maxSegments) segments = this.flushSegments(k, segments)
      } else if (others < io.maxSlots) {
        this.slotOf[others] =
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
   * Returns a slot for a join on socket `k`. Draws new peers by the skew, and queues those that belong to
   * other sockets.
   */
  private takeJoin(k: number, now: number): number {
    const { shape } = this.model
    const queued = this.waitingJoins[k]!
    while (queued.length === 0) {
      const torrent = pickTorrent(this.random.unit(), shape.torrents, shape.skew)
      const rank = this.swarms.join(torrent)
      this.waitingJoins[socketOf(this.sourceLayout, torrent, rank)]!.push(torrent, rank)
    }
    const rank = queued.pop()!
    const torrent = queued.pop()!
    return this.takeAnnounce(JOINING, k, torrent, rank, now)
  }

  private takeRefresh(k: number, now: number): number {
    const list = this.lists[k]!
    if (list.length === 0) return -1
    const p = list[this.random.below(list.length)]!
    const torrent = this.model.torrentOf[p]!
    return this.takeAnnounce(REFRESHING, k, torrent, p - this.model.start[torrent]!, now)
  }

  private takeAnnounce(kind: number, k: number, torrent: number, rank: number, now: number): number {
    const slot = this.flights.allocate(kind, k, torrent, rank, now)
    this.flights.low[slot] = this.swarms.known[torrent]!
    this.flights.lowSeeders[slot] = this.swarms.knownSeeders[torrent]!
    return slot
  }

  /** Sends the next preload announces on socket `k`. Retries come last. */
  sendPreload(k: number, window: number, now: number): void {
    this.renewId(k, now)
    const { flights, io, model, cursor } = this
    const list = this.lists[k]!
    const retries = this.retries[k]!
    const room = Math.min(io.maxSegments, window - flights.bySocket[k]!)
    if (room < Math.min(window >> 1, 16) && flights.bySocket[k]! > 0) return
    let segments = 0
    while (segments < room) {
      const p = cursor[k]! < list.length ? list[cursor[k]!++] : retries.pop()
      if (p === undefined) break
      const torrent = model.torrentOf[p]!
      const slot = flights.allocate(LOADING, k, torrent, p - model.start[torrent]!, now)
      this.writeAnnounceAt(io.segments, segments * 98, slot, EVENT_STARTED)
      this.segmentSlot[segments++] = slot
    }
    this.flushSegments(k, segments)
  }

  private renewId(k: number, now: number): void {
    if (now - this.idAt[k]! <= ID_LIFE_MS) return
    this.sendConnect(k, now)
    this.idAt[k] = now - ID_LIFE_MS + ID_RETRY_MS
  }

  private sendConnect(k: number, now: number): void {
    this.slotOf[0] = this.writeConnectAt(k, 0, now)
    this.flushSlots(k, 1)
  }

  private writeAnnounceAt(out: Uint8Array, at: number, slot: number, event: number): void {
    const { announce: ask, flights } = this
    const k = flights.socket[slot]!
    ask.transaction = flights.transaction[slot]!
    ask.torrent = flights.torrent[slot]!
    ask.rank = flights.rank[slot]!
    ask.event = event
    ask.numWant = this.numWant
    ask.idHigh = this.idHigh[k]!
    ask.idLow = this.idLow[k]!
    writeAnnounce(out, at, this.model, this.sourceLayout, ask)
  }

  private writeScrapeAt(k: number, index: number, now: number): number {
    const { flights, io, random, model } = this
    const hashes = 1 + random.below(SCRAPE_HASHES)
    const slot = flights.allocate(SCRAPING, k, -1, hashes, now)
    const at = index * io.slotBytes
    writeScrape(io.slots, at, flights.transaction[slot]!, this.idHigh[k]!, this.idLow[k]!)
    for (let i = 0; i < hashes; i++) {
      const torrent = random.below(model.shape.torrents)
      flights.scraped[slot * SCRAPE_HASHES + i] = torrent
      writeScrapeHash(io.slots, at, i, model, torrent)
    }
    this.lengths[index] = 16 + 20 * hashes
    return slot
  }

  private writeConnectAt(k: number, index: number, now: number): number {
    const slot = this.flights.allocate(CONNECTING, k, -1, 0, now)
    writeConnect(this.io.slots, index * this.io.slotBytes, this.flights.transaction[slot]!)
    this.lengths[index] = 16
    return slot
  }

  private flushSegments(k: number, count: number): number {
    if (count === 0) return 0
    const left = this.io.sendSegments(k, count, 98)
    this.sent += left
    for (let i = left; i < count; i++) this.unsent(this.segmentSlot[i]!)
    return 0
  }

  private flushSlots(k: number, count: number): void {
    if (count === 0) return
    const left = this.io.sendSlots(k, count, this.lengths)
    this.sent += left
    for (let i = left; i < count; i++) this.unsent(this.slotOf[i]!)
  }

  /**
   * Releases a request that the kernel did not accept (full buffer or closed port). Joins are queued again.
   */
  private unsent(slot: number): void {
    const { flights } = this
    const k = flights.socket[slot]!
    this.retryPreload(slot)
    if (flights.kind[slot] === JOINING)
      this.waitingJoins[k]!.push(flights.torrent[slot]!, flights.rank[slot]!)
    flights.release(slot)
  }
}
