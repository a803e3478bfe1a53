// Recognizes requests for a WebSocket, and defines how the HTTP server hands their sockets over.

import type { Socket } from 'node:net'
import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import type { RequestHead } from './request/messages.ts'
import { isWebSocketPath, matchTrackerRoute } from './routes.ts'
import type { Schedulable } from './scheduling.ts'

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

/** Takes over the socket of a page that is not served, and tells it the reason. */
export type WebSocketRejecter = (socket: Socket, request: RequestHead, rest: Buffer, reason: string) => void

/** True for a WebSocket upgrade (RFC 6455, section 4.2.1) on a path of the tracker. */
export function isWebSocketUpgrade({ path, headerFields }: RequestHead): boolean {
  return (
    isWebSocketPath(path) &&
    headerFields.some(([name, value]) => name === 'upgrade' && /\bwebsocket\b/i.test(value))
  )
}

/** Returns the passkey from the path or query of a WebSocket URL, or null if there is none. */
export function webSocketPasskey({ path, query }: RequestHead): string | null {
  const parameters = new URLSearchParams(query)
  const route = matchTrackerRoute(path)
  return route?.passkey ?? parameters.get('t') ?? parameters.get('passkey')
}
