// Tests the exchange and verification of v2 piece layers (BEP 52).

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { test } from 'node:test'
import { encode, latin1 } from '@skep/wire/bittorrent/bencode.ts'
import { type Hash, readContents } from '@skep/wire/bittorrent/contents.ts'
import { LEAF_BYTES, leavesOf, merkleRoot, NODE_BYTES, treeWidthFor } from '@skep/wire/bittorrent/merkle.ts'
import { PieceRoots } from './piece-layers.ts'

const hash: Hash = (name, bytes) => createHash(name).update(bytes).digest()
const PIECE_BYTES = 2 * LEAF_BYTES
/** More hashes than fit in one request. */
const PIECE_COUNT = 1300

function sha256(text: string) {
  return hash('sha256', Buffer.from(text))
}

const largeFileLayer = Buffer.concat(Array.from({ length: PIECE_COUNT }, (_, i) => sha256(`piece ${i}`)))
const largeFileMerkleRoot = merkleRoot(largeFileLayer, treeWidthFor(PIECE_COUNT), hash, 1)
const smallFileData = Buffer.alloc(LEAF_BYTES + 1, 7)
const smallFileMerkleRoot = merkleRoot(leavesOf(smallFileData, hash), 2, hash)

function makeFileTreeEntry(length: number, root: Uint8Array) {
  return { '': { length, 'pieces root': root } }
}

const parsedContents = readContents(
  encode({
    name: 'n',
    'meta version': 2,
    'piece length': PIECE_BYTES,
    'file tree': {
      a: makeFileTreeEntry(smallFileData.length, smallFileMerkleRoot),
      b: makeFileTreeEntry(PIECE_COUNT * PIECE_BYTES - 5, largeFileMerkleRoot),
      c: makeFileTreeEntry(PIECE_COUNT * PIECE_BYTES - 5, largeFileMerkleRoot),
    },
  }),
  hash,
)
assert(parsedContents.ok)
const { contents } = parsedContents
const knownLayers = new Map([[latin1(largeFileMerkleRoot), largeFileLayer]])

test("returns each piece's Merkle root, and the file's root for a single-piece file", () => {
  const roots = new PieceRoots(contents, knownLayers, hash)
  assert(roots.hasAllHashes)
  assert.deepEqual(roots.expectedRootOf(0), { root: smallFileMerkleRoot, width: 2 })
  assert.deepEqual(roots.expectedRootOf(1 + 7)?.root, sha256('piece 7'))
  assert.deepEqual(roots.expectedRootOf(1 + PIECE_COUNT + 1299)?.root, sha256('piece 1299'))
})

test('requests missing piece layers and accepts only hashes that verify', () => {
  const server = new PieceRoots(contents, knownLayers, hash)
  const roots = new PieceRoots(
    contents,
    new Map([[latin1(largeFileMerkleRoot), largeFileLayer.subarray(32)]]),
    hash,
  )
  assert.equal(roots.expectedRootOf(1), null)
  assert.notEqual(roots.expectedRootOf(0), null)
  const requests = roots.requestsForMissingHashes(100)
  assert.deepEqual(
    requests.map(({ index, length }) => [index, length]),
    [0, 512, 1024].map((index) => [index, 512]),
  )
  assert.equal(roots.requestsForMissingHashes(2).length, 2)
  for (const request of requests) {
    const hashes = server.hashesFor(request)!
    const tampered = Uint8Array.from(hashes)
    tampered[NODE_BYTES]! ^= 1
    assert(!roots.verifyAndAddHashes(request, tampered))
    assert(!roots.verifyAndAddHashes({ ...request, length: 256 }, hashes))
    assert(!roots.hasAllHashes)
    assert(roots.verifyAndAddHashes(request, hashes))
    assert(roots.verifyAndAddHashes(request, hashes), 'receiving the same hashes twice is harmless')
  }
  assert(roots.hasAllHashes)
  assert.deepEqual(
    roots.asPieceLayers(),
    new Map([[latin1(largeFileMerkleRoot), Uint8Array.from(largeFileLayer)]]),
  )
  assert.deepEqual(roots.expectedRootOf(PIECE_COUNT)?.root, Uint8Array.from(sha256('piece 1299')))
})

test('rejects hash requests for piece layers that are not known', () => {
  const server = new PieceRoots(contents, knownLayers, hash)
  const [request] = new PieceRoots(contents, new Map(), hash).requestsForMissingHashes(1)
  assert.notEqual(server.hashesFor(request!), null)
  assert.equal(server.hashesFor({ ...request!, baseLayer: 0 }), null)
  assert.equal(server.hashesFor({ ...request!, piecesRoot: smallFileMerkleRoot }), null)
  assert.equal(server.hashesFor({ ...request!, index: 2 ** 31 }), null)
  assert.equal(new PieceRoots(contents, new Map(), hash).hashesFor(request!), null)
})
