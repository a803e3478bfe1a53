// Batches pieces for multi-buffer SHA-1 (see multi-buffer.ts). A complete piece waits briefly for others of
// the same length. A batch is flushed when it is full, has no memory for another piece, or stops growing.

import { hashMany, hashManyAsync, optimalLaneCount, type Parts, totalBytesOf } from './multi-buffer.ts'

/** Time that a batch waits for another piece. At high download rates, the next piece arrives sooner. */
const BATCH_WAIT_MS = 10
/**
 * Batching is enabled only while `HIGH_RATE_BYTES` arrive within `HIGH_RATE_WINDOW_MS`. At lower rates
 * hashing is cheap, and waiting pieces would be lost in a crash.
 */
const HIGH_RATE_BYTES = 16 * 1024 * 1024
const HIGH_RATE_WINDOW_MS = 400

type Batch = {
  readonly pieces: Parts[]
  readonly callbacks: ((digest: Uint8Array) => void)[]
  /** True if a piece was added since the last timer tick. */
  grown: boolean
}

export class HashBatcher {
  /** Maximum size of a batch in bytes. A batch of two pieces is always allowed. */
  maxBytes = Number.POSITIVE_INFINITY
  /** Pending batches by piece length. */
  private readonly batches = new Map<number, Batch>()
  private timer: NodeJS.Timeout | null = null
  private isHighRate = false
  private windowStartMs = performance.now()
  private windowBytes = 0

  /** Returns the SHA-1 hash of `parts`, which must not be modified until the promise resolves. */
  sha1(parts: Parts): Promise<Uint8Array> {
    return new Promise((resolve) => {
      const lengthBytes = totalBytesOf(parts)
      const batch = this.batches.get(lengthBytes) ?? { pieces: [], callbacks: [], grown: false }
      this.batches.set(lengthBytes, batch)
      batch.grown = this.timer !== null
      batch.callbacks.push(resolve)
      const fit = this.trackRateAndCheckIfHigh(lengthBytes)
        ? Math.max(2, Math.floor(this.maxBytes / lengthBytes))
        : 1
      if (batch.pieces.push(parts) >= Math.min(optimalLaneCount(), fit))
        void this.hashBatch(lengthBytes, batch)
      else this.timer ??= setTimeout(this.flushIdle, BATCH_WAIT_MS)
    })
  }

  private trackRateAndCheckIfHigh(moreBytes: number): boolean {
    const nowMs = performance.now()
    const windowExpired = nowMs - this.windowStartMs > HIGH_RATE_WINDOW_MS
    this.windowBytes += moreBytes
    if (windowExpired || this.windowBytes >= HIGH_RATE_BYTES) {
      this.isHighRate = !windowExpired
      this.windowStartMs = nowMs
      this.windowBytes = 0
    }
    return this.isHighRate
  }

  /** Flushes the batches that have not grown since the last tick. All batches share one timer. */
  private readonly flushIdle = (): void => {
    for (const [lengthBytes, batch] of this.batches)
      if (batch.grown) batch.grown = false
      else void this.hashBatch(lengthBytes, batch)
    this.timer = this.batches.size === 0 ? null : setTimeout(this.flushIdle, BATCH_WAIT_MS)
  }

  private async hashBatch(lengthBytes: number, { pieces, callbacks }: Batch): Promise<void> {
    this.batches.delete(lengthBytes)
    // The queue of asynchronous native calls is limited. If it is full, hash synchronously.
    const hashes = await hashManyAsync('sha1', pieces).catch(() => hashMany('sha1', pieces))
    for (const [i, digest] of hashes.entries()) callbacks[i]!(digest)
  }
}
