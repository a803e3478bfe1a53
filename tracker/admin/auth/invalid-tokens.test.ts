// Tests the per-address rate limit on invalid tokens.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { INVALID_TOKEN_BURST, InvalidTokenLimiter } from './invalid-tokens.ts'

test('the Retry-After time grows with each invalid token, decays over time and is per address', () => {
  let now = 0
  const limiter = new InvalidTokenLimiter(() => now)
  const waits = (count: number) =>
    Array.from({ length: count }, () => limiter.recordFailure('192.0.2.1').retryAfterSeconds)
  assert.deepEqual(new Set(waits(INVALID_TOKEN_BURST)), new Set([0]))
  assert.deepEqual(waits(4), [6, 12, 18, 24])
  assert.deepEqual(limiter.recordFailure('192.0.2.2'), { retryAfterSeconds: 0, responseDelayMs: 0 })
  assert.equal(limiter.warnings().length, 1)
  now += 24_000
  assert.equal(
    limiter.recordFailure('192.0.2.1').retryAfterSeconds,
    6,
    'an attempt during the wait extends it',
  )
  now += 12_000
  assert.equal(limiter.recordFailure('192.0.2.1').retryAfterSeconds, 0)
})

test('the Retry-After time and the response delay for invalid tokens have a maximum', () => {
  const limiter = new InvalidTokenLimiter(() => 0)
  let last = limiter.recordFailure('2001:db8::1')
  for (let i = 0; i < 100_000; i++) last = limiter.recordFailure(`2001:db8::${(i % 9999) + 1}`)
  assert.deepEqual(last, { retryAfterSeconds: 3600, responseDelayMs: 5000 })
})
