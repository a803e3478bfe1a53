// Tracks this member's read lease in any role: the timestamps echoed in frames, the grants that a leader
// sends and those that a follower receives. All state is reset with each term. The arithmetic is in
// expiry.ts.

import type { ConfState, Status } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { raftMessageType, TimestampEchoes } from '../../transport/frames/echo.ts'
import { type Frame, RAFT_MESSAGE_FRAME, type RaftHeaderFields } from '../../transport/frames/frame.ts'
import { currentTenure, type LeaderTenure, leaderLeaseExpiryMs, NO_TENURE } from './expiry.ts'
import { FollowerLeaseGrants } from './grants.ts'

export type LeaseInput = {
  readonly status: Status
  readonly nowMs: number
  readonly appliedIndex: number
  readonly confState: ConfState
  /** True once an entry of the leader's own term is applied. */
  readonly hasAppliedEntryOfOwnTerm: boolean
  /** True if TimeoutNow was sent in this term. */
  readonly timeoutNowSent: boolean
  /** If false, reads must not be served, regardless of the lease. */
  readonly readsAllowed: boolean
}

export class ReadLeaseTracker {
  private readonly selfId: number
  /** The duration of this member's lease as the leader. */
  private leaseDurationMs: number
  private readonly grantsFromLeader: FollowerLeaseGrants
  private readonly sendKeepalive: (to: number) => void
  /** The members that this leader has already told about its read lease in this term. */
  private readonly membersToldOfLease = new Set<number>()
  readonly timestampEchoes = new TimestampEchoes()
  private leaderId = 0
  /** Inputs from which the leader's lease was last computed, or null if this member is not the leader. */
  private lastLeaderLeaseInput: LeaseInput | null = null
  private hasNewTimestampEcho = true
  /** Time until which reads may be served, or -Infinity if there is no lease. */
  leaseUntilMs = Number.NEGATIVE_INFINITY
  tenure: LeaderTenure = NO_TENURE

  constructor(self: number, leaseMs: number, keepalive: (to: number) => void) {
    this.selfId = self
    this.leaseDurationMs = leaseMs
    this.grantsFromLeader = new FollowerLeaseGrants(leaseMs)
    this.sendKeepalive = keepalive
  }

  setLeaderLeaseDuration(leaseMs: number): void {
    this.leaseDurationMs = leaseMs
    this.lastLeaderLeaseInput = null
  }

  /** Updates the term and leader from the core's status. Returns true if the term changed. */
  updateTerm(status: Status): boolean {
    const newTerm = status.term !== this.timestampEchoes.term
    if (newTerm || status.leader !== this.leaderId) this.grantsFromLeader.clear()
    this.leaderId = status.leader
    if (newTerm) {
      this.timestampEchoes.setTerm(status.term)
      this.membersToldOfLease.clear()
    }
    return newTerm
  }

  /**
   * Records a frame's timestamps and lease grant, after the Raft core has processed its message. Returns true
   * if it is an append or heartbeat from the leader, which resets the election timer.
   */
  processFrame(frame: Frame, status: Status, applied: number): boolean {
    const isLeader = status.role === 'leader'
    this.timestampEchoes.recordFrameTimestamps(frame, isLeader)
    this.hasNewTimestampEcho = true
    if (isLeader || frame.term !== status.term || frame.from !== status.leader) return false
    const { echoedLocalTimeMs, leaseAgeMs: leaderLeaseAgeMs, leaderCommitIndex } = frame
    if (frame.isLeader && Number.isFinite(echoedLocalTimeMs) && Number.isFinite(leaderLeaseAgeMs))
      this.grantsFromLeader.add({ echoedLocalTimeMs, leaderLeaseAgeMs, leaderCommitIndex }, applied)
    const type = frame.kind === RAFT_MESSAGE_FRAME ? raftMessageType(frame.body) : -1
    return type === MSG_APP || type === MSG_HEARTBEAT
  }

  recomputeLease(f: LeaseInput): void {
    const isLeader = f.status.role === 'leader'
    this.tenure = currentTenure(this.tenure, f.status, f.nowMs)
    if (
      isLeader &&
      !this.hasNewTimestampEcho &&
      this.lastLeaderLeaseInput !== null &&
      isSameLeaseInput(f, this.lastLeaderLeaseInput)
    )
      return
    this.lastLeaderLeaseInput = isLeader ? f : null
    this.hasNewTimestampEcho = false
    if (!f.readsAllowed) this.leaseUntilMs = Number.NEGATIVE_INFINITY
    else if (isLeader)
      this.leaseUntilMs = leaderLeaseExpiryMs({
        ...f,
        selfId: this.selfId,
        echoedTimeMsByMember: this.timestampEchoes.echoedTimeMsByMember,
        leaseDurationMs: this.leaseDurationMs,
      })
    else this.leaseUntilMs = this.grantsFromLeader.untilMs(f.appliedIndex)
    if (isLeader && f.nowMs < this.leaseUntilMs) this.notifyFollowers()
  }

  /**
   * Announces a new lease immediately, so that followers can serve without waiting for the next heartbeat.
   */
  private notifyFollowers(): void {
    for (const id of this.timestampEchoes.echoedTimeMsByMember.keys())
      if (!this.membersToldOfLease.has(id) && this.timestampEchoes.timestampToEchoTo(id) >= 0) {
        this.membersToldOfLease.add(id)
        this.sendKeepalive(id)
      }
  }

  /**
   * The recipient subtracts the lease's age from `recipientLeaseMs`, its own lease duration. If that is the
   * longer one, the age includes the difference, so that its lease does not outlast the leader's.
   */
  fillLeaseHeaderFields(
    to: number,
    recipientLeaseMs: number,
    stamp: RaftHeaderFields,
    status: Status,
    nowMs: number,
  ): void {
    const isLeader = status.role === 'leader'
    stamp.term = status.term
    stamp.isLeader = isLeader
    const excessMs = Math.max(0, recipientLeaseMs - this.leaseDurationMs)
    stamp.leaseAgeMs =
      isLeader && nowMs < this.leaseUntilMs ? this.leaseAgeMs(nowMs) + excessMs : Number.POSITIVE_INFINITY
    stamp.leaderCommitIndex = isLeader ? status.commit : 0
    stamp.echoedTimestampUs = this.timestampEchoes.timestampToEchoTo(to)
  }

  private leaseAgeMs(nowMs: number): number {
    const age = nowMs - (this.leaseUntilMs - this.leaseDurationMs)
    return Number.isFinite(age) ? Math.max(0, age) : 0
  }

  /** Discards the timestamps of a member that has restarted, because its clock has a new origin. */
  forgetMemberTimestamps(member: number): void {
    this.timestampEchoes.forgetMemberTimestamps(member)
    this.membersToldOfLease.delete(member)
  }
}

/**
 * Returns true if the inputs yield the same leader lease. The current time does not matter, because leases
 * count from echoes.
 */
function isSameLeaseInput(a: LeaseInput, b: LeaseInput): boolean {
  return (
    a.status.term === b.status.term &&
    a.confState === b.confState &&
    a.hasAppliedEntryOfOwnTerm === b.hasAppliedEntryOfOwnTerm &&
    a.timeoutNowSent === b.timeoutNowSent &&
    a.readsAllowed === b.readsAllowed
  )
}
