// Tracks connections that were upgraded to WebSockets. The WebSocket handler owns the socket, but it counts
// against this port's connection limits until it closes, so that all clients of the port share one limit.

import type { Socket } from 'node:net'
import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import type { RequestHead } from './request/messages.ts'
import { matchTrackerRoute } from './routes.ts'
import type { AddressQuota, Schedulable } from './scheduling.ts'

/**
 * Lets a WebSocket use the work budget that its client address has per event loop iteration.
 * `chargeForMessage` charges that budget for a message, according to the sizes of the message and its
 * responses.
 */
export type WebSocketWorkBudget = {
  readonly clientAddress: ClientAddress
  hasBudgetLeft(): boolean
  chargeForMessage(requestBytes: number, responseBytes: number): void
  deferToNextIteration(task: Schedulable): void
}

/** Takes over upgraded sockets. `rest` holds the bytes that were read after the request head. */
export type WebSocketHandler = (
  socket: Socket,
  request: RequestHead & { readonly passkey: string | null },
  rest: Buffer,
  share: WebSocketWorkBudget,
) => void

/** True for a WebSocket upgrade (RFC 6455, section 4.2.1) on `/` or the announce path. */
export function isWebSocketUpgrade({ path, headerFields }: RequestHead): boolean {
  return (
    (path === '/' || matchTrackerRoute(path)?.name === 'announce') &&
    headerFields.some(([name, value]) => name === 'upgrade' && /\bwebsocket\b/i.test(value))
  )
}

/** Returns the passkey from the path or query of a WebSocket URL, or null if there is none. */
export function webSocketPasskey({ path, query }: RequestHead): string | null {
  const parameters = new URLSearchParams(query)
  const route = matchTrackerRoute(path)
  return route?.passkey ?? parameters.get('t') ?? parameters.get('passkey')
}

export class UpgradedConnection {
  readonly quota: AddressQuota
  readonly client: ClientAddress
  private readonly socket: Socket

  constructor(
    socket: Socket,
    quota: AddressQuota,
    client: ClientAddress,
    onClose: (connection: UpgradedConnection) => void,
  ) {
    this.socket = socket
    this.quota = quota
    this.client = client
    socket.once('close', () => onClose(this))
  }

  /** Does nothing, because the WebSocket handler is responsible for timeouts and shutdown. */
  closeIfTimedOut(): void {}

  shutdown(): void {}

  close(): void {
    this.socket.destroy()
  }
}
