// Blocking reads of the state database. They need no write access, and do not wait for the writer's syncs.

import { existsSync } from 'node:fs'
import { type Access, copyPathOf, isDamage, type StoredRow, Table } from './table.ts'

const CONNECTIONS_TO_CONFIRM_DAMAGE = 3
const MAX_READS_PER_CONNECTION = 10

/** Opens the database on demand. Throws SQLite's errors. */
export class Reader {
  private readonly path: string
  private table: Table | undefined

  constructor(path: string) {
    this.path = path
  }

  /** Returns what `Table.get` returns. A row on a malformed page counts as damaged. */
  get(access: Access, key: string): Uint8Array | null | undefined {
    for (let attempts = 1; ; attempts++)
      try {
        return this.withTable(access, (table) => getWithRetries(table, key))
      } catch (error) {
        if (!isDamage(error)) throw error
        // SQLite reports some read errors as damage. This throws unless the rest of the file is readable.
        this.withTable(access, (table) => table.exec('SELECT 1 FROM sqlite_schema'))
        if (attempts === CONNECTIONS_TO_CONFIRM_DAMAGE) return null
      }
  }

  /** Returns what `Table.page` returns. */
  page(access: Access, after: string, before: string): { rows: StoredRow[]; isLast: boolean } {
    return this.withTable(access, (table) => table.page(after, before))
  }

  /** Returns a value from the database's copy, or null if it is missing or damaged there. */
  getFromCopy(key: string): Uint8Array | null {
    if (!existsSync(copyPathOf(this.path))) return null
    try {
      using copy = new Table(copyPathOf(this.path), 'immutable')
      return getWithRetries(copy, key) ?? null
    } catch (error) {
      if (isDamage(error)) return null
      throw error
    }
  }

  close(): void {
    this.table?.[Symbol.dispose]()
    this.table = undefined
  }

  private withTable<T>(access: Access, read: (table: Table) => T): T {
    if (this.table?.access !== access) this.close()
    try {
      return read((this.table ??= new Table(this.path, access)))
    } catch (error) {
      // The file descriptor may be stale, as after a disk was connected again.
      this.close()
      throw error
    }
  }
}

/** The connection keeps the pages that it has read, so each attempt gets further if only some reads fail. */
function getWithRetries(table: Table, key: string): Uint8Array | null | undefined {
  for (let attempts = 1; ; attempts++)
    try {
      return table.get(key)
    } catch (error) {
      if (!isDamage(error) || attempts === MAX_READS_PER_CONNECTION) throw error
    }
}
