// Datagrams of those who send much, set aside so that everybody else is served first: a ring of words in
// order of arrival. The more somebody sends the less of it is open to him, so where it fills, those who send
// most are dropped first, and only as many as do not fit. Refuses: to know who sends how much; to allocate.
//
// An entry: when it came, the datagram's bytes, its address slot, control slot and way (slots.ts), its words.

import { ADDRESS_WORDS, type Inbox } from './slots.ts'

/** 4 MiB, some 25,000 announces; memory is taken only as far as it was ever filled. A power of two. */
const WORDS = 1 << 20
/** Each doubling of a sender's level closes so many words to him: half of all at a level of a million. */
const OCTAVE_WORDS = WORDS / 40

export class Backlog {
  /** Made when it is first needed. */
  private words = new Int32Array(0)
  private head = 0
  private used = 0
  /** Datagrams in it. */
  count = 0

  /** Keeps datagram i of a sender with this level, at least 1; false: there is no room for such a one. */
  push(inbox: Inbox, i: number, level: number, nowMs: number): boolean {
    if (this.used > WORDS - (32 - Math.clz32(level)) * OCTAVE_WORDS) return false
    const { lengths, controlWords, wayWords } = inbox
    if (this.words.length === 0) this.words = new Int32Array(WORDS)
    this.words[(this.head + this.used++) & (WORDS - 1)] = nowMs
    this.put(lengths, i * 16 + 14, 1)
    this.put(inbox.from, i * ADDRESS_WORDS, ADDRESS_WORDS)
    this.put(inbox.control, i * controlWords, controlWords)
    this.put(inbox.ways, i * wayWords, wayWords)
    this.put(inbox.words, i * inbox.strideWords, (lengths[i * 16 + 14]! + 3) >> 2)
    this.count++
    return true
  }

  /** The oldest becomes datagram i of the inbox that it came from. Returns how long it has waited, ms. */
  shift(inbox: Inbox, i: number, nowMs: number): number {
    const waitedMs = (nowMs - this.words[this.head++]!) | 0
    this.used--
    const { lengths, controlWords, wayWords } = inbox
    this.take(lengths, i * 16 + 14, 1)
    this.take(inbox.from, i * ADDRESS_WORDS, ADDRESS_WORDS)
    this.take(inbox.control, i * controlWords, controlWords)
    this.take(inbox.ways, i * wayWords, wayWords)
    this.take(inbox.words, i * inbox.strideWords, (lengths[i * 16 + 14]! + 3) >> 2)
    // Its front is in the cache.
    if (--this.count === 0) this.head = 0
    return waitedMs
  }

  private put(source: Int32Array, at: number, n: number): void {
    const { words } = this
    const tail = this.head + this.used
    for (let j = 0; j < n; j++) words[(tail + j) & (WORDS - 1)] = source[at + j]!
    this.used += n
  }

  private take(target: Int32Array, at: number, n: number): void {
    const { words, head } = this
    for (let j = 0; j < n; j++) target[at + j] = words[(head + j) & (WORDS - 1)]!
    this.head = (head + n) & (WORDS - 1)
    this.used -= n
  }
}
