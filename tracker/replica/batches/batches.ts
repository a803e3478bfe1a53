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

/**
 * Returns true if batch number `a` comes after `b`, using serial number arithmetic. Numbers are 32-bit and
 * wrap around after a few hundred days on a busy member.
 */
export const isAfter = (a: number, b: number): boolean => ((a - b) | 0) > 0
export const nextBatchNumber = (number: number): number => (number + 1) | 0

export type Batch<T> = {
  readonly number: number
  readonly content: T
  /** Start of the batch's timeout, in milliseconds on this member's clock. */
  readonly sentMs: number
  /**
   * True once the batch has timed out and clients were told that its outcome is unknown. It is still resent
   * until it is applied or rejected.
   */
  abandoned: boolean
}

/** An epoch counts a member's rejected batches. It is 16 bits wide and wraps around at this value. */
const EPOCH_MODULUS = 0x10000

/** Returns true if epoch `a` is older than `b`, using serial number arithmetic. */
const isOlderEpoch = (a: number, b: number): boolean =>
  a !== b && ((b - a) & (EPOCH_MODULUS - 1)) < EPOCH_MODULUS / 2

/** Packs epoch and batch number into the 48-bit integer used on the wire. */
export const wireNumber = (epoch: number, number: number): number => epoch * 2 ** 32 + (number >>> 0)
export const epochOf = (wire: number): number => Math.floor(wire / 2 ** 32)
export const batchNumberOf = (wire: number): number => (wire % 2 ** 32) | 0

export class InFlightBatches<T> {
  readonly incarnation: number
  /**
   * Incremented each time the leader rejects a batch, so that a reused batch number can be told from its
   * earlier use.
   */
  epoch = 0
  /** Maximum number of batches in flight. */
  readonly limit: number
  private inFlight: Batch<T>[] = []
  private nextNumber: number

  /** Batch numbers start at 1 with each start of the process. Only tests pass another `first`. */
  constructor(incarnation: number, limit: number, first = 1) {
    this.incarnation = incarnation
    this.limit = limit
    this.nextNumber = first
  }

  /** Number of the next batch. */
  get next(): number {
    return this.nextNumber
  }

  get inFlightCount(): number {
    return this.inFlight.length
  }

  /** The batch that will be applied next. */
  get oldest(): Batch<T> | undefined {
    return this.inFlight[0]
  }

  canAdd(): boolean {
    return this.inFlight.length < this.limit
  }

  /** Records a new in-flight batch and returns its number. */
  add(content: T, nowMs: number): number {
    const number = this.nextNumber
    this.nextNumber = nextBatchNumber(number)
    this.inFlight.push({ number, content, sentMs: nowMs, abandoned: false })
    return number
  }

  /**
   * Removes and returns the batches up to `number`, which have been applied. Returns none if they came from
   * another incarnation (start) of this member.
   */
  takeApplied(incarnation: number, number: number): Batch<T>[] {
    if (incarnation !== this.incarnation) return []
    let n = 0
    while (n < this.inFlight.length && !isAfter(this.inFlight[n]!.number, number)) n++
    return this.inFlight.splice(0, n)
  }

  /**
   * Handles a rejection: removes and returns batch `number` and all later ones. A rejection for another epoch
   * is a duplicate and returns nothing.
   */
  takeRejected(epoch: number, number: number): Batch<T>[] {
    if (epoch !== this.epoch) return []
    this.epoch = (epoch + 1) % EPOCH_MODULUS
    const at = this.inFlight.findIndex((b) => !isAfter(number, b.number))
    if (at < 0) return []
    this.nextNumber = this.inFlight[at]!.number
    return this.inFlight.splice(at)
  }

  /**
   * Returns, in order, the batches after `last`, this member's last applied batch. They must be resent,
   * because a new leader may lack them.
   */
  unresolved(last: { incarnation: number; number: number }): Batch<T>[] {
    if (last.incarnation !== this.incarnation) return [...this.inFlight]
    return this.inFlight.filter((b) => isAfter(b.number, last.number))
  }

  /** Marks the batches sent before `beforeMs` as timed out, and returns those that were not marked before. */
  abandon(beforeMs: number): Batch<T>[] {
    const timedOut = this.inFlight.filter((b) => !b.abandoned && b.sentMs < beforeMs)
    for (const b of timedOut) b.abandoned = true
    return timedOut
  }
}

type LastBatch = { readonly incarnation: number; readonly number: number; readonly epoch: number | null }

/** The leader's side: tracks the next batch that it expects from each member. */
export class ExpectedBatches {
  private readonly members = new Map<number, LastBatch>()
  private readonly term: number
  private readonly lastAppliedBatchOf: (member: number) => { incarnation: number; number: number }

  /**
   * `applied` returns a member's last applied batch. It is used until this leader has accepted or rejected a
   * batch of that member.
   */
  constructor(term: number, applied: (member: number) => { incarnation: number; number: number }) {
    this.term = term
    this.lastAppliedBatchOf = applied
  }

  /**
   * Classifies a batch that was sent to the leader of `term`:
   * - 'accept': it is the next one.
   * - 'duplicate': it was already accepted, or is meant for another term. Ignore it.
   * - 'early': an earlier batch is missing. It will be resent.
   * - 'refused': its epoch was already rejected. Repeat the rejection.
   */
  classify(
    term: number,
    member: number,
    incarnation: number,
    number: number,
    epoch: number,
  ): 'accept' | 'duplicate' | 'early' | 'refused' {
    if (term !== this.term) return 'duplicate'
    const last = this.lastBatchOf(member)
    if (incarnation < last.incarnation) return 'duplicate'
    if (incarnation > last.incarnation) return number === 1 ? 'accept' : 'early'
    if (last.epoch !== null && isOlderEpoch(epoch, last.epoch)) return 'refused'
    if (!isAfter(number, last.number)) return 'duplicate'
    return number === nextBatchNumber(last.number) ? 'accept' : 'early'
  }

  /** Records that the batch was accepted for proposal. */
  recordAccepted(member: number, incarnation: number, number: number, epoch: number): void {
    this.members.set(member, { incarnation, number, epoch })
  }

  /** Records a rejection: neither this batch nor a later one of this epoch will be proposed. */
  reject(member: number, incarnation: number, number: number, epoch: number): void {
    this.members.set(member, { incarnation, number: (number - 1) | 0, epoch: (epoch + 1) % EPOCH_MODULUS })
  }

  /** Returns the member's first batch number that was not accepted, for a repeated rejection. */
  next(member: number): number {
    return nextBatchNumber(this.lastBatchOf(member).number)
  }

  private lastBatchOf(member: number): LastBatch {
    return this.members.get(member) ?? { ...this.lastAppliedBatchOf(member), epoch: null }
  }
}
