// The interface between a front end and the forwarder, in shared memory. The front end asks whether its own
// shard serves a torrent. If not, it writes the request to a free entry, and later reads exactly one response
// for that entry. Entries are freed in any order, so a shard that does not respond delays no other. Nothing
// here allocates per request.

import { CHANGE_INFO_HASH_OFFSET } from '../../swarm/table/change.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { allocateWordRingBuffer, WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import { ShardRoutes } from '../ring/routes.ts'
import * as records from './records.ts'

const { MAX_RESPONSE_WORDS, REQUEST_DEADLINE, REQUEST_OPTIONS, RESPONSE_ID, SCRAPE_FLAG } = records

/** Maximum number of requests that one front end has in the forwarder. */
export const QUEUE_ENTRIES = 1 << 15
/** An entry is a request (records.ts) followed by the forwarder's state for it. */
export const ENTRY_WORDS = 36
const RESPONSE_RING_WORDS = 1 << 20

/** Index of the common word that is 1 while the forwarder sleeps. */
export const FORWARDER_SLEEPING_WORD = 0
/**
 * Index of the common word that is 1 while no shard with a lower number has a replica that serves requests.
 */
export const IS_LOWEST_LIVE_SHARD_WORD = 16
const COMMON_BYTES = 128

export type ForwardQueueBuffers = {
  /** The words that all front ends share with the forwarder. */
  readonly common: SharedArrayBuffer
  readonly entries: SharedArrayBuffer
  /** A `WordRing` with the numbers of newly written entries. */
  readonly requestRing: SharedArrayBuffer
  /** A `WordRing` with response records. */
  readonly responseRing: SharedArrayBuffer
  /** The ring whose sleep flag the front end sets before it sleeps. */
  readonly sleepFlagRing: SharedArrayBuffer
  /** The eventfd that wakes the front end, or -1 if it waits on the sleep flag. */
  readonly wakeupEventFd: number
}

/**
 * Allocates a queue for each UDP worker, and a last one for the main thread. The memory stays untouched, and
 * so takes no RAM, until there is a second shard.
 */
export function allocateForwardQueues(workers: readonly FrontEndRingBuffers[]): ForwardQueueBuffers[] {
  const common = new SharedArrayBuffer(COMMON_BYTES)
  return [...workers, null].map((worker) => {
    const responseRing = allocateWordRingBuffer(RESPONSE_RING_WORDS)
    return {
      common,
      entries: new SharedArrayBuffer(QUEUE_ENTRIES * ENTRY_WORDS * 4),
      requestRing: allocateWordRingBuffer(QUEUE_ENTRIES),
      responseRing,
      sleepFlagRing: worker?.commitResultRingBuffer ?? responseRing,
      wakeupEventFd: worker?.wakeupEventFd ?? -1,
    }
  })
}

export class ForwardQueue {
  readonly routes: ShardRoutes
  readonly responseRing: WordRing
  /** The response that `readResponse` read last. */
  readonly response = new Int32Array(MAX_RESPONSE_WORDS)
  /** Number of requests that have no response yet. */
  pendingCount = 0
  private readonly commonWords: Int32Array<SharedArrayBuffer>
  private readonly entries: Int32Array
  private readonly requestRing: WordRing
  private readonly requestTimeoutMs: number
  /** A stack of the entries that were used and are free again. */
  private readonly freedEntries = new Int32Array(QUEUE_ENTRIES)
  private freedCount = 0
  private admittedSlot = 0
  private hasUnpublishedRequests = false

  constructor(buffers: ForwardQueueBuffers, store: Store, requestTimeoutMs: number) {
    this.routes = new ShardRoutes(store)
    this.commonWords = new Int32Array(buffers.common)
    this.entries = new Int32Array(buffers.entries)
    this.requestRing = new WordRing(buffers.requestRing)
    this.responseRing = new WordRing(buffers.responseRing)
    this.requestTimeoutMs = requestTimeoutMs
  }

  /** True if this shard serves the torrent whose info_hash is at words[at]. */
  servesTorrent(words: Int32Array, at: number): boolean {
    return this.routes.servesInfoHash(words, at)
  }

  /**
   * Like `servesTorrent`, for an announce that the caller then executes. Counts it toward its slot's load.
   */
  admitLocalAnnounce(words: Int32Array, at: number): boolean {
    const { routes } = this
    if (!routes.isSharded) return true
    const slot = routes.slotOf(words, at)
    if (!routes.serves(slot)) return false
    this.admittedSlot = slot
    routes.countRequest(slot, words, at)
    return true
  }

  /** True if this shard still serves the last admitted announce. Check it after reading the swarm. */
  get servesAdmittedAnnounce(): boolean {
    return !this.routes.isSharded || this.routes.serves(this.admittedSlot)
  }

  /** True if this shard responds to the multicast requests that name no single torrent. */
  get isLowestLiveShard(): boolean {
    return this.routes.localShard === 0 || this.commonWords[IS_LOWEST_LIVE_SHARD_WORD] === 1
  }

  get freeEntryCount(): number {
    return QUEUE_ENTRIES - this.pendingCount
  }

  /**
   * Queues the announce whose change record is at words[at], and returns its entry. `options` is word 24 of
   * the request. Check `freeEntryCount` first.
   */
  queueAnnounce(words: Int32Array, at: number, options: number, arrivedMs: number): number {
    const entry = this.takeEntry(options, arrivedMs)
    const { entries } = this
    for (let i = 0, to = entry * ENTRY_WORDS; i < WORDS_PER_CHANGE_RECORD; i++)
      entries[to + i] = words[at + i]!
    return entry
  }

  /** Queues a scrape of the info_hash at words[at], and returns its entry. Check `freeEntryCount` first. */
  queueScrape(words: Int32Array, at: number, arrivedMs: number): number {
    const entry = this.takeEntry(SCRAPE_FLAG, arrivedMs)
    for (let i = 0; i < 5; i++)
      this.entries[entry * ENTRY_WORDS + CHANGE_INFO_HASH_OFFSET + i] = words[at + i]!
    return entry
  }

  private takeEntry(options: number, arrivedMs: number): number {
    const entry = this.freedCount > 0 ? this.freedEntries[--this.freedCount]! : this.pendingCount
    this.pendingCount++
    this.entries[entry * ENTRY_WORDS + REQUEST_OPTIONS] = options
    this.entries[entry * ENTRY_WORDS + REQUEST_DEADLINE] = arrivedMs + this.requestTimeoutMs
    this.requestRing.push(entry)
    this.hasUnpublishedRequests = true
    return entry
  }

  /** Makes the queued requests visible to the forwarder, and wakes it if it sleeps. */
  publish(): void {
    if (!this.hasUnpublishedRequests) return
    this.hasUnpublishedRequests = false
    this.requestRing.publishToConsumer()
    if (Atomics.compareExchange(this.commonWords, FORWARDER_SLEEPING_WORD, 1, 0) === 1)
      Atomics.notify(this.commonWords, FORWARDER_SLEEPING_WORD)
  }

  get hasUnreadResponse(): boolean {
    return this.pendingCount > 0 && this.responseRing.readableCount() > 0
  }

  /** Copies the next response to `response`, and frees and returns its entry. Returns -1 if there is none. */
  readResponse(): number {
    if (!this.hasUnreadResponse) return -1
    const { responseRing, response } = this
    const { words, indexMask, head } = responseRing
    const length = words[head & indexMask]!
    for (let i = 0; i < length; i++) response[i] = words[(head + i) & indexMask]!
    responseRing.markWordsRead(length)
    const entry = response[RESPONSE_ID]! & (QUEUE_ENTRIES - 1)
    this.freedEntries[this.freedCount++] = entry
    this.pendingCount--
    return entry
  }
}
