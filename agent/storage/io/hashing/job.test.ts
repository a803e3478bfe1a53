// Tests that hashing a run of pieces gives the same result as hashing each piece separately.

import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createHash } from 'node:crypto'
import {
  closeSync,
  ftruncateSync,
  mkdtempSync,
  openSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
  writeSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { disableNativeCalls } from '@skep/testing/native.ts'
import { Random } from '@skep/testing/sim/random.ts'
import { LEAF_BYTES, leavesOf, merkleRoot } from '@skep/wire/bittorrent/merkle.ts'
import { unpackFileState } from '../../fs/file-state.ts'
import { createTempDir } from '../../sim/torrent.ts'
import { hashLeaves } from './hash.ts'
import { HASH_BYTES_BY_KIND, type HashKind, runHashJob } from './job.ts'

const PIECE_BYTES = 4 * LEAF_BYTES

function computeDigest(name: string, bytes: Uint8Array): Buffer {
  return createHash(name).update(bytes).digest()
}

test('a hash job handles adjacent pieces, all-zero pieces, padding, unreadable files and a short last piece', (t) => {
  const folder = mkdtempSync(join(tmpdir(), 'skep-job-'))
  const path = join(folder, 'file')
  const bytes = Buffer.from(new Random(3).bytes(6 * PIECE_BYTES + 777))
  // Zero three pieces, so that when pieces are hashed in pairs, one pair has one zero piece and another has
  // two.
  for (const hole of [1, 4, 5]) bytes.fill(0, hole * PIECE_BYTES, (hole + 1) * PIECE_BYTES)
  writeFileSync(path, bytes)
  t.after(() => rmSync(folder, { recursive: true }))
  const wholeFile = { path, offsetBytes: 0, lengthBytes: bytes.length }
  const pieces = Array.from({ length: 7 }, (_, i) => bytes.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES))
  const root = (piece: Uint8Array): Uint8Array =>
    merkleRoot(leavesOf(piece, computeDigest), Math.ceil(piece.length / LEAF_BYTES), computeDigest)
  const expected: Record<HashKind, Uint8Array[]> = {
    sha1: pieces.map((piece) => computeDigest('sha1', piece)),
    merkle: pieces.map(root),
    both: pieces.map((piece) => Buffer.concat([computeDigest('sha1', piece), root(piece)])),
  }
  for (const kind of ['sha1', 'merkle', 'both'] as const)
    assert.deepEqual(
      Buffer.from(runHashJob({ inputRanges: [wholeFile], pieceLengthBytes: PIECE_BYTES, kind }).hashes),
      Buffer.concat(expected[kind]),
      kind,
    )

  // The second piece is half data and half padding. Only SHA-1 includes the padding.
  const half = { path, offsetBytes: 2 * PIECE_BYTES, lengthBytes: PIECE_BYTES / 2 }
  const padding = { path: null, offsetBytes: 0, lengthBytes: PIECE_BYTES / 2 }
  const first = { ...wholeFile, lengthBytes: PIECE_BYTES }
  const padded = runHashJob({
    inputRanges: [first, half, padding],
    pieceLengthBytes: PIECE_BYTES,
    kind: 'both',
  })
  const data = pieces[2]!.subarray(0, PIECE_BYTES / 2)
  const second = [computeDigest('sha1', Buffer.concat([data, Buffer.alloc(PIECE_BYTES / 2)]))]
  second.push(Buffer.from(merkleRoot(leavesOf(data, computeDigest), 2, computeDigest)))
  assert.deepEqual(Buffer.from(padded.hashes), Buffer.concat([expected.both[0]!, ...second]))

  const short = { path, offsetBytes: bytes.length - 5, lengthBytes: PIECE_BYTES }
  const cut = runHashJob({ inputRanges: [short, first], pieceLengthBytes: PIECE_BYTES, kind: 'both' })
  const none = Buffer.alloc(HASH_BYTES_BY_KIND.both)
  assert.deepEqual(Buffer.from(cut.hashes), Buffer.concat([none, expected.both[0]!]))

  execFileSync('mkfifo', [join(folder, 'fifo')])
  const descriptors = readdirSync('/dev/fd')
  for (const other of [folder, join(folder, 'missing'), join(folder, 'fifo'), '/dev/zero']) {
    const inputRanges = [{ ...first, path: other }, first]
    const { hashes, states } = runHashJob({ inputRanges, pieceLengthBytes: PIECE_BYTES, kind: 'both' })
    assert.deepEqual(hashes, cut.hashes, other)
    assert.deepEqual(
      [0, 1].map((i) => unpackFileState(states, i)?.sizeBytes),
      [undefined, BigInt(bytes.length)],
    )
  }
  assert.deepEqual(readdirSync('/dev/fd'), descriptors)
})

test('holes hash as zeros without being read, and end with their file', { skip: !hasNativeCalls() }, (t) => {
  const path = join(createTempDir(), 'sparse')
  const bytes = Buffer.alloc(100 * PIECE_BYTES)
  const fd = openSync(path, 'w')
  for (const at of [10 * PIECE_BYTES - 1, 40.5 * PIECE_BYTES])
    writeSync(fd, bytes.fill(1, at, at + 2), at, 2, at)
  ftruncateSync(fd, bytes.length - 1)
  closeSync(fd)
  const expected = Array.from({ length: 101 }, (_, i) =>
    i < 99 ? computeDigest('sha1', bytes.subarray(i * PIECE_BYTES, (i + 1) * PIECE_BYTES)) : Buffer.alloc(20),
  )
  const inputRanges = [{ path, offsetBytes: 0, lengthBytes: expected.length * PIECE_BYTES }]
  const totalReadBytes = () => Number(/rchar: (\d+)/.exec(readFileSync('/proc/thread-self/io', 'utf8'))![1])
  const countReadPieces = (): number => {
    const before = totalReadBytes()
    const { hashes } = runHashJob({ inputRanges, pieceLengthBytes: PIECE_BYTES, kind: 'sha1' })
    assert.deepEqual(Buffer.from(hashes), Buffer.concat(expected))
    return (totalReadBytes() - before) / PIECE_BYTES
  }
  assert.ok(countReadPieces() < 10)
  disableNativeCalls(t)
  assert.ok(countReadPieces() > 99)
})

test('computes leaf hashes for many blocks and for partial blocks', () => {
  const bytes = new Random(4).bytes(19 * LEAF_BYTES + 100)
  for (const length of [0, 1, LEAF_BYTES, 9 * LEAF_BYTES, bytes.length]) {
    const part = bytes.subarray(0, length)
    assert.deepEqual(
      Buffer.from(hashLeaves(part)),
      Buffer.from(leavesOf(part, computeDigest)),
      `${length} bytes`,
    )
  }
})
