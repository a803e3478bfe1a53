// Rate limit for discovery queries, per address and in total. Addresses are hashed into a fixed number of
// buckets, so memory is constant. A flooding address can starve another in the same bucket, which then
// retries.

const ADDRESS_BUCKET_COUNT = 256
const RATE_LIMIT_PERIOD_MS = 1000
const MAX_QUERIES_PER_PERIOD = 64
const MAX_QUERIES_PER_BUCKET = 4

export class QueryRateLimiter {
  private readonly queriesPerBucket = new Uint8Array(ADDRESS_BUCKET_COUNT)
  private queriesInCurrentPeriod = 0
  private periodStartMs = Number.NEGATIVE_INFINITY

  /** Counts a query from this address, given as four 32-bit words. Returns false if it exceeds a limit. */
  tryAdmitQuery(a0: number, a1: number, a2: number, a3: number, nowMs: number): boolean {
    if (nowMs - this.periodStartMs >= RATE_LIMIT_PERIOD_MS) {
      this.queriesPerBucket.fill(0)
      this.queriesInCurrentPeriod = 0
      this.periodStartMs = nowMs
    }
    const mixed = Math.imul(a0 ^ Math.imul(a1, 0x85ebca6b) ^ Math.imul(a2, 0xc2b2ae35) ^ a3, 0x9e3779b1)
    const bucket = mixed >>> 24
    if (
      this.queriesInCurrentPeriod >= MAX_QUERIES_PER_PERIOD ||
      this.queriesPerBucket[bucket]! >= MAX_QUERIES_PER_BUCKET
    )
      return false
    this.queriesPerBucket[bucket]!++
    this.queriesInCurrentPeriod++
    return true
  }
}
