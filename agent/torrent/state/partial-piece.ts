// Block state of a partial piece: which peers each block was requested from, and which peer sent it. There is
// one object per piece buffer, reused for the next piece to avoid allocations.

import { type Contents, pieceBytes, unpaddedPieceBytes } from '@skep/wire/bittorrent/contents.ts'
import type { PeerNumber } from './events.ts'

/** Request size. Most clients reject larger requests. */
export const BLOCK_BYTES = 16 * 1024
/** The value recorded as the sender of a block restored from resume data. */
const SENDER_ID_OF_RESUMED_BLOCK = 0xffff_ffff

export class PartialPiece {
  piece = -1
  /** The length without the final padding (BEP 47). Blocks of only padding are not requested. */
  lengthBytes = 0
  paddedBytes = 0
  blockCount = 0
  /** Number of blocks received. */
  receivedBlockCount = 0
  /** Stack of the indexes of unrequested blocks. The first `unrequestedCount` entries are valid. */
  private unrequestedBlocks: Uint32Array
  unrequestedCount = 0
  /** For each block, the peer that it was first requested from, or 0 if there is none. */
  readonly requestedPeerByBlock: Uint32Array
  /** For each block, the peer that it was also requested from, or 0 if there is none. */
  readonly duplicatePeerByBlock: Uint32Array
  /** Per block: the peer that sent it, or 0 if it is missing. */
  senderByBlock: Uint32Array
  /** The first peer that a block of this piece was requested from. */
  firstRequestedPeer: PeerNumber = 0
  /** If not 0, the only peer that blocks may be requested from. */
  reservedForPeer: PeerNumber = 0
  /** When the last block of this piece arrived, or when its download started if none has. */
  lastProgressAtMs = 0
  /** Index in the torrent's list of pieces with free blocks, or -1 if this piece has none. */
  indexInRequestableList = -1

  constructor(blocks: number) {
    this.unrequestedBlocks = new Uint32Array(blocks)
    this.requestedPeerByBlock = new Uint32Array(blocks)
    this.duplicatePeerByBlock = new Uint32Array(blocks)
    this.senderByBlock = new Uint32Array(blocks)
  }

  resetForPiece(contents: Contents, piece: number, nowMs: number): void {
    this.piece = piece
    this.lengthBytes = unpaddedPieceBytes(contents, piece)
    this.paddedBytes = pieceBytes(contents, piece)
    this.blockCount = Math.ceil(this.lengthBytes / BLOCK_BYTES)
    this.receivedBlockCount = 0
    this.firstRequestedPeer = 0
    this.reservedForPeer = 0
    this.lastProgressAtMs = nowMs
    this.requestedPeerByBlock.fill(0)
    this.duplicatePeerByBlock.fill(0)
    this.senderByBlock.fill(0)
    this.unrequestedCount = this.blockCount
    // Fill the stack in reverse, so that the first block is taken first.
    for (let i = 0; i < this.blockCount; i++) this.unrequestedBlocks[i] = this.blockCount - 1 - i
  }

  /** Marks the blocks found in resume data as received. */
  markResumedBlocksReceived(has: (block: number) => boolean): void {
    this.unrequestedCount = 0
    for (let block = this.blockCount - 1; block >= 0; block--)
      if (has(block)) {
        this.senderByBlock[block] = SENDER_ID_OF_RESUMED_BLOCK
        this.receivedBlockCount++
      } else this.unrequestedBlocks[this.unrequestedCount++] = block
  }

  blockLengthOf(block: number, withPadding = false): number {
    return Math.min(BLOCK_BYTES, (withPadding ? this.paddedBytes : this.lengthBytes) - block * BLOCK_BYTES)
  }

  /** True if the block has both data and padding. Clients disagree on the length of a request for it. */
  endsInPadding(block: number): boolean {
    return this.blockLengthOf(block, true) > this.blockLengthOf(block)
  }

  /** Sorts the unrequested blocks, so that they are requested in ascending order. */
  sortUnrequestedBlocks(): void {
    this.unrequestedBlocks.subarray(0, this.unrequestedCount).sort().reverse()
  }

  /** Assigns the next free block to the peer and returns it. */
  assignNextBlockToPeer(peer: PeerNumber): number {
    const block = this.unrequestedBlocks[--this.unrequestedCount]!
    this.requestedPeerByBlock[block] = peer
    return block
  }

  /**
   * Returns 1 if the peer has the primary request for the block, 2 if it has the duplicate request, and 0 if
   * it has neither or the block has arrived.
   */
  receiveModeFor(peer: PeerNumber, begin: number, length: number): 0 | 1 | 2 {
    const block = begin / BLOCK_BYTES
    if (block >= this.blockCount || this.senderByBlock[block] !== 0) return 0
    if (length !== this.blockLengthOf(block, true) && length !== this.blockLengthOf(block)) return 0
    return this.requestedPeerByBlock[block] === peer ? 1 : this.duplicatePeerByBlock[block] === peer ? 2 : 0
  }

  /** Records a received block. Returns the other peer that it was requested from, or 0. */
  recordBlockGetOtherPeer(peer: PeerNumber, block: number, nowMs: number): PeerNumber {
    const other =
      this.requestedPeerByBlock[block] === peer
        ? this.duplicatePeerByBlock[block]!
        : this.requestedPeerByBlock[block]!
    this.requestedPeerByBlock[block] = 0
    this.duplicatePeerByBlock[block] = 0
    this.senderByBlock[block] = peer
    this.receivedBlockCount++
    this.lastProgressAtMs = nowMs
    return other
  }

  /** Drops the peer's request for the block. Returns true if the block is now free. */
  releaseRequest(peer: PeerNumber, block: number): boolean {
    if (this.duplicatePeerByBlock[block] === peer) this.duplicatePeerByBlock[block] = 0
    else if (this.requestedPeerByBlock[block] === peer) {
      // Clear the first request. A second peer's request for the block stays marked as a duplicate, because
      // its data may already be going to a staging buffer.
      this.requestedPeerByBlock[block] = 0
    } else return false
    if (
      this.requestedPeerByBlock[block] !== 0 ||
      this.duplicatePeerByBlock[block] !== 0 ||
      this.senderByBlock[block] !== 0
    )
      return false
    this.unrequestedBlocks[this.unrequestedCount++] = block
    return true
  }

  /** True if the peer has an outstanding request for the block. */
  isRequestedFrom(peer: PeerNumber, block: number): boolean {
    return this.requestedPeerByBlock[block] === peer || this.duplicatePeerByBlock[block] === peer
  }

  /** Marks the blocks that the peer sent as missing. Must not be called while the piece is being verified. */
  discardBlocksFrom(peer: PeerNumber): void {
    for (let block = 0; block < this.blockCount; block++)
      if (this.senderByBlock[block] === peer) {
        this.senderByBlock[block] = 0
        this.receivedBlockCount--
        this.unrequestedBlocks[this.unrequestedCount++] = block
      }
  }

  recordDuplicateRequest(block: number, peer: PeerNumber): void {
    this.duplicatePeerByBlock[block] = peer
  }
}
