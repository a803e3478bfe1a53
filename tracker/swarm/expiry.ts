// Who is silent for too long goes: a share of the torrents is looked at each second of cluster time, on every
// member at the same entry. Refuses: clocks, and more than its share at once; the next entry goes on.

import { allowed } from './access.ts'
import { type Family, formOf, sizeOf } from './family.ts'
import { endSilentHomes, sweptRound } from './homes.ts'
import { BUCKET_MS, C_BUCKET, C_SETTINGS, C_SWEEP, C_TORRENT_TOP, PAGE, RECORD, T_STATE } from './layout.ts'
import { WHOLE } from './pages.ts'
import type { Store } from './store.ts'
import type { Table } from './table.ts'
import { hasWeb, isHomeless, removeWeb, webSetAt } from './web-peers.ts'

/** Peers taken out, and torrents looked at, by one sweep at the most; the next entry goes on. */
const SWEEP_PEERS = 8192
const SWEEP_LEAST_TORRENTS = 4096
/** A whole round of the sweep takes about this long, milliseconds of cluster time. */
const SWEEP_ROUND_MS = 60_000
/**
 * In a table that is nearly full the only peer of a torrent lives for this share of a peer's life, from this
 * level on: it still has a quarter of the largest interval to come late.
 */
const LONELY_LIFE = 0.625
const LONELY_FROM = 2

/**
 * Takes out peers that have been silent for longer than twice the largest interval, and browsers whose
 * replica is gone; `stepMs` since the last entry.
 */
export function sweep(table: Table, stepMs: number): void {
  const { store } = table
  const c = store.control
  const top = c[C_TORRENT_TOP]!
  endSilentHomes(store)
  table.accounting.sweep(stepMs, lifeBucketsOf(store), (hash, tag) => table.turnOut(hash, tag))
  if (top === 0) return
  const share = Math.ceil((top * stepMs) / SWEEP_ROUND_MS)
  const life = lifeBucketsOf(store)
  const lonely = store.level >= LONELY_FROM && store.nearlyFull ? Math.ceil(life * LONELY_LIFE) : life
  let look = Math.min(top, Math.max(SWEEP_LEAST_TORRENTS, share))
  let room = SWEEP_PEERS
  let at = c[C_SWEEP]! % top
  for (; look > 0 && room > 0; look--) {
    if (store.torrents[at * RECORD + T_STATE] === 1) room -= sweepTorrent(table, at * RECORD, life, lonely)
    at++
    if (at < top) continue
    at = 0
    sweptRound(store)
  }
  c[C_SWEEP] = at
}

/** Buckets of silence after which a peer is gone. */
export const lifeBucketsOf = ({ control }: Store): number =>
  Math.ceil((2 * control[C_SETTINGS + 1]! * 1000) / BUCKET_MS)

/** `lonely`: the life of whoever is the only one: nobody is told of it. */
function sweepTorrent(table: Table, k: number, all: number, lonely: number): number {
  const s = table.store
  const life = lonely < all && s.seeders(k) + s.leechers(k) === 1 ? lonely : all
  const now = s.control[C_BUCKET]!
  const denied = s.accessActive && !allowed(s, s.torrents, k)
  const isSilent = (family: Family, unit: number): boolean =>
    denied || ((now - family.units[unit * family.stride + family.keyLength]!) & 0xffff) > life
  let gone = 0
  const e = s.extension(k)
  for (let i = 0; i < 4; i++) {
    const v6 = i > 1
    if (v6 && e < 0) break
    const family = v6 ? s.peers6 : s.peers4
    const set = v6 ? s.extensions : s.torrents
    const seeder = (i & 1) === 1
    const at = table.setAt(v6 ? e : k, v6, seeder)
    if (!denied && oldestIn(family, set, at, now) <= life) continue
    gone += removeAll(table, k, family, set, at, isSilent, (unit) => table.removePeer(k, v6, seeder, unit))
  }
  if (e >= 0 && hasWeb(s, e))
    for (const seeder of [false, true])
      gone += removeAll(
        table,
        k,
        s.peers6,
        s.extensions,
        webSetAt(e, seeder),
        (family, unit) => isHomeless(s, unit) || isSilent(family, unit),
        (unit) => {
          removeWeb(s, e, seeder, unit)
          if (table.isEmpty(k)) table.noteEmpty(k)
        },
      )
  if (gone > 0) s.count('expired', gone)
  if (table.isEmpty(k)) table.dropIfUnused(k)
  return gone
}

/** Buckets since the most silent peer of a set was heard. Every peer is looked at here, few any further. */
function oldestIn(family: Family, set: Int32Array, at: number, now: number): number {
  if (formOf(set[at + 1]!) <= WHOLE) return oldestOf(family, set[at]!, sizeOf(set[at + 1]!), now)
  let oldest = 0
  family.eachLeaf(set, at, (page) => {
    oldest = Math.max(oldest, oldestOf(family, page * PAGE, family.pages.count(page), now))
  })
  return oldest
}

function oldestOf({ units, stride, keyLength }: Family, first: number, count: number, now: number): number {
  let oldest = 0
  for (let q = first * stride + keyLength, end = q + count * stride; q < end; q += stride) {
    const age = (now - units[q]!) & 0xffff
    if (age > oldest) oldest = age
  }
  return oldest
}

/** Takes those of a set out that `isGone` names; returns how many. */
function removeAll(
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
    table.enter(k)
    remove(family.find(set, at))
    table.leaveSection(k)
  }
  return keys.length / keyLength
}
