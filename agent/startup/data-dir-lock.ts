// Ensures that only one agent uses a data directory. It takes an OS file lock, which is released however the
// process exits and also works across mount paths and containers. A plain lock file would go stale after a
// crash.

import { accessSync, constants } from 'node:fs'
import { join } from 'node:path'
import { DatabaseSync } from 'node:sqlite'

/** SQLite's result code for a database that another connection has locked. */
const SQLITE_BUSY = 5

/**
 * Locks the data directory and returns a function that unlocks it, or null if another agent holds the lock.
 * Throws if the directory is not writable. It uses SQLite because Node has no file locking API.
 */
export function lockDataDir(dataDir: string): (() => void) | null {
  accessSync(dataDir, constants.W_OK)
  const file = new DatabaseSync(join(dataDir, 'lock'), { timeout: 0 })
  try {
    file.exec('PRAGMA journal_mode = MEMORY; BEGIN EXCLUSIVE')
    return () => file.close()
  } catch (error) {
    file.close()
    if ((error as { errcode?: number }).errcode === SQLITE_BUSY) return null
    throw error
  }
}
