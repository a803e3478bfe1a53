// Reading ahead and the quick copy of peers may change nothing but time: both are held against the slow way.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Announcer } from './announce.ts'
import { bornTable } from './born.case.ts'
import { compact, PUT, SEEDER, WORD_ADDRESS, WORD_HASH, WORD_TAG } from './change.ts'
import { C_INDEX_OLD, limitsFor, T_SEEDERS } from './layout.ts'
import { AHEAD_MOST, ReadAhead } from './read-ahead.ts'

/** Peers share addresses, and those of one port differ in their first bytes alone. */
function record(torrent: number, peer: number): Int32Array {
  const words = new Int32Array(24)
  words[0] = PUT | (peer % 3 === 0 ? 0 : SEEDER) | ((1 + (peer >> 2)) << 16)
  words[WORD_ADDRESS] = 11 + (peer & 3)
  words[WORD_HASH] = torrent
  words[WORD_TAG] = peer + 1
  return words
}

/** Torrent n has n peers. */
function tableOf(sizes: readonly number[]): ReturnType<typeof bornTable> {
  const born = bornTable(limitsFor(16 << 20, false))
  const logged = new Int32Array(24)
  for (const size of sizes)
    for (let peer = 0; peer < size; peer++) {
      compact(record(size, peer), 0, logged, 0)
      born.apply.table.put(logged, 0)
    }
  return born
}

test('a batch finds the records that each of its announces would find', () => {
  const { store } = tableOf(Array.from({ length: 100 }, (_, n) => n + 1))
  const ahead = new ReadAhead(store)
  const asked = Array.from({ length: AHEAD_MOST }, (_, n) => record(n, 0))
  for (const [place, words] of asked.entries()) ahead.note(place, words, WORD_HASH, 11, words[0]!, 1)
  ahead.forChanges()
  assert.deepEqual(
    [...ahead.guesses],
    asked.map((words) => store.torrent(words, WORD_HASH)),
  )
})

test('and those of an index that stands half way to its next level', () => {
  const { store, apply } = tableOf([])
  let count = 0
  while (store.control[C_INDEX_OLD] === 0) apply.table.create(record(++count, 0), WORD_HASH)
  const ahead = new ReadAhead(store)
  const asked = Array.from({ length: AHEAD_MOST }, (_, n) => record(count + 1 - n, 0))
  for (const [place, words] of asked.entries()) ahead.note(place, words, WORD_HASH, 11, words[0]!, 1)
  ahead.forAnswers()
  const records = asked.map((words) => store.torrent(words, WORD_HASH))
  assert.ok(ahead.guesses.every((k, place) => k === -1 || k === records[place]))
  // The old level is nearly full, so a few lie further than is looked.
  assert.ok(ahead.guesses.filter((k) => k >= 0).length > AHEAD_MOST * 0.9)
})

test('a guess is not believed when its record is another torrent’s, or nobody’s', () => {
  const { store, apply } = tableOf([1, 2])
  const [one, two] = [1, 2].map((n) => store.torrent(record(n, 0), WORD_HASH))
  assert.equal(store.torrent(record(2, 0), WORD_HASH, one), two)
  apply.table.drop(one!)
  // A free record has an info_hash of zeros, and anybody may announce that.
  for (const n of [0, 1]) assert.equal(store.torrent(record(n, 0), WORD_HASH, one), -1)
})

test('peers that are copied without a look are those that a look at each would choose', () => {
  const sizes = [1, 2, 3, 7, 31, 96, 97, 150, 600]
  const { store } = tableOf(sizes)
  const [quick, slow] = [new Announcer(store, 5), new Announcer(store, 5)]
  // The last one is a stranger.
  for (const size of sizes)
    for (const want of [1, 2, 30, 200])
      for (let peer = 0; peer <= size; peer++) {
        const count = Math.min(want, peer < size ? size - 1 : size)
        const peersOf = (announcer: Announcer, handles: Int32Array | null): string[] => {
          // Not a byte more than the answer takes.
          const out = new Uint16Array(count * 3)
          assert.ok(announcer.answer(record(size, peer), 0, want, 1, out, 0, handles))
          assert.equal(announcer.count4, count)
          return Array.from({ length: count }, (_, i) => `${out[i * 3]}:${out[i * 3 + 2]}`).sort()
        }
        const peers = peersOf(quick, null)
        assert.deepEqual(peers, peersOf(slow, new Int32Array(want)))
        assert.equal(new Set(peers).size, count)
      }
})

test('a set that is seen half written throws nothing', () => {
  const { store } = tableOf([20])
  const words = record(20, 1)
  const at = store.torrent(words, WORD_HASH) + T_SEEDERS
  const [announcer, ahead] = [new Announcer(store, 1), new ReadAhead(store)]
  for (const root of [-1, store.peers4.words.length / 3 - 2, 2 ** 31 - 1])
    for (const form of [12, 32, 56]) {
      store.torrents.set([root, 40 | (form << 26)], at)
      ahead.note(0, words, WORD_HASH, 11, words[0]!, 1)
      ahead.forAnswers()
      assert.ok(announcer.answer(words, 0, 30, 1, new Uint16Array(90), 0))
    }
})
