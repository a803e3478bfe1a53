// The interface between the Raft loop and the code that produces entries. Entries are opaque to the loop.

/** Supplies entries while this replica is the leader. */
export interface EntrySource {
  /**
   * Returns the time at which the next entry is due. A result at or before `nowMs` means now. Infinity means
   * that nothing is scheduled.
   */
  nextDueMs(nowMs: number): number
  /** Returns the next entry, which the caller copies, or null if there is none. */
  nextEntry(nowMs: number): Uint8Array | null
  /**
   * Reports whether Raft appended the entry that `nextEntry` returned. If not, the source must offer it again
   * later.
   */
  onProposed(appended: boolean): void
  /** Called each time this replica has become leader and applied the entries of earlier terms. */
  onBecameLeader(nowMs: number): void
  onLostLeadership(): void
}
