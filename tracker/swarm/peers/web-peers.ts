// Write side of WebSocket (WebRTC) peers in the swarm table. They are keyed by peer_id and stored in two sets
// of their own, which share the pages of the IPv6 peers. A browser is one peer even if it is connected to
// several replicas. It has one owner bit per replica (socket-owners.ts) and is removed with the last one. UDP
// and HTTP responses never contain these peers, but include them in the counts.

import {
  CHANGE_INFO_HASH_OFFSET,
  COMPLETED_EVENT_FLAG,
  HAS_PEER_DETAILS_FLAG,
  PEER_DETAIL_WORDS,
  SEEDER_FLAG,
} from '../table/change.ts'
import { type PeerSetPool, peerSetSizeOf } from '../table/family.ts'
import {
  CTRL_LIVE_OWNER_MASK_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_WEB_PEER_COUNT_OFFSET,
  EXT_WEB_LEECHER_SET_OFFSET,
  EXT_WEB_SEEDER_SET_OFFSET,
  TORRENT_EMPTY_SINCE_OFFSET,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { writePasskeyDetail } from './passkey-detail.ts'
import { isUncountedSeeder, markUncountedSeeder } from './uncounted-seeders.ts'

/** Offset of the first two bytes of the peer_id in a stored WebSocket peer, in 16-bit elements. */
const PEER_ID_PREFIX_OFFSET = 10
const OWNER_REPLICA_MASK_OFFSET = 11
/** A browser sends no `key`, so that word of its peer details holds the bit of its first owner replica. */
const FIRST_OWNER_DETAIL_OFFSET = 5

export function webPeerSetOffset(e: number, seeder: boolean): number {
  return e + (seeder ? EXT_WEB_SEEDER_SET_OFFSET : EXT_WEB_LEECHER_SET_OFFSET)
}

/** Returns the bit mask of the replicas that hold a socket of a WebSocket peer. */
export function ownerReplicaMaskOf(family: PeerSetPool, unit: number): number {
  return family.unitUint16s[unit * family.uint16sPerUnit + OWNER_REPLICA_MASK_OFFSET]!
}

/**
 * Returns the bit of the replica at which a WebSocket peer connected first. It is 0 if that connection has
 * closed, or if the table stores no peer details.
 */
export function firstOwnerBitOf(family: PeerSetPool, unit: number): number {
  return (
    (family.peerDetailWords[unit * PEER_DETAIL_WORDS + FIRST_OWNER_DETAIL_OFFSET] ?? 0) &
    ownerReplicaMaskOf(family, unit)
  )
}

/**
 * Returns the first two bytes of a stored WebSocket peer's peer_id. The other 18 are its key in the table.
 */
export function peerIdPrefixOf(family: PeerSetPool, unit: number): number {
  return family.unitUint16s[unit * family.uint16sPerUnit + PEER_ID_PREFIX_OFFSET]!
}

/**
 * True if the stored peer `unit`, found by the last 18 bytes of the peer_id in the record at words[at],
 * differs in the first two bytes. In practice only an impersonation attempt causes this.
 */
export function hasDifferentPeerIdPrefix(
  family: PeerSetPool,
  unit: number,
  words: Int32Array,
  at: number,
): boolean {
  return unit >= 0 && peerIdPrefixOf(family, unit) !== (words[at + 10]! & 0xffff)
}

/**
 * Stores the WebSocket peer of the change record at words[at], whose key must be in `peers6.lookupKey`.
 * `owner` is the bit of the replica that holds its connection. Returns false if there is no space. The caller
 * must hold the swarm's seqlock.
 */
export function putWebPeer(
  store: Store,
  k: number,
  words: Int32Array,
  at: number,
  owner: number,
  onCompleted: () => void,
): boolean {
  const e = owner === 0 ? -1 : store.ensureExtensionRecord(k)
  if (e < 0) return false
  const family = store.peers6
  const set = store.extensionRecords
  const seeder = (words[at]! & SEEDER_FLAG) !== 0
  const other = family.findByLookupKey(set, webPeerSetOffset(e, !seeder))
  let unit = family.findByLookupKey(set, webPeerSetOffset(e, seeder))
  if (hasDifferentPeerIdPrefix(family, Math.max(unit, other), words, at)) {
    store.incrementCounter('tag_collisions')
    return true
  }
  const known = unit >= 0 || other >= 0
  const old = Math.max(unit, other)
  const owners = known
    ? ownerReplicaMaskOf(family, old) & store.controlWords[CTRL_LIVE_OWNER_MASK_OFFSET]!
    : 0
  // If the first owner is gone, one of the remaining owners succeeds it, and not the newcomer.
  const firstOwner = owners === 0 ? owner : firstOwnerBitOf(family, old) & owners || owners & -owners
  const mayComplete = seeder && (unit < 0 || isUncountedSeeder(family, unit))
  if (unit < 0) {
    unit = family.insertLookupKey(set, webPeerSetOffset(e, seeder))
    if (unit < 0) return false
    if (other >= 0)
      family.removeUnit(
        set,
        webPeerSetOffset(e, !seeder),
        family.findByLookupKey(set, webPeerSetOffset(e, !seeder)),
      )
    else store.controlWords[CTRL_WEB_PEER_COUNT_OFFSET]!++
  }
  const u = family.unitUint16s
  const q = unit * family.uint16sPerUnit
  family.copyBeforeWrite(unit, 1)
  u[q + family.uint16sPerKey] = store.controlWords[CTRL_TIME_BUCKET_OFFSET]!
  u[q + PEER_ID_PREFIX_OFFSET] = words[at + 10]!
  u[q + OWNER_REPLICA_MASK_OFFSET] = owners | owner
  writePeerDetails(family, unit, words, at, firstOwner)
  writePasskeyDetail(family, unit, words, at, at + CHANGE_INFO_HASH_OFFSET)
  if (mayComplete) {
    if (other >= 0 || (words[at]! & COMPLETED_EVENT_FLAG) !== 0) onCompleted()
    else markUncountedSeeder(family, unit)
  }
  if (!known) store.incrementCounter('joins')
  store.torrentRecords[k + TORRENT_EMPTY_SINCE_OFFSET] = 0
  return true
}

/**
 * Copies the peer_id, key and transfer totals (words 11 to 22 of the change record) into the table, if it
 * stores them.
 */
function writePeerDetails(
  family: PeerSetPool,
  unit: number,
  words: Int32Array,
  at: number,
  firstOwner: number,
): void {
  if (family.peerDetailWords.length === 0) return
  const has = (words[at]! & HAS_PEER_DETAILS_FLAG) !== 0
  for (let i = 0; i < PEER_DETAIL_WORDS; i++)
    family.peerDetailWords[unit * PEER_DETAIL_WORDS + i] = has ? words[at + 11 + i]! : 0
  family.peerDetailWords[unit * PEER_DETAIL_WORDS + FIRST_OWNER_DETAIL_OFFSET] = firstOwner
}

/**
 * Records that the replica with the bit `owner` no longer has a connection to the WebSocket peer in
 * `peers6.lookupKey`. If no live replica has one, returns the peer, which the caller must remove with
 * `removeStoredWebPeer` under the seqlock. Otherwise returns null.
 */
export function removeOwner(
  store: Store,
  e: number,
  words: Int32Array,
  at: number,
  owner: number,
): { unit: number; seeder: boolean } | null {
  const family = store.peers6
  for (const seeder of [true, false]) {
    const unit = family.findByLookupKey(store.extensionRecords, webPeerSetOffset(e, seeder))
    if (unit < 0 || hasDifferentPeerIdPrefix(family, unit, words, at)) continue
    const left = ownerReplicaMaskOf(family, unit) & store.controlWords[CTRL_LIVE_OWNER_MASK_OFFSET]! & ~owner
    if (left === 0) return { unit, seeder }
    setOwnerReplicaMask(family, unit, left)
  }
  return null
}

function setOwnerReplicaMask(family: PeerSetPool, unit: number, owners: number): void {
  family.copyBeforeWrite(unit, 1)
  family.unitUint16s[unit * family.uint16sPerUnit + OWNER_REPLICA_MASK_OFFSET] = owners
}

export function removeStoredWebPeer(store: Store, e: number, seeder: boolean, unit: number): void {
  store.peers6.removeUnit(store.extensionRecords, webPeerSetOffset(e, seeder), unit)
  store.controlWords[CTRL_WEB_PEER_COUNT_OFFSET]!--
}

/** Removes all WebSocket peers of a torrent that is being dropped. */
export function clearWebPeers(store: Store, e: number): void {
  for (const at of [EXT_WEB_LEECHER_SET_OFFSET, EXT_WEB_SEEDER_SET_OFFSET]) {
    store.controlWords[CTRL_WEB_PEER_COUNT_OFFSET]! -= peerSetSizeOf(store.extensionRecords[e + at + 1]!)
    store.peers6.clearSet(store.extensionRecords, e + at)
  }
}

export function hasWebPeers(store: Store, e: number): boolean {
  return (
    peerSetSizeOf(store.extensionRecords[e + EXT_WEB_LEECHER_SET_OFFSET + 1]!) +
      peerSetSizeOf(store.extensionRecords[e + EXT_WEB_SEEDER_SET_OFFSET + 1]!) >
    0
  )
}

/**
 * True if no live replica holds a socket of this WebSocket peer. Otherwise clears the peer's bits for the
 * replicas that are gone.
 */
export function hasNoLiveOwnerReplica(store: Store, unit: number): boolean {
  const owners = ownerReplicaMaskOf(store.peers6, unit)
  const left = owners & store.controlWords[CTRL_LIVE_OWNER_MASK_OFFSET]!
  if (left !== 0 && left !== owners) setOwnerReplicaMask(store.peers6, unit, left)
  return left === 0
}
