// Tests Merkle trees against a naive implementation and libtorrent's piece layers.

import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { latin1 } from './bencode.ts'
import type { Hash } from './contents.ts'
import {
  buildHashesResponse,
  buildLayersFrom,
  type HashRequest,
  isValidHashRequest,
  LEAF_BYTES,
  leavesOf,
  merkleRoot,
  NODE_BYTES,
  treeHeightFor,
  treeWidthFor,
  verifyProof,
} from './merkle.ts'
import { readMetainfo } from './metainfo.ts'

const hash: Hash = (name, bytes) => createHash(name).update(bytes).digest()

function sha256(...parts: Uint8Array[]) {
  return createHash('sha256').update(Buffer.concat(parts)).digest()
}

/** Builds every layer in full, leaves first, directly from the definition in BEP 52. */
function buildReferenceTree(leaves: Buffer[]): Buffer[][] {
  const layers = [[...leaves]]
  while (layers[0]!.length < treeWidthFor(leaves.length)) layers[0]!.push(Buffer.alloc(NODE_BYTES))
  while (layers.at(-1)!.length > 1) {
    const below = layers.at(-1)!
    layers.push(below.filter((_, i) => i % 2 === 0).map((left, i) => sha256(left, below[2 * i + 1]!)))
  }
  return layers
}

function makeLeaves(count: number) {
  return Array.from({ length: count }, (_, i) => sha256(Buffer.from([i, i >> 8])))
}

test('roots and responses to all valid hash requests match the naive tree', () => {
  for (const count of [1, 2, 3, 5, 8, 11, 33]) {
    const tree = buildReferenceTree(makeLeaves(count))
    const nodes = Buffer.concat(makeLeaves(count))
    const root = tree.at(-1)![0]!
    const fileBytes = count * LEAF_BYTES - 1
    assert(root.equals(merkleRoot(nodes, treeWidthFor(count), hash)))
    const height = treeHeightFor(treeWidthFor(count))
    for (let baseLayer = 0; baseLayer < height; baseLayer++)
      for (let length = 1; length <= 2 ** (height - baseLayer); length *= 2)
        for (let index = 0; index < 2 ** (height - baseLayer); index += length)
          for (let proofLayers = 0; proofLayers < height - baseLayer; proofLayers++) {
            const request: HashRequest = { piecesRoot: root, baseLayer, index, length, proofLayers }
            assert(isValidHashRequest(request, fileBytes))
            const response = buildHashesResponse(request, buildLayersFrom(nodes, 0, fileBytes, hash), 0, hash)
            assert.deepEqual(
              Buffer.from(response.subarray(0, length * NODE_BYTES)),
              Buffer.concat(tree[baseLayer]!.slice(index, index + length)),
            )
            const verified = verifyProof(request, response, hash)
            assert(verified !== null && tree[verified.layer]![verified.index]!.equals(verified.node))
            if (proofLayers === height - baseLayer - 1) assert.equal(verified.layer, height)
            response[response.length - 1]! ^= 1
            assert(!tree[verified.layer]![verified.index]!.equals(verifyProof(request, response, hash)!.node))
          }
  }
})

test('a response built from the piece layer equals one built from the leaves', () => {
  const count = 21
  const tree = buildReferenceTree(makeLeaves(count))
  const pieces = Buffer.concat(tree[2]!.slice(0, Math.ceil(count / 4)))
  const request = { piecesRoot: tree.at(-1)![0]!, baseLayer: 2, index: 4, length: 4, proofLayers: 2 }
  assert(tree.at(-1)![0]!.equals(merkleRoot(pieces, 8, hash, 2)))
  assert.deepEqual(
    buildHashesResponse(request, buildLayersFrom(pieces, 2, count * LEAF_BYTES, hash), 2, hash),
    buildHashesResponse(
      request,
      buildLayersFrom(Buffer.concat(makeLeaves(count)), 0, count * LEAF_BYTES, hash),
      0,
      hash,
    ),
  )
})

test('rejects invalid hash requests', () => {
  const valid = { piecesRoot: new Uint8Array(32), baseLayer: 0, index: 0, length: 4, proofLayers: 1 }
  const file = 8 * LEAF_BYTES
  assert(isValidHashRequest(valid, file))
  for (const invalid of [
    { baseLayer: 3 },
    { baseLayer: 2 ** 32 - 1 },
    { index: 2 },
    { index: 8 },
    { index: 2 ** 32 - 4 },
    { length: 0 },
    { length: 3 },
    { length: 16 },
    { length: 2 ** 31 },
    { proofLayers: 3 },
    { proofLayers: 2 ** 32 - 1 },
  ])
    assert(!isValidHashRequest({ ...valid, ...invalid }, file), JSON.stringify(invalid))
  assert(!isValidHashRequest(valid, 5))
  assert.equal(verifyProof(valid, new Uint8Array(5 * NODE_BYTES - 1), hash), null)
})

test("libtorrent's piece layer hashes to its file's root", () => {
  const read = readMetainfo(readFileSync(new URL('../testdata/metainfo/v2.torrent', import.meta.url)), hash)
  assert(read.ok)
  const { files, pieceLayers } = read.metainfo
  const root = files[0]!.piecesRoot!
  const layer = pieceLayers.get(latin1(root))!
  assert.equal(layer.length, 2 * NODE_BYTES)
  assert.deepEqual(Buffer.from(merkleRoot(layer, 2, hash)), root)
  // The root of a single-block file is its leaf hash.
  assert.deepEqual(Buffer.from(leavesOf(Buffer.from('hello'), hash)), files[2]!.piecesRoot)
})
