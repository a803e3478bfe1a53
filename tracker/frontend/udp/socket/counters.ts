// Counters of a UDP worker, in shared memory. The worker writes them, and the main thread reads them for
// /metrics.

/** All counters, in buffer order. Names that end in `Now` are gauges, and the others only increase. */
export const UDP_COUNTERS = [
  /** Datagrams received. */
  'received',
  /** Responses passed to the kernel. */
  'responses',
  'connects',
  'announces',
  'scrapes',
  /** Error responses. */
  'errors',
  /** Datagrams shorter than 16 bytes. Dropped. */
  'tooShort',
  /** Connect requests without the BEP 15 protocol_id. Dropped. */
  'badMagic',
  /** Requests whose connection ID is invalid, expired or for another address. Dropped. */
  'badConnectionId',
  /** Truncated requests with a valid connection ID. They get an error response. */
  'malformed',
  /** Requests with a valid connection ID and an unknown action. They get an error response. */
  'badAction',
  /** Announces for an info_hash that the access lists forbid. They get an error response. */
  'denied',
  /** Announces and scrapes with a missing or invalid passkey. They get an error response. */
  'refusedPasskey',
  /**
   * Announces from a bogon address, or from a private one while those are disabled. They get an error
   * response.
   */
  'refusedAddress',
  /** Announces from non-public addresses: private, loopback, link-local or unroutable. */
  'privateAnnounces',
  /** Refreshes passed to the replica thread. */
  'refreshes',
  /** Refreshes dropped because the ring was full. The peer's next announce makes up for them. */
  'refreshesDropped',
  /** Announces that waited for their change to be committed. */
  'pending',
  /** Waiting announces that were committed and got a response. */
  'committed',
  /** Waiting announces whose change was rejected. They get an error response. */
  'refused',
  /** Waiting announces whose outcome is unknown. They get no response. */
  'unknown',
  /** Waiting announces whose outcome arrived after `requestTimeoutMs`. They get no response. */
  'pendingTimedOut',
  /** Announces dropped because too many were waiting for a commit. */
  'pendingFull',
  /** Requests that waited for a leader. */
  'waited',
  /** Requests dropped because too many were waiting for a leader. */
  'waitingFull',
  /** Requests dropped because no leader appeared within `requestTimeoutMs`. */
  'waitingTimedOut',
  /** Responses dropped because the lease expired between building and sending them. */
  'leaseLost',
  /** Announces whose swarm changed during every read attempt. They are treated as changes. */
  'busySwarms',
  /** Responses that the kernel rejected with an error specific to that datagram. */
  'sendErrors',
  /** Responses dropped because the socket's send buffer was full. */
  'sendDropped',
  /** Datagrams dropped because the kernel's receive buffer (or, without native sockets, our own) was full. */
  'socketDrops',
  /** System calls that received at least one datagram. */
  'batches',
  /** Number of times that the worker slept. */
  'sleeps',
  /** Datagrams that proxies forwarded for clients. */
  'proxied',
  /** Datagrams to the proxy port from untrusted addresses. Dropped. */
  'proxiedUntrusted',
  /** Datagrams from proxies with a malformed or incomplete PROXY header. Dropped. */
  'proxiedMalformed',
  /**
   * Datagrams to the multicast group while another replica is the leader, which responds to them. Dropped.
   */
  'groupElsewhere',
  /**
   * Datagrams to the multicast group that arrived before this replica became leader. Dropped, because the
   * previous leader may have responded.
   */
  'groupBefore',
  /** Requests for peers found by Local Service Discovery (BEP 14) that may not be added. Dropped. */
  'localRefused',
  /** Datagrams from denied networks. Dropped. */
  'deniedNetwork',
  /** Datagrams from heavy senders that were deferred until other clients had been served. */
  'servedLast',
  /**
   * Datagrams from the heaviest senders that did not fit into the backlog or waited there for a second.
   * Dropped.
   */
  'overBudget',
  /** Rate-limited changes. They get a response from the table but are not stored. */
  'notStored',
  /** Number of interface queues served by AF_XDP. */
  'xdpQueuesNow',
  /** Announces currently waiting for a commit. */
  'pendingNow',
  /** Requests currently waiting for a leader. */
  'waitingNow',
] as const
export type UdpCounter = (typeof UDP_COUNTERS)[number]

const INDEX = Object.fromEntries(UDP_COUNTERS.map((name, i) => [name, i])) as Record<UdpCounter, number>

export const RECEIVED = INDEX.received
export const RESPONSES = INDEX.responses
export const CONNECTS = INDEX.connects
export const ANNOUNCES = INDEX.announces
export const SCRAPES = INDEX.scrapes
export const ERRORS = INDEX.errors
export const TOO_SHORT = INDEX.tooShort
export const BAD_MAGIC = INDEX.badMagic
export const BAD_CONNECTION_ID = INDEX.badConnectionId
export const MALFORMED = INDEX.malformed
export const BAD_ACTION = INDEX.badAction
export const DENIALS = INDEX.denied
export const REJECTED_PASSKEY = INDEX.refusedPasskey
export const REJECTED_ADDRESS = INDEX.refusedAddress
export const PRIVATE_ANNOUNCES = INDEX.privateAnnounces
export const REFRESHES_QUEUED = INDEX.refreshes
export const REFRESHES_DROPPED = INDEX.refreshesDropped
export const COMMITS_AWAITED = INDEX.pending
export const COMMITTED = INDEX.committed
export const REJECTED_CHANGES = INDEX.refused
export const UNKNOWN_OUTCOMES = INDEX.unknown
export const COMMIT_TIMEOUTS = INDEX.pendingTimedOut
export const PENDING_FULL = INDEX.pendingFull
export const WAITED = INDEX.waited
export const WAITING_FULL = INDEX.waitingFull
export const WAITING_TIMEOUTS = INDEX.waitingTimedOut
export const LEASE_LOST = INDEX.leaseLost
export const BUSY_SWARMS = INDEX.busySwarms
export const SEND_ERRORS = INDEX.sendErrors
export const SEND_DROPPED = INDEX.sendDropped
export const SOCKET_DROPS = INDEX.socketDrops
export const BATCHES = INDEX.batches
export const SLEEPS = INDEX.sleeps
export const PROXIED = INDEX.proxied
export const PROXIED_UNTRUSTED = INDEX.proxiedUntrusted
export const PROXIED_MALFORMED = INDEX.proxiedMalformed
export const GROUP_ELSEWHERE = INDEX.groupElsewhere
export const GROUP_BEFORE = INDEX.groupBefore
export const LOCAL_REFUSED = INDEX.localRefused
export const DENIED_NETWORK = INDEX.deniedNetwork
export const SERVED_LAST = INDEX.servedLast
export const OVER_BUDGET = INDEX.overBudget
export const NOT_STORED = INDEX.notStored
export const XDP_QUEUES_NOW = INDEX.xdpQueuesNow
export const PENDING_NOW = INDEX.pendingNow
export const WAITING_NOW = INDEX.waitingNow

/**
 * One float64 per counter, exact up to 2^53. Each is aligned and has a single writer, so reads are never
 * torn.
 */
export type Counts = Float64Array<SharedArrayBuffer>

export const counterBuffer = (): SharedArrayBuffer => new SharedArrayBuffer(UDP_COUNTERS.length * 8)
export const countsOf = (buffer: SharedArrayBuffer): Counts => new Float64Array(buffer)

/** Returns each counter summed over all workers. */
export function sumCounters(all: readonly Counts[]): Record<UdpCounter, number> {
  const sums = {} as Record<UdpCounter, number>
  UDP_COUNTERS.forEach((name, i) => {
    sums[name] = all.reduce((sum, counts) => sum + counts[i]!, 0)
  })
  return sums
}
