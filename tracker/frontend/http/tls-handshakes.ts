// Schedules TLS handshakes. One handshake costs as much as many announces, so only a few start per event loop
// iteration, round-robin by address. The connection limits bound the queues.

import type { AddressQuota } from './scheduling.ts'

/**
 * Maximum number of TLS handshakes started per event loop iteration, over all addresses. They take about 5 ms
 * together.
 */
const MAX_HANDSHAKES_PER_ITERATION = 4

export class TlsHandshakeQueue {
  private readonly queuesByAddress = new Map<AddressQuota, (() => void)[]>()
  private handshakesThisIteration = 0

  /** Calls `start` to begin a TLS handshake, now or in a later event loop iteration. */
  schedule(source: AddressQuota, start: () => void): void {
    const queue = this.queuesByAddress.get(source)
    if (queue !== undefined) queue.push(start)
    else if (this.handshakesThisIteration === MAX_HANDSHAKES_PER_ITERATION || this.queuesByAddress.size > 0)
      this.queuesByAddress.set(source, [start])
    else {
      this.handshakesThisIteration++
      start()
    }
  }

  /** Starts the waiting handshakes that fit into a new event loop iteration. Returns true if some remain. */
  startQueuedHandshakes(): boolean {
    this.handshakesThisIteration = 0
    for (const [source, queue] of this.queuesByAddress) {
      if (this.handshakesThisIteration === MAX_HANDSHAKES_PER_ITERATION) break
      this.handshakesThisIteration++
      this.queuesByAddress.delete(source)
      const start = queue.shift()!
      // Reinserting moves the address to the end of the round-robin order.
      if (queue.length > 0) this.queuesByAddress.set(source, queue)
      start()
    }
    return this.queuesByAddress.size > 0
  }
}
