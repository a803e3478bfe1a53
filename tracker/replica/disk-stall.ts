// Handles a member whose disk writes fail. The member's Raft core is blocked until the write succeeds, so
// this class sends the messages that need no persistence. A follower reports that it is alive but cannot
// write. A leader transfers leadership or, if no majority can write, keeps sending heartbeats so that reads
// continue and changes are rejected explicitly. This class also decides whether a majority can write.

import type { ConfState, Status } from '@skep/raft'
import type { Member } from './member.ts'
import { TICKS_PER_HEARTBEAT } from './member-options.ts'
import { encodeHeartbeat, encodeHeartbeatResponse, encodeTimeoutNow } from './ready-loop/raft-message.ts'

/**
 * How long a leader with a failed disk waits before it transfers leadership, so that its last appends arrive
 * first. TimeoutNow uses another connection, and a target that lacks an entry cannot win the election.
 */
const LEADERSHIP_TRANSFER_DELAY_MS = 20

export class DiskFailureHandler<T> {
  private readonly member: Member<T>
  private membersNotifiedAtMs = Number.NEGATIVE_INFINITY
  /** Time of the first failed write, or null while the disk works. */
  failingSinceMs: number | null = null
  /** True if no majority of the voters can write to disk. Changes are rejected while this is true. */
  lacksWritableMajority = false

  constructor(member: Member<T>) {
    this.member = member
  }

  get isDiskFailing(): boolean {
    return this.failingSinceMs !== null
  }

  /** Starts or stops rejecting changes according to whether a majority of the voters can write to disk. */
  checkMajority(confState: ConfState, term: number, nowMs: number): void {
    const { options, diskHealth, events, batcher } = this.member
    diskHealth.recordDiskState(options.memberId, this.isDiskFailing, nowMs)
    const fails = diskHealth.lacksWritableMajority(confState, nowMs)
    if (fails !== this.lacksWritableMajority)
      events.add(nowMs, fails ? 'changes rejected' : 'changes accepted', term)
    if (fails || this.lacksWritableMajority) batcher.setLacksWritableMajority(fails)
    this.lacksWritableMajority = fails
  }

  /** Rejects waiting changes and notifies the other members. Called periodically until the log recovers. */
  rejectAndNotify(status: Status, nowMs: number): void {
    const { forwarder, tickMs, options } = this.member
    const { feed, transport } = options
    feed.rejectUnbatchedChanges()
    // Report the outcome of in-flight batches as unknown, because clients cannot wait for the disk to
    // recover.
    forwarder.timeOutChanges(Number.POSITIVE_INFINITY)
    feed.notifyFrontEnds()
    if (nowMs < this.membersNotifiedAtMs + TICKS_PER_HEARTBEAT * tickMs) return
    if (status.role === 'leader' && nowMs < this.failingSinceMs! + LEADERSHIP_TRANSFER_DELAY_MS) return
    this.membersNotifiedAtMs = nowMs
    this.notifyMembers(status, nowMs)
    transport.flush()
  }

  recordDiskFailure(term: number, nowMs: number, reason: string): void {
    if (this.failingSinceMs !== null) return
    this.failingSinceMs = nowMs
    this.member.events.add(nowMs, 'disk failed', term, this.member.options.memberId, reason)
  }

  recordDiskRecovery(term: number, nowMs: number): void {
    const { memberId, transport } = this.member.options
    this.failingSinceMs = null
    this.membersNotifiedAtMs = Number.NEGATIVE_INFINITY
    this.member.events.add(nowMs, 'disk recovered', term, memberId)
    for (const to of this.member.otherMemberIds) transport.sendKeepalive(to)
  }

  private notifyMembers({ role, term }: Status, nowMs: number): void {
    const { transport, memberId } = this.member.options
    const isLeader = role === 'leader'
    const successor =
      isLeader && !this.lacksWritableMajority ? this.member.leadershipTransfers.pickNextLeaderId(nowMs) : 0
    if (successor !== 0) {
      this.member.releaseLease()
      transport.send(successor, encodeTimeoutNow(successor, memberId, term))
    }
    for (const to of this.member.otherMemberIds) {
      if (isLeader && successor === 0) transport.send(to, encodeHeartbeat(to, memberId, term))
      else transport.sendKeepalive(to)
    }
  }

  /**
   * Responds to a heartbeat in place of the Raft core, which is blocked by the failed write. The response
   * promises nothing that must be persisted.
   */
  respondToHeartbeat(leader: number, term: number): void {
    const { transport, memberId } = this.member.options
    transport.send(leader, encodeHeartbeatResponse(leader, memberId, term))
  }
}
