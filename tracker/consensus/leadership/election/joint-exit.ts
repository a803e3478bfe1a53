// Keeps the cluster able to elect a leader while it leaves a joint configuration. membership/plan.ts decides
// when to leave.
//
// A member uses the last configuration that it knows to be committed. After a crash it may have lost the
// commit index and fall back to the joint one, so it needs votes from outgoing members. Those do not vote for
// a shorter log and do not campaign themselves. Two rules prevent this deadlock:
// - Nothing is proposed after the leave-joint entry until that entry is applied.
// - Non-voters get no later entries until one is committed. A majority of the remaining voters has then
//   persisted the end of the joint configuration.

import type { ConfState } from '@skep/raft'

export class LeaveJointGuard {
  /**
   * Resolves when this member's proposal to leave the joint configuration has an outcome. Null if there is
   * none in progress.
   */
  pendingProposal: Promise<void> | null = null
  private isJoint = false
  /**
   * The members that may be sent entries just after a joint configuration has ended, until a later entry
   * commits. Null means all members.
   */
  private allowedEntryRecipients: ReadonlySet<number> | null = null
  private restrictedUntilCommitExceeds = 0

  /**
   * At first only voters are sent entries, because after a restart or snapshot a joint configuration may have
   * just ended.
   */
  constructor(confState: ConfState, applied: number) {
    this.isJoint = confState.votersOutgoing.length > 0
    this.restrictEntriesToVoters(confState, applied)
  }

  private restrictEntriesToVoters({ voters, votersOutgoing }: ConfState, index: number): void {
    this.allowedEntryRecipients = new Set([...voters, ...votersOutgoing])
    this.restrictedUntilCommitExceeds = index
  }

  onLeaveJointProposed(outcome: Promise<unknown>): void {
    const decided: Promise<void> = outcome.then(() => {
      if (this.pendingProposal === decided) this.pendingProposal = null
    })
    this.pendingProposal = decided
  }

  /** Stops waiting for the proposal to leave the joint configuration. Called when leadership changes. */
  forgetProposal(): void {
    this.pendingProposal = null
  }

  /** Records the configuration that resulted from entry `index`. */
  onConfigurationChange(confState: ConfState, index: number): void {
    const joint = confState.votersOutgoing.length > 0
    if (this.isJoint && !joint) this.restrictEntriesToVoters(confState, index)
    this.isJoint = joint
  }

  /** Returns true if `to` may be sent entries at commit index `commit`. */
  canSendEntries(to: number, commit: number): boolean {
    if (this.allowedEntryRecipients !== null && commit > this.restrictedUntilCommitExceeds)
      this.allowedEntryRecipients = null
    return this.allowedEntryRecipients === null || this.allowedEntryRecipients.has(to)
  }
}
