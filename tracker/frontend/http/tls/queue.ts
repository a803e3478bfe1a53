// Schedules TLS handshakes. One handshake costs as much as many announces, so only a few start per event loop
// iteration, round-robin by address. The connection limits bound the queues.

/**
 * Maximum number of TLS handshakes started per event loop iteration, over all addresses. They take about 5 ms
 * together.
 */
export const MAX_HANDSHAKES_PER_ITERATION = 4

type Startable = { start(): void }

export class TlsHandshakeQueue<Address, Handshake extends Startable = Startable> {
  private readonly queuesByAddress = new Map<Address, Handshake[]>()
  private readonly canStart: (startedThisIteration: number) => boolean
  private startedThisIteration = 0

  constructor(
    canStart = (startedThisIteration: number) => startedThisIteration < MAX_HANDSHAKES_PER_ITERATION,
  ) {
    this.canStart = canStart
  }

  /** Counts the waiting handshakes. */
  count(): number {
    return this.queuesByAddress.values().reduce((sum, { length }) => sum + length, 0)
  }

  /** Starts a handshake, now or in a later event loop iteration. */
  schedule(address: Address, handshake: Handshake): void {
    if (this.queuesByAddress.size > 0 || !this.canStart(this.startedThisIteration))
      this.queuesByAddress.getOrInsert(address, []).push(handshake)
    else {
      this.startedThisIteration++
      handshake.start()
    }
  }

  /** Removes a handshake that is still waiting. */
  cancel(address: Address, handshake: Handshake): void {
    const rest = this.queuesByAddress.get(address)?.filter((other) => other !== handshake) ?? []
    if (rest.length > 0) this.queuesByAddress.set(address, rest)
    else this.queuesByAddress.delete(address)
  }

  /** Starts the waiting handshakes that fit into a new event loop iteration. Returns true if some remain. */
  startQueuedHandshakes(): boolean {
    this.startedThisIteration = 0
    for (const [address, queue] of this.queuesByAddress) {
      if (!this.canStart(this.startedThisIteration)) break
      this.startedThisIteration++
      this.queuesByAddress.delete(address)
      const handshake = queue.shift()!
      // Reinserting moves the address to the end of the round-robin order.
      if (queue.length > 0) this.queuesByAddress.set(address, queue)
      handshake.start()
    }
    return this.queuesByAddress.size > 0
  }

  /**
   * Removes and returns `count` handshakes, each the oldest of the address that has the most. Their clients
   * are the closest to giving up.
   */
  takeFromBusiest(count: number): Handshake[] {
    return [...this.queuesByAddress]
      .flatMap(([address, queue]) => queue.map((_, i) => ({ address, queue, length: queue.length - i })))
      .sort((a, b) => b.length - a.length)
      .slice(0, count)
      .map(({ address, queue }) => {
        if (queue.length === 1) this.queuesByAddress.delete(address)
        return queue.shift()!
      })
  }
}
