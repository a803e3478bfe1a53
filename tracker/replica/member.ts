// One member of a Raft group. Combines the Raft loop with elections, batch forwarding and leases. It has no
// sockets, timers, clock or randomness: callers drive it with `runOnce` and `receive` and pass in the time,
// so the simulator runs exactly this code. The state machine and membership decisions are supplied from
// outside.

import type { ConfChange, ConfState, Entry, Status } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT, MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { batchNumberOf, epochOf } from './batches/batches.ts'
import type { BatchForwarder } from './batches/forward.ts'
import type { LeaderBatcher } from './batches/leader.ts'
import type { Linger } from './batches/linger.ts'
import type { Outcome } from './batches/proposals.ts'
import { memberIdsOf } from './directory/directory.ts'
import { checkHeartbeatCommit, IncarnationRejected } from './directory/incarnations.ts'
import type { DiskStall } from './disk-stall.ts'
import { EventLog } from './events.ts'
import type { Candidacy } from './leadership/candidacy.ts'
import type { DiskHealth } from './leadership/disk-health.ts'
import { JointExit } from './leadership/joint-exit.ts'
import type { Leases } from './leadership/leases.ts'
import type { SnapshotRecord } from './log/log.ts'
import type { MemberOptions } from './member-options.ts'
import { votersOf, wireMember } from './member-wiring.ts'
import { EMPTY_APPEND_BYTES, type OutgoingMessages } from './outgoing.ts'
import { Peers } from './peers.ts'
import type { LeadershipTransfers } from './planned-transfers.ts'
import type { Replica } from './ready-loop/replica.ts'
import { raftType } from './transport/frames/echo.ts'
import { BATCH, type Frame, NOTICE, RAFT, type Stamp } from './transport/frames/frame.ts'
import { decodeBatch, decodeNotice, NOTICE_REJECTED } from './transport/frames/frame-body.ts'

export class Member<T> {
  private readonly options: MemberOptions<T>
  private readonly diskHealth: DiskHealth
  private readonly outgoing: OutgoingMessages
  private readonly candidacy: Candidacy
  private status: Status
  /** The time that was passed to the current call. All components use it as the current time. */
  private nowMs: number
  /**
   * True if entries arrived since the last loop iteration, so an acknowledgement is about to be sent to the
   * leader.
   */
  private hasNewEntries = false
  /** Start time of the last loop iteration. */
  private iterationStartMs = 0
  private readonly linger: Linger
  private jointExit: JointExit
  private readonly leadershipTransfers: LeadershipTransfers
  private readonly diskStall: DiskStall<T>
  readonly leases: Leases
  readonly forwarder: BatchForwarder<T>
  readonly batcher: LeaderBatcher<T>
  readonly peers = new Peers()
  readonly events = new EventLog()
  readonly replica: Replica
  /** All members of the configuration, including this one. */
  private memberIds: ReadonlySet<number>
  /** True once this member has been removed from the cluster. */
  removed = false
  private readonly isTooOld = (id: number): boolean =>
    this.peers.isTooOld(id, this.options.clusterVersion?.() ?? 0)
  badMessages = 0
  /** The reason why the cluster rejects this process as a stale or duplicate copy of the member, or ''. */
  private rejectionReason = ''

  /** The log must be open and the state machine restored from its snapshot. */
  constructor(options: MemberOptions<T>, nowMs: number) {
    this.options = options
    this.nowMs = nowMs
    const components = wireMember(options, nowMs, {
      events: this.events,
      peers: this.peers,
      isTooOld: this.isTooOld,
      now: () => this.nowMs,
      status: () => this.status,
      joint: () => this.jointExit,
      others: () => this.others,

      releaseLease: () => this.releaseLease(),
      rejectIncarnation: (reason) => this.rejectIncarnation(reason),
      onLeadershipChange: (isLeader, ms) => this.onLeadershipChange(isLeader, ms),
      onConfigurationChange: (confState, entry) => this.onConfigurationChange(confState, entry),
    })
    this.linger = components.linger
    this.leases = components.leases
    this.diskHealth = components.diskHealth
    this.outgoing = components.outgoing
    this.forwarder = components.forwarder
    this.batcher = components.batcher
    this.replica = components.replica
    this.candidacy = components.candidacy
    this.leadershipTransfers = components.leadershipTransfers
    this.diskStall = components.diskStall
    this.status = this.replica.status
    this.jointExit = new JointExit(this.replica.confState, this.replica.applied)
    this.memberIds = new Set(memberIdsOf(this.replica.confState))
    this.leases.updateTerm(this.status)
    this.events.add(nowMs, 'started', this.status.term, options.id)
  }

  /** IDs of all other members, including learners. */
  get others(): number[] {
    return [...this.memberIds].filter((id) => id !== this.options.id)
  }

  get campaignCount(): number {
    return this.candidacy.campaigns
  }

  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  get ignoredVoteRequests(): number {
    return this.candidacy.ignoredVoteRequests
  }

  get term(): number {
    return this.status.term
  }

  /** True if changes are rejected because no majority can write to disk. */
  get rejectingChanges(): boolean {
    return this.diskStall.rejectingChanges
  }

  /** True while a leadership transfer is in progress. */
  get isTransferring(): boolean {
    return this.leadershipTransfers.inProgress
  }

  get writing(): Promise<void> {
    return this.replica.writing
  }

  /** Time until which reads may be served, or -Infinity if there is no lease. */
  get leaseUntilMs(): number {
    return this.leases.untilMs
  }

  /** Number of commit notifications that were piggybacked on another frame. */
  get mergedCommitNotifications(): number {
    return this.outgoing.mergedCommitNotifications
  }

  /** Returns true if this member holds a lease and may serve reads. */
  canServeReads(nowMs: number): boolean {
    return nowMs < this.leases.untilMs
  }

  /**
   * Runs one iteration (see `Replica.runOnce`) and flushes the transport. Throws IncarnationRejected if the
   * cluster has rejected this process as a stale or duplicate copy of the member.
   */
  runOnce(nowMs: number): ReturnType<Replica['runOnce']> {
    if (this.rejectionReason !== '') throw new IncarnationRejected(this.rejectionReason)
    this.nowMs = nowMs
    this.replica.tick(nowMs)
    this.refreshStatus()
    this.diskStall.updateRejecting(this.replica.confState, this.status.term, nowMs)
    this.maybeCampaign()
    this.leadershipTransfers.runOnce(this.status, nowMs)
    if (!this.hasNewEntries) this.forwarder.runOnce(nowMs)
    this.hasNewEntries = false
    this.iterationStartMs = nowMs
    const didWork = this.replica.runOnce(nowMs)
    this.outgoing.sendDelayed(nowMs)
    this.refreshStatus()
    this.options.transport.flush()
    return didWork
  }

  /** Completes the last loop iteration once its write is on disk. */
  finish(nowMs: number): void {
    this.nowMs = nowMs
    const installed = this.replica.installing
    this.linger.recordCycle(nowMs - this.iterationStartMs)
    this.replica.finish(nowMs)
    if (installed !== null) {
      this.forwarder.onSnapshotRestored()
      this.events.add(nowMs, 'snapshot installed', this.status.term, 0, String(installed.index))
    }
    this.refreshStatus()
    this.forwarder.runOnce(nowMs, true)
    this.options.transport.flush()
  }

  /** Returns the time at which `runOnce` next has work, unless input arrives first. */
  nextDueMs(nowMs: number): number {
    const campaignMs = this.status.role === 'leader' ? Number.POSITIVE_INFINITY : this.nextCampaignAtMs()
    return Math.min(
      this.replica.nextDueMs(nowMs),
      this.outgoing.dueMs,
      this.forwarder.nextDueMs(nowMs),
      campaignMs,
    )
  }

  /**
   * Returns true if new changes would have to wait anyway, for a message from another member or until
   * `nextDueMs`.
   */
  isWaitingForRound(nowMs: number): boolean {
    return this.replica.isLeader ? nowMs < this.batcher.roundEndsMs : this.forwarder.isWaitingForRound
  }

  /**
   * Handles a frame from another member of this group. The frame and its bytes are valid only during the
   * call.
   */
  receive(frame: Frame, nowMs: number): void {
    this.nowMs = nowMs
    const { from } = frame
    this.peers.recordContact(frame, nowMs)
    if (this.isTooOld(from)) return
    // If a snapshot was withheld while the member's version was too old, make Raft offer it again.
    if (this.peers.admit(from)) this.reportSnapshot(from, false)
    if (this.diskHealth.record(from, frame.diskFailing, nowMs))
      this.events.add(
        nowMs,
        frame.diskFailing ? 'peer disk failed' : 'peer disk recovered',
        this.status.term,
        from,
      )
    if (frame.kind === RAFT && !this.stepRaftMessage(frame)) return
    this.refreshStatus()
    if (frame.kind === BATCH) {
      const batch = decodeBatch(frame.body)
      // Ignore batches from removed members. A late one would recreate the member's state in every table.
      if (batch === null || !this.memberIds.has(from)) this.batcher.malformedSections++
      else this.batcher.receive(frame.term, from, batch.incarnation, batch.number, batch.section)
    } else if (frame.kind === NOTICE) {
      const n = decodeNotice(frame.body)
      if (n?.verdict === NOTICE_REJECTED && from === this.status.leader)
        this.forwarder.onRejection(frame.term, n.incarnation, epochOf(n.number), batchNumberOf(n.number))
    }
    this.updateFromFrame(frame)
  }

  /** Passes a received Raft message to the core. Returns false if it was ignored or handled elsewhere. */
  private stepRaftMessage(frame: Frame): boolean {
    const type = raftType(frame.body)
    const { nowMs } = this
    if (this.candidacy.shouldIgnore(type, nowMs)) return false
    if (type === MSG_SNAP) {
      this.options.snapshots?.onSnapshotMessage(frame.from, frame.body)
      return false
    }
    if (type === MSG_HEARTBEAT) this.rejectIncarnation(checkHeartbeatCommit(frame.body, this.status))
    if (this.rejectionReason !== '') return false
    if (type === MSG_APP && frame.body.length >= EMPTY_APPEND_BYTES) this.hasNewEntries = true
    const stepped = this.replica.step(frame.body, nowMs)
    if (!stepped.ok && stepped.code !== 'step-peer-not-found') this.badMessages++
    if (this.diskStall.failing && type === MSG_HEARTBEAT && frame.term === this.status.term)
      this.diskStall.respondToHeartbeat(frame.from, frame.term)
    return true
  }

  /**
   * Marks this process as a stale or duplicate copy of the member, so that `runOnce` throws. An empty reason
   * has no effect.
   */
  rejectIncarnation(reason: string): void {
    this.rejectionReason ||= reason
  }

  /**
   * Updates the lease and the election timer from a frame whose message the Raft core has already processed.
   */
  private updateFromFrame(frame: Frame): void {
    if (this.leases.processFrame(frame, this.status, this.replica.applied))
      this.candidacy.election.resetTimer(this.nowMs)
    this.renewLease()
  }

  /** Fills in this member's header fields of a frame to `to`. */
  stamp(to: number, stamp: Stamp): void {
    stamp.diskFailing = this.diskStall.failing
    this.leases.stamp(to, stamp, this.status, this.nowMs)
  }

  private renewLease(): void {
    const { replica, leadershipTransfers, removed, status, nowMs } = this
    const { applied, isLeader, confState } = replica
    const readsAllowed = replica.installing === null && !removed && this.rejectionReason === ''
    this.leases.renew({
      status,
      nowMs,
      applied,
      confState,
      ownTermApplied: isLeader,
      timeoutNowSent: leadershipTransfers.timeoutNowSent,
      readsAllowed,
    })
  }

  /** Reads the core's status and reacts to changes of term, role and leader. */
  private refreshStatus(): void {
    const { replica, nowMs } = this
    const was = this.status
    replica.refreshStatus(nowMs)
    const { status } = replica
    this.status = status
    if (this.leases.updateTerm(status)) {
      this.outgoing.discardDelayed()
      this.leadershipTransfers.timeoutNowSent = false
    }
    if (status.role === 'leader') this.candidacy.election.resetTimer(nowMs)
    if (status.leader !== was.leader || status.term !== was.term || status.role !== was.role)
      this.onLeaderChange(was)
    this.renewLease()
  }

  private onLeaderChange(was: Status): void {
    const { status, nowMs, events, peers } = this
    if (status.leader !== was.leader) {
      if (status.leader === 0)
        events.add(nowMs, 'leader lost', status.term, was.leader, peers.describeSilence(was.leader, nowMs))
      else
        events.add(
          nowMs,
          status.leader === this.options.id ? 'elected' : 'leader',
          status.term,
          status.leader,
        )
    }
    this.candidacy.setLeader(status.leader)
    this.forwarder.setLeader(status.term, status.role === 'follower' ? status.leader : 0)
  }

  private onLeadershipChange(isLeader: boolean, nowMs: number): void {
    this.jointExit.forget()
    this.leadershipTransfers.onBecameLeader(isLeader ? nowMs : Number.POSITIVE_INFINITY)
    this.options.onLeading?.(isLeader)
  }

  private nextCampaignAtMs(): number {
    if (this.diskStall.failing || this.removed || this.replica.installing !== null)
      return Number.POSITIVE_INFINITY
    return this.candidacy.nextCampaignMs(() => votersOf(this.replica.confState), this.nowMs)
  }

  private maybeCampaign(): void {
    if (this.status.role === 'leader' || this.nowMs < this.nextCampaignAtMs()) return
    if (this.candidacy.recordCampaign(this.nowMs))
      this.events.add(this.nowMs, 'campaign', this.status.term, this.options.id)
    this.replica.campaign()
    this.refreshStatus()
  }

  /** Gives up the lease, because TimeoutNow is about to be sent. */
  private releaseLease(): void {
    this.leadershipTransfers.timeoutNowSent = true
    this.renewLease()
  }

  /**
   * Transfers leadership to `to`, or to the best candidate if `to` is 0. Resolves with '' on success,
   * otherwise with the reason.
   */
  transfer(to: number, nowMs: number): Promise<string> {
    return this.leadershipTransfers.transfer(to, nowMs)
  }

  /** Must be called periodically while the log has failed and not yet recovered. */
  onDiskStalled(nowMs: number): void {
    this.nowMs = nowMs
    this.diskStall.begin(this.status.term, nowMs, this.options.log.failed?.message ?? '')
    this.diskStall.updateRejecting(this.replica.confState, this.status.term, nowMs)
    this.refreshStatus()
    this.diskStall.runOnce(this.status, nowMs)
  }

  /** Called when the log has recovered and the failed write is complete. `finish` follows. */
  onDiskRecovered(nowMs: number): void {
    this.nowMs = nowMs
    this.diskStall.end(this.status.term, nowMs)
  }

  /** Reports the outcome of timed-out changes as unknown. Must be called periodically. */
  abandonTimedOut(nowMs: number): void {
    this.forwarder.abandon(nowMs - this.options.requestTimeoutMs)
  }

  /**
   * Called when the connection to `member` is established. Earlier batches may have been lost and are resent.
   */
  connected(member: number): void {
    if (member === this.status.leader) this.forwarder.resendAll()
  }

  /** Called when `member` has restarted. */
  peerStarted(member: number): void {
    this.leases.forget(member)
  }

  /**
   * Passes to the Raft core a MsgSnap whose snapshot is complete and synced as `record`. `record` is null if
   * the log already covers the snapshot; the core's response then tells the leader so.
   */
  stepSnapshot(message: Uint8Array, record: SnapshotRecord | null, nowMs: number): void {
    this.nowMs = nowMs
    const term = messageInfo(message)?.term ?? 0
    const { replica } = this
    const stepped =
      record === null ? replica.step(message, nowMs) : replica.stepSnapshot(message, record, nowMs)
    if (!stepped.ok) this.badMessages++
    this.refreshStatus()
    if (term === this.status.term) this.candidacy.election.resetTimer(nowMs)
  }

  reportSnapshot(to: number, ok: boolean): void {
    this.replica.reportSnapshot(to, ok)
  }

  /** Proposes a log entry that is not part of a batch (see `Replica.propose`). */
  async propose(data: Uint8Array): Promise<Outcome> {
    await this.jointExit.inProgress
    return this.replica.propose(data)
  }

  proposeConfChange(change: ConfChange): Promise<Outcome> {
    const outcome = this.replica.proposeConfChange(change)
    if (change.steps.length === 0) this.jointExit.onExitProposed(outcome)
    return outcome
  }

  private onConfigurationChange(confState: ConfState, entry: Entry | null): void {
    const was = this.memberIds.has(this.options.id)
    this.memberIds = new Set(memberIdsOf(confState))
    const is = this.memberIds.has(this.options.id)
    if (was && !is && entry !== null) this.leave(this.nowMs)
    if (is) this.removed = false
    if (entry !== null) this.leadershipTransfers.onMembershipChange()
    this.batcher.retainOnly(this.memberIds)
    if (entry === null) this.jointExit = new JointExit(confState, this.replica.applied)
    else this.jointExit.onConfigurationChange(confState, entry.index)
    this.options.onConfState?.(confState, entry)
  }

  /** Marks this member as permanently removed, as reported by the log or by another member. */
  leave(nowMs: number): void {
    if (this.removed) return
    this.removed = true
    this.events.add(nowMs, 'removed', this.status.term, this.options.id)
    this.renewLease()
  }
}
