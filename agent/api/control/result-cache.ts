// Caches command results by idempotency key, so that a command runs only once even if a client resends it
// after reconnecting. The cache is bounded by age and size.

import { hash } from 'node:crypto'
import { CommandError } from '../../session/state/command-error.ts'

/** Time for which a result is cached after the command arrived, in milliseconds. */
const RESULT_TTL_MS = 3600_000
const MAX_ENTRIES = 10_000

type CacheEntry<T> = {
  readonly requestHash: string
  readonly cachedAtMs: number
  readonly result: Promise<T>
}

export class IdempotencyCache<T> {
  private readonly entriesByIdempotencyKey = new Map<string, CacheEntry<T>>()

  get size(): number {
    return this.entriesByIdempotencyKey.size
  }

  /**
   * Returns the cached result for `key`, or calls `execute` and caches its result. Rejects if the key was
   * used before with a different `request`.
   */
  runOnce(key: string, request: string, nowMs: number, execute: () => Promise<T>): Promise<T> {
    const requestHash = hash('sha256', request, 'base64')
    const known = this.entriesByIdempotencyKey.get(key)
    if (known !== undefined && nowMs - known.cachedAtMs < RESULT_TTL_MS) {
      if (known.requestHash === requestHash) return known.result
      return Promise.reject(new CommandError('malformed', 'key: already used for a different command'))
    }
    this.entriesByIdempotencyKey.delete(key)
    // The map iterates in insertion order, so the oldest entries are evicted first.
    for (const [old, { cachedAtMs }] of this.entriesByIdempotencyKey) {
      if (this.entriesByIdempotencyKey.size < MAX_ENTRIES && nowMs - cachedAtMs < RESULT_TTL_MS) break
      this.entriesByIdempotencyKey.delete(old)
    }
    const result = execute()
    this.entriesByIdempotencyKey.set(key, { requestHash, cachedAtMs: nowMs, result })
    return result
  }
}
