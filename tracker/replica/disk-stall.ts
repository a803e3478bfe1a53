// Handles a member whose disk writes fail. Its Raft core is blocked until the write succeeds, so this class
// sends the messages that need no persistence. A follower reports that it is alive but cannot write. A leader
// transfers leadership or, if no majority can write, keeps sending heartbeats so that reads continue and
// changes are rejected explicitly. This class also decides whether a majority can write.

import type { ConfState, Status } from '@skep/raft'
import type { Feed } from './batches/feed.ts'
import type { BatchForwarder } from './batches/forward.ts'
import type { LeaderBatcher } from './batches/leader.ts'
import type { EventLog } from './events.ts'
import type { DiskHealth } from './leadership/disk-health.ts'
import type { MemberTransport } from './member-options.ts'
import { encodeHeartbeat, encodeHeartbeatResponse, encodeTimeoutNow } from './ready-loop/raft-message.ts'

/**
 * Time allowed for a leader's last appends to arrive before it transfers leadership. TimeoutNow uses another
 * connection, and a target that lacks an entry that others have cannot win.
 */
const APPEND_ARRIVAL_MS = 20

export type DiskStallOptions<T> = {
  readonly id: number
  readonly group: number
  readonly intervalMs: number
  readonly transport: MemberTransport
  readonly feed: Feed<T>
  readonly forwarder: BatchForwarder<T>
  readonly batcher: LeaderBatcher<T>
  readonly diskHealth: DiskHealth
  readonly events: EventLog
  readonly others: () => readonly number[]
  /** Returns the best member to take over leadership, or 0 if there is none. */
  readonly successor: () => number
  /** Called before TimeoutNow is sent to `to`. */
  readonly releaseLease: (to: number) => void
}

export class DiskStall<T> {
  private readonly options: DiskStallOptions<T>
  private lastSentMs = Number.NEGATIVE_INFINITY
  /** Time of the first failed write, or null while the disk works. */
  sinceMs: number | null = null
  /** True if changes are rejected because no majority can write to disk. */
  rejectingChanges = false

  constructor(options: DiskStallOptions<T>) {
    this.options = options
  }

  get failing(): boolean {
    return this.sinceMs !== null
  }

  /** Updates `rejectingChanges` according to whether a majority of the voters can write to disk. */
  updateRejecting(confState: ConfState, term: number, nowMs: number): void {
    const { id, diskHealth, events, batcher } = this.options
    diskHealth.record(id, this.failing, nowMs)
    const fails = diskHealth.isMajorityFailing(confState, nowMs)
    if (fails !== this.rejectingChanges)
      events.add(nowMs, fails ? 'changes rejected' : 'changes accepted', term)
    if (fails || this.rejectingChanges) batcher.setRejectingChanges(fails)
    this.rejectingChanges = fails
  }

  /** Rejects waiting changes and notifies the other members. Called periodically until the log recovers. */
  runOnce(status: Status, nowMs: number): void {
    const { feed, forwarder, intervalMs, transport } = this.options
    feed.rejectWaiting()
    // Report the outcome of in-flight batches as unknown, because clients cannot wait for the disk to
    // recover.
    forwarder.abandon(Number.POSITIVE_INFINITY)
    feed.publishOutcomes()
    if (nowMs < this.lastSentMs + intervalMs) return
    if (status.role === 'leader' && nowMs < this.sinceMs! + APPEND_ARRIVAL_MS) return
    this.lastSentMs = nowMs
    this.notifyMembers(status)
    transport.flush()
  }

  begin(term: number, nowMs: number, reason: string): void {
    if (this.sinceMs !== null) return
    this.sinceMs = nowMs
    this.options.events.add(nowMs, 'disk failed', term, this.options.id, reason)
  }

  end(term: number, nowMs: number): void {
    const { events, id, transport, group } = this.options
    this.sinceMs = null
    this.lastSentMs = Number.NEGATIVE_INFINITY
    events.add(nowMs, 'disk recovered', term, id)
    for (const to of this.options.others()) transport.keepalive(group, to)
  }

  private notifyMembers({ role, term }: Status): void {
    const { transport, group, id } = this.options
    const isLeader = role === 'leader'
    const successor = isLeader && !this.rejectingChanges ? this.options.successor() : 0
    if (successor !== 0) {
      this.options.releaseLease(successor)
      transport.send(group, successor, encodeTimeoutNow(successor, id, term))
    }
    for (const to of this.options.others()) {
      if (isLeader && successor === 0) transport.send(group, to, encodeHeartbeat(to, id, term))
      else transport.keepalive(group, to)
    }
  }

  /**
   * Responds to a heartbeat in place of the Raft core, which is blocked by the failed write. The response
   * promises nothing that must be persisted.
   */
  respondToHeartbeat(leader: number, term: number): void {
    const { transport, group, id } = this.options
    transport.send(group, leader, encodeHeartbeatResponse(leader, id, term))
  }
}
