// Exports, imports and deletes the data of slots: their swarms, and the accounts and sessions of their
// passkeys' clients. Chunks hold logical records with ages instead of times, because each shard has its own
// hash key, memory layout and clock. Swarms have the format of restore chunks. WebSocket peers are left out,
// because their connections register them again.

import type { InfoHashFilter } from '../../swarm/accounting/accounts.ts'
import type { TableWriter } from '../../swarm/peers/table.ts'
import { EXPORTED_ACCOUNT, SESSION } from '../../swarm/records/accounting.ts'
import { restorePublication } from '../../swarm/snapshot/replace.ts'
import * as chunks from '../../swarm/snapshot/restore-chunks.ts'
import * as change from '../../swarm/table/change.ts'
import { peerSetSizeOf } from '../../swarm/table/family.ts'
import * as layout from '../../swarm/table/layout.ts'
import type { Store } from '../../swarm/table/store.ts'
import type { ChunkKind } from './commands.ts'
import { SLOT_COUNT } from './ring/ring.ts'
import type { ShardRoutes } from './ring/routes.ts'

const { TORRENT_RECORD_WORDS, TORRENT_IN_USE_OFFSET, CTRL_TORRENT_HIGH_WATER_OFFSET } = layout

/** Number of records that are checked in one step, so that no step delays the replica thread for long. */
const RECORDS_PER_STEP = 16_384
/** A migration may fill a part of the target's table up to this fraction, which leaves room for new peers. */
export const MAX_FILL_AFTER_MIGRATION = 0.9

export type SlotChunk = { readonly kind: ChunkKind; readonly words: Int32Array }

/** Numbers of torrents, IPv4 peers and IPv6 peers. */
export type TableUsage = readonly number[]
export const USAGE_NAMES = ['torrents', 'IPv4 peers', 'IPv6 peers'] as const

export function capacityOf({ limits }: Store): TableUsage {
  return [limits.torrents, limits.pages4 * layout.UNITS_PER_PAGE, limits.pages6 * layout.UNITS_PER_PAGE]
}

/** Returns the used fraction of the fullest part of the table. */
export function fillOf(store: Store): number {
  const used = [store.torrentCount, store.peers4.storedPeerOrTagCount, store.peers6.storedPeerOrTagCount]
  return Math.max(...capacityOf(store).map((capacity, part) => used[part]! / (capacity || 1)))
}

/** Returns the offsets of the torrents among the records of one step, starting at record number `first`. */
function torrentsOfStep(store: Store, first: number, isSelected: InfoHashFilter): number[] {
  const { torrentRecords } = store
  const end = Math.min(first + RECORDS_PER_STEP, store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!)
  const offsets: number[] = []
  for (let k = first * TORRENT_RECORD_WORDS; k < end * TORRENT_RECORD_WORDS; k += TORRENT_RECORD_WORDS)
    if (torrentRecords[k + TORRENT_IN_USE_OFFSET] === 1 && isSelected(torrentRecords, k)) offsets.push(k)
  return offsets
}

/** Adds the size of each slot to `usage`. It yields after each step, and the table may change in between. */
export function* measureSlots(store: Store, routes: ShardRoutes, usage: number[][]): Generator<null> {
  const { torrentRecords: T, extensionRecords: E } = store
  const sizeOf = (sets: Int32Array, at: number): number =>
    peerSetSizeOf(sets[at + 1]!) + peerSetSizeOf(sets[at + 3]!)
  while (usage.length < SLOT_COUNT) usage.push([0, 0, 0])
  for (
    let first = 0;
    first < store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!;
    first += RECORDS_PER_STEP
  ) {
    for (const k of torrentsOfStep(store, first, () => true)) {
      const [slot, e] = [usage[routes.slotOf(T, k)]!, store.extensionOffsetOf(k)]
      slot[0]!++
      slot[1]! += sizeOf(T, k + layout.IPV4_LEECHER_SET_OFFSET)
      if (e >= 0) slot[2]! += sizeOf(E, e + layout.EXT_IPV6_LEECHER_SET_OFFSET)
    }
    yield null
  }
}

/**
 * Yields the chunks of the selected frozen slots, and null after each step. The table may change whenever it
 * yields, because records never move and frozen slots get no new ones. Swarms come first, because an account
 * without its peer would be closed.
 */
export function* exportSlots(table: TableWriter, isSelected: InfoHashFilter): Generator<SlotChunk | null> {
  const { store } = table
  const writer = new chunks.RestoreChunkWriter(store)
  for (
    let first = 0;
    first < store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!;
    first += RECORDS_PER_STEP
  ) {
    if (first > 0) yield null
    const full = torrentsOfStep(store, first, isSelected).flatMap((k) => [...writer.writeTorrent(k)])
    for (const words of full) yield { kind: 'swarms', words }
  }
  for (const words of writer.flushChunk()) yield { kind: 'swarms', words }
  yield* exportAccounting(table, isSelected)
}

/** Yields the selected accounts and sessions, and null after each step. */
export function* exportAccounting(
  { accounting, store }: TableWriter,
  isSelected: InfoHashFilter,
): Generator<SlotChunk | null> {
  const { accounts, ledger } = accounting
  if (ledger.lostSessionSeconds > 0)
    yield { kind: 'lost sessions', words: Int32Array.of(ledger.lostSessionSeconds) }
  const parts = [
    ['accounts', store.accounts.state.highWater, (n: number) => accounts.exportAccount(n, isSelected)],
    ['sessions', store.sessions.state.highWater, (n: number) => ledger.exportSessions(n, isSelected)],
  ] as const
  for (const [kind, count, exportRecord] of parts) {
    const words: number[] = []
    for (let number = 0; number < count; number++) {
      const record = exportRecord(number)
      if (record !== null) words.push(...record)
      if (words.length >= chunks.MAX_CHUNK_WORDS) yield { kind, words: Int32Array.from(words.splice(0)) }
      else if (number % RECORDS_PER_STEP === RECORDS_PER_STEP - 1) yield null
    }
    if (words.length > 0) yield { kind, words: Int32Array.from(words) }
  }
}

/** Stores a chunk. Returns false if something did not fit, or the table is now too full. */
export function importChunk(table: TableWriter, kind: ChunkKind, words: Int32Array): boolean {
  if (kind === 'lost sessions') {
    table.accounting.ledger.recordLostSessions(words[0])
    return true
  }
  if (kind === 'accounts') return table.accounting.accounts.importAccounts(EXPORTED_ACCOUNT.decodeAll(words))
  if (kind === 'sessions') return table.accounting.ledger.importSessions(SESSION.decodeAll(words))
  for (let at = 0; at < words.length; at += chunks.torrentRecordWordCount(words, at))
    if (!importTorrentRecord(table, words, at)) return false
  return words.length === 0 || fillOf(table.store) <= MAX_FILL_AFTER_MIGRATION
}

function importTorrentRecord(table: TableWriter, chunk: Int32Array, at: number): boolean {
  const { store } = table
  const known = store.findTorrentOffset(chunk, at + 1)
  const k = known >= 0 ? known : table.createTorrent(chunk, at + 1)
  if (k < 0) return false
  table.beginSwarmWrite(k)
  const isFirstRecord = (chunk[at]! & chunks.CONTINUES_TORRENT_FLAG) === 0
  const fits =
    (!isFirstRecord || restorePublication(store, k, chunk.subarray(at))) && importPeers(table, k, chunk, at)
  store.torrentRecords[k + layout.TORRENT_DOWNLOAD_COUNT_OFFSET] = chunk[at + 6]!
  const emptySince = (store.currentTimeBucket - Math.max(0, chunk[at + 7]! - 1)) & 0xffff
  if (table.isSwarmEmpty(k))
    store.torrentRecords[k + layout.TORRENT_EMPTY_SINCE_OFFSET] = emptySince | 0x10000
  table.endSwarmWrite(k)
  return fits
}

const changeRecord = new Int32Array(24)

/** Stores the peers of the torrent record at chunk[at], each as a change record in the log's format. */
function importPeers(table: TableWriter, k: number, chunk: Int32Array, at: number): boolean {
  let fits = true
  chunks.forEachPeerOfRecord(chunk, at, (peer, v6, hasDetails) => {
    const [addressWords, peerWords] = [v6 ? 4 : 1, chunks.wordsPerPeer(v6, hasDetails)]
    const flags = (v6 ? change.IPV6_FLAG : 0) | (hasDetails ? change.HAS_PEER_DETAILS_FLAG : 0)
    const state = chunk[peer + addressWords]!
    changeRecord[0] =
      (state & 0xffff0000) | flags | ((state & chunks.SEEDER_MASK) !== 0 ? change.SEEDER_FLAG : 0)
    for (let i = 0; i < addressWords; i++) changeRecord[1 + i] = chunk[peer + i]!
    // The tag and the details follow the info_hash, which `importPeer` does not read.
    for (let i = addressWords + 1; i < peerWords; i++) changeRecord[5 + i] = chunk[peer + i]!
    fits &&= table.importPeer(k, changeRecord, state & chunks.PEER_AGE_MASK)
  })
  return fits
}

/** Deletes the selected records of one step. Returns the number at which to continue, or null at the end. */
export function purgeRecords(table: TableWriter, first: number, isSelected: InfoHashFilter): number | null {
  const { store, accounting } = table
  const next = first + RECORDS_PER_STEP
  for (const k of torrentsOfStep(store, first, isSelected)) table.dropTorrent(k)
  accounting.accounts.deleteAccounts(first, next, isSelected)
  accounting.ledger.deleteSessions(first, next, isSelected)
  const torrents = store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]!
  return next < Math.max(torrents, store.accounts.state.highWater, store.sessions.state.highWater)
    ? next
    : null
}
