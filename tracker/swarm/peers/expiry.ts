// Expires inactive peers. For each second of cluster time, the state machine checks a bounded share of the
// torrents, so every member removes the same peers at the same log entry.

import { isTorrentAllowed } from '../table/access.ts'
import { type Family, formOf, sizeOf } from '../table/family.ts'
import {
  BUCKET_MS,
  C_BUCKET,
  C_SETTINGS,
  C_SWEEP,
  C_TORRENT_TOP,
  T_STATE,
  TORRENT_RECORD_WORDS,
  UNITS_PER_PAGE,
} from '../table/layout.ts'
import { WHOLE_PAGE_KIND } from '../table/pages.ts'
import type { Store } from '../table/store.ts'
import { expireSocketOwners, onSweepRoundFinished } from './socket-owners.ts'
import type { Table } from './table.ts'
import { hasWebPeers, isOrphaned, removeWebUnit, webPeerSetOffset } from './web-peers.ts'

/** A sweep stops once it has removed this many peers, and the next one continues from there. */
const MAX_SWEEP_PEERS = 8192
const MIN_SWEEP_TORRENTS = 4096
/** Approximate duration of a full pass over the table, in milliseconds of cluster time. */
const SWEEP_ROUND_MS = 60_000
/**
 * Fraction of the normal lifetime for a torrent's only peer when the table is nearly full. That still
 * tolerates an announce that is late by a quarter of the maximum interval. Applies from cluster version
 * SOLE_PEER_MIN_VERSION.
 */
const SOLE_PEER_LIFETIME_FRACTION = 0.625
const SOLE_PEER_MIN_VERSION = 2

/**
 * Removes peers that have not announced for twice the maximum interval, and WebSocket peers whose replica is
 * gone. `stepMs` is the cluster time since the last sweep.
 */
export function sweep(table: Table, stepMs: number): void {
  const { store } = table
  const c = store.control
  const top = c[C_TORRENT_TOP]!
  expireSocketOwners(store)
  table.accounting.sweep(stepMs, lifetimeBucketsOf(store), (hash, tag) => table.evictByTag(hash, tag))
  if (top === 0) return
  const share = Math.ceil((top * stepMs) / SWEEP_ROUND_MS)
  const life = lifetimeBucketsOf(store)
  const soleLifetime =
    store.clusterVersion >= SOLE_PEER_MIN_VERSION && store.isNearlyFull
      ? Math.ceil(life * SOLE_PEER_LIFETIME_FRACTION)
      : life
  let remaining = Math.min(top, Math.max(MIN_SWEEP_TORRENTS, share))
  let removalsLeft = MAX_SWEEP_PEERS
  let at = c[C_SWEEP]! % top
  for (; remaining > 0 && removalsLeft > 0; remaining--) {
    if (store.torrents[at * TORRENT_RECORD_WORDS + T_STATE] === 1)
      removalsLeft -= sweepTorrent(table, at * TORRENT_RECORD_WORDS, life, soleLifetime)
    at++
    if (at < top) continue
    at = 0
    onSweepRoundFinished(store)
  }
  c[C_SWEEP] = at
}

/** Returns how long a peer stays without announcing, in 16-second time buckets. */
export const lifetimeBucketsOf = ({ control }: Store): number =>
  Math.ceil((2 * control[C_SETTINGS + 1]! * 1000) / BUCKET_MS)

/**
 * Sweeps one torrent and returns the number of removed peers. `soleLifetime` is the lifetime of a swarm's
 * only peer, which can be shorter because no other peer needs it.
 */
function sweepTorrent(table: Table, k: number, normalLifetime: number, soleLifetime: number): number {
  const s = table.store
  const life =
    soleLifetime < normalLifetime && s.seeders(k) + s.leechers(k) === 1 ? soleLifetime : normalLifetime
  const now = s.control[C_BUCKET]!
  const denied = s.accessActive && !isTorrentAllowed(s, s.torrents, k)
  const isExpired = (family: Family, unit: number): boolean =>
    denied || ((now - family.units[unit * family.stride + family.keyLength]!) & 0xffff) > life
  let gone = 0
  const e = s.extensionOffsetOf(k)
  for (let i = 0; i < 4; i++) {
    const v6 = i > 1
    if (v6 && e < 0) break
    const family = v6 ? s.peers6 : s.peers4
    const set = v6 ? s.extensions : s.torrents
    const seeder = (i & 1) === 1
    const at = table.peerSetOffset(v6 ? e : k, v6, seeder)
    if (!denied && maxPeerAgeInSet(family, set, at, now) <= life) continue
    gone += removeMatchingPeers(table, k, family, set, at, isExpired, (unit) =>
      table.removePeer(k, v6, seeder, unit),
    )
  }
  if (e >= 0 && hasWebPeers(s, e))
    for (const seeder of [false, true])
      gone += removeMatchingPeers(
        table,
        k,
        s.peers6,
        s.extensions,
        webPeerSetOffset(e, seeder),
        (family, unit) => isOrphaned(s, unit) || isExpired(family, unit),
        (unit) => {
          removeWebUnit(s, e, seeder, unit)
          if (table.isSwarmEmpty(k)) table.markEmpty(k)
        },
      )
  if (gone > 0) s.count('expired', gone)
  if (table.isSwarmEmpty(k)) table.dropIfUnused(k)
  return gone
}

/**
 * Returns the age of the least recently seen peer of a set, in 16-second time buckets. This fast scan lets
 * the sweep skip the slower removal for most sets.
 */
function maxPeerAgeInSet(family: Family, set: Int32Array, at: number, now: number): number {
  if (formOf(set[at + 1]!) <= WHOLE_PAGE_KIND)
    return maxPeerAgeInUnits(family, set[at]!, sizeOf(set[at + 1]!), now)
  let oldest = 0
  family.eachLeaf(set, at, (page) => {
    oldest = Math.max(oldest, maxPeerAgeInUnits(family, page * UNITS_PER_PAGE, family.pages.count(page), now))
  })
  return oldest
}

function maxPeerAgeInUnits(
  { units, stride, keyLength }: Family,
  first: number,
  count: number,
  now: number,
): number {
  let oldest = 0
  for (let q = first * stride + keyLength, end = q + count * stride; q < end; q += stride) {
    const age = (now - units[q]!) & 0xffff
    if (age > oldest) oldest = age
  }
  return oldest
}

/** Removes the peers of a set for which `isGone` is true, and returns their number. */
function removeMatchingPeers(
  table: Table,
  k: number,
  family: Family,
  set: Int32Array,
  at: number,
  isGone: (family: Family, unit: number) => boolean,
  remove: (unit: number) => void,
): number {
  if (sizeOf(set[at + 1]!) === 0) return 0
  const { keyLength, stride, units } = family
  const keys: number[] = []
  family.each(set, at, (unit) => {
    if (isGone(family, unit)) for (let j = 0; j < keyLength; j++) keys.push(units[unit * stride + j]!)
  })
  for (let i = 0; i < keys.length; i += keyLength) {
    for (let j = 0; j < keyLength; j++) family.key[j] = keys[i + j]!
    table.beginWrite(k)
    remove(family.find(set, at))
    table.endWrite(k)
  }
  return keys.length / keyLength
}
