// Connects the front ends' ring buffers to the member. Drains each producer's (front end's) changes and peer
// refreshes into an encoded batch when the member asks for one, and reports the outcome of the changes back
// to each producer.
//
// Every commit has a fixed cost, so a batch is delayed until `lingerMs` after the previous one, unless many
// changes are already waiting. Refreshes wait up to one second.

import { writeSync } from 'node:fs'
import { BatchWriter, batchEntry } from '../../../swarm/entries/entry.ts'
import { APPLIED, type Outcome, OutcomeRing, REFUSED, UNKNOWN } from '../../../threads/outcome.ts'
import type { ProducerBuffers } from '../../../threads/producer.ts'
import { ChangeRing, WordRing } from '../../../threads/ring.ts'
import type { Feed, FeedBatch } from '../../batches/feed.ts'
import { PUBLICATION_PRODUCER_NUMBER, PublicationQueue } from '../common/publication-queue.ts'
import { validateSection } from './batch-section.ts'

/** Maximum size of a batch. */
const MAX_BATCH_BYTES = 1024 * 1024
/** Number of waiting changes at which a batch is sent without waiting for more. */
const FLUSH_THRESHOLD_CHANGES = 1024
/**
 * Maximum number of peer refreshes per front end and batch. With nine front ends, half of the batch remains
 * for changes.
 */
const MAX_REFRESHES_PER_PRODUCER = 14_336
/** Number of waiting peer refreshes at which a batch is sent immediately. */
const FLUSH_THRESHOLD_REFRESHES = 16_384
const MAX_REFRESH_DELAY_MS = 1000
/** Resolution of the recorded arrival times of changes. */
const ARRIVAL_RESOLUTION_MS = 50

type BatchPart = { readonly producer: number; readonly first: number; readonly count: number }
/**
 * A batch that was handed to the member and awaits commit. `reported` is true once the front ends have been
 * told the outcome of its changes.
 */
export type PendingRingBatch = {
  readonly parts: readonly BatchPart[]
  /** Arrival time of the oldest change in the batch. */
  readonly sinceMs: number
  reported: boolean
}
type ArrivalMark = { tail: number; readonly ms: number }
type Producer = {
  readonly changes: ChangeRing
  readonly refreshes: WordRing
  readonly outcomes: OutcomeRing
  readonly eventFd: number
  /** Arrival times of the waiting changes, each with the ring position up to which it applies. */
  readonly marks: ArrivalMark[]
  reported: boolean
}

export type RingFeedOptions = {
  readonly member: number
  readonly incarnation: number
  readonly producers: readonly ProducerBuffers[]
  /**
   * True for `--consistency relaxed`: a change is reported as applied as soon as it is taken from its ring.
   */
  readonly relaxed: boolean
  /** Returns the monotonic time in milliseconds, on the same clock as the `nowMs` arguments. */
  readonly now: () => number
  /** Returns the applied cluster time in milliseconds. */
  readonly timeMs: () => number
  readonly lastBatch: (member: number) => { incarnation: number; number: number }
  /** Returns the cluster's bootstrap entry, or null once it has been applied. */
  readonly pendingBootstrapEntry: () => Uint8Array | null
}

export class RingFeed implements Feed<PendingRingBatch> {
  private readonly options: RingFeedOptions
  private readonly producers: readonly Producer[]
  private readonly writer = new BatchWriter(MAX_BATCH_BYTES)
  private readonly refreshBuffer = new Int32Array(MAX_REFRESHES_PER_PRODUCER)
  readonly publications = new PublicationQueue()
  /** Batches handed to the member and not yet applied, ordered by batch number. */
  private readonly pendingBatches: PendingRingBatch[] = []
  private firstProducer = 0
  private lastBatchAtMs = Number.NEGATIVE_INFINITY
  private refreshDueMs = Number.POSITIVE_INFINITY
  /**
   * Number of committed batches that contained changes. `commitLatencySumMs` sums the latency of each one's
   * oldest change.
   */
  committedBatches = 0
  commitLatencySumMs = 0
  changes = 0
  refreshes = 0
  rejected = 0
  unknown = 0

  constructor(options: RingFeedOptions) {
    this.options = options
    this.producers = options.producers.map((p) => ({
      changes: new ChangeRing(p.changes),
      refreshes: new WordRing(p.refreshes),
      outcomes: new OutcomeRing(p.outcomes),
      eventFd: p.eventFd,
      marks: [],
      reported: false,
    }))
  }

  /**
   * Returns true if changes are waiting. Peer refreshes do not count, because no client is waiting for them.
   */
  hasWaitingChanges(): boolean {
    return this.publications.count > 0 || this.producers.some((p) => p.changes.available() > 0)
  }

  get relaxed(): boolean {
    return this.options.relaxed
  }

  /** True if no changes or refreshes are queued or in flight. */
  get idle(): boolean {
    return (
      this.pendingBatches.length === 0 &&
      !this.hasWaitingChanges() &&
      this.producers.every((p) => p.refreshes.available() === 0)
    )
  }

  nextDueMs(nowMs: number, lingerMs: number): number {
    let changes = this.publications.count
    let refreshes = 0
    for (const p of this.producers) {
      const waiting = p.changes.available()
      if (waiting > 0) this.markArrivalTime(p, waiting, nowMs)
      changes += waiting
      refreshes += p.refreshes.available()
    }
    if (changes >= FLUSH_THRESHOLD_CHANGES || refreshes >= FLUSH_THRESHOLD_REFRESHES) return nowMs
    if (refreshes > 0 && this.refreshDueMs === Number.POSITIVE_INFINITY)
      this.refreshDueMs = nowMs + MAX_REFRESH_DELAY_MS
    const lingerEndMs = changes > 0 ? this.lastBatchAtMs + lingerMs : Number.POSITIVE_INFINITY
    return Math.min(lingerEndMs, refreshes > 0 ? this.refreshDueMs : Number.POSITIVE_INFINITY)
  }

  private markArrivalTime(p: Producer, waiting: number, nowMs: number): void {
    const tail = (p.changes.head + waiting) | 0
    const last = p.marks.at(-1)
    if (last !== undefined && nowMs < last.ms + ARRIVAL_RESOLUTION_MS) last.tail = tail
    else if (last?.tail !== tail) p.marks.push({ tail, ms: nowMs })
  }

  next(number: number, nowMs: number): FeedBatch<PendingRingBatch> | null {
    const { writer, producers } = this
    const parts: BatchPart[] = []
    writer.begin(this.options.member, this.options.incarnation, number)
    // Add refreshes first: they are small, and draining removes them from the ring, so they must fit.
    producers.forEach(({ refreshes }, producer) => {
      const taken = refreshes.drain(this.refreshBuffer, 0, MAX_REFRESHES_PER_PRODUCER)
      if (taken > 0) this.refreshes += writer.addRefreshes(producer, this.refreshBuffer, taken)
    })
    // Start with a different front end each time, so that none starves when batches are full.
    let sinceMs = Math.min(nowMs, this.publications.sinceMs)
    for (let i = 0; i < producers.length; i++) {
      const producer = (this.firstProducer + i) % producers.length
      const p = producers[producer]!
      const first = p.changes.head
      const count = writer.addChanges(producer, p.changes, first, p.changes.available())
      if (count === 0) continue
      sinceMs = Math.min(sinceMs, p.marks[0]?.ms ?? nowMs)
      this.consume(p, count)
      this.changes += count
      parts.push({ producer, first, count })
    }
    const published = this.publications.addTo(writer)
    if (published.count > 0) {
      this.changes += published.count
      parts.push(published)
    }
    this.firstProducer++
    this.lastBatchAtMs = nowMs
    this.refreshDueMs = Number.POSITIVE_INFINITY
    if (writer.empty) return null
    const content = { parts, sinceMs, reported: this.options.relaxed }
    this.pendingBatches.push(content)
    if (this.options.relaxed) {
      this.queueBatchOutcome(content, APPLIED)
      this.publishOutcomes()
    }
    return { section: writer.bytes(), content, sinceMs }
  }

  private consume(p: Producer, count: number): void {
    p.changes.consume(count)
    while (p.marks[0] !== undefined && ((p.marks[0].tail - p.changes.head) | 0) <= 0) p.marks.shift()
  }

  /**
   * Called when the state machine has applied one front end's changes in a batch. The next `publishOutcomes`
   * tells that front end.
   */
  onPartApplied(member: number, incarnation: number, producer: number, first: number, count: number): void {
    if (member !== this.options.member || incarnation !== this.options.incarnation) return
    // Batches are applied in order, so this part belongs to the oldest pending batch.
    if (this.pendingBatches[0]?.reported === false) this.queueOutcome(producer, first, count, APPLIED)
  }

  /** Called when the state machine has applied a whole batch. */
  onBatchApplied(member: number, incarnation: number): void {
    if (member !== this.options.member || incarnation !== this.options.incarnation) return
    const content = this.pendingBatches.shift()
    if (content === undefined || content.parts.length === 0) return
    this.committedBatches++
    this.commitLatencySumMs += this.options.now() - content.sinceMs
  }

  reportOutcome(content: PendingRingBatch, outcome: 'applied' | 'refused' | 'unknown'): void {
    if (!content.reported) {
      const changes = this.queueBatchOutcome(content, OUTCOME_CODES[outcome])
      if (outcome === 'refused') this.rejected += changes
      if (outcome === 'unknown') this.unknown += changes
    }
    content.reported = true
    // A batch with an unknown outcome may still commit. Keep it, so that the outcome of its changes is not
    // reported a second time.
    if (outcome !== 'unknown') this.pendingBatches.splice(this.pendingBatches.indexOf(content), 1)
  }

  rejectWaiting(): number {
    let changes = this.publications.resolveQueued('refused')
    this.producers.forEach((p, number) => {
      const count = p.changes.available()
      if (count > 0) {
        this.queueOutcome(number, p.changes.head, count, REFUSED)
        this.consume(p, count)
        changes += count
      }
      while (p.refreshes.drain(this.refreshBuffer, 0, this.refreshBuffer.length) > 0);
    })
    this.rejected += changes
    return changes
  }

  dropWaiting(beforeMs: number): number {
    let changes = this.publications.resolveQueued('unknown', beforeMs)
    this.producers.forEach((p, number) => {
      for (let m = p.marks[0]; m !== undefined && m.ms < beforeMs; m = p.marks[0]) {
        const count = (m.tail - p.changes.head) | 0
        this.queueOutcome(number, p.changes.head, count, UNKNOWN)
        this.consume(p, count)
        changes += count
      }
    })
    this.unknown += changes
    return changes
  }

  /** Tells the front ends the queued outcomes of their changes, and wakes those that sleep. */
  publishOutcomes(): void {
    for (const p of this.producers) {
      if (!p.reported) continue
      p.reported = false
      p.outcomes.publish()
      if (!p.outcomes.clearSleepFlag()) continue
      if (p.eventFd >= 0) writeSync(p.eventFd, EVENTFD_INCREMENT)
      else Atomics.notify(p.outcomes.control, SLEEP_FLAG_WORD)
    }
  }

  encodeEntry(timeMs: number, sections: readonly Uint8Array[]): Uint8Array {
    return batchEntry(timeMs, sections)
  }

  bootstrapEntry(): Uint8Array | null {
    return this.options.pendingBootstrapEntry()
  }

  isValidSection(section: Uint8Array, member: number, incarnation: number, number: number): boolean {
    return validateSection(section, member, incarnation, number) === null
  }

  timeMs(): number {
    return this.options.timeMs()
  }

  lastBatch(member: number): { incarnation: number; number: number } {
    return this.options.lastBatch(member)
  }

  private queueBatchOutcome(content: PendingRingBatch, outcome: Outcome): number {
    let changes = 0
    for (const { producer, first, count } of content.parts) {
      this.queueOutcome(producer, first, count, outcome)
      changes += count
    }
    return changes
  }

  private queueOutcome(producer: number, first: number, count: number, outcome: Outcome): void {
    if (producer === PUBLICATION_PRODUCER_NUMBER) {
      this.publications.resolve(first, count, outcome)
      return
    }
    const p = this.producers[producer]!
    if (!p.outcomes.push(first, count, outcome))
      throw new Error(`the outcome ring of producer ${producer} is full`)
    p.reported = true
  }
}

const OUTCOME_CODES = { applied: APPLIED, refused: REFUSED, unknown: UNKNOWN } as const
/** Index of the word in an outcome ring's control block on which a front end sleeps. */
const SLEEP_FLAG_WORD = 32
const EVENTFD_INCREMENT = new Uint8Array(new BigUint64Array([1n]).buffer)
