// A rate limit for queries and connections. It counts per time window in a fixed-size hash table, so spoofed
// addresses cannot increase memory use. Colliding keys share a limit until the window ends.

const HASH_TABLE_SLOT_COUNT = 8192

type WindowLimits = { readonly windowMs: number; readonly perKey: number; readonly total: number }

export class WindowLimiter {
  private readonly countByKeyHash = new Uint16Array(HASH_TABLE_SLOT_COUNT)
  private readonly limits: WindowLimits
  private readonly hashSeed: number
  private windowStartMs = 0
  private admittedInWindow = 0

  /** `seed` is 32 random bits, so that an attacker cannot target another key's slot. */
  constructor(limits: WindowLimits, seed: number) {
    this.limits = limits
    this.hashSeed = seed
  }

  /** Adds `weight` to the count of `key` and returns true, or returns false if a limit has been reached. */
  tryAdmit(key: string, now: number, weight = 1): boolean {
    const { windowMs, perKey, total } = this.limits
    if (now - this.windowStartMs >= windowMs) {
      this.countByKeyHash.fill(0)
      this.windowStartMs = now
      this.admittedInWindow = 0
    }
    const slot = this.hashToCounterIndex(key)
    if (this.admittedInWindow >= total || this.countByKeyHash[slot]! >= perKey) return false
    this.countByKeyHash[slot]! += weight
    this.admittedInWindow++
    return true
  }

  private hashToCounterIndex(key: string): number {
    let hash = this.hashSeed
    for (let i = 0; i < key.length; i++) hash = Math.imul(hash ^ key.charCodeAt(i), 0x01000193)
    return (hash ^ (hash >>> 15)) & (HASH_TABLE_SLOT_COUNT - 1)
  }
}
