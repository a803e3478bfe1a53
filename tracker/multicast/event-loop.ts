// Event loop for the relays' sockets. It polls all links without blocking the thread and services them in
// turn. The set of links changes only between polls, so that no socket is closed while it is being polled.
// When idle, it wakes once per second.

import { closeSync } from 'node:fs'
import { setImmediate as breathe } from 'node:timers/promises'
import { createEventFd, Poller, signalEventFd } from '../frontend/udp/socket/mmsg.ts'
import type { Relay } from './relay.ts'

/** Poll timeout. It bounds the exit delay of a process that ends without calling `stop`. */
const POLL_TIMEOUT_MS = 1000

export class RelayLoop {
  private readonly eventFd = createEventFd()
  private readonly onRelayFailed: (relay: Relay, error: unknown) => void
  private relays: readonly Relay[] = []
  private nextRelays: readonly Relay[] = []
  private stopping = false
  private readonly ended: Promise<void>

  /** `failed` is called for a relay that throws. That relay is then closed and dropped. */
  constructor(failed: (relay: Relay, error: unknown) => void) {
    this.onRelayFailed = failed
    this.ended = this.run()
  }

  /** Replaces the set of relays, and closes those that were removed. */
  serve(relays: readonly Relay[]): void {
    // A relay that is replaced before the loop picked it up must be closed here.
    for (const relay of this.nextRelays)
      if (!relays.includes(relay) && !this.relays.includes(relay)) relay.close()
    this.nextRelays = relays
    signalEventFd(this.eventFd)
  }

  async stop(): Promise<void> {
    this.serve([])
    this.stopping = true
    await this.ended
    closeSync(this.eventFd)
  }

  private async run(): Promise<void> {
    let poller = new Poller([], this.eventFd)
    for (;;) {
      if (this.nextRelays !== this.relays) {
        for (const relay of this.relays) if (!this.nextRelays.includes(relay)) relay.close()
        this.relays = this.nextRelays
        poller = new Poller(
          this.relays.flatMap(({ sockets }) => sockets),
          this.eventFd,
        )
      }
      if (this.stopping) return
      await poller.waitAsync(POLL_TIMEOUT_MS)
      // Skip the old relays if they were replaced during the poll. The new relays' sockets received the same
      // datagrams.
      if (this.nextRelays === this.relays) for (const relay of this.relays) this.processPending(relay)
      // Yield to the event loop, so that a flood cannot starve other work.
      await breathe()
    }
  }

  private processPending(relay: Relay): void {
    try {
      relay.processPending()
    } catch (error) {
      if (!this.nextRelays.includes(relay)) return
      this.nextRelays = this.nextRelays.filter((item) => item !== relay)
      this.onRelayFailed(relay, error)
    }
  }
}
