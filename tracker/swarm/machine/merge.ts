// Merges the tables of all shards into one, for a backup that any number of shards can restore. The result
// has shard 0's configuration, all swarms, accounts and sessions, and the sum of the passkey totals. It
// reuses the records of a migration and of a hand-over. A restore changes a table's capacity in the same way.

import type { HashKey } from '../entries/entry.ts'
import { TableWriter } from '../peers/table.ts'
import { addCredentialTotals } from '../slots/hand-over.ts'
import { capacityOf, exportSlots, fillOf, importChunk, purgeRecords } from '../slots/slot-data.ts'
import { sortedTorrentOffsets } from '../snapshot/restore-chunks.ts'
import { accessEntryCount } from '../table/access.ts'
import * as layout from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { rehashTable } from './backup-conversion.ts'

/** The merged table is sized to be at most about this full. */
const TARGET_FILL = 0.8

function selectAll(): boolean {
  return true
}

/**
 * Returns the merged table, or null if it would exceed the largest possible table. `backups` starts with
 * shard 0 and needs no hash keys. The capacity is a multiple of shard 0's.
 */
export function mergeShardTables(backups: readonly Store[], hashKey: HashKey): Store | null {
  const tables = backups.map((table) => rehashTable(table, hashKey))
  const configuration = withoutSwarms(tables[0]!, hashKey)
  const ipv4CapacityOf = (table: Store): number => capacityOf(table)[1]!
  const fill = tables.reduce((sum, table) => sum + fillOf(table) * ipv4CapacityOf(table), 0)
  for (let factor = Math.ceil(fill / ipv4CapacityOf(configuration) / TARGET_FILL) || 1; ; factor *= 2) {
    const limits = scaledLimits(configuration.buffers.limits, factor)
    const merged = new TableWriter(rehashTable(configuration, hashKey, limits))
    if (tables.every((table) => importTable(merged, table))) {
      for (const table of tables.slice(1)) addCredentialTotals(merged.store, table)
      return merged.store
    }
    if (JSON.stringify(scaledLimits(limits, 2)) === JSON.stringify(limits)) return null
  }
}

/**
 * Returns a backup's table with the capacity of `memoryBytes`. The capacity stays if it is the same,
 * or if it is smaller and the data is too dense to import. Throws if the data does not fit.
 */
export function resizeTable(backup: Store, memoryBytes: number, hashKey: HashKey): Store {
  const before = backup.buffers.limits
  const limits = layout.tableLimitsForMemory(memoryBytes, before.details)
  if (limits.torrents === before.torrents) return backup
  const table = rehashTable(backup, hashKey)
  const listed = accessEntryCount(table)
  const hybrids = new TableWriter(table).accounting.hybridPairs.table.count
  if (listed <= limits.access && hybrids <= layout.hybridPairTableLayout(limits).capacity) {
    const resized = new TableWriter(rehashTable(withoutSwarms(table, hashKey), hashKey, limits))
    if (importTable(resized, table)) return resized.store
  }
  if (limits.torrents > before.torrents) return backup
  throw new Error(
    `--memory ${Math.floor(memoryBytes / 2 ** 20)}MiB is too small for the backup, which has ${table.torrentCount} torrents, ${table.peerCount} peers and ${listed} access list entries; use a higher value`,
  )
}

/** Returns a copy without swarms, accounts and sessions, which can be copied into a table of any capacity. */
function withoutSwarms(table: Store, hashKey: HashKey): Store {
  const copy = new TableWriter(rehashTable(table, hashKey))
  for (let next: number | null = 0; next !== null; ) next = purgeRecords(copy, next, selectAll)
  return rehashTable(copy.store, hashKey)
}

function scaledLimits(limits: layout.TableLimits, factor: number): layout.TableLimits {
  const max = {
    ...layout.tableLimitsForMemory(Number.POSITIVE_INFINITY, limits.details),
    publications: 1 << 24,
  }
  const scaled = { ...limits, publications: layout.publicationBlockCapacity(limits) }
  for (const part of [
    'torrents',
    'extensions',
    'pages4',
    'pages6',
    'pagesTags',
    'directoryWords',
    'publications',
  ] as const)
    scaled[part] = Math.max(scaled[part], Math.min(max[part], scaled[part] * factor))
  return scaled
}

/** Returns false if something did not fit. */
function importTable(merged: TableWriter, table: Store): boolean {
  // Backups from different times may both have a torrent. It gets the peers of both and the higher count.
  const [T, COUNT] = [table.torrentRecords, layout.TORRENT_DOWNLOAD_COUNT_OFFSET]
  for (const k of sortedTorrentOffsets(table)) {
    const known = merged.store.findTorrentOffset(T, k)
    if (known >= 0) T[k + COUNT] = Math.max(T[k + COUNT]!, merged.store.torrentRecords[known + COUNT]!)
  }
  for (const chunk of exportSlots(new TableWriter(table), selectAll))
    if (chunk !== null && !importChunk(merged, chunk.kind, chunk.words)) return false
  return true
}
