// The interface between a front end and the forwarder, in shared memory. The front end asks whether its own
// shard serves a torrent. If not, it writes the request to a free entry, and later reads exactly one response
// for that entry. Entries are freed in any order, so a shard that does not respond delays no other. Nothing
// here allocates per request.
//
// Each shard has an equal share of the entries, so that one without a quorum cannot take them all. Within
// that share, a client may hold three times as many entries as are still free (dynamic thresholds: Choudhury
// and Hahne, 1998). One client therefore gets at most three quarters, and a new client nearly always finds
// room.

import { MAX_SHARDS } from '../../swarm/slots/ring/ring.ts'
import type { ShardRoutes } from '../../swarm/slots/ring/routes.ts'
import * as change from '../../swarm/table/change.ts'
import { mixWordIntoHash } from '../../swarm/table/hashing.ts'
import type { FrontEndRingBuffers } from '../../threads/producer.ts'
import { allocateWordRingBuffer, WORDS_PER_CHANGE_RECORD, WordRing } from '../../threads/ring.ts'
import * as records from './records.ts'

const { CHANGE_ADDRESS_OFFSET, CHANGE_INFO_HASH_OFFSET, IPV6_FLAG } = change
const { MAX_RESPONSE_WORDS, REQUEST_DEADLINE, REQUEST_FLAGS, RESPONSE_ID, SCRAPE_FLAG } = records

/** Maximum number of requests that one front end has in the forwarder. */
export const QUEUE_ENTRIES = 1 << 15
/** An entry is a request (records.ts) followed by the two words below and the forwarder's state for it. */
export const ENTRY_WORDS = 36
/** The shard that owned the torrent when the request was queued. The request uses that shard's share. */
export const ENTRY_SHARD = 29
/** A 16-bit hash of the client's IPv4 address or IPv6 /64. */
export const ENTRY_CLIENT_HASH = 30
const CLIENT_HASH_MASK = 0xffff
const MAX_CLIENT_ENTRIES_PER_FREE_ENTRY = 3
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

/** The sender of a scrape. */
export type ScrapeClient = {
  /** The address in network byte order. IPv4 uses only the first word. Null if the address is unknown. */
  readonly address: { readonly v6: boolean; readonly words: ArrayLike<number> } | null
  /** The number of the passkey or client key that the front end has accepted, or 0. */
  readonly credentialNumber: number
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
  private readonly pendingCountsByShard = new Int32Array(MAX_SHARDS)
  /** Pending requests by the hash of client and shard. Clients with the same hash have one share. */
  private readonly pendingCountsByClient = new Uint16Array(CLIENT_HASH_MASK + 1)
  private readonly clientHashSeed: number
  private readonly scrapeRecord = new Int32Array(WORDS_PER_CHANGE_RECORD)
  private entriesPerShard = 0
  private entriesPerShardVersion = -1
  private hasUnpublishedRequests = false

  constructor(buffers: ForwardQueueBuffers, routes: ShardRoutes, requestTimeoutMs: number, seed: number) {
    this.routes = routes
    this.clientHashSeed = seed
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

  /** True if this shard responds to the multicast requests that name no single torrent. */
  get isLowestLiveShard(): boolean {
    return this.routes.localShard === 0 || this.commonWords[IS_LOWEST_LIVE_SHARD_WORD] === 1
  }

  /**
   * Queues the announce whose change record is at words[at]. `flags` is word 24 of the request. Returns its
   * entry, or -1 if the shard or the client has used up its share.
   */
  tryQueueAnnounce(words: Int32Array, at: number, flags: number, arrivedMs: number): number {
    const { routes, entries } = this
    const shard = routes.ownerOf(routes.slotOf(words, at + CHANGE_INFO_HASH_OFFSET))
    const clientHash = this.clientHashOf(words, at)
    if (!this.tryUseShare(shard, clientHash, (flags & SCRAPE_FLAG) !== 0)) return -1
    const entry = this.freedCount > 0 ? this.freedEntries[--this.freedCount]! : this.pendingCount
    const to = entry * ENTRY_WORDS
    this.pendingCount++
    for (let i = 0; i < WORDS_PER_CHANGE_RECORD; i++) entries[to + i] = words[at + i]!
    entries[to + REQUEST_FLAGS] = flags
    entries[to + REQUEST_DEADLINE] = arrivedMs + this.requestTimeoutMs
    entries[to + ENTRY_SHARD] = shard
    entries[to + ENTRY_CLIENT_HASH] = clientHash
    this.requestRing.push(entry)
    this.hasUnpublishedRequests = true
    return entry
  }

  /** Queues a scrape of the info_hash at words[at]. Returns like `tryQueueAnnounce`. */
  tryQueueScrape(words: Int32Array, at: number, client: ScrapeClient, arrivedMs: number): number {
    const { scrapeRecord: record } = this
    const { address, credentialNumber } = client
    record[change.CHANGE.offsets.word0] =
      (address?.v6 ? IPV6_FLAG : 0) | (credentialNumber === 0 ? 0 : change.HAS_PASSKEY_FLAG)
    for (let i = 0; i < 2; i++) record[CHANGE_ADDRESS_OFFSET + i] = address?.words[i] ?? 0
    for (let i = 0; i < 5; i++) record[CHANGE_INFO_HASH_OFFSET + i] = words[at + i]!
    record[change.CHANGE_PASSKEY_OFFSET] = credentialNumber
    return this.tryQueueAnnounce(record, 0, SCRAPE_FLAG, arrivedMs)
  }

  private clientHashOf(words: Int32Array, at: number): number {
    const hash = mixWordIntoHash(this.clientHashSeed, words[at + CHANGE_ADDRESS_OFFSET]!)
    const secondWord = (words[at]! & IPV6_FLAG) === 0 ? 0 : words[at + CHANGE_ADDRESS_OFFSET + 1]!
    return mixWordIntoHash(hash, secondWord) & CLIENT_HASH_MASK
  }

  private tryUseShare(shard: number, clientHash: number, isScrape: boolean): boolean {
    const { routes, pendingCountsByShard, pendingCountsByClient } = this
    const { version } = routes
    if (version !== this.entriesPerShardVersion) {
      this.entriesPerShardVersion = version
      this.entriesPerShard = Math.floor(QUEUE_ENTRIES / Math.max(2, routes.shards().length))
    }
    // A scrape takes one entry per torrent, so scrapes may use only half of the share.
    const free = (isScrape ? this.entriesPerShard >> 1 : this.entriesPerShard) - pendingCountsByShard[shard]!
    const isOverShare = pendingCountsByClient[clientHash ^ shard]! >= free * MAX_CLIENT_ENTRIES_PER_FREE_ENTRY
    if (isOverShare || this.pendingCount === QUEUE_ENTRIES) return false
    pendingCountsByShard[shard]!++
    pendingCountsByClient[clientHash ^ shard]!++
    return true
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
    const shard = this.entries[entry * ENTRY_WORDS + ENTRY_SHARD]!
    this.pendingCountsByShard[shard]!--
    this.pendingCountsByClient[this.entries[entry * ENTRY_WORDS + ENTRY_CLIENT_HASH]! ^ shard]!--
    this.freedEntries[this.freedCount++] = entry
    this.pendingCount--
    return entry
  }
}
