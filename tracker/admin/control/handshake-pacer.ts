// Paces the TLS handshakes of the control port. Node.js accepts one connection per event loop iteration. If
// each iteration also ran a handshake, a flood would queue in the kernel, ahead of every other client.

import { FairSlots } from '@skep/runtime/limits/fair-slots.ts'
import { ipNetworkKeyOf, KnownNetworks } from '@skep/runtime/limits/handshake-limits.ts'
import { TlsHandshakeQueue } from '../../frontend/http/tls/queue.ts'

/** The pause after each round of handshakes. */
const PAUSE_MS = 20
const MAX_RECENT_NETWORKS = 4096

/** A connection that has sent its ClientHello. */
export type Handshake = {
  readonly address: string
  /** True if a client in its network has authenticated before. */
  readonly isKnownNetwork: boolean
  start(): void
  /** Called instead of `start` if too many handshakes wait. */
  evict(): void
}

export class HandshakePacer {
  /** By network: it has authenticated before, is new, or repeats handshakes without authenticating. */
  private readonly queues = {
    known: new TlsHandshakeQueue<string>(),
    new: new TlsHandshakeQueue<string>(),
    repeated: new TlsHandshakeQueue<string>(),
  }
  private readonly recentNetworks = new KnownNetworks(MAX_RECENT_NETWORKS)
  /** Each slot holds the function that evicts its handshake. */
  private readonly waiting: FairSlots<() => void>
  private timer: NodeJS.Timeout | undefined

  constructor(maxWaiting: number) {
    this.waiting = new FairSlots(maxWaiting, (evict) => evict())
  }

  /** Starts the handshake now or later, or evicts it. */
  schedule(handshake: Handshake): void {
    const { address, isKnownNetwork } = handshake
    const network = ipNetworkKeyOf(address)
    const kind = isKnownNetwork ? 'known' : this.recentNetworks.has(network) ? 'repeated' : 'new'
    this.recentNetworks.add(address)
    const queued = {
      start: (): void => {
        this.waiting.release(evict)
        handshake.start()
      },
    }
    const evict = (): void => {
      this.queues[kind].cancel(network, queued)
      handshake.evict()
    }
    if (this.waiting.tryAcquire(evict, { identity: kind, network, isAdmin: false }))
      this.queues[kind].schedule(network, queued)
    else handshake.evict()
    this.scheduleRound()
  }

  private scheduleRound(): void {
    this.timer ??= setTimeout(() => {
      this.timer = undefined
      // The pause begins when the handshakes have been computed.
      if (this.waiting.size > 0) setImmediate(() => this.scheduleRound())
      for (const queue of Object.values(this.queues)) queue.startQueuedHandshakes()
    }, PAUSE_MS).unref()
  }
}
