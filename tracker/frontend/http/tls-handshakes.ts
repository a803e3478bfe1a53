// Schedules TLS handshakes. One handshake costs as much as many announces, so only a few start per event loop
// iteration, round-robin by address. The connection limits bound the queues.

/**
 * Maximum number of TLS handshakes started per event loop iteration, over all addresses. They take about 5 ms
 * together.
 */
const MAX_HANDSHAKES_PER_ITERATION = 4

export class TlsHandshakeQueue<Address = object> {
  private readonly queuesByAddress = new Map<Address, (() => void)[]>()
  private handshakesThisIteration = 0

  /** Calls `start` to begin a TLS handshake, now or in a later event loop iteration. */
  schedule(source: Address, start: () => void): void {
    const queue = this.queuesByAddress.get(source)
    if (queue !== undefined) queue.push(start)
    else if (this.handshakesThisIteration === MAX_HANDSHAKES_PER_ITERATION || this.queuesByAddress.size > 0)
      this.queuesByAddress.set(source, [start])
    else {
      this.handshakesThisIteration++
      start()
    }
  }

  /** Removes a handshake that is still waiting. */
  cancel(source: Address, start: () => void): void {
    const rest = this.queuesByAddress.get(source)?.filter((other) => other !== start) ?? []
    if (rest.length > 0) this.queuesByAddress.set(source, rest)
    else this.queuesByAddress.delete(source)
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
