// Single-producer, single-consumer ring buffers in shared memory, between the front ends and the replica
// thread. Operations never block. Positions only increase (mod 2^32).

/**
 * Size of the control block. Its 32-bit words are the head (0), the tail (16) and the consumer's sleep flag
 * (32), each on its own cache line.
 */
const CONTROL_BLOCK_BYTES = 256
export const HEAD_WORD_INDEX = 0
const TAIL_WORD_INDEX = 16
const SLEEP_FLAG_WORD_INDEX = 32

/** Size of a swarm change record in 32-bit words. The layout is in swarm/table/change.ts. */
export const WORDS_PER_CHANGE_RECORD = 24

/** Bytes per slot of a `ChangeRing`: its record, and the time at which it was queued (a float64). */
const BYTES_PER_CHANGE_SLOT = WORDS_PER_CHANGE_RECORD * 4 + 8

export function allocateWordRingBuffer(words: number): SharedArrayBuffer {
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

  /** Producer: appends source[at..at + count) without publishing it. Check `freeWordCount` first. */
  pushAll(source: Int32Array, at: number, count: number): void {
    const { words, indexMask, tail } = this
    for (let i = 0; i < count; i++) words[(tail + i) & indexMask] = source[at + i]!
    this.tail = (tail + count) | 0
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
    this.markWordsRead(n)
    return n
  }

  /** Consumer: frees `n` words that were read in place. */
  markWordsRead(n: number): void {
    this.head = (this.head + n) | 0
    Atomics.store(this.controlWords, HEAD_WORD_INDEX, this.head)
  }

  /** Consumer: sets or clears the sleep flag. After setting it, check `readableCount` again. */
  setConsumerSleeping(isSleeping: boolean): void {
    Atomics.store(this.controlWords, SLEEP_FLAG_WORD_INDEX, isSleeping ? 1 : 0)
  }

  /** Consumer: waits for `wakeConsumer` or the timeout, unless the sleep flag is clear. */
  waitForWakeup(timeoutMs?: number) {
    return Atomics.waitAsync(this.controlWords, SLEEP_FLAG_WORD_INDEX, 1, timeoutMs)
  }

  /** Producer: ends the consumer's `waitForWakeup`. Call `clearSleepFlag` first. */
  wakeConsumer(): void {
    Atomics.notify(this.controlWords, SLEEP_FLAG_WORD_INDEX)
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
  declare private readonly queuedAtMsBySlot: Float64Array<SharedArrayBuffer>
  /** Number of slots, a power of two. It limits this front end's pending changes. */
  declare readonly slotCount: number
  declare readonly indexMask: number
  /** Sequence number of the next record that the consumer reads. */
  head = 0
  /** Sequence number of the next record that the producer writes. */
  tail = 0

  constructor(buffer: SharedArrayBuffer) {
    this.controlWords = new Int32Array(buffer, 0, CONTROL_BLOCK_BYTES / 4)
    this.slotCount = Math.floor((buffer.byteLength - CONTROL_BLOCK_BYTES) / BYTES_PER_CHANGE_SLOT)
    this.words = new Int32Array(buffer, CONTROL_BLOCK_BYTES, this.slotCount * WORDS_PER_CHANGE_RECORD)
    this.queuedAtMsBySlot = new Float64Array(buffer, CONTROL_BLOCK_BYTES + this.words.byteLength)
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

  /**
   * Producer: appends the record that was written at `tail`, without publishing it. `nowMs` is the time at
   * which its request was checked against its deadline, so that a later freeze counts toward its age.
   */
  append(nowMs: number): void {
    this.queuedAtMsBySlot[this.tail & this.indexMask] = nowMs
    this.tail = (this.tail + 1) | 0
  }

  /** Returns the time with which record `sequence` was appended. */
  queuedAtMs(sequence: number): number {
    return this.queuedAtMsBySlot[sequence & this.indexMask]!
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
export function allocateChangeRingBuffer(slots: number): SharedArrayBuffer {
  return new SharedArrayBuffer(CONTROL_BLOCK_BYTES + slots * BYTES_PER_CHANGE_SLOT)
}
