// The upload queue of one peer. Blocks are borrowed from the disk cache and written without copying, each
// after its message header. The batch size adapts to the peer's speed, so a slow peer pins little memory.

import { BLOCK_HEAD_BYTES, encodeBlockHead } from '@skep/wire/bittorrent/peer-wire.ts'
import type { PeerTransport } from '../network/transport/transport.ts'
import { BlockQueue } from './block-queue.ts'
import type { RateLimiter } from './rate-limit.ts'

/** The torrent's source of blocks to upload. */
export type BlockSource = {
  /**
   * Borrows a block from the cache. Returns null if it is not in memory. In that case load it and wait
   * for the connection's `onPieceLoaded`.
   */
  borrowCachedBlock(piece: number, begin: number, length: number): Uint8Array | null
  loadBlockIntoCache(piece: number, begin: number, length: number): void
  returnBorrowedBlock(bytes: Uint8Array): void
}

/** Maximum number of queued requests per peer (`reqq`, BEP 10). */
export const MAX_QUEUED_REQUESTS = 1000
/** Minimum size of an upload batch, the blocks sent in one write. Batches grow for fast peers. */
const MIN_BATCH_BYTES = 32 * 1024
const MAX_BATCH_BYTES = 512 * 1024
const MAX_BATCH_BLOCKS = 64
/** The batch size doubles if the OS accepted the last batch within this time. */
const GROW_BATCH_BELOW_MS = 20
const SHRINK_BATCH_ABOVE_MS = 200
/** How many bytes of one peer's queued requests are read from disk in advance. */
const READ_AHEAD_BYTES = 1024 * 1024

export class UploadQueue {
  private readonly requestQueue = new BlockQueue(MAX_QUEUED_REQUESTS)
  private readonly transport: PeerTransport
  private readonly blockSource: BlockSource
  private readonly limiter: RateLimiter
  private readonly onBlocksUploaded: (blocks: number, bytes: number) => void
  private readonly borrowedBlocks: Uint8Array[] = []
  private borrowedBytes = 0
  private pieceMessageHeaders: Buffer | null = null
  private targetBatchBytes = MIN_BATCH_BYTES
  private batchSentAtMs = 0
  /** The piece being read from disk, or -1 if none. */
  pieceAwaitedFromDisk = -1

  constructor(
    transport: PeerTransport,
    source: BlockSource,
    limiter: RateLimiter,
    onServed: (blocks: number, bytes: number) => void,
  ) {
    this.transport = transport
    this.blockSource = source
    this.limiter = limiter
    this.onBlocksUploaded = onServed
  }

  get queuedRequestCount(): number {
    return this.requestQueue.blockCount
  }

  /** Queues a request. Returns false if the queue is full. */
  add(piece: number, begin: number, length: number): boolean {
    return this.requestQueue.push(piece, begin, length)
  }

  /** Cancels a request. Returns false if it is no longer queued. */
  cancel(piece: number, begin: number, length: number): boolean {
    return this.requestQueue.remove(piece, begin, length)
  }

  queuedRequestsOf(piece: number): readonly { readonly begin: number; readonly length: number }[] {
    const found: { begin: number; length: number }[] = []
    this.requestQueue.visitWhile(
      (queuedPiece, begin, length) => queuedPiece !== piece || found.push({ begin, length }) > 0,
    )
    return found
  }

  /** Empties the queue, calling `visit` for every request. */
  clear(visit: (piece: number, begin: number, length: number) => void): void {
    this.requestQueue.visitWhile((piece, begin, length) => {
      visit(piece, begin, length)
      return true
    })
    this.requestQueue.clear()
  }

  /**
   * Uploads the next batch of blocks, unless the previous batch is still being written. Returns the
   * milliseconds to wait for the rate limit, or 0 if the limit is not blocking.
   */
  sendNextBatch(nowMs: number): number {
    if (
      this.requestQueue.blockCount === 0 ||
      this.borrowedBlocks.length > 0 ||
      this.pieceAwaitedFromDisk >= 0
    )
      return 0
    const wait = this.limiter.msUntilAllowed(nowMs)
    if (wait > 0) return wait
    const maxBytes = this.limiter.hasLimit ? 1 : this.targetBatchBytes
    while (
      this.requestQueue.blockCount > 0 &&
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
    const { headPiece, headBegin, headLength } = this.requestQueue
    const bytes = this.blockSource.borrowCachedBlock(headPiece, headBegin, headLength)
    if (bytes === null) return false
    this.pieceMessageHeaders ??= Buffer.allocUnsafeSlow(MAX_BATCH_BLOCKS * BLOCK_HEAD_BYTES)
    encodeBlockHead(
      this.pieceMessageHeaders,
      this.borrowedBlocks.length * BLOCK_HEAD_BYTES,
      headPiece,
      headBegin,
      headLength,
    )
    this.borrowedBlocks.push(bytes)
    this.borrowedBytes += headLength
    this.requestQueue.shift()
    return true
  }

  private writeBatch(): void {
    const [headers, last] = [this.pieceMessageHeaders!, this.borrowedBlocks.length - 1]
    this.transport.cork()
    for (let i = 0; i <= last; i++) {
      this.transport.write(headers.subarray(i * BLOCK_HEAD_BYTES, (i + 1) * BLOCK_HEAD_BYTES))
      this.transport.write(this.borrowedBlocks[i]!, i === last ? this.onBatchWritten : undefined)
    }
    this.transport.uncork()
  }

  private readonly onBatchWritten = (): void => {
    const [blocks, bytes] = [this.borrowedBlocks.length, this.borrowedBytes]
    for (const block of this.borrowedBlocks) this.blockSource.returnBorrowedBlock(block)
    this.borrowedBlocks.length = 0
    this.borrowedBytes = 0
    const elapsedMs = performance.now() - this.batchSentAtMs
    if (elapsedMs < GROW_BATCH_BELOW_MS)
      this.targetBatchBytes = Math.min(MAX_BATCH_BYTES, this.targetBatchBytes * 2)
    else if (elapsedMs > SHRINK_BATCH_ABOVE_MS)
      this.targetBatchBytes = Math.max(MIN_BATCH_BYTES, this.targetBatchBytes / 2)
    this.onBlocksUploaded(blocks, bytes)
  }

  private readAhead(): void {
    this.pieceAwaitedFromDisk = this.requestQueue.headPiece
    let ahead = 0
    this.requestQueue.visitWhile((piece, begin, length) => {
      this.blockSource.loadBlockIntoCache(piece, begin, length)
      ahead += length
      return ahead < READ_AHEAD_BYTES
    })
  }
}
