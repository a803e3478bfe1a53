// Relays opaque messages between the local WebSocket front end and those of other members. Messages that
// cannot be sent immediately are dropped.

import type { MessagePort } from 'node:worker_threads'
import type { OutgoingRelay, RelayEvent } from '../../../threads/relay.ts'
import { type Frame, RELAY } from '../../transport/frames/frame.ts'
import type { Network } from '../common/network.ts'

export class WebSocketRelay {
  private readonly port: MessagePort | undefined
  private readonly network: Network | null
  /** The reachable members at the last check, serialized to detect changes. */
  private lastReachable = ''

  /** `port` is undefined if there is no WebSocket front end. */
  constructor(
    port: MessagePort | undefined,
    network: Network | null,
    self: { readonly id: number; readonly incarnation: number },
  ) {
    this.port = port
    this.network = network
    this.post({ kind: 'self', ...self })
    port?.on('message', ({ to, body }: OutgoingRelay) => network?.transport.relay(to, body))
    // The port must not keep this thread alive.
    port?.unref()
  }

  private post(message: RelayEvent): void {
    this.port?.postMessage(message)
  }

  /** Passes a relay frame to the front end. Returns false for other kinds of frame. */
  receive(frame: Frame): boolean {
    if (frame.kind !== RELAY) return false
    this.post({ kind: 'relay', from: frame.from, body: Uint8Array.from(frame.body) })
    return true
  }

  /** Notifies the front end if the set of reachable members has changed. Called several times per second. */
  checkForChanges(): void {
    const members = this.network?.transport.relayTargets() ?? []
    const now = members.join()
    if (now === this.lastReachable) return
    this.lastReachable = now
    this.post({ kind: 'reach', members })
  }
}
