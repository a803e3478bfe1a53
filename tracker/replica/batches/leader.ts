// The leader's side of batching. Accepts each member's next batch in order, combines batches into one entry
// and stamps it with the cluster time. Rejects batches while no majority can write to disk. An accepted batch
// is proposed or rejected; if leadership is lost first, its member resends it to the next leader.

import { Expected, flowOf, numberOf, wireNumber } from './batches.ts'
import { ClusterClock } from './cluster-clock.ts'
import type { Feed } from './feed.ts'
import type { Forward } from './forward.ts'
import type { Linger } from './linger.ts'
import type { Source } from './source.ts'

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
  readonly flow: number
  readonly bytes: Uint8Array
}

export type LeadingOptions<T> = {
  readonly id: number
  readonly incarnation: number
  readonly feed: Feed<T>
  readonly forward: Forward<T>
  readonly linger: Pick<Linger, 'ms'>
  /** Returns true while proposals are not allowed. */
  readonly held: () => boolean
  /** Returns true if the log has uncommitted entries. */
  readonly uncommitted: () => boolean
  readonly notice: (to: number, incarnation: number, wireNumber: number) => void
  readonly onLeading: (leads: boolean, nowMs: number) => void
  readonly term: () => number
}

export class Leading<T> implements Omit<Source, 'configured'> {
  private readonly o: LeadingOptions<T>
  private expected = new Expected(0, () => ({ incarnation: 0, number: 0 }))
  private clock = new ClusterClock(0, 0)
  private waiting: Section[] = []
  private waitingBytes = 0
  private offered: 'first' | number = 0
  private offeredMs = 0
  private bootstrapInFlight = false
  /** Sections that arrived before this leader had applied the entries of earlier terms. */
  private premature: { term: number; section: Section }[] = []
  private active = false
  private lastMs = Number.NEGATIVE_INFINITY
  private notBeforeMs = Number.NEGATIVE_INFINITY
  /** True while proposals are paused for a leadership transfer. */
  holding = false
  private refusing = false
  /** Counts of sections that were proposed for other members, rejected, or received out of order. */
  joined = 0
  refused = 0
  early = 0
  /** Number of malformed sections. */
  malformed = 0

  constructor(options: LeadingOptions<T>) {
    this.o = options
  }

  leading(nowMs: number): void {
    const { feed, forward } = this.o
    this.clock = new ClusterClock(feed.timeMs(), nowMs)
    this.expected = new Expected(this.o.term(), (member) => feed.lastBatch(member))
    this.clear()
    this.active = true
    this.holding = false
    this.bootstrapInFlight = false
    this.notBeforeMs = Number.NEGATIVE_INFINITY
    // Requeue this member's unresolved batches from its time as a follower or an earlier leader.
    for (const { number, section } of forward.unresolved()) this.own(number, section)
    for (const { term, section } of this.premature.splice(0)) this.decide(term, section)
    this.o.onLeading(true, nowMs)
  }

  lost(): void {
    this.clear()
    this.active = false
    this.premature = []
    this.o.onLeading(false, 0)
  }

  /** Discards waiting sections from senders that are no longer in `members`. */
  only(members: ReadonlySet<number>): void {
    this.premature = this.premature.filter(({ section }) => members.has(section.member))
    this.waiting = this.waiting.filter(({ member }) => members.has(member))
    this.waitingBytes = this.waiting.reduce((sum, { bytes }) => sum + bytes.length, 0)
  }

  private clear(): void {
    this.waiting = []
    this.waitingBytes = 0
  }

  /** Earliest time of the next proposal, unless the previous entry commits sooner. */
  get roundEndsMs(): number {
    return this.o.uncommitted() && !this.o.feed.relaxed
      ? this.lastMs + MAX_ROUND_MS
      : Number.NEGATIVE_INFINITY
  }

  due(nowMs: number): number {
    if (this.holding || this.refusing || this.o.held()) return Number.POSITIVE_INFINITY
    const notBeforeMs = Math.max(this.notBeforeMs, this.roundEndsMs)
    if (nowMs < notBeforeMs) return notBeforeMs
    const { feed, linger } = this.o
    if (feed.first() !== null) return this.bootstrapInFlight ? Number.POSITIVE_INFINITY : nowMs
    if (this.waitingBytes >= FLUSH_BYTES) return nowMs
    const lingerEndMs = this.waiting.length > 0 ? this.lastMs + linger.ms : Number.POSITIVE_INFINITY
    return Math.min(this.lastMs + IDLE_MS, lingerEndMs, feed.due(nowMs, linger.ms))
  }

  next(nowMs: number): Uint8Array {
    const { feed, forward } = this.o
    const first = feed.first()
    this.offeredMs = nowMs
    if (first !== null) {
      this.offered = 'first'
      return first
    }
    // If one of this member's batches is still queued after a dropped proposal, do not add to the backlog.
    if (!this.waiting.some((s) => s.member === this.o.id)) {
      const own = forward.make(nowMs)
      if (own !== null) this.own(own.number, own.section)
    }
    let bytes = 0
    let count = 0
    for (const s of this.waiting) {
      bytes += s.bytes.length
      if (count > 0 && bytes > MAX_ENTRY_BYTES) break
      count++
    }
    this.offered = count
    return feed.entry(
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
      if (s.member !== this.o.id) this.joined++
    }
  }

  /** Handles a batch that another member sent to the leader of `term`. Copies the section. */
  take(term: number, member: number, incarnation: number, wire: number, section: Uint8Array): void {
    if (term !== this.o.term()) return
    const number = numberOf(wire)
    const flow = flowOf(wire)
    if (!this.o.feed.fits(section, member, incarnation, number)) {
      this.malformed++
      return
    }
    const bytes = Uint8Array.from(section)
    const received: Section = { member, incarnation, number, flow, bytes }
    if (this.active) this.decide(term, received)
    else this.keep(term, received)
  }

  private keep(term: number, section: Section): void {
    if (this.premature[0] !== undefined && this.premature[0].term !== term) this.premature = []
    const bytes = this.premature.reduce((sum, p) => sum + p.section.bytes.length, 0)
    if (bytes < MAX_WAITING_BYTES) this.premature.push({ term, section })
  }

  private decide(term: number, section: Section): void {
    const { member, incarnation, number, flow } = section
    const verdict = this.expected.judge(term, member, incarnation, number, flow)
    if (verdict === 'early') this.early++
    if (verdict === 'refused') this.repeatRejection(member, incarnation, flow)
    if (verdict !== 'take') return
    if (this.refusing) this.refuse(member, incarnation, number, flow)
    else if (this.waitingBytes < MAX_WAITING_BYTES) this.enqueue(section)
  }

  private own(number: number, bytes: Uint8Array): void {
    const { id: member, incarnation, forward } = this.o
    this.enqueue({ member, incarnation, number, flow: forward.batches.flow, bytes })
  }

  private enqueue(s: Section): void {
    this.expected.took(s.member, s.incarnation, s.number, s.flow)
    this.waiting.push(s)
    this.waitingBytes += s.bytes.length
  }

  /** Sets whether no majority can write to disk. While true, queued and incoming batches are rejected. */
  setRefusing(refusing: boolean): void {
    this.refusing = refusing
    if (!refusing) return
    this.o.feed.refuseWaiting()
    this.o.feed.tell()
    const seen = new Set<number>()
    const queued = this.waiting
    this.clear()
    for (const s of queued) {
      // Rejecting a member's oldest batch also rejects its later ones.
      if (seen.has(s.member)) continue
      seen.add(s.member)
      this.refuse(s.member, s.incarnation, s.number, s.flow)
    }
  }

  private refuse(member: number, incarnation: number, number: number, flow: number): void {
    this.refused++
    this.expected.refuse(member, incarnation, number, flow)
    if (member === this.o.id) this.o.forward.refuse(flow, number)
    else this.o.notice(member, incarnation, wireNumber(flow, number))
  }

  private repeatRejection(member: number, incarnation: number, flow: number): void {
    this.o.notice(member, incarnation, wireNumber(flow, this.expected.next(member)))
  }
}
