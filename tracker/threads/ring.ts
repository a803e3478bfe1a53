// Single-producer, single-consumer ring buffers in shared memory, between the front ends and the replica
// thread. Operations never block. Positions only increase (mod 2^32).

/**
 * Size of the control block. Its 32-bit words are the head (0), the tail (16) and the consumer's sleep flag
 * (32), each on its own cache line.
 */
const CONTROL_BYTES = 256
const HEAD_WORD = 0
const TAIL_WORD = 16
const SLEEP_FLAG_WORD = 32

/** Size of a change record in words. The layout is in swarm/table/change.ts. */
export const RECORD_WORDS = 24

export const ringBuffer = (words: number): SharedArrayBuffer => {
  if ((words & (words - 1)) !== 0)
    throw new RangeError(`the ring size must be a power of two, got ${words} words`)
  return new SharedArrayBuffer(CONTROL_BYTES + words * 4)
}

/**
 * A ring of 32-bit words. The producer publishes its tail once per batch, and the consumer its head once per
 * drain.
 */
export class WordRing {
  declare readonly control: Int32Array<SharedArrayBuffer>
  declare readonly words: Int32Array<SharedArrayBuffer>
  declare readonly mask: number
  head = 0
  tail = 0
  private cachedHead = 0

  constructor(buffer: SharedArrayBuffer) {
    this.control = new Int32Array(buffer, 0, CONTROL_BYTES / 4)
    this.words = new Int32Array(buffer, CONTROL_BYTES)
    this.mask = this.words.length - 1
    this.head = this.cachedHead = Atomics.load(this.control, HEAD_WORD)
    this.tail = Atomics.load(this.control, TAIL_WORD)
  }

  /**
   * Producer: returns the number of free words. Reads the shared head only if the cached value shows fewer
   * than `need`.
   */
  freeWords(need: number): number {
    let free = this.words.length - ((this.tail - this.cachedHead) | 0)
    if (free < need) {
      this.cachedHead = Atomics.load(this.control, HEAD_WORD)
      free = this.words.length - ((this.tail - this.cachedHead) | 0)
    }
    return free
  }

  /** Producer: appends one word without publishing it. Check `freeWords` first. */
  push(word: number): void {
    this.words[this.tail & this.mask] = word
    this.tail = (this.tail + 1) | 0
  }

  /** Producer: makes all pushed words visible to the consumer. */
  publish(): void {
    Atomics.store(this.control, TAIL_WORD, this.tail)
  }

  /** Consumer: returns the number of readable words. */
  available(): number {
    return (Atomics.load(this.control, TAIL_WORD) - this.head) | 0
  }

  /** Consumer: moves up to `max` words to `target` at `at`. Returns their number. */
  drain(target: Int32Array, at: number, max: number): number {
    let n = this.available()
    if (n > max) n = max
    const from = this.head & this.mask
    const first = Math.min(n, this.words.length - from)
    target.set(this.words.subarray(from, from + first), at)
    if (n > first) target.set(this.words.subarray(0, n - first), at + first)
    this.head = (this.head + n) | 0
    Atomics.store(this.control, HEAD_WORD, this.head)
    return n
  }

  /** Consumer: sets or clears the sleep flag. After setting it, check `available` once more. */
  setSleeping(isSleeping: boolean): void {
    Atomics.store(this.control, SLEEP_FLAG_WORD, isSleeping ? 1 : 0)
  }

  /**
   * Producer: clears the sleep flag and returns true if it was set. The caller must then wake the consumer.
   */
  clearSleepFlag(): boolean {
    return (
      Atomics.load(this.control, SLEEP_FLAG_WORD) === 1 &&
      Atomics.exchange(this.control, SLEEP_FLAG_WORD, 0) === 1
    )
  }
}

/**
 * A ring of change records from one front end to the replica thread. Record n (mod 2^32) is in slot n & mask.
 * The front end keeps the slot until it learns whether the change was applied, so a pending request needs no
 * copy and is addressed by its sequence number.
 */
export class ChangeRing {
  declare readonly control: Int32Array<SharedArrayBuffer>
  declare readonly words: Int32Array<SharedArrayBuffer>
  /** Number of slots, a power of two. It limits this front end's pending changes. */
  declare readonly slots: number
  declare readonly mask: number
  /** The consumer's next sequence number. */
  head = 0
  /** The producer's next sequence number. */
  tail = 0

  constructor(buffer: SharedArrayBuffer) {
    this.control = new Int32Array(buffer, 0, CONTROL_BYTES / 4)
    this.words = new Int32Array(buffer, CONTROL_BYTES)
    this.slots = Math.floor(this.words.length / RECORD_WORDS)
    if ((this.slots & (this.slots - 1)) !== 0)
      throw new RangeError(`the number of ring slots must be a power of two, got ${this.slots}`)
    this.mask = this.slots - 1
    this.head = Atomics.load(this.control, HEAD_WORD)
    this.tail = Atomics.load(this.control, TAIL_WORD)
  }

  /** Returns the word offset of record `sequence`. */
  at(sequence: number): number {
    return (sequence & this.mask) * RECORD_WORDS
  }

  /** Producer: makes all records before `tail` visible to the consumer. */
  publish(): void {
    Atomics.store(this.control, TAIL_WORD, this.tail)
  }

  /** Consumer: returns the number of readable records. */
  available(): number {
    return (Atomics.load(this.control, TAIL_WORD) - this.head) | 0
  }

  /** Consumer: marks `n` records as read. The producer still owns their slots. */
  consume(n: number): void {
    this.head = (this.head + n) | 0
    Atomics.store(this.control, HEAD_WORD, this.head)
  }
}

/** Allocates the buffer of a `ChangeRing`. `slots` must be a power of two. */
export const changeRingBuffer = (slots: number): SharedArrayBuffer =>
  new SharedArrayBuffer(CONTROL_BYTES + slots * RECORD_WORDS * 4)
