// The interface through which a member gets changes and builds log entries. It separates the Raft code from
// the ring buffers and the swarm table. `T` is the feed's own context for a batch, which is passed back with
// the outcome.

export type FeedBatch<T> = {
  /**
   * The encoded batch, which becomes one section of a log entry. The bytes are valid until the next batch is
   * built.
   */
  readonly section: Uint8Array
  readonly content: T
  /** Arrival time of the oldest change in the batch. */
  readonly sinceMs: number
}

export interface Feed<T> {
  /** True if changes are acknowledged when they enter a batch, without waiting for the commit. */
  readonly relaxed: boolean
  /**
   * Returns the time at which the next batch is due, if changes accumulate for `lingerMs` between batches. A
   * result at or before `nowMs` means now. Infinity means that nothing is waiting.
   */
  nextDueMs(nowMs: number, lingerMs: number): number
  /**
   * Builds this member's batch `number` from as many waiting changes as fit. Returns null if there are none.
   */
  next(number: number, nowMs: number): FeedBatch<T> | null
  /**
   * Reports an outcome that the state machine did not report itself. `applied` means that a snapshot
   * contained the batch. After `unknown` the batch may still be resolved, by another `reportOutcome` or by
   * the state machine, and the front ends must not be notified twice.
   */
  reportOutcome(content: T, outcome: 'applied' | 'refused' | 'unknown'): void
  /**
   * Rejects all changes that are not in a batch yet, for example when the disk fails. Returns their number.
   */
  rejectWaiting(): number
  /**
   * Drops the unbatched changes that arrived before `beforeMs` and reports their outcome as unknown. Returns
   * their number.
   */
  dropWaiting(beforeMs: number): number
  /** Tells the front ends the queued outcomes of their changes: applied, rejected or unknown. */
  publishOutcomes(): void
  /**
   * Encodes a log entry with cluster time `timeMs`. Each section is one encoded batch. An entry without any
   * only advances the time.
   */
  encodeEntry(timeMs: number, sections: readonly Uint8Array[]): Uint8Array
  /** Returns the bootstrap entry, which a leader must propose first, or null once it has been applied. */
  bootstrapEntry(): Uint8Array | null
  /**
   * Returns true if `section` is a well-formed encoded batch with this member ID, incarnation and batch
   * number. The leader appends only such batches to the log.
   */
  isValidSection(section: Uint8Array, member: number, incarnation: number, number: number): boolean
  /** Returns the applied cluster time in milliseconds. */
  timeMs(): number
  /** Returns a member's last applied batch. */
  lastBatch(member: number): { incarnation: number; number: number }
}
