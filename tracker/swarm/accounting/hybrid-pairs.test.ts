// Tests the export of hybrid torrents.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { changeHybridPairs, exportHybridPairs } from './hybrid-pairs.ts'

test('an export has the registered pairs, and no removed one', () => {
  const { store } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  const pairs = Int32Array.from({ length: 30 }, (_, i) => i)
  changeHybridPairs(store, false, pairs)
  changeHybridPairs(store, true, pairs.slice(10, 20))
  assert.deepEqual([...exportHybridPairs(store)], [...pairs.slice(0, 10), ...pairs.slice(20)])
})
