// Whether a piece is what its torrent says: hashed part by part, in order, or known by its sum. Where there
// is a version 1, its SHA-1 decides, since not every peer knows more. Refuses: to know where bytes lie.

import { createHash, type Hash, hash } from 'node:crypto'
import { type Contents, pieceBytes } from '../../wire/contents.ts'
import { heightOf, LEAF_BYTES, merkleRoot, widthOf } from '../../wire/merkle.ts'
import type { PieceRoots } from '../torrent/piece-roots.ts'
import type { Company } from './hashing/company.ts'
import type { Sums } from './hashing/job.ts'
import { lanesCount, leavesAtOnce, type Parts } from './hashing/lanes.ts'

const SHA1_BYTES = 20

export type Digest = {
  update(bytes: Uint8Array): void
  /**
   * The same for a piece that lies whole in memory, in whole chunks: cheaper, so that nothing need be hashed
   * before. Null: there is no cheaper way.
   */
  readonly rightAtOnce: ((parts: Parts) => Promise<boolean>) | null
  /** Once all was said. */
  right(): boolean | Promise<boolean>
}

/** How the pieces of one torrent are judged. */
export type Judge = {
  readonly sums: Sums
  /** False if the piece's expected hash is not known yet, as in a v2 torrent from a magnet link. */
  knows(piece: number): boolean
  knowsAll(): boolean
  /** Of a piece whose bytes come one after the other. */
  digest(piece: number): Digest
  /** `sum`: as a hashing thread gives it for `sums`; null: there is none. */
  right(piece: number, sum: Uint8Array | null): boolean
  /**
   * By which blocks are told apart, 20 bytes: where there is a version 2, the first of the block's hash in
   * its tree.
   */
  blockSum(block: Uint8Array): Uint8Array
}

/** `roots`: of a torrent of version 2 alone; pieces whose root is not known yet wait for it. */
export function judgeOf(contents: Contents, roots: PieceRoots | null, company: Company): Judge {
  const { pieceHashes } = contents
  const name = contents.infoHashV2 === null ? 'sha1' : 'sha256'
  const blockSum = (block: Uint8Array): Uint8Array => hash(name, block, 'buffer').subarray(0, SHA1_BYTES)
  if (pieceHashes !== null) {
    const expected = (piece: number): Uint8Array =>
      pieceHashes.subarray(piece * SHA1_BYTES, (piece + 1) * SHA1_BYTES)
    return {
      sums: 'sha1',
      blockSum,
      knows: () => true,
      knowsAll: () => true,
      digest: (piece) => sha1Digest(expected(piece), company),
      right: (piece, sum) => sum !== null && Buffer.compare(sum, expected(piece)) === 0,
    }
  }
  if (roots === null) throw new Error('a torrent of version 2 without the roots of its pieces')
  return {
    sums: 'tree',
    blockSum,
    knows: (piece) => roots.of(piece) !== null,
    knowsAll: () => roots.complete,
    digest: (piece) => merkleDigest(() => roots.of(piece) ?? roots.known(piece)),
    right(piece, sum) {
      const expected = roots.of(piece)
      if (sum === null || expected === null) return false
      const width = widthOf(Math.ceil(pieceBytes(contents, piece) / LEAF_BYTES))
      const root = merkleRoot(sum, expected.width / width, hashed, heightOf(width))
      return Buffer.compare(root, expected.root) === 0
    },
  }
}

/** What a piece has to lead to: the root of a tree that has `width` leaves; null: it will never be known. */
type Expected = ReturnType<PieceRoots['of']>

const hashed = (name: string, bytes: Uint8Array): Uint8Array => hash(name, bytes, 'buffer')

/** `expected`: 20 bytes (BEP 3). */
function sha1Digest(expected: Uint8Array, company: Company): Digest {
  let hash: Hash | null = null
  return {
    update: (bytes) => void (hash ??= createHash('sha1')).update(bytes),
    right: () => hash?.digest().equals(expected) ?? false,
    rightAtOnce:
      lanesCount() > 1 ? async (parts) => Buffer.compare(await company.sum(parts), expected) === 0 : null,
  }
}

/** `expected` is asked once all was said. */
export function merkleDigest(expected: () => Expected | Promise<Expected>): Digest {
  const leaves: Uint8Array[] = []
  /** Of a block that came in parts. */
  let begun: Hash | null = null
  let begunBytes = 0
  return {
    rightAtOnce: null,
    update(bytes) {
      const whole = begunBytes > 0 ? 0 : bytes.length - (bytes.length % LEAF_BYTES)
      if (whole > 0) leaves.push(leavesAtOnce(bytes.subarray(0, whole)))
      for (let at = whole; at < bytes.length; ) {
        const part = bytes.subarray(at, at + LEAF_BYTES - begunBytes)
        at += part.length
        begun = (begun ?? createHash('sha256')).update(part)
        begunBytes = (begunBytes + part.length) % LEAF_BYTES
        if (begunBytes > 0) continue
        leaves.push(begun.digest())
        begun = null
      }
    },
    async right() {
      if (begun !== null) leaves.push(begun.digest())
      const is = await expected()
      return is !== null && Buffer.from(is.root).equals(merkleRoot(Buffer.concat(leaves), is.width, hashed))
    },
  }
}
