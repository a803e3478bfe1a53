// Write side of WebSocket (WebRTC) peers in the swarm table. They are keyed by peer_id and stored in two sets
// of their own, which share the pages of the IPv6 peers. A browser is one peer even if it is connected to
// several replicas. It has one owner bit per replica (socket-owners.ts) and is removed with the last one. UDP
// and HTTP responses never contain these peers, but include them in the counts.

import { COMPLETED, DETAIL_WORDS, DETAILS, SEEDER } from '../table/change.ts'
import { type Family, sizeOf } from '../table/family.ts'
import {
  C_BUCKET,
  C_LIVE_OWNERS,
  C_WEB_PEERS,
  E_WEB_LEECHERS,
  E_WEB_SEEDERS,
  T_COMPLETED,
  T_EMPTY_SINCE,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'

/**
 * Offsets, in 16-bit elements, of the two fields that follow the key and the timestamp in a stored WebSocket
 * peer.
 */
const PEER_ID_PREFIX_OFFSET = 10
const OWNER_BITS_OFFSET = 11

export const webPeerSetOffset = (e: number, seeder: boolean): number =>
  e + (seeder ? E_WEB_SEEDERS : E_WEB_LEECHERS)

/** Returns the bit mask of the replicas that hold a socket of a WebSocket peer. */
export const ownersOf = (family: Family, unit: number): number =>
  family.units[unit * family.stride + OWNER_BITS_OFFSET]!

/**
 * Returns the first two bytes of a stored WebSocket peer's peer_id. The other 18 are its key in the table.
 */
export const peerIdPrefixOf = (family: Family, unit: number): number =>
  family.units[unit * family.stride + PEER_ID_PREFIX_OFFSET]!

/**
 * True if the stored peer `unit`, found by the last 18 bytes of the peer_id in the record at words[at],
 * differs in the first two bytes. In practice only an impersonation attempt causes this.
 */
export const isOtherPeer = (family: Family, unit: number, words: Int32Array, at: number): boolean =>
  unit >= 0 && peerIdPrefixOf(family, unit) !== (words[at + 10]! & 0xffff)

/**
 * Stores the peer in `peers6.key`, from the record at words[at], with owner bit `owner`. Returns false if
 * there is no space. The caller must hold the swarm's seqlock.
 */
export function putWebPeer(store: Store, k: number, words: Int32Array, at: number, owner: number): boolean {
  const e = owner === 0 ? -1 : store.ensureExtension(k)
  if (e < 0) return false
  const family = store.peers6
  const set = store.extensions
  const seeder = (words[at]! & SEEDER) !== 0
  const other = family.find(set, webPeerSetOffset(e, !seeder))
  let unit = family.find(set, webPeerSetOffset(e, seeder))
  if (isOtherPeer(family, Math.max(unit, other), words, at)) {
    store.count('tag_collisions')
    return true
  }
  const known = unit >= 0 || other >= 0
  const owners = known ? ownersOf(family, unit >= 0 ? unit : other) : 0
  if (unit < 0) {
    unit = family.insert(set, webPeerSetOffset(e, seeder))
    if (unit < 0) return false
    if (other >= 0)
      family.remove(set, webPeerSetOffset(e, !seeder), family.find(set, webPeerSetOffset(e, !seeder)))
    else store.control[C_WEB_PEERS]!++
    const completed = seeder && (other >= 0 || (words[at]! & COMPLETED) !== 0)
    if (completed) store.torrents[k + T_COMPLETED]!++
    if (completed) store.count('completions')
  }
  const u = family.units
  const q = unit * family.stride
  family.guardWords(unit, 1)
  u[q + family.keyLength] = store.control[C_BUCKET]!
  u[q + PEER_ID_PREFIX_OFFSET] = words[at + 10]!
  u[q + OWNER_BITS_OFFSET] = (owners & store.control[C_LIVE_OWNERS]!) | owner
  writeDetails(family, unit, words, at)
  if (!known) store.count('joins')
  store.torrents[k + T_EMPTY_SINCE] = 0
  return true
}

/**
 * Copies the peer_id, key and transfer totals (words 11 to 22 of the change record) into the table, if it
 * stores them.
 */
function writeDetails(family: Family, unit: number, words: Int32Array, at: number): void {
  if (family.details.length === 0) return
  const has = (words[at]! & DETAILS) !== 0
  for (let i = 0; i < DETAIL_WORDS; i++)
    family.details[unit * DETAIL_WORDS + i] = has ? words[at + 11 + i]! : 0
}

/**
 * Removes `owner` from the peer in `peers6.key`. If no live owner remains, returns the peer, which the caller
 * must remove with `removeWebUnit` under the seqlock. Otherwise returns null.
 */
export function releaseOwner(
  store: Store,
  e: number,
  words: Int32Array,
  at: number,
  owner: number,
): { unit: number; seeder: boolean } | null {
  const family = store.peers6
  for (const seeder of [true, false]) {
    const unit = family.find(store.extensions, webPeerSetOffset(e, seeder))
    if (unit < 0 || isOtherPeer(family, unit, words, at)) continue
    const left = ownersOf(family, unit) & store.control[C_LIVE_OWNERS]! & ~owner
    if (left === 0) return { unit, seeder }
    setOwners(family, unit, left)
  }
  return null
}

function setOwners(family: Family, unit: number, owners: number): void {
  family.guardWords(unit, 1)
  family.units[unit * family.stride + OWNER_BITS_OFFSET] = owners
}

export function removeWebUnit(store: Store, e: number, seeder: boolean, unit: number): void {
  store.peers6.remove(store.extensions, webPeerSetOffset(e, seeder), unit)
  store.control[C_WEB_PEERS]!--
}

/** Removes all WebSocket peers of a torrent that is being dropped. */
export function clearWebPeers(store: Store, e: number): void {
  for (const at of [E_WEB_LEECHERS, E_WEB_SEEDERS]) {
    store.control[C_WEB_PEERS]! -= sizeOf(store.extensions[e + at + 1]!)
    store.peers6.clear(store.extensions, e + at)
  }
}

export const hasWebPeers = (store: Store, e: number): boolean =>
  sizeOf(store.extensions[e + E_WEB_LEECHERS + 1]!) + sizeOf(store.extensions[e + E_WEB_SEEDERS + 1]!) > 0

/**
 * True if no live replica holds a socket of this WebSocket peer. Otherwise clears the peer's bits for the
 * replicas that are gone.
 */
export function isOrphaned(store: Store, unit: number): boolean {
  const owners = ownersOf(store.peers6, unit)
  const left = owners & store.control[C_LIVE_OWNERS]!
  if (left !== 0 && left !== owners) setOwners(store.peers6, unit, left)
  return left === 0
}
