// Prefetching and the bulk copy of peers are pure optimizations. Tests that both give the same results as the
// slow paths.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../fixtures/bootstrap.ts'
import { Announcer } from '../queries/announce.ts'
import {
  CHANGE_ADDRESS_OFFSET,
  CHANGE_IDENTITY_TAG_OFFSET,
  CHANGE_INFO_HASH_OFFSET,
  copyRecordToLogFormat,
  KIND_PUT_PEER,
  SEEDER_FLAG,
} from '../table/change.ts'
import { tableLimitsForMemory } from '../table/layout.ts'
import { setOf } from '../table/peer-set.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from './prefetch.ts'

/**
 * Builds the change record of test peer number `peer`. Each group of four peers shares a port and differs
 * only in the first address byte.
 */
function buildChangeRecord(torrent: number, peer: number): Int32Array {
  const words = new Int32Array(24)
  words[0] = KIND_PUT_PEER | (peer % 3 === 0 ? 0 : SEEDER_FLAG) | ((1 + (peer >> 2)) << 16)
  words[CHANGE_ADDRESS_OFFSET] = 11 + (peer & 3)
  words[CHANGE_INFO_HASH_OFFSET] = torrent
  words[CHANGE_IDENTITY_TAG_OFFSET] = peer + 1
  return words
}

/** Builds a table in which torrent n has n peers. */
function tableWithSwarmSizes(sizes: readonly number[]): ReturnType<typeof bootstrappedTable> {
  const table = bootstrappedTable(tableLimitsForMemory(16 << 20, false))
  const logged = new Int32Array(24)
  for (const size of sizes)
    for (let peer = 0; peer < size; peer++) {
      copyRecordToLogFormat(buildChangeRecord(size, peer), 0, logged, 0)
      table.apply.tableWriter.applyPutPeerRecord(logged, 0)
    }
  return table
}

test('prefetching finds the same torrent records as individual lookups', () => {
  const { store } = tableWithSwarmSizes(Array.from({ length: 100 }, (_, n) => n + 1))
  const prefetcher = new Prefetcher(store)
  const requests = Array.from({ length: MAX_PREFETCH_BATCH }, (_, n) => buildChangeRecord(n, 0))
  for (const [position, words] of requests.entries())
    prefetcher.queueTorrentForPrefetch(position, words, CHANGE_INFO_HASH_OFFSET, 11, words[0]!, 1)
  prefetcher.prefetchForChanges()
  assert.deepEqual(
    [...prefetcher.likelyTorrentOffsets],
    requests.map((words) => store.findTorrentOffset(words, CHANGE_INFO_HASH_OFFSET)),
  )
})

test('prefetching finds torrents while the index is being resized', () => {
  const { store, apply } = tableWithSwarmSizes([])
  let count = 0
  while (store.control.oldIndexLog2Size === 0)
    apply.tableWriter.createTorrent(buildChangeRecord(++count, 0), CHANGE_INFO_HASH_OFFSET)
  const prefetcher = new Prefetcher(store)
  const requests = Array.from({ length: MAX_PREFETCH_BATCH }, (_, n) => buildChangeRecord(count + 1 - n, 0))
  for (const [position, words] of requests.entries())
    prefetcher.queueTorrentForPrefetch(position, words, CHANGE_INFO_HASH_OFFSET, 11, words[0]!, 1)
  prefetcher.prefetchForResponses()
  const records = requests.map((words) => store.findTorrentOffset(words, CHANGE_INFO_HASH_OFFSET))
  assert.ok(prefetcher.likelyTorrentOffsets.every((k, position) => k === -1 || k === records[position]))
  // The index that is being replaced is nearly full, so prefetching gives up on a few torrents. It must find
  // over 90 %.
  assert.ok(prefetcher.likelyTorrentOffsets.filter((k) => k >= 0).length > MAX_PREFETCH_BATCH * 0.9)
})

test('a torrent lookup ignores a prefetched hint that points to another torrent or to a free record', () => {
  const { store, apply } = tableWithSwarmSizes([1, 2])
  const [one, two] = [1, 2].map((n) =>
    store.findTorrentOffset(buildChangeRecord(n, 0), CHANGE_INFO_HASH_OFFSET),
  )
  assert.equal(store.findTorrentOffset(buildChangeRecord(2, 0), CHANGE_INFO_HASH_OFFSET, one), two)
  apply.tableWriter.dropTorrent(one!)
  // A free record has an all-zero info_hash, which a client could announce.
  for (const n of [0, 1])
    assert.equal(store.findTorrentOffset(buildChangeRecord(n, 0), CHANGE_INFO_HASH_OFFSET, one), -1)
})

test('copying IPv4 peers into a response in bulk gives the same peers as checking them one by one', () => {
  const sizes = [1, 2, 3, 7, 31, 96, 97, 150, 600]
  const { store } = tableWithSwarmSizes(sizes)
  const [quick, slow] = [new Announcer(store, 5), new Announcer(store, 5)]
  // For each swarm size, request peers as every member of the swarm and as one client that is not in it.
  for (const size of sizes)
    for (const want of [1, 2, 30, 200])
      for (let peer = 0; peer <= size; peer++) {
        const count = Math.min(want, peer < size ? size - 1 : size)
        const peersOf = (announcer: Announcer, handles: Int32Array | null): string[] => {
          // Size the buffer exactly, to catch overruns.
          const out = new Uint16Array(count * 3)
          assert.ok(announcer.buildResponse(buildChangeRecord(size, peer), 0, want, 1, out, 0, handles))
          assert.equal(announcer.ipv4PeersWritten, count)
          return Array.from({ length: count }, (_, i) => `${out[i * 3]}:${out[i * 3 + 2]}`).sort()
        }
        const peers = peersOf(quick, null)
        assert.deepEqual(peers, peersOf(slow, new Int32Array(want)))
        assert.equal(new Set(peers).size, count)
      }
})

test('does not throw when it reads a peer set that the writer has only partly updated', () => {
  const { store } = tableWithSwarmSizes([20])
  const words = buildChangeRecord(20, 1)
  const at = setOf(store.pairOffsetOf(store.findTorrentOffset(words, CHANGE_INFO_HASH_OFFSET), false), true)
  const [announcer, prefetcher] = [new Announcer(store, 1), new Prefetcher(store)]
  for (const root of [-1, store.peers4.unitInt32s.length / 3 - 2, 2 ** 31 - 1])
    for (const form of [12, 32, 56]) {
      store.torrentRecords.set([root, 40 | (form << 26)], at)
      prefetcher.queueTorrentForPrefetch(0, words, CHANGE_INFO_HASH_OFFSET, 11, words[0]!, 1)
      prefetcher.prefetchForResponses()
      assert.ok(announcer.buildResponse(words, 0, 30, 1, new Uint16Array(90), 0))
    }
})
