// Per-address rate limiting with token buckets, for requests that occupy memory for a long time, such as
// publishing a torrent. It tracks a bounded number of addresses.

import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { type AddressKey, addressKeyOf } from '../http/scheduling.ts'

/**
 * Maximum number of tracked addresses (/64 prefixes for IPv6). The least recently seen one is evicted first.
 */
const MAX_ADDRESSES = 4096

export class AddressTokenBuckets {
  private readonly maxTokens: number
  private readonly msPerToken: number
  private readonly bucketsByAddress = new Map<
    AddressKey,
    { readonly tokens: number; readonly updatedMs: number }
  >()

  /** A bucket holds up to `burst` tokens and gains one every `refillMs` milliseconds. */
  constructor(burst: number, refillMs: number) {
    this.maxTokens = burst
    this.msPerToken = refillMs
  }

  /** Takes one token from the address's bucket. Returns false if it is empty. */
  tryTakeToken(client: ClientAddress, nowMs: number): boolean {
    const { bucketsByAddress, maxTokens, msPerToken } = this
    const key = addressKeyOf(client)
    const before = bucketsByAddress.get(key) ?? { tokens: maxTokens, updatedMs: nowMs }
    const tokens = Math.min(maxTokens, before.tokens + (nowMs - before.updatedMs) / msPerToken)
    bucketsByAddress.delete(key)
    bucketsByAddress.set(key, { tokens: tokens < 1 ? tokens : tokens - 1, updatedMs: nowMs })
    dropOldestBeyond(bucketsByAddress, MAX_ADDRESSES)
    return tokens >= 1
  }
}
