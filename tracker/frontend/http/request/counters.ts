// Counters of the HTTP front end, with their help text. Every limit has a counter. None is broken down by
// client or torrent.

export const HTTP_COUNTER_HELP = {
  connections: 'Connections accepted',
  connectionsRefused: 'Times that the server stopped listening because it reached --max-http-connections',
  connectionsOverIpLimit: 'Connections rejected with 503 because their IP address had too many open',
  deniedNetwork: 'Connections and proxied requests rejected because their network is denied',
  connectionsTimedOut: 'Connections closed for being idle or sending an incomplete request',
  backpressure: 'Times that a connection was paused because its client did not read the responses',
  bufferLimitExceeded:
    'Connections closed because the buffers of all connections together reached their limit',
  slowPath:
    'Requests that did not take the announce fast path: other paths and methods, uncommon headers, HTTP/2',
  sessions: 'HTTP/2 connections',
  sessionsTimedOut: 'HTTP/2 connections closed for being idle or not reading responses',
  webSockets: 'Connections upgraded to WebSocket',
  tls: 'TLS connections',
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
  announces: 'Announces received',
  scrapes: 'Scrapes received',
  responses: 'Successful responses to announces and scrapes',
  refusedQuery: 'Requests rejected for a malformed query',
  refusedAddress: 'Announces rejected because their address is not allowed as a peer',
  refusedForwarded: 'Announces rejected because a trusted proxy sent no client address',
  notStored: 'Rate-limited anonymous joins, which got peers and a short interval but were not stored',
  rateLimited: 'Rate-limited leaves, completions and announces with a passkey, which got a 503',
  portZero: 'Announces with port 0 that got a response without a commit',
  privateAnnounces: 'Announces from private, loopback or unroutable addresses',
  refusedAccess: 'Announces rejected by the allow list or deny list',
  refusedPasskey: 'Announces and scrapes rejected for a missing or invalid passkey',
  refusedFullDisk: 'Announces rejected because they could not be stored, as on a full disk',
  pending: 'Announces that changed a swarm and waited for their Raft commit',
  pendingFull: 'Announces rejected because too many were waiting for their Raft commit',
  pendingTimedOut: 'Announces that timed out waiting for their Raft commit; they may still be applied',
  pendingUnknown: 'Announces that were appended to the Raft log but may not have been committed',
  waited: 'Requests that waited for a leader',
  waitingFull: 'Requests rejected because too many were waiting for a leader',
  waitingTimedOut: 'Requests that timed out waiting for a leader',
  expired: 'Requests rejected because they may have waited in a buffer for longer than the request timeout',
  forwarded: 'Announces and scrapes passed to the shard that owns their torrent',
  forwardFailed:
    'Forwarded requests that got a 503, because their shard was unavailable, busy or rate-limited them',
  clientDisconnected: 'Clients that disconnected before their response',
  refreshesDropped: 'Peer expiry extensions dropped because their queue was full; the next announce retries',
} as const

export type HttpCounter = keyof typeof HTTP_COUNTER_HELP
export type HttpCounts = { [K in HttpCounter]: number }

export const createHttpCounters = (): HttpCounts =>
  Object.fromEntries(Object.keys(HTTP_COUNTER_HELP).map((name) => [name, 0])) as HttpCounts
