// Token buckets for bandwidth limits. A bucket may go into debt, and senders then wait until it is repaid, so
// blocks need not be split and the average rate is exact. The time is an argument.

/** Bucket capacity, in seconds of traffic. It only needs to compensate for late timers. */
const BURST_SECONDS = 0.2

/** A token bucket that several connections may share. */
export class TokenBucket {
  /** Bytes per second, or null for no limit. */
  private bytesPerSecond: number | null = null
  private balanceBytes = 0
  private refilledAtMs = 0

  get hasLimit(): boolean {
    return this.bytesPerSecond !== null
  }

  /** Sets the rate. A negative token balance is reduced to at most 0.2 s of traffic at the new rate. */
  setRate(bytesPerSecond: number | null, nowMs: number): void {
    if (this.bytesPerSecond !== null) this.refill(nowMs)
    this.bytesPerSecond = bytesPerSecond
    this.balanceBytes =
      bytesPerSecond === null ? 0 : Math.max(this.balanceBytes, -bytesPerSecond * BURST_SECONDS)
    this.refilledAtMs = nowMs
  }

  /**
   * Returns the milliseconds until spending is allowed: 0 for now, or Infinity if the bucket is in debt and
   * the limit is 0.
   */
  msUntilAllowed(nowMs: number): number {
    if (this.bytesPerSecond === null) return 0
    this.refill(nowMs)
    return this.balanceBytes >= 0 ? 0 : (-this.balanceBytes * 1000) / this.bytesPerSecond
  }

  spend(bytes: number): void {
    if (this.bytesPerSecond !== null) this.balanceBytes -= bytes
  }

  private refill(nowMs: number): void {
    const bytesPerSecond = this.bytesPerSecond!
    this.balanceBytes = Math.min(
      bytesPerSecond * BURST_SECONDS,
      this.balanceBytes + ((nowMs - this.refilledAtMs) / 1000) * bytesPerSecond,
    )
    this.refilledAtMs = nowMs
  }
}

/** All limits that apply to one peer in one direction: per peer, per torrent and global. */
export class RateLimiter {
  private readonly buckets: readonly TokenBucket[]

  constructor(...buckets: readonly TokenBucket[]) {
    this.buckets = buckets
  }

  get hasLimit(): boolean {
    for (const bucket of this.buckets) if (bucket.hasLimit) return true
    return false
  }

  msUntilAllowed(nowMs: number): number {
    let wait = 0
    for (const bucket of this.buckets) wait = Math.max(wait, bucket.msUntilAllowed(nowMs))
    return wait
  }

  spend(bytes: number): void {
    for (const bucket of this.buckets) bucket.spend(bytes)
  }
}
