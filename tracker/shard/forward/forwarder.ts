// The forwarder takes the front ends' requests for torrents of other shards, sends them to the owners in
// batches, and gives each request exactly one response. It runs on the replica thread.
//
// Only the replica that received a request from its client ever forwards it, so there are no loops. If the
// recipient responds `moved`, the request is retried once at the owner that it names. Otherwise the request
// is parked here until its deadline and routed again at growing intervals. That covers a frozen slot, an
// election and a lost link. The target of a migration may also hold a request (executor.ts).
//
// A request names the highest log index that its shard has reported. A recipient that has not applied it yet
// responds `moved`, so responses do not go back in time when the recipient changes.

import { writeSync } from 'node:fs'
import { COMMIT_UNKNOWN, SHARD_UNAVAILABLE } from '../../announce/outcomes.ts'
import { CHANGE_INFO_HASH_OFFSET } from '../../swarm/table/change.ts'
import { WordRing } from '../../threads/ring.ts'
import {
  ENTRY_CLIENT_HASH,
  ENTRY_SHARD,
  ENTRY_WORDS,
  type ForwardQueueBuffers,
  QUEUE_ENTRIES,
} from './queue.ts'
import * as records from './records.ts'

const { REQUEST_ATTEMPT, REQUEST_DEADLINE, REQUEST_ID, REQUEST_WORDS } = records
const { RESPONSE_ATTEMPT, RESPONSE_DETAIL, RESPONSE_HEADER_WORDS, RESPONSE_ID, RESPONSE_STATUS } = records
const { RESPONSE_LENGTH, STATUS_MOVED, STATUS_MOVED_AFTER_COMMIT } = records

// The forwarder's words of an entry, after those of the front end.
/** The number of the link on which the request is in flight, or 0. */
const LINK_NUMBER = 31
/** The shard to which the request was last sent. */
const ADDRESSED_SHARD = 32
const FLAGS = 33
const FIRST_SEEN_MS = 34
const RETRY_AT_MS = 35

const FOLLOWED_MOVED_FLAG = 1
const MAY_HAVE_BEEN_APPLIED_FLAG = 2

const MIN_PARK_MS = 2
const MAX_PARK_MS = 100
/**
 * How long a reported log index is required. It is longer than a lease, after which every serving replica has
 * applied it. The limit lets a shard serve again whose log was replaced by a shorter one.
 */
const MIN_INDEX_LIFETIME_MS = 5000
const MAX_BATCH_REQUESTS = 1024
/** A larger batch counts as several when the caller decides how long to pause. */
const SMALL_BATCH_REQUESTS = 128
const EVENTFD_INCREMENT = new Uint8Array(new BigUint64Array([1n]).buffer)

/** A replica that takes batches of requests. */
export type Recipient = {
  /** Identifies the connection. It is not 0. */
  readonly linkNumber: number
  /** The recipient's monotonic clock minus this replica's, in milliseconds. */
  readonly clockOffsetMs: number
  /** Sends words[0..count), which are valid only during the call. */
  readonly send: (words: Int32Array, count: number) => void
}

export type ForwarderOptions = {
  readonly queues: readonly ForwardQueueBuffers[]
  readonly routes: {
    slotOf(words: Int32Array, at: number): number
    ownerOf(slot: number): number
  }
  /**
   * Returns the replicas of a shard among which its clients are divided. It is empty if none serves requests.
   */
  readonly recipientsOf: (shard: number, nowMs: number) => readonly Recipient[]
}

class FrontEndQueue {
  readonly entries: Int32Array
  readonly requestRing: WordRing
  readonly responseRing: WordRing
  readonly sleepFlagRing: WordRing
  readonly wakeupEventFd: number
  /** One more than the highest entry that was ever used. */
  usedEntryCount = 0
  hasUnpublishedResponses = false

  constructor(buffers: ForwardQueueBuffers) {
    this.entries = new Int32Array(buffers.entries)
    this.requestRing = new WordRing(buffers.requestRing)
    this.responseRing = new WordRing(buffers.responseRing)
    this.sleepFlagRing = new WordRing(buffers.sleepFlagRing)
    this.wakeupEventFd = buffers.wakeupEventFd
  }
}

function entryOffsetOf(id: number): number {
  return (id & (QUEUE_ENTRIES - 1)) * ENTRY_WORDS
}

/**
 * A request's ID is its front end's index times QUEUE_ENTRIES, plus its entry. The caller supplies the time.
 */
export class Forwarder {
  /** Number of requests that have no response yet. */
  pendingCount = 0
  private readonly options: ForwarderOptions
  private readonly queues: readonly FrontEndQueue[]
  /** The IDs of the requests to send with the next batch. */
  private readonly unsentIdsByShard = new Map<number, number[]>()
  private parkedIds: number[] = []
  private readonly highestIndexByShard = new Map<number, { index: number; reportedAtMs: number }>()
  private readonly batch = new Int32Array(MAX_BATCH_REQUESTS * REQUEST_WORDS)
  private readonly failure = new Int32Array(RESPONSE_HEADER_WORDS)

  constructor(options: ForwarderOptions) {
    this.options = options
    this.queues = options.queues.map((buffers) => new FrontEndQueue(buffers))
  }

  get hasNewRequests(): boolean {
    return this.queues.some(({ requestRing }) => requestRing.readableCount() > 0)
  }

  get hasParkedRequests(): boolean {
    return this.parkedIds.length > 0
  }

  /** Sends the new requests and the parked ones that are due. Returns the cost of that, in small batches. */
  forward(nowMs: number): number {
    this.routeParkedRequests(nowMs)
    for (let i = 0; i < this.queues.length; i++) this.routeNewRequests(i, nowMs)
    const batchCount = this.sendBatches(nowMs)
    this.publishResponses()
    return batchCount
  }

  private routeNewRequests(queueIndex: number, nowMs: number): void {
    const queue = this.queues[queueIndex]!
    const { requestRing, entries } = queue
    const count = requestRing.readableCount()
    if (count === 0) return
    for (let i = 0; i < count; i++) {
      const entry = requestRing.words[(requestRing.head + i) & requestRing.indexMask]!
      const id = queueIndex * QUEUE_ENTRIES + entry
      const at = entry * ENTRY_WORDS
      if (entry >= queue.usedEntryCount) queue.usedEntryCount = entry + 1
      entries[at + REQUEST_ID] = id
      entries[at + FLAGS] = 0
      entries[at + FIRST_SEEN_MS] = nowMs
      this.pendingCount++
      this.addToNextBatch(entries[at + ENTRY_SHARD]!, id)
    }
    requestRing.markWordsRead(count)
  }

  private routeParkedRequests(nowMs: number): void {
    const { parkedIds } = this
    let stillParked = 0
    for (const id of parkedIds) {
      const { entries } = this.queueOf(id)
      const at = entryOffsetOf(id)
      if (((entries[at + RETRY_AT_MS]! - nowMs) | 0) > 0) parkedIds[stillParked++] = id
      else this.addToNextBatch(this.ownerOf(entries, at), id)
    }
    parkedIds.length = stillParked
  }

  private sendBatches(nowMs: number): number {
    let batchCount = 0
    for (const [shard, ids] of this.unsentIdsByShard) {
      this.unsentIdsByShard.delete(shard)
      const recipients = this.options.recipientsOf(shard, nowMs)
      if (recipients.length > 0)
        batchCount += Math.max(recipients.length, Math.ceil(ids.length / SMALL_BATCH_REQUESTS))
      if (recipients.length <= 1)
        this.sendTo(recipients[0] ?? null, shard, ids, this.minIndexOf(shard, nowMs), nowMs)
      else {
        // These recipients would constantly wait for each other's index. Each client keeps to one instead.
        const recipientOf = (id: number): Recipient =>
          recipients[this.queueOf(id).entries[entryOffsetOf(id) + ENTRY_CLIENT_HASH]! % recipients.length]!
        for (const [recipient, part] of Map.groupBy(ids, recipientOf))
          this.sendTo(recipient, shard, part, 0, nowMs)
      }
    }
    return batchCount
  }

  private minIndexOf(shard: number, nowMs: number): number {
    const highest = this.highestIndexByShard.get(shard)
    return highest !== undefined && nowMs - highest.reportedAtMs < MIN_INDEX_LIFETIME_MS ? highest.index : 0
  }

  private recordAppliedIndex(shard: number, index: number, nowMs: number): void {
    const minIndex = this.minIndexOf(shard, nowMs)
    if (minIndex === 0 || ((index - minIndex) | 0) > 0)
      this.highestIndexByShard.set(shard, { index, reportedAtMs: nowMs })
  }

  private sendTo(
    recipient: Recipient | null,
    shard: number,
    ids: readonly number[],
    minIndex: number,
    nowMs: number,
  ): void {
    const { batch } = this
    let words = 0
    for (let n = 0; n < ids.length; n++) {
      const id = ids[n]!
      const { entries } = this.queueOf(id)
      const at = entryOffsetOf(id)
      const mayHaveBeenApplied = (entries[at + FLAGS]! & MAY_HAVE_BEEN_APPLIED_FLAG) !== 0
      if (isPastDeadline(entries, at, nowMs))
        this.fail(id, mayHaveBeenApplied ? COMMIT_UNKNOWN : SHARD_UNAVAILABLE)
      else if (recipient === null) this.park(id, nowMs)
      else {
        entries[at + REQUEST_ATTEMPT]!++
        entries[at + LINK_NUMBER] = recipient.linkNumber
        entries[at + ADDRESSED_SHARD] = shard
        for (let i = 0; i < REQUEST_WORDS; i++) batch[words + i] = entries[at + i]!
        batch[words + REQUEST_DEADLINE]! += recipient.clockOffsetMs
        batch[words + records.REQUEST_MIN_INDEX] = minIndex
        words += REQUEST_WORDS
      }
      if (words === 0 || (words < batch.length && n < ids.length - 1)) continue
      recipient!.send(batch, words)
      words = 0
    }
  }

  /**
   * Handles the response records in words[from..end). Requests that they redirect are sent by the next
   * `forward`. Returns true if there are any.
   */
  receiveResponses(words: Int32Array, from: number, end: number, nowMs: number): boolean {
    let hasRedirects = false
    for (let at = from; at + RESPONSE_HEADER_WORDS <= end; at += words[at + RESPONSE_LENGTH]!) {
      const length = words[at + RESPONSE_LENGTH]!
      if (length < RESPONSE_HEADER_WORDS || length > records.MAX_RESPONSE_WORDS || at + length > end) break
      const counts = words[at + records.RESPONSE_PEER_COUNTS]!
      if (RESPONSE_HEADER_WORDS + records.peerWordCount(counts & 0xffff, counts >>> 16) > length) break
      const id = words[at + RESPONSE_ID]!
      if (id < 0 || id >= this.queues.length * QUEUE_ENTRIES) break
      const { entries } = this.queueOf(id)
      const entry = entryOffsetOf(id)
      // A response that comes after the deadline must not be taken for that of the entry's next request.
      const isAwaited =
        entries[entry + LINK_NUMBER] !== 0 &&
        entries[entry + REQUEST_ATTEMPT] === words[at + RESPONSE_ATTEMPT]
      if (!isAwaited) continue
      this.recordAppliedIndex(
        entries[entry + ADDRESSED_SHARD]!,
        words[at + records.RESPONSE_APPLIED_INDEX]!,
        nowMs,
      )
      const status = words[at + RESPONSE_STATUS]!
      if (status === STATUS_MOVED_AFTER_COMMIT) entries[entry + FLAGS]! |= MAY_HAVE_BEEN_APPLIED_FLAG
      if (status === STATUS_MOVED || status === STATUS_MOVED_AFTER_COMMIT) {
        this.redirect(id, words[at + RESPONSE_DETAIL]!, nowMs)
        hasRedirects = true
      } else this.respond(id, words, at)
    }
    this.publishResponses()
    return hasRedirects
  }

  private redirect(id: number, owner: number, nowMs: number): void {
    const { entries } = this.queueOf(id)
    const at = entryOffsetOf(id)
    entries[at + LINK_NUMBER] = 0
    if (owner === entries[at + ADDRESSED_SHARD] || (entries[at + FLAGS]! & FOLLOWED_MOVED_FLAG) !== 0)
      return void this.park(id, nowMs)
    entries[at + FLAGS]! |= FOLLOWED_MOVED_FLAG
    this.addToNextBatch(owner, id)
  }

  private park(id: number, nowMs: number): void {
    const { entries } = this.queueOf(id)
    const at = entryOffsetOf(id)
    const waitedMs = (nowMs - entries[at + FIRST_SEEN_MS]!) | 0
    entries[at + LINK_NUMBER] = 0
    entries[at + FLAGS]! &= ~FOLLOWED_MOVED_FLAG
    entries[at + RETRY_AT_MS] = nowMs + Math.min(MAX_PARK_MS, Math.max(MIN_PARK_MS, waitedMs / 8))
    this.parkedIds.push(id)
  }

  /**
   * Fails the requests in flight whose deadline has passed. Those on the link `lostLinkNumber` are parked,
   * because repeating an announce does no harm.
   */
  checkRequestsInFlight(nowMs: number, lostLinkNumber = 0): void {
    for (const { entries, usedEntryCount } of this.queues)
      for (let at = 0; at < usedEntryCount * ENTRY_WORDS; at += ENTRY_WORDS) {
        if (entries[at + LINK_NUMBER] === 0) continue
        if (isPastDeadline(entries, at, nowMs)) this.fail(entries[at + REQUEST_ID]!, COMMIT_UNKNOWN)
        else if (entries[at + LINK_NUMBER] === lostLinkNumber) {
          entries[at + FLAGS]! |= MAY_HAVE_BEEN_APPLIED_FLAG
          this.park(entries[at + REQUEST_ID]!, nowMs)
        }
      }
    this.publishResponses()
  }

  private fail(id: number, status: number): void {
    const { failure } = this
    failure[RESPONSE_LENGTH] = RESPONSE_HEADER_WORDS
    failure[RESPONSE_ID] = id
    failure[RESPONSE_STATUS] = status
    this.respond(id, failure, 0)
  }

  private respond(id: number, words: Int32Array, at: number): void {
    const queue = this.queueOf(id)
    const { responseRing, entries } = queue
    const length = words[at + RESPONSE_LENGTH]!
    // The ring always keeps room for one header per entry, because only a response frees an entry.
    const neededWords = length + QUEUE_ENTRIES * RESPONSE_HEADER_WORDS
    if (length > RESPONSE_HEADER_WORDS && responseRing.freeWordCount(neededWords) < neededWords)
      return void this.fail(id, COMMIT_UNKNOWN)
    responseRing.pushAll(words, at, length)
    queue.hasUnpublishedResponses = true
    entries[entryOffsetOf(id) + LINK_NUMBER] = 0
    this.pendingCount--
  }

  private publishResponses(): void {
    for (const queue of this.queues) {
      if (!queue.hasUnpublishedResponses) continue
      queue.hasUnpublishedResponses = false
      queue.responseRing.publishToConsumer()
      if (!queue.sleepFlagRing.clearSleepFlag()) continue
      if (queue.wakeupEventFd >= 0) writeSync(queue.wakeupEventFd, EVENTFD_INCREMENT)
      else queue.sleepFlagRing.wakeConsumer()
    }
  }

  private queueOf(id: number): FrontEndQueue {
    return this.queues[(id / QUEUE_ENTRIES) | 0]!
  }

  private ownerOf(entries: Int32Array, at: number): number {
    const { routes } = this.options
    return routes.ownerOf(routes.slotOf(entries, at + CHANGE_INFO_HASH_OFFSET))
  }

  private addToNextBatch(shard: number, id: number): void {
    const ids = this.unsentIdsByShard.get(shard)
    if (ids === undefined) this.unsentIdsByShard.set(shard, [id])
    else ids.push(id)
  }
}

function isPastDeadline(words: Int32Array, at: number, nowMs: number): boolean {
  return ((words[at + REQUEST_DEADLINE]! - nowMs) | 0) < 0
}
