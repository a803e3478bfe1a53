// Checks the HalfSipHash implementations against a simple reference, and against fixed values that
// stored data depends on.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { CONNECTION_ID_WINDOW_MS, ConnectionIds } from '../credentials/connection-id.ts'
import { CONTROL } from '../records/control.ts'
import { Hashing } from './hashing.ts'
import { tableLimitsForMemory } from './layout.ts'
import { allocateTableBuffers, Store } from './store.ts'

function rotateLeft(x: number, by: number): number {
  return (x << by) | (x >>> (32 - by))
}

/** Reference HalfSipHash-1-3 without the length word. Returns the state after the last round. */
function referenceSipHashState(
  key: readonly number[],
  words: readonly number[],
): readonly [number, number, number, number] {
  const [k0, k1, k2, k3] = key as [number, number, number, number]
  let [v0, v1, v2, v3] = [k0, k1, k2 ^ 0x6c796765, k3 ^ 0x74656462]
  const round = (): void => {
    v0 = (v0 + v1) | 0
    v1 = rotateLeft(v1, 5) ^ v0
    v0 = rotateLeft(v0, 16)
    v2 = (v2 + v3) | 0
    v3 = rotateLeft(v3, 8) ^ v2
    v0 = (v0 + v3) | 0
    v3 = rotateLeft(v3, 7) ^ v0
    v2 = (v2 + v1) | 0
    v1 = rotateLeft(v1, 13) ^ v2
    v2 = rotateLeft(v2, 16)
  }
  for (const word of words) {
    v3 ^= word
    round()
    v0 ^= word
  }
  v2 ^= 0xff
  for (let i = 0; i < 3; i++) round()
  return [v0, v1, v2, v3]
}

function referenceHalfSipHash(key: readonly number[], words: readonly number[]): number {
  const [, v1, , v3] = referenceSipHashState(key, words)
  return v1 ^ v3
}

test('the optimized hashes match the reference implementation', () => {
  const rng = new Random(23)
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(64 << 20, false), true))
  const { controlWords } = store
  for (let round = 0; round < 2000; round++) {
    const words = Int32Array.from({ length: 9 }, () => (rng.chance(0.1) ? 0 : rng.nextUint32() | 0))
    const key = Array.from({ length: 4 }, () => rng.nextUint32() | 0)
    controlWords.set(key, CONTROL.offsets.hashKey)
    const hashing = new Hashing(store.control.hashKey)
    const at = rng.below(5)
    assert.equal(hashing.hashInfoHash(words, at), referenceHalfSipHash(key, [...words.subarray(at, at + 5)]))
    const port = rng.below(65536)
    assert.equal(hashing.hashIpv4Peer(words[0]!, port), referenceHalfSipHash(key, [words[0]!, port]) >>> 0)
    const units = new Uint16Array(words.buffer)
    assert.equal(hashing.hashUint16s(units, 2, 4), referenceHalfSipHash(key, [words[1]!, words[2]!]) >>> 0)
    assert.equal(hashing.hashUint16s(units, 0, 3), referenceHalfSipHash(key, [words[0]!, units[2]!]) >>> 0)

    controlWords.set(key, CONTROL.offsets.connectionIdKey)
    const window = rng.below(1 << 20)
    controlWords[CONTROL.offsets.connectionIdKeyWindow] = window + (rng.chance(0.5) ? 0 : 1)
    store.control.timeMs = window * CONNECTION_ID_WINDOW_MS
    const ids = new ConnectionIds(store)
    const [a0, a1, a2, a3] = [...words] as [number, number, number, number]
    for (const rest of [[], [a1, a2, a3 === 0 ? 1 : a3]]) {
      const [b1 = 0, b2 = 0, b3 = 0] = rest
      const pair =
        controlWords[CONTROL.offsets.connectionIdKeyWindow]! <= window ? key.slice(0, 2) : key.slice(2)
      const [v0, v1, v2, v3] = referenceSipHashState([...pair, ...pair], [a0, ...rest, window])
      ids.generateForAddress(a0, b1, b2, b3)
      assert.deepEqual(
        [ids.idLowWord, ids.idHighWord],
        [v1 ^ v3, ((v0 ^ v2) & 0xffffff) | ((window & 0xff) << 24)],
      )
      assert.ok(ids.isValidForAddress(ids.idLowWord, ids.idHighWord, a0, b1, b2, b3))
      assert.ok(!ids.isValidForAddress(ids.idLowWord ^ 1, ids.idHighWord, a0, b1, b2, b3))
    }
  }
})

test('hash values match those in existing data directories and snapshots', () => {
  const store = new Store(allocateTableBuffers(tableLimitsForMemory(64 << 20, false), true))
  const { controlWords } = store
  for (const at of [CONTROL.offsets.hashKey, CONTROL.offsets.connectionIdKey])
    controlWords.set([0x03020100, 0x07060504, 0x0b0a0908, 0x0f0e0d0c], at)
  const hashing = new Hashing(store.control.hashKey)
  assert.equal(hashing.hashInfoHash(Int32Array.of(1, 2, 3, 4, 5), 0), 525641609)
  assert.equal(hashing.hashIpv4Peer(0x04030201, 6881), 1476173605)
  assert.equal(hashing.hashUint16s(Uint16Array.of(1, 2, 3, 4), 0, 4), 1348020484)
  const ids = new ConnectionIds(store)
  ids.generateForAddress(0x04030201, 0, 0, 0)
  assert.deepEqual([ids.idLowWord, ids.idHighWord], [-917647320, 6155650])
  ids.generateForAddress(1, 2, 3, 4)
  assert.deepEqual([ids.idLowWord, ids.idHighWord], [-903734542, 1593328])
})
