// Tests the limit on buffered data, which HTTP connections and WebSockets use.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fitsBufferLimit } from './scheduling.ts'

test('above the buffer limit, only connections with more than an equal share are closed', () => {
  const keptOf = (sizes: number[]): number[] => {
    const total = sizes.reduce((sum, size) => sum + size)
    return sizes.filter((size) => fitsBufferLimit(size, total, 1000, sizes.length))
  }
  assert.deepEqual(keptOf([990, 10]), [990, 10])
  assert.deepEqual(keptOf([600, 600, 250, 10]), [250, 10])
})
