// The outgrown part of the index is released to the OS, so tests check that nothing is stored there.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../bootstrap.case.ts'
import { Restorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { C_INDEX_LEVEL, limitsFor } from '../table/layout.ts'
import { outgrownIndex } from './torrent-index.ts'

test('the memory of earlier, smaller torrent indexes stays zero, also during a resize', () => {
  const { store, apply } = bootstrappedTable(limitsFor(16 << 20, false))
  for (let n = 1; n <= 2500; n++) {
    const k = apply.table.createTorrent(Int32Array.of(n, 0, 0, 0, 0), 0)
    if (n % 7 === 0) apply.table.dropTorrent(k)
    assert.ok(outgrownIndex(store).every((entry) => entry === 0))
  }
  assert.equal(outgrownIndex(store).length, 2 ** store.control[C_INDEX_LEVEL]!)
})

test('restoring a snapshot does not write to the memory of earlier, smaller torrent indexes', () => {
  const [from, to] = [0, 1].map(() => bootstrappedTable(limitsFor(64 << 20, false)))
  for (const { apply } of [from!, to!])
    for (let n = 1; n <= 14_000; n++) apply.table.createTorrent(Int32Array.of(n, 0, 0, 0, 0), 0)
  to!.store.index[0] = 7
  const restorer = new Restorer(to!.store)
  for (const chunk of takeSnapshot(from!.store).chunks()) restorer.add(chunk)
  restorer.finish()
  assert.equal(to!.store.index[0], 7)
  assert.deepEqual(to!.store.index.subarray(1), from!.store.index.subarray(1))
})
