// Assertions for states that only a bug can cause. A replica that stops is better than one that continues
// with a wrong state, and passes it on in a snapshot or as the leader.

/**
 * Throws an error that names the broken `rule`, and the `value` that broke it, unless `holds` is true. It
 * allocates nothing otherwise, so pass a constant `rule`.
 */
export function invariant(holds: boolean, rule: string, value: number): asserts holds {
  if (!holds) throw new Error(`invariant violated: ${rule} (found ${value})`)
}
