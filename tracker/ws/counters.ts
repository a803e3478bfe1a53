// Counters of the WebSocket front end, with their help text. Every limit has a counter. None is broken down
// by client or torrent.

export const WEB_COUNTERS = {
  sockets: 'WebSockets opened',
  closedSilent: 'WebSockets ended: no answer to a ping, or nothing was ever said',
  closedUnread: 'WebSockets ended: the client did not read',
  closedFaulty: 'WebSockets ended: no WebSocket frames, or a message that is too long',
  messages: 'Messages received',
  paused: 'Times that a client was not read for a moment: it had its share',
  refusedMessages: 'Messages answered with a failure: they were not understood',
  announces: 'Announces received',
  scrapes: 'Scrapes received',
  answered: 'Announces and scrapes answered with counts',
  refusedLevel: 'Announces answered with a failure: the cluster is at a level below 3',
  refusedAccess: 'Announces answered with a failure: the access lists forbid the torrent',
  refusedTicket:
    'Announces and scrapes answered with a failure: no ticket where one is needed, or none that is valid',
  refusedMost: 'Announces answered with a failure: as many browsers as may be are here, or at one connection',
  refusedFlood: 'Announces answered with a failure: their address has asked for more than its share',
  refusedFullDisk: 'Changes answered with a failure: they cannot be stored now',
  parked: 'Changes that waited for a majority',
  parkedFull: 'Changes answered with a failure: as many as may wait were waiting',
  parkedLate: 'Changes answered with a failure: no outcome in time (they may still take effect)',
  parkedUnknown: 'Changes answered with a failure: appended, not committed',
  waited: 'Messages that waited for a leader',
  waitingFull: 'Messages answered with a failure: as many as may wait for a leader were waiting',
  waitingLate: 'Messages answered with a failure: no leader in time',
  offers: 'Offers received',
  answers: 'Answers to offers received',
  passedHere: 'Offers and answers passed on to a browser here',
  relayed: 'Offers and answers sent to another replica for a browser there',
  relaysReceived: 'Offers and answers that came from another replica',
  undelivered: 'Offers and answers for which nobody was reached',
  restored: 'Browsers stored again, since the table did not have them',
  agents: 'Agents that dialled out to this replica, and were let in',
  agentsRefused: 'Agents that were not let in, or found no room',
  agentCalls: 'Pages that called an agent through this cluster',
  agentCallsLost: 'Those whose agent was not connected',
  agentBytes: 'Bytes between pages and agents, as they came',
  touchesDropped: 'Refreshes not passed on: the ring was full (the next one mends it)',
} as const

type WebCounter = keyof typeof WEB_COUNTERS
export type WebCounts = { [K in WebCounter]: number }

export const webCounts = (): WebCounts =>
  Object.fromEntries(Object.keys(WEB_COUNTERS).map((name) => [name, 0])) as WebCounts
