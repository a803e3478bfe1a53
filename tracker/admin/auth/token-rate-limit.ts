// Rate-limits invalid tokens per address, with a token bucket and bounded memory. A valid token is never
// delayed, because on loopback its owner shares an address with any attacker. The limit only bounds the cost
// of failed attempts and identifies their source; security rests on tokens having 256 bits.

import { networkOf } from '../../replica/transport/handshake-limits.ts'

/** Burst of invalid tokens allowed per address. During key rotation a client may try up to eight keys. */
export const INVALID_TOKEN_BURST = 20
/**
 * An address regains one attempt per interval. Each attempt beyond the limit adds this much to Retry-After.
 */
const REFILL_MS = 6000
/** Maximum Retry-After time for an address that keeps sending invalid tokens. */
const MAX_RETRY_AFTER_MS = 3_600_000
/** Beyond the limit, the response is delayed by this fraction of the Retry-After time, up to MAX_DELAY_MS. */
const DELAY_FRACTION = 1 / 60
const MAX_DELAY_MS = 5000
/** Maximum number of tracked addresses. The least recently seen is evicted first. */
const MAX_TRACKED_ADDRESSES = 256
/** How long an address is reported in warnings after its last invalid token. */
const WARNING_TTL_MS = 60_000

/** Bucket state. `remaining` is the number of attempts left, and is negative beyond the limit. */
type Bucket = { remaining: number; count: number; atMs: number }

/**
 * `retryAfterSeconds` is the Retry-After time, or 0 if the attempt is within the limit. `delayMs` is the
 * delay for this response.
 */
export type Penalty = { readonly retryAfterSeconds: number; readonly delayMs: number }

export class InvalidTokenLimiter {
  private readonly now: () => number
  private readonly serviceName: string
  private readonly buckets = new Map<string, Bucket>()

  /** `serviceName` names the protected service in warnings. */
  constructor(now: () => number, serviceName = 'the control API') {
    this.now = now
    this.serviceName = serviceName
  }

  /** Records an invalid token from this address and returns its Retry-After time and response delay. */
  recordFailure(address: string): Penalty {
    const network = networkOf(address)
    const now = this.now()
    const before = this.buckets.get(network) ?? { remaining: INVALID_TOKEN_BURST, count: 0, atMs: now }
    const refilled = Math.min(INVALID_TOKEN_BURST, before.remaining + (now - before.atMs) / REFILL_MS)
    const remaining = Math.max(refilled - 1, -MAX_RETRY_AFTER_MS / REFILL_MS)
    this.buckets.delete(network)
    this.buckets.set(network, { remaining, count: before.count + 1, atMs: now })
    for (const first of this.buckets.keys())
      if (this.buckets.size > MAX_TRACKED_ADDRESSES) this.buckets.delete(first)
    if (remaining >= 0) return { retryAfterSeconds: 0, delayMs: 0 }
    const waitMs = -remaining * REFILL_MS
    return {
      retryAfterSeconds: Math.ceil(waitMs / 1000),
      delayMs: Math.min(waitMs * DELAY_FRACTION, MAX_DELAY_MS),
    }
  }

  /** Returns a warning for each address that is currently over the limit. */
  warnings(): string[] {
    const since = this.now() - WARNING_TTL_MS
    return [...this.buckets]
      .filter(([, w]) => w.remaining < 0 && w.atMs >= since)
      .map(([network, w]) => `${network} sent ${w.count} invalid tokens to ${this.serviceName}`)
  }
}
