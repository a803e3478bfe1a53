// Handles a member whose disk writes fail. The member's Raft core is blocked until the write succeeds, so
// this class sends the messages that need no persistence. A follower reports that it is alive but cannot
// write. A leader transfers leadership or, if no majority can write, keeps sending heartbeats so that reads
// continue and changes are rejected explicitly. This class also decides whether a majority can write.

import type { ConfState, Status } from '@skep/raft'
import type { ChangeFeed } from './batches/feed.ts'
import type { BatchForwarder } from './batches/forward.ts'
import type { LeaderBatcher } from './batches/leader.ts'
import type { EventLog } from './events.ts'
import type { DiskHealth } from './leadership/disk-health.ts'
import type { MemberTransport } from './member-options.ts'
import { encodeHeartbeat, encodeHeartbeatResponse, encodeTimeoutNow } from './ready-loop/raft-message.ts'

/**
 * How long a leader with a failed disk waits before it transfers leadership, so that its last appends arrive
 * first. TimeoutNow uses another connection, and a target that lacks an entry cannot win the election.
 */
const LEADERSHIP_TRANSFER_DELAY_MS = 20

export type DiskFailureHandlerOptions<T> = {
  readonly memberId: number
  readonly group: number
  readonly notifyIntervalMs: number
  readonly transport: MemberTransport
  readonly feed: ChangeFeed<T>
  readonly forwarder: BatchForwarder<T>
  readonly batcher: LeaderBatcher<T>
  readonly diskHealth: DiskHealth
  readonly events: EventLog
  readonly otherMemberIds: () => readonly number[]
  /** Returns the best member to take over leadership, or 0 if there is none. */
  readonly pickNextLeader: () => number
  /** Gives up the leader's read lease. Called before TimeoutNow is sent to member `to`. */
  readonly releaseLease: (to: number) => void
}

export class DiskFailureHandler<T> {
  private readonly options: DiskFailureHandlerOptions<T>
  private membersNotifiedAtMs = Number.NEGATIVE_INFINITY
  /** Time of the first failed write, or null while the disk works. */
  failingSinceMs: number | null = null
  /** True if no majority of the voters can write to disk. Changes are rejected while this is true. */
  lacksWritableMajority = false

  constructor(options: DiskFailureHandlerOptions<T>) {
    this.options = options
  }

  get isDiskFailing(): boolean {
    return this.failingSinceMs !== null
  }

  /** Starts or stops rejecting changes according to whether a majority of the voters can write to disk. */
  checkMajority(confState: ConfState, term: number, nowMs: number): void {
    const { memberId, diskHealth, events, batcher } = this.options
    diskHealth.recordDiskState(memberId, this.isDiskFailing, nowMs)
    const fails = diskHealth.lacksWritableMajority(confState, nowMs)
    if (fails !== this.lacksWritableMajority)
      events.add(nowMs, fails ? 'changes rejected' : 'changes accepted', term)
    if (fails || this.lacksWritableMajority) batcher.setLacksWritableMajority(fails)
    this.lacksWritableMajority = fails
  }

  /** Rejects waiting changes and notifies the other members. Called periodically until the log recovers. */
  rejectAndNotify(status: Status, nowMs: number): void {
    const { feed, forwarder, notifyIntervalMs, transport } = this.options
    feed.rejectUnbatchedChanges()
    // Report the outcome of in-flight batches as unknown, because clients cannot wait for the disk to
    // recover.
    forwarder.timeOutChanges(Number.POSITIVE_INFINITY)
    feed.notifyFrontEnds()
    if (nowMs < this.membersNotifiedAtMs + notifyIntervalMs) return
    if (status.role === 'leader' && nowMs < this.failingSinceMs! + LEADERSHIP_TRANSFER_DELAY_MS) return
    this.membersNotifiedAtMs = nowMs
    this.notifyMembers(status)
    transport.flush()
  }

  recordDiskFailure(term: number, nowMs: number, reason: string): void {
    if (this.failingSinceMs !== null) return
    this.failingSinceMs = nowMs
    this.options.events.add(nowMs, 'disk failed', term, this.options.memberId, reason)
  }

  recordDiskRecovery(term: number, nowMs: number): void {
    const { events, memberId, transport, group } = this.options
    this.failingSinceMs = null
    this.membersNotifiedAtMs = Number.NEGATIVE_INFINITY
    events.add(nowMs, 'disk recovered', term, memberId)
    for (const to of this.options.otherMemberIds()) transport.sendKeepalive(group, to)
  }

  private notifyMembers({ role, term }: Status): void {
    const { transport, group, memberId } = this.options
    const isLeader = role === 'leader'
    const successor = isLeader && !this.lacksWritableMajority ? this.options.pickNextLeader() : 0
    if (successor !== 0) {
      this.options.releaseLease(successor)
      transport.send(group, successor, encodeTimeoutNow(successor, memberId, term))
    }
    for (const to of this.options.otherMemberIds()) {
      if (isLeader && successor === 0) transport.send(group, to, encodeHeartbeat(to, memberId, term))
      else transport.sendKeepalive(group, to)
    }
  }

  /**
   * Responds to a heartbeat in place of the Raft core, which is blocked by the failed write. The response
   * promises nothing that must be persisted.
   */
  respondToHeartbeat(leader: number, term: number): void {
    const { transport, group, memberId } = this.options
    transport.send(group, leader, encodeHeartbeatResponse(leader, memberId, term))
  }
}
