// Pieces hashed at once have the sums that each has alone, whatever their lengths and wherever they are
// cut; who has no company is hashed as well.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import { Random } from '../../../testing/random.ts'
import { Company } from './company.ts'

/** Much has come just now, and the clock stands still. */
async function fastCompany(t: TestContext): Promise<Company> {
  t.mock.method(performance, 'now', () => 0)
  const company = new Company()
  await company.sum([Buffer.alloc(16 << 20)])
  return company
}

test('the pieces of a slow download wait for no others', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const sum = new Company().sum([Buffer.alloc(1000)])
  assert.notEqual(await Promise.race([sum, new Promise(setImmediate)]), undefined)
})

test('one to nine pieces at once, one alone, and one beside others of another length', async (t) => {
  const random = new Random(1)
  const company = await fastCompany(t)
  const lengths = [0, 1, 55, 56, 63, 64, 65, 119, 120, 127, 128, 1000, 65_536, 70_001, 300_001, 262_144]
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
  const company = await fastCompany(t)
  t.mock.timers.enable({ apis: ['setTimeout'] })
  company.bytesMost = 2500
  const sums = Promise.all([1, 2].map((byte) => company.sum([Buffer.alloc(1000, byte)])))
  assert.notEqual(await Promise.race([sums, new Promise(setImmediate)]), undefined)
})
