// Rebuilds every hash structure when a cluster switches to the keyed hash (tracker/swarm/table/hashing.ts).
// One log entry does all of it, deterministically on every member. Readers keep running: each swarm is
// rebuilt under its seqlock, and the index, the access lists and the cluster version switch together. A
// million peers take about half a second (docs/decisions/0010-keyed-tables.md).

import type { HashKey } from '../entries/entry.ts'
import { rebuildTagIndex, recountDualStackClients } from '../peers/dual-stack.ts'
import type { TableWriter } from '../peers/table.ts'
import { prepareRehashedIndex } from '../peers/torrent-index.ts'
import { rehashAccessTable } from '../table/access.ts'
import { peerSetLayoutOf } from '../table/family.ts'
import {
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_HASH_KEY_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  HAS_TAG_INDEX_FLAG,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_FLAGS_OFFSET,
  TORRENT_IN_USE_OFFSET,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { WHOLE_PAGE_SIZE_CLASS } from '../table/pages.ts'

export function rehashWithKeyedHash(table: TableWriter, level: number, key: HashKey): void {
  const { store } = table
  const c = store.controlWords
  c.set(key, CTRL_HASH_KEY_OFFSET)
  store.hashing.switchToKeyedHash()
  for (let number = 0; number < c[CTRL_TORRENT_HIGH_WATER_OFFSET]!; number++)
    if (store.torrentRecords[number * TORRENT_RECORD_WORDS + TORRENT_IN_USE_OFFSET] === 1)
      rehashSwarm(table, number * TORRENT_RECORD_WORDS)
  const activateIndex = prepareRehashedIndex(store)
  rehashAccessTable(store, () => activateIndex(() => Atomics.store(c, CTRL_CLUSTER_VERSION_OFFSET, level)))
  store.hashing.reloadHashKey()
}

function rehashSwarm(table: TableWriter, k: number): void {
  const { store } = table
  const { torrentRecords, extensionRecords, peers4, peers6 } = store
  const e = store.extensionOffsetOf(k)
  const tagged = (torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_TAG_INDEX_FLAG) !== 0
  const big = (set: Int32Array, at: number): boolean => peerSetLayoutOf(set[at + 1]!) > WHOLE_PAGE_SIZE_CLASS
  const big4 =
    big(torrentRecords, k + IPV4_LEECHER_SET_OFFSET) || big(torrentRecords, k + IPV4_SEEDER_SET_OFFSET)
  const big6 =
    e >= 0 &&
    (big(extensionRecords, e + EXT_IPV6_LEECHER_SET_OFFSET) ||
      big(extensionRecords, e + EXT_IPV6_SEEDER_SET_OFFSET))
  if (!big4 && !big6 && !tagged) return
  table.beginSwarmWrite(k)
  let lost =
    peers4.rehashSet(torrentRecords, k + IPV4_LEECHER_SET_OFFSET) +
    peers4.rehashSet(torrentRecords, k + IPV4_SEEDER_SET_OFFSET)
  if (e >= 0)
    lost +=
      peers6.rehashSet(extensionRecords, e + EXT_IPV6_LEECHER_SET_OFFSET) +
      peers6.rehashSet(extensionRecords, e + EXT_IPV6_SEEDER_SET_OFFSET)
  if (tagged) rebuildTagIndex(store, k)
  // Peers can be lost under the new hash only if the table has no free page.
  if (lost > 0) {
    store.incrementCounter('expired', lost)
    recountDualStackClients(store, k)
  }
  table.endSwarmWrite(k)
}
