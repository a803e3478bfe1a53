// Tracks this member's read lease in any role: the timestamps echoed in frames, the grants that a leader
// sends and those that a follower receives. All state is reset with each term. The arithmetic is in lease.ts.

import type { ConfState, Status } from '@skep/raft'
import { MSG_APP, MSG_HEARTBEAT } from '@skep/raft/message.ts'
import { Echoes, raftType } from '../transport/frames/echo.ts'
import { type Frame, RAFT, type Stamp } from '../transport/frames/frame.ts'
import { currentTenure, type LeaderTenure, leaderLeaseUntil, NO_TENURE } from './lease.ts'
import { LeaseGrants } from './lease-grants.ts'

export type LeaseInput = {
  readonly status: Status
  readonly nowMs: number
  readonly applied: number
  readonly confState: ConfState
  /** True once an entry of the leader's own term is applied. */
  readonly ownTermApplied: boolean
  /** True if TimeoutNow was sent in this term. */
  readonly timeoutNowSent: boolean
  /** If false, reads must not be served, regardless of the lease. */
  readonly readsAllowed: boolean
}

export class Leases {
  private readonly selfId: number
  private readonly leaseMs: number
  private readonly grants: LeaseGrants
  private readonly keepalive: (to: number) => void
  /** The members that this leader has already told about its read lease in this term. */
  private readonly notifiedMembers = new Set<number>()
  private readonly echoes = new Echoes()
  private leader = 0
  /** Inputs of the last leader lease computation. `hasNewEcho` is true if a frame has arrived since. */
  private lastInputs: LeaseInput | null = null
  private hasNewEcho = true
  /** Time until which reads may be served, or -Infinity if there is no lease. */
  untilMs = Number.NEGATIVE_INFINITY
  tenure: LeaderTenure = NO_TENURE

  constructor(self: number, leaseMs: number, keepalive: (to: number) => void) {
    this.selfId = self
    this.leaseMs = leaseMs
    this.grants = new LeaseGrants(leaseMs)
    this.keepalive = keepalive
  }

  /** Updates the term and leader from the core's status. Returns true if the term changed. */
  updateTerm(status: Status): boolean {
    const newTerm = status.term !== this.echoes.term
    if (newTerm || status.leader !== this.leader) this.grants.clear()
    this.leader = status.leader
    if (newTerm) {
      this.echoes.setTerm(status.term)
      this.notifiedMembers.clear()
    }
    return newTerm
  }

  /**
   * Records a frame's timestamps and lease grant, after the Raft core has processed its message. Returns true
   * if it is an append or heartbeat from the leader, which resets the election timer.
   */
  processFrame(frame: Frame, status: Status, applied: number): boolean {
    const isLeader = status.role === 'leader'
    this.echoes.recordFrame(frame, isLeader)
    this.hasNewEcho = true
    if (isLeader || frame.term !== status.term || frame.from !== status.leader) return false
    const { echoMs, leaseAgeMs: ageMs, commit } = frame
    if (frame.isLeader && Number.isFinite(echoMs) && Number.isFinite(ageMs))
      this.grants.add({ echoMs, ageMs, commit }, applied)
    const type = frame.kind === RAFT ? raftType(frame.body) : -1
    return type === MSG_APP || type === MSG_HEARTBEAT
  }

  renew(f: LeaseInput): void {
    const isLeader = f.status.role === 'leader'
    this.tenure = currentTenure(this.tenure, f.status, f.nowMs)
    if (isLeader && !this.hasNewEcho && this.lastInputs !== null && isSameLeaseInput(f, this.lastInputs))
      return
    this.lastInputs = isLeader ? f : null
    this.hasNewEcho = false
    if (!f.readsAllowed) this.untilMs = Number.NEGATIVE_INFINITY
    else if (isLeader)
      this.untilMs = leaderLeaseUntil({
        ...f,
        self: this.selfId,
        echoed: this.echoes.echoed,
        leaseMs: this.leaseMs,
      })
    else this.untilMs = this.grants.untilMs(f.applied)
    if (isLeader && f.nowMs < this.untilMs) this.announceLease()
  }

  /**
   * Announces a new lease immediately, so that followers can serve without waiting for the next heartbeat.
   */
  private announceLease(): void {
    for (const id of this.echoes.echoed.keys())
      if (!this.notifiedMembers.has(id) && this.echoes.echoFor(id) >= 0) {
        this.notifiedMembers.add(id)
        this.keepalive(id)
      }
  }

  stamp(to: number, stamp: Stamp, status: Status, nowMs: number): void {
    const isLeader = status.role === 'leader'
    stamp.term = status.term
    stamp.isLeader = isLeader
    stamp.leaseAgeMs = isLeader && nowMs < this.untilMs ? this.ageMs(nowMs) : Number.POSITIVE_INFINITY
    stamp.commit = isLeader ? status.commit : 0
    stamp.echoUs = this.echoes.echoFor(to)
  }

  private ageMs(nowMs: number): number {
    const age = nowMs - (this.untilMs - this.leaseMs)
    return Number.isFinite(age) ? Math.max(0, age) : 0
  }

  /** Discards the timestamps of a member that has restarted, because its clock has a new origin. */
  forget(member: number): void {
    this.echoes.forget(member)
    this.notifiedMembers.delete(member)
  }
}

/**
 * Returns true if the inputs yield the same leader lease. The current time does not matter, because leases
 * count from echoes.
 */
const isSameLeaseInput = (a: LeaseInput, b: LeaseInput): boolean =>
  a.status.term === b.status.term &&
  a.confState === b.confState &&
  a.ownTermApplied === b.ownTermApplied &&
  a.timeoutNowSent === b.timeoutNowSent &&
  a.readsAllowed === b.readsAllowed
