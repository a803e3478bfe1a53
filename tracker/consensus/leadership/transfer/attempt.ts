// Graceful leadership transfer. The leader stops proposing, applies what it has proposed and waits for the
// target to catch up, then asks Raft to transfer. No proposal is lost, and requests are delayed only briefly.
// The transfer fails if the target does not catch up in time.

import type { Progress } from '@skep/raft'

export type LeadershipTransferInput = {
  readonly nowMs: number
  readonly isLeader: boolean
  readonly term: number
  readonly appliedIndex: number
  readonly lastIndex: number
  readonly progress: readonly Progress[]
  /** Target of the transfer in progress in the Raft core, or 0 for none. */
  readonly transferee: number
}

export type LeadershipTransferStep =
  | { readonly kind: 'wait' }
  /** The target has caught up, so the caller must now ask Raft to transfer leadership to it. */
  | { readonly kind: 'move'; readonly targetId: number }
  | { readonly kind: 'done' }
  | { readonly kind: 'failed'; readonly reason: string }

export class LeadershipTransfer {
  readonly targetId: number
  /** The leader continues to propose until this time. */
  readonly startAtMs: number
  private readonly term: number
  private readonly catchUpDeadlineMs: number
  private hasAskedRaftToTransfer = false

  constructor(to: number, term: number, startAtMs: number, untilMs: number) {
    this.targetId = to
    this.startAtMs = startAtMs
    this.term = term
    this.catchUpDeadlineMs = untilMs
  }

  nextStep(f: LeadershipTransferInput): LeadershipTransferStep {
    if (!f.isLeader || f.term !== this.term) return { kind: 'done' }
    if (this.hasAskedRaftToTransfer) {
      if (f.transferee !== 0) return { kind: 'wait' }
      return { kind: 'failed', reason: `the leadership transfer to member ${this.targetId} timed out` }
    }
    const target = f.progress.find((p) => p.id === this.targetId)
    if (target === undefined || target.isLearner)
      return { kind: 'failed', reason: `member ${this.targetId} is not a voter` }
    if (f.nowMs < this.startAtMs) return { kind: 'wait' }
    if (f.appliedIndex === f.lastIndex && target.match === f.lastIndex) {
      this.hasAskedRaftToTransfer = true
      return { kind: 'move', targetId: this.targetId }
    }
    if (f.nowMs < this.catchUpDeadlineMs) return { kind: 'wait' }
    const behind = f.lastIndex - target.match
    return {
      kind: 'failed',
      reason: target.recentActive
        ? `member ${this.targetId} is ${behind} ${behind === 1 ? 'entry' : 'entries'} behind and did not catch up in time`
        : `member ${this.targetId} is not responding`,
    }
  }
}
