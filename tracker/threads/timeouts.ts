// The timeouts that follow from `--keepalive`, which the replica and the front ends must agree on.

/** The election timeout, in keepalive intervals. */
export const MAX_MISSED_KEEPALIVES = 2
/** Time allowed for an election, so that requests survive a failover. */
const ELECTION_ALLOWANCE_MS = 1500
const MAX_REQUEST_TIMEOUT_MS = 60_000

/** Returns the election timeout, which no lease outlasts. */
export function electionTimeoutMsOf({ keepaliveMs }: { readonly keepaliveMs: number }): number {
  return keepaliveMs * MAX_MISSED_KEEPALIVES
}

/**
 * Returns how long a request waits for a leader or for its change to commit. A request that waited longer in
 * a buffer is dropped.
 */
export function requestTimeoutMsOf({ keepaliveMs }: { readonly keepaliveMs: number }): number {
  return Math.min(MAX_REQUEST_TIMEOUT_MS, keepaliveMs * MAX_MISSED_KEEPALIVES + ELECTION_ALLOWANCE_MS)
}
