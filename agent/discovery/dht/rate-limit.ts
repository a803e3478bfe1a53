// Rate limiter for incoming DHT queries. It counts per time window in a fixed-size hash table, so spoofed
// addresses cannot increase memory use. Colliding addresses share a limit, which at worst drops some of their
// queries for a few seconds.

import { isLocalAddress, subnetOf } from './node-id.ts'

const WINDOW_MS = 10_000
const COUNTER_SLOTS = 8192
/**
 * Maximum queries per window from one address (IPv6: one /64). A lookup queries a node only once or twice.
 */
const MAX_PER_ADDRESS = 100
/** Maximum responses per window in total. This is at most 100 kB/s, and typically a third of that. */
const MAX_RESPONSES_PER_WINDOW = 1000

export class QueryRateLimiter {
  private readonly counts = new Uint16Array(COUNTER_SLOTS)
  private readonly hashSeed: number
  private windowStartMs = 0
  private totalInWindow = 0

  /** `seed` is 32 random bits, so that an attacker cannot target another address's slot. */
  constructor(seed: number) {
    this.hashSeed = seed
  }

  /** Counts a query. Returns false if it exceeds a limit. */
  allows(address: string, now: number): boolean {
    if (now - this.windowStartMs >= WINDOW_MS) {
      this.counts.fill(0)
      this.windowStartMs = now
      this.totalInWindow = 0
    }
    if (this.totalInWindow >= MAX_RESPONSES_PER_WINDOW) return false
    const slot = this.slotOf(address.includes(':') && !isLocalAddress(address) ? subnetOf(address) : address)
    if (this.counts[slot]! >= MAX_PER_ADDRESS) return false
    this.counts[slot]!++
    this.totalInWindow++
    return true
  }

  private slotOf(text: string): number {
    let hash = this.hashSeed
    for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
    return (hash ^ (hash >>> 15)) & (COUNTER_SLOTS - 1)
  }
}
