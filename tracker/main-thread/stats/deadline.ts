// Bounds the wait for a read that may hang, so that the status and the metrics always respond.

import { monotonicMs } from '../../threads/state.ts'

const READ_TIMEOUT_MS = 600

/**
 * Returns a function that resolves with the result of `read` and 0. While a read is overdue, it resolves with
 * the previous result and the age of that read in milliseconds, and starts no other read. Without `last`, the
 * first read has no deadline.
 */
export function withReadDeadline<T>(read: () => Promise<T>, last?: T): () => Promise<[T, number]> {
  let isInTime: Promise<boolean> | null = null
  let startedAtMs = 0
  return async () => {
    isInTime ??= new Promise((resolve, reject) => {
      startedAtMs = monotonicMs()
      // If this thread was the late one, the result is read before the immediate runs.
      const timer = setTimeout(() => last !== undefined && setImmediate(resolve, false), READ_TIMEOUT_MS)
      read().then((result) => {
        clearTimeout(timer)
        last = result
        isInTime = null
        resolve(true)
      }, reject)
    })
    const overdueMs = (await isInTime) ? 0 : monotonicMs() - startedAtMs
    return [last!, overdueMs]
  }
}
