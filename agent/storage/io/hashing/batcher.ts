// Batches pieces for multi-buffer SHA-1 (lib/native/multi-buffer.ts). A complete piece waits briefly for
// others of the same length. A batch is flushed when it is full, has no memory for another piece, or stops
// growing.

import {
  type HashInputChunks,
  hashMany,
  hashManyAsync,
  optimalLaneCount,
  totalBytesOf,
} from '@skep/native/multi-buffer.ts'

/** Time that a batch waits for another piece. At high download rates, the next piece arrives sooner. */
const WAIT_FOR_NEXT_PIECE_MS = 10
/**
 * Pieces are hashed in batches only while this many bytes arrive within `RATE_WINDOW_MS`. At lower
 * rates hashing is cheap, and pieces that wait for a batch would be lost in a crash.
 */
const MIN_WINDOW_BYTES_TO_BATCH = 16 * 1024 * 1024
const RATE_WINDOW_MS = 400

type Batch = {
  readonly pieces: HashInputChunks[]
  readonly digestCallbacks: ((digest: Uint8Array) => void)[]
  /** True if a piece was added since the last timer tick. */
  grewSinceLastTick: boolean
}

export class HashBatcher {
  /** Maximum size of a batch in bytes. A batch of two pieces is always allowed. */
  maxBatchBytes = Number.POSITIVE_INFINITY
  /** Pending batches by piece length. */
  private readonly pendingBatches = new Map<number, Batch>()
  private flushTimer: NodeJS.Timeout | null = null
  private isDownloadRateHigh = false
  private rateWindowStartMs = performance.now()
  private bytesInRateWindow = 0

  /** Returns the SHA-1 hash of `parts`, which must not be modified until the promise resolves. */
  sha1(parts: HashInputChunks): Promise<Uint8Array> {
    return new Promise((resolve) => {
      const lengthBytes = totalBytesOf(parts)
      const batch = this.pendingBatches.getOrInsert(lengthBytes, {
        pieces: [],
        digestCallbacks: [],
        grewSinceLastTick: false,
      })
      batch.grewSinceLastTick = this.flushTimer !== null
      batch.digestCallbacks.push(resolve)
      const fit = this.trackRateAndCheckIfHigh(lengthBytes)
        ? Math.max(2, Math.floor(this.maxBatchBytes / lengthBytes))
        : 1
      if (batch.pieces.push(parts) >= Math.min(optimalLaneCount(), fit))
        void this.hashBatch(lengthBytes, batch)
      else this.flushTimer ??= setTimeout(this.flushIdleBatches, WAIT_FOR_NEXT_PIECE_MS)
    })
  }

  private trackRateAndCheckIfHigh(moreBytes: number): boolean {
    const nowMs = performance.now()
    const windowExpired = nowMs - this.rateWindowStartMs > RATE_WINDOW_MS
    this.bytesInRateWindow += moreBytes
    if (windowExpired || this.bytesInRateWindow >= MIN_WINDOW_BYTES_TO_BATCH) {
      this.isDownloadRateHigh = !windowExpired
      this.rateWindowStartMs = nowMs
      this.bytesInRateWindow = 0
    }
    return this.isDownloadRateHigh
  }

  /** Flushes the batches that have not grown since the last tick. All batches share one timer. */
  private readonly flushIdleBatches = (): void => {
    for (const [lengthBytes, batch] of this.pendingBatches)
      if (batch.grewSinceLastTick) batch.grewSinceLastTick = false
      else void this.hashBatch(lengthBytes, batch)
    this.flushTimer =
      this.pendingBatches.size === 0 ? null : setTimeout(this.flushIdleBatches, WAIT_FOR_NEXT_PIECE_MS)
  }

  private async hashBatch(lengthBytes: number, { pieces, digestCallbacks }: Batch): Promise<void> {
    this.pendingBatches.delete(lengthBytes)
    // The queue of asynchronous native calls is limited. If it is full, hash synchronously.
    const hashes = await hashManyAsync('sha1', pieces).catch(() => hashMany('sha1', pieces))
    for (const [i, digest] of hashes.entries()) digestCallbacks[i]!(digest)
  }
}
