// Receives one block by copying it from the socket buffer directly into the torrent's piece memory.
// Permission to write is rechecked for each chunk, because another peer may have completed the block
// meanwhile. Unrequested blocks are discarded.

import type { PeerNumber } from '../torrent/state/events.ts'

/** The piece memory that a torrent provides for incoming blocks. */
export type BlockSink = {
  /** The buffer that the offsets from `slabOffsetOf` refer to. */
  readonly bufferSlab: Buffer
  /**
   * Returns how to receive a block. 0: discard it, since it was not requested from this peer. 1: write it in
   * place. 2: buffer it first, since another peer may be writing the same block.
   */
  receiveModeFor(peer: PeerNumber, piece: number, begin: number, length: number): 0 | 1 | 2
  /** Returns the offset in `bufferSlab` for byte `begin` of the piece, or -1 if no piece buffer is free. */
  slabOffsetOf(piece: number, begin: number): number
  onBlockReceived(piece: number, begin: number): void
  onBlockAbandoned(piece: number, begin: number): void
}

export class IncomingBlock {
  piece = 0
  begin = 0
  length = 0
  private receivedBytes = 0
  /** How the current block is received. 0: discard it. 1: write it in place. 2: use the staging buffer. */
  private receiveMode: 0 | 1 | 2 = 0
  private stagingBuffer: Buffer | null = null
  private readonly peer: PeerNumber
  private readonly sink: BlockSink

  constructor(peer: PeerNumber, sink: BlockSink) {
    this.peer = peer
    this.sink = sink
  }

  start(piece: number, begin: number, length: number): void {
    this.piece = piece
    this.begin = begin
    this.length = length
    this.receivedBytes = 0
    this.receiveMode = this.currentReceiveMode()
  }

  private currentReceiveMode(): 0 | 1 | 2 {
    return this.sink.receiveModeFor(this.peer, this.piece, this.begin, this.length)
  }

  /**
   * Stores a received chunk of the current block. Returns false if no piece buffer is available, in which
   * case the caller must pass the same bytes again.
   */
  storeChunk(bytes: Buffer, from: number, to: number): boolean {
    if (this.receivedBytes > 0 && this.receiveMode !== 0 && this.currentReceiveMode() !== this.receiveMode)
      this.receiveMode = 0
    if (this.receiveMode === 1) {
      const at = this.sink.slabOffsetOf(this.piece, this.begin + this.receivedBytes)
      if (at < 0) return false
      bytes.copy(this.sink.bufferSlab, at, from, to)
    } else if (this.receiveMode === 2) {
      if (this.stagingBuffer === null || this.stagingBuffer.length < this.length)
        this.stagingBuffer = Buffer.allocUnsafeSlow(this.length)
      bytes.copy(this.stagingBuffer, this.receivedBytes, from, to)
    }
    this.receivedBytes += to - from
    return true
  }

  /** Finishes the block. Returns true if it was stored in piece memory. */
  finish(): boolean {
    const mode = this.receiveMode
    this.receiveMode = 0
    if (mode === 0) return false
    if (mode === 2) {
      if (this.currentReceiveMode() !== 2) return false
      const at = this.sink.slabOffsetOf(this.piece, this.begin)
      if (at < 0) return false
      this.stagingBuffer!.copy(this.sink.bufferSlab, at, 0, this.length)
    }
    this.sink.onBlockReceived(this.piece, this.begin)
    return true
  }

  /** Releases a partly written block when the connection closes. */
  abandon(): void {
    if (this.receiveMode === 1 && this.receivedBytes > 0) this.sink.onBlockAbandoned(this.piece, this.begin)
    this.receiveMode = 0
  }
}
