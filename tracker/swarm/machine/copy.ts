// Copies a table into canonical form under another hash key, for backups and for the tables restored from
// them. Torrents keep their order, peers and list entries are sorted, and nothing reveals the old layout or
// deleted data. WebSocket peers are not copied, because they belong to this cluster's connections. Neither
// table may be in use.

import { Accounting } from '../credentials/accounting.ts'
import { copyCredentials } from '../credentials/issuer.ts'
import { countDualStackPairs, indexTags } from '../peers/dual-stack.ts'
import { insertIndex } from '../peers/torrent-index.ts'
import { ALLOW, accessEntries, accessState, changeAccess, DENY } from '../table/access.ts'
import type { Family } from '../table/family.ts'
import {
  C_ACCESS,
  C_BATCHES,
  C_BOOTSTRAP,
  C_BUCKET,
  C_CLUSTER_VERSION,
  C_COUNTERS,
  C_DIRECTORY_FREE,
  C_FURTHER_COUNTERS,
  C_HASH_KEY,
  C_SETTINGS,
  C_TIME,
  C_TORRENT_TOP,
  C_TORRENTS,
  CONTROL_WORDS,
  E_DUAL_STACK_LEECHERS,
  E_DUAL_STACK_SEEDERS,
  E_SEEDERS,
  HAS_TAG_INDEX,
  T_COMPLETED,
  T_EMPTY_SINCE,
  T_EXTENSION,
  T_FLAGS,
  T_LEECHERS,
  T_SEEDERS,
  T_STATE,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { changeNetworks, deniedNetworks, networksState } from '../table/networks.ts'
import { copyPublication } from '../table/publications.ts'
import type { Store } from '../table/store.ts'

/** The cluster version, hash seed and hash key of the copy. */
export type HashParameters = {
  readonly level: number
  readonly seed: number
  readonly key: readonly number[]
}

/** Copies `from` into `to`, which must have the same capacity and be initialized but otherwise empty. */
export function copyTable(from: Store, to: Store, parameters: HashParameters): void {
  const a = from.control
  const b = to.control
  const copy = (at: number, end: number): void => b.set(a.subarray(at, end), at)
  copy(C_TIME, C_BUCKET + 1)
  copy(C_SETTINGS, C_ACCESS)
  copy(C_COUNTERS, C_DIRECTORY_FREE)
  copy(C_FURTHER_COUNTERS, CONTROL_WORDS)
  copy(C_BATCHES, C_HASH_KEY)
  b[C_BOOTSTRAP + 5] = parameters.seed
  b.set(parameters.key, C_HASH_KEY)
  b[C_CLUSTER_VERSION] = parameters.level
  to.hashing.refresh()
  copyCredentials(from, to)
  new Accounting(to).copyFrom(from)
  for (let number = 0; number < a[C_TORRENT_TOP]!; number++)
    if (from.torrents[number * TORRENT_RECORD_WORDS + T_STATE] === 1)
      copySwarm(from, to, number * TORRENT_RECORD_WORDS)
  for (const list of [ALLOW, DENY] as const) copyList(from, to, list)
  const { active, revision } = networksState(from)
  if (revision > 0)
    changeNetworks(to, active ? 'replace' : 'off', revision, Buffer.concat(deniedNetworks(from)))
}

function copySwarm(from: Store, to: Store, k: number): void {
  const number = to.control[C_TORRENT_TOP]!++
  to.control[C_TORRENTS]!++
  const at = number * TORRENT_RECORD_WORDS
  const T = to.torrents
  T.set(from.torrents.subarray(k, k + 5), at)
  for (const word of [T_COMPLETED, T_FLAGS, T_STATE, T_EMPTY_SINCE]) T[at + word] = from.torrents[k + word]!
  T[at + T_FLAGS]! &= ~HAS_TAG_INDEX
  insertIndex(to, number + 1)
  copyPublication(from, k, to, at)
  let lost = copySet(from.peers4, from.torrents, k + T_LEECHERS, to.peers4, T, at + T_LEECHERS)
  lost += copySet(from.peers4, from.torrents, k + T_SEEDERS, to.peers4, T, at + T_SEEDERS)
  if (from.torrents[k + T_EXTENSION] !== 0) {
    const e = from.extensionOffsetOf(k)
    const own = to.ensureExtension(at)
    const E = to.extensions
    lost += copySet(from.peers6, from.extensions, e, to.peers6, E, own)
    lost += copySet(from.peers6, from.extensions, e + E_SEEDERS, to.peers6, E, own + E_SEEDERS)
    for (const word of [E_DUAL_STACK_LEECHERS, E_DUAL_STACK_SEEDERS])
      E[own + word] = from.extensions[e + word]!
    if ((from.torrents[k + T_FLAGS]! & HAS_TAG_INDEX) !== 0) indexTags(to, at)
  }
  if (lost > 0) countDualStackPairs(to, at)
  const onlyBrowsers = T[at + T_EMPTY_SINCE] === 0 && to.seeders(at) + to.leechers(at) === 0
  if (onlyBrowsers) T[at + T_EMPTY_SINCE] = to.control[C_BUCKET]! | 0x10000
}

/**
 * Copies one peer set in sorted order. Returns the number of peers that did not fit, since another hash key
 * may need more pages.
 */
function copySet(
  family: Family,
  set: Int32Array,
  at: number,
  toFamily: Family,
  toSet: Int32Array,
  toAt: number,
): number {
  const found: number[] = []
  family.each(set, at, (unit) => void found.push(unit))
  const { stride, keyLength, units } = family
  found.sort((x, y) => {
    for (let i = 0; i < keyLength; i++) {
      const less = units[x * stride + i]! - units[y * stride + i]!
      if (less !== 0) return less
    }
    return 0
  })
  let lost = 0
  for (const unit of found) {
    for (let i = 0; i < keyLength; i++) toFamily.key[i] = units[unit * stride + i]!
    const own = toFamily.insert(toSet, toAt)
    if (own < 0) lost++
    else toFamily.fill(own, family, unit)
  }
  return lost
}

function copyList(from: Store, to: Store, list: typeof ALLOW | typeof DENY): void {
  const { active, revision } = accessState(from, list)
  to.control[C_ACCESS + 3 + list] = from.control[C_ACCESS + 3 + list]!
  if (!active) return
  const hashes = accessEntries(from, list).map((hash) => Buffer.from(hash))
  hashes.sort(Buffer.compare)
  const bytes = new Uint8Array(Buffer.concat(hashes))
  to.control[C_ACCESS + 3 + list] = 0
  changeAccess(to, list, 'replace', revision, new Int32Array(bytes.buffer))
  to.control[C_ACCESS + 3 + list] = from.control[C_ACCESS + 3 + list]!
}
