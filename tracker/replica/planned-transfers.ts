// Runs the leader's planned leadership transfers: those on request, and those that
// leadership/transfer-policy.ts decides. It also collects the facts for that policy.

import type { Status } from '@skep/raft'
import { LeadershipTransfer } from './leadership/transfer.ts'
import type { TransferDecision, TransferReason, Voter } from './leadership/transfer-policy.ts'
import type { Member } from './member.ts'
import type { Frame } from './transport/frames/frame.ts'

/** Maximum number of entries by which an automatically chosen next leader may be behind. */
const MAX_NEXT_LEADER_LAG_ENTRIES = 10_000
const REASON_TEXTS: Record<TransferReason, string> = {
  'slow disk': "this leader's disk is slow",
  'lease released': 'an earlier transfer has failed',
  'unserved follower': 'this leader does not serve a follower',
  preference: 'a voter with a higher ID is ready to lead',
}

export class LeadershipTransfers<T> {
  private readonly member: Member<T>
  private activeTransfer: {
    readonly transfer: LeadershipTransfer
    readonly onFinished: (reason: string) => void
  } | null = null
  /** The target of the last transfer until the next leader is known, otherwise 0. */
  private unconfirmedTargetId = 0
  private timeoutNowSentAtMs = 0
  private decidedAtMs = Number.NEGATIVE_INFINITY
  /** The last term in which the leader handed over to this member although its disk was good. */
  private handedOverInTerm = 0
  /** The detail of this term's last `transfer delayed` event, which is not repeated. */
  private lastDelayText = ''
  /** True if TimeoutNow was sent in this term, so that another member may be elected before any timeout. */
  timeoutNowSent = false

  constructor(member: Member<T>) {
    this.member = member
  }

  get inProgress(): boolean {
    return this.activeTransfer !== null
  }

  onTimeoutNow({ term, diskFailing, writeTimeMs }: Frame): void {
    if (!diskFailing && !this.member.diskStallHandler.writeTimer.isMuchFasterThan(writeTimeMs))
      this.handedOverInTerm = term
  }

  /** Judges the result of an election. Call it before the candidacy learns of the new leader. */
  onLeaderKnown({ leader, term }: Status, nowMs: number): void {
    const { options, leaderWatch } = this.member
    const targetId = this.unconfirmedTargetId
    if (leader === 0) return
    if (targetId !== 0 && leader !== targetId) leaderWatch.failedLeaders.add(targetId, term, nowMs)
    this.unconfirmedTargetId = 0
    if (leader === options.memberId) this.onElected(term, nowMs)
  }

  private onElected(term: number, nowMs: number): void {
    const { options, candidacy, leaderWatch, transferPolicy } = this.member
    const { lastKnownLeaderId: predecessorId, lastKnownLeaderTerm: lastTerm } = candidacy
    const offeredForIds = leaderWatch.lastOffer.term === lastTerm ? leaderWatch.lastOffer.forIds : []
    const handover = options.isLeaderByRequestedTransfer?.() ? 'requested' : 'handed over'
    const kind = this.handedOverInTerm === lastTerm ? handover : 'failed'
    transferPolicy.onElected({ term, predecessorId, kind, offeredForIds }, nowMs)
    this.lastDelayText = ''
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
    return this.beginTransfer(target, nowMs, 'requested, or this leader drains or stops')
  }

  private beginTransfer(target: number, nowMs: number, reason: string): Promise<string> {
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

  /** Returns the best member among the `wanted` ones to take over leadership, or 0 if none is available. */
  pickNextLeaderId(nowMs: number, wanted = (_id: number) => true): number {
    return this.member.transferPolicy.pickNextLeaderId(
      this.observeVoters(nowMs).filter(({ id }) => wanted(id)),
      nowMs,
    )
  }

  /** Returns the member that should take over now because this leader's disk is slow, or 0. */
  successorForSlowDisk(nowMs: number): number {
    const decision = this.decide(nowMs)
    return decision.state === 'transferring' && decision.reason === 'slow disk' ? decision.targetId : 0
  }

  private observeVoters(nowMs: number): Voter[] {
    const { options, replica, peers, diskHealth, diskStallHandler, leaderWatch } = this.member
    const progress = replica.progress().filter(({ id, isLearner }) => id !== options.memberId && !isLearner)
    const faster = diskStallHandler.fasterMajority(progress, nowMs)
    return progress.map(({ id, match, recentActive }) => {
      const silentMs = nowMs - (peers.respondedAtMs.get(id) ?? -Infinity)
      // Raft's quorum check marks every member as inactive until its next response arrives.
      const isAvailable =
        (recentActive || silentMs < options.keepaliveMs / 2) &&
        match + MAX_NEXT_LEADER_LAG_ENTRIES >= replica.status.lastIndex &&
        diskHealth.canWriteToDisk(id, nowMs)
      const isTrusted = leaderWatch.isTrusted(id, nowMs)
      const request = leaderWatch.others.requestOf(id, replica.status.term, nowMs)
      return {
        id,
        isAvailable,
        isFit:
          isTrusted &&
          silentMs < options.keepaliveMs &&
          diskStallHandler.writeTimer.isMatchedBy(peers.contactOf(id)?.writeTimeMs ?? 0),
        isTroubled: request === 'unserved' || (isAvailable && !isTrusted),
        hasFasterDisk: faster.some((other) => other.id === id),
        offersToLead: request === 'offer',
      }
    })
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
        this.member.leaderWatch.failedLeaders.add(transfer.targetId, status.term, nowMs)
      }
      onFinished(reason)
    }
  }

  private startAutomaticTransfer(nowMs: number): void {
    const { replica, tickMs, transferPolicy, term } = this.member
    if (!replica.isLeader) return
    // A sole voter may hold a lease again after TimeoutNow, because the target of that transfer is no longer
    // a voter and cannot campaign.
    if (replica.isSoleVoter) this.timeoutNowSent = false
    if (replica.isSoleVoter || (!this.timeoutNowSent && nowMs < this.decidedAtMs + tickMs)) return
    const decision = this.decide(nowMs)
    // disk-stall.ts leaves a slow disk, because this transfer would wait for it.
    if (decision.state !== 'transferring' || (decision.reason === 'slow disk' && !this.timeoutNowSent)) return
    const { targetId, reason } = decision
    void this.beginTransfer(targetId, nowMs, REASON_TEXTS[reason]).then((error) => {
      if (error !== '' && reason === 'preference')
        transferPolicy.penalties.add(targetId, 'fault', term, nowMs)
    })
  }

  /** Asks the policy, and records an event if that delays a transfer. */
  private decide(nowMs: number): TransferDecision {
    const { options, diskStallHandler, transferPolicy, events, term } = this.member
    this.decidedAtMs = nowMs
    const decision = transferPolicy.decide({
      nowMs,
      voters: this.observeVoters(nowMs),
      disk: diskStallHandler.writeTimer.speed(nowMs),
      hasReleasedLease: this.timeoutNowSent,
      isRequested: options.isLeaderByRequestedTransfer?.() === true,
    })
    if (decision.state !== 'backing off') return decision
    const text = `${REASON_TEXTS[decision.reason]}, but after recent elections that must last for ${decision.backoffMs / 1000} s`
    if (text !== this.lastDelayText) events.add(nowMs, 'transfer delayed', term, decision.targetId, text)
    this.lastDelayText = text
    return decision
  }
}
