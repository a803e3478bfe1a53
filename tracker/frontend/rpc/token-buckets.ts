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
  private readonly everyMs: number
  private readonly buckets = new Map<string, { readonly room: number; readonly atMs: number }>()

  /** A bucket holds up to `burst` tokens and gains one every `everyMs` milliseconds. */
  constructor(burst: number, everyMs: number) {
    this.burst = burst
    this.everyMs = everyMs
  }

  /** Takes one token from the address's bucket. Returns false if it is empty. */
  take(client: ClientAddress, nowMs: number): boolean {
    const { buckets: left, burst: most, everyMs } = this
    const key = addressKeyOf(client)
    const before = left.get(key) ?? { room: most, atMs: nowMs }
    const room = Math.min(most, before.room + (nowMs - before.atMs) / everyMs)
    left.delete(key)
    left.set(key, { room: room < 1 ? room : room - 1, atMs: nowMs })
    for (const first of left.keys()) {
      if (left.size <= MAX_ADDRESSES) break
      left.delete(first)
    }
    return room >= 1
  }
}
