// Pieces hashed at once have the sums that each has alone, whatever their lengths and wherever they are
// cut; who has no company is hashed as well.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { Random } from '../../../testing/random.ts'
import { Company } from './company.ts'

test('one to nine pieces at once, one alone, and one beside others of another length', async () => {
  const random = new Random(1)
  const company = new Company()
  const lengths = [0, 1, 55, 56, 63, 64, 65, 119, 120, 127, 128, 1000, 65_536, 70_001]
  const pieces = lengths.flatMap((length, i) =>
    Array.from({ length: 9 - (i % 9) }, () => random.bytes(length)),
  )
  pieces.splice(5, 0, random.bytes(77))
  const sums = await Promise.all(
    pieces.map((piece) => {
      const cut = Math.floor(piece.length / 128) * 64
      return company.sum([piece.subarray(0, cut), piece.subarray(cut)])
    }),
  )
  for (const [i, piece] of pieces.entries())
    assert.equal(
      Buffer.from(sums[i]!).toString('hex'),
      createHash('sha1').update(piece).digest('hex'),
      `${piece.length} bytes`,
    )
})

test('pieces that have filled their share of the memory wait for no others', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const company = new Company()
  company.bytesMost = 2500
  const sums = Promise.all([1, 2].map((byte) => company.sum([Buffer.alloc(1000, byte)])))
  assert.notEqual(await Promise.race([sums, new Promise(setImmediate)]), undefined)
})
