// A bounded FIFO of block requests (piece, begin, length). It is a ring buffer of integers, to avoid an
// allocation per block.

/** Integers per entry: piece, begin, length. */
const INTEGERS_PER_ENTRY = 3

export class BlockQueue {
  private ringBuffer = new Uint32Array(16 * INTEGERS_PER_ENTRY)
  private headSlot = 0
  /** Slots in use, including holes left by `remove`. */
  private usedSlots = 0
  private readonly maxBlocks: number
  /** Number of blocks in the queue. */
  blockCount = 0

  constructor(capacity: number) {
    this.maxBlocks = capacity
  }

  /** Appends a block. Returns false if the queue is full. */
  push(piece: number, begin: number, length: number): boolean {
    if (this.usedSlots === this.maxBlocks) return false
    if (this.usedSlots * INTEGERS_PER_ENTRY === this.ringBuffer.length) this.growRingBuffer()
    this.writeSlot(
      (this.headSlot + this.usedSlots) % (this.ringBuffer.length / INTEGERS_PER_ENTRY),
      piece,
      begin,
      length,
    )
    this.usedSlots++
    this.blockCount++
    return true
  }

  private writeSlot(slot: number, piece: number, begin: number, length: number): void {
    const at = slot * INTEGERS_PER_ENTRY
    this.ringBuffer[at] = piece
    this.ringBuffer[at + 1] = begin
    this.ringBuffer[at + 2] = length
  }

  private growRingBuffer(): void {
    const slots = this.ringBuffer.length / INTEGERS_PER_ENTRY
    const larger = new Uint32Array(Math.min(slots * 2, this.maxBlocks) * INTEGERS_PER_ENTRY)
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
      larger.set(this.ringBuffer.subarray(at, at + INTEGERS_PER_ENTRY), i * INTEGERS_PER_ENTRY)
    }
    this.ringBuffer = larger
    this.headSlot = 0
  }

  /** Piece index of the first block. Valid only while `blockCount` is above 0. */
  get headPiece(): number {
    return this.ringBuffer[this.headSlot * INTEGERS_PER_ENTRY]!
  }

  get headBegin(): number {
    return this.ringBuffer[this.headSlot * INTEGERS_PER_ENTRY + 1]!
  }

  get headLength(): number {
    return this.ringBuffer[this.headSlot * INTEGERS_PER_ENTRY + 2]!
  }

  /** Removes the first block. */
  shift(): void {
    this.blockCount--
    this.advanceHead()
    while (this.usedSlots > 0 && this.headLength === 0) this.advanceHead()
  }

  private advanceHead(): void {
    this.headSlot = (this.headSlot + 1) % (this.ringBuffer.length / INTEGERS_PER_ENTRY)
    this.usedSlots--
  }

  /** Removes a block from any position. Returns false if it is not queued. */
  remove(piece: number, begin: number, length: number): boolean {
    const slots = this.ringBuffer.length / INTEGERS_PER_ENTRY
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
      if (
        this.ringBuffer[at] !== piece ||
        this.ringBuffer[at + 1] !== begin ||
        this.ringBuffer[at + 2] !== length
      )
        continue
      if (i === 0) this.shift()
      else {
        // A length of 0 marks the slot as removed, so that readers of the queue skip it.
        this.ringBuffer[at + 2] = 0
        this.blockCount--
      }
      return true
    }
    return false
  }

  clear(): void {
    this.headSlot = 0
    this.usedSlots = 0
    this.blockCount = 0
  }

  /** Calls `visit` for each block in order, until it returns false. */
  visitWhile(visit: (piece: number, begin: number, length: number) => boolean): void {
    const slots = this.ringBuffer.length / INTEGERS_PER_ENTRY
    for (let i = 0; i < this.usedSlots; i++) {
      const at = ((this.headSlot + i) % slots) * INTEGERS_PER_ENTRY
      if (
        this.ringBuffer[at + 2] !== 0 &&
        !visit(this.ringBuffer[at]!, this.ringBuffer[at + 1]!, this.ringBuffer[at + 2]!)
      )
        return
    }
  }
}
