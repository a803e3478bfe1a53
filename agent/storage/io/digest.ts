// Verifies pieces against the torrent's hashes, either incrementally or from a precomputed hash. Hybrid
// torrents are verified by their v1 SHA-1 hashes, because not every peer supports v2.

import { createHash, type Hash } from 'node:crypto'
import { type HashInputChunks, optimalLaneCount } from '@skep/native/multi-buffer.ts'
import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { LEAF_BYTES, merkleRoot, treeHeightFor, treeWidthFor } from '@skep/wire/bittorrent/merkle.ts'
import type { PieceRoots } from '../../torrent/state/piece-layers.ts'
import type { HashBatcher } from './hashing/batcher.ts'
import { hash, hashLeaves } from './hashing/hash.ts'
import type { HashKind } from './hashing/job.ts'

const SHA1_BYTES = 20

export type PieceDigest = {
  /** In a v2-only torrent, each update but the last must be a multiple of 16 KiB. */
  update(bytes: Uint8Array): void
  /**
   * Verifies a piece that is entirely in memory, given as whole chunks. This is faster than `update`, so
   * callers should not hash the piece beforehand. Null if no faster method is available.
   */
  readonly verifyInMemory: ((parts: HashInputChunks) => Promise<boolean>) | null
  /** True if the hash matches. Call it after the last `update`. */
  matchesExpectedHash(): boolean | Promise<boolean>
}

/** Verifies the pieces of one torrent. */
export type PieceVerifier = {
  readonly hashKind: HashKind
  /** False if the piece's expected hash is not known yet, as in a v2 torrent from a magnet link. */
  knowsExpectedHash(piece: number): boolean
  knowsAllExpectedHashes(): boolean
  /** Returns an incremental digest for the piece. Bytes must be supplied in order. */
  createDigest(piece: number): PieceDigest
  /**
   * True if the hash, as computed by a hashing thread for the algorithm `hashKind`, matches the piece. False
   * for null.
   */
  matchesExpectedHash(piece: number, actual: Uint8Array | null): boolean
  /**
   * Returns a 20-byte block hash for comparing blocks: SHA-1 for v1 torrents, otherwise the truncated SHA-256
   * leaf hash.
   */
  blockHash(block: Uint8Array): Uint8Array
}

/**
 * Creates the verifier for a torrent. `roots` is required for v2-only torrents; verification waits until a
 * piece's root is known.
 */
export function createPieceVerifier(
  contents: Contents,
  roots: PieceRoots | null,
  batcher: HashBatcher,
): PieceVerifier {
  const { pieceHashes } = contents
  const name = contents.infoHashV2 === null ? 'sha1' : 'sha256'
  const blockHash = (block: Uint8Array): Uint8Array => hash(name, block).subarray(0, SHA1_BYTES)
  if (pieceHashes !== null) {
    const expected = (piece: number): Uint8Array =>
      pieceHashes.subarray(piece * SHA1_BYTES, (piece + 1) * SHA1_BYTES)
    return {
      hashKind: 'sha1',
      blockHash,
      knowsExpectedHash: () => true,
      knowsAllExpectedHashes: () => true,
      createDigest: (piece) => sha1Digest(expected(piece), batcher),
      matchesExpectedHash: (piece, actual) =>
        actual !== null && Buffer.compare(actual, expected(piece)) === 0,
    }
  }
  if (roots === null) throw new Error('a v2 torrent needs its piece layers')
  return {
    hashKind: 'merkle',
    blockHash,
    knowsExpectedHash: (piece) => roots.expectedRootOf(piece) !== null,
    knowsAllExpectedHashes: () => roots.hasAllHashes,
    createDigest: (piece) =>
      merkleDigest(() => roots.expectedRootOf(piece) ?? roots.waitForExpectedRoot(piece)),
    matchesExpectedHash(piece, actual) {
      const expected = roots.expectedRootOf(piece)
      if (actual === null || expected === null) return false
      const width = treeWidthFor(Math.ceil(pieceBytes(contents, piece) / LEAF_BYTES))
      const root = merkleRoot(actual, expected.width / width, hash, treeHeightFor(width))
      return Buffer.compare(root, expected.root) === 0
    },
  }
}

/**
 * The expected Merkle root of a piece and its number of leaves (`width`). Null if the root will never be
 * known.
 */
type ExpectedMerkleRoot = ReturnType<PieceRoots['expectedRootOf']>

/** Returns a digest for a v1 piece. `expected` is its 20-byte SHA-1 hash (BEP 3). */
function sha1Digest(expected: Uint8Array, batcher: HashBatcher): PieceDigest {
  let hash: Hash | null = null
  return {
    update: (bytes) => void (hash ??= createHash('sha1')).update(bytes),
    matchesExpectedHash: () => hash?.digest().equals(expected) ?? false,
    verifyInMemory:
      optimalLaneCount() > 1
        ? async (parts) => Buffer.compare(await batcher.sha1(parts), expected) === 0
        : null,
  }
}

/** Returns a digest for a v2 piece (BEP 52). `expected` is called only after all data has been hashed. */
export function merkleDigest(expected: () => ExpectedMerkleRoot | Promise<ExpectedMerkleRoot>): PieceDigest {
  const leaves: Uint8Array[] = []
  return {
    verifyInMemory: null,
    update: (bytes) => void leaves.push(hashLeaves(bytes)),
    async matchesExpectedHash() {
      const expectedHash = await expected()
      return (
        expectedHash !== null &&
        Buffer.from(expectedHash.root).equals(merkleRoot(Buffer.concat(leaves), expectedHash.width, hash))
      )
    },
  }
}
