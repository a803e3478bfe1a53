// A FIFO ring that defers the datagrams of heavy senders, so that other clients are served first. The higher
// a sender's request count (its score), the less of the ring it may use. When the ring fills, the heaviest
// senders are therefore dropped first, and only as far as necessary.
//
// An entry holds the arrival time, the datagram's length, its address, control and route slots
// (tracker/frontend/udp/socket/slots.ts), and its payload.

import { ADDRESS_WORDS, type Inbox } from '../socket/slots.ts'

/**
 * Ring size in words, a power of two. That is 4 MiB, or about 25,000 announces. Pages are committed only when
 * they are first used.
 */
const CAPACITY_WORDS = 1 << 20
/**
 * Each doubling of a sender's recent request count reduces the backlog space that it may use by this many
 * words. At one million requests, it may use half of the backlog.
 */
const WORDS_PER_DOUBLING = CAPACITY_WORDS / 40

export class Backlog {
  /** Storage of the ring of deferred datagrams. It is allocated on first use. */
  private words = new Int32Array(0)
  private head = 0
  private usedWords = 0
  /** Number of queued datagrams. */
  count = 0

  /**
   * Queues datagram `i` of the inbox. `score` is its sender's recent request count, at least 1. Returns false
   * if the backlog is too full for a sender with that count.
   */
  push(inbox: Inbox, i: number, score: number, nowMs: number): boolean {
    if (this.usedWords > CAPACITY_WORDS - (32 - Math.clz32(score)) * WORDS_PER_DOUBLING) return false
    const { lengths, controlWords, routeWords } = inbox
    if (this.words.length === 0) this.words = new Int32Array(CAPACITY_WORDS)
    this.words[(this.head + this.usedWords++) & (CAPACITY_WORDS - 1)] = nowMs
    this.copyIn(lengths, i * 16 + 14, 1)
    this.copyIn(inbox.from, i * ADDRESS_WORDS, ADDRESS_WORDS)
    this.copyIn(inbox.control, i * controlWords, controlWords)
    this.copyIn(inbox.routes, i * routeWords, routeWords)
    this.copyIn(inbox.words, i * inbox.strideWords, (lengths[i * 16 + 14]! + 3) >> 2)
    this.count++
    return true
  }

  /**
   * Moves the oldest datagram into slot `i` of the inbox that it came from. Returns its waiting time in
   * milliseconds.
   */
  shift(inbox: Inbox, i: number, nowMs: number): number {
    const waitedMs = (nowMs - this.words[this.head++]!) | 0
    this.usedWords--
    const { lengths, controlWords, routeWords } = inbox
    this.copyOut(lengths, i * 16 + 14, 1)
    this.copyOut(inbox.from, i * ADDRESS_WORDS, ADDRESS_WORDS)
    this.copyOut(inbox.control, i * controlWords, controlWords)
    this.copyOut(inbox.routes, i * routeWords, routeWords)
    this.copyOut(inbox.words, i * inbox.strideWords, (lengths[i * 16 + 14]! + 3) >> 2)
    // Once the ring is empty, restart at its front, which is likely to be in the CPU cache.
    if (--this.count === 0) this.head = 0
    return waitedMs
  }

  private copyIn(source: Int32Array, at: number, n: number): void {
    const { words } = this
    const tail = this.head + this.usedWords
    for (let j = 0; j < n; j++) words[(tail + j) & (CAPACITY_WORDS - 1)] = source[at + j]!
    this.usedWords += n
  }

  private copyOut(target: Int32Array, at: number, n: number): void {
    const { words, head } = this
    for (let j = 0; j < n; j++) target[at + j] = words[(head + j) & (CAPACITY_WORDS - 1)]!
    this.head = (head + n) & (CAPACITY_WORDS - 1)
    this.usedWords -= n
  }
}
