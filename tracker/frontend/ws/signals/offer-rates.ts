// How fast each page gets offers through this replica. Each offer costs it an `RTCPeerConnection`. It is a
// token bucket per page, but unlike `KeyedRateLimiter` it allocates nothing, because every announce asks it
// about many pages. The caller supplies the time, in milliseconds.

/** A page is busy after this many offers at once, or while it gets more than one per `REFILL_MS`. */
const BURST = 10
const REFILL_MS = 5000
/** Pages whose IDs are equal modulo this number share a bucket. */
const BUCKET_COUNT = 2 ** 17

export class OfferRates {
  /** The time at which each bucket is full again. */
  private readonly fullAtMs = new Float64Array(BUCKET_COUNT)

  isBusy(pageId: number, nowMs: number): boolean {
    return this.fullAtMs[pageId % BUCKET_COUNT]! > nowMs + (BURST - 1) * REFILL_MS
  }

  record(pageId: number, count: number, nowMs: number): void {
    const bucket = pageId % BUCKET_COUNT
    const fullAtMs = Math.max(this.fullAtMs[bucket]!, nowMs) + count * REFILL_MS
    this.fullAtMs[bucket] = Math.min(fullAtMs, nowMs + BURST * REFILL_MS)
  }
}
