// Counters of a UDP worker, in shared memory. The worker writes them, and the main thread reads them for
// /metrics. The outcomes of announces and scrapes are counted in announce/counts.ts.

/**
 * The meaning of each counter, in buffer order. Keys that end in `Now` are gauges, and the others only
 * increase.
 */
const UDP_COUNTER_HELP = {
  received: 'Datagrams received',
  responses: 'Responses passed to the kernel',
  connects: 'Connect requests',
  connectsDropped: 'Connect requests that waited too long for a leader, or found their queue full (dropped)',
  errors: 'Error responses',
  tooShort: 'Datagrams shorter than 16 bytes (dropped)',
  badMagic: 'Connect requests without the BEP 15 protocol_id (dropped)',
  badConnectionId: 'Requests whose connection ID is invalid, expired or for another address (dropped)',
  badAction: 'Requests with a valid connection ID and an unknown action. They get an error response',
  waited: 'Requests that waited for a leader',
  leaseLost: 'Responses dropped because the lease expired between building and sending them',
  busySwarms: 'Announces whose swarm changed during every read attempt. They are treated as changes',
  sendErrors: 'Responses that the kernel rejected with an error specific to that datagram',
  sendDropped: "Responses dropped because the socket's send buffer was full",
  socketDrops:
    "Datagrams dropped because the kernel's receive buffer (or, without native sockets, the worker's) was full",
  batches: 'System calls that received at least one datagram',
  sleeps: 'Number of times that the worker slept',
  idleMilliseconds: 'Time for which the workers slept',
  proxied: 'Datagrams that proxies forwarded for clients',
  proxiedUntrusted: 'Datagrams to the proxy port from untrusted addresses (dropped)',
  proxiedMalformed: 'Datagrams from proxies with a malformed or incomplete PROXY header (dropped)',
  multicastNotLeader:
    'Datagrams to the multicast group while another replica is the leader, which responds to them (dropped)',
  multicastStale:
    'Datagrams to the multicast group that arrived before this replica became leader. Dropped, because the previous leader may have responded',
  deniedNetwork: 'Datagrams from denied networks (dropped)',
  deprioritized: 'Datagrams from heavy senders that were deferred until other clients had been served',
  backlogDropped:
    'Datagrams from the heaviest senders that did not fit into the backlog or waited there for the request timeout (dropped)',
  forwarded: 'Announces and scrapes passed to the shard that owns their torrent',
  multicastOtherShard: 'Datagrams to the multicast group to which another shard responds (dropped)',
  pendingNow: 'Announces currently waiting for a commit',
  waitingNow: 'Requests currently waiting for a leader',
} as const
export type UdpCounter = keyof typeof UDP_COUNTER_HELP
export const UDP_COUNTER_NAMES = Object.keys(UDP_COUNTER_HELP) as readonly UdpCounter[]

const COUNTER_INDEX = Object.fromEntries(UDP_COUNTER_NAMES.map((name, i) => [name, i])) as Record<
  UdpCounter,
  number
>

export const DATAGRAMS_RECEIVED = COUNTER_INDEX.received
export const RESPONSES = COUNTER_INDEX.responses
export const CONNECTS = COUNTER_INDEX.connects
export const DROPPED_CONNECTS = COUNTER_INDEX.connectsDropped
export const ERRORS = COUNTER_INDEX.errors
export const DATAGRAMS_TOO_SHORT = COUNTER_INDEX.tooShort
export const BAD_PROTOCOL_ID = COUNTER_INDEX.badMagic
export const BAD_CONNECTION_ID = COUNTER_INDEX.badConnectionId
export const BAD_ACTION = COUNTER_INDEX.badAction
export const WAITED_FOR_LEADER = COUNTER_INDEX.waited
export const RESPONSES_DROPPED_LEASE_LOST = COUNTER_INDEX.leaseLost
export const SWARM_READ_CONFLICTS = COUNTER_INDEX.busySwarms
export const SEND_ERRORS = COUNTER_INDEX.sendErrors
export const DROPPED_SEND_BUFFER_FULL = COUNTER_INDEX.sendDropped
export const RECEIVE_BUFFER_DROPS = COUNTER_INDEX.socketDrops
export const RECEIVED_BATCHES = COUNTER_INDEX.batches
export const WORKER_SLEEPS = COUNTER_INDEX.sleeps
export const IDLE_MILLISECONDS = COUNTER_INDEX.idleMilliseconds
export const PROXIED_DATAGRAMS = COUNTER_INDEX.proxied
export const FROM_UNTRUSTED_PROXY = COUNTER_INDEX.proxiedUntrusted
export const MALFORMED_PROXY_HEADERS = COUNTER_INDEX.proxiedMalformed
export const MULTICAST_DROPPED_BY_FOLLOWER = COUNTER_INDEX.multicastNotLeader
export const MULTICAST_BEFORE_LEADERSHIP = COUNTER_INDEX.multicastStale
export const DENIED_NETWORK = COUNTER_INDEX.deniedNetwork
export const HEAVY_SENDER_DEFERRED = COUNTER_INDEX.deprioritized
export const HEAVY_SENDER_DROPPED = COUNTER_INDEX.backlogDropped
export const FORWARDED = COUNTER_INDEX.forwarded
export const MULTICAST_FOR_OTHER_SHARD = COUNTER_INDEX.multicastOtherShard
export const AWAITING_COMMIT_GAUGE = COUNTER_INDEX.pendingNow
export const AWAITING_LEADER_GAUGE = COUNTER_INDEX.waitingNow

/**
 * One float64 per counter, exact up to 2^53. Each is aligned and has a single writer, so reads are never
 * torn.
 */
export type UdpCounterArray = Float64Array<SharedArrayBuffer>

export function createCounterBuffer(): SharedArrayBuffer {
  return new SharedArrayBuffer(UDP_COUNTER_NAMES.length * 8)
}

export function counterArrayOver(buffer: SharedArrayBuffer): UdpCounterArray {
  return new Float64Array(buffer)
}

/** Returns each counter summed over all workers. */
export function sumCounters(all: readonly UdpCounterArray[]): Record<UdpCounter, number> {
  const sums = {} as Record<UdpCounter, number>
  UDP_COUNTER_NAMES.forEach((name, i) => {
    sums[name] = all.reduce((sum, counts) => sum + counts[i]!, 0)
  })
  return sums
}
