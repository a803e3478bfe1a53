// Block state of a partial piece: which peers each block was requested from, and which peer sent it. There is
// one object per piece buffer, reused for the next piece to avoid allocations.

import type { PeerNumber } from './events.ts'

/** Request size. Most clients reject larger requests. */
export const BLOCK_BYTES = 16 * 1024
/** Value in `receivedFrom` for a block restored from resume data. */
const RESTORED_FROM_DISK = 0xffff_ffff

export class PartialPiece {
  piece = -1
  lengthBytes = 0
  blockCount = 0
  /** Number of blocks received. */
  receivedCount = 0
  /** Stack of unrequested blocks. The first `freeCount` entries are valid. */
  private freeBlocks: Uint32Array
  freeCount = 0
  /** Per block: the peer it was requested from, and the peer with a duplicate request. 0 means none. */
  private requestedFrom: Uint32Array
  private duplicateFrom: Uint32Array
  /** Per block: the peer that sent it, or 0 if it is missing. */
  receivedFrom: Uint32Array
  /** The first peer that a block of this piece was requested from. */
  startedBy: PeerNumber = 0
  /** If not 0, the only peer that blocks may be requested from. */
  exclusivePeer: PeerNumber = 0
  /** Time of the last received block, or of the start. */
  lastProgressMs = 0
  /** Index in the torrent's list of pieces with free blocks, or -1 if this piece has none. */
  openIndex = -1

  constructor(blocks: number) {
    this.freeBlocks = new Uint32Array(blocks)
    this.requestedFrom = new Uint32Array(blocks)
    this.duplicateFrom = new Uint32Array(blocks)
    this.receivedFrom = new Uint32Array(blocks)
  }

  begin(piece: number, lengthBytes: number, nowMs: number): void {
    this.piece = piece
    this.lengthBytes = lengthBytes
    this.blockCount = Math.ceil(lengthBytes / BLOCK_BYTES)
    this.receivedCount = 0
    this.startedBy = 0
    this.exclusivePeer = 0
    this.lastProgressMs = nowMs
    this.requestedFrom.fill(0)
    this.duplicateFrom.fill(0)
    this.receivedFrom.fill(0)
    this.freeCount = this.blockCount
    // Fill the stack in reverse, so that the first block is taken first.
    for (let i = 0; i < this.blockCount; i++) this.freeBlocks[i] = this.blockCount - 1 - i
  }

  /** Marks the blocks found in resume data as received. */
  restore(has: (block: number) => boolean): void {
    this.freeCount = 0
    for (let block = this.blockCount - 1; block >= 0; block--)
      if (has(block)) {
        this.receivedFrom[block] = RESTORED_FROM_DISK
        this.receivedCount++
      } else this.freeBlocks[this.freeCount++] = block
  }

  blockLengthOf(block: number): number {
    return Math.min(BLOCK_BYTES, this.lengthBytes - block * BLOCK_BYTES)
  }

  /** Makes `assignNext` return the free blocks in ascending order, including those of released requests. */
  sortFree(): void {
    this.freeBlocks.subarray(0, this.freeCount).sort().reverse()
  }

  /** Assigns the next free block to the peer and returns it. */
  assignNext(peer: PeerNumber): number {
    const block = this.freeBlocks[--this.freeCount]!
    this.requestedFrom[block] = peer
    return block
  }

  /**
   * Returns 1 if the peer has the primary request for the block, 2 if it has the duplicate request, and 0 if
   * it has neither or the block has arrived.
   */
  expects(peer: PeerNumber, begin: number, length: number): 0 | 1 | 2 {
    const block = begin / BLOCK_BYTES
    if (block >= this.blockCount || this.receivedFrom[block] !== 0 || length !== this.blockLengthOf(block))
      return 0
    return this.requestedFrom[block] === peer ? 1 : this.duplicateFrom[block] === peer ? 2 : 0
  }

  /** Records a received block. Returns the other peer that it was requested from, or 0. */
  recordReceived(peer: PeerNumber, block: number, nowMs: number): PeerNumber {
    const other = this.requestedFrom[block] === peer ? this.duplicateFrom[block]! : this.requestedFrom[block]!
    this.requestedFrom[block] = 0
    this.duplicateFrom[block] = 0
    this.receivedFrom[block] = peer
    this.receivedCount++
    this.lastProgressMs = nowMs
    return other
  }

  /** Drops the peer's request for the block. Returns true if the block is now free. */
  releaseRequest(peer: PeerNumber, block: number): boolean {
    if (this.duplicateFrom[block] === peer) this.duplicateFrom[block] = 0
    else if (this.requestedFrom[block] === peer) {
      // A duplicate request is not promoted, because its data is already going to a staging buffer.
      this.requestedFrom[block] = 0
    } else return false
    if (this.requestedFrom[block] !== 0 || this.duplicateFrom[block] !== 0 || this.receivedFrom[block] !== 0)
      return false
    this.freeBlocks[this.freeCount++] = block
    return true
  }

  /** True if the peer has an outstanding request for the block. */
  isRequestedFrom(peer: PeerNumber, block: number): boolean {
    return this.requestedFrom[block] === peer || this.duplicateFrom[block] === peer
  }

  /** Marks the blocks that the peer sent as missing. Must not be called while the piece is being verified. */
  discardBlocksFrom(peer: PeerNumber): void {
    for (let block = 0; block < this.blockCount; block++)
      if (this.receivedFrom[block] === peer) {
        this.receivedFrom[block] = 0
        this.receivedCount--
        this.freeBlocks[this.freeCount++] = block
      }
  }

  /**
   * Returns the peer with the only request for the block, or 0 if there is no such peer or it is `peer`
   * itself.
   */
  soleRequestee(block: number, peer: PeerNumber): PeerNumber {
    const requestee =
      this.receivedFrom[block] === 0 && this.duplicateFrom[block] === 0 ? this.requestedFrom[block]! : 0
    return requestee === peer ? 0 : requestee
  }

  addDuplicate(block: number, peer: PeerNumber): void {
    this.duplicateFrom[block] = peer
  }
}
