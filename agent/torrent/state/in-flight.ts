// The set of pieces being downloaded or verified. Its size is limited by the number of disk buffers, which
// bounds the memory use of a download.

import { BLOCK_BYTES, PartialPiece } from './partial-piece.ts'
import type { PeerNumber } from './events.ts'

/** Maximum number of partial pieces regardless of buffers, to bound the cost of scanning them. */
const MAX_IN_FLIGHT = 1024

export class InFlight {
  /** Number of buffers available from the disk layer. */
  private capacity = 0
  /**
   * Per piece: 1 + its index in `slots`, or 0 if not in flight. Allocated lazily, since most torrents only
   * seed.
   */
  private slotOf: Uint16Array | null = null
  private slots: PartialPiece[] = []
  private idle: number[] = []
  private readonly piecesCount: number
  /** Blocks per piece. The last piece may have fewer. */
  readonly blocks: number
  /** Partial pieces that have unrequested blocks. */
  readonly open: PartialPiece[] = []
  /** Number of pieces being downloaded or verified. */
  count = 0

  constructor(piecesCount: number, pieceLengthBytes: number) {
    this.piecesCount = piecesCount
    this.blocks = Math.ceil(pieceLengthBytes / BLOCK_BYTES)
  }

  /** Sets the number of buffers. Pieces already in flight beyond that number are still finished. */
  lend(buffers: number): void {
    this.capacity = Math.min(buffers, MAX_IN_FLIGHT)
  }

  /** Total capacity of the buffers, in blocks. */
  get room(): number {
    return this.capacity * this.blocks
  }

  get full(): boolean {
    return this.count >= this.capacity
  }

  of(piece: number): PartialPiece | null {
    const slot = this.slotOf?.[piece] ?? 0
    return slot === 0 ? null : this.slots[slot - 1]!
  }

  begin(piece: number, lengthBytes: number, nowMs: number): PartialPiece {
    const slot = this.idle.pop() ?? this.slots.push(new PartialPiece(this.blocks)) - 1
    const partial = this.slots[slot]!
    this.slotOf ??= new Uint16Array(this.piecesCount)
    this.slotOf[piece] = slot + 1
    this.count++
    partial.begin(piece, lengthBytes, nowMs)
    this.list(partial)
    return partial
  }

  end(partial: PartialPiece): void {
    this.unlist(partial)
    this.idle.push(this.slotOf![partial.piece]! - 1)
    this.slotOf![partial.piece] = 0
    this.count--
    partial.piece = -1
  }

  /** Frees the tables if no piece is in flight. */
  rest(): void {
    if (this.count > 0) return
    this.slotOf = null
    this.slots = []
    this.idle = []
  }

  /** Updates the piece's membership in `open` after its free blocks have changed. */
  list(partial: PartialPiece): void {
    if (partial.freeCount === 0) this.unlist(partial)
    else if (partial.place < 0) partial.place = this.open.push(partial) - 1
  }

  /** Discards the blocks that the peer contributed to incomplete pieces. */
  forget(peer: PeerNumber): void {
    for (const partial of this)
      if (partial.got < partial.blocks) {
        partial.forget(peer)
        this.list(partial)
      }
  }

  private unlist(partial: PartialPiece): void {
    if (partial.place < 0) return
    // Preserve the order, so that older pieces are finished first.
    this.open.splice(partial.place, 1)
    for (let i = partial.place; i < this.open.length; i++) this.open[i]!.place = i
    partial.place = -1
  }

  /** Yields all pieces in flight, including those being verified. */
  *[Symbol.iterator](): Iterator<PartialPiece> {
    for (const partial of this.slots) if (partial.piece >= 0) yield partial
  }
}
