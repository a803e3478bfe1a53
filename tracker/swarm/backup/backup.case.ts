// Makes and restores backups in memory. For tests and fuzzers.

import assert from 'node:assert/strict'
import { TableWriter } from '../peers/table.ts'
import type { Store } from '../table/store.ts'
import { backupHeaderOf, exportBackup } from './export.ts'
import { emptyClusterFor, importBackup } from './import.ts'
import { mergeChunks, mergeHeaders } from './merge.ts'
import type { BackupChunk, BackupHeader } from './records.ts'

export type Backup = { readonly header: BackupHeader; readonly chunks: readonly BackupChunk[] }

export function backupOf(store: Store, hasCredentials = false): Backup {
  const chunks = [...exportBackup(new TableWriter(store), hasCredentials)].filter((chunk) => chunk !== null)
  return { header: backupHeaderOf(store, 9, hasCredentials), chunks }
}

/** Returns everything that the file of a backup would contain. */
export function bytesOfBackup({ header, chunks }: Backup): Buffer {
  const words = chunks.map(({ words }) => new Uint8Array(words.slice().buffer))
  return Buffer.concat([Buffer.from(JSON.stringify(header)), ...words])
}

export async function* streamOf<T>(items: Iterable<T>): AsyncGenerator<T> {
  yield* items
}

export async function mergedBackupOf(...backups: readonly Backup[]): Promise<Backup> {
  const header = mergeHeaders(backups.map(({ header }) => header))
  const sources = backups.map(({ chunks }) => streamOf(chunks))
  return { header, chunks: await Array.fromAsync(mergeChunks(header, sources)) }
}

/** Returns a new table with a backup, which must fit. `seed` selects its ID and keys. */
export async function restoredTable(
  { header, chunks }: Backup,
  { memoryBytes = header.memoryBytes, seed = 7 } = {},
): Promise<Store> {
  const { table } = emptyClusterFor(header, memoryBytes, new Int32Array(10).fill(seed))
  assert.equal(await importBackup(table, header, streamOf(chunks)), 0)
  return table.store
}
