// The share of one client in a resource whose slots cannot be taken back, such as accounting runs. The
// share shrinks as the resource fills, so that a few clients cannot use it up.

/**
 * Returns the number of slots up to which one client may acquire more, while all clients hold `usedCount`.
 * A single client can reach a quarter of `capacity`. The last eighth is only for clients with fewer than
 * `minShare` slots.
 */
export function shrinkingShareOf(capacity: number, usedCount: number, minShare: number): number {
  return Math.max(minShare, (((capacity * 7) / 8 - usedCount) * 2) / 5)
}
