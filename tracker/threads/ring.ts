// Single-producer, single-consumer ring buffers in shared memory, between the front ends and the replica
// thread. Operations never block. Positions only increase (mod 2^32).

/**
 * Size of the control block. Its 32-bit words are the head (0), the tail (16) and the consumer's sleep flag
 * (32), each on its own cache line.
 */
const CONTROL_BLOCK_BYTES = 256
const HEAD_WORD_INDEX = 0
const TAIL_WORD_INDEX = 16
const SLEEP_FLAG_WORD_INDEX = 32

/** Size of a swarm change record in 32-bit words. The layout is in swarm/table/change.ts. */
export const WORDS_PER_CHANGE_RECORD = 24

export const allocateWordRingBuffer = (words: number): SharedArrayBuffer => {
  if ((words & (words - 1)) !== 0)
    throw new RangeError(`the ring size must be a power of two, got ${words} words`)
  return new SharedArrayBuffer(CONTROL_BLOCK_BYTES + words * 4)
}

/**
 * A ring of 32-bit words. The producer publishes its tail once per batch, and the consumer its head once per
 * drain.
 */
export class WordRing {
  declare readonly controlWords: Int32Array<SharedArrayBuffer>
  declare readonly words: Int32Array<SharedArrayBuffer>
  declare readonly indexMask: number
  head = 0
  tail = 0
  private cachedHead = 0

  constructor(buffer: SharedArrayBuffer) {
    this.controlWords = new Int32Array(buffer, 0, CONTROL_BLOCK_BYTES / 4)
    this.words = new Int32Array(buffer, CONTROL_BLOCK_BYTES)
    this.indexMask = this.words.length - 1
    this.head = this.cachedHead = Atomics.load(this.controlWords, HEAD_WORD_INDEX)
    this.tail = Atomics.load(this.controlWords, TAIL_WORD_INDEX)
  }

  /**
   * Producer: returns the number of free words. Reads the shared head only if the cached value shows fewer
   * than `need`.
   */
  freeWordCount(need: number): number {
    let free = this.words.length - ((this.tail - this.cachedHead) | 0)
    if (free < need) {
      this.cachedHead = Atomics.load(this.controlWords, HEAD_WORD_INDEX)
      free = this.words.length - ((this.tail - this.cachedHead) | 0)
    }
    return free
  }

  /** Producer: appends one word without publishing it. Check `freeWordCount` first. */
  push(word: number): void {
    this.words[this.tail & this.indexMask] = word
    this.tail = (this.tail + 1) | 0
  }

  /** Producer: makes all pushed words visible to the consumer. */
  publishToConsumer(): void {
    Atomics.store(this.controlWords, TAIL_WORD_INDEX, this.tail)
  }

  /** Consumer: returns the number of readable words. */
  readableCount(): number {
    return (Atomics.load(this.controlWords, TAIL_WORD_INDEX) - this.head) | 0
  }

  /** Consumer: moves up to `max` words to `target` at `at`. Returns their number. */
  drain(target: Int32Array, at: number, max: number): number {
    let n = this.readableCount()
    if (n > max) n = max
    const from = this.head & this.indexMask
    const first = Math.min(n, this.words.length - from)
    target.set(this.words.subarray(from, from + first), at)
    if (n > first) target.set(this.words.subarray(0, n - first), at + first)
    this.head = (this.head + n) | 0
    Atomics.store(this.controlWords, HEAD_WORD_INDEX, this.head)
    return n
  }

  /** Consumer: sets or clears the sleep flag. After setting it, check `readableCount` again. */
  setConsumerSleeping(isSleeping: boolean): void {
    Atomics.store(this.controlWords, SLEEP_FLAG_WORD_INDEX, isSleeping ? 1 : 0)
  }

  /**
   * Producer: clears the sleep flag and returns true if it was set. The caller must then wake the consumer.
   */
  clearSleepFlag(): boolean {
    return (
      Atomics.load(this.controlWords, SLEEP_FLAG_WORD_INDEX) === 1 &&
      Atomics.exchange(this.controlWords, SLEEP_FLAG_WORD_INDEX, 0) === 1
    )
  }
}

/**
 * A ring of change records from one front end to the replica thread. Record n (mod 2^32) is in slot n & mask.
 * The front end keeps the slot until it learns whether the change was applied, so a pending request needs no
 * copy and is addressed by its sequence number.
 */
export class ChangeRing {
  declare readonly controlWords: Int32Array<SharedArrayBuffer>
  declare readonly words: Int32Array<SharedArrayBuffer>
  /** Number of slots, a power of two. It limits this front end's pending changes. */
  declare readonly slotCount: number
  declare readonly indexMask: number
  /** Sequence number of the next record that the consumer reads. */
  head = 0
  /** Sequence number of the next record that the producer writes. */
  tail = 0

  constructor(buffer: SharedArrayBuffer) {
    this.controlWords = new Int32Array(buffer, 0, CONTROL_BLOCK_BYTES / 4)
    this.words = new Int32Array(buffer, CONTROL_BLOCK_BYTES)
    this.slotCount = Math.floor(this.words.length / WORDS_PER_CHANGE_RECORD)
    if ((this.slotCount & (this.slotCount - 1)) !== 0)
      throw new RangeError(`the number of ring slots must be a power of two, got ${this.slotCount}`)
    this.indexMask = this.slotCount - 1
    this.head = Atomics.load(this.controlWords, HEAD_WORD_INDEX)
    this.tail = Atomics.load(this.controlWords, TAIL_WORD_INDEX)
  }

  /** Returns the word offset of record `sequence`. */
  at(sequence: number): number {
    return (sequence & this.indexMask) * WORDS_PER_CHANGE_RECORD
  }

  /** Producer: makes all records before `tail` visible to the consumer. */
  publishToConsumer(): void {
    Atomics.store(this.controlWords, TAIL_WORD_INDEX, this.tail)
  }

  /** Consumer: returns the number of readable records. */
  readableCount(): number {
    return (Atomics.load(this.controlWords, TAIL_WORD_INDEX) - this.head) | 0
  }

  /** Consumer: marks `n` records as read. The producer still owns their slots. */
  markRecordsRead(n: number): void {
    this.head = (this.head + n) | 0
    Atomics.store(this.controlWords, HEAD_WORD_INDEX, this.head)
  }
}

/** Allocates the buffer of a `ChangeRing`. `slots` must be a power of two. */
export const allocateChangeRingBuffer = (slots: number): SharedArrayBuffer =>
  new SharedArrayBuffer(CONTROL_BLOCK_BYTES + slots * WORDS_PER_CHANGE_RECORD * 4)
