// Work queue of resource keys, with deduplication, delays and backoff after failures. A key is not returned
// again while it is being processed, so a cluster is never reconciled concurrently. The queue has no timers:
// callers pass in the time and use `nextDueAtMs` to decide how long to sleep.

import { type Backoff, backoffMs } from '@skep/wire/backoff.ts'

export type WorkQueue = {
  /**
   * Makes the key due at `atMs`, unless it is already due earlier. If it is being processed, it becomes due
   * again afterwards.
   */
  add(key: string, atMs: number): void
  /** Called after each `add`. The workers set it, so that they wake up. */
  onAdd?: () => void
  /**
   * Returns the most overdue key, or null if none is due. The caller must then call `markSucceeded` or
   * `markFailed`.
   */
  takeDueKey(nowMs: number): string | null
  /**
   * Marks a successful reconcile. The key is due again at `againAtMs` or, if that is null, when it is next
   * added.
   */
  markSucceeded(key: string, againAtMs: number | null): void
  /**
   * Marks a failed reconcile and returns the backoff delay, which doubles with each consecutive failure.
   * `random` is a random number from 0 to 1 for jitter.
   */
  markFailed(key: string, nowMs: number, random: number): number
  /** Returns when the next key is due, or null if none is queued. */
  nextDueAtMs(): number | null
  /** Returns the number of queued keys, whether due or delayed. */
  size(): number
}

export function createWorkQueue(backoff: Backoff = { initialMs: 500, maxMs: 60_000 }): WorkQueue {
  const due = new Map<string, number>()
  /** Keys being reconciled, mapped to the time at which they are due again, or to null if they are not. */
  const running = new Map<string, number | null>()
  const failures = new Map<string, number>()
  const sooner = (a: number | null | undefined, b: number): number => (a == null ? b : Math.min(a, b))

  const end = (key: string, againAtMs: number | null): void => {
    const meanwhile = running.get(key)
    running.delete(key)
    const at = againAtMs === null ? (meanwhile ?? null) : sooner(meanwhile, againAtMs)
    if (at !== null) due.set(key, sooner(due.get(key), at))
  }
  return {
    add(key, atMs) {
      if (running.has(key)) running.set(key, sooner(running.get(key), atMs))
      else due.set(key, sooner(due.get(key), atMs))
      this.onAdd?.()
    },
    takeDueKey(nowMs) {
      let found: string | null = null
      for (const [key, at] of due) if (at <= nowMs && (found === null || at < due.get(found)!)) found = key
      if (found === null) return null
      due.delete(found)
      running.set(found, null)
      return found
    },
    markSucceeded(key, againAtMs) {
      failures.delete(key)
      end(key, againAtMs)
    },
    markFailed(key, nowMs, random) {
      const count = failures.get(key) ?? 0
      failures.set(key, count + 1)
      const waitMs = backoffMs(backoff, count) * (0.75 + random / 2)
      // Ignore calls to `add` for this key that were made during the failed reconcile. They would bypass the
      // backoff and cause a hot loop.
      running.set(key, null)
      end(key, nowMs + waitMs)
      return waitMs
    },
    nextDueAtMs: () => (due.size === 0 ? null : Math.min(...due.values())),
    size: () => due.size,
  }
}
