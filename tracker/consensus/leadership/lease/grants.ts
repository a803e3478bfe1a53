// Read leases of a follower or learner. The leader grants them, and each grant takes effect once its commit
// index is applied. Grants do not outlive their term.

import { followerLeaseExpiryMs, type LeaseGrant } from './expiry.ts'

/**
 * Maximum number of lease grants that wait for their commit index to be applied. When the list is full, the
 * newest grant replaces the last one.
 */
const MAX_PENDING_GRANTS = 64

export class FollowerLeaseGrants {
  private readonly leaseDurationMs: number
  private leaseUntilMs = Number.NEGATIVE_INFINITY
  private grantsAwaitingApply: { commit: number; untilMs: number }[] = []

  constructor(leaseMs: number) {
    this.leaseDurationMs = leaseMs
  }

  /** Discards all grants. Called when the term or the leader changes. */
  clear(): void {
    this.leaseUntilMs = Number.NEGATIVE_INFINITY
    this.grantsAwaitingApply = []
  }

  /** Adds the read lease granted in a leader's frame of the current term. */
  add(grant: LeaseGrant, applied: number): void {
    const untilMs = followerLeaseExpiryMs(grant, Number.POSITIVE_INFINITY, this.leaseDurationMs)
    if (!(untilMs > this.leaseUntilMs)) return
    if (grant.leaderCommitIndex <= applied) {
      this.leaseUntilMs = untilMs
      return
    }
    const last = this.grantsAwaitingApply.at(-1)
    // Frames may be reordered. Ignore a grant for an older commit index, and keep the later expiry for the
    // same one.
    if (last !== undefined && grant.leaderCommitIndex <= last.commit) {
      if (grant.leaderCommitIndex === last.commit) last.untilMs = Math.max(last.untilMs, untilMs)
    } else if (this.grantsAwaitingApply.length < MAX_PENDING_GRANTS)
      this.grantsAwaitingApply.push({ commit: grant.leaderCommitIndex, untilMs })
    else this.grantsAwaitingApply[MAX_PENDING_GRANTS - 1] = { commit: grant.leaderCommitIndex, untilMs }
  }

  /**
   * Returns the time until which reads may be served at index `applied`, or -Infinity if there is no lease.
   */
  untilMs(applied: number): number {
    while (this.grantsAwaitingApply[0] !== undefined && this.grantsAwaitingApply[0].commit <= applied)
      this.leaseUntilMs = Math.max(this.leaseUntilMs, this.grantsAwaitingApply.shift()!.untilMs)
    return this.leaseUntilMs
  }
}
