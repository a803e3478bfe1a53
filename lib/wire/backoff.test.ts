// Tests the delays of exponential backoff.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backoffMs } from './backoff.ts'

const BACKOFF = { initialMs: 500, maxMs: 5000 }

test('doubles the delay with each retry until it reaches the maximum', () => {
  const delaysMs = [0, 1, 2, 3, 4, 5].map((retries) => backoffMs(BACKOFF, retries))
  assert.deepEqual(delaysMs, [500, 1000, 2000, 4000, 5000, 5000])
})

test('returns the maximum when the power of two overflows an integer or a double', () => {
  for (const retries of [31, 32, 53, 1024, Number.MAX_SAFE_INTEGER])
    assert.equal(backoffMs(BACKOFF, retries), 5000)
})

test('returns the maximum when it is below the initial delay', () => {
  assert.equal(backoffMs({ initialMs: 500, maxMs: 100 }, 0), 100)
})
