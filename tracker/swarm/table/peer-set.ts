// Reads and writes the descriptor of a set of peers or tags: the PEER_SET at sets[at]. Its `form` is one of:
//
//   0           empty
//   1-12        the size class (pages.ts) of a block whose first unit is `root`
//   32 + depth  a hashed set, whose directory at `root` is indexed by the top `depth` bits of a unit's hash
//
// Sets are in several arrays, and every announce reads some, so these functions take the place of views.

import { PEER_SET, PEER_SETS } from '../records/torrent.ts'

const { root: ROOT, size: SIZE_AND_FORM } = PEER_SET.offsets
const { leechers: LEECHERS, seeders: SEEDERS } = PEER_SETS.offsets
const SIZE_BITS = PEER_SET.fields.size.bitCount
const SIZE_MASK = (1 << SIZE_BITS) - 1
const FIRST_HASHED_FORM = 32

export const MAX_SET_SIZE = SIZE_MASK

export function rootOfSet(sets: Int32Array, at: number): number {
  return sets[at + ROOT]!
}

export function sizeOfSet(sets: Int32Array, at: number): number {
  return sets[at + SIZE_AND_FORM]! & SIZE_MASK
}

export function formOfSet(sets: Int32Array, at: number): number {
  return sets[at + SIZE_AND_FORM]! >>> SIZE_BITS
}

/** Returns the depth of a set's directory. It is negative if the set is empty or one block. */
export function depthOfSet(sets: Int32Array, at: number): number {
  return (sets[at + SIZE_AND_FORM]! >>> SIZE_BITS) - FIRST_HASHED_FORM
}

export function hashedFormOf(depth: number): number {
  return FIRST_HASHED_FORM + depth
}

export function writeSet(sets: Int32Array, at: number, root: number, size: number, form: number): void {
  sets[at + ROOT] = root
  sets[at + SIZE_AND_FORM] = size | (form << SIZE_BITS)
}

export function addToSetSize(sets: Int32Array, at: number, change: number): void {
  sets[at + SIZE_AND_FORM]! += change
}

/** Returns the offset of the seeders or the leechers of the PEER_SETS at the offset `pair`. */
export function setOf(pair: number, seeder: boolean): number {
  return pair + (seeder ? SEEDERS : LEECHERS)
}

/** Returns the number of leechers and seeders of the PEER_SETS at sets[pair]. */
export function sizeOfPair(sets: Int32Array, pair: number): number {
  return sizeOfSet(sets, pair + LEECHERS) + sizeOfSet(sets, pair + SEEDERS)
}

/** Returns the directory slot for a hash: its top `depth` bits. Also works for depth 0. */
export function directorySlotOf(hash: number, depth: number): number {
  return (hash >>> 1) >> (31 - depth)
}
