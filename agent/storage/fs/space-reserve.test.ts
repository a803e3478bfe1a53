// Tests which claims fit beside the reserve of free space.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findShortages } from './space-reserve.ts'

const GIB = 1024 ** 3

for (const [minFreeSpace, totalGib, freeGib, needs, expected] of [
  ['auto', 50, 2.5, [2], [true]],
  ['auto', 50, 2.4, [2], [false]],
  ['auto', 20_000, 3, [2, 1], [true, false]],
  [0, 100, 3, [4, 2, 2, 1], [false, true, false, true]],
  ['20%', 100, 25, [6, 5, 0], [false, true, true]],
  [10 * GIB, 100, 5, [1, 0], [false, true]],
] as const)
  test(`grants which of ${needs} GiB fit in ${freeGib} of ${totalGib} GiB beside ${minFreeSpace}`, () => {
    const stats = { bsize: GIB, blocks: totalGib, bavail: freeGib, files: 0, ffree: 0 }
    const claims = needs.map((gib) => ({ neededBytes: gib * GIB }))
    assert.deepEqual(
      findShortages(claims, stats, minFreeSpace).map((shortage) => !shortage),
      expected,
    )
  })

test('refuses nothing if the reserve is off', () => {
  const stats = { bsize: GIB, blocks: 100, bavail: 1, files: 0, ffree: 0 }
  assert.deepEqual(findShortages([{ neededBytes: 200 * GIB }], stats, 'off'), [])
})
