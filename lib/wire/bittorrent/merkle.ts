// Per-file Merkle trees of v2 torrents (BEP 52): roots, piece layers, and building and verifying hash proofs.
// The leaf count is a power of two. Leaves beyond the end of the file are all zeros, not hashes of zeros.

import type { Hash } from './contents.ts'

/** Bytes of the file per leaf. The last leaf may cover fewer. */
export const LEAF_BYTES = 16 * 1024
/** Size of a node: a SHA-256 hash. */
export const NODE_BYTES = 32
/** Maximum number of hashes per message, as in libtorrent. It covers the blocks of a 128 MiB piece. */
const MAX_HASHES_PER_MESSAGE = 8192

/** A `hash request` (BEP 52). */
export type HashRequest = {
  /** The Merkle root, which identifies the file. */
  readonly piecesRoot: Uint8Array
  /** The layer of the requested hashes, where 0 is the leaves. */
  readonly baseLayer: number
  /** Index of the first hash in that layer. It is a multiple of `length`. */
  readonly index: number
  /** Number of hashes, a power of two. BEP 52 requires at least 2, but libtorrent also requests 1. */
  readonly length: number
  /**
   * Number of ancestor layers in the proof. Hashes that can be computed from the requested ones are omitted.
   */
  readonly proofLayers: number
}

/** Returns the leaf count of the smallest tree that holds `count` leaves. */
export function treeWidthFor(count: number): number {
  return count <= 1 ? 1 : 2 ** Math.ceil(Math.log2(count))
}

/** Returns the number of layers above the leaves in a tree of the given width. */
export function treeHeightFor(width: number): number {
  return Math.log2(width)
}

/** Cached roots of all-zero subtrees, by height. */
const emptyRootByHeight: Uint8Array[] = [new Uint8Array(NODE_BYTES)]
function emptyRoot(height: number, hash: Hash): Uint8Array {
  while (emptyRootByHeight.length <= height) {
    const below = emptyRootByHeight.at(-1)!
    emptyRootByHeight.push(hashPair(below, below, hash))
  }
  return emptyRootByHeight[height]!
}

function hashPair(left: Uint8Array, right: Uint8Array, hash: Hash): Uint8Array {
  const pair = new Uint8Array(2 * NODE_BYTES)
  pair.set(left)
  pair.set(right, NODE_BYTES)
  return hash('sha256', pair)
}

/**
 * Returns the root of a subtree that is `width` nodes wide at `layer`. `nodes` holds its leading 32-byte
 * hashes, and the rest are padding. Costs about one 64-byte SHA-256 per node.
 */
export function merkleRoot(nodes: Uint8Array, width: number, hash: Hash, layer = 0): Uint8Array {
  let count = nodes.length / NODE_BYTES
  const work = new Uint8Array((count + (count & 1)) * NODE_BYTES)
  work.set(nodes)
  for (let left = width; left > 1; left /= 2) {
    if (count & 1) work.set(emptyRoot(layer, hash), count++ * NODE_BYTES)
    count /= 2
    for (let i = 0; i < count; i++)
      work.set(hash('sha256', work.subarray(i * 2 * NODE_BYTES, (i + 1) * 2 * NODE_BYTES)), i * NODE_BYTES)
    layer++
  }
  return work.subarray(0, NODE_BYTES)
}

/** Returns the leaf hashes of block-aligned data. The last block may be short. */
export function leavesOf(bytes: Uint8Array, hash: Hash): Uint8Array {
  const leaves = new Uint8Array(Math.ceil(bytes.length / LEAF_BYTES) * NODE_BYTES)
  for (let at = 0, to = 0; at < bytes.length; at += LEAF_BYTES, to += NODE_BYTES)
    leaves.set(hash('sha256', bytes.subarray(at, at + LEAF_BYTES)), to)
  return leaves
}

/** True if the request is valid for a file of this size. Its numbers are untrusted u32 values. */
export function isValidHashRequest(request: HashRequest, fileBytes: number): boolean {
  const { baseLayer, index, length, proofLayers } = request
  const height = treeHeightFor(treeWidthFor(Math.ceil(fileBytes / LEAF_BYTES)))
  const layerWidth = 2 ** (height - baseLayer)
  return (
    baseLayer < height &&
    length >= 1 &&
    length <= MAX_HASHES_PER_MESSAGE &&
    (length & (length - 1)) === 0 &&
    index % length === 0 &&
    index + length <= layerWidth &&
    proofLayers < height - baseLayer
  )
}

/** Returns the number of uncle hashes in the proof for a request. */
export function uncleHashCount({ length, proofLayers }: HashRequest): number {
  return Math.max(0, proofLayers - treeHeightFor(length) + 1)
}

/**
 * Computes the node that a response implies, with its position in the tree. `hashes` holds the base hashes
 * and then the proof, for a valid request. Returns null if their number is wrong.
 */
export function verifyProof(
  request: HashRequest,
  hashes: Uint8Array,
  hash: Hash,
): { readonly node: Uint8Array; readonly layer: number; readonly index: number } | null {
  const { length, baseLayer } = request
  const uncles = uncleHashCount(request)
  if (hashes.length !== (length + uncles) * NODE_BYTES) return null
  let node = merkleRoot(hashes.subarray(0, length * NODE_BYTES), length, hash, baseLayer)
  let layer = baseLayer + treeHeightFor(length)
  let index = request.index / length
  for (let i = 0; i < uncles; i++) {
    const uncle = hashes.subarray((length + i) * NODE_BYTES, (length + i + 1) * NODE_BYTES)
    node = index & 1 ? hashPair(uncle, node, hash) : hashPair(node, uncle, hash)
    index >>>= 1
    layer++
  }
  return { node, layer, index }
}

/**
 * Returns the layers from `layer` up to just below the root. `nodes` is the starting layer without padding.
 * Costs about one SHA-256 per node.
 */
export function buildLayersFrom(
  nodes: Uint8Array,
  layer: number,
  fileBytes: number,
  hash: Hash,
): Uint8Array[] {
  const rows = [nodes]
  const height = treeHeightFor(treeWidthFor(Math.ceil(fileBytes / LEAF_BYTES)))
  for (let at = layer; at < height - 1; at++) rows.push(parentLayer(rows.at(-1)!, at, hash))
  return rows
}

/**
 * Builds the response to a valid request. `rows` comes from `buildLayersFrom` and starts at `layer`, which
 * must not be above the request's base layer.
 */
export function buildHashesResponse(
  request: HashRequest,
  rows: readonly Uint8Array[],
  layer: number,
  hash: Hash,
): Uint8Array {
  const { baseLayer, length, index } = request
  const response = new Uint8Array((length + uncleHashCount(request)) * NODE_BYTES)
  copyNodesPadded(response, rows[baseLayer - layer]!, index, length, emptyRoot(baseLayer, hash))
  let at = baseLayer + treeHeightFor(length)
  let node = index / length
  for (let to = length * NODE_BYTES; to < response.length; to += NODE_BYTES) {
    copyNodesPadded(response.subarray(to), rows[at - layer]!, node ^ 1, 1, emptyRoot(at, hash))
    node >>>= 1
    at++
  }
  return response
}

function copyNodesPadded(
  to: Uint8Array,
  row: Uint8Array,
  index: number,
  count: number,
  rest: Uint8Array,
): void {
  for (let i = 0; i < count; i++) {
    const at = (index + i) * NODE_BYTES
    to.set(at < row.length ? row.subarray(at, at + NODE_BYTES) : rest, i * NODE_BYTES)
  }
}

/** Returns the parent layer, without padding. */
function parentLayer(row: Uint8Array, layer: number, hash: Hash): Uint8Array {
  const count = Math.ceil(row.length / (2 * NODE_BYTES))
  const next = new Uint8Array(count * NODE_BYTES)
  for (let i = 0; i < count; i++)
    next.set(
      merkleRoot(row.subarray(i * 2 * NODE_BYTES, (i + 1) * 2 * NODE_BYTES), 2, hash, layer),
      i * NODE_BYTES,
    )
  return next
}
