// Tests that hashing a run of pieces gives the same result as hashing each piece separately.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { closeSync, mkdtempSync, openSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { Random } from '@skep/testing/sim/random.ts'
import { LEAF_BYTES, leavesOf, merkleRoot } from '../../../wire/bittorrent/merkle.ts'
import { HASH_BYTES, type HashKind, runHashJob } from './job.ts'
import { hashLeaves } from './multi-buffer.ts'

const PIECE_BYTES = 4 * LEAF_BYTES
const sha = (name: string, bytes: Uint8Array): Buffer => createHash(name).update(bytes).digest()

test('hashes adjacent pieces, holes, padding, a truncated file and a short last piece', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-job-'))
  const path = join(folder, 'file')
  const bytes = Buffer.from(new Random(3).bytes(6 * PIECE_BYTES + 777))
  // With batches of two, one batch has a single hole and another has two.
  for (const hole of [1, 4, 5]) bytes.fill(0, hole * PIECE_BYTES, (hole + 1) * PIECE_BYTES)
  writeFileSync(path, bytes)
  const file = openSync(path, 'r')
  t.after(() => {
    closeSync(file)
    rmSync(folder, { recursive: true })
  })
  const wholeFile = { file, offsetBytes: 0, lengthBytes: bytes.length }
  const pieces = Array.from({ length: 7 }, (_, i) => bytes.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES))
  const root = (piece: Uint8Array): Uint8Array =>
    merkleRoot(leavesOf(piece, sha), Math.ceil(piece.length / LEAF_BYTES), sha)
  const expected: Record<HashKind, Uint8Array[]> = {
    sha1: pieces.map((piece) => sha('sha1', piece)),
    merkle: pieces.map(root),
    both: pieces.map((piece) => Buffer.concat([sha('sha1', piece), root(piece)])),
  }
  for (const kind of ['sha1', 'merkle', 'both'] as const)
    assert.deepEqual(
      Buffer.from(runHashJob({ parts: [wholeFile], pieceLengthBytes: PIECE_BYTES, kind })),
      Buffer.concat(expected[kind]),
      kind,
    )

  // The second piece is half data and half padding. Only SHA-1 includes the padding.
  const half = { file, offsetBytes: 2 * PIECE_BYTES, lengthBytes: PIECE_BYTES / 2 }
  const padding = { file: null, offsetBytes: 0, lengthBytes: PIECE_BYTES / 2 }
  const first = { ...wholeFile, lengthBytes: PIECE_BYTES }
  const padded = runHashJob({ parts: [first, half, padding], pieceLengthBytes: PIECE_BYTES, kind: 'both' })
  const data = pieces[2]!.subarray(0, PIECE_BYTES / 2)
  const second = [sha('sha1', Buffer.concat([data, Buffer.alloc(PIECE_BYTES / 2)]))]
  second.push(Buffer.from(merkleRoot(leavesOf(data, sha), 2, sha)))
  assert.deepEqual(Buffer.from(padded), Buffer.concat([expected.both[0]!, ...second]))

  const short = { file, offsetBytes: bytes.length - 5, lengthBytes: PIECE_BYTES }
  const cut = runHashJob({ parts: [short, first], pieceLengthBytes: PIECE_BYTES, kind: 'both' })
  const none = Buffer.alloc(HASH_BYTES.both)
  assert.deepEqual(Buffer.from(cut), Buffer.concat([none, expected.both[0]!]))
})

test('computes leaf hashes for many blocks and for partial blocks', () => {
  const bytes = new Random(4).bytes(19 * LEAF_BYTES + 100)
  for (const length of [0, 1, LEAF_BYTES, 9 * LEAF_BYTES, bytes.length]) {
    const part = bytes.subarray(0, length)
    assert.deepEqual(Buffer.from(hashLeaves(part)), Buffer.from(leavesOf(part, sha)), `${length} bytes`)
  }
})
