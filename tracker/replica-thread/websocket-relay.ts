// Relays opaque messages between the local WebSocket front end and those of other members. Messages that
// cannot be sent immediately are dropped.

import type { MessagePort } from 'node:worker_threads'
import { type Frame, WEBSOCKET_RELAY_FRAME } from '../consensus/transport/frames/frame.ts'
import type { OutgoingRelayMessage, RelayEvent } from '../threads/relay.ts'
import type { Network } from './network.ts'

const UTF8 = new TextDecoder()

export class WebSocketRelay {
  private readonly port: MessagePort | undefined
  private readonly network: Network | null
  /** The reachable members at the last check, serialized to detect changes. */
  private lastReachableMemberIds = ''

  /** `port` is undefined if there is no WebSocket front end. */
  constructor(
    port: MessagePort | undefined,
    network: Network | null,
    self: { readonly id: number; readonly incarnation: number },
  ) {
    this.port = port
    this.network = network
    this.postToFrontEnd({ kind: 'self', ...self })
    port?.on('message', ({ to, body }: OutgoingRelayMessage) => {
      if (network?.transport.sendWebSocketRelay(to, Buffer.from(body)) !== true)
        this.postToFrontEnd({ kind: 'dropped', body })
    })
    // The message port to the WebSocket front end must not keep the replica thread alive.
    port?.unref()
  }

  private postToFrontEnd(message: RelayEvent): void {
    this.port?.postMessage(message)
  }

  /**
   * Passes a message relayed by another member to the WebSocket front end. Returns false for other frames.
   */
  tryDeliverRelayFrame(frame: Frame): boolean {
    if (frame.kind !== WEBSOCKET_RELAY_FRAME) return false
    this.postToFrontEnd({ kind: 'relay', from: frame.from, body: UTF8.decode(frame.body) })
    return true
  }

  /** Notifies the front end if the set of reachable members has changed. Called several times per second. */
  reportReachableMembers(): void {
    const reachableMemberIds = this.network?.transport.relayReachableMemberIds() ?? []
    const now = reachableMemberIds.join()
    if (now === this.lastReachableMemberIds) return
    this.lastReachableMemberIds = now
    this.postToFrontEnd({ kind: 'reach', reachableMemberIds })
  }
}
