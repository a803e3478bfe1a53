// Tests the rate limit for each key against a model, and under floods of distinct keys.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { KeyedRateLimiter, type RateLimit } from './rate-limit.ts'

/** The model: a request fits if no period up to it has more requests than the burst and its refill. */
function fits({ burst, refillMs }: RateLimit, admitted: readonly { atMs: number }[], nowMs: number): boolean {
  return admitted.every(({ atMs }, i) => admitted.length - i + 1 <= burst + (nowMs - atMs) / refillMs)
}

test('admits exactly the requests that keep every period within the limits of the key and the total', async () => {
  // With a power of two as the interval, fractions of tokens are exact.
  const limits = fc.record({ burst: fc.integer({ min: 1, max: 6 }), refillMs: fc.constantFrom(1, 4, 16, 64) })
  const requests = fc.array(fc.tuple(fc.nat(3), fc.nat(8)), { size: 'large' })
  await fc.assert(
    fc.property(limits, fc.option(limits), requests, (limit, total, requests) => {
      const limiter = new KeyedRateLimiter<number>({ ...limit, ...(total && { total }) }, 4)
      const admitted: { key: number; atMs: number }[] = []
      let nowMs = 0
      for (const [key, pauseMs] of requests) {
        nowMs += pauseMs
        const own = admitted.filter((request) => request.key === key)
        const expected = fits(limit, own, nowMs) && (total === null || fits(total, admitted, nowMs))
        assert.equal(limiter.tryTake(key, nowMs), expected)
        if (expected) admitted.push({ key, atMs: nowMs })
      }
    }),
  )
})

test('a key repays its debt before it gets a token, and the debt has a maximum', () => {
  const limiter = new KeyedRateLimiter<string>({ burst: 2, refillMs: 10, maxDebt: 3 })
  assert.deepEqual(
    [1, 2, 50].map((count) => limiter.take('a', 0, count)),
    [1, -1, -3],
  )
  assert.deepEqual(
    [39, 40].map((nowMs) => limiter.tryTake('a', nowMs)),
    [false, true],
  )
})

test('a flood of distinct keys neither refills an empty bucket nor limits a new key', () => {
  const limiter = new KeyedRateLimiter<number>({ burst: 5, refillMs: 60_000 }, 100)
  for (let key = 0; key < 10_000; key++) {
    // The empty bucket is neither among the oldest nor among the newest.
    if (key === 5070) limiter.take(-1, key, 5)
    for (let request = 0; request < 4; request++) assert.ok(limiter.tryTake(key, key))
  }
  assert.equal(limiter.tryTake(-1, 10_000), false)
})

test('remembers a bounded number of keys, and limits a new key even if all of them are in debt', () => {
  const limiter = new KeyedRateLimiter<number>({ burst: 1, refillMs: 1000, maxDebt: 9 }, 100)
  const keys = Array.from({ length: 10_000 }, (_, key) => key)
  for (const key of keys) limiter.take(key, 0, 10)
  assert.equal(keys.filter((key) => limiter.tokensOf(key, 0) < 1).length, 100)
  assert.deepEqual([limiter.tryTake(-1, 0), limiter.tryTake(-1, 0)], [true, false])
})
