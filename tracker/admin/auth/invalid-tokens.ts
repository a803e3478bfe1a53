// Decides the penalty for an invalid token, and warns about addresses that send too many. A valid token is
// never delayed, because on loopback its owner shares an address with any attacker. The limit only bounds the
// cost of failed attempts and identifies their source; security rests on tokens having 256 bits.

import { ipNetworkKeyOf } from '@skep/runtime/limits/handshake-limits.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { KeyedRateLimiter } from '@skep/wire/rate-limit.ts'

/** Burst of invalid tokens allowed per address. During key rotation a client may try up to eight keys. */
export const INVALID_TOKEN_BURST = 20
/**
 * An address may send one more invalid token after each such interval. Each attempt beyond the limit adds
 * this much to Retry-After.
 */
export const ATTEMPT_REFILL_INTERVAL_MS = 6000
/** Maximum Retry-After time for an address that keeps sending invalid tokens. */
const MAX_RETRY_AFTER_MS = 3_600_000
/** The response to a rate-limited invalid token is delayed by this fraction of its Retry-After time. */
const DELAY_FRACTION_OF_RETRY_AFTER = 1 / 60
const MAX_RESPONSE_DELAY_MS = 5000
const MAX_WARNINGS = 256
/** How long an address is reported in warnings after its last invalid token. */
const INVALID_TOKEN_WARNING_TTL_MS = 60_000

/**
 * The penalty for an invalid token: the Retry-After time, and how long the response is delayed. Both are 0
 * if the attempt is within the rate limit.
 */
export type InvalidTokenPenalty = { readonly retryAfterSeconds: number; readonly responseDelayMs: number }

export class InvalidTokenLimiter {
  private readonly nowMs: () => number
  private readonly protectedServiceName: string
  private readonly attempts = new KeyedRateLimiter<string>({
    burst: INVALID_TOKEN_BURST,
    refillMs: ATTEMPT_REFILL_INTERVAL_MS,
    maxDebt: MAX_RETRY_AFTER_MS / ATTEMPT_REFILL_INTERVAL_MS,
  })
  private readonly lastPenaltyAtMsByNetwork = new Map<string, number>()

  /** `serviceName` names the protected service in warnings. */
  constructor(now: () => number, serviceName = 'the control API') {
    this.nowMs = now
    this.protectedServiceName = serviceName
  }

  /** Records an invalid token from this address and returns its Retry-After time and response delay. */
  recordFailure(address: string): InvalidTokenPenalty {
    const network = ipNetworkKeyOf(address)
    const now = this.nowMs()
    const attemptsLeft = this.attempts.take(network, now)
    if (attemptsLeft >= 0) return { retryAfterSeconds: 0, responseDelayMs: 0 }
    this.lastPenaltyAtMsByNetwork.delete(network)
    dropOldestBeyond(this.lastPenaltyAtMsByNetwork.set(network, now), MAX_WARNINGS)
    const waitMs = -attemptsLeft * ATTEMPT_REFILL_INTERVAL_MS
    return {
      retryAfterSeconds: Math.ceil(waitMs / 1000),
      responseDelayMs: Math.min(waitMs * DELAY_FRACTION_OF_RETRY_AFTER, MAX_RESPONSE_DELAY_MS),
    }
  }

  /** Returns a warning for each address that is currently over the rate limit for invalid tokens. */
  warnings(): string[] {
    const since = this.nowMs() - INVALID_TOKEN_WARNING_TTL_MS
    return [...this.lastPenaltyAtMsByNetwork]
      .filter(([, atMs]) => atMs >= since)
      .map(
        ([network]) =>
          `${network} sent more than ${INVALID_TOKEN_BURST} invalid tokens to ${this.protectedServiceName}`,
      )
  }
}
