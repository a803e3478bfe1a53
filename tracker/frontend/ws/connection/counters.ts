// Counters of the WebSocket front end, with their help text. Every limit has a counter. None is broken down
// by client or torrent. The outcomes of announces and scrapes are counted in announce/counts.ts.

import { mapValues } from '@skep/wire/objects.ts'

export const WEB_COUNTERS = {
  sockets: 'WebSockets opened',
  closedIdle: 'WebSockets closed for a missed ping, or for never sending a message',
  closedSlowReader: 'WebSockets closed because the client did not read',
  closedProtocolError: 'WebSockets closed for an invalid frame or an oversized message',
  messages: 'Messages received',
  paused: 'Times that reading from a client was paused by its rate limit',
  responses: 'Successful responses to announces and scrapes',
  refusedFull: 'Browser peers refused because the replica holds its maximum',
  waited: 'Messages that waited for a leader',
  forwarded: 'Messages passed to the shard that owns their torrent',
  offers: 'WebRTC offers received',
  answers: 'WebRTC answers received',
  relayed: 'Offers and answers forwarded to another replica',
  relaysReceived: 'Offers and answers received from another replica',
  offersDelivered: 'Offers sent to a browser',
  offersIgnored: 'Offers that were malformed, or beyond `numwant` or the limit per announce',
  offersRejected: 'Offers whose announce failed',
  offersOverBudget: 'Offers dropped because too many waited for a commit',
  offersWithoutRecipient: 'Offers for which the swarm had no other browser, or only seeders for a seeder',
  offersCrossing: 'Offers held back because an offer from their recipient was in flight',
  offersRepeated: 'Repeats of offers that await an answer',
  offersPassedOn: 'Unanswered offers passed to another browser',
  offersUnreachable: 'Offers whose recipient had left, did not read, or was on an unreachable replica',
  offersLostInRelay: 'Offers that the link to another replica dropped',
  answersDelivered: 'Answers sent to a browser',
  answersUndelivered: 'Answers that could not be delivered',
  expired: 'Browser peers removed because they stopped announcing on an open WebSocket',
  restored: 'Browser peers stored again because their entry in the table was missing or out of date',
} as const

type WebCounter = keyof typeof WEB_COUNTERS
export type WebCounts = { [K in WebCounter]: number }

export function createWebCounts(): WebCounts {
  return mapValues(WEB_COUNTERS, () => 0)
}
