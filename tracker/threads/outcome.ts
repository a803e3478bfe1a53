// Ring buffer that reports the outcomes of a front end's changes from the replica thread, as ranges of
// sequence numbers. It gives no details per change: the front end builds each response from the table.

import { HEAD_WORD_INDEX, WordRing } from './ring.ts'

/**
 * Outcome of a change to the swarm table: it was committed and applied. The alternatives are REFUSED and
 * COMMIT_OUTCOME_UNKNOWN (docs/concepts/consistency.md).
 */
export const APPLIED = 48
/** The change was never appended to the Raft log. The client gets an error response. */
export const REFUSED = 49
/**
 * The change was not committed in time but may still take effect. UDP clients get no response, and HTTP
 * clients get a 503.
 */
export const COMMIT_OUTCOME_UNKNOWN = 50
/**
 * The change was committed but ignored, because this shard did not serve its slot at that point of the log.
 * The front end must route the request again.
 */
export const MOVED = 51
/** Its numbers differ from those of announce/outcomes.ts, so that the compiler tells them apart. */
export type ChangeCommitResult =
  typeof APPLIED | typeof REFUSED | typeof COMMIT_OUTCOME_UNKNOWN | typeof MOVED

const INT32_WORDS_PER_RECORD = 4

/**
 * Ring buffer that tells a front end whether its changes were applied. Each record holds one result for
 * a range of changes with consecutive sequence numbers (mod 2^32).
 */
export class OutcomeRing {
  private readonly ring: WordRing
  /**
   * Sequence number of the first change in the record that `readNextOutcome` read last.
   */
  firstSequenceNumber = 0
  changeCount = 0
  outcome: ChangeCommitResult = APPLIED

  constructor(buffer: SharedArrayBuffer) {
    this.ring = new WordRing(buffer)
  }

  /**
   * Reports one outcome for `count` consecutive changes (replica thread only). Returns false if the ring is
   * full. That would be a bug, because it has room for one record per possible pending change.
   */
  push(first: number, count: number, outcome: ChangeCommitResult): boolean {
    const r = this.ring
    if (r.freeWordCount(INT32_WORDS_PER_RECORD) < INT32_WORDS_PER_RECORD) return false
    r.push(first)
    r.push(count)
    r.push(outcome)
    r.push(0)
    return true
  }

  publishToFrontEnd(): void {
    this.ring.publishToConsumer()
  }

  /**
   * Reads the next range of applied, refused or timed-out changes into this object's fields (front end only).
   * Returns false if there is none.
   */
  readNextOutcome(): boolean {
    const r = this.ring
    if (r.readableCount() < INT32_WORDS_PER_RECORD) return false
    let at = r.head & r.indexMask
    this.firstSequenceNumber = r.words[at++]!
    this.changeCount = r.words[at++]!
    this.outcome = r.words[at] as ChangeCommitResult
    r.head = (r.head + INT32_WORDS_PER_RECORD) | 0
    Atomics.store(r.controlWords, HEAD_WORD_INDEX, r.head)
    return true
  }

  hasUnreadOutcome(): boolean {
    return this.ring.readableCount() >= INT32_WORDS_PER_RECORD
  }

  setFrontEndSleeping(isSleeping: boolean): void {
    this.ring.setConsumerSleeping(isSleeping)
  }

  clearSleepFlag(): boolean {
    return this.ring.clearSleepFlag()
  }

  waitForWakeup(timeoutMs: number) {
    return this.ring.waitForWakeup(timeoutMs)
  }

  wakeConsumer(): void {
    this.ring.wakeConsumer()
  }
}
