// A bounded FIFO of block requests (piece, begin, length). It is a ring buffer of integers, to avoid an
// allocation per block.

/** Integers per entry: piece, begin, length. */
const FIELDS = 3

export class BlockQueue {
  private ring = new Uint32Array(16 * FIELDS)
  private first = 0
  /** Slots in use, including holes left by `remove`. */
  private used = 0
  private readonly capacity: number
  /** Number of blocks in the queue. */
  count = 0

  constructor(capacity: number) {
    this.capacity = capacity
  }

  /** Appends a block. Returns false if the queue is full. */
  push(piece: number, begin: number, length: number): boolean {
    if (this.used === this.capacity) return false
    if (this.used * FIELDS === this.ring.length) this.grow()
    this.put((this.first + this.used) % (this.ring.length / FIELDS), piece, begin, length)
    this.used++
    this.count++
    return true
  }

  private put(slot: number, piece: number, begin: number, length: number): void {
    const at = slot * FIELDS
    this.ring[at] = piece
    this.ring[at + 1] = begin
    this.ring[at + 2] = length
  }

  private grow(): void {
    const slots = this.ring.length / FIELDS
    const larger = new Uint32Array(Math.min(slots * 2, this.capacity) * FIELDS)
    for (let i = 0; i < this.used; i++) {
      const at = ((this.first + i) % slots) * FIELDS
      larger.set(this.ring.subarray(at, at + FIELDS), i * FIELDS)
    }
    this.ring = larger
    this.first = 0
  }

  /** Piece index of the first block. Valid only while `count` is above 0. */
  get piece(): number {
    return this.ring[this.first * FIELDS]!
  }

  get begin(): number {
    return this.ring[this.first * FIELDS + 1]!
  }

  get length(): number {
    return this.ring[this.first * FIELDS + 2]!
  }

  /** Removes the first block. */
  shift(): void {
    this.count--
    this.drop()
    while (this.used > 0 && this.length === 0) this.drop()
  }

  private drop(): void {
    this.first = (this.first + 1) % (this.ring.length / FIELDS)
    this.used--
  }

  /** Removes a block from any position. Returns false if it is not queued. */
  remove(piece: number, begin: number, length: number): boolean {
    const slots = this.ring.length / FIELDS
    for (let i = 0; i < this.used; i++) {
      const at = ((this.first + i) % slots) * FIELDS
      if (this.ring[at] !== piece || this.ring[at + 1] !== begin || this.ring[at + 2] !== length) continue
      if (i === 0) this.shift()
      else {
        // Length 0 marks a hole.
        this.ring[at + 2] = 0
        this.count--
      }
      return true
    }
    return false
  }

  clear(): void {
    this.first = 0
    this.used = 0
    this.count = 0
  }

  /** Calls `visit` for each block in order, until it returns false. */
  visitWhile(visit: (piece: number, begin: number, length: number) => boolean): void {
    const slots = this.ring.length / FIELDS
    for (let i = 0; i < this.used; i++) {
      const at = ((this.first + i) % slots) * FIELDS
      if (this.ring[at + 2] !== 0 && !visit(this.ring[at]!, this.ring[at + 1]!, this.ring[at + 2]!)) return
    }
  }
}
