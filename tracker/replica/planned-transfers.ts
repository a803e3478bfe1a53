// Runs the leader's planned leadership transfers: on request, to a member that can serve more followers, to a
// preferred member, or because an earlier TimeoutNow in this term has ended the lease. An automatically
// chosen target must be active, nearly caught up and able to write to disk.

import type { Status } from '@skep/raft'
import { LeadershipTransfer, pickNextLeader } from './leadership/transfer.ts'
import type { Member } from './member.ts'

/** Maximum number of entries by which an automatically chosen next leader may be behind. */
const MAX_NEXT_LEADER_LAG_ENTRIES = 10_000
/**
 * Number of keepalive intervals between a leader's checks for a higher-priority member to transfer leadership
 * to.
 */
const LEADER_PRIORITY_CHECK_KEEPALIVES = 10

export class LeadershipTransfers<T> {
  private readonly member: Member<T>
  private activeTransfer: {
    readonly transfer: LeadershipTransfer
    readonly onFinished: (reason: string) => void
  } | null = null
  /** The target of the last transfer until the next leader is known, otherwise 0. */
  private unconfirmedTargetId = 0
  private timeoutNowSentAtMs = 0
  private priorityCheckedAtMs = Number.POSITIVE_INFINITY
  /**
   * True from this member's election until the next membership change. During that time, a leader that was
   * chosen by an administrator does not yield to a higher-priority member.
   */
  private hasSameMembersSinceElection = false
  private isLeaderByRequestedTransfer = false
  /** True if TimeoutNow was sent in this term, so that another member may be elected before any timeout. */
  timeoutNowSent = false

  constructor(member: Member<T>) {
    this.member = member
  }

  get inProgress(): boolean {
    return this.activeTransfer !== null
  }

  /**
   * Called with the current time when this member becomes leader, and with Infinity when it stops leading.
   */
  onBecameLeader(nowMs: number): void {
    this.priorityCheckedAtMs = nowMs
    this.hasSameMembersSinceElection = true
    this.isLeaderByRequestedTransfer = false
  }

  /** Records it as a failure of the last transfer's target if another member has won the election. */
  onLeaderKnown({ leader, term }: Status, nowMs: number): void {
    const targetId = this.unconfirmedTargetId
    if (leader === 0 || targetId === 0) return
    if (leader !== targetId) this.member.leaderWatch.recordFailure(targetId, term, nowMs)
    this.unconfirmedTargetId = 0
  }

  /**
   * Called after a membership change. From then on, a leader that an administrator chose yields to a
   * higher-priority member again.
   */
  onMembershipChange(): void {
    this.hasSameMembersSinceElection = false
    this.isLeaderByRequestedTransfer = false
  }

  /**
   * Transfers leadership to `to`, or to the best candidate if `to` is 0. Resolves with '' on success,
   * otherwise with the reason.
   */
  transfer(to: number, nowMs: number): Promise<string> {
    const { replica, diskHealth, options } = this.member
    if (!replica.isLeader) return Promise.resolve('this member is not the leader')
    if (this.activeTransfer !== null) return Promise.resolve('a leadership transfer is already in progress')
    const target = to === 0 ? this.pickNextLeaderId(nowMs) : to
    if (target === 0) return Promise.resolve('no other voter is reachable and up to date')
    if (target === options.memberId) return Promise.resolve('')
    if (!diskHealth.canWriteToDisk(target, nowMs))
      return Promise.resolve(`member ${target} cannot write to its disk`)
    return this.beginTransfer(target, nowMs)
  }

  private beginTransfer(target: number, nowMs: number, reason = ''): Promise<string> {
    const { replica, events, candidacy, leaderWatch, diskStallHandler, peers } = this.member
    const { timeoutMs } = candidacy.electionTimer
    const { term } = replica.status
    // Changes wait while the target catches up. Give up before the followers blame this leader for that.
    const maxWaitMs = leaderWatch.maxWaitMs(diskStallHandler.writeTimer.writeTimeMs(nowMs))
    const pauseMs = Math.min(timeoutMs, (2 / 3) * maxWaitMs)
    // A restarted member ignores TimeoutNow for one election timeout (leadership/candidacy.ts).
    const startAtMs = Math.max(nowMs, (peers.restartedAtMs.get(target) ?? -Infinity) + timeoutMs)
    const transfer = new LeadershipTransfer(target, term, startAtMs, startAtMs + pauseMs)
    this.member.batcher.isPausedForTransfer = nowMs >= startAtMs
    this.unconfirmedTargetId = target
    events.add(nowMs, 'transfer', term, target, reason)
    return new Promise((onFinished) => {
      this.activeTransfer = { transfer, onFinished }
    })
  }

  /**
   * Returns the best member among the `wanted` ones to take over leadership, or 0 if none is eligible. One
   * that is not fit to lead is the last choice.
   */
  pickNextLeaderId(nowMs: number, wanted = (_id: number) => true): number {
    const { options, replica, peers, diskHealth, leaderPriorityOf } = this.member
    // Raft's quorum check marks every member as inactive until its next response arrives.
    const progress = replica.progress().map((p) => ({
      ...p,
      recentActive:
        p.recentActive || nowMs < (peers.respondedAtMs.get(p.id) ?? -Infinity) + options.keepaliveMs / 2,
    }))
    const pick = (eligible: (id: number) => boolean): number =>
      pickNextLeader(
        options.memberId,
        replica.status.lastIndex,
        MAX_NEXT_LEADER_LAG_ENTRIES,
        progress,
        (id) => eligible(id) && diskHealth.canWriteToDisk(id, nowMs),
        leaderPriorityOf,
      )
    return pick((id) => wanted(id) && this.isFitToLead(id, nowMs)) || pick(wanted)
  }

  /** Returns true if a member's disk is not much slower than this one's, and the voters would accept it. */
  isFitToLead(id: number, nowMs: number): boolean {
    const { diskStallHandler, peers, leaderWatch } = this.member
    return (
      diskStallHandler.writeTimer.isMatchedBy(peers.contactOf(id)?.writeTimeMs ?? 0) &&
      leaderWatch.isTrusted(id, nowMs)
    )
  }

  /** Advances the transfer in progress, or starts an automatic one. `status` is the core's current status. */
  advanceOrStartTransfer(status: Status, nowMs: number): void {
    if (this.activeTransfer === null) {
      this.startAutomaticTransfer(nowMs)
      return
    }
    const { replica, outgoingMessages, events, options } = this.member
    const { transfer, onFinished } = this.activeTransfer
    this.member.batcher.isPausedForTransfer = nowMs >= transfer.startAtMs
    const step = transfer.nextStep({
      nowMs,
      isLeader: status.role === 'leader',
      term: status.term,
      appliedIndex: replica.appliedIndex,
      lastIndex: status.lastIndex,
      transferee: status.transferee,
      progress: replica.progress(),
    })
    if (step.kind === 'move') {
      replica.transferLeadership(step.targetId)
      this.timeoutNowSentAtMs = nowMs
    } else if (step.kind === 'wait') {
      // Resend TimeoutNow, because it may be lost and Raft sends it only once.
      if (!this.timeoutNowSent || nowMs < this.timeoutNowSentAtMs + options.keepaliveMs / 10) return
      this.timeoutNowSentAtMs = nowMs
      outgoingMessages.resendTimeoutNow()
    } else {
      this.activeTransfer = null
      this.member.batcher.isPausedForTransfer = false
      const reason = step.kind === 'failed' ? step.reason : ''
      if (reason !== '') {
        events.add(nowMs, 'transfer failed', status.term, transfer.targetId, reason)
        this.member.leaderWatch.recordFailure(transfer.targetId, status.term, nowMs)
      }
      onFinished(reason)
    }
  }

  private startAutomaticTransfer(nowMs: number): void {
    const { replica, leaderPriorityOf, options, leaderWatch, diskStallHandler } = this.member
    if (!replica.isLeader) return
    // A sole voter may hold a lease again after TimeoutNow, because the target of that transfer is no longer
    // a voter and cannot campaign.
    if (this.timeoutNowSent && replica.isSoleVoter) this.timeoutNowSent = false
    if (this.timeoutNowSent) {
      // The target of a failed leadership transfer may still campaign at any time, so this leader can hold no
      // lease in this term. Transfer leadership again to start a new term.
      const to = this.pickNextLeaderId(nowMs)
      if (to !== 0) void this.beginTransfer(to, nowMs)
      return
    }
    const offers = (id: number): boolean => leaderWatch.offersToLead(id, replica.status.term, nowMs)
    const volunteer = replica.confState.voters.some(offers) ? this.pickNextLeaderId(nowMs, offers) : 0
    if (volunteer !== 0)
      return void this.beginTransfer(volunteer, nowMs, 'this leader does not serve a follower')
    if (
      !options.preferHighest ||
      // With slow disks everywhere, the election would cause an outage.
      diskStallHandler.writeTimer.isMuchSlowerThan(0, nowMs) ||
      nowMs < this.priorityCheckedAtMs + LEADER_PRIORITY_CHECK_KEEPALIVES * options.keepaliveMs
    )
      return
    this.isLeaderByRequestedTransfer ||=
      this.hasSameMembersSinceElection && options.isLeaderByRequestedTransfer?.() === true
    if (this.isLeaderByRequestedTransfer) return
    this.priorityCheckedAtMs = nowMs
    // A fault that makes the voters avoid one member may affect the preferred one too.
    if (this.pickNextLeaderId(nowMs, (id) => !leaderWatch.isTrusted(id, nowMs)) !== 0) return
    const to = this.pickNextLeaderId(nowMs)
    if (to !== 0 && this.isFitToLead(to, nowMs) && leaderPriorityOf(to) > leaderPriorityOf(options.memberId))
      void this.beginTransfer(to, nowMs)
  }
}
