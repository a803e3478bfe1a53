// Rate limiter for incoming DHT queries. It counts per time window in a fixed-size hash table, so spoofed
// addresses cannot increase memory use. Colliding addresses share a limit, which at worst drops some of their
// queries for a few seconds.

import { isLocal, subnetOf } from './node-id.ts'

const WINDOW_MS = 10_000
const SLOTS = 8192
/**
 * Maximum queries per window from one address (IPv6: one /64). A lookup queries a node only once or twice.
 */
const MAX_PER_ADDRESS = 100
/** Maximum responses per window in total. This is at most 100 kB/s, and typically a third of that. */
const MAX_TOTAL = 1000

export class QueryRateLimiter {
  private readonly counts = new Uint16Array(SLOTS)
  private readonly seed: number
  private since = 0
  private all = 0

  /** `seed` is 32 random bits, so that an attacker cannot target another address's slot. */
  constructor(seed: number) {
    this.seed = seed
  }

  /** Counts a query. Returns false if it exceeds a limit. */
  allows(address: string, now: number): boolean {
    if (now - this.since >= WINDOW_MS) {
      this.counts.fill(0)
      this.since = now
      this.all = 0
    }
    if (this.all >= MAX_TOTAL) return false
    const slot = this.slotOf(address.includes(':') && !isLocal(address) ? subnetOf(address) : address)
    if (this.counts[slot]! >= MAX_PER_ADDRESS) return false
    this.counts[slot]!++
    this.all++
    return true
  }

  private slotOf(text: string): number {
    let hash = this.seed
    for (let i = 0; i < text.length; i++) hash = Math.imul(hash ^ text.charCodeAt(i), 0x01000193)
    return (hash ^ (hash >>> 15)) & (SLOTS - 1)
  }
}
