// A rate limit for each client, as token buckets in bounded memory. Callers choose the key, such as an IPv4
// address or an IPv6 /64, and pass a monotonic time in milliseconds.

/** A bucket starts with `burst` tokens, and regains one every `refillMs`, up to `burst`. */
export type RateLimit = {
  readonly burst: number
  readonly refillMs: number
  /** The number of tokens that `take` may leave a bucket owing. Default: 0. */
  readonly maxDebt?: number
  /** A limit for all keys together, which only `tryTake` applies. */
  readonly total?: RateLimit
}

type Bucket = { readonly tokens: number; readonly atMs: number }

const DEFAULT_MAX_KEYS = 4096

/**
 * Keeps a token bucket for each of up to `maxKeys` keys. To make room, it forgets the half with the most
 * tokens. A flood of other keys therefore takes no key's tokens. It can refill a key's bucket only by keeping
 * half of all buckets at least as empty.
 */
export class KeyedRateLimiter<Key> {
  private readonly limit: RateLimit
  private readonly maxKeys: number
  private readonly total: KeyedRateLimiter<null> | undefined
  private readonly buckets = new Map<Key, Bucket>()

  constructor(limit: RateLimit, maxKeys = DEFAULT_MAX_KEYS) {
    this.limit = limit
    this.maxKeys = maxKeys
    this.total = limit.total && new KeyedRateLimiter(limit.total)
  }

  /** Returns the key's tokens. The number can have a fraction, and is negative while the key is in debt. */
  tokensOf(key: Key, nowMs: number): number {
    const { burst, refillMs } = this.limit
    const bucket = this.buckets.get(key)
    return bucket === undefined ? burst : Math.min(burst, bucket.tokens + (nowMs - bucket.atMs) / refillMs)
  }

  /** Takes a token from the key and from the total. Returns false, and takes none, if either lacks one. */
  tryTake(key: Key, nowMs: number): boolean {
    if (this.tokensOf(key, nowMs) < 1 || this.total?.tryTake(null, nowMs) === false) return false
    this.take(key, nowMs)
    return true
  }

  /** Takes `count` tokens from the key even if it lacks them, and returns its remaining tokens. */
  take(key: Key, nowMs: number, count = 1): number {
    const tokens = Math.max(this.tokensOf(key, nowMs) - count, 0 - (this.limit.maxDebt ?? 0))
    if (this.buckets.size >= this.maxKeys && !this.buckets.has(key)) this.forgetFullerHalf(nowMs)
    this.buckets.set(key, { tokens, atMs: nowMs })
    return tokens
  }

  private forgetFullerHalf(nowMs: number): void {
    const emptiestFirst = Array.from(this.buckets.keys(), (key) => ({
      key,
      tokens: this.tokensOf(key, nowMs),
    }))
    emptiestFirst.sort((a, b) => a.tokens - b.tokens)
    for (const { key } of emptiestFirst.slice(this.maxKeys / 2)) this.buckets.delete(key)
  }
}
