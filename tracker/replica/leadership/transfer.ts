// Graceful leadership transfer. The leader stops proposing, applies what it has proposed and waits for the
// target to catch up, then asks Raft to transfer. No proposal is lost, and requests are delayed only briefly.
// The transfer fails if the target does not catch up in time.

import type { Progress } from '@skep/raft'

export type LeadershipTransferInput = {
  readonly nowMs: number
  readonly isLeader: boolean
  readonly term: number
  readonly applied: number
  readonly lastIndex: number
  readonly progress: readonly Progress[]
  /** Target of the transfer in progress in the Raft core, or 0 for none. */
  readonly transferee: number
}

export type LeadershipTransferStep =
  | { readonly kind: 'wait' }
  /** Ask Raft to transfer leadership to `to` now. */
  | { readonly kind: 'move'; readonly to: number }
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly reason: string }

export class LeadershipTransfer {
  readonly to: number
  private readonly term: number
  private readonly deadlineMs: number
  private requested = false

  constructor(to: number, term: number, untilMs: number) {
    this.to = to
    this.term = term
    this.deadlineMs = untilMs
  }

  step(f: LeadershipTransferInput): LeadershipTransferStep {
    if (!f.isLeader || f.term !== this.term) return { kind: 'done' }
    if (this.requested) {
      if (f.transferee !== 0) return { kind: 'wait' }
      return { kind: 'failed', reason: `the leadership transfer to member ${this.to} timed out` }
    }
    const target = f.progress.find((p) => p.id === this.to)
    if (target === undefined || target.isLearner)
      return { kind: 'failed', reason: `member ${this.to} is not a voter` }
    if (f.applied === f.lastIndex && target.match === f.lastIndex) {
      this.requested = true
      return { kind: 'move', to: this.to }
    }
    if (f.nowMs < this.deadlineMs) return { kind: 'wait' }
    const behind = f.lastIndex - target.match
    return {
      kind: 'failed',
      reason: target.recentActive
        ? `member ${this.to} is ${behind} ${behind === 1 ? 'entry' : 'entries'} behind and did not catch up in time`
        : `member ${this.to} is not responding`,
    }
  }
}

/**
 * Returns the next leader: the most preferred other voter that is active, passes `eligible` and is at most
 * `lag` entries behind. Returns 0 if there is none.
 */
export const pickSuccessor = (
  self: number,
  lastIndex: number,
  lag: number,
  progress: readonly Progress[],
  eligible: (id: number) => boolean,
  preference: (id: number) => number,
): number => {
  let best = 0
  for (const p of progress) {
    if (p.id === self || p.isLearner || !p.recentActive || p.match + lag < lastIndex || !eligible(p.id))
      continue
    if (best === 0 || preference(p.id) > preference(best)) best = p.id
  }
  return best
}
