// Schedules TLS handshakes. One handshake costs as much as many announces, so only a few start per event loop
// iteration, round-robin by address. The connection limits bound the queues.

import type { AddressQuota } from './common/scheduling.ts'

/** Maximum number of handshakes started per iteration, over all addresses. They take about 5 ms together. */
const MAX_HANDSHAKES_PER_ITERATION = 4

export class TlsHandshakeQueue {
  private readonly waiting = new Map<AddressQuota, (() => void)[]>()
  private startedThisIteration = 0

  /** Calls `start` now or in a later iteration. */
  schedule(source: AddressQuota, start: () => void): void {
    const queue = this.waiting.get(source)
    if (queue !== undefined) queue.push(start)
    else if (this.startedThisIteration === MAX_HANDSHAKES_PER_ITERATION || this.waiting.size > 0)
      this.waiting.set(source, [start])
    else {
      this.startedThisIteration++
      start()
    }
  }

  /** Starts a new iteration. Returns true if handshakes are still waiting. */
  nextIteration(): boolean {
    this.startedThisIteration = 0
    for (const [source, queue] of this.waiting) {
      if (this.startedThisIteration === MAX_HANDSHAKES_PER_ITERATION) break
      this.startedThisIteration++
      this.waiting.delete(source)
      const start = queue.shift()!
      // Reinserting moves the address to the end of the round-robin order.
      if (queue.length > 0) this.waiting.set(source, queue)
      start()
    }
    return this.waiting.size > 0
  }
}
