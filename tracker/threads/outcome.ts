// Ring buffer that reports the outcomes of a front end's changes from the replica thread, as ranges of
// sequence numbers. It gives no details per change: the front end builds each response from the table.

import { WordRing } from './ring.ts'

/**
 * Outcome of a change to the swarm table: it was committed and applied. The alternatives are REFUSED and
 * UNKNOWN (docs/concepts/consistency.md, "Three outcomes").
 */
export const APPLIED = 1
/** The change was never appended to the Raft log. The client gets an error response. */
export const REFUSED = 2
/**
 * The change was not committed in time but may still take effect. UDP clients get no response, and HTTP
 * clients get a 503.
 */
export const UNKNOWN = 3
export type Outcome = typeof APPLIED | typeof REFUSED | typeof UNKNOWN

const WORDS_PER_OUTCOME = 4

/**
 * Ring buffer that tells a front end whether its changes were applied. Each record holds one outcome for
 * `count` changes, starting at sequence number `first` (mod 2^32).
 */
export class OutcomeRing {
  private readonly ring: WordRing
  /**
   * First sequence number of the changes whose outcome `next` read last. `count` and `outcome` complete the
   * record.
   */
  first = 0
  count = 0
  outcome: number = APPLIED

  constructor(buffer: SharedArrayBuffer) {
    this.ring = new WordRing(buffer)
  }

  /**
   * Reports one outcome for `count` consecutive changes (replica thread only). Returns false if the ring is
   * full. That would be a bug, because it has room for one record per possible pending change.
   */
  push(first: number, count: number, outcome: Outcome): boolean {
    const r = this.ring
    if (r.freeWords(WORDS_PER_OUTCOME) < WORDS_PER_OUTCOME) return false
    r.push(first)
    r.push(count)
    r.push(outcome)
    r.push(0)
    return true
  }

  publish(): void {
    this.ring.publish()
  }

  /**
   * Reads the next record of applied, refused or timed-out changes into `first`, `count` and `outcome` (front
   * end only). Returns false if there is none.
   */
  next(): boolean {
    const r = this.ring
    if (r.available() < WORDS_PER_OUTCOME) return false
    const at = r.head & r.mask
    this.first = r.words[at]!
    this.count = r.words[at + 1]!
    this.outcome = r.words[at + 2]!
    r.head = (r.head + WORDS_PER_OUTCOME) | 0
    Atomics.store(r.control, 0, r.head)
    return true
  }

  available(): boolean {
    return this.ring.available() >= WORDS_PER_OUTCOME
  }

  setSleeping(isSleeping: boolean): void {
    this.ring.setSleeping(isSleeping)
  }

  clearSleepFlag(): boolean {
    return this.ring.clearSleepFlag()
  }

  /**
   * The ring's shared control words. A front end on the event loop waits with `Atomics.waitAsync` on the
   * sleep flag at index 32.
   */
  get control(): Int32Array<SharedArrayBuffer> {
    return this.ring.control
  }
}
