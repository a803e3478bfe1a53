// The timeouts that follow from `--keepalive`, which the replica and the front ends must agree on.

/** The election timeout, in keepalive intervals. */
export const MAX_MISSED_KEEPALIVES = 2
/** Time allowed for an election, so that requests survive a failover. */
const ELECTION_ALLOWANCE_MS = 1500
export const DEFAULT_KEEPALIVE_MS = 1000
/** The fixed waits of clients and of the operator outlast an election up to this keepalive. */
export const MAX_KEEPALIVE_MS = 10_000

type Keepalive = { readonly keepaliveMs: number }

/** Returns the election timeout, which no lease outlasts. */
export function electionTimeoutMsOf({ keepaliveMs }: Keepalive): number {
  return keepaliveMs * MAX_MISSED_KEEPALIVES
}

/**
 * Returns how long a request waits for a leader or for its change to commit. A request that waited longer in
 * a buffer is dropped.
 */
export function requestTimeoutMsOf(keepalive: Keepalive): number {
  return electionTimeoutMsOf(keepalive) + ELECTION_ALLOWANCE_MS
}

/**
 * Returns how much longer the election timeout is than by default, or 0. Add it to each wait that must
 * outlast an election, or a transfer to a restarted member, which cannot campaign for one timeout.
 */
export function extraElectionMsOf({ keepaliveMs }: Keepalive): number {
  return MAX_MISSED_KEEPALIVES * Math.max(0, keepaliveMs - DEFAULT_KEEPALIVE_MS)
}
