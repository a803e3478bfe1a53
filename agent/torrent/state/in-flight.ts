// The set of pieces being downloaded or verified. Its size is limited by the number of disk buffers, which
// bounds the memory use of a download.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { PeerNumber } from './events.ts'
import { BLOCK_BYTES, PartialPiece } from './partial-piece.ts'

/** Maximum number of partial pieces regardless of buffers, to bound the cost of scanning them. */
const MAX_PIECES_IN_FLIGHT = 1024

export class InFlightPieces {
  /** Number of buffers available from the disk layer. */
  private maxPiecesInFlight = 0
  /**
   * For each piece, 1 + the index of its `PartialPiece` in the pool, or 0 if it is not being downloaded.
   * Allocated lazily, since most torrents only seed.
   */
  private poolSlotByPiece: Uint16Array | null = null
  private partialPiecePool: PartialPiece[] = []
  private freePoolSlots: number[] = []
  private readonly contents: Contents
  /** Blocks per piece. The last piece may have fewer. */
  readonly blocksPerPiece: number
  /** Partial pieces that have unrequested blocks. */
  readonly piecesWithUnrequestedBlocks: PartialPiece[] = []
  /** Number of pieces being downloaded or verified. */
  count = 0

  constructor(contents: Contents) {
    this.contents = contents
    this.blocksPerPiece = Math.ceil(contents.pieceLengthBytes / BLOCK_BYTES)
  }

  /** Sets the number of buffers. Pieces already in flight beyond that number are still finished. */
  setMaxPiecesInFlight(buffers: number): void {
    this.maxPiecesInFlight = Math.min(buffers, MAX_PIECES_IN_FLIGHT)
  }

  /** Total capacity of the buffers, in blocks. */
  get capacityBlocks(): number {
    return this.maxPiecesInFlight * this.blocksPerPiece
  }

  get isFull(): boolean {
    return this.count >= this.maxPiecesInFlight
  }

  get(piece: number): PartialPiece | null {
    const slot = this.poolSlotByPiece?.[piece] ?? 0
    return slot === 0 ? null : this.partialPiecePool[slot - 1]!
  }

  beginPiece(piece: number, nowMs: number): PartialPiece {
    const slot =
      this.freePoolSlots.pop() ?? this.partialPiecePool.push(new PartialPiece(this.blocksPerPiece)) - 1
    const partial = this.partialPiecePool[slot]!
    this.poolSlotByPiece ??= new Uint16Array(this.contents.piecesCount)
    this.poolSlotByPiece[piece] = slot + 1
    this.count++
    partial.resetForPiece(this.contents, piece, nowMs)
    this.updateRequestableList(partial)
    return partial
  }

  endPiece(partial: PartialPiece): void {
    this.removeFromRequestableList(partial)
    this.freePoolSlots.push(this.poolSlotByPiece![partial.piece]! - 1)
    this.poolSlotByPiece![partial.piece] = 0
    this.count--
    partial.piece = -1
  }

  /** Frees the lookup table and the reusable `PartialPiece` objects if no piece is in flight. */
  freeMemoryIfEmpty(): void {
    if (this.count > 0) return
    this.poolSlotByPiece = null
    this.partialPiecePool = []
    this.freePoolSlots = []
  }

  /** Updates whether the piece is listed as having unrequested blocks, after its requests have changed. */
  updateRequestableList(partial: PartialPiece): void {
    if (partial.unrequestedCount === 0) this.removeFromRequestableList(partial)
    else if (partial.indexInRequestableList < 0)
      partial.indexInRequestableList = this.piecesWithUnrequestedBlocks.push(partial) - 1
  }

  /** Discards the blocks that the peer contributed to incomplete pieces. */
  discardBlocksFrom(peer: PeerNumber): void {
    for (const partial of this)
      if (partial.receivedBlockCount < partial.blockCount) {
        partial.discardBlocksFrom(peer)
        this.updateRequestableList(partial)
      }
  }

  private removeFromRequestableList(partial: PartialPiece): void {
    if (partial.indexInRequestableList < 0) return
    // Remove the piece without reordering the list, so that older partial pieces are still finished first.
    this.piecesWithUnrequestedBlocks.splice(partial.indexInRequestableList, 1)
    for (let i = partial.indexInRequestableList; i < this.piecesWithUnrequestedBlocks.length; i++)
      this.piecesWithUnrequestedBlocks[i]!.indexInRequestableList = i
    partial.indexInRequestableList = -1
  }

  /** Yields all pieces in flight, including those being verified. */
  *[Symbol.iterator](): Iterator<PartialPiece> {
    for (const partial of this.partialPiecePool) if (partial.piece >= 0) yield partial
  }
}
