// The upload queue of one peer. Blocks are borrowed from the disk cache and written without copying, each
// after its message header. The batch size adapts to the peer's speed, so a slow peer pins little memory.

import { BLOCK_HEAD_BYTES, encodeBlockHead } from '@skep/wire/bittorrent/peer-wire.ts'
import { BlockQueue } from './block-queue.ts'
import type { RateLimiter } from './rate-limit.ts'
import type { PeerTransport } from './transport/transport.ts'

/** The torrent's source of blocks to upload. */
export type BlockSource = {
  /**
   * Borrows a block from the cache. Returns null if it is not in memory. In that case call `load` and wait
   * for the connection's `onPieceLoaded`.
   */
  lend(piece: number, begin: number, length: number): Uint8Array | null
  load(piece: number, begin: number, length: number): void
  release(bytes: Uint8Array): void
}

/** Maximum number of queued requests per peer (`reqq`, BEP 10). */
export const MAX_QUEUED_REQUESTS = 1000
/** Bounds of the bytes uploaded in one write. Fast peers get large batches and slow peers small ones. */
const MIN_BATCH_BYTES = 32 * 1024
const MAX_BATCH_BYTES = 512 * 1024
const MAX_BATCH_BLOCKS = 64
/** The batch size doubles if the OS accepted the last batch within this time. */
const FAST_WRITE_MS = 20
const SLOW_WRITE_MS = 200
/** How many bytes of one peer's queued requests are read from disk in advance. */
const READ_AHEAD_BYTES = 1024 * 1024

export class UploadQueue {
  private readonly queue = new BlockQueue(MAX_QUEUED_REQUESTS)
  private readonly transport: PeerTransport
  private readonly source: BlockSource
  private readonly limiter: RateLimiter
  private readonly onServed: (blocks: number, bytes: number) => void
  private readonly borrowedBlocks: Uint8Array[] = []
  private borrowedBytes = 0
  private headers: Buffer | null = null
  private batchBytes = MIN_BATCH_BYTES
  private batchSentAtMs = 0
  /** The piece being read from disk, or -1 if none. */
  loadingPiece = -1

  constructor(
    transport: PeerTransport,
    source: BlockSource,
    limiter: RateLimiter,
    onServed: (blocks: number, bytes: number) => void,
  ) {
    this.transport = transport
    this.source = source
    this.limiter = limiter
    this.onServed = onServed
  }

  get queuedCount(): number {
    return this.queue.count
  }

  /** Queues a request. Returns false if the queue is full. */
  add(piece: number, begin: number, length: number): boolean {
    return this.queue.push(piece, begin, length)
  }

  /** Cancels a request. Returns false if it is no longer queued. */
  cancel(piece: number, begin: number, length: number): boolean {
    return this.queue.remove(piece, begin, length)
  }

  queuedRequestsOf(piece: number): readonly { readonly begin: number; readonly length: number }[] {
    const found: { begin: number; length: number }[] = []
    this.queue.visitWhile(
      (queuedPiece, begin, length) => queuedPiece !== piece || found.push({ begin, length }) > 0,
    )
    return found
  }

  /** Empties the queue, calling `visit` for every request. */
  clear(visit: (piece: number, begin: number, length: number) => void): void {
    this.queue.visitWhile((piece, begin, length) => {
      visit(piece, begin, length)
      return true
    })
    this.queue.clear()
  }

  /**
   * Sends the next batch once the previous one has been written. Returns the rate limit's wait in
   * milliseconds, or 0 if it does not apply.
   */
  sendNextBatch(nowMs: number): number {
    if (this.queue.count === 0 || this.borrowedBlocks.length > 0 || this.loadingPiece >= 0) return 0
    const wait = this.limiter.waitMs(nowMs)
    if (wait > 0) return wait
    const maxBytes = this.limiter.isLimited ? 1 : this.batchBytes
    while (
      this.queue.count > 0 &&
      this.borrowedBytes < maxBytes &&
      this.borrowedBlocks.length < MAX_BATCH_BLOCKS
    )
      if (!this.addNextBlockToBatch()) break
    if (this.borrowedBlocks.length === 0) this.readAhead()
    else {
      this.batchSentAtMs = nowMs
      this.limiter.spend(this.borrowedBytes)
      this.writeBatch()
    }
    return 0
  }

  private addNextBlockToBatch(): boolean {
    const { piece, begin, length } = this.queue
    const bytes = this.source.lend(piece, begin, length)
    if (bytes === null) return false
    this.headers ??= Buffer.allocUnsafeSlow(MAX_BATCH_BLOCKS * BLOCK_HEAD_BYTES)
    encodeBlockHead(this.headers, this.borrowedBlocks.length * BLOCK_HEAD_BYTES, piece, begin, length)
    this.borrowedBlocks.push(bytes)
    this.borrowedBytes += length
    this.queue.shift()
    return true
  }

  private writeBatch(): void {
    const [headers, last] = [this.headers!, this.borrowedBlocks.length - 1]
    this.transport.cork()
    for (let i = 0; i <= last; i++) {
      this.transport.write(headers.subarray(i * BLOCK_HEAD_BYTES, (i + 1) * BLOCK_HEAD_BYTES))
      this.transport.write(this.borrowedBlocks[i]!, i === last ? this.onWritten : undefined)
    }
    this.transport.send()
  }

  private readonly onWritten = (): void => {
    const [blocks, bytes] = [this.borrowedBlocks.length, this.borrowedBytes]
    for (const block of this.borrowedBlocks) this.source.release(block)
    this.borrowedBlocks.length = 0
    this.borrowedBytes = 0
    const elapsedMs = performance.now() - this.batchSentAtMs
    if (elapsedMs < FAST_WRITE_MS) this.batchBytes = Math.min(MAX_BATCH_BYTES, this.batchBytes * 2)
    else if (elapsedMs > SLOW_WRITE_MS) this.batchBytes = Math.max(MIN_BATCH_BYTES, this.batchBytes / 2)
    this.onServed(blocks, bytes)
  }

  private readAhead(): void {
    this.loadingPiece = this.queue.piece
    let ahead = 0
    this.queue.visitWhile((piece, begin, length) => {
      this.source.load(piece, begin, length)
      ahead += length
      return ahead < READ_AHEAD_BYTES
    })
  }
}
