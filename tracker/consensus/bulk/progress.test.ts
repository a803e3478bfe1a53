// Tests the figures that the status shows for a transfer.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { transferProgress } from './progress.ts'

test('transferProgress computes the percentage, rate and remaining time', () => {
  assert.deepEqual(transferProgress(50, 200, 50, 1000, 2000), {
    bytes: 50,
    totalBytes: 200,
    percentDone: 25,
    bytesPerSecond: 50,
    secondsLeft: 3,
  })
  assert.deepEqual(transferProgress(50, 200, 0, 1000, 1000), {
    bytes: 50,
    totalBytes: 200,
    percentDone: 25,
    bytesPerSecond: 0,
    secondsLeft: null,
  })
  assert.equal(transferProgress(0, 0, 0, 0, 0).percentDone, 100)
})
