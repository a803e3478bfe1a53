// Counters of the HTTP front end, with their help text. Every limit has a counter. None is broken down by
// client or torrent. The outcomes of announces and scrapes are counted in announce/counts.ts.

import { mapValues } from '@skep/wire/objects.ts'

export const HTTP_COUNTER_HELP = {
  connections: 'Connections accepted',
  connectionsDirect:
    'Connections whose first request was served without a Node.js socket, which takes less CPU',
  connectionsRefused:
    'Times that the server stopped listening because it reached --max-http-connections without an idle connection, or ran out of file descriptors',
  connectionsOverIpLimit: 'Connections rejected with 503 because their IP address had too many open',
  deniedNetwork: 'Connections and proxied WebSockets rejected because their network is denied',
  idleReplaced: 'Idle connections closed to make room for new ones',
  connectionsTimedOut: 'Connections closed for being idle or sending an incomplete request',
  backpressure: 'Times that a connection was paused because its client did not read the responses',
  bufferLimitExceeded:
    'Connections closed because the buffers of all connections together reached their limit',
  slowPath:
    'Requests that did not take the announce fast path: other paths and methods, uncommon headers, HTTP/2',
  sessions: 'HTTP/2 connections',
  sessionsTimedOut: 'HTTP/2 connections closed for being idle or not reading responses',
  webSockets: 'Connections upgraded to WebSocket',
  webSocketsRefused: 'WebSockets rejected with 503 at their limit',
  webSocketsEvicted: 'WebSockets closed at their limit to make room for a client with fewer',
  deniedOrigin: 'WebSockets rejected or closed because their origin is not in the setting allow-origins',
  tls: 'TLS connections',
  tlsLent: 'TLS connections that a worker thread served',
  tlsRefused:
    'TLS connections closed before their handshake, because they arrived faster than they could be served',
  tlsFailed:
    'Connections that ended with a TLS error, usually because the client does not trust the certificate',
  refusedPlain: 'Plain HTTP requests redirected to HTTPS (--tls required)',
  streamsTimedOut: 'HTTP/2 requests that did not arrive completely in time',
  calls: 'Calls to the gRPC/Connect API',
  publishes: 'Publish requests',
  publishesLimited: 'Publish requests rejected by the per-address rate limit',
  lists: 'Authenticated requests to list or watch swarms',
  wrongTokens: 'Calls with an invalid token',
  badRequests: 'Malformed or oversized HTTP requests',
  pages: 'Requests other than announces and scrapes',
  responses: 'Successful responses to announces and scrapes',
  waited: 'Requests that waited for a leader',
  expired:
    'Publish and control calls rejected because they may have waited in a buffer for longer than the request timeout',
  forwarded: 'Announces and scrapes passed to the shard that owns their torrent',
  clientDisconnected: 'Clients that disconnected before their response',
} as const

export type HttpCounter = keyof typeof HTTP_COUNTER_HELP
export type HttpCounts = { [K in HttpCounter]: number }

export function createHttpCounters(): HttpCounts {
  return mapValues(HTTP_COUNTER_HELP, () => 0)
}
