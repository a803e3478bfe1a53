// Tests how downloads share the memory for incoming blocks.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { CHUNK_BYTES, MemorySlab } from '../fs/memory.ts'
import { SharedDiskResources } from './disk.ts'

test('gives each of many downloads its share, without a call for each pair of them', () => {
  const [disk, slab] = [new SharedDiskResources(), new MemorySlab(40 * CHUNK_BYTES)]
  const shares: number[] = []
  let callCount = 0
  const consumers = Array.from({ length: 1000 }, (_, i) => ({
    slab,
    pieceLengthBytes: CHUNK_BYTES,
    filesPerPiece: 1,
    onMemoryAvailable() {},
    setMaxPartialPieces(pieces: number) {
      shares[i] = pieces
      callCount++
    },
  }))
  for (const consumer of consumers) disk.register(consumer, true)
  assert.deepEqual(shares, Array(1000).fill(2))
  for (const consumer of consumers.slice(2)) disk.unregister(consumer)
  assert.deepEqual(shares.slice(0, 2), [15, 15])
  assert.ok(callCount < 2000, `${callCount} calls`)
})
