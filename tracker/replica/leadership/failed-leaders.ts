// The members that have failed to serve this one as its leader, or to take over from it. A leader that
// cannot serve its own clients lists itself.

import { backoffMs } from './backoff.ts'

/** A served member avoids a failed leader for this long. */
const AVOIDANCE_MS = 600_000

export class FailedLeaders {
  /** `count` is the number of terms in which the leader has failed since this member was last served. */
  private readonly failures = new Map<
    number,
    { count: number; readonly term: number; readonly atMs: number }
  >()

  add(id: number, term: number, nowMs: number): void {
    const earlier = this.failures.get(id)
    const count = Math.max(1, (earlier?.count ?? 0) + Number(earlier?.term !== term))
    this.failures.set(id, { count, term, atMs: nowMs })
  }

  /** Records that this member has been served since `sinceMs`, so the faults up to then have ended. */
  onServed(sinceMs: number): void {
    for (const failure of this.failures.values()) if (failure.atMs <= sinceMs) failure.count = 0
  }

  /** Forgets a member's failure, for example because a restart may have repaired it. */
  delete(id: number): void {
    this.failures.delete(id)
  }

  /** Returns true if `id` is avoided. An unserved member avoids only those that have failed in this fault. */
  has(id: number, nowMs: number, isUnserved = false): boolean {
    const failure = this.failures.get(id)
    return (
      failure !== undefined && nowMs - failure.atMs < (isUnserved ? backoffMs(failure.count) : AVOIDANCE_MS)
    )
  }
}
