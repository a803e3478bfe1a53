// The memory of earlier, smaller torrent indexes is released to the OS. These tests check that nothing writes
// to it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { SnapshotRestorer, takeSnapshot } from '../snapshot/snapshot.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { retiredIndexMemory } from './torrent-index.ts'

test('the memory of earlier, smaller torrent indexes stays zero, also during a resize', () => {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  for (let n = 1; n <= 2500; n++) {
    const k = apply.tableWriter.createTorrent(Int32Array.of(n, 0, 0, 0, 0), 0)
    if (n % 7 === 0) apply.tableWriter.dropTorrent(k)
    assert.ok(retiredIndexMemory(store).every((entry) => entry === 0))
  }
  assert.equal(retiredIndexMemory(store).length, 2 ** store.control.indexLog2Size)
})

test('restoring a snapshot does not write to the memory of earlier, smaller torrent indexes', (t) => {
  const [from, to] = [0, 1].map(() => bootstrappedTable(tableLimitsForMemory(64 << 20, false)))
  for (const { apply } of [from!, to!])
    for (let n = 1; n <= 14_000; n++) apply.tableWriter.createTorrent(Int32Array.of(n, 0, 0, 0, 0), 0)
  const { buffer, byteLength: retiredBytes } = retiredIndexMemory(to!.store)
  const fill = t.mock.method(Object.getPrototypeOf(Int32Array.prototype) as Int32Array, 'fill')
  const restorer = new SnapshotRestorer(to!.store)
  for (const chunk of takeSnapshot(from!.store).chunks()) restorer.addChunk(chunk)
  restorer.finish()
  const cleared = fill.mock.calls
    .map((call) => call.this as Int32Array)
    .filter((array) => array.buffer === buffer)
  assert.equal(Math.min(...cleared.map(({ byteOffset }) => byteOffset)), retiredBytes)
  assert.deepEqual(to!.store.torrentIndex, from!.store.torrentIndex)
})
