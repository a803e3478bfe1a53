// The file `state.db.commit`, which reveals a database that is older than it should be. Each transaction has
// a number. The file is written after a sync, so it is never ahead of a current database.

import { existsSync, readFileSync, writeFileSync } from 'node:fs'
import { crc32 } from 'node:zlib'
import { Table } from './table.ts'

export type CommitNumbers = {
  /** The last transaction that was synced. */
  readonly synced: number
  /** The last transaction that was moved from the log into the database's main file. */
  readonly checkpointed: number
}

const FILE_BYTES = 48

/** Returns the numbers for the database at `path`. They are 0 if the file is missing or damaged. */
export function readCommitFile(path: string): CommitNumbers {
  const text = existsSync(commitFileOf(path)) ? readFileSync(commitFileOf(path), 'latin1') : ''
  const [synced = 0, checkpointed = 0] = text.split(' ').map(Number)
  // Release 0.7.0 wrote only the first number.
  const isValid = /^\d+$/.test(text) || text === encode({ synced, checkpointed })
  return isValid ? { synced, checkpointed } : { synced: 0, checkpointed: 0 }
}

/** Overwrites the file in place, which works on a full disk. */
export function writeCommitFile(path: string, numbers: CommitNumbers): void {
  const file = commitFileOf(path)
  try {
    writeFileSync(file, encode(numbers), { flag: existsSync(file) ? 'r+' : 'w', mode: 0o600 })
  } catch {
    // The transaction is saved, and the next one writes the file again.
  }
}

/** Returns the number of the last transaction without the log, or null if it is unknown. */
export function commitNumberInMainFile(path: string): number | null {
  try {
    using table = new Table(path, 'immutable')
    return table.commitNumber
  } catch {
    return null
  }
}

/** True if the main file lacks a transaction that was moved into it. */
export function isMainFileOlder(path: string, checkpointed: number): boolean {
  // Damage or an interrupted checkpoint can hide the row, which then reads as 0.
  return (commitNumberInMainFile(path) || checkpointed) < checkpointed
}

function encode({ synced, checkpointed }: CommitNumbers): string {
  const text = `${synced} ${checkpointed}`
  return `${text} ${crc32(text)}`.padEnd(FILE_BYTES)
}

function commitFileOf(path: string): string {
  return `${path}.commit`
}
