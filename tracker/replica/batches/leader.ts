// The leader's side of batching. Accepts each member's next batch in order, combines batches into one entry
// and stamps it with the cluster time. Rejects batches while no majority can write to disk. An accepted batch
// is proposed or rejected; if leadership is lost first, its member resends it to the next leader.

import { ExpectedBatches, epochOf, numberOf, wireNumber } from './batches.ts'
import { ClusterClock } from './cluster-clock.ts'
import type { Feed } from './feed.ts'
import type { BatchForwarder } from './forward.ts'
import type { Linger } from './linger.ts'
import type { EntrySource } from './source.ts'

/** Maximum total size of the sections in one entry. A single section may exceed it. */
const MAX_ENTRY_BYTES = 1024 * 1024
/** Size of waiting sections at which they are proposed without lingering. */
const FLUSH_BYTES = 64 * 1024
/**
 * Maximum wait for the previous entry to commit. Waiting lets one append carry both the new commit index and
 * the next entry. If a round takes longer, entries are pipelined.
 */
const MAX_ROUND_MS = 50
/** Interval between an idle leader's empty entries, which advance the cluster time so that peers expire. */
const IDLE_MS = 1000
/**
 * Retry delay after Raft dropped a proposal, because of too much uncommitted data or a leadership transfer.
 */
const DROPPED_RETRY_MS = 2
/**
 * Maximum size of the sections waiting for a proposal. Further ones are dropped and later resent. Each member
 * sends at most four at once, unless it was the previous leader.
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
  readonly forward: BatchForwarder<T>
  readonly linger: Pick<Linger, 'ms'>
  /** Returns true while proposals are not allowed. */
  readonly isPaused: () => boolean
  /** Returns true if the log has uncommitted entries. */
  readonly hasUncommitted: () => boolean
  readonly sendRejection: (to: number, incarnation: number, wireNumber: number) => void
  readonly onLeading: (leads: boolean, nowMs: number) => void
  readonly term: () => number
}

export class LeaderBatcher<T> implements Omit<EntrySource, 'configured'> {
  private readonly o: LeaderBatcherOptions<T>
  private expected = new ExpectedBatches(0, () => ({ incarnation: 0, number: 0 }))
  private clock = new ClusterClock(0, 0)
  private waiting: Section[] = []
  private waitingBytes = 0
  private offered: 'first' | number = 0
  private offeredMs = 0
  private bootstrapInFlight = false
  /** Sections that arrived before this leader had applied the entries of earlier terms. */
  private earlySections: { term: number; section: Section }[] = []
  private active = false
  private lastMs = Number.NEGATIVE_INFINITY
  private notBeforeMs = Number.NEGATIVE_INFINITY
  /** True while proposals are paused for a leadership transfer. */
  pausedForTransfer = false
  private rejectingChanges = false
  /** Counts of sections that were proposed for other members, rejected, or received out of order. */
  proposedSections = 0
  rejected = 0
  earlySectionCount = 0
  /** Number of malformed sections. */
  malformedSections = 0

  constructor(options: LeaderBatcherOptions<T>) {
    this.o = options
  }

  leading(nowMs: number): void {
    const { feed, forward } = this.o
    this.clock = new ClusterClock(feed.timeMs(), nowMs)
    this.expected = new ExpectedBatches(this.o.term(), (member) => feed.lastBatch(member))
    this.clear()
    this.active = true
    this.pausedForTransfer = false
    this.bootstrapInFlight = false
    this.notBeforeMs = Number.NEGATIVE_INFINITY
    // Requeue this member's unresolved batches from its time as a follower or an earlier leader.
    for (const { number, section } of forward.unresolved()) this.enqueueOwnBatch(number, section)
    for (const { term, section } of this.earlySections.splice(0)) this.decide(term, section)
    this.o.onLeading(true, nowMs)
  }

  lost(): void {
    this.clear()
    this.active = false
    this.earlySections = []
    this.o.onLeading(false, 0)
  }

  /** Discards waiting sections from senders that are no longer in `members`. */
  retainOnly(members: ReadonlySet<number>): void {
    this.earlySections = this.earlySections.filter(({ section }) => members.has(section.member))
    this.waiting = this.waiting.filter(({ member }) => members.has(member))
    this.waitingBytes = this.waiting.reduce((sum, { bytes }) => sum + bytes.length, 0)
  }

  private clear(): void {
    this.waiting = []
    this.waitingBytes = 0
  }

  /** Earliest time of the next proposal, unless the previous entry commits sooner. */
  get roundEndsMs(): number {
    return this.o.hasUncommitted() && !this.o.feed.relaxed
      ? this.lastMs + MAX_ROUND_MS
      : Number.NEGATIVE_INFINITY
  }

  nextDueMs(nowMs: number): number {
    if (this.pausedForTransfer || this.rejectingChanges || this.o.isPaused()) return Number.POSITIVE_INFINITY
    const notBeforeMs = Math.max(this.notBeforeMs, this.roundEndsMs)
    if (nowMs < notBeforeMs) return notBeforeMs
    const { feed, linger } = this.o
    if (feed.bootstrapEntry() !== null) return this.bootstrapInFlight ? Number.POSITIVE_INFINITY : nowMs
    if (this.waitingBytes >= FLUSH_BYTES) return nowMs
    const lingerEndMs = this.waiting.length > 0 ? this.lastMs + linger.ms : Number.POSITIVE_INFINITY
    return Math.min(this.lastMs + IDLE_MS, lingerEndMs, feed.nextDueMs(nowMs, linger.ms))
  }

  next(nowMs: number): Uint8Array {
    const { feed, forward } = this.o
    const first = feed.bootstrapEntry()
    this.offeredMs = nowMs
    if (first !== null) {
      this.offered = 'first'
      return first
    }
    // If one of this member's batches is still queued after a dropped proposal, do not add to the backlog.
    if (!this.waiting.some((s) => s.member === this.o.id)) {
      const own = forward.createBatch(nowMs)
      if (own !== null) this.enqueueOwnBatch(own.number, own.section)
    }
    let bytes = 0
    let count = 0
    for (const s of this.waiting) {
      bytes += s.bytes.length
      if (count > 0 && bytes > MAX_ENTRY_BYTES) break
      count++
    }
    this.offered = count
    return feed.encodeEntry(
      this.clock.next(nowMs),
      this.waiting.slice(0, count).map((s) => s.bytes),
    )
  }

  proposed(appended: boolean): void {
    this.lastMs = this.offeredMs
    this.notBeforeMs = appended ? Number.NEGATIVE_INFINITY : this.offeredMs + DROPPED_RETRY_MS
    if (this.offered === 'first') {
      this.bootstrapInFlight = appended
      return
    }
    if (!appended) return
    for (const s of this.waiting.splice(0, this.offered)) {
      this.waitingBytes -= s.bytes.length
      if (s.member !== this.o.id) this.proposedSections++
    }
  }

  /** Handles a batch that another member sent to the leader of `term`. Copies the section. */
  receive(term: number, member: number, incarnation: number, wire: number, section: Uint8Array): void {
    if (term !== this.o.term()) return
    const number = numberOf(wire)
    const epoch = epochOf(wire)
    if (!this.o.feed.isValidSection(section, member, incarnation, number)) {
      this.malformedSections++
      return
    }
    const bytes = Uint8Array.from(section)
    const received: Section = { member, incarnation, number, epoch, bytes }
    if (this.active) this.decide(term, received)
    else this.holdEarlySection(term, received)
  }

  private holdEarlySection(term: number, section: Section): void {
    if (this.earlySections[0] !== undefined && this.earlySections[0].term !== term) this.earlySections = []
    const bytes = this.earlySections.reduce((sum, p) => sum + p.section.bytes.length, 0)
    if (bytes < MAX_WAITING_BYTES) this.earlySections.push({ term, section })
  }

  private decide(term: number, section: Section): void {
    const { member, incarnation, number, epoch } = section
    const verdict = this.expected.classify(term, member, incarnation, number, epoch)
    if (verdict === 'early') this.earlySectionCount++
    if (verdict === 'refused') this.repeatRejection(member, incarnation, epoch)
    if (verdict !== 'accept') return
    if (this.rejectingChanges) this.reject(member, incarnation, number, epoch)
    else if (this.waitingBytes < MAX_WAITING_BYTES) this.enqueue(section)
  }

  private enqueueOwnBatch(number: number, bytes: Uint8Array): void {
    const { id: member, incarnation, forward } = this.o
    this.enqueue({ member, incarnation, number, epoch: forward.batches.epoch, bytes })
  }

  private enqueue(s: Section): void {
    this.expected.recordAccepted(s.member, s.incarnation, s.number, s.epoch)
    this.waiting.push(s)
    this.waitingBytes += s.bytes.length
  }

  /** Sets whether no majority can write to disk. While true, queued and incoming batches are rejected. */
  setRejectingChanges(refusing: boolean): void {
    this.rejectingChanges = refusing
    if (!refusing) return
    this.o.feed.rejectWaiting()
    this.o.feed.publishOutcomes()
    const seen = new Set<number>()
    const queued = this.waiting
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
    this.expected.reject(member, incarnation, number, epoch)
    if (member === this.o.id) this.o.forward.reject(epoch, number)
    else this.o.sendRejection(member, incarnation, wireNumber(epoch, number))
  }

  private repeatRejection(member: number, incarnation: number, epoch: number): void {
    this.o.sendRejection(member, incarnation, wireNumber(epoch, this.expected.next(member)))
  }
}
