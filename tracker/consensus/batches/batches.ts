// Sequence numbers for one member's batches of changes. Batch n of an incarnation (one start of the member's
// process) is applied only after batch n - 1, so a batch can be resent to every new leader and is still
// applied at most once.
//
// A leader proposes only the batch that follows the last one that it proposed or applied for that member. It
// ignores earlier batches, and later ones must be resent. If it cannot store entries, it rejects the batch.
//
// Rejecting batch n guarantees that this leader has not appended n or any later batch, and never will, so the
// member reuses n for its next batch. A delayed copy of the rejected batch must not be mistaken for the new
// one. Each batch therefore carries the leader's term and an epoch, which the member increments after each
// rejection. The leader accepts nothing from an older epoch.

import type { BatchId } from '../transport/frames/frame-body.ts'

/**
 * Returns true if batch number `a` comes after `b`, using serial number arithmetic. Numbers are 32-bit and
 * wrap around after a few hundred days on a busy member.
 */
export function isLaterBatchNumber(a: number, b: number): boolean {
  return ((a - b) | 0) > 0
}

export function nextBatchNumber(number: number): number {
  return (number + 1) | 0
}

export type InFlightBatch<T> = {
  readonly number: number
  readonly content: T
  /** Start of the batch's timeout, in milliseconds on this member's clock. */
  readonly timeoutStartMs: number
  /**
   * True once the batch has timed out and clients were told that its outcome is unknown. Its number is
   * still resent until it is applied or rejected.
   */
  hasTimedOut: boolean
}

/** An epoch counts the rejections that a member's batches have received. It wraps around at this value. */
const REJECTION_COUNTER_MODULUS = 0x10000

/** Returns true if the 16-bit rejection count (epoch) `a` is older than `b`, allowing for wraparound. */
function isOlderRejectionEpoch(a: number, b: number): boolean {
  return a !== b && ((b - a) & (REJECTION_COUNTER_MODULUS - 1)) < REJECTION_COUNTER_MODULUS / 2
}

/** Packs a member's rejection count (epoch) and a batch number into the 48-bit integer used on the wire. */
export function packEpochAndNumber(epoch: number, number: number): number {
  return epoch * 2 ** 32 + (number >>> 0)
}

export function unpackRejectionEpoch(wire: number): number {
  return Math.floor(wire / 2 ** 32)
}

export function unpackBatchNumber(wire: number): number {
  return (wire % 2 ** 32) | 0
}

export class InFlightBatches<T> {
  readonly incarnation: number
  /**
   * Incremented each time the leader rejects a batch, so that a reused batch number can be told from its
   * earlier use.
   */
  rejectionEpoch = 0
  /** Maximum number of batches in flight. */
  readonly maxInFlightBatches: number
  private inFlightBatches: InFlightBatch<T>[] = []
  private nextUnusedBatchNumber: number

  /** Batch numbers start at 1 with each start of the process. Only tests pass another `first`. */
  constructor(incarnation: number, limit: number, first = 1) {
    this.incarnation = incarnation
    this.maxInFlightBatches = limit
    this.nextUnusedBatchNumber = first
  }

  /** Number of the next batch. */
  get nextBatchNumber(): number {
    return this.nextUnusedBatchNumber
  }

  get inFlightCount(): number {
    return this.inFlightBatches.length
  }

  /** The batch that will be applied next. */
  get oldestBatch(): InFlightBatch<T> | undefined {
    return this.inFlightBatches[0]
  }

  canAddBatch(): boolean {
    return this.inFlightBatches.length < this.maxInFlightBatches
  }

  /** Records a new in-flight batch and returns its number. */
  add(content: T, nowMs: number): number {
    const number = this.nextUnusedBatchNumber
    this.nextUnusedBatchNumber = nextBatchNumber(number)
    this.inFlightBatches.push({ number, content, timeoutStartMs: nowMs, hasTimedOut: false })
    return number
  }

  /**
   * Removes and returns the batches up to `number`, which have been applied. Returns none if they came from
   * another incarnation (start) of this member.
   */
  takeAppliedBatches(incarnation: number, number: number): InFlightBatch<T>[] {
    if (incarnation !== this.incarnation) return []
    let n = 0
    while (n < this.inFlightBatches.length && !isLaterBatchNumber(this.inFlightBatches[n]!.number, number))
      n++
    return this.inFlightBatches.splice(0, n)
  }

  /**
   * Handles the leader's rejection: removes and returns batch `number` and all later ones. Returns nothing
   * for a duplicate rejection, whose `epoch` differs from the current rejection count.
   */
  takeRejectedBatches(epoch: number, number: number): InFlightBatch<T>[] {
    if (epoch !== this.rejectionEpoch) return []
    this.rejectionEpoch = (epoch + 1) % REJECTION_COUNTER_MODULUS
    const at = this.inFlightBatches.findIndex((b) => !isLaterBatchNumber(number, b.number))
    if (at < 0) return []
    this.nextUnusedBatchNumber = this.inFlightBatches[at]!.number
    return this.inFlightBatches.splice(at)
  }

  /**
   * Returns, in order, the batches after `last`, this member's last applied batch. They must be resent,
   * because a new leader may lack them.
   */
  unappliedBatches(last: BatchId): InFlightBatch<T>[] {
    if (last.incarnation !== this.incarnation) return [...this.inFlightBatches]
    return this.inFlightBatches.filter((b) => isLaterBatchNumber(b.number, last.number))
  }

  /** Marks the batches sent before `beforeMs` as timed out, and returns those that were not marked before. */
  markBatchesTimedOut(beforeMs: number): InFlightBatch<T>[] {
    const timedOut = this.inFlightBatches.filter((b) => !b.hasTimedOut && b.timeoutStartMs < beforeMs)
    for (const b of timedOut) b.hasTimedOut = true
    return timedOut
  }
}

type LastAcceptedBatch = {
  readonly incarnation: number
  readonly number: number
  readonly rejectionEpoch: number | null
}

/** The leader's side: tracks the next batch that it expects from each member. */
export class ExpectedBatches {
  private readonly lastBatchByMember = new Map<number, LastAcceptedBatch>()
  private readonly leaderTerm: number
  private readonly lastAppliedBatchOf: (member: number) => BatchId

  /**
   * `applied` returns a member's last applied batch. It is used until this leader has accepted or rejected a
   * batch of that member.
   */
  constructor(term: number, applied: (member: number) => BatchId) {
    this.leaderTerm = term
    this.lastAppliedBatchOf = applied
  }

  /**
   * Classifies a batch that was sent to the leader of `term`:
   * - 'accept': it is the next one.
   * - 'duplicate': it was already accepted, or is meant for another term. Ignore it.
   * - 'early': an earlier batch is missing. It will be resent.
   * - 'refused': it was sent before its member learned of a rejection. Repeat the rejection.
   */
  classifyBatch(
    term: number,
    member: number,
    incarnation: number,
    number: number,
    epoch: number,
  ): 'accept' | 'duplicate' | 'early' | 'refused' {
    if (term !== this.leaderTerm) return 'duplicate'
    const last = this.lastBatchOf(member)
    if (incarnation < last.incarnation) return 'duplicate'
    if (incarnation > last.incarnation) return number === 1 ? 'accept' : 'early'
    if (last.rejectionEpoch !== null && isOlderRejectionEpoch(epoch, last.rejectionEpoch)) return 'refused'
    if (!isLaterBatchNumber(number, last.number)) return 'duplicate'
    return number === nextBatchNumber(last.number) ? 'accept' : 'early'
  }

  /** Records that the batch was accepted for proposal. */
  recordAccepted(member: number, incarnation: number, number: number, rejectionEpoch: number): void {
    this.lastBatchByMember.set(member, { incarnation, number, rejectionEpoch })
  }

  /**
   * Records that the leader rejected this batch. It will propose neither this batch nor any later one that
   * the member sent before it learned of the rejection.
   */
  recordRejected(member: number, incarnation: number, number: number, epoch: number): void {
    this.lastBatchByMember.set(member, {
      incarnation,
      number: (number - 1) | 0,
      rejectionEpoch: (epoch + 1) % REJECTION_COUNTER_MODULUS,
    })
  }

  /** Returns the first batch number that the leader has not accepted from `member`. */
  nextBatchNumber(member: number): number {
    return nextBatchNumber(this.lastBatchOf(member).number)
  }

  private lastBatchOf(member: number): LastAcceptedBatch {
    return this.lastBatchByMember.get(member) ?? { ...this.lastAppliedBatchOf(member), rejectionEpoch: null }
  }
}
