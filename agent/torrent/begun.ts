// The blocks of a piece that was begun: which were asked of whom, and who sent what. One object stands for
// one buffer of the disk and is used again for the next piece, so that nothing is allocated on the way.
// Refuses: to know what a peer is beyond its number.

import type { PeerNumber } from './events.ts'

/** What peers ask for at once: more is refused by most clients. */
export const BLOCK_BYTES = 16 * 1024
/** Of `from`: the block came out of the resume data. */
const FROM_DISK = 0xffff_ffff

export class Begun {
  piece = -1
  lengthBytes = 0
  blocks = 0
  /** Blocks that are here. */
  got = 0
  /** Blocks that nobody is asked for: the last `freeCount` are taken from the end. */
  private free: Uint32Array
  freeCount = 0
  /** Peer that was asked, and the one that races with it; 0: nobody. */
  private asked: Uint32Array
  private also: Uint32Array
  /** Peer that sent the block; 0: it is missing. */
  from: Uint32Array
  /** The peer that was asked first. */
  by: PeerNumber = 0
  /** Only this peer may be asked; 0: anyone. */
  only: PeerNumber = 0
  /** When the last block came, or when it was begun. */
  movedMs = 0
  /** Place in the torrent's list of pieces with free blocks; -1: it has none. */
  place = -1

  constructor(blocks: number) {
    this.free = new Uint32Array(blocks)
    this.asked = new Uint32Array(blocks)
    this.also = new Uint32Array(blocks)
    this.from = new Uint32Array(blocks)
  }

  begin(piece: number, lengthBytes: number, nowMs: number): void {
    this.piece = piece
    this.lengthBytes = lengthBytes
    this.blocks = Math.ceil(lengthBytes / BLOCK_BYTES)
    this.got = 0
    this.by = 0
    this.only = 0
    this.movedMs = nowMs
    this.asked.fill(0)
    this.also.fill(0)
    this.from.fill(0)
    this.freeCount = this.blocks
    // From the end: the first block is taken first.
    for (let i = 0; i < this.blocks; i++) this.free[i] = this.blocks - 1 - i
  }

  /** Of the resume data: those blocks are here. */
  restore(has: (block: number) => boolean): void {
    this.freeCount = 0
    for (let block = this.blocks - 1; block >= 0; block--)
      if (has(block)) {
        this.from[block] = FROM_DISK
        this.got++
      } else this.free[this.freeCount++] = block
  }

  lengthOf(block: number): number {
    return Math.min(BLOCK_BYTES, this.lengthBytes - block * BLOCK_BYTES)
  }

  /** Makes `take` return the free blocks in ascending order, also those that were given back. */
  sortFree(): void {
    this.free.subarray(0, this.freeCount).sort().reverse()
  }

  /** The next free block, from now on asked of that peer. */
  take(peer: PeerNumber): number {
    const block = this.free[--this.freeCount]!
    this.asked[block] = peer
    return block
  }

  /** 0: not asked of that peer, or here already; 1: it was asked first; 2: it races with that one. */
  expects(peer: PeerNumber, begin: number, length: number): 0 | 1 | 2 {
    const block = begin / BLOCK_BYTES
    if (block >= this.blocks || this.from[block] !== 0 || length !== this.lengthOf(block)) return 0
    return this.asked[block] === peer ? 1 : this.also[block] === peer ? 2 : 0
  }

  /** The block came from that peer; the peer that was asked for it, too, or 0. */
  receive(peer: PeerNumber, block: number, nowMs: number): PeerNumber {
    const other = this.asked[block] === peer ? this.also[block]! : this.asked[block]!
    this.asked[block] = 0
    this.also[block] = 0
    this.from[block] = peer
    this.got++
    this.movedMs = nowMs
    return other
  }

  /** That peer will not send the block. Whether nobody is asked for it any more. */
  giveBack(peer: PeerNumber, block: number): boolean {
    if (this.also[block] === peer) this.also[block] = 0
    else if (this.asked[block] === peer) {
      // Whoever races reads aside, and goes on doing so.
      this.asked[block] = 0
    } else return false
    if (this.asked[block] !== 0 || this.also[block] !== 0 || this.from[block] !== 0) return false
    this.free[this.freeCount++] = block
    return true
  }

  /** Whether that peer was asked for the block and has not sent it. */
  isAsked(peer: PeerNumber, block: number): boolean {
    return this.asked[block] === peer || this.also[block] === peer
  }

  /** What that peer has sent is missing again. Not to be called while the piece is being verified. */
  forget(peer: PeerNumber): void {
    for (let block = 0; block < this.blocks; block++)
      if (this.from[block] === peer) {
        this.from[block] = 0
        this.got--
        this.free[this.freeCount++] = block
      }
  }

  /** Who is asked for that block alone, if that is somebody else; or 0. */
  racedFor(block: number, peer: PeerNumber): PeerNumber {
    const holder = this.from[block] === 0 && this.also[block] === 0 ? this.asked[block]! : 0
    return holder === peer ? 0 : holder
  }

  race(block: number, peer: PeerNumber): void {
    this.also[block] = peer
  }
}
