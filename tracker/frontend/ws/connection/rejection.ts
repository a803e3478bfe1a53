// Tells a web page why the tracker does not serve it. A page cannot read the response to a failed handshake,
// so the handshake succeeds, and the first message gets a failure that WebTorrent libraries report. The
// socket then stays open for a while, because some libraries reconnect at once after a successful handshake.

import type { IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { failureReply, readWebRequest } from '@skep/wire/tracker/web-tracker.ts'
import { WebSocketServer } from 'ws'
import type { RequestHead } from '../../http/request/messages.ts'

/** It is longer than browsers take to create the offers of their first announce. */
const CLOSE_AFTER_MS = 8000
/** Close code 1008, Policy Violation (RFC 6455, section 7.4.1). */
const POLICY_VIOLATION = 1008

const server = new WebSocketServer({
  noServer: true,
  clientTracking: false,
  perMessageDeflate: false,
  autoPong: false,
  maxPayload: 32 * 1024,
  maxFragments: 16,
  maxBufferedChunks: 64,
})

/** Takes over a paused socket. The caller must destroy it later. `reason` has at most 123 bytes. */
export function rejectWebSocket(socket: Duplex, head: RequestHead, rest: Buffer, reason: string): void {
  const request = { method: head.method, headers: Object.fromEntries(head.headerFields) }
  server.handleUpgrade(request as unknown as IncomingMessage, socket, rest, (webSocket) => {
    const timer = setTimeout(() => webSocket.close(POLICY_VIOLATION, reason), CLOSE_AFTER_MS).unref()
    webSocket.on('error', () => {}).once('close', () => clearTimeout(timer))
    // No work budget applies here, and no browser sends these before its first message.
    webSocket.once('ping', () => webSocket.terminate()).once('pong', () => webSocket.terminate())
    webSocket.once('message', (data) => {
      const message = readWebRequest(data.toString())
      const action = message.kind === 'scrape' ? 'scrape' : 'announce'
      webSocket.send(failureReply(reason, action, 'infoHash' in message ? message.infoHash : ''))
      webSocket.pause()
    })
    webSocket.resume()
  })
}
