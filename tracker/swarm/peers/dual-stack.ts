// Recognizes one client at two endpoints by its tag (a hash of peer_id and key). The same tag on IPv4 and
// IPv6 is a dual-stack client, which counts once, as a seeder if either entry is one. The same tag in one
// family, with the same port or the same address, is a client that has moved. Small sets are scanned. A
// torrent with a larger set keeps a tag index of (tag, endpoint hash) units. Tag 0 means no tag and never
// matches.

import { type Family, formOf, sizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import { WHOLE_PAGE_KIND } from '../table/pages.ts'
import type { Store } from '../table/store.ts'

const {
  E_TAGS,
  E_DUAL_STACK_LEECHERS: E_TWIN_LEECHERS,
  E_DUAL_STACK_SEEDERS: E_TWIN_SEEDERS,
  UNITS_PER_PAGE,
  T_FLAGS,
  T_LEECHERS,
  T_SEEDERS,
  HAS_TAG_INDEX,
} = layout

/**
 * A torrent gets an index of its peers by identity tag when one of its seeder or leecher sets reaches this
 * size. For smaller sets, a scan is cheap enough.
 */
const TAG_INDEX_MIN_PEERS = 256
/**
 * A torrent's tag index is dropped when all its peer sets are smaller than this. The gap to
 * TAG_INDEX_MIN_PEERS prevents flapping.
 */
const TAG_INDEX_DROP_PEERS = 128

export const tagOf = (family: Family, unit: number): number => {
  const q = unit * family.stride + family.keyLength + 1
  return family.units[q]! | (family.units[q + 1]! << 16)
}

export type FoundPeer = { readonly unit: number; readonly seeder: boolean }

/**
 * Returns the peer with this identity tag (a hash of peer_id and key) in one address family of a swarm, or
 * null.
 */
export function findPeerByTag(store: Store, k: number, v6: boolean, tag: number): FoundPeer | null {
  const base = v6 ? store.extensionOffsetOf(k) : k
  if (base < 0) return null
  const family = v6 ? store.peers6 : store.peers4
  const set = v6 ? store.extensions : store.torrents
  const first = v6 ? base : base + T_LEECHERS
  for (let i = 0; i < 2; i++) {
    const at = first + 2 * i
    const form = formOf(set[at + 1]!)
    const unit =
      form === 0
        ? -1
        : form <= WHOLE_PAGE_KIND
          ? scanTags(family, set[at]!, sizeOf(set[at + 1]!), tag)
          : (store.torrents[k + T_FLAGS]! & HAS_TAG_INDEX) === 0
            ? scanLeaves(family, set, at, tag)
            : findInLeaves(store, k, family, set, at, tag)
    if (unit >= 0) return { unit, seeder: i === 1 }
  }
  return null
}

/** Scans `count` consecutive stored peers for an identity tag. Returns the position of the match, or -1. */
const scanTags = (family: Family, first: number, count: number, tag: number): number =>
  family.seek(first, first + count, family.stride - 2, tag)

function scanLeaves(family: Family, set: Int32Array, at: number, tag: number): number {
  const { directory, pages } = family
  const depth = formOf(set[at + 1]!) - 32
  for (let slot = 0; slot < 1 << depth; ) {
    const page = directory.words[set[at]! + slot]!
    const unit = scanTags(family, page * UNITS_PER_PAGE, pages.count(page), tag)
    if (unit >= 0) return unit
    slot += 1 << Math.max(0, depth - pages.depth(page))
  }
  return -1
}

/**
 * Finds the peer with an identity tag in a large set. The tag index gives the hashes of the tag's endpoints,
 * and each hash selects one page of peers to search.
 */
function findInLeaves(
  store: Store,
  k: number,
  family: Family,
  set: Int32Array,
  at: number,
  tag: number,
): number {
  const e = store.extensionOffsetOf(k)
  if (e < 0) return -1
  const { tags, extensions } = store
  let first = extensions[e + E_TAGS]!
  let count = sizeOf(extensions[e + E_TAGS + 1]!)
  if (formOf(extensions[e + E_TAGS + 1]!) > WHOLE_PAGE_KIND) {
    // All index entries of a tag are in one page, because only the tag is hashed.
    setTagKey(tags, tag, 0)
    const leaf = tags.leafOf(extensions, e + E_TAGS, tags.hashKey())
    first = leaf * UNITS_PER_PAGE
    count = tags.pages.count(leaf)
  }
  const { words } = tags
  for (let q = first * 2, end = q + count * 2; q < end; q += 2) {
    if (words[q] !== tag) continue
    const hash = words[q + 1]! >>> 0
    const page = family.leafOf(set, at, hash)
    for (
      let unit = page * UNITS_PER_PAGE + family.pages.count(page) - 1;
      unit >= page * UNITS_PER_PAGE;
      unit--
    )
      if (tagOf(family, unit) === tag && family.hashOf(unit) === hash) return unit
  }
  return -1
}

function setTagKey(tags: Family, tag: number, hash: number): void {
  tags.key[0] = tag
  tags.key[1] = tag >>> 16
  tags.key[2] = hash
  tags.key[3] = hash >>> 16
}

/**
 * Records the tag of a newly stored peer and updates the dual-stack counts. With tag 0, it only builds the
 * index if one is due. Returns true if the client's entry in the other family is a seeder, which means that
 * its download was already counted.
 */
export function rememberTag(
  store: Store,
  k: number,
  v6: boolean,
  tag: number,
  seeder: boolean,
  hash: number,
): boolean {
  if ((store.torrents[k + T_FLAGS]! & HAS_TAG_INDEX) === 0) {
    if (hasPeerSetOfSize(store, k, TAG_INDEX_MIN_PEERS)) buildTagIndex(store, k)
  } else if (tag !== 0) addTag(store, k, tag, hash)
  if (tag === 0) return false
  const counterpart = findPeerByTag(store, k, !v6, tag)
  if (counterpart !== null) {
    countDualStackPair(store, k, seeder, counterpart.seeder, 1)
    store.count('dual_stack_peers')
  }
  return counterpart?.seeder === true
}

/**
 * Removes a peer's identity tag from the tag index and the dual-stack counts. Call before the peer is removed
 * or changes its tag or seeder state.
 */
export function forgetTag(
  store: Store,
  k: number,
  v6: boolean,
  tag: number,
  seeder: boolean,
  hash: number,
): void {
  if (tag === 0) return
  const counterpart = findPeerByTag(store, k, !v6, tag)
  if (counterpart !== null) countDualStackPair(store, k, seeder, counterpart.seeder, -1)
  if ((store.torrents[k + T_FLAGS]! & HAS_TAG_INDEX) === 0) return
  const e = store.extensionOffsetOf(k)
  setTagKey(store.tags, tag, hash)
  const unit = store.tags.find(store.extensions, e + E_TAGS)
  if (unit >= 0) store.tags.remove(store.extensions, e + E_TAGS, unit)
  if (!hasPeerSetOfSize(store, k, TAG_INDEX_DROP_PEERS)) {
    store.tags.clear(store.extensions, e + E_TAGS)
    store.torrents[k + T_FLAGS]! &= ~HAS_TAG_INDEX
  }
}

function countDualStackPair(store: Store, k: number, a: boolean, b: boolean, by: number): void {
  const e = store.extensionOffsetOf(k)
  store.extensions[e + (a && b ? E_TWIN_SEEDERS : E_TWIN_LEECHERS)]! += by
}

function addTag(store: Store, k: number, tag: number, hash: number): void {
  setTagKey(store.tags, tag, hash)
  const e = store.extensionOffsetOf(k)
  if (
    store.tags.find(store.extensions, e + E_TAGS) < 0 &&
    store.tags.insert(store.extensions, e + E_TAGS) < 0
  )
    store.count('tag_index_full')
}

function hasPeerSetOfSize(store: Store, k: number, size: number): boolean {
  const T = store.torrents
  if (sizeOf(T[k + T_LEECHERS + 1]!) >= size || sizeOf(T[k + T_SEEDERS + 1]!) >= size) return true
  const e = store.extensionOffsetOf(k)
  return e >= 0 && (sizeOf(store.extensions[e + 1]!) >= size || sizeOf(store.extensions[e + 3]!) >= size)
}

/** Builds a large torrent's index of peers by identity tag. */
function buildTagIndex(store: Store, k: number): void {
  const e = store.ensureExtension(k)
  if (e < 0) {
    store.count('tag_index_full')
    return
  }
  store.torrents[k + T_FLAGS]! |= HAS_TAG_INDEX
  const add = (family: Family, set: Int32Array, at: number) =>
    family.each(set, at, (unit) => {
      const tag = tagOf(family, unit)
      if (tag !== 0) addTag(store, k, tag, family.hashOf(unit))
    })
  for (let i = 0; i < 2; i++) {
    add(store.peers4, store.torrents, k + T_LEECHERS + 2 * i)
    add(store.peers6, store.extensions, e + 2 * i)
  }
}

/** Rebuilds the tag index after the hash function has changed. */
export function indexTags(store: Store, k: number): void {
  store.tags.clear(store.extensions, store.extensionOffsetOf(k) + E_TAGS)
  buildTagIndex(store, k)
}

/**
 * Recounts the clients that are in a swarm with both IPv4 and IPv6, after peers were added or removed without
 * updating that count.
 */
export function countDualStackPairs(store: Store, k: number): void {
  const e = store.extensionOffsetOf(k)
  if (e < 0) return
  store.extensions[e + E_TWIN_LEECHERS] = 0
  store.extensions[e + E_TWIN_SEEDERS] = 0
  for (const seeder of [false, true])
    store.peers6.each(store.extensions, e + (seeder ? 2 : 0), (unit) => {
      const tag = tagOf(store.peers6, unit)
      const counterpart = tag === 0 ? null : findPeerByTag(store, k, false, tag)
      if (counterpart !== null) countDualStackPair(store, k, seeder, counterpart.seeder, 1)
    })
}

/**
 * Builds a swarm's tag index if it needs one and recounts its dual-stack clients, after its peers were loaded
 * from a backup.
 */
export function rebuildTagState(store: Store, k: number): void {
  if (hasPeerSetOfSize(store, k, TAG_INDEX_MIN_PEERS)) buildTagIndex(store, k)
  countDualStackPairs(store, k)
}
