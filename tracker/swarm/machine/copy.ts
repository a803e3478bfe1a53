// Copies a table into canonical form under another hash key, for backups and for the tables restored from
// them. Torrents and list entries keep their order, peers are sorted, and nothing reveals the old layout or
// deleted data. WebSocket peers are not copied, because they belong to this cluster's connections. Neither
// table may be in use.

import { copyCredentials } from '../credentials/issuer.ts'
import type { HashKey } from '../entries/entry.ts'
import { rebuildTagIndex, recountDualStackClients } from '../peers/dual-stack.ts'
import { TableWriter } from '../peers/table.ts'
import { addTorrentToIndex } from '../peers/torrent-index.ts'
import {
  ALLOW_LIST,
  accessListStatus,
  changeAccessList,
  DENY_LIST,
  infoHashesOf,
  listedRecords,
  REVISIONS_BASE_OFFSET,
} from '../table/access.ts'
import type { PeerSetPool } from '../table/family.ts'
import {
  CONTROL_BLOCK_WORDS,
  CTRL_ACCESS_LISTS_OFFSET,
  CTRL_CLUSTER_TIME_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_COUNTERS_OFFSET,
  CTRL_DIRECTORY_FREE_LISTS_OFFSET,
  CTRL_EXTRA_COUNTERS_OFFSET,
  CTRL_HASH_KEY_OFFSET,
  CTRL_LAST_BATCH_PER_MEMBER_OFFSET,
  CTRL_SETTINGS_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_TORRENT_COUNT_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  EXT_DUAL_STACK_LEECHERS_OFFSET,
  EXT_DUAL_STACK_SEEDERS_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  HAS_TAG_INDEX_FLAG,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_EMPTY_SINCE_OFFSET,
  TORRENT_EXTENSION_LINK_OFFSET,
  TORRENT_FLAGS_OFFSET,
  TORRENT_IN_USE_OFFSET,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { changeDeniedNetworks, deniedNetworks, deniedNetworksStatus } from '../table/networks.ts'
import { copyPublication } from '../table/publications.ts'
import type { Store } from '../table/store.ts'

/** Copies `from` into `to`, which must have the same capacity and be initialized but otherwise empty. */
export function copyTable(from: Store, to: Store, hashKey: HashKey): void {
  const a = from.controlWords
  const b = to.controlWords
  const copy = (at: number, end: number): void => b.set(a.subarray(at, end), at)
  copy(CTRL_CLUSTER_TIME_OFFSET, CTRL_TIME_BUCKET_OFFSET + 1)
  copy(CTRL_SETTINGS_OFFSET, CTRL_ACCESS_LISTS_OFFSET)
  copy(CTRL_COUNTERS_OFFSET, CTRL_DIRECTORY_FREE_LISTS_OFFSET)
  copy(CTRL_EXTRA_COUNTERS_OFFSET, CONTROL_BLOCK_WORDS)
  copy(CTRL_LAST_BATCH_PER_MEMBER_OFFSET, CTRL_HASH_KEY_OFFSET)
  b.set(hashKey, CTRL_HASH_KEY_OFFSET)
  b[CTRL_CLUSTER_VERSION_OFFSET] = from.clusterVersion
  to.hashing.reloadHashKey()
  copyCredentials(from, to)
  new TableWriter(to).accounting.copyFrom(from)
  for (let number = 0; number < a[CTRL_TORRENT_HIGH_WATER_OFFSET]!; number++)
    if (from.torrentRecords[number * TORRENT_RECORD_WORDS + TORRENT_IN_USE_OFFSET] === 1)
      copySwarm(from, to, number * TORRENT_RECORD_WORDS)
  for (const list of [ALLOW_LIST, DENY_LIST] as const) copyAccessList(from, to, list)
  const { active, revision } = deniedNetworksStatus(from)
  if (revision > 0)
    changeDeniedNetworks(to, active ? 'replace' : 'off', revision, Buffer.concat(deniedNetworks(from)))
}

function copySwarm(from: Store, to: Store, k: number): void {
  const number = to.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!++
  to.controlWords[CTRL_TORRENT_COUNT_OFFSET]!++
  const at = number * TORRENT_RECORD_WORDS
  const T = to.torrentRecords
  T.set(from.torrentRecords.subarray(k, k + 5), at)
  for (const word of [
    TORRENT_DOWNLOAD_COUNT_OFFSET,
    TORRENT_FLAGS_OFFSET,
    TORRENT_IN_USE_OFFSET,
    TORRENT_EMPTY_SINCE_OFFSET,
  ])
    T[at + word] = from.torrentRecords[k + word]!
  T[at + TORRENT_FLAGS_OFFSET]! &= ~HAS_TAG_INDEX_FLAG
  addTorrentToIndex(to, number + 1)
  copyPublication(from, k, to, at)
  let lost = copyPeerSet(
    from.peers4,
    from.torrentRecords,
    k + IPV4_LEECHER_SET_OFFSET,
    to.peers4,
    T,
    at + IPV4_LEECHER_SET_OFFSET,
  )
  lost += copyPeerSet(
    from.peers4,
    from.torrentRecords,
    k + IPV4_SEEDER_SET_OFFSET,
    to.peers4,
    T,
    at + IPV4_SEEDER_SET_OFFSET,
  )
  if (from.torrentRecords[k + TORRENT_EXTENSION_LINK_OFFSET] !== 0) {
    const e = from.extensionOffsetOf(k)
    const own = to.ensureExtensionRecord(at)
    const E = to.extensionRecords
    lost += copyPeerSet(from.peers6, from.extensionRecords, e, to.peers6, E, own)
    lost += copyPeerSet(
      from.peers6,
      from.extensionRecords,
      e + EXT_IPV6_SEEDER_SET_OFFSET,
      to.peers6,
      E,
      own + EXT_IPV6_SEEDER_SET_OFFSET,
    )
    for (const word of [EXT_DUAL_STACK_LEECHERS_OFFSET, EXT_DUAL_STACK_SEEDERS_OFFSET])
      E[own + word] = from.extensionRecords[e + word]!
    if ((from.torrentRecords[k + TORRENT_FLAGS_OFFSET]! & HAS_TAG_INDEX_FLAG) !== 0) rebuildTagIndex(to, at)
  }
  if (lost > 0) recountDualStackClients(to, at)
  const onlyBrowsers =
    T[at + TORRENT_EMPTY_SINCE_OFFSET] === 0 && to.seederCountOf(at) + to.leecherCountOf(at) === 0
  if (onlyBrowsers) T[at + TORRENT_EMPTY_SINCE_OFFSET] = to.controlWords[CTRL_TIME_BUCKET_OFFSET]! | 0x10000
}

/**
 * Copies one peer set in sorted order. Returns the number of peers that did not fit, since another hash key
 * may need more pages.
 */
function copyPeerSet(
  family: PeerSetPool,
  set: Int32Array,
  at: number,
  toFamily: PeerSetPool,
  toSet: Int32Array,
  toAt: number,
): number {
  const found: number[] = []
  family.forEachUnit(set, at, (unit) => void found.push(unit))
  const { uint16sPerUnit, uint16sPerKey, unitUint16s } = family
  found.sort((x, y) => {
    for (let i = 0; i < uint16sPerKey; i++) {
      const less = unitUint16s[x * uint16sPerUnit + i]! - unitUint16s[y * uint16sPerUnit + i]!
      if (less !== 0) return less
    }
    return 0
  })
  let lost = 0
  for (const unit of found) {
    for (let i = 0; i < uint16sPerKey; i++) toFamily.lookupKey[i] = unitUint16s[unit * uint16sPerUnit + i]!
    const own = toFamily.insertLookupKey(toSet, toAt)
    if (own < 0) lost++
    else toFamily.copyPeerFrom(own, family, unit)
  }
  return lost
}

function copyAccessList(from: Store, to: Store, list: typeof ALLOW_LIST | typeof DENY_LIST): void {
  const { active, revision } = accessListStatus(from, list)
  if (active) changeAccessList(to, list, 'add', 0, infoHashesOf(from, listedRecords(from, list)))
  to.controlWords[REVISIONS_BASE_OFFSET + list] = revision
}
