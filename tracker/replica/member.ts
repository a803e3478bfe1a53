// One member of a Raft group. Combines the Raft loop with elections, batch forwarding and leases. It has no
// sockets, timers, clock or randomness: callers drive it with `turn` and `receive` and pass in the time, so
// the simulator runs exactly this code. The state machine and membership decisions are supplied from outside.

import type { ConfChange, ConfState, Entry, Status } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT, MSG_SNAP, messageInfo } from '@skep/raft/message.ts'
import { flowOf, numberOf } from './batches/batches.ts'
import type { Forward } from './batches/forward.ts'
import type { Leading } from './batches/leader.ts'
import type { Linger } from './batches/linger.ts'
import type { Outcome } from './batches/proposals.ts'
import { Timeline } from './events.ts'
import type { Candidacy } from './leadership/candidacy.ts'
import { JointEnd } from './leadership/joint-exit.ts'
import type { Leases } from './leadership/leases.ts'
import type { ReadyVotes } from './leadership/ready-votes.ts'
import type { SnapshotRecord } from './log/log.ts'
import type { MemberOptions } from './member-options.ts'
import { votersOf, wireMember } from './member-wiring.ts'
import { idsOf } from './directory/directory.ts'
import { checkHeartbeatCommit, IncarnationRejected } from './directory/incarnations.ts'
import type { LeadershipTransfers } from './planned-transfers.ts'
import { EMPTY_APPEND_BYTES, type Outgoing } from './outgoing.ts'
import { Peers } from './peers.ts'
import type { Replica } from './ready-loop/replica.ts'
import type { Stall } from './stall.ts'
import { raftType } from './transport/frames/echo.ts'
import { BATCH, type Frame, NOTICE, RAFT, type Stamp } from './transport/frames/frame.ts'
import { decodeBatch, decodeNotice, NOTICE_REFUSED } from './transport/frames/frame-body.ts'

export class Member<T> {
  private readonly o: MemberOptions<T>
  private readonly votes: ReadyVotes
  private readonly outgoing: Outgoing
  private readonly candidacy: Candidacy
  private status: Status
  /** Time of the current step, shared by all components. */
  private nowMs: number
  /** True if entries arrived since the last turn, so an acknowledgement is about to be sent to the leader. */
  private appended = false
  /** Start time of the last turn. */
  private beganMs = 0
  private readonly linger: Linger
  private joint: JointEnd
  private readonly moves: LeadershipTransfers
  private readonly stall: Stall<T>
  readonly leases: Leases
  readonly forward: Forward<T>
  readonly leading: Leading<T>
  readonly peers = new Peers()
  readonly events = new Timeline()
  readonly replica: Replica
  /** All members of the configuration, including this one. */
  private members: ReadonlySet<number>
  /** True once this member has been removed from the cluster. */
  removed = false
  private readonly tooOld = (id: number): boolean => this.peers.tooOld(id, this.o.level?.() ?? 0)
  badMessages = 0
  /** The reason why the cluster rejects this incarnation, or ''. */
  private rejectedBecause = ''

  /** The log must be open and the state machine restored from its snapshot. */
  constructor(options: MemberOptions<T>, nowMs: number) {
    this.o = options
    this.nowMs = nowMs
    const wired = wireMember(options, nowMs, {
      ...{ events: this.events, peers: this.peers, tooOld: this.tooOld },
      ...{ now: () => this.nowMs, status: () => this.status },
      joint: () => this.joint,
      others: () => this.others,
      ...{ yields: () => this.yields(), refuse: (reason) => this.refuse(reason) },
      leads: (leads, ms) => this.leads(leads, ms),
      configured: (confState, entry) => this.configured(confState, entry),
    })
    this.linger = wired.linger
    this.leases = wired.leases
    this.votes = wired.votes
    this.outgoing = wired.outgoing
    this.forward = wired.forward
    this.leading = wired.leading
    this.replica = wired.replica
    this.candidacy = wired.candidacy
    this.moves = wired.moves
    this.stall = wired.stall
    this.status = this.replica.status
    this.joint = new JointEnd(this.replica.confState, this.replica.applied)
    this.members = new Set(idsOf(this.replica.confState))
    this.leases.enter(this.status)
    this.events.add(nowMs, 'started', this.status.term, options.id)
  }

  /** IDs of all other members, including learners. */
  get others(): number[] {
    return [...this.members].filter((id) => id !== this.o.id)
  }

  get campaigns(): number {
    return this.candidacy.campaigns
  }

  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  get unheard(): number {
    return this.candidacy.unheard
  }

  get term(): number {
    return this.status.term
  }

  /** True if changes are rejected because no majority can write to disk. */
  get refusing(): boolean {
    return this.stall.refusing
  }

  /** True while a leadership transfer is in progress. */
  get transferring(): boolean {
    return this.moves.moving
  }

  get writing(): Promise<void> {
    return this.replica.writing
  }

  /** Time until which reads may be served, or -Infinity if there is no lease. */
  get leaseUntilMs(): number {
    return this.leases.untilMs
  }

  /** Number of commit notifications that were piggybacked on another frame. */
  get commitNotices(): number {
    return this.outgoing.joined
  }

  /** Returns true if this member holds a lease and may serve reads. */
  mayAnswer(nowMs: number): boolean {
    return nowMs < this.leases.untilMs
  }

  /**
   * Runs one iteration (see `Replica.turn`) and flushes the transport. Throws IncarnationRejected if the
   * cluster has rejected this incarnation.
   */
  turn(nowMs: number): ReturnType<Replica['turn']> {
    if (this.rejectedBecause !== '') throw new IncarnationRejected(this.rejectedBecause)
    this.nowMs = nowMs
    this.replica.tick(nowMs)
    this.refreshStatus()
    this.stall.judge(this.replica.confState, this.status.term, nowMs)
    this.maybeCampaign()
    this.moves.turn(this.status, nowMs)
    if (!this.appended) this.forward.turn(nowMs)
    this.appended = false
    this.beganMs = nowMs
    const did = this.replica.turn(nowMs)
    this.outgoing.release(nowMs)
    this.refreshStatus()
    this.o.transport.flush()
    return did
  }

  /** Completes the last turn once its write is on disk. */
  finish(nowMs: number): void {
    this.nowMs = nowMs
    const installed = this.replica.installing
    this.linger.took(nowMs - this.beganMs)
    this.replica.finish(nowMs)
    if (installed !== null) {
      this.forward.restored()
      this.events.add(nowMs, 'snapshot installed', this.status.term, 0, String(installed.index))
    }
    this.refreshStatus()
    this.forward.turn(nowMs, true)
    this.o.transport.flush()
  }

  /** Returns the time at which `turn` next has work, unless input arrives first. */
  due(nowMs: number): number {
    const campaignMs = this.status.role === 'leader' ? Number.POSITIVE_INFINITY : this.campaignAt()
    return Math.min(this.replica.due(nowMs), this.outgoing.dueMs, this.forward.due(nowMs), campaignMs)
  }

  /**
   * Returns true if new changes would have to wait anyway, for a message from another member or until `due`.
   */
  inRound(nowMs: number): boolean {
    return this.replica.leads ? nowMs < this.leading.roundEndsMs : this.forward.inRound
  }

  /**
   * Handles a frame from another member of this group. The frame and its bytes are valid only during the
   * call.
   */
  receive(frame: Frame, nowMs: number): void {
    this.nowMs = nowMs
    const { from } = frame
    this.peers.heard(frame, nowMs)
    if (this.tooOld(from)) return
    // If a snapshot was withheld while the member's version was too old, make Raft offer it again.
    if (this.peers.admit(from)) this.reportSnapshot(from, false)
    if (this.votes.heard(from, frame.notReady, nowMs))
      this.events.add(nowMs, frame.notReady ? 'peer disk failed' : 'peer disk recovered', this.status.term, from)
    if (frame.kind === RAFT && !this.step(frame)) return
    this.refreshStatus()
    if (frame.kind === BATCH) {
      const batch = decodeBatch(frame.body)
      // Ignore batches from removed members. A late one would recreate the member's state in every table.
      if (batch === null || !this.members.has(from)) this.leading.malformed++
      else this.leading.take(frame.term, from, batch.incarnation, batch.number, batch.section)
    } else if (frame.kind === NOTICE) {
      const n = decodeNotice(frame.body)
      if (n?.verdict === NOTICE_REFUSED && from === this.status.leader)
        this.forward.refusal(frame.term, n.incarnation, flowOf(n.number), numberOf(n.number))
    }
    this.updateFromFrame(frame)
  }

  /** Steps a Raft message. Returns false if it was not passed to the core. */
  private step(frame: Frame): boolean {
    const type = raftType(frame.body)
    const { nowMs } = this
    if (this.candidacy.isDeafTo(type, nowMs)) return false
    if (type === MSG_SNAP) {
      this.o.snapshots?.arrived(frame.from, frame.body)
      return false
    }
    if (type === MSG_HEARTBEAT) this.refuse(checkHeartbeatCommit(frame.body, this.status))
    if (this.rejectedBecause !== '') return false
    if (type === MSG_APP && frame.body.length >= EMPTY_APPEND_BYTES) this.appended = true
    const stepped = this.replica.step(frame.body, nowMs)
    if (!stepped.ok && stepped.code !== 'step-peer-not-found') this.badMessages++
    if (this.stall.failing && type === MSG_HEARTBEAT && frame.term === this.status.term)
      this.stall.answer(frame.from, frame.term)
    return true
  }

  /** Marks this incarnation as rejected, so that `turn` throws. '' has no effect. */
  refuse(reason: string): void {
    this.rejectedBecause ||= reason
  }

  /** Updates the lease and the election timer from a frame whose message has been stepped. */
  private updateFromFrame(frame: Frame): void {
    if (this.leases.stepped(frame, this.status, this.replica.applied))
      this.candidacy.election.heard(this.nowMs)
    this.renewLease()
  }

  /** Fills in this member's header fields of a frame to `to`. */
  stamp(to: number, stamp: Stamp): void {
    stamp.notReady = this.stall.failing
    this.leases.stamp(to, stamp, this.status, this.nowMs)
  }

  private renewLease(): void {
    const { replica, moves, removed, status, nowMs } = this
    const { applied, leads, confState } = replica
    const answers = replica.installing === null && !removed && this.rejectedBecause === ''
    this.leases.renew({
      status,
      nowMs,
      applied,
      confState,
      ownTermApplied: leads,
      transferred: moves.yielded,
      answers,
    })
  }

  /** Reads the core's status and reacts to changes of term, role and leader. */
  private refreshStatus(): void {
    const { replica, nowMs } = this
    const was = this.status
    replica.look(nowMs)
    const { status } = replica
    this.status = status
    if (this.leases.enter(status)) {
      this.outgoing.forget()
      this.moves.yielded = false
    }
    if (status.role === 'leader') this.candidacy.election.heard(nowMs)
    if (status.leader !== was.leader || status.term !== was.term || status.role !== was.role)
      this.onLeaderChange(was)
    this.renewLease()
  }

  private onLeaderChange(was: Status): void {
    const { status, nowMs, events, peers } = this
    if (status.leader !== was.leader) {
      if (status.leader === 0)
        events.add(nowMs, 'leader lost', status.term, was.leader, peers.silence(was.leader, nowMs))
      else events.add(nowMs, status.leader === this.o.id ? 'elected' : 'leader', status.term, status.leader)
    }
    this.candidacy.follows(status.leader)
    this.forward.aim(status.term, status.role === 'follower' ? status.leader : 0)
  }

  private leads(leads: boolean, nowMs: number): void {
    this.joint.forget()
    this.moves.leads(leads ? nowMs : Number.POSITIVE_INFINITY)
    this.o.onLeading?.(leads)
  }

  private campaignAt(): number {
    if (this.stall.failing || this.removed || this.replica.installing !== null)
      return Number.POSITIVE_INFINITY
    return this.candidacy.at(() => votersOf(this.replica.confState), this.nowMs)
  }

  private maybeCampaign(): void {
    if (this.status.role === 'leader' || this.nowMs < this.campaignAt()) return
    if (this.candidacy.stands(this.nowMs))
      this.events.add(this.nowMs, 'campaign', this.status.term, this.o.id)
    this.replica.campaign()
    this.refreshStatus()
  }

  /** Gives up the lease, because TimeoutNow is about to be sent. */
  private yields(): void {
    this.moves.yielded = true
    this.renewLease()
  }

  /**
   * Transfers leadership to `to`, or to the best candidate if `to` is 0. Resolves with '' on success,
   * otherwise with the reason.
   */
  transfer(to: number, nowMs: number): Promise<string> {
    return this.moves.transfer(to, nowMs)
  }

  /** Must be called periodically while the log has failed and not yet recovered. */
  stalled(nowMs: number): void {
    this.nowMs = nowMs
    this.stall.begin(this.status.term, nowMs, this.o.log.failed?.message ?? '')
    this.stall.judge(this.replica.confState, this.status.term, nowMs)
    this.refreshStatus()
    this.stall.turn(this.status, nowMs)
  }

  /** Called when the log has recovered and the failed write is complete. `finish` follows. */
  mended(nowMs: number): void {
    this.nowMs = nowMs
    this.stall.end(this.status.term, nowMs)
  }

  /** Reports timed-out changes as unknown. Must be called periodically. */
  abandonLate(nowMs: number): void {
    this.forward.abandon(nowMs - this.o.requestTimeoutMs)
  }

  /**
   * Called when the connection to `member` is established. Earlier batches may have been lost and are resent.
   */
  connected(member: number): void {
    if (member === this.status.leader) this.forward.again()
  }

  /** Called when `member` has restarted. */
  peerStarted(member: number): void {
    this.leases.forget(member)
  }

  /**
   * Steps a MsgSnap whose snapshot is complete and synced as `record`. `record` is null if the log already
   * covers the snapshot; stepping the message then tells the leader so.
   */
  stepSnapshot(message: Uint8Array, record: SnapshotRecord | null, nowMs: number): void {
    this.nowMs = nowMs
    const term = messageInfo(message)?.term ?? 0
    const { replica } = this
    const stepped =
      record === null ? replica.step(message, nowMs) : replica.stepSnapshot(message, record, nowMs)
    if (!stepped.ok) this.badMessages++
    this.refreshStatus()
    if (term === this.status.term) this.candidacy.election.heard(nowMs)
  }

  reportSnapshot(to: number, ok: boolean): void {
    this.replica.reportSnapshot(to, ok)
  }

  /** Proposes a standalone entry (see `Replica.propose`). */
  async propose(data: Uint8Array): Promise<Outcome> {
    await this.joint.underWay
    return this.replica.propose(data)
  }

  proposeConfChange(change: ConfChange): Promise<Outcome> {
    const outcome = this.replica.proposeConfChange(change)
    if (change.steps.length === 0) this.joint.proposed(outcome)
    return outcome
  }

  private configured(confState: ConfState, entry: Entry | null): void {
    const was = this.members.has(this.o.id)
    this.members = new Set(idsOf(confState))
    const is = this.members.has(this.o.id)
    if (was && !is && entry !== null) this.leave(this.nowMs)
    if (is) this.removed = false
    if (entry !== null) this.moves.reconsider()
    this.leading.only(this.members)
    if (entry === null) this.joint = new JointEnd(confState, this.replica.applied)
    else this.joint.configured(confState, entry.index)
    this.o.onConfState?.(confState, entry)
  }

  /** Marks this member as permanently removed, as reported by the log or by another member. */
  leave(nowMs: number): void {
    if (this.removed) return
    this.removed = true
    this.events.add(nowMs, 'removed', this.status.term, this.o.id)
    this.renewLease()
  }
}
