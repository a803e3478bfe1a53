// Tests the history of transfer rates.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SpeedHistory } from './speed-history.ts'

test('divides by the real time between samples, and keeps ten minutes', () => {
  const history = new SpeedHistory()
  history.sample({ downloadedBytes: 500, uploadedBytes: 0 }, 1000)
  history.sample({ downloadedBytes: 8500, uploadedBytes: 400 }, 5000)
  assert.deepEqual(history.statistics.rates, [
    [0, 0],
    [2000, 100],
  ])
  for (let i = 1; i <= 1000; i++)
    history.sample({ downloadedBytes: 8500, uploadedBytes: 400 }, 5000 + 2000 * i)
  const { rates, intervalSeconds, downloadedBytes } = history.statistics
  assert.deepEqual([rates.length * intervalSeconds, downloadedBytes], [600, 8500])
})
