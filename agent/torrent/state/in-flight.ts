// The set of pieces being downloaded or verified. Its size is limited by the number of disk buffers, which
// bounds the memory use of a download.

import type { PeerNumber } from './events.ts'
import { BLOCK_BYTES, PartialPiece } from './partial-piece.ts'

/** Maximum number of partial pieces regardless of buffers, to bound the cost of scanning them. */
const MAX_IN_FLIGHT = 1024

export class InFlight {
  /** Number of buffers available from the disk layer. */
  private bufferCapacity = 0
  /**
   * Per piece: 1 + its index in `slots`, or 0 if not in flight. Allocated lazily, since most torrents only
   * seed.
   */
  private slotOf: Uint16Array | null = null
  private slots: PartialPiece[] = []
  private freeSlots: number[] = []
  private readonly piecesCount: number
  /** Blocks per piece. The last piece may have fewer. */
  readonly blocksPerPiece: number
  /** Partial pieces that have unrequested blocks. */
  readonly piecesWithFreeBlocks: PartialPiece[] = []
  /** Number of pieces being downloaded or verified. */
  count = 0

  constructor(piecesCount: number, pieceLengthBytes: number) {
    this.piecesCount = piecesCount
    this.blocksPerPiece = Math.ceil(pieceLengthBytes / BLOCK_BYTES)
  }

  /** Sets the number of buffers. Pieces already in flight beyond that number are still finished. */
  setCapacity(buffers: number): void {
    this.bufferCapacity = Math.min(buffers, MAX_IN_FLIGHT)
  }

  /** Total capacity of the buffers, in blocks. */
  get capacityBlocks(): number {
    return this.bufferCapacity * this.blocksPerPiece
  }

  get isFull(): boolean {
    return this.count >= this.bufferCapacity
  }

  get(piece: number): PartialPiece | null {
    const slot = this.slotOf?.[piece] ?? 0
    return slot === 0 ? null : this.slots[slot - 1]!
  }

  beginPiece(piece: number, lengthBytes: number, nowMs: number): PartialPiece {
    const slot = this.freeSlots.pop() ?? this.slots.push(new PartialPiece(this.blocksPerPiece)) - 1
    const partial = this.slots[slot]!
    this.slotOf ??= new Uint16Array(this.piecesCount)
    this.slotOf[piece] = slot + 1
    this.count++
    partial.begin(piece, lengthBytes, nowMs)
    this.updateOpen(partial)
    return partial
  }

  endPiece(partial: PartialPiece): void {
    this.removeFromPiecesWithFreeBlocks(partial)
    this.freeSlots.push(this.slotOf![partial.piece]! - 1)
    this.slotOf![partial.piece] = 0
    this.count--
    partial.piece = -1
  }

  /** Frees the lookup table and the reusable `PartialPiece` objects if no piece is in flight. */
  releaseIfIdle(): void {
    if (this.count > 0) return
    this.slotOf = null
    this.slots = []
    this.freeSlots = []
  }

  /** Updates the piece's membership in `piecesWithFreeBlocks` after its free blocks have changed. */
  updateOpen(partial: PartialPiece): void {
    if (partial.freeCount === 0) this.removeFromPiecesWithFreeBlocks(partial)
    else if (partial.openIndex < 0) partial.openIndex = this.piecesWithFreeBlocks.push(partial) - 1
  }

  /** Discards the blocks that the peer contributed to incomplete pieces. */
  discardBlocksFrom(peer: PeerNumber): void {
    for (const partial of this)
      if (partial.receivedCount < partial.blockCount) {
        partial.discardBlocksFrom(peer)
        this.updateOpen(partial)
      }
  }

  private removeFromPiecesWithFreeBlocks(partial: PartialPiece): void {
    if (partial.openIndex < 0) return
    // Preserve the order, so that older pieces are finished first.
    this.piecesWithFreeBlocks.splice(partial.openIndex, 1)
    for (let i = partial.openIndex; i < this.piecesWithFreeBlocks.length; i++)
      this.piecesWithFreeBlocks[i]!.openIndex = i
    partial.openIndex = -1
  }

  /** Yields all pieces in flight, including those being verified. */
  *[Symbol.iterator](): Iterator<PartialPiece> {
    for (const partial of this.slots) if (partial.piece >= 0) yield partial
  }
}
