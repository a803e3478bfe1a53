// A bounded FIFO of block requests (piece, begin, length). It is a ring buffer of integers, to avoid an
// allocation per block.

/** Integers per entry: piece, begin, length. */
const INTEGERS_PER_ENTRY = 3

export class BlockQueue {
  private ring = new Uint32Array(16 * INTEGERS_PER_ENTRY)
  private headSlot = 0
  /** Slots in use, including holes left by `remove`. */
  private usedSlots = 0
  private readonly capacity: number
  /** Number of blocks in the queue. */
  count = 0

  constructor(capacity: number) {
    this.capacity = capacity
  }

  /** Appends a block. Returns false if the queue is full. */
  push(piece: number, begin: number, length: number): boolean {
    if (this.usedSlots === this.capacity) return false
    if (this.usedSlots * INTEGERS_PER_ENTRY === this.ring.length) this.grow()
    this.writeSlot(
      (this.headSlot + this.usedSlots) % (this.ring.length / INTEGERS_PER_ENTRY),
      piece,
      begin,
      length,
    )
    this.usedSlots++
    this.count++
    return true
  }

  private writeSlot(slot: number, piece: number, begin: number, length: number): void {
    const at = slot * INTEGERS_PER_ENTRY
    this.ring[at] = piece
    this.ring[at + 1] = begin
    this.ring[at + 2] = length
  }

  private grow(): void {
    const slots = this.ring.length / INTEGERS_PER_ENTRY
    const larger = new Uint32Array(Math.min(slots * 2, this.capacity) * INTEGERS_PER_ENTRY)
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
      larger.set(this.ring.subarray(at, at + INTEGERS_PER_ENTRY), i * INTEGERS_PER_ENTRY)
    }
    this.ring = larger
    this.headSlot = 0
  }

  /** Piece index of the first block. Valid only while `count` is above 0. */
  get piece(): number {
    return this.ring[this.headSlot * INTEGERS_PER_ENTRY]!
  }

  get begin(): number {
    return this.ring[this.headSlot * INTEGERS_PER_ENTRY + 1]!
  }

  get length(): number {
    return this.ring[this.headSlot * INTEGERS_PER_ENTRY + 2]!
  }

  /** Removes the first block. */
  shift(): void {
    this.count--
    this.advanceHead()
    while (this.usedSlots > 0 && this.length === 0) this.advanceHead()
  }

  private advanceHead(): void {
    this.headSlot = (this.headSlot + 1) % (this.ring.length / INTEGERS_PER_ENTRY)
    this.usedSlots--
  }

  /** Removes a block from any position. Returns false if it is not queued. */
  remove(piece: number, begin: number, length: number): boolean {
    const slots = this.ring.length / INTEGERS_PER_ENTRY
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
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
    this.headSlot = 0
    this.usedSlots = 0
    this.count = 0
  }

  /** Calls `visit` for each block in order, until it returns false. */
  visitWhile(visit: (piece: number, begin: number, length: number) => boolean): void {
    const slots = this.ring.length / INTEGERS_PER_ENTRY
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
      if (this.ring[at + 2] !== 0 && !visit(this.ring[at]!, this.ring[at + 1]!, this.ring[at + 2]!)) return
    }
  }
}
