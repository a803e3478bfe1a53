// The results of the announce pipeline (pipeline.ts). An outcome ends a request. A step tells the front end
// what to do before the request has an outcome.
//
// A forwarded response carries the outcome's number, so the numbers are part of the format between shards.

/** Each outcome's label in the metrics and its meaning, in the order of the numbers below. */
export const OUTCOME_HELP = {
  served: 'Got a response that needed no commit',
  committed: 'Changed its swarm and got a response after the commit',
  shed: 'An anonymous join over the rate limit, which got peers and a short interval but was not stored',
  invalid: 'Was malformed, or used HTTP while that is turned off',
  no_client_address: 'Came through a trusted proxy that sent no client address',
  denied_network: 'Came from a denied network',
  denied_address: 'Came from a bogon address, or from a private one while those are disabled',
  denied_torrent: 'Named a torrent that the access lists forbid',
  unauthorized:
    'Had no valid passkey or signature, broke a rule of its passkey, or came from a denied client',
  rate_limited: 'Was over the rate limit and could not be shed',
  peer_limit: "Was over the limit on a replica's or a connection's WebTorrent peers",
  cannot_store: 'Could not be stored, as on a full disk',
  busy: 'Found a queue full',
  no_leader: 'Could not be served because the replica had no leader',
  shard_unavailable: 'Could not reach the shard that owns its torrent',
  expired: 'May have waited in a buffer for longer than the request timeout',
  shutting_down: 'Arrived while the replica was stopping',
  commit_unknown: 'Was not committed in time, but may still take effect',
  config_outdated: 'Would have been rejected, but shard 0 may have granted access that this shard lacks',
  allow_list_outdated: 'Named a torrent that is not on the allow list, which a restore has made outdated',
} as const

export type OutcomeName = keyof typeof OUTCOME_HELP
export const OUTCOME_NAMES = Object.keys(OUTCOME_HELP) as readonly OutcomeName[]

// The order matters: successes come first, then permanent failures, then temporary ones.
export const SERVED = 0
export const COMMITTED = 1
export const SHED = 2
export const INVALID = 3
export const NO_CLIENT_ADDRESS = 4
export const DENIED_NETWORK = 5
export const DENIED_ADDRESS = 6
export const DENIED_TORRENT = 7
export const UNAUTHORIZED = 8
export const RATE_LIMITED = 9
export const PEER_LIMIT = 10
export const CANNOT_STORE = 11
export const BUSY = 12
export const NO_LEADER = 13
export const SHARD_UNAVAILABLE = 14
export const EXPIRED = 15
export const SHUTTING_DOWN = 16
export const COMMIT_UNKNOWN = 17
export const CONFIG_OUTDATED = 18
export const ALLOW_LIST_OUTDATED = 19

export type Success = typeof SERVED | typeof COMMITTED | typeof SHED
type PermanentFailure =
  | typeof INVALID
  | typeof NO_CLIENT_ADDRESS
  | typeof DENIED_NETWORK
  | typeof DENIED_ADDRESS
  | typeof DENIED_TORRENT
  | typeof UNAUTHORIZED
type TemporaryFailure =
  | typeof RATE_LIMITED
  | typeof PEER_LIMIT
  | typeof CANNOT_STORE
  | typeof BUSY
  | typeof NO_LEADER
  | typeof SHARD_UNAVAILABLE
  | typeof EXPIRED
  | typeof SHUTTING_DOWN
  | typeof COMMIT_UNKNOWN
  | typeof CONFIG_OUTDATED
  | typeof ALLOW_LIST_OUTDATED
export type Outcome = Success | PermanentFailure | TemporaryFailure
/** What the pipeline returns: an outcome, or one of the steps below. */
export type PipelineResult =
  Outcome | typeof ADMITTED | typeof AWAIT_LEASE | typeof AWAIT_COMMIT | typeof FORWARD | typeof RETRY_READ

/** Step: the request has passed the checks so far. */
export const ADMITTED = 32
/** Step: keep the request until this replica has a read lease, then submit it again. */
export const AWAIT_LEASE = 33
/** Step: queue the change record for the Raft log, then pass the result to `afterCommit`. */
export const AWAIT_COMMIT = 34
/** Step: pass the request to the shard that owns its torrent. */
export const FORWARD = 35
/** Step: the replica thread was modifying the swarm. Repeat the call shortly. */
export const RETRY_READ = 36

/** True if the client gets counts and peers. */
export function isSuccess(result: PipelineResult): result is Success {
  return result <= SHED
}

export function isOutcome(result: PipelineResult): result is Outcome {
  return result < ADMITTED
}

/** True if the same request may succeed soon. */
export function isTemporaryFailure(outcome: Outcome): boolean {
  return outcome >= RATE_LIMITED
}

/** True for a temporary failure that usually ends within seconds, and that no person needs to know of. */
export function isBriefFailure(outcome: Outcome): boolean {
  return isTemporaryFailure(outcome) && outcome !== CANNOT_STORE && outcome !== ALLOW_LIST_OUTDATED
}

/** The failure messages that need no details of the request. */
export const FAILURE_MESSAGES: Readonly<Record<number, string>> = {
  [NO_CLIENT_ADDRESS]: 'the proxy in front of this tracker did not send the client address (X-Forwarded-For)',
  [DENIED_NETWORK]: 'your network is denied here',
  [DENIED_TORRENT]: 'unregistered torrent',
  [RATE_LIMITED]: 'too many announces, try again',
  [PEER_LIMIT]: 'too many WebTorrent peers on this replica or connection',
  [CANNOT_STORE]: 'tracker cannot store this now, try again',
  [BUSY]: 'tracker is busy',
  [NO_LEADER]: 'tracker has no leader now',
  [SHARD_UNAVAILABLE]: 'the shard of this torrent is unavailable, try again',
  [EXPIRED]: 'tracker did not read this request in time, try again',
  [SHUTTING_DOWN]: 'tracker is stopping',
  [COMMIT_UNKNOWN]: 'tracker could not store this in time',
  [CONFIG_OUTDATED]: 'tracker cannot check your access now, try again',
  // Cleanup tools delete a torrent whose message has words such as "unregistered", "unknown" or "not found".
  [ALLOW_LIST_OUTDATED]: 'tracker is waiting for its list of torrents after a restore, keep seeding',
}
