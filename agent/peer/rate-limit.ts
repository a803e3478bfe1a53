// Token buckets for bandwidth limits. A bucket may go into debt, which is then waited off, so blocks need not
// be split and the average rate is exact. The time is an argument.

/** Bucket capacity, in seconds of traffic. It only needs to compensate for late timers. */
const BURST_SECONDS = 0.2

/** A token bucket that several connections may share. */
export class Bucket {
  /** Bytes per second, or null for no limit. */
  private perSecond: number | null = null
  private tokens = 0
  private atMs = 0

  get limited(): boolean {
    return this.perSecond !== null
  }

  /** Sets the rate. Existing debt is capped at 0.2 s of the new rate. */
  limit(perSecond: number | null, nowMs: number): void {
    if (this.perSecond !== null) this.fill(nowMs)
    this.perSecond = perSecond
    this.tokens = perSecond === null ? 0 : Math.max(this.tokens, -perSecond * BURST_SECONDS)
    this.atMs = nowMs
  }

  /**
   * Returns the milliseconds until spending is allowed: 0 for now, or Infinity if the bucket is in debt and
   * the limit is 0.
   */
  waitMs(nowMs: number): number {
    if (this.perSecond === null) return 0
    this.fill(nowMs)
    return this.tokens >= 0 ? 0 : (-this.tokens * 1000) / this.perSecond
  }

  spend(bytes: number): void {
    if (this.perSecond !== null) this.tokens -= bytes
  }

  private fill(nowMs: number): void {
    const perSecond = this.perSecond!
    this.tokens = Math.min(perSecond * BURST_SECONDS, this.tokens + ((nowMs - this.atMs) / 1000) * perSecond)
    this.atMs = nowMs
  }
}

/** All limits that apply to one peer in one direction: per peer, per torrent and global. */
export class Allowance {
  private readonly buckets: readonly Bucket[]

  constructor(...buckets: readonly Bucket[]) {
    this.buckets = buckets
  }

  get limited(): boolean {
    for (const bucket of this.buckets) if (bucket.limited) return true
    return false
  }

  waitMs(nowMs: number): number {
    let wait = 0
    for (const bucket of this.buckets) wait = Math.max(wait, bucket.waitMs(nowMs))
    return wait
  }

  spend(bytes: number): void {
    for (const bucket of this.buckets) bucket.spend(bytes)
  }
}
