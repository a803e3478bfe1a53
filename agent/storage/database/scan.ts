// Reads what is left of a damaged database. SQLite stores each key twice, in the table and in its index, so
// the index names the rows that the table has lost.

import { existsSync } from 'node:fs'
import { copyPathOf, isDamage, type Row, STORED_COLUMNS, Table, verifiedValueOf } from './table.ts'

/** A damaged number can be too large for JavaScript, unless it is read as a float. */
const ROW_ID = 'CAST(rowid AS REAL)'
const ROWS = `SELECT ${STORED_COLUMNS}, ${ROW_ID} FROM state`

export type Losses = {
  /** The keys whose rows are damaged or unreadable. */
  readonly lostKeys: Set<string>
  /** The keys of intact rows that the index does not find. A deletion may have missed them. */
  readonly misfiledKeys: readonly string[]
  /** True if `lostKeys` may be incomplete, because the index is damaged too. */
  readonly hasUnknownLosses: boolean
  /** True if the damage is not confined to single rows. */
  readonly hasUnreadablePages: boolean
  /** The stored checksum of each row that was found, intact or not, by key. */
  readonly checksums: ReadonlyMap<string, number>
}

/** Calls `onRow` for each row whose checksum holds, and returns what is lost. Throws I/O errors. */
export function scanRows(table: Table, onRow: (row: Row) => void): Losses {
  const indexedKeys = new Map<number, string>()
  const isIndexReadable = visitFromBothEnds(
    table,
    `SELECT key, ${ROW_ID} FROM state ORDER BY key`,
    ([key, id]) => indexedKeys.set(id as number, String(key)),
  )
  const intactIds = new Map<string, number>()
  const damagedIds = new Set<number>()
  const checksums = new Map<string, number>()
  const visitRow = (stored: unknown[]): void => {
    const [key, id, value] = [stored[0] as string, stored[3] as number, verifiedValueOf(stored)]
    if (value === null) {
      damagedIds.add(id)
      // The damage may be in the row's own key.
      checksums.getOrInsert(indexedKeys.get(id) ?? String(key), stored[2] as number)
    }
    // With a damaged index, a write can add a second row for a key. The later row is the current one.
    else if (id > (intactIds.get(key) ?? -Infinity)) {
      intactIds.set(key, id)
      checksums.set(key, stored[2] as number)
      onRow([key, value])
    }
  }
  const isTableReadable = visitFromBothEnds(table, `${ROWS} ORDER BY rowid`, visitRow)
  const lostKeys = new Set<string>()
  const keysInIndex = new Set(indexedKeys.values())
  const misfiledKeys = [...intactIds.keys()].filter((key) => !keysInIndex.has(key) && isMissed(table, key))
  if (isTableReadable && damagedIds.size === 0 && intactIds.size >= indexedKeys.size)
    return { lostKeys, misfiledKeys, hasUnknownLosses: false, hasUnreadablePages: false, checksums }
  for (const [id, key] of indexedKeys) {
    if (!intactIds.has(key)) visit(table, `${ROWS} WHERE rowid = ?`, visitRow, id)
    if (!intactIds.has(key)) lostKeys.add(key)
  }
  const hasUnknownLosses = !isIndexReadable || intactIds.size + lostKeys.size > indexedKeys.size
  // One row with a damaged header is unreadable although its page is not.
  const hasUnreadablePages = hasUnknownLosses || lostKeys.size > damagedIds.size + 1
  return { lostKeys, misfiledKeys, hasUnknownLosses, hasUnreadablePages, checksums }
}

/** Calls `onRow` for each intact row in the copy of the database at `path` that `target` has lost. */
export function scanCopyForLosses(
  path: string,
  target: Table,
  losses: Losses,
  onRow: (row: Row) => void,
): void {
  if (!existsSync(copyPathOf(path))) return
  using copy = new Table(copyPathOf(path), 'immutable')
  scanRows(copy, ([key, value]) => {
    const isLost = losses.hasUnknownLosses ? target.get(key) === undefined : losses.lostKeys.has(key)
    if (isLost) onRow([key, value])
  })
}

/** True if a search for `key` finds nothing. One that ends at damage does not count: it reports an error. */
function isMissed(table: Table, key: string): boolean {
  let isFound = false
  return visit(table, 'SELECT 1 FROM state WHERE key = ?', () => (isFound = true), key) && !isFound
}

/** Runs an ordered query. If damage ends it, runs it in reverse order too, and returns false. */
function visitFromBothEnds(table: Table, sql: string, onResult: (columns: unknown[]) => void): boolean {
  if (visit(table, sql, onResult)) return true
  visit(table, `${sql} DESC`, onResult)
  return false
}

/** Runs a query. Returns false if damage ends it. */
function visit(
  table: Table,
  sql: string,
  onResult: (columns: unknown[]) => void,
  ...args: (number | string)[]
): boolean {
  try {
    for (const columns of table.query(sql, ...args)) onResult(columns)
    return true
  } catch (error) {
    if (isDamage(error)) return false
    throw error
  }
}
