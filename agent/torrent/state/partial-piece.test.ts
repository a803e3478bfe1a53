// Tests that a block becomes free only when no peer has an outstanding request for it.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { makeFakeTorrentContents } from '../../sim/world.ts'
import { BLOCK_BYTES, PartialPiece } from './partial-piece.ts'

test('a block requested from two peers can be requested again once both requests are released, in either order', () => {
  for (const order of [
    [1, 2],
    [2, 1],
  ]) {
    const partial = new PartialPiece(4)
    partial.resetForPiece(makeFakeTorrentContents(2, 4 * BLOCK_BYTES), 0, 0)
    const block = partial.assignNextBlockToPeer(1)
    partial.recordDuplicateRequest(block, 2)
    assert.equal(partial.releaseRequest(order[0]!, block), false)
    assert.equal(partial.unrequestedCount, 3)
    assert.equal(partial.releaseRequest(order[1]!, block), true)
    assert.equal(partial.unrequestedCount, 4)
  }
})
