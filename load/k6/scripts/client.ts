// The transport-independent part of the k6 tracker client. Each request returns a promise, and requests made
// in the same tick are sent to the bridge in one message. Promises never reject, and every result is recorded
// in k6 metrics.

import { Counter, Trend } from 'k6/metrics'
import * as record from './records.ts'

const EVENTS = ['none', 'completed', 'started', 'stopped'] as const
type Event = (typeof EVENTS)[number]

export type Announce = {
  /**
   * Torrents and peers are identified by number. The bridge derives the info hash, peer ID, address and port.
   */
  torrent?: number
  peer?: number
  event?: Event
  /** Bytes left to download. 0 marks a seeder. */
  left?: number
  /** Number of peers wanted. If omitted, the tracker's default applies. */
  numwant?: number
}

export type TrackerResponse = {
  /**
   * `held` means that the bridge was overloaded and never sent the request. `failed` means that the bridge
   * did not respond.
   */
  status: record.Status | 'failed'
  /** Round-trip time of the datagram, measured at the bridge. */
  milliseconds: number
  peers: number
  /** Announce interval in seconds. */
  interval: number
  leechers: number
  seeders: number
  completed: number
}

export type Mix = {
  /** Number of the first of the batch's consecutive peers. Each peer belongs to one of the torrents. */
  firstPeer?: number
  firstTorrent?: number
  torrents?: number
  event?: Event
  /** Fraction of the peers that are seeders, from 0 to 1. */
  seeders?: number
  numwant?: number
  /** Spreads the requests evenly over this time. If omitted, they are sent as fast as responses arrive. */
  spreadMilliseconds?: number
  /** If set, sends scrapes of this many torrents each instead of announces. */
  scrape?: number
  /** The latencies added to the Trend metric: 32 quantiles (the default), all of them, or none. */
  latencies?: 'quantiles' | 'all' | 'none'
}

export type Batch = {
  status: record.Status | 'failed'
  answered: number
  lost: number
  errors: number
  held: number
  violations: number
  retransmitted: number
  peers: number
  longestMilliseconds: number
}

const durationTrends = [
  new Trend('tracker_connect_duration', true),
  new Trend('tracker_announce_duration', true),
  new Trend('tracker_scrape_duration', true),
]
const sentCounter = new Counter('tracker_sent')
const answeredCounter = new Counter('tracker_answered')
const lostCounter = new Counter('tracker_lost')
const errorCounter = new Counter('tracker_errors')
const heldCounter = new Counter('tracker_held')
const retransmittedCounter = new Counter('tracker_retransmitted')
const violationCounter = new Counter('tracker_violations')
export const bridgeErrorCounter = new Counter('tracker_bridge_errors')
type ResultCallback = (response: TrackerResponse | Batch) => void
/** Local copies, because k6's JavaScript engine reads imported bindings several times more slowly. */
const { RECORD_WORDS, CONNECT, ANNOUNCE, SCRAPE, MANY_ANNOUNCES, MANY_SCRAPES, STATUSES } = record

/**
 * Base class that batches the requests of one tick and tracks those awaiting results. Subclasses provide the
 * transport.
 */
export abstract class RequestBatcher {
  private messageWords: Uint32Array | undefined
  private usedWords = 0
  private lastRequestId = 0
  private messages = 0
  private loggedError = false
  private readonly callbacksById = new Map<number, ResultCallback>()

  /** Sends a connect request to the tracker. */
  connect(): Promise<TrackerResponse> {
    return this.queueRequest(CONNECT, {})
  }

  announce(announce: Announce = {}): Promise<TrackerResponse> {
    return this.queueRequest(ANNOUNCE, announce)
  }

  scrape(torrent = 0): Promise<TrackerResponse> {
    return this.queueRequest(SCRAPE, { torrent })
  }

  /** Sends a batch of `n` announces or scrapes for consecutive peers. */
  many(n: number, mix: Mix = {}): Promise<Batch> {
    const { torrents = 1, numwant = 0xffff, seeders = 0, scrape = 0, latencies = 'quantiles' } = mix
    const action = scrape > 0 ? MANY_SCRAPES : MANY_ANNOUNCES
    const want = { none: record.WANT_NONE, quantiles: record.WANT_QUANTILES, all: record.WANT_ALL }[latencies]
    const at = this.appendRecord()
    const out = this.messageWords!
    out[at] = action | (EVENTS.indexOf(mix.event ?? 'none') << 8) | (numwant << 16)
    out[at + 2] = mix.firstTorrent ?? 0
    out[at + 3] = mix.firstPeer ?? 0
    out[at + 4] = torrents
    out[at + 5] = n
    out[at + 6] = mix.spreadMilliseconds ?? 0
    out[at + 7] = Math.round(seeders * 255) | (want << 8) | (scrape << 16)
    return new Promise((fulfill) => this.callbacksById.set(out[at + 1]!, fulfill as ResultCallback))
  }

  private queueRequest(action: number, request: Announce): Promise<TrackerResponse> {
    const at = this.appendRecord()
    const out = this.messageWords!
    const { event, numwant = 0xffff } = request
    out[at] = action | (numwant << 16) | (event === undefined ? 0 : EVENTS.indexOf(event) << 8)
    out[at + 2] = request.torrent ?? 0
    out[at + 3] = request.peer ?? 0
    out[at + 4] = request.left ?? 1
    const id = this.lastRequestId
    return new Promise((fulfill) => this.callbacksById.set(id, fulfill as ResultCallback))
  }

  /** Appends a record to the current message and returns its word offset. */
  private appendRecord(): number {
    if (this.usedWords === MAX_RECORDS_PER_MESSAGE * RECORD_WORDS) this.flush()
    if (this.messageWords === undefined) {
      // Start small, because most ticks send few requests.
      this.messageWords = new Uint32Array(INITIAL_RECORDS * RECORD_WORDS)
      this.usedWords = 0
      const message = ++this.messages
      Promise.resolve().then(() => {
        if (this.messages === message && this.messageWords !== undefined) this.flush()
      })
    } else if (this.usedWords === this.messageWords.length) {
      const larger = new Uint32Array(2 * this.usedWords)
      larger.set(this.messageWords)
      this.messageWords = larger
    }
    const at = this.usedWords
    this.usedWords += RECORD_WORDS
    this.lastRequestId = (this.lastRequestId + 1) >>> 0
    this.messageWords[at + 1] = this.lastRequestId
    return at
  }

  private flush(): void {
    const bytes = this.messageWords!.buffer.slice(0, this.usedWords * 4) as ArrayBuffer
    this.messageWords = undefined
    this.usedWords = 0
    this.send(bytes)
  }

  protected abstract send(message: ArrayBuffer): void

  protected take(message: ArrayBuffer): void {
    const words = new Uint32Array(message)
    const floats = new Float32Array(message)
    const { length } = words
    const { callbacksById } = this
    let good = 0
    let bad = 0
    for (let at = 0; at < length; at += RECORD_WORDS) {
      const head = words[at]!
      const action = head & 0xff
      const id = words[at + 1]!
      const settle = callbacksById.get(id)
      callbacksById.delete(id)
      if (action >= MANY_ANNOUNCES) {
        settle?.(readBatch(words, floats, at))
        at = this.recordBatchMetrics(words, floats, at)
        continue
      }
      const status = (head >>> 8) & 0xff
      const milliseconds = floats[at + 2]!
      const anomalies = words[at + 6]!
      if (status === 0) {
        durationTrends[action]!.add(milliseconds)
        good++
      } else bad += countFailed(status)
      if (anomalies !== 0) countAnomalies(anomalies & 0xffff, anomalies >>> 16)
      settle?.({
        status: STATUSES[status]!,
        milliseconds,
        peers: head >>> 16,
        interval: words[at + 3]!,
        leechers: words[at + 4]!,
        seeders: words[at + 5]!,
        completed: words[at + 7]!,
      })
    }
    if (good + bad > 0) sentCounter.add(good + bad)
    if (good > 0) answeredCounter.add(good)
  }

  /** Records the metrics of a batch result. Returns the word offset of its last record. */
  private recordBatchMetrics(words: Uint32Array, floats: Float32Array, at: number): number {
    const trend = durationTrends[(words[at]! & 0xff) === MANY_SCRAPES ? SCRAPE : ANNOUNCE]!
    const from = at + 2 * RECORD_WORDS
    const count = words[at + 10]!
    for (let i = 0; i < count; i++) trend.add(floats[from + i]!)
    sentCounter.add(words[at + 2]! + words[at + 3]! + words[at + 4]!)
    if (words[at + 2]! > 0) answeredCounter.add(words[at + 2]!)
    if (words[at + 3]! > 0) lostCounter.add(words[at + 3]!)
    if (words[at + 4]! > 0) errorCounter.add(words[at + 4]!)
    if (words[at + 5]! > 0) heldCounter.add(words[at + 5]!)
    countAnomalies(words[at + 7]!, words[at + 6]!)
    return at + RECORD_WORDS * (1 + Math.ceil(count / RECORD_WORDS))
  }

  /** Resolves all pending requests with the status `failed`. */
  protected fail(reason: string): void {
    if (this.callbacksById.size === 0) return
    // k6 reports "context canceled" when the test ends, which is not an error.
    if (!reason.includes('context canceled')) {
      bridgeErrorCounter.add(this.callbacksById.size)
      if (!this.loggedError) console.error(`the bridge does not respond: ${reason}`)
      this.loggedError = true
    }
    const all = [...this.callbacksById.values()]
    this.callbacksById.clear()
    for (const settle of all) settle({ ...FAILED_RESULT })
  }
}

/** Maximum number of records per message. It and `INITIAL_RECORDS` must be powers of two. */
const MAX_RECORDS_PER_MESSAGE = 256
const INITIAL_RECORDS = 4
/** The result of a request that the bridge did not respond to. */
const FAILED_RESULT: TrackerResponse & Batch = {
  status: 'failed',
  milliseconds: 0,
  peers: 0,
  interval: 0,
  leechers: 0,
  seeders: 0,
  completed: 0,
  answered: 0,
  lost: 0,
  errors: 0,
  held: 0,
  violations: 0,
  retransmitted: 0,
  longestMilliseconds: 0,
}

function countAnomalies(retransmissions: number, violationCount: number): void {
  if (retransmissions > 0) retransmittedCounter.add(retransmissions)
  if (violationCount > 0) violationCounter.add(violationCount)
}

/** Counts a request that did not succeed. Returns 1 if it was sent, and 0 if it was held back. */
function countFailed(status: number): number {
  if (status === record.LOST) lostCounter.add(1)
  else if (status === record.ERROR_RESPONSE) errorCounter.add(1)
  else heldCounter.add(1)
  return status === record.HELD ? 0 : 1
}

function readBatch(words: Uint32Array, floats: Float32Array, at: number): Batch {
  return {
    status: STATUSES[(words[at]! >>> 8) & 0xff]!,
    answered: words[at + 2]!,
    lost: words[at + 3]!,
    errors: words[at + 4]!,
    held: words[at + 5]!,
    violations: words[at + 6]!,
    retransmitted: words[at + 7]!,
    peers: words[at + 8]!,
    longestMilliseconds: floats[at + 9]!,
  }
}
