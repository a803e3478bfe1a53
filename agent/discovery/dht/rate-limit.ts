// Rate limits for DHT queries in both directions. A limiter counts per time window in a fixed-size hash
// table, so spoofed addresses cannot increase memory use. Colliding keys share a limit, which at worst drops
// or delays some of their queries for a few seconds.

const HASH_TABLE_SLOT_COUNT = 8192

type QueryLimits = { readonly windowMs: number; readonly perKey: number; readonly total: number }

/**
 * Limits per address (IPv6: per /64). A lookup queries a node only once or twice. The responses amount to at
 * most 100 kB/s, and typically a third of that.
 */
export const INCOMING_QUERY_LIMITS: QueryLimits = { windowMs: 10_000, perKey: 100, total: 1000 }

/**
 * Limits per node, which allow at most 25 queries in any 10 s. libtorrent ignores an address for 5 minutes
 * after 50 messages in 10 s, and also counts our responses to its own queries.
 */
export const OUTGOING_QUERY_LIMITS: QueryLimits = { windowMs: 2500, perKey: 5, total: Infinity }

export class QueryRateLimiter {
  private readonly queryCountByKeyHash = new Uint16Array(HASH_TABLE_SLOT_COUNT)
  private readonly limits: QueryLimits
  private readonly hashSeed: number
  private windowStartMs = 0
  private allowedQueriesInWindow = 0

  /** `seed` is 32 random bits, so that an attacker cannot target another key's slot. */
  constructor(limits: QueryLimits, seed: number) {
    this.limits = limits
    this.hashSeed = seed
  }

  /** Counts a query for `key` and returns true, or returns false if it would exceed a rate limit. */
  tryAdmitQuery(key: string, now: number): boolean {
    const { windowMs, perKey, total } = this.limits
    if (now - this.windowStartMs >= windowMs) {
      this.queryCountByKeyHash.fill(0)
      this.windowStartMs = now
      this.allowedQueriesInWindow = 0
    }
    const slot = this.hashToCounterIndex(key)
    if (this.allowedQueriesInWindow >= total || this.queryCountByKeyHash[slot]! >= perKey) return false
    this.queryCountByKeyHash[slot]!++
    this.allowedQueriesInWindow++
    return true
  }

  private hashToCounterIndex(key: string): number {
    let hash = this.hashSeed
    for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
    return (hash ^ (hash >>> 15)) & (HASH_TABLE_SLOT_COUNT - 1)
  }
}
