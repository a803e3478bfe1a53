// Recognizes one client at two endpoints by its tag (a hash of peer_id and key). The same tag on IPv4 and
// IPv6 is a dual-stack client, which counts once, as a seeder if either entry is one. The same tag in one
// family may be a client that has moved (identity.ts). Small sets are scanned. A torrent with a larger set
// keeps a tag index of (tag, endpoint hash) units. Tag 0 means no tag and never matches.

import { type PeerSetPool, peerSetLayoutOf, peerSetSizeOf } from '../table/family.ts'
import * as layout from '../table/layout.ts'
import { WHOLE_PAGE_SIZE_CLASS } from '../table/pages.ts'
import type { Store } from '../table/store.ts'

const {
  EXT_TAG_INDEX_OFFSET,
  EXT_DUAL_STACK_LEECHERS_OFFSET,
  EXT_DUAL_STACK_SEEDERS_OFFSET,
  UNITS_PER_PAGE,
  TORRENT_FLAGS_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  HAS_TAG_INDEX_FLAG,
} = layout

/**
 * A torrent gets an index of its peers by identity tag when one of its seeder or leecher sets reaches this
 * size. For smaller sets, a scan is cheap enough.
 */
const BUILD_TAG_INDEX_AT_PEERS = 256
/**
 * A torrent's index of peers by identity tag is dropped when all its seeder and leecher sets are smaller than
 * this. The gap to BUILD_TAG_INDEX_AT_PEERS prevents flapping.
 */
const DROP_TAG_INDEX_BELOW_PEERS = 128

export function identityTagOf(family: PeerSetPool, unit: number): number {
  const q = unit * family.uint16sPerUnit + family.uint16sPerKey + 1
  return family.unitUint16s[q]! | (family.unitUint16s[q + 1]! << 16)
}

export type FoundPeer = { readonly peerSlot: number; readonly seeder: boolean }

/**
 * Returns the peer with this identity tag (a hash of peer_id and key) in one address family of a swarm, or
 * null.
 */
export function findPeerByTag(store: Store, k: number, v6: boolean, tag: number): FoundPeer | null {
  const base = v6 ? store.extensionOffsetOf(k) : k
  if (base < 0) return null
  const family = v6 ? store.peers6 : store.peers4
  const set = v6 ? store.extensionRecords : store.torrentRecords
  const first = v6 ? base : base + IPV4_LEECHER_SET_OFFSET
  for (let i = 0; i < 2; i++) {
    const at = first + 2 * i
    const form = peerSetLayoutOf(set[at + 1]!)
    const peerSlot =
      form === 0
        ? -1
        : form <= WHOLE_PAGE_SIZE_CLASS
          ? scanPeersForTag(family, set[at]!, peerSetSizeOf(set[at + 1]!), tag)
          : (store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_TAG_INDEX_FLAG) === 0
            ? scanPagesForTag(family, set, at, tag)
            : findPeerViaTagIndex(store, k, family, set, at, tag)
    if (peerSlot >= 0) return { peerSlot, seeder: i === 1 }
  }
  return null
}

/** Scans `count` consecutive stored peers for an identity tag. Returns the position of the match, or -1. */
function scanPeersForTag(family: PeerSetPool, first: number, count: number, tag: number): number {
  return family.findByWord(first, first + count, family.uint16sPerUnit - 2, tag)
}

function scanPagesForTag(family: PeerSetPool, set: Int32Array, at: number, tag: number): number {
  const { directory, pageAllocator } = family
  const depth = peerSetLayoutOf(set[at + 1]!) - 32
  for (let slot = 0; slot < 1 << depth; ) {
    const page = directory.directoryWords[set[at]! + slot]!
    const unit = scanPeersForTag(family, page * UNITS_PER_PAGE, pageAllocator.unitCountOf(page), tag)
    if (unit >= 0) return unit
    slot += 1 << Math.max(0, depth - pageAllocator.localHashDepthOf(page))
  }
  return -1
}

/**
 * Finds the peer with an identity tag in a large set. The tag index gives the hashes of the tag's endpoints,
 * and each hash selects one page of peers to search.
 */
function findPeerViaTagIndex(
  store: Store,
  k: number,
  family: PeerSetPool,
  set: Int32Array,
  at: number,
  tag: number,
): number {
  const e = store.extensionOffsetOf(k)
  if (e < 0) return -1
  const { identityTags, extensionRecords } = store
  let first = extensionRecords[e + EXT_TAG_INDEX_OFFSET]!
  let count = peerSetSizeOf(extensionRecords[e + EXT_TAG_INDEX_OFFSET + 1]!)
  if (peerSetLayoutOf(extensionRecords[e + EXT_TAG_INDEX_OFFSET + 1]!) > WHOLE_PAGE_SIZE_CLASS) {
    // All index entries of a tag are in one page, because only the tag is hashed.
    setTagIndexLookupKey(identityTags, tag, 0)
    const leaf = identityTags.leafPageForHash(
      extensionRecords,
      e + EXT_TAG_INDEX_OFFSET,
      identityTags.hashLookupKey(),
    )
    first = leaf * UNITS_PER_PAGE
    count = identityTags.pageAllocator.unitCountOf(leaf)
  }
  const { unitInt32s } = identityTags
  for (let q = first * 2, end = q + count * 2; q < end; q += 2) {
    if (unitInt32s[q] !== tag) continue
    const hash = unitInt32s[q + 1]! >>> 0
    const page = family.leafPageForHash(set, at, hash)
    for (
      let unit = page * UNITS_PER_PAGE + family.pageAllocator.unitCountOf(page) - 1;
      unit >= page * UNITS_PER_PAGE;
      unit--
    )
      if (identityTagOf(family, unit) === tag && family.hashStoredKey(unit) === hash) return unit
  }
  return -1
}

function setTagIndexLookupKey(tags: PeerSetPool, tag: number, hash: number): void {
  tags.lookupKey[0] = tag
  tags.lookupKey[1] = tag >>> 16
  tags.lookupKey[2] = hash
  tags.lookupKey[3] = hash >>> 16
}

/**
 * Adds a newly stored peer's identity tag (a hash of peer_id and key, or 0 for none) to the torrent's tag
 * index and dual-stack counts. Builds the index if the swarm has become large. Returns true if the same
 * client is already a seeder in the other address family.
 */
export function registerIdentityTag(
  store: Store,
  k: number,
  v6: boolean,
  tag: number,
  seeder: boolean,
  hash: number,
): boolean {
  if ((store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_TAG_INDEX_FLAG) === 0) {
    if (hasPeerSetOfAtLeast(store, k, BUILD_TAG_INDEX_AT_PEERS)) buildTagIndex(store, k)
  } else if (tag !== 0) addToTagIndex(store, k, tag, hash)
  if (tag === 0) return false
  const counterpart = findPeerByTag(store, k, !v6, tag)
  if (counterpart !== null) {
    adjustDualStackCount(store, k, seeder, counterpart.seeder, 1)
    store.incrementCounter('dual_stack_peers')
  }
  return counterpart?.seeder === true
}

/**
 * Removes a peer's identity tag from the tag index and the dual-stack counts. Call before the peer is removed
 * or changes its tag or seeder state.
 */
export function unregisterIdentityTag(
  store: Store,
  k: number,
  v6: boolean,
  tag: number,
  seeder: boolean,
  hash: number,
): void {
  if (tag === 0) return
  const counterpart = findPeerByTag(store, k, !v6, tag)
  if (counterpart !== null) adjustDualStackCount(store, k, seeder, counterpart.seeder, -1)
  if ((store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_TAG_INDEX_FLAG) === 0) return
  const e = store.extensionOffsetOf(k)
  setTagIndexLookupKey(store.identityTags, tag, hash)
  const unit = store.identityTags.findByLookupKey(store.extensionRecords, e + EXT_TAG_INDEX_OFFSET)
  if (unit >= 0) store.identityTags.removeUnit(store.extensionRecords, e + EXT_TAG_INDEX_OFFSET, unit)
  if (!hasPeerSetOfAtLeast(store, k, DROP_TAG_INDEX_BELOW_PEERS)) {
    store.identityTags.clearSet(store.extensionRecords, e + EXT_TAG_INDEX_OFFSET)
    store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! &= ~HAS_TAG_INDEX_FLAG
  }
}

function adjustDualStackCount(store: Store, k: number, a: boolean, b: boolean, by: number): void {
  const e = store.extensionOffsetOf(k)
  store.extensionRecords[e + (a && b ? EXT_DUAL_STACK_SEEDERS_OFFSET : EXT_DUAL_STACK_LEECHERS_OFFSET)]! += by
}

function addToTagIndex(store: Store, k: number, tag: number, hash: number): void {
  setTagIndexLookupKey(store.identityTags, tag, hash)
  const e = store.extensionOffsetOf(k)
  if (
    store.identityTags.findByLookupKey(store.extensionRecords, e + EXT_TAG_INDEX_OFFSET) < 0 &&
    store.identityTags.insertLookupKey(store.extensionRecords, e + EXT_TAG_INDEX_OFFSET) < 0
  )
    store.incrementCounter('tag_index_full')
}

function hasPeerSetOfAtLeast(store: Store, k: number, size: number): boolean {
  const T = store.torrentRecords
  if (
    peerSetSizeOf(T[k + IPV4_LEECHER_SET_OFFSET + 1]!) >= size ||
    peerSetSizeOf(T[k + IPV4_SEEDER_SET_OFFSET + 1]!) >= size
  )
    return true
  const e = store.extensionOffsetOf(k)
  return (
    e >= 0 &&
    (peerSetSizeOf(store.extensionRecords[e + 1]!) >= size ||
      peerSetSizeOf(store.extensionRecords[e + 3]!) >= size)
  )
}

/** Builds a large torrent's index of peers by identity tag. */
function buildTagIndex(store: Store, k: number): void {
  const e = store.ensureExtensionRecord(k)
  if (e < 0) {
    store.incrementCounter('tag_index_full')
    return
  }
  store.torrentRecords[k + TORRENT_FLAGS_OFFSET]! |= HAS_TAG_INDEX_FLAG
  const add = (family: PeerSetPool, set: Int32Array, at: number) =>
    family.forEachUnit(set, at, (unit) => {
      const tag = identityTagOf(family, unit)
      if (tag !== 0) addToTagIndex(store, k, tag, family.hashStoredKey(unit))
    })
  for (let i = 0; i < 2; i++) {
    add(store.peers4, store.torrentRecords, k + IPV4_LEECHER_SET_OFFSET + 2 * i)
    add(store.peers6, store.extensionRecords, e + 2 * i)
  }
}

/**
 * Recounts the clients that are in a swarm with both IPv4 and IPv6, after peers were added or removed without
 * updating that count.
 */
function recountDualStackClients(store: Store, k: number): void {
  const e = store.extensionOffsetOf(k)
  if (e < 0) return
  store.extensionRecords[e + EXT_DUAL_STACK_LEECHERS_OFFSET] = 0
  store.extensionRecords[e + EXT_DUAL_STACK_SEEDERS_OFFSET] = 0
  for (const seeder of [false, true])
    store.peers6.forEachUnit(store.extensionRecords, e + (seeder ? 2 : 0), (unit) => {
      const tag = identityTagOf(store.peers6, unit)
      const counterpart = tag === 0 ? null : findPeerByTag(store, k, false, tag)
      if (counterpart !== null) adjustDualStackCount(store, k, seeder, counterpart.seeder, 1)
    })
}

/**
 * Builds a swarm's tag index if it needs one and recounts its dual-stack clients, after its peers were loaded
 * from a backup.
 */
export function rebuildDualStackState(store: Store, k: number): void {
  if (hasPeerSetOfAtLeast(store, k, BUILD_TAG_INDEX_AT_PEERS)) buildTagIndex(store, k)
  recountDualStackClients(store, k)
}
