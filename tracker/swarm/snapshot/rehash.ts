// Rebuilds every hash structure when a cluster switches to the keyed hash (tracker/swarm/table/hashing.ts).
// One log entry does all of it, deterministically on every member. Readers keep running: each swarm is
// rebuilt under its seqlock, and the index, the access lists and the cluster version switch together. A
// million peers take about half a second (docs/decisions/0010-keyed-tables.md).

import type { HashKey } from '../entries/entry.ts'
import { countDualStackPairs, indexTags } from '../peers/dual-stack.ts'
import type { Table } from '../peers/table.ts'
import { rehashIndex } from '../peers/torrent-index.ts'
import { rehashAccessTable } from '../table/access.ts'
import { formOf } from '../table/family.ts'
import {
  C_CLUSTER_VERSION,
  C_HASH_KEY,
  C_TORRENT_TOP,
  E_LEECHERS,
  E_SEEDERS,
  HAS_TAG_INDEX,
  T_FLAGS,
  T_LEECHERS,
  T_SEEDERS,
  T_STATE,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { WHOLE_PAGE_KIND } from '../table/pages.ts'

export function rehash(table: Table, level: number, key: HashKey): void {
  const { store } = table
  const c = store.control
  c.set(key, C_HASH_KEY)
  store.hashing.begin()
  for (let number = 0; number < c[C_TORRENT_TOP]!; number++)
    if (store.torrents[number * TORRENT_RECORD_WORDS + T_STATE] === 1)
      rehashSwarm(table, number * TORRENT_RECORD_WORDS)
  const activateIndex = rehashIndex(store)
  rehashAccessTable(store, () => activateIndex(() => Atomics.store(c, C_CLUSTER_VERSION, level)))
  store.hashing.refresh()
}

function rehashSwarm(table: Table, k: number): void {
  const { store } = table
  const { torrents, extensions, peers4, peers6 } = store
  const e = store.extensionOffsetOf(k)
  const tagged = (torrents[k + T_FLAGS]! & HAS_TAG_INDEX) !== 0
  const big = (set: Int32Array, at: number): boolean => formOf(set[at + 1]!) > WHOLE_PAGE_KIND
  const big4 = big(torrents, k + T_LEECHERS) || big(torrents, k + T_SEEDERS)
  const big6 = e >= 0 && (big(extensions, e + E_LEECHERS) || big(extensions, e + E_SEEDERS))
  if (!big4 && !big6 && !tagged) return
  table.beginWrite(k)
  let lost = peers4.rehash(torrents, k + T_LEECHERS) + peers4.rehash(torrents, k + T_SEEDERS)
  if (e >= 0) lost += peers6.rehash(extensions, e + E_LEECHERS) + peers6.rehash(extensions, e + E_SEEDERS)
  if (tagged) indexTags(store, k)
  // Peers can be lost under the new hash only if the table has no free page.
  if (lost > 0) {
    store.count('expired', lost)
    countDualStackPairs(store, k)
  }
  table.endWrite(k)
}
