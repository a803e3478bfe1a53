// Creates this member's batches, forwards them to the leader, resends them and resolves them. A leader's own
// batches are tracked here too. Each is reported as applied, rejected, or unknown after `--request-timeout`.
// An unknown batch is still resent to each new leader until it is resolved, because later batches can only be
// applied after it.

import { InFlightBatches, isAfter, nextBatchNumber, wireNumber } from './batches.ts'
import type { Feed } from './feed.ts'
import type { Linger } from './linger.ts'

/**
 * Maximum number of batches in flight to the leader. The first is sent when it is due. Further ones are sent
 * only in the same write as an append acknowledgement, so that they are committed together.
 */
const MAX_FORWARDED_BATCHES = 4
/**
 * Maximum number of a leader's own unapplied batches. This also limits how many it must resend after it loses
 * leadership.
 */
const MAX_IN_FLIGHT_BATCHES = 64
/** Retry delay after the transport did not accept a batch. */
const SEND_RETRY_MS = 10

export type OwnBatch<T> = { readonly section: Uint8Array; readonly content: T }

export type BatchForwarderOptions<T> = {
  readonly id: number
  readonly incarnation: number
  readonly feed: Feed<T>
  readonly linger: Pick<Linger, 'ms'>
  /** Sends a batch. Returns false if it was not sent and must be retried. */
  readonly send: (leaderId: number, wireNumber: number, section: Uint8Array) => boolean
  /** A batch that was neither applied nor rejected is resent to the same leader after this long. */
  readonly resendAfterMs: number
  /**
   * Called if the log contains a batch with this member's ID that neither this process nor an earlier one
   * created. Another process must be running from a copy of the data directory.
   */
  readonly onForeignBatch: (incarnation: number, number: number) => void
}

export class BatchForwarder<T> {
  private readonly options: BatchForwarderOptions<T>
  readonly batches: InFlightBatches<OwnBatch<T>>
  /** The leader that batches are sent to, or 0 for none. */
  private leaderId = 0
  private term = 0
  /** Number of the last batch sent to the current leader, or null if none was sent. */
  private lastSentBatchNumber: number | null = null
  private lastSentAtMs = Number.NEGATIVE_INFINITY
  /** Earliest time of the next send, after the connection was full or down. */
  private blockedUntilMs = Number.NEGATIVE_INFINITY
  /** Number of batches sent for the first time. The next two fields count resent and rejected batches. */
  forwarded = 0
  resent = 0
  rejected = 0

  constructor(options: BatchForwarderOptions<T>) {
    this.options = options
    this.batches = new InFlightBatches(options.incarnation, MAX_IN_FLIGHT_BATCHES)
  }

  /**
   * Sets the leader to which all unresolved batches are sent. 0 means that there is none, or that this member
   * leads.
   */
  setLeader(term: number, leader: number): void {
    if (term === this.term && leader === this.leaderId) return
    this.term = term
    this.leaderId = leader
    this.resendAll()
  }

  /** Schedules all unresolved batches for resending, because they may have been lost. */
  resendAll(): void {
    this.lastSentBatchNumber = null
    this.blockedUntilMs = Number.NEGATIVE_INFINITY
  }

  /**
   * Builds the next batch from the waiting changes. Returns null if there are none or too many batches are in
   * flight.
   */
  createBatch(nowMs: number): { number: number; section: Uint8Array } | null {
    const { batches } = this
    if (!batches.canAdd()) return null
    const feedBatch = this.options.feed.next(batches.next, nowMs)
    if (feedBatch === null) return null
    // Keep a copy, because it may have to be resent to another leader.
    const section = Uint8Array.from(feedBatch.section)
    return {
      section,
      number: batches.add({ section, content: feedBatch.content }, Math.min(feedBatch.sinceMs, nowMs)),
    }
  }

  /** Returns this member's unapplied batches, in order. */
  unresolvedBatches(): { number: number; section: Uint8Array }[] {
    const last = this.options.feed.lastBatch(this.options.id)
    this.detectForeignBatch(last.incarnation, last.number)
    return this.batches.unresolved(last).map(({ number, content }) => ({ number, section: content.section }))
  }

  /**
   * Sends the batches that are due to the leader. `piggyback` means that a write to the leader is happening
   * anyway, so waiting changes are sent with it.
   */
  runOnce(nowMs: number, piggyback = false): void {
    if (this.leaderId === 0 || nowMs < this.blockedUntilMs) return
    const { batches } = this
    if (
      this.lastSentBatchNumber !== null &&
      batches.inFlightCount > 0 &&
      nowMs >= this.lastSentAtMs + this.options.resendAfterMs
    )
      this.resendAll()
    if (this.hasUnsent && batches.inFlightCount > 0)
      for (const b of this.unresolvedBatches())
        if (this.lastSentBatchNumber === null || isAfter(b.number, this.lastSentBatchNumber)) {
          if (!this.send(b.number, b.section, nowMs)) return
          this.resent++
        }
    if (piggyback ? batches.inFlightCount >= MAX_FORWARDED_BATCHES : this.isWaitingForRound) return
    // Peer refreshes are sent only when due. If they joined every acknowledgement, each would cause another
    // append and acknowledgement, without end.
    if (this.options.feed.nextDueMs(nowMs, piggyback ? 0 : this.options.linger.ms) > nowMs) return
    const batch = this.createBatch(nowMs)
    if (batch === null) return
    this.forwarded++
    this.send(batch.number, batch.section, nowMs)
  }

  /** True if the next batch must wait for a message from the leader. */
  get isWaitingForRound(): boolean {
    return this.batches.inFlightCount >= (this.options.feed.relaxed ? MAX_FORWARDED_BATCHES : 1)
  }

  /** True if the newest batch has not been sent to the current leader. */
  private get hasUnsent(): boolean {
    return (
      this.lastSentBatchNumber === null || nextBatchNumber(this.lastSentBatchNumber) !== this.batches.next
    )
  }

  private send(number: number, section: Uint8Array, nowMs: number): boolean {
    if (!this.options.send(this.leaderId, wireNumber(this.batches.epoch, number), section)) {
      this.blockedUntilMs = nowMs + SEND_RETRY_MS
      return false
    }
    this.lastSentBatchNumber = number
    this.lastSentAtMs = nowMs
    return true
  }

  /** Returns the time at which `runOnce` next has work. */
  nextDueMs(nowMs: number): number {
    if (this.leaderId === 0) return Number.POSITIVE_INFINITY
    if (nowMs < this.blockedUntilMs) return this.blockedUntilMs
    const { batches } = this
    if (this.hasUnsent && batches.inFlightCount > 0) return nowMs
    const again =
      batches.inFlightCount > 0 ? this.lastSentAtMs + this.options.resendAfterMs : Number.POSITIVE_INFINITY
    return this.isWaitingForRound
      ? again
      : Math.min(again, this.options.feed.nextDueMs(nowMs, this.options.linger.ms))
  }

  /** Handles a rejection by the leader of `term`: no batch from `number` on was or will be appended. */
  onRejection(term: number, incarnation: number, epoch: number, number: number): void {
    if (term !== this.term || incarnation !== this.options.incarnation) return
    this.reject(epoch, number)
  }

  /** Rejects the batches from `number` on. Called directly when this member is the leader. */
  reject(epoch: number, number: number): void {
    for (const { content } of this.batches.takeRejected(epoch, number)) {
      this.rejected++
      this.options.feed.reportOutcome(content.content, 'refused')
    }
    if (this.lastSentBatchNumber !== null && !isAfter(number, this.lastSentBatchNumber))
      this.lastSentBatchNumber = (number - 1) | 0
    this.options.feed.publishOutcomes()
  }

  /** Called when the state machine has applied a batch and reported the outcome of its changes. */
  onBatchApplied(member: number, incarnation: number, number: number): void {
    if (member !== this.options.id) return
    this.detectForeignBatch(incarnation, number)
    this.batches.takeApplied(incarnation, number)
  }

  /**
   * Calls `onForeignBatch` unless the batch was created by this process or by an earlier start of this
   * member.
   */
  private detectForeignBatch(incarnation: number, number: number): void {
    const batch = incarnation === this.options.incarnation && isAfter(this.batches.next, number)
    if (incarnation >= this.options.incarnation && !batch) this.options.onForeignBatch(incarnation, number)
  }

  /**
   * Reports this member's batches that a restored snapshot contains as applied. The state machine does not
   * report them.
   */
  onSnapshotRestored(): void {
    const last = this.options.feed.lastBatch(this.options.id)
    this.detectForeignBatch(last.incarnation, last.number)
    for (const b of this.batches.takeApplied(last.incarnation, last.number))
      this.options.feed.reportOutcome(b.content.content, 'applied')
    this.options.feed.publishOutcomes()
  }

  /** Times out the changes that arrived before `beforeMs` and reports their outcome as unknown. */
  abandon(beforeMs: number): void {
    const timedOut = this.batches.abandon(beforeMs)
    for (const b of timedOut) this.options.feed.reportOutcome(b.content.content, 'unknown')
    const dropped = this.options.feed.dropWaiting(beforeMs)
    if (timedOut.length > 0 || dropped > 0) this.options.feed.publishOutcomes()
  }
}
