// Opens the state database at the start, to find out whether SQLite's structures are intact.

import { existsSync } from 'node:fs'
import { UsageError } from '@skep/runtime/command.ts'
import { FORMAT, isDamage, Table } from './table.ts'
import { Writer } from './writer.ts'

/**
 * Returns what `read` returns, or null if the database is damaged or missing. Throws if it is locked,
 * unreadable or of a newer release. Afterward the log is in the main file, unless the disk is full.
 */
export function inspect<T>(path: string, read: (table: Table) => T | null): T | null {
  // SQLite reports some read errors as damage. Only damage is still there at a second look.
  return existsSync(path) ? (inspectOnce(path, read) ?? inspectOnce(path, read)) : null
}

/** Throws if the main file has an earlier format, which would otherwise be rebuilt as if it were damaged. */
export function rejectEarlierFormat(path: string): void {
  try {
    using table = new Table(path, 'immutable')
    const format = Number(table.pragma('user_version'))
    if (format <= 0 || format >= FORMAT || table.pragma('application_id') === FORMAT) return
  } catch {
    return
  }
  throw new UsageError(
    `cannot open ${path}: its format is older than format ${FORMAT}, which this release reads. Nothing was changed. Run the release that wrote it, or choose another --data-dir`,
  )
}

function inspectOnce<T>(path: string, read: (table: Table) => T | null): T | null {
  const writer = new Writer(path)
  try {
    const { table } = writer
    const format = Number(table.pragma('user_version'))
    if (format > FORMAT && format === table.pragma('application_id'))
      throw new UsageError(`cannot open ${path}: a newer release has written it; upgrade Skep`)
    table.verifyStructure()
    return read(table)
  } catch (error) {
    if (isDamage(error)) return null
    throw error
  } finally {
    writer.close()
  }
}
