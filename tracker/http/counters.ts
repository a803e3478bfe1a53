// Counters of the HTTP front end, with their help text. Every limit has a counter. None is broken down by
// client or torrent.

export const HTTP_COUNTERS = {
  connections: 'Connections taken',
  connectionsRefused: 'Times that no more connections were taken: the most were open',
  connectionsCrowded: 'Connections answered 503 at once: too many were open from one address',
  deniedNetwork: 'Connections closed, and requests behind proxies refused: their network is denied',
  connectionsTimedOut: 'Connections closed after silence or a request that did not arrive whole',
  clogged: 'Times a client did not read its answers and was made to wait',
  overheld: 'Connections closed: all together held too many bytes that clients did not take or wait for',
  general: 'Requests for the general HTTP parser: other paths and methods, HTTP/1.0, rarer headers',
  sessions: 'Connections that speak HTTP/2',
  sessionsTimedOut: 'HTTP/2 connections ended after silence, or because their answers were not taken',
  webSockets: 'Connections that became WebSockets',
  tls: 'Connections that speak TLS',
  tlsFailed: 'Of these, ended by an error of TLS: most of these clients do not believe the certificate',
  refusedPlain: 'Requests without TLS that were sent to https: --tls required',
  streamsTimedOut: 'HTTP/2 requests that did not arrive whole in time',
  calls: 'Calls of the typed service, by any protocol',
  publishes: 'Publications asked for',
  publishesLimited: 'Publications refused: their address had made as many as it may',
  lists: 'Lists and watches of swarms asked for with a token',
  wrongTokens: 'Calls with a token that is none of this cluster',
  badRequests: 'Requests that were no HTTP, or too long',
  pages: 'Requests for anything but announce and scrape',
  announces: 'Announces received',
  scrapes: 'Scrapes received',
  answered: 'Announces and scrapes answered with peers or counts',
  refusedQuery: 'Requests answered with a failure: the query was not understood',
  refusedAddress: 'Announces answered with a failure: the address may not be a peer',
  refusedForwarded: 'Announces answered with a failure: a trusted proxy did not say who asks',
  notStored:
    'Changes answered with peers and not stored: there were too many, and who sent them had the most',
  portless: 'Announces with port 0: answered with peers, not stored',
  privateAnnounces:
    'Announces from addresses that no peer on the Internet has: private, loopback, not to be routed',
  refusedAccess: 'Announces answered with a failure: the access lists forbid the torrent',
  refusedTicket:
    'Announces and scrapes answered with a failure: no ticket where one is needed, or none that is valid',
  refusedFullDisk: 'Changes answered with a failure: they cannot be stored now',
  parked: 'Changes that waited for a majority',
  parkedFull: 'Changes answered 503: as many as may wait were waiting',
  parkedLate: 'Changes answered 503: no outcome in time (they may still take effect)',
  parkedUnknown: 'Changes answered 503: appended, not committed',
  waited: 'Requests that waited for a leader',
  waitingFull: 'Requests answered 503: as many as may wait for a leader were waiting',
  waitingLate: 'Requests answered 503: no leader in time',
  gone: 'Clients that left before their answer',
  touchesDropped: 'Refreshes answered but not passed on: the ring was full (the next refresh mends it)',
} as const

export type HttpCounter = keyof typeof HTTP_COUNTERS
export type HttpCounts = { [K in HttpCounter]: number }

export const httpCounts = (): HttpCounts =>
  Object.fromEntries(Object.keys(HTTP_COUNTERS).map((name) => [name, 0])) as HttpCounts
