// Tests the merge of tables that do not fit into one of their size. shards.slow.test.ts covers real backups.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TableWriter } from '../peers/table.ts'
import { importChunk } from '../slots/slot-data.ts'
import * as layout from '../table/layout.ts'
import { Store } from '../table/store.ts'
import { initializeTable } from './apply.ts'
import { rehashTable } from './backup-conversion.ts'
import { mergeShardTables } from './merge.ts'

const HASH_KEY = [1, 2, 3, 4]

/** Returns a table for 1,024 torrents. Each of its torrents has one peer at `address`. */
function tableWith(firstTorrent: number, count: number, address: number, downloads: number): Store {
  const empty = new Store(layout.allocateTableBuffers(layout.tableLimitsForMemory(0, false), true))
  initializeTable(empty)
  const table = new TableWriter(rehashTable(empty, HASH_KEY))
  for (let i = firstTorrent; i < firstTorrent + count; i++) {
    const record = Int32Array.of(0, i, 0, 0, 0, 0, downloads, 0, 1, 0, 0, 0, address, 6881 << 16, 0)
    assert.ok(importChunk(table, 'swarms', record))
  }
  return table.store
}

test('the merged table grows to hold all shards', () => {
  const merged = mergeShardTables(
    [0, 900, 1800].map((first) => tableWith(first, 900, 1, 0)),
    HASH_KEY,
  )!
  assert.deepEqual(
    [merged.torrentCount, merged.peerCount, merged.buffers.limits.torrents],
    [2700, 2700, 4096],
  )
})

test('a torrent in two backups keeps the peers of both and the higher download count', () => {
  const merged = mergeShardTables([tableWith(0, 1, 1, 7), tableWith(0, 1, 2, 3)], HASH_KEY)!
  const downloads = merged.torrentRecords[layout.TORRENT_DOWNLOAD_COUNT_OFFSET]
  assert.deepEqual(
    [merged.torrentCount, merged.peerCount, downloads, merged.buffers.limits.torrents],
    [1, 2, 7, 1024],
  )
})
