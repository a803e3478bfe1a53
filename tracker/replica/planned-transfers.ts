// Runs the leader's planned leadership transfers: on request, to a preferred member, or because an earlier
// TimeoutNow in this term has ended the lease. An automatically chosen target must be active, nearly caught
// up and able to write to disk.

import type { Status } from '@skep/raft'
import type { EventLog } from './events.ts'
import type { DiskHealth } from './leadership/disk-health.ts'
import { LeadershipTransfer, pickSuccessor } from './leadership/transfer.ts'
import type { OutgoingMessages } from './outgoing.ts'
import type { Replica } from './ready-loop/replica.ts'

/** Maximum number of entries by which an automatically chosen next leader may be behind. */
const MAX_SUCCESSOR_LAG = 10_000
/** Number of keepalive intervals that a leader waits before transferring to the preferred member. */
const PREFERENCE_DELAY_KEEPALIVES = 10

export type LeadershipTransfersOptions = {
  readonly id: number
  readonly keepaliveMs: number
  /** How long the target of a leadership transfer may take to catch up. */
  readonly timeoutMs: number
  readonly preference: (id: number) => number
  readonly preferHighest: boolean
  /** Returns true if this member became leader through a requested transfer. */
  readonly leadsByRequest: () => boolean
  readonly replica: Replica
  readonly diskHealth: DiskHealth
  readonly events: EventLog
  readonly outgoing: OutgoingMessages
  /** Pauses or resumes new proposals. */
  readonly pauseProposals: (holding: boolean) => void
}

export class LeadershipTransfers {
  private readonly options: LeadershipTransfersOptions
  private activeTransfer: {
    readonly transfer: LeadershipTransfer
    readonly done: (reason: string) => void
  } | null = null
  private timeoutNowSentMs = 0
  private preferenceCheckedMs = Number.POSITIVE_INFINITY
  /**
   * True from this member's election until the next membership change. During that time it stays the leader
   * despite a preferred member if its leadership was requested (`leadsByRequest`).
   */
  private requestApplies = false
  private leadsByRequest = false
  /** True if TimeoutNow was sent in this term, so that another member may be elected before any timeout. */
  timeoutNowSent = false

  constructor(options: LeadershipTransfersOptions) {
    this.options = options
  }

  get inProgress(): boolean {
    return this.activeTransfer !== null
  }

  /**
   * Called with the current time when this member becomes leader, and with Infinity when it stops leading.
   */
  onBecameLeader(nowMs: number): void {
    this.preferenceCheckedMs = nowMs
    this.requestApplies = true
    this.leadsByRequest = false
  }

  /** Called after a membership change. An earlier requested transfer no longer overrides the preference. */
  onMembershipChange(): void {
    this.requestApplies = false
    this.leadsByRequest = false
  }

  /**
   * Transfers leadership to `to`, or to the best candidate if `to` is 0. Resolves with '' on success,
   * otherwise with the reason.
   */
  transfer(to: number, nowMs: number): Promise<string> {
    const { replica, diskHealth, id } = this.options
    if (!replica.isLeader) return Promise.resolve('this member is not the leader')
    if (this.activeTransfer !== null) return Promise.resolve('a leadership transfer is already in progress')
    const target = to === 0 ? this.successor(nowMs) : to
    if (target === 0) return Promise.resolve('no other voter is reachable and up to date')
    if (target === id) return Promise.resolve('')
    if (!diskHealth.isReady(target, nowMs))
      return Promise.resolve(`member ${target} cannot write to its disk`)
    return this.begin(target, nowMs)
  }

  private begin(target: number, nowMs: number): Promise<string> {
    const { replica, events, timeoutMs } = this.options
    const { term } = replica.status
    const transfer = new LeadershipTransfer(target, term, nowMs + timeoutMs)
    this.options.pauseProposals(true)
    events.add(nowMs, 'transfer', term, target)
    return new Promise((done) => {
      this.activeTransfer = { transfer, done }
    })
  }

  /** Returns the best member to take over leadership, or 0 if no member is eligible. */
  successor(nowMs: number): number {
    const { id, replica, diskHealth, preference } = this.options
    const fit = (other: number): boolean => diskHealth.isReady(other, nowMs)
    return pickSuccessor(id, replica.status.lastIndex, MAX_SUCCESSOR_LAG, replica.progress(), fit, preference)
  }

  /** Advances the transfer in progress, or starts an automatic one. `status` is the core's current status. */
  runOnce(status: Status, nowMs: number): void {
    if (this.activeTransfer === null) {
      this.startAutomaticTransfer(nowMs)
      return
    }
    const { replica, outgoing, events, keepaliveMs } = this.options
    const { transfer, done } = this.activeTransfer
    const step = transfer.step({
      nowMs,
      isLeader: status.role === 'leader',
      term: status.term,
      applied: replica.applied,
      lastIndex: status.lastIndex,
      transferee: status.transferee,
      progress: replica.progress(),
    })
    if (step.kind === 'move') {
      replica.transferLeadership(step.to)
      this.timeoutNowSentMs = nowMs
    } else if (step.kind === 'wait') {
      // Resend TimeoutNow, because it may be lost and Raft sends it only once.
      if (!this.timeoutNowSent || nowMs < this.timeoutNowSentMs + keepaliveMs / 10) return
      this.timeoutNowSentMs = nowMs
      outgoing.resendTimeoutNow()
    } else {
      this.activeTransfer = null
      this.options.pauseProposals(false)
      const reason = step.kind === 'failed' ? step.reason : ''
      if (reason !== '') events.add(nowMs, 'transfer failed', status.term, transfer.to, reason)
      done(reason)
    }
  }

  private startAutomaticTransfer(nowMs: number): void {
    const { replica, preference, preferHighest, id, keepaliveMs } = this.options
    if (!replica.isLeader) return
    // If this member is the only voter, the target of an earlier transfer is no longer a voter and cannot
    // campaign.
    if (this.timeoutNowSent && replica.isSoleVoter) this.timeoutNowSent = false
    if (this.timeoutNowSent) {
      // The target of an earlier transfer may still campaign at any time, so this term can have no lease. The
      // only way forward is another transfer.
      const to = this.successor(nowMs)
      if (to !== 0) void this.begin(to, nowMs)
      return
    }
    if (!preferHighest || nowMs < this.preferenceCheckedMs + PREFERENCE_DELAY_KEEPALIVES * keepaliveMs) return
    this.leadsByRequest ||= this.requestApplies && this.options.leadsByRequest()
    if (this.leadsByRequest) return
    this.preferenceCheckedMs = nowMs
    const to = this.successor(nowMs)
    if (to !== 0 && preference(to) > preference(id)) void this.begin(to, nowMs)
  }
}
