// Event loop for the relays' sockets. It polls all links without blocking the thread and services them in
// turn. The set of links changes only between polls, so that no socket is closed while it is being polled.
// When idle, it wakes once per second.

import { closeSync } from 'node:fs'
import { setImmediate as yieldToEventLoop } from 'node:timers/promises'
import { createEventFd, Poller, signalEventFd } from '@skep/native/poll.ts'
import type { Relay } from './relay.ts'

/** Poll timeout. It bounds the exit delay of a process that ends without calling `stop`. */
const POLL_TIMEOUT_MS = 1000

export class RelayLoop {
  private readonly wakeupEventFd = createEventFd()
  private readonly onRelayFailed: (relay: Relay, error: unknown) => void
  private relays: readonly Relay[] = []
  private relaysForNextIteration: readonly Relay[] = []
  private stopping = false
  private readonly whenLoopEnded: Promise<void>

  /** `failed` is called for a relay that throws. That relay is then closed and dropped. */
  constructor(failed: (relay: Relay, error: unknown) => void) {
    this.onRelayFailed = failed
    this.whenLoopEnded = this.run()
  }

  /** Replaces the set of relays, and closes those that were removed. */
  replaceRelays(relays: readonly Relay[]): void {
    // Close the relays that are being replaced before the loop ever used them. The loop closes the others.
    for (const relay of this.relaysForNextIteration)
      if (!relays.includes(relay) && !this.relays.includes(relay)) relay.close()
    this.relaysForNextIteration = relays
    signalEventFd(this.wakeupEventFd)
  }

  async stop(): Promise<void> {
    this.replaceRelays([])
    this.stopping = true
    await this.whenLoopEnded
    closeSync(this.wakeupEventFd)
  }

  private async run(): Promise<void> {
    let poller = new Poller([], this.wakeupEventFd)
    for (;;) {
      if (this.relaysForNextIteration !== this.relays) {
        for (const relay of this.relays) if (!this.relaysForNextIteration.includes(relay)) relay.close()
        this.relays = this.relaysForNextIteration
        poller = new Poller(
          this.relays.flatMap(({ sockets }) => sockets.map(({ fd }) => fd)),
          this.wakeupEventFd,
        )
      }
      if (this.stopping) return
      await poller.waitAsync(POLL_TIMEOUT_MS)
      // Skip the old relays if they were replaced during the poll. The new relays' sockets received the same
      // datagrams.
      if (this.relaysForNextIteration === this.relays)
        for (const relay of this.relays) this.processRelayDatagrams(relay)
      // Yield to the event loop, so that a flood cannot starve other work.
      await yieldToEventLoop()
    }
  }

  private processRelayDatagrams(relay: Relay): void {
    try {
      relay.processPendingDatagrams()
    } catch (error) {
      if (!this.relaysForNextIteration.includes(relay)) return
      this.relaysForNextIteration = this.relaysForNextIteration.filter((item) => item !== relay)
      this.onRelayFailed(relay, error)
    }
  }
}
