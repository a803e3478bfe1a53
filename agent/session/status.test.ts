// Tests the estimate of a download's remaining time.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { estimateSecondsLeft } from './status.ts'

test('a stalled download has no time left, although its average rate is not quite 0', () => {
  assert.equal(estimateSecondsLeft(1000, 300), 4)
  for (const [bytesLeft, rate] of [
    [1e9, 0],
    [1e9, 1e-14],
    [1e9, 2],
    [100, 0.4],
  ])
    assert.equal(estimateSecondsLeft(bytesLeft!, rate!), null)
})
