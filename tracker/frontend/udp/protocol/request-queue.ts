// Bounded FIFO queue of raw requests that arrived while the replica could not serve them: no leader, no
// lease, or still starting. A client that gets no response retries only after 5 to 65 seconds, so queueing
// here hides a leader change from it. Connects are queued only until the connection ID key is known. Callers
// drop requests that have waited too long.

import { SOCKADDR_WORDS } from '@skep/native/sockaddr.ts'
import { copyDatagram, Inbox } from '../socket/slots.ts'
import { ACTION_ANNOUNCE, ACTION_SCRAPE, looksLikeConnect, REQUEST } from './constants.ts'

export class RequestQueue {
  readonly queuedDatagrams: Inbox
  private readonly arrivedMs: Float64Array
  private oldestSlot = 0
  count = 0

  /**
   * `slots` is the maximum number of queued requests. The size of the proxy routing data per datagram must be
   * the same as in the inbox that the requests come from.
   */
  constructor(family: 4 | 6, slots: number, proxyRouteWords = 0) {
    this.queuedDatagrams = new Inbox(family, slots, undefined, { proxyRouteWords })
    this.arrivedMs = new Float64Array(slots)
  }

  /** Queues a copy of datagram `i` of `source`. Returns false if the queue is full. */
  push(source: Inbox, i: number, arrivedMs: number): boolean {
    const { slotCount } = this.queuedDatagrams
    if (this.count === slotCount) return false
    const slot = (this.oldestSlot + this.count) % slotCount
    copyDatagram(source, i, this.queuedDatagrams, slot)
    this.arrivedMs[slot] = arrivedMs
    this.count++
    return true
  }

  /** Returns the inbox slot of the n-th oldest queued request, counting from 0. */
  slotOfNthOldest(n: number): number {
    return (this.oldestSlot + n) % this.queuedDatagrams.slotCount
  }

  /** Arrival time of the oldest request, or Infinity if the queue is empty. */
  get oldestArrivalMs(): number {
    return this.count === 0 ? Infinity : this.arrivedMs[this.oldestSlot]!
  }

  /**
   * Removes the `n` oldest requests, which must be contiguous, except those whose slots are in
   * retained[0..count), in order of arrival. Those stay at the front of the queue in the same order.
   */
  removeOldestExcept(n: number, retained: ArrayLike<number>, count: number): void {
    let to = n
    for (let k = count - 1; k >= 0; k--) {
      const [from, slot] = [retained[k]!, this.slotOfNthOldest(--to)]
      if (from === slot) continue
      copyDatagram(this.queuedDatagrams, from, this.queuedDatagrams, slot)
      this.arrivedMs[slot] = this.arrivedMs[from]!
    }
    this.removeOldest(to)
  }

  /** Removes the requests for which `shouldRemove` returns true. The others keep their order. */
  removeWhere(shouldRemove: (slot: number) => boolean): void {
    let retained = 0
    for (let n = 0; n < this.count; n++) {
      const [from, to] = [this.slotOfNthOldest(n), this.slotOfNthOldest(retained)]
      if (shouldRemove(from)) continue
      retained++
      if (from === to) continue
      copyDatagram(this.queuedDatagrams, from, this.queuedDatagrams, to)
      this.arrivedMs[to] = this.arrivedMs[from]!
    }
    this.count = retained
  }

  /** Marks all queued datagrams from the sender of datagram `i` of `source`, so that they are skipped. */
  discardFromSender(source: Inbox, i: number): void {
    const { senders } = this.queuedDatagrams
    const at = i * SOCKADDR_WORDS
    for (let n = 0; n < this.count; n++) {
      const slot = this.slotOfNthOldest(n)
      let same = true
      for (let w = 0; w < SOCKADDR_WORDS; w++)
        same &&= senders[slot * SOCKADDR_WORDS + w] === source.senders[at + w]
      if (same) this.queuedDatagrams.setLength(slot, -1)
    }
  }

  /** Removes the `n` oldest requests. */
  removeOldest(n: number): void {
    this.oldestSlot = (this.oldestSlot + n) % this.queuedDatagrams.slotCount
    this.count -= n
  }
}

/**
 * True if datagram `i` looks like a request: it is long enough and is an announce, a scrape or a connect with
 * the right protocol_id. The connection ID is checked later.
 */
export function looksLikeRequest(inbox: Inbox, i: number): boolean {
  const action = inbox.words[i * inbox.strideWords + REQUEST.action]!
  if (inbox.lengthOf(i) < 16) return false
  return action === ACTION_ANNOUNCE || action === ACTION_SCRAPE || looksLikeConnect(inbox, i)
}
