// Pins the default piece length. It is part of the info-hash, and a Torrent resource whose copies are lost
// can be fetched again only if a later release gives the same files the same info-hash.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { defaultPieceLengthFor } from './info.ts'

test('the default piece length doubles at the same sizes in every release', () => {
  const limitsBytes = [
    2_684_355, 10_737_418, 42_949_673, 171_798_692, 687_194_767, 2_748_779_069, 10_995_116_278,
    43_980_465_111, 175_921_860_444, 703_687_441_777,
  ]
  for (const [i, limit] of limitsBytes.entries())
    assert.deepEqual([limit, limit + 1].map(defaultPieceLengthFor), [16_384 << i, 32_768 << i])
  assert.equal(defaultPieceLengthFor(2 ** 50), 16 << 20)
})
