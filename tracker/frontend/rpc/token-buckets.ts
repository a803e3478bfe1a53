// Per-address token bucket for operations that use memory for a long time. It tracks a bounded number of
// addresses.

import type { ClientAddress } from '../http/common/address.ts'
import { addressKeyOf } from '../http/common/scheduling.ts'

/**
 * Maximum number of tracked addresses (/64 prefixes for IPv6). The least recently seen one is evicted first.
 */
const MAX_ADDRESSES = 4096

export class AddressTokenBuckets {
  private readonly burst: number
  private readonly refillMs: number
  private readonly buckets = new Map<string, { readonly tokens: number; readonly updatedMs: number }>()

  /** A bucket holds up to `burst` tokens and gains one every `refillMs` milliseconds. */
  constructor(burst: number, refillMs: number) {
    this.burst = burst
    this.refillMs = refillMs
  }

  /** Takes one token from the address's bucket. Returns false if it is empty. */
  take(client: ClientAddress, nowMs: number): boolean {
    const { buckets, burst, refillMs } = this
    const key = addressKeyOf(client)
    const before = buckets.get(key) ?? { tokens: burst, updatedMs: nowMs }
    const tokens = Math.min(burst, before.tokens + (nowMs - before.updatedMs) / refillMs)
    buckets.delete(key)
    buckets.set(key, { tokens: tokens < 1 ? tokens : tokens - 1, updatedMs: nowMs })
    for (const first of buckets.keys()) {
      if (buckets.size <= MAX_ADDRESSES) break
      buckets.delete(first)
    }
    return tokens >= 1
  }
}
