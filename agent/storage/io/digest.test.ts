// Tests that v2 piece verification does not depend on how the input is split.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { LEAF_BYTES, leavesOf, merkleRoot } from '@skep/wire/bittorrent/merkle.ts'
import { merkleDigest } from './digest.ts'

test('verifies a piece against its Merkle root for any number of leaves per update and detects a flipped bit', async () => {
  const piece = Buffer.from(Array.from({ length: 5 * LEAF_BYTES + 7 }, (_, i) => i % 251))
  const sha = (name: string, bytes: Uint8Array) => createHash(name).update(bytes).digest()
  const root = merkleRoot(leavesOf(piece, sha), 8, sha)
  for (const part of [LEAF_BYTES, 4 * LEAF_BYTES, piece.length]) {
    const verify = async (bytes: Buffer) => {
      const digest = merkleDigest(() => ({ root, width: 8 }))
      for (let at = 0; at < bytes.length; at += part) digest.update(bytes.subarray(at, at + part))
      return digest.matchesExpectedHash()
    }
    assert.equal(await verify(piece), true)
    const wrong = Buffer.from(piece)
    wrong[70_000]! ^= 1
    assert.equal(await verify(wrong), false)
  }
})
