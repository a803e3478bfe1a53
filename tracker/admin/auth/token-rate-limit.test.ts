// Tests the per-address rate limit on invalid tokens.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { INVALID_TOKEN_BURST, WrongTokens } from './token-rate-limit.ts'

test('the wait grows with each invalid token, decays over time and is per address', () => {
  let now = 0
  const wrong = new WrongTokens(() => now)
  const waits = (count: number) => Array.from({ length: count }, () => wrong.another('192.0.2.1').seconds)
  assert.deepEqual(new Set(waits(INVALID_TOKEN_BURST)), new Set([0]))
  assert.deepEqual(waits(4), [6, 12, 18, 24])
  assert.deepEqual(wrong.another('192.0.2.2'), { seconds: 0, holdMs: 0 })
  assert.equal(wrong.warnings().length, 1)
  now += 24_000
  assert.equal(wrong.another('192.0.2.1').seconds, 6, 'an attempt during the wait extends it')
  now += 12_000
  assert.equal(wrong.another('192.0.2.1').seconds, 0)
})

test('the wait and the response delay are capped', () => {
  const wrong = new WrongTokens(() => 0)
  let last = wrong.another('2001:db8::1')
  for (let i = 0; i < 100_000; i++) last = wrong.another(`2001:db8::${(i % 9999) + 1}`)
  assert.deepEqual(last, { seconds: 3600, holdMs: 5000 })
})
