// Limits on the number of voters in a Raft group.

/** Maximum number of voters. Seven tolerate three failures, and more would only add latency. */
export const MAX_VOTERS = 7

/** Returns the largest odd number up to `n`, at least 1. */
export function largestOddUpTo(n: number): number {
  return Math.max(1, n % 2 === 1 ? n : n - 1)
}
