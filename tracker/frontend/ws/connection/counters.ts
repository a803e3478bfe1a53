// Counters of the WebSocket front end, with their help text. Every limit has a counter. None is broken down
// by client or torrent.

export const WEB_COUNTERS = {
  sockets: 'WebSockets opened',
  closedIdle: 'WebSockets closed for a missed ping, or for never sending a message',
  closedSlowReader: 'WebSockets closed because the client did not read',
  closedProtocolError: 'WebSockets closed for an invalid frame or an oversized message',
  messages: 'Messages received',
  paused: 'Times that reading from a client was paused by its rate limit',
  refusedMessages: 'Malformed messages',
  announces: 'Announces received',
  scrapes: 'Scrapes received',
  responses: 'Successful responses to announces and scrapes',
  refusedAccess: 'Announces rejected by the allow list or deny list',
  refusedPasskey: 'Announces and scrapes rejected for a missing or invalid passkey',
  refusedPeerLimit: 'Announces rejected by the per-replica or per-connection peer limit',
  refusedFlood: 'Announces rejected by the rate limit',
  refusedFullDisk: 'Changes rejected because they cannot be stored now',
  pending: 'Changes that waited to be committed',
  pendingFull: 'Changes rejected because too many were waiting to be committed',
  pendingTimedOut: 'Changes that timed out; they may still be applied',
  pendingUnknown: 'Changes that were appended to the log but whose outcome is unknown',
  waited: 'Messages that waited for a leader',
  waitingFull: 'Requests rejected because too many were waiting for a leader',
  waitingTimedOut: 'Requests that timed out waiting for a leader',
  expired: 'Messages rejected because they may have waited in a buffer for longer than the request timeout',
  forwarded: 'Messages passed to the shard that owns their torrent',
  forwardFailed: 'Requests rejected because the shard that owns their torrent was unavailable',
  offers: 'WebRTC offers received',
  answers: 'WebRTC answers received',
  deliveredLocally: 'Offers and answers delivered to a browser on this replica',
  relayed: 'Offers and answers forwarded to another replica',
  relaysReceived: 'Offers and answers received from another replica',
  undelivered: 'Offers and answers that could not be delivered',
  restored: 'Browser peers stored again because they were missing from the table',
  refreshesDropped: 'Refreshes dropped because the ring buffer was full; the next announce makes up for them',
} as const

type WebCounter = keyof typeof WEB_COUNTERS
export type WebCounts = { [K in WebCounter]: number }

export const createWebCounts = (): WebCounts =>
  Object.fromEntries(Object.keys(WEB_COUNTERS).map((name) => [name, 0])) as WebCounts
