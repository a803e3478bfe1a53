// Prefetching and the bulk copy of peers are pure optimizations. Tests that both give the same results as the
// slow paths.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { bootstrappedTable } from '../bootstrap.case.ts'
import { Announcer } from '../queries/announce.ts'
import { compactRecord, PUT, SEEDER, WORD_ADDRESS, WORD_HASH, WORD_TAG } from '../table/change.ts'
import { C_INDEX_OLD, limitsFor, T_SEEDERS } from '../table/layout.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from './prefetch.ts'

/**
 * Builds a record. Peers share addresses, and those with the same port differ only in the first address byte.
 */
function buildChangeRecord(torrent: number, peer: number): Int32Array {
  const words = new Int32Array(24)
  words[0] = PUT | (peer % 3 === 0 ? 0 : SEEDER) | ((1 + (peer >> 2)) << 16)
  words[WORD_ADDRESS] = 11 + (peer & 3)
  words[WORD_HASH] = torrent
  words[WORD_TAG] = peer + 1
  return words
}

/** Builds a table in which torrent n has n peers. */
function tableWithSwarmSizes(sizes: readonly number[]): ReturnType<typeof bootstrappedTable> {
  const table = bootstrappedTable(limitsFor(16 << 20, false))
  const logged = new Int32Array(24)
  for (const size of sizes)
    for (let peer = 0; peer < size; peer++) {
      compactRecord(buildChangeRecord(size, peer), 0, logged, 0)
      table.apply.table.put(logged, 0)
    }
  return table
}

test('prefetching finds the same torrent records as individual lookups', () => {
  const { store } = tableWithSwarmSizes(Array.from({ length: 100 }, (_, n) => n + 1))
  const prefetcher = new Prefetcher(store)
  const requests = Array.from({ length: MAX_PREFETCH_BATCH }, (_, n) => buildChangeRecord(n, 0))
  for (const [position, words] of requests.entries())
    prefetcher.register(position, words, WORD_HASH, 11, words[0]!, 1)
  prefetcher.prefetchForChanges()
  assert.deepEqual(
    [...prefetcher.torrentHints],
    requests.map((words) => store.torrent(words, WORD_HASH)),
  )
})

test('prefetching finds torrents while the index is being resized', () => {
  const { store, apply } = tableWithSwarmSizes([])
  let count = 0
  while (store.control[C_INDEX_OLD] === 0) apply.table.createTorrent(buildChangeRecord(++count, 0), WORD_HASH)
  const prefetcher = new Prefetcher(store)
  const requests = Array.from({ length: MAX_PREFETCH_BATCH }, (_, n) => buildChangeRecord(count + 1 - n, 0))
  for (const [position, words] of requests.entries())
    prefetcher.register(position, words, WORD_HASH, 11, words[0]!, 1)
  prefetcher.prefetchForResponses()
  const records = requests.map((words) => store.torrent(words, WORD_HASH))
  assert.ok(prefetcher.torrentHints.every((k, position) => k === -1 || k === records[position]))
  // The old index is nearly full, so a few entries lie beyond the probe limit.
  assert.ok(prefetcher.torrentHints.filter((k) => k >= 0).length > MAX_PREFETCH_BATCH * 0.9)
})

test('a torrent lookup ignores a prefetched hint that points to another torrent or to a free record', () => {
  const { store, apply } = tableWithSwarmSizes([1, 2])
  const [one, two] = [1, 2].map((n) => store.torrent(buildChangeRecord(n, 0), WORD_HASH))
  assert.equal(store.torrent(buildChangeRecord(2, 0), WORD_HASH, one), two)
  apply.table.dropTorrent(one!)
  // A free record has an all-zero info_hash, which a client could announce.
  for (const n of [0, 1]) assert.equal(store.torrent(buildChangeRecord(n, 0), WORD_HASH, one), -1)
})

test('copying IPv4 peers into a response in bulk gives the same peers as checking them one by one', () => {
  const sizes = [1, 2, 3, 7, 31, 96, 97, 150, 600]
  const { store } = tableWithSwarmSizes(sizes)
  const [quick, slow] = [new Announcer(store, 5), new Announcer(store, 5)]
  // The last client is not in the swarm.
  for (const size of sizes)
    for (const want of [1, 2, 30, 200])
      for (let peer = 0; peer <= size; peer++) {
        const count = Math.min(want, peer < size ? size - 1 : size)
        const peersOf = (announcer: Announcer, handles: Int32Array | null): string[] => {
          // Size the buffer exactly, to catch overruns.
          const out = new Uint16Array(count * 3)
          assert.ok(announcer.buildResponse(buildChangeRecord(size, peer), 0, want, 1, out, 0, handles))
          assert.equal(announcer.count4, count)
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
  const at = store.torrent(words, WORD_HASH) + T_SEEDERS
  const [announcer, prefetcher] = [new Announcer(store, 1), new Prefetcher(store)]
  for (const root of [-1, store.peers4.words.length / 3 - 2, 2 ** 31 - 1])
    for (const form of [12, 32, 56]) {
      store.torrents.set([root, 40 | (form << 26)], at)
      prefetcher.register(0, words, WORD_HASH, 11, words[0]!, 1)
      prefetcher.prefetchForResponses()
      assert.ok(announcer.buildResponse(words, 0, 30, 1, new Uint16Array(90), 0))
    }
})
