// Tests that a scrape during a write returns counts that the swarm really had, never those of a partial
// change.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  COMPLETED_EVENT_FLAG,
  copyRecordToLogFormat,
  KIND_PUT_PEER,
  SEEDER_FLAG,
} from '../table/change.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { Store } from '../table/store.ts'
import { Announcer } from './announce.ts'

test('a scrape counts a peer once while it is being moved from the leechers to the seeders', (t) => {
  const { store, apply } = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  const put = (torrent: number, peer: number, flags: number): void => {
    const [words, logged] = [new Int32Array(24), new Int32Array(24)]
    words[0] = KIND_PUT_PEER | flags | (peer << 16)
    words[CHANGE_ADDRESS_OFFSET] = 11
    words[CHANGE_INFO_HASH_OFFSET] = torrent
    words[CHANGE_IDENTITY_TAG_OFFSET] = peer
    copyRecordToLogFormat(words, 0, logged, 0)
    apply.tableWriter.applyPutPeerRecord(logged, 0)
  }
  const reader = new Announcer(new Store(store.buffers), 1)
  const scrape = (torrent: number): number[] => {
    reader.scrape(Int32Array.of(torrent, 0, 0, 0, 0), 0)
    return [reader.seeders, reader.leechers, reader.completed]
  }
  for (const peer of [1, 2, 3, 4]) put(1, peer, 0)
  put(1, 4, SEEDER_FLAG | COMPLETED_EVENT_FLAG)
  put(2, 1, SEEDER_FLAG)
  // At the time of the removal, the peer is in both the seeder and the leecher set.
  const { peers4 } = store
  const remove = peers4.removeUnit.bind(peers4)
  const seen: number[][] = []
  t.mock.method(peers4, 'removeUnit', (set: Int32Array, at: number, unit: number) => {
    seen.push(scrape(1), scrape(2))
    remove(set, at, unit)
  })
  put(1, 3, SEEDER_FLAG | COMPLETED_EVENT_FLAG)
  assert.deepEqual(seen, [
    [1, 3, 1],
    [1, 0, 0],
  ])
  assert.deepEqual(scrape(1), [2, 2, 2])
})
