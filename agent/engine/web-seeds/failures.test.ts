// Tests which pieces are no longer requested from a web seed after its files fail.

import assert from 'node:assert/strict'
import { test } from 'node:test'
import { encode } from '@skep/wire/bittorrent/bencode.ts'
import { readTorrent } from '../../session/sources.ts'
import { WebSeedFileFailures } from './failures.ts'

const PIECE_BYTES = 16_384
/** File 1 starts inside piece 0 and ends inside piece 10. */
const files = [100, 10 * PIECE_BYTES, 100].map((length, i) => ({ length, path: [String(i)] }))
const info = { files, name: 'a', 'piece length': PIECE_BYTES, pieces: new Uint8Array(20 * 11) }
const { contents } = readTorrent(encode({ info })).file!

function unavailablePieces(failures: WebSeedFileFailures): number[] {
  return [...failures.unavailablePieces()].sort((a, b) => a - b)
}

test('after four corrupt pieces in a file, the web seed is asked only for its pieces that other files share', () => {
  const failures = new WebSeedFileFailures(contents, () => {})
  for (const piece of [1, 2, 3]) failures.recordCorruptPiece(piece)
  assert.deepEqual(unavailablePieces(failures), [1, 2, 3])
  failures.recordCorruptPiece(4)
  failures.clearExpiredBackoffs(Number.POSITIVE_INFINITY)
  assert.deepEqual(unavailablePieces(failures), [1, 2, 3, 4, 5, 6, 7, 8, 9])
})

test('the retry delay of a file doubles, and a piece that spans files is not requested while one of them fails', () => {
  const failures = new WebSeedFileFailures(contents, () => {})
  failures.recordFailedRequest(2, 0, 'gone', 0)
  failures.clearExpiredBackoffs(10_000)
  failures.recordFailedRequest(2, 0, 'gone', 10_000)
  failures.recordFailedRequest(1, 9 * PIECE_BYTES, 'short', 10_000)
  assert.deepEqual(unavailablePieces(failures), [9, 10])
  failures.clearExpiredBackoffs(29_999)
  assert.deepEqual(unavailablePieces(failures), [10])
  failures.clearExpiredBackoffs(30_000)
  assert.deepEqual(unavailablePieces(failures), [])
})
