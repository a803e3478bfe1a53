// Tests that batched hashing matches individual hashing for any piece length and split, and that a piece
// without a batch is still hashed.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { HashBatcher } from './batcher.ts'

/** Returns a batcher that has just seen a high data rate. The clock is frozen so that it keeps batching. */
async function batcherAtHighDataRate(t: TestContext): Promise<HashBatcher> {
  t.mock.method(performance, 'now', () => 0)
  const batcher = new HashBatcher()
  await batcher.sha1([Buffer.alloc(16 << 20)])
  return batcher
}

test('does not batch pieces at a low download rate', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const digest = new HashBatcher().sha1([Buffer.alloc(1000)])
  assert.notEqual(await Promise.race([digest, new Promise(setImmediate)]), undefined)
})

test('returns correct hashes for batches of one to nine pieces and for mixed lengths', async (t) => {
  const random = new Random(1)
  const batcher = await batcherAtHighDataRate(t)
  const lengths = [0, 1, 55, 56, 63, 64, 65, 119, 120, 127, 128, 1000, 65_536, 70_001, 300_001, 262_144]
  const pieces = lengths.flatMap((length, i) =>
    Array.from({ length: 9 - (i % 9) }, () => random.bytes(length)),
  )
  pieces.splice(5, 0, random.bytes(77))
  const hashes = await Promise.all(
    pieces.map((piece) => {
      const cut = Math.floor(piece.length / 128) * 64
      return batcher.sha1([piece.subarray(0, cut), piece.subarray(cut)])
    }),
  )
  for (const [i, piece] of pieces.entries())
    assert.equal(
      Buffer.from(hashes[i]!).toString('hex'),
      createHash('sha1').update(piece).digest('hex'),
      `${piece.length} bytes`,
    )
})

test('flushes a batch as soon as another piece would exceed its memory limit', async (t) => {
  const batcher = await batcherAtHighDataRate(t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  batcher.maxBatchBytes = 2500
  const hashes = Promise.all([1, 2].map((byte) => batcher.sha1([Buffer.alloc(1000, byte)])))
  assert.notEqual(await Promise.race([hashes, new Promise(setImmediate)]), undefined)
})
