// The digest of all rows of the state database. A row's own checksum also holds for an earlier value of the
// row, so only the digest reveals a page that is older than the others.

import { crc32 } from 'node:zlib'

/**
 * Two sums of the rows' checksums, modulo 2^32. In the second, each is multiplied by a number that depends on
 * its key. The cost of an update therefore does not depend on the number of rows.
 */
export type Digest = readonly [sum: number, weightedSum: number]

export const EMPTY_DIGEST: Digest = [0, 0]

/** Adds a row, or removes it if `checksum` is negated. The row `commit` holds the digest and is left out. */
export function addToDigest(digest: Digest, key: string, checksum: number): Digest {
  if (key === 'commit') return digest
  return [(digest[0] + checksum) >>> 0, (digest[1] + Math.imul(checksum, crc32(key) | 1)) >>> 0]
}

export function isSameDigest(a: Digest, b: Digest | null): boolean {
  return a[0] === b?.[0] && a[1] === b[1]
}

/** True if the row of `key` is the only difference between two digests, whatever its checksum was. */
export function differsOnlyInRow(found: Digest, expected: Digest, key: string): boolean {
  return isSameDigest(addToDigest(found, key, expected[0] - found[0]), expected)
}
