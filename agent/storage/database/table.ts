// The SQLite file of the agent's state: one table of values by key. SQLite does not notice a changed byte in
// a value, so each row has a checksum.
//
// There is no column for each field, because no query needs one and each new field would need a migration.

import { closeSync, fsyncSync, openSync, renameSync, rmSync, writeFileSync } from 'node:fs'
import { DatabaseSync, type StatementSync } from 'node:sqlite'
import { pathToFileURL } from 'node:url'
import { crc32 } from 'node:zlib'

/** A key and its new value. Keys are paths, and null deletes a key together with all keys below it. */
export type Change = readonly [key: string, value: string | Uint8Array | null]
export type Row = readonly [key: string, value: Uint8Array]

/** Stored as `user_version`. A later format must repeat it as `application_id`, or it counts as damage. */
export const FORMAT = 1
/** SQLite's result codes for a missing table, a malformed page and a malformed header. */
const CODES_OF_DAMAGE = [1, 11, 26]
const MAX_BYTES_PER_PAGE = 256 * 1024
const COLUMNS = 'SELECT key, value, checksum FROM state'
/** Matches the key `?1` and the keys below it, because `0` follows `/`. */
const AT_OR_BELOW = `key >= ?1 AND key < ?1 || '0'`
const READ = `${COLUMNS} WHERE ${AT_OR_BELOW} ORDER BY key`
const READ_AFTER = `${COLUMNS} WHERE key > ?1 ORDER BY key`

export function isDamage(error: unknown): boolean {
  return CODES_OF_DAMAGE.includes((error as { errcode: number }).errcode & 0xff)
}

function damageError(message: string): Error {
  return Object.assign(new Error(message), { errcode: 11 })
}

export class Table implements Disposable {
  private readonly sqlite: DatabaseSync
  private readonly statements = new Map<string, StatementSync>()

  /** Opens an existing file. With an exclusive lock, SQLite's write-ahead log needs no shared memory. */
  constructor(path: string) {
    this.sqlite = new DatabaseSync(new URL('?mode=rw', pathToFileURL(path)), { timeout: 2000 })
    this.exec('PRAGMA locking_mode = EXCLUSIVE')
  }

  exec(sql: string): void {
    this.sqlite.exec(sql)
  }

  pragma(name: string): unknown {
    return this.prepare(`PRAGMA ${name}`).get()![0]
  }

  /** Returns the values at and below `key`, sorted by key. */
  read(key: string): Uint8Array[] {
    return this.prepare(READ)
      .all(key)
      .map((row) => verified(row)[1])
  }

  /** Yields all rows in small groups. The table may be changed between two groups. */
  *pages(): Generator<Row[]> {
    for (let after = ''; ; ) {
      const page: Row[] = []
      let bytes = 0
      for (const stored of this.prepare(READ_AFTER).iterate(after)) {
        const row = verified(stored)
        page.push(row)
        after = row[0]
        if ((bytes += row[1].length) > MAX_BYTES_PER_PAGE) break
      }
      if (page.length === 0) return
      yield page
    }
  }

  /** Reads the whole file, and throws if it is damaged. */
  verify(): void {
    const result = this.pragma('integrity_check(1)')
    if (result !== 'ok') throw damageError(String(result))
    for (const _ of this.pages());
  }

  /** Applies the changes in one transaction. */
  commit(changes: Iterable<Change>): void {
    try {
      this.exec('BEGIN')
      for (const [key, value] of changes)
        if (value === null) this.prepare(`DELETE FROM state WHERE ${AT_OR_BELOW}`).run(key)
        else
          this.prepare(
            'INSERT INTO state VALUES (?1, ?3, CAST(?2 AS BLOB)) ON CONFLICT DO UPDATE SET checksum = ?3, value = excluded.value',
          ).run(key, value.length > 0 ? value : '', checksumOf(key, value))
      this.exec('COMMIT')
    } finally {
      if (this.sqlite.isTransaction) this.exec('ROLLBACK')
    }
  }

  [Symbol.dispose](): void {
    this.sqlite[Symbol.dispose]()
  }

  private prepare(sql: string): StatementSync {
    return this.statements.getOrInsertComputed(sql, () => this.sqlite.prepare(sql, { returnArrays: true }))
  }
}

function verified(row: unknown): Row {
  const [key, value, checksum] = row as [string, Uint8Array, number]
  if (checksum !== checksumOf(key, value)) throw damageError(`wrong checksum for ${key}`)
  return [key, value]
}

function checksumOf(key: string, value: string | Uint8Array): number {
  return value.length > 0 ? crc32(value, crc32(key)) : crc32(key)
}

/** Creates a database, which `fill` writes. It appears at `path` only when it is complete and synced. */
export async function createDatabase(path: string, fill: (table: Table) => unknown): Promise<void> {
  const part = `${path}.part`
  try {
    writeFileSync(part, '', { mode: 0o600 })
    {
      using table = new Table(part)
      table.exec(`PRAGMA journal_mode = MEMORY; PRAGMA synchronous = OFF; PRAGMA user_version = ${FORMAT};
        CREATE TABLE state (key TEXT PRIMARY KEY, checksum INTEGER NOT NULL, value BLOB NOT NULL) STRICT`)
      await fill(table)
      table.exec('PRAGMA journal_mode = WAL')
    }
    const file = openSync(part, 'r+')
    try {
      fsyncSync(file)
    } finally {
      closeSync(file)
    }
    // SQLite would apply the log of an earlier database to the new one.
    rmSync(`${path}-wal`, { force: true })
    renameSync(part, path)
  } finally {
    rmSync(part, { force: true })
  }
}
