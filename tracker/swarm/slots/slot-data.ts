// Exports, imports and deletes the data of slots: their swarms, and the sessions and runs of their
// passkeys' clients. Chunks hold logical records with ages instead of times, because each shard has its own
// hash key, memory layout and clock. Swarms have the format of restore chunks. WebSocket peers are left out,
// because their connections register them again.

import { RECORDS_PER_STEP, StepMeter } from '@skep/wire/steps.ts'
import type { InfoHashFilter } from '../../swarm/accounting/sessions.ts'
import type { TableWriter } from '../../swarm/peers/table-writer.ts'
import { EXPORTED_SESSION, RUN } from '../../swarm/records/accounting.ts'
import * as chunks from '../../swarm/snapshot/restore-chunks.ts'
import type { Store } from '../../swarm/table/store.ts'
import {
  addCount,
  type CountsByBitLength,
  findExpendableTorrents,
  isExpendable,
} from '../peers/idle-torrents.ts'
import { copyWords, type RecordView } from '../records/record.ts'
import type { ExportedTorrent } from '../records/restore-chunk.ts'
import { TORRENT } from '../records/torrent.ts'
import { importPeer, restoreCountAndAge, restorePublication } from '../snapshot/swarm-builder.ts'
import { RECORDS_PER_ENTRY } from '../table/cluster-version.ts'
import * as layout from '../table/layout.ts'
import type { ChunkKind } from './commands.ts'
import { ALL_SLOTS } from './ring/ring.ts'
import type { ShardRoutes } from './ring/routes.ts'

/** A migration may fill a part of the target's table up to this fraction, which leaves room for new peers. */
export const MAX_FILL_AFTER_MIGRATION = 0.9

export type SlotChunk = { readonly kind: ChunkKind; readonly words: Int32Array }

/** Numbers of torrents, IPv4 peers and IPv6 peers. */
export type TableUsage = readonly number[]
export const USAGE_NAMES = ['torrents', 'IPv4 peers', 'IPv6 peers'] as const

function capacityOf({ limits }: Store): TableUsage {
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
  const end = Math.min(first + RECORDS_PER_ENTRY, store.control.torrentHighWater)
  const offsets: number[] = []
  for (let k = first * TORRENT.wordCount; k < end * TORRENT.wordCount; k += TORRENT.wordCount)
    if (store.torrentAt(k).isInUse && isSelected(torrentRecords, k)) offsets.push(k)
  return offsets
}

/** Returns the size of each slot, in steps. Expendable torrents must not keep a shard from taking a slot. */
export function* measureSlots(store: Store, routes: ShardRoutes) {
  const slots = ALL_SLOTS.map(() => [0, 0, 0])
  const idleCounts = ALL_SLOTS.map((): CountsByBitLength => [])
  for (let first = 0; first < store.control.torrentHighWater; first += RECORDS_PER_ENTRY) {
    for (const k of torrentsOfStep(store, first, () => true)) {
      const slot = routes.slotOf(store.torrentRecords, k)
      const added = [1, store.storedPeerCountOf(k, false), store.storedPeerCountOf(k, true)]
      if (isExpendable(store, k)) addCount(idleCounts[slot]!, store.downloadCountOf(k))
      else slots[slot] = slots[slot]!.map((count, part) => count + added[part]!)
    }
    yield
  }
  return { slots, idleCounts, capacity: capacityOf(store) }
}

/**
 * Yields the chunks of the selected frozen slots, and null after each step. The table may change whenever it
 * yields, because records never move and frozen slots get no new ones. Swarms come first, because a session
 * without its peer would be closed.
 */
export function* exportSlots(
  table: TableWriter,
  isSelected: InfoHashFilter,
  chunkWords = chunks.MAX_CHUNK_WORDS,
): Generator<SlotChunk | null> {
  const { store } = table
  const writer = new chunks.RestoreChunkWriter(store, chunkWords)
  const meter = new StepMeter()
  for (let k = 0; k < store.control.torrentHighWater * TORRENT.wordCount; k += TORRENT.wordCount) {
    if (meter.isDue()) yield null
    if (store.torrentAt(k).isInUse && isSelected(store.torrentRecords, k))
      for (const words of writer.writeTorrent(k)) yield words && { kind: 'swarms', words }
  }
  for (const words of writer.flushChunk()) yield { kind: 'swarms', words }
  yield* exportAccounting(table, isSelected, chunkWords)
}

/** Yields the selected sessions and runs, and null after a step that has found none. */
export function* exportAccounting(
  { accounting, store }: TableWriter,
  isSelected: InfoHashFilter,
  chunkWords = chunks.MAX_CHUNK_WORDS,
): Generator<SlotChunk | null> {
  const { sessions, ledger } = accounting
  if (ledger.lostRunSeconds > 0) yield { kind: 'lost runs', words: Int32Array.of(ledger.lostRunSeconds) }
  let words = new Int32Array(chunkWords)
  let length = 0
  const write = ({ memory, offset, wordCount }: RecordView): void => {
    if (length + wordCount > words.length)
      words = new Int32Array(words.buffer.transfer(8 * (length + wordCount)))
    copyWords(memory.words, offset, words, length, wordCount)
    length += wordCount
  }
  const takeWords = (): Int32Array => {
    const taken = words.slice(0, length)
    length = 0
    return taken
  }
  const parts = [
    ['sessions', store.sessions.state.highWater, (n: number) => sessions.exportSession(n, isSelected, write)],
    ['runs', store.runs.state.highWater, (n: number) => ledger.exportRuns(n, isSelected, write)],
  ] as const
  for (const [kind, count, exportRecord] of parts) {
    for (let number = 0; number < count; number++) {
      exportRecord(number)
      // No chunk spans two steps. A client can be exported again after a pause, and must then replace itself.
      if (length >= chunkWords || number % RECORDS_PER_STEP === RECORDS_PER_STEP - 1)
        yield length > 0 ? { kind, words: takeWords() } : null
    }
    if (length > 0) yield { kind, words: takeWords() }
  }
}

/** Stores a chunk. Returns false if something did not fit, or the table is now too full. */
export function importChunk(table: TableWriter, kind: ChunkKind, words: Int32Array): boolean {
  if (kind === 'lost runs') {
    const [lostRunSeconds] = words
    table.accounting.ledger.recordLostRuns(lostRunSeconds)
    return true
  }
  if (kind === 'sessions') return table.accounting.sessions.importSessions(EXPORTED_SESSION.decodeAll(words))
  if (kind === 'runs') return table.accounting.ledger.importRuns(RUN.decodeAll(words))
  for (const record of chunks.torrentRecordsOf(words)) if (!importTorrentRecord(table, record)) return false
  if (words.length === 0) return true
  const { store } = table
  // The expiry sweep would drop them too, but only within a minute.
  if (store.torrentCount > store.limits.torrents * MAX_FILL_AFTER_MIGRATION)
    for (const k of findExpendableTorrents(store)) table.dropTorrentIfUnused(k)
  return fillOf(store) <= MAX_FILL_AFTER_MIGRATION
}

function importTorrentRecord(table: TableWriter, record: ExportedTorrent): boolean {
  const { store } = table
  const known = store.findTorrentOffset(record.infoHash, 0)
  const k = known >= 0 ? known : table.createTorrent(record.infoHash, 0)
  if (k < 0) return false
  table.beginSwarmWrite(k)
  const fits =
    (record.isContinuation || restorePublication(store, k, record)) && importPeers(table, k, record)
  restoreCountAndAge(table, k, record)
  table.endSwarmWrite(k)
  if (isExpendable(store, k)) table.dropTorrentIfUnused(k)
  return fits
}

function importPeers(table: TableWriter, k: number, record: ExportedTorrent): boolean {
  let fits = true
  chunks.forEachPeerOfRecord(record, (peer, v6, details) => {
    fits &&= importPeer(table, k, peer, v6, details)
  })
  return fits
}

/** Deletes the selected records of one step. Returns the number at which to continue, or null at the end. */
export function purgeRecords(table: TableWriter, first: number, isSelected: InfoHashFilter): number | null {
  const { store, accounting } = table
  const next = first + RECORDS_PER_ENTRY
  for (const k of torrentsOfStep(store, first, isSelected)) table.dropTorrent(k)
  accounting.sessions.deleteSessions(first, next, isSelected)
  accounting.ledger.deleteRuns(first, next, isSelected)
  const torrents = store.control.torrentHighWater
  return next < Math.max(torrents, store.sessions.state.highWater, store.runs.state.highWater) ? next : null
}
