// What the index has outgrown is given back to the system, so nothing may be in it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bornTable } from './born.case.ts'
import { C_INDEX_LEVEL, limitsFor } from './layout.ts'
import { outgrownIndex } from './torrent-index.ts'

test('no torrent lies in what the index has outgrown, also while it doubles', () => {
  const { store, apply } = bornTable(limitsFor(16 << 20, false))
  for (let n = 1; n <= 2500; n++) {
    const k = apply.table.create(Int32Array.of(n, 0, 0, 0, 0), 0)
    if (n % 7 === 0) apply.table.drop(k)
    assert.ok(outgrownIndex(store).every((entry) => entry === 0))
  }
  assert.equal(outgrownIndex(store).length, 2 ** store.control[C_INDEX_LEVEL]!)
})
