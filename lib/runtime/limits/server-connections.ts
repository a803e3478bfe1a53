// Limits the connections of a node:http server so that no client can lock out another.
// `server.maxConnections` is not suitable, because it rejects new connections and so lets one client keep all
// of them.

import type { Server, Socket } from 'node:net'
import { HandshakeLimiter } from './handshake-limits.ts'

/** Lifetime of an unauthenticated connection. It is long enough to load the web UI over a slow link. */
const UNAUTHENTICATED_LIFETIME_MS = 120_000

/** Identifies a connection by its addresses and ports, which a TLS socket shares with its TCP socket. */
export function connectionKey({ remoteAddress, remotePort, localAddress, localPort }: Socket): string {
  return `${remoteAddress} ${remotePort} ${localAddress} ${localPort}`
}

/**
 * Limits the server to `maxConnections` unauthenticated connections. At the limit, the oldest connection of
 * the network with the most connections is closed. Returns a function that exempts a connection once it has
 * authenticated.
 */
export function limitUnauthenticatedConnections(
  server: Server,
  maxConnections: number,
): (socket: Socket) => void {
  const socketsByKey = new Map<string, Socket>()
  const limiter = new HandshakeLimiter<Socket>(
    {
      maxPendingHandshakes: maxConnections,
      maxPendingPerIpNetwork: maxConnections,
      timeoutMs: UNAUTHENTICATED_LIFETIME_MS,
    },
    (socket) => socket.destroy(),
    () => false,
  )
  server.on('connection', (socket) => {
    const key = connectionKey(socket)
    socketsByKey.set(key, socket)
    socket.once('close', () => {
      limiter.remove(socket)
      if (socketsByKey.get(key) === socket) socketsByKey.delete(key)
    })
    limiter.add(socket, socket.remoteAddress ?? '')
  })
  return (socket) => limiter.remove(socketsByKey.get(connectionKey(socket)) ?? socket)
}
