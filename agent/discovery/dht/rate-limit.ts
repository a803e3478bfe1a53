// Rate limiter for incoming DHT queries. It counts per time window in a fixed-size hash table, so spoofed
// addresses cannot increase memory use. Colliding addresses share a limit, which at worst drops some of their
// queries for a few seconds.

import { isLocalAddress, subnetOf } from './node-id.ts'

const RATE_LIMIT_WINDOW_MS = 10_000
const HASH_TABLE_SLOT_COUNT = 8192
/**
 * Maximum queries per window from one address (IPv6: one /64). A lookup queries a node only once or twice.
 */
const MAX_QUERIES_PER_ADDRESS = 100
/** Maximum responses per window in total. This is at most 100 kB/s, and typically a third of that. */
const MAX_RESPONSES_PER_WINDOW = 1000

export class QueryRateLimiter {
  private readonly queryCountByAddressHash = new Uint16Array(HASH_TABLE_SLOT_COUNT)
  private readonly hashSeed: number
  private windowStartMs = 0
  private allowedQueriesInWindow = 0

  /** `seed` is 32 random bits, so that an attacker cannot target another address's slot. */
  constructor(seed: number) {
    this.hashSeed = seed
  }

  /** Counts a query from `address` and returns true, or returns false if it would exceed a rate limit. */
  tryAdmitQuery(address: string, now: number): boolean {
    if (now - this.windowStartMs >= RATE_LIMIT_WINDOW_MS) {
      this.queryCountByAddressHash.fill(0)
      this.windowStartMs = now
      this.allowedQueriesInWindow = 0
    }
    if (this.allowedQueriesInWindow >= MAX_RESPONSES_PER_WINDOW) return false
    const slot = this.hashToCounterIndex(
      address.includes(':') && !isLocalAddress(address) ? subnetOf(address) : address,
    )
    if (this.queryCountByAddressHash[slot]! >= MAX_QUERIES_PER_ADDRESS) return false
    this.queryCountByAddressHash[slot]!++
    this.allowedQueriesInWindow++
    return true
  }

  private hashToCounterIndex(addressOrSubnet: string): number {
    let hash = this.hashSeed
    for (let i = 0; i < addressOrSubnet.length; i++)
      hash = Math.imul(hash ^ addressOrSubnet.charCodeAt(i), 0x01000193)
    return (hash ^ (hash >>> 15)) & (HASH_TABLE_SLOT_COUNT - 1)
  }
}
