// A FIFO ring that defers the datagrams of heavy senders, so that other clients are served first. The higher
// a sender's request count (its score), the less of the ring it may use. When the ring fills, the heaviest
// senders are therefore dropped first, and only as far as necessary.
//
// An entry holds the arrival time, the datagram's length, its address, control and route slots
// (tracker/frontend/udp/socket/slots.ts), and its payload.

import { SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { int32 } from '../../../swarm/records/fields.ts'
import { defineRecord } from '../../../swarm/records/record.ts'
import { type Inbox, lengthIndexOf } from '../socket/slots.ts'

/**
 * Size of the ring of deferred datagrams in 32-bit words, a power of two. That is 4 MiB, or about 25,000
 * announces. The OS allocates its pages only when they are first used.
 */
const BACKLOG_CAPACITY_WORDS = 1 << 20
/**
 * Each doubling of a sender's recent request count reduces the backlog space that it may use by this many
 * words. At one million requests, it may use half of the backlog.
 */
const QUOTA_WORDS_CUT_PER_RATE_DOUBLING = BACKLOG_CAPACITY_WORDS / 40
/** Log2 of the number of senders whose newest deferred datagram is remembered. */
const LOG2_SENDER_SLOTS = 14
/** A sender's key, and the backlog's `pushCount` after the sender's newest datagram was queued. */
const SENDER_SLOT = defineRecord({ senderKey: int32, pushCount: int32 })
const { senderKey: SENDER_KEY, pushCount: PUSH_COUNT } = SENDER_SLOT.offsets

/** Returns the word offset of a sender's slot in `newestBySender`. */
function senderSlotOf(senderKey: number): number {
  return (Math.imul(senderKey, 0x9e3779b1) >>> (32 - LOG2_SENDER_SLOTS)) * SENDER_SLOT.wordCount
}

export class HeavySenderBacklog {
  private readonly newestBySender = new Int32Array(SENDER_SLOT.wordCount << LOG2_SENDER_SLOTS)
  /** Number of datagrams ever queued (mod 2^32). */
  private pushCount = 0
  /** Storage of the ring of deferred datagrams. It is allocated on first use. */
  private ringStorage = new Int32Array(0)
  private oldestWordOffset = 0
  private usedWords = 0
  /** Number of queued datagrams. */
  datagramCount = 0

  /**
   * Queues datagram `i` of the inbox. Its sender's `recentRequestCount` is at least 1. Returns false
   * if the backlog is too full for a sender with that count.
   */
  tryPush(inbox: Inbox, i: number, recentRequestCount: number, nowMs: number): boolean {
    if (
      this.usedWords >
      BACKLOG_CAPACITY_WORDS - (32 - Math.clz32(recentRequestCount)) * QUOTA_WORDS_CUT_PER_RATE_DOUBLING
    )
      return false
    const { pktinfoWords, proxyRouteWords } = inbox
    if (this.ringStorage.length === 0) this.ringStorage = new Int32Array(BACKLOG_CAPACITY_WORDS)
    this.ringStorage[(this.oldestWordOffset + this.usedWords++) & (BACKLOG_CAPACITY_WORDS - 1)] = nowMs
    this.appendWords(inbox.headers, lengthIndexOf(i), 1)
    this.appendWords(inbox.senders, i * SOCKADDR_WORDS, SOCKADDR_WORDS)
    this.appendWords(inbox.pktinfo, i * pktinfoWords, pktinfoWords)
    this.appendWords(inbox.proxyRoutes, i * proxyRouteWords, proxyRouteWords)
    this.appendWords(inbox.words, i * inbox.strideWords, (inbox.lengthOf(i) + 3) >> 2)
    this.datagramCount++
    this.pushCount = (this.pushCount + 1) | 0
    return true
  }

  /** Records the sender of the datagram that was just queued. It replaces another sender in the same slot. */
  noteSenderOfNewest(senderKey: number): void {
    const at = senderSlotOf(senderKey)
    this.newestBySender[at + SENDER_KEY] = senderKey
    this.newestBySender[at + PUSH_COUNT] = this.pushCount
  }

  /** True if a datagram of this sender is known to be queued. */
  hasDatagramFrom(senderKey: number): boolean {
    const at = senderSlotOf(senderKey)
    return (
      this.newestBySender[at + SENDER_KEY] === senderKey &&
      (this.pushCount - this.newestBySender[at + PUSH_COUNT]!) >>> 0 < this.datagramCount
    )
  }

  /**
   * Moves the oldest datagram into slot `i` of the inbox that it came from. Returns its waiting time in
   * milliseconds.
   */
  moveOldestToInbox(inbox: Inbox, i: number, nowMs: number): number {
    const waitedMs = (nowMs - this.ringStorage[this.oldestWordOffset++]!) | 0
    this.usedWords--
    const { pktinfoWords, proxyRouteWords } = inbox
    this.takeOldestWords(inbox.headers, lengthIndexOf(i), 1)
    this.takeOldestWords(inbox.senders, i * SOCKADDR_WORDS, SOCKADDR_WORDS)
    this.takeOldestWords(inbox.pktinfo, i * pktinfoWords, pktinfoWords)
    this.takeOldestWords(inbox.proxyRoutes, i * proxyRouteWords, proxyRouteWords)
    this.takeOldestWords(inbox.words, i * inbox.strideWords, (inbox.lengthOf(i) + 3) >> 2)
    // Once the ring is empty, restart at its front, which is likely to be in the CPU cache.
    if (--this.datagramCount === 0) this.oldestWordOffset = 0
    return waitedMs
  }

  private appendWords(source: Int32Array, at: number, n: number): void {
    const { ringStorage } = this
    const tail = this.oldestWordOffset + this.usedWords
    for (let j = 0; j < n; j++) ringStorage[(tail + j) & (BACKLOG_CAPACITY_WORDS - 1)] = source[at + j]!
    this.usedWords += n
  }

  private takeOldestWords(target: Int32Array, at: number, n: number): void {
    const { ringStorage, oldestWordOffset } = this
    for (let j = 0; j < n; j++)
      target[at + j] = ringStorage[(oldestWordOffset + j) & (BACKLOG_CAPACITY_WORDS - 1)]!
    this.oldestWordOffset = (oldestWordOffset + n) & (BACKLOG_CAPACITY_WORDS - 1)
    this.usedWords -= n
  }
}
