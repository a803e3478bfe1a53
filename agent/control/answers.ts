// Answers to commands that carry a key, so that a command that comes twice (a page that lost its connection
// says again what was not answered) is done once. Refuses: to remember for ever.

import { createHash } from 'node:crypto'
import { Refusal } from './refusal.ts'

/** So long after it came, milliseconds. */
const KEPT_MS = 3600_000
const KEPT_MOST = 10_000

type Kept<T> = { readonly sum: string; readonly atMs: number; readonly answer: Promise<T> }

export class Answers<T> {
  private readonly kept = new Map<string, Kept<T>>()

  get size(): number {
    return this.kept.size
  }

  /**
   * Of what was asked with this key before, or now of `begin`. `asked`: the same each time, or it is refused.
   */
  once(key: string, asked: string, nowMs: number, begin: () => Promise<T>): Promise<T> {
    const sum = createHash('sha256').update(asked).digest('base64')
    const known = this.kept.get(key)
    if (known !== undefined && nowMs - known.atMs < KEPT_MS) {
      if (known.sum === sum) return known.answer
      return Promise.reject(new Refusal('malformed', 'key: already used for a different command'))
    }
    this.kept.delete(key)
    // In the order in which they came.
    for (const [old, { atMs }] of this.kept) {
      if (this.kept.size < KEPT_MOST && nowMs - atMs < KEPT_MS) break
      this.kept.delete(old)
    }
    const answer = begin()
    this.kept.set(key, { sum, atMs: nowMs, answer })
    return answer
  }
}
