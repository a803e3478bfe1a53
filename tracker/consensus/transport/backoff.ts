// Exponential backoff with jitter for redialing a replica.

import { backoffMs } from '@skep/wire/backoff.ts'

const INITIAL_BACKOFF_MS = 50
/**
 * Default maximum delay between dials. It is half the usual election timeout, so that a restarted member is
 * reconnected before an election starts.
 */
const MAX_BACKOFF_MS = 1000
/** Delay before redialing after a rejection, which usually needs an administrator to resolve. */
const BACKOFF_AFTER_REJECTION_MS = 2000

/**
 * Returns the delay before the next dial. `failures` is the number of consecutive failures, at least 1.
 * `random`, in [0, 1), shortens the delay by up to half.
 */
export function redialBackoffMs(
  failures: number,
  refused: boolean,
  random: number,
  maxMs = MAX_BACKOFF_MS,
): number {
  const baseMs = refused
    ? BACKOFF_AFTER_REJECTION_MS
    : backoffMs({ initialMs: INITIAL_BACKOFF_MS, maxMs }, failures - 1)
  return baseMs * (1 - random / 2)
}
