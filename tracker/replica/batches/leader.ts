// The leader's side of batching. Accepts each member's next batch in order, combines batches into one entry
// and stamps it with the cluster time. Rejects batches while no majority can write to disk. An accepted batch
// is proposed or rejected; if leadership is lost first, its member resends it to the next leader.

import { batchNumberOf, ExpectedBatches, epochOf, wireNumber } from './batches.ts'
import { ClusterClock } from './cluster-clock.ts'
import type { Feed } from './feed.ts'
import type { BatchForwarder } from './forward.ts'
import type { Linger } from './linger.ts'
import type { EntrySource } from './source.ts'

/** Maximum total size of the batches in one log entry. A single batch may exceed it. */
const MAX_ENTRY_BYTES = 1024 * 1024
/** Once the queued batches reach this size, the leader proposes them without waiting for more. */
const PROPOSE_THRESHOLD_BYTES = 64 * 1024
/**
 * Maximum wait for the previous entry to commit. Waiting lets one append carry both the new commit index and
 * the next entry. If a commit takes longer, entries are pipelined.
 */
const MAX_COMMIT_WAIT_MS = 50
/** Interval between an idle leader's empty entries, which advance the cluster time so that peers expire. */
const IDLE_MS = 1000
/**
 * Retry delay after Raft dropped a proposal, because of too much uncommitted data or a leadership transfer.
 */
const DROPPED_RETRY_MS = 2
/**
 * Maximum total size of the batches that wait to be proposed. The leader drops further ones, and their
 * senders resend them. Each member sends at most four at once, unless it was the previous leader.
 */
const MAX_WAITING_BYTES = 16 * 1024 * 1024

type Section = {
  readonly member: number
  readonly incarnation: number
  readonly number: number
  readonly epoch: number
  readonly bytes: Uint8Array
}

export type LeaderBatcherOptions<T> = {
  readonly id: number
  readonly incarnation: number
  readonly feed: Feed<T>
  readonly forwarder: BatchForwarder<T>
  readonly linger: Pick<Linger, 'ms'>
  /** Returns true while proposals are not allowed. */
  readonly isPaused: () => boolean
  /** Returns true if the log has uncommitted entries. */
  readonly hasUncommitted: () => boolean
  readonly sendRejection: (to: number, incarnation: number, wireNumber: number) => void
  readonly onLeading: (isLeader: boolean, nowMs: number) => void
  readonly term: () => number
}

export class LeaderBatcher<T> implements Omit<EntrySource, 'configured'> {
  private readonly options: LeaderBatcherOptions<T>
  private expectedBatches = new ExpectedBatches(0, () => ({ incarnation: 0, number: 0 }))
  private clock = new ClusterClock(0, 0)
  private waitingSections: Section[] = []
  private waitingBytes = 0
  private lastOffered: 'first' | number = 0
  private offeredAtMs = 0
  private bootstrapInFlight = false
  /** Batches that arrived before this leader had applied the entries of earlier terms. */
  private earlySections: { term: number; section: Section }[] = []
  private isLeading = false
  private lastEntryAtMs = Number.NEGATIVE_INFINITY
  private notBeforeMs = Number.NEGATIVE_INFINITY
  /** True while proposals are paused for a leadership transfer. */
  pausedForTransfer = false
  private rejectingChanges = false
  /**
   * Number of batches proposed for other members. The next two fields count rejected and out-of-order
   * batches.
   */
  proposedSections = 0
  rejected = 0
  earlySectionCount = 0
  /** Number of received batches that were malformed or came from a non-member. */
  malformedSections = 0

  constructor(options: LeaderBatcherOptions<T>) {
    this.options = options
  }

  onBecameLeader(nowMs: number): void {
    const { feed, forwarder } = this.options
    this.clock = new ClusterClock(feed.timeMs(), nowMs)
    this.expectedBatches = new ExpectedBatches(this.options.term(), (member) => feed.lastBatch(member))
    this.clear()
    this.isLeading = true
    this.pausedForTransfer = false
    this.bootstrapInFlight = false
    this.notBeforeMs = Number.NEGATIVE_INFINITY
    // Queue the batches that this member created before it became leader and that are not applied yet.
    for (const { number, section } of forwarder.unresolvedBatches()) this.enqueueOwnBatch(number, section)
    for (const { term, section } of this.earlySections.splice(0)) this.handleBatch(term, section)
    this.options.onLeading(true, nowMs)
  }

  onLostLeadership(): void {
    this.clear()
    this.isLeading = false
    this.earlySections = []
    this.options.onLeading(false, 0)
  }

  /** Discards the queued batches from senders that are no longer in `members`. */
  retainOnly(members: ReadonlySet<number>): void {
    this.earlySections = this.earlySections.filter(({ section }) => members.has(section.member))
    this.waitingSections = this.waitingSections.filter(({ member }) => members.has(member))
    this.waitingBytes = this.waitingSections.reduce((sum, { bytes }) => sum + bytes.length, 0)
  }

  private clear(): void {
    this.waitingSections = []
    this.waitingBytes = 0
  }

  /** Earliest time of the next proposal, unless the previous entry commits sooner. */
  get roundEndsMs(): number {
    return this.options.hasUncommitted() && !this.options.feed.relaxed
      ? this.lastEntryAtMs + MAX_COMMIT_WAIT_MS
      : Number.NEGATIVE_INFINITY
  }

  nextDueMs(nowMs: number): number {
    if (this.pausedForTransfer || this.rejectingChanges || this.options.isPaused())
      return Number.POSITIVE_INFINITY
    const notBeforeMs = Math.max(this.notBeforeMs, this.roundEndsMs)
    if (nowMs < notBeforeMs) return notBeforeMs
    const { feed, linger } = this.options
    if (feed.bootstrapEntry() !== null) return this.bootstrapInFlight ? Number.POSITIVE_INFINITY : nowMs
    if (this.waitingBytes >= PROPOSE_THRESHOLD_BYTES) return nowMs
    const lingerEndMs =
      this.waitingSections.length > 0 ? this.lastEntryAtMs + linger.ms : Number.POSITIVE_INFINITY
    return Math.min(this.lastEntryAtMs + IDLE_MS, lingerEndMs, feed.nextDueMs(nowMs, linger.ms))
  }

  next(nowMs: number): Uint8Array {
    const { feed, forwarder } = this.options
    const first = feed.bootstrapEntry()
    this.offeredAtMs = nowMs
    if (first !== null) {
      this.lastOffered = 'first'
      return first
    }
    // If one of this member's batches is still queued after a dropped proposal, do not add to the backlog.
    if (!this.waitingSections.some((s) => s.member === this.options.id)) {
      const own = forwarder.createBatch(nowMs)
      if (own !== null) this.enqueueOwnBatch(own.number, own.section)
    }
    let bytes = 0
    let count = 0
    for (const s of this.waitingSections) {
      bytes += s.bytes.length
      if (count > 0 && bytes > MAX_ENTRY_BYTES) break
      count++
    }
    this.lastOffered = count
    return feed.encodeEntry(
      this.clock.next(nowMs),
      this.waitingSections.slice(0, count).map((s) => s.bytes),
    )
  }

  onProposed(appended: boolean): void {
    this.lastEntryAtMs = this.offeredAtMs
    this.notBeforeMs = appended ? Number.NEGATIVE_INFINITY : this.offeredAtMs + DROPPED_RETRY_MS
    if (this.lastOffered === 'first') {
      this.bootstrapInFlight = appended
      return
    }
    if (!appended) return
    for (const s of this.waitingSections.splice(0, this.lastOffered)) {
      this.waitingBytes -= s.bytes.length
      if (s.member !== this.options.id) this.proposedSections++
    }
  }

  /** Handles a batch that another member sent to the leader of `term`. Copies its bytes. */
  receive(term: number, member: number, incarnation: number, wire: number, section: Uint8Array): void {
    if (term !== this.options.term()) return
    const number = batchNumberOf(wire)
    const epoch = epochOf(wire)
    if (!this.options.feed.isValidSection(section, member, incarnation, number)) {
      this.malformedSections++
      return
    }
    const bytes = Uint8Array.from(section)
    const received: Section = { member, incarnation, number, epoch, bytes }
    if (this.isLeading) this.handleBatch(term, received)
    else this.holdEarlySection(term, received)
  }

  private holdEarlySection(term: number, section: Section): void {
    if (this.earlySections[0] !== undefined && this.earlySections[0].term !== term) this.earlySections = []
    const bytes = this.earlySections.reduce((sum, p) => sum + p.section.bytes.length, 0)
    if (bytes < MAX_WAITING_BYTES) this.earlySections.push({ term, section })
  }

  private handleBatch(term: number, section: Section): void {
    const { member, incarnation, number, epoch } = section
    const verdict = this.expectedBatches.classify(term, member, incarnation, number, epoch)
    if (verdict === 'early') this.earlySectionCount++
    if (verdict === 'refused') this.repeatRejection(member, incarnation, epoch)
    if (verdict !== 'accept') return
    if (this.rejectingChanges) this.reject(member, incarnation, number, epoch)
    else if (this.waitingBytes < MAX_WAITING_BYTES) this.enqueue(section)
  }

  private enqueueOwnBatch(number: number, bytes: Uint8Array): void {
    const { id: member, incarnation, forwarder } = this.options
    this.enqueue({ member, incarnation, number, epoch: forwarder.batches.epoch, bytes })
  }

  private enqueue(s: Section): void {
    this.expectedBatches.recordAccepted(s.member, s.incarnation, s.number, s.epoch)
    this.waitingSections.push(s)
    this.waitingBytes += s.bytes.length
  }

  /** Sets whether no majority can write to disk. While true, queued and incoming batches are rejected. */
  setRejectingChanges(rejecting: boolean): void {
    this.rejectingChanges = rejecting
    if (!rejecting) return
    this.options.feed.rejectWaiting()
    this.options.feed.publishOutcomes()
    const seen = new Set<number>()
    const queued = this.waitingSections
    this.clear()
    for (const s of queued) {
      // Rejecting a member's oldest batch also rejects its later ones.
      if (seen.has(s.member)) continue
      seen.add(s.member)
      this.reject(s.member, s.incarnation, s.number, s.epoch)
    }
  }

  private reject(member: number, incarnation: number, number: number, epoch: number): void {
    this.rejected++
    this.expectedBatches.reject(member, incarnation, number, epoch)
    if (member === this.options.id) this.options.forwarder.reject(epoch, number)
    else this.options.sendRejection(member, incarnation, wireNumber(epoch, number))
  }

  private repeatRejection(member: number, incarnation: number, epoch: number): void {
    this.options.sendRejection(member, incarnation, wireNumber(epoch, this.expectedBatches.next(member)))
  }
}
