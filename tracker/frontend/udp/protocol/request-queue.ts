// Bounded FIFO queue of raw requests that arrived while the replica could not serve them: no leader, no
// lease, or still starting. A client that gets no response retries only after 5 to 65 seconds, so queueing
// here hides a leader change from it. Connects are queued only until the connection ID key is known. Callers
// drop requests that have waited too long.

import { ADDRESS_WORDS, copyDatagram, Inbox } from '../socket/slots.ts'
import { ANNOUNCE, looksLikeConnect, SCRAPE } from './constants.ts'

export class RequestQueue {
  readonly inbox: Inbox
  private readonly arrivedMs: Float64Array
  private head = 0
  count = 0

  /** `slots` is the capacity. `routeWords` must match the inbox that the datagrams come from. */
  constructor(family: 4 | 6, slots: number, routeWords = 0) {
    this.inbox = new Inbox(family, slots, undefined, { routeWords })
    this.arrivedMs = new Float64Array(slots)
  }

  /** Queues a copy of datagram `i` of `source`. Returns false if the queue is full. */
  push(source: Inbox, i: number, nowMs: number): boolean {
    const { slots } = this.inbox
    if (this.count === slots) return false
    const slot = (this.head + this.count) % slots
    copyDatagram(source, i, this.inbox, slot)
    this.arrivedMs[slot] = nowMs
    this.count++
    return true
  }

  /** Returns the inbox slot of the n-th oldest queued request, counting from 0. */
  slot(n: number): number {
    return (this.head + n) % this.inbox.slots
  }

  /** Arrival time of the oldest request, or Infinity if the queue is empty. */
  get oldestMs(): number {
    return this.count === 0 ? Infinity : this.arrivedMs[this.head]!
  }

  /**
   * Removes the `n` oldest requests, which must be contiguous, except those whose slots are in
   * retained[0..count), in order of arrival. Those stay at the front of the queue in the same order.
   */
  shiftExcept(n: number, retained: ArrayLike<number>, count: number): void {
    let to = n
    for (let k = count - 1; k >= 0; k--) {
      const [from, slot] = [retained[k]!, this.slot(--to)]
      if (from === slot) continue
      copyDatagram(this.inbox, from, this.inbox, slot)
      this.arrivedMs[slot] = this.arrivedMs[from]!
    }
    this.shift(to)
  }

  /** Removes the requests for which `shouldRemove` returns true. The others keep their order. */
  removeWhere(shouldRemove: (slot: number) => boolean): void {
    let retained = 0
    for (let n = 0; n < this.count; n++) {
      const [from, to] = [this.slot(n), this.slot(retained)]
      if (shouldRemove(from)) continue
      retained++
      if (from === to) continue
      copyDatagram(this.inbox, from, this.inbox, to)
      this.arrivedMs[to] = this.arrivedMs[from]!
    }
    this.count = retained
  }

  /** Marks all queued datagrams from the sender of datagram `i` of `source`, so that they are skipped. */
  discardFromSender(source: Inbox, i: number): void {
    const { from, lengths } = this.inbox
    const at = i * ADDRESS_WORDS
    for (let n = 0; n < this.count; n++) {
      const slot = this.slot(n)
      let same = true
      for (let w = 0; w < ADDRESS_WORDS; w++) same &&= from[slot * ADDRESS_WORDS + w] === source.from[at + w]
      if (same) lengths[slot * 16 + 14] = -1
    }
  }

  /** Removes the `n` oldest requests. */
  shift(n: number): void {
    this.head = (this.head + n) % this.inbox.slots
    this.count -= n
  }
}

/**
 * True if datagram `i` looks like a request: it is long enough and is an announce, a scrape or a connect with
 * the right protocol_id. The connection ID is checked later.
 */
export function looksLikeRequest(inbox: Inbox, i: number): boolean {
  const action = inbox.words[i * inbox.strideWords + 2]!
  if (inbox.lengths[i * 16 + 14]! < 16) return false
  return action === ANNOUNCE || action === SCRAPE || looksLikeConnect(inbox, i)
}
