// Exponential backoff between the attempts of an operation. Callers add their own jitter.

/** The first and the longest delay of a backoff. Both are positive. */
export type Backoff = { readonly initialMs: number; readonly maxMs: number }

/**
 * Returns the delay before a retry, in milliseconds. It is `initialMs` if `previousRetries` is 0, and doubles
 * with each previous retry up to `maxMs`. The count may be arbitrarily large.
 */
export function backoffMs({ initialMs, maxMs }: Backoff, previousRetries: number): number {
  return Math.min(maxMs, initialMs * 2 ** previousRetries)
}
