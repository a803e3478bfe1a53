// Checks the state database at the start, and has it rebuilt if it is damaged or not proven current.

import { closeSync, existsSync, openSync, readSync, renameSync, rmSync } from 'node:fs'
import { isValidRow } from '../schema/keys.ts'
import {
  type CommitFile,
  commitNumberInMainFile,
  expectedDigest,
  newCommitFile,
  readCommitFile,
  writeCommitFile,
} from './commit-file.ts'
import { EMPTY_DIGEST, isSameDigest } from './digest.ts'
import { inspect, rejectEarlierFormat } from './inspect.ts'
import { originOfLog } from './log.ts'
import { rebuild } from './rebuild.ts'
import { copyPathOf, createDatabase, isLogEmpty } from './table.ts'
import { attempt } from './writer.ts'

/** This byte of the header is 2 in a database that uses a log, and otherwise 1. */
const WRITE_VERSION_OFFSET = 18

/**
 * Leaves an intact database at `path`, and returns a description of each row that was damaged. The key
 * `restored` gets a summary for the user. Throws if the database is locked, unreadable or of another format.
 */
export async function createOrSalvage(path: string): Promise<readonly string[]> {
  let file = readCommitFile(path)
  if (file.digest === null) rejectEarlierFormat(path)
  if (file.synced === 0 && ![path, copyPathOf(path), `${path}.damaged`].some(existsSync)) {
    await createEmptyState(path)
    return []
  }
  const origin = isLogEmpty(path) ? 'own' : isCompactedBackup(path) ? 'later' : originOfLog(path)
  if (origin === 'foreign') setLogAside(path)
  if (origin === 'later') {
    // The log may be the only sign of the rollback, so the commit file loses its proof first.
    file = newCommitFile(file, null)
    writeCommitFile(path, file)
    setLogAside(path)
  }
  file = catchUpWithLaterFiles(path, file)
  const found = inspect(path, (table) => {
    const digest = table.verifyRows(isValidRow)
    return digest && { row: table.commitRow, digest }
  })
  const { number, digest, affected } =
    found && isSameDigest(found.digest, expectedDigest(file, found.row))
      ? { number: found.row?.number ?? file.synced, digest: found.digest, affected: [] }
      : await rebuild(path, file, found === null)
  // With a new token, nothing that an earlier run has written beyond this state can pass for its successor.
  if (isLogEmpty(path))
    attempt(() => writeCommitFile(path, newCommitFile({ synced: number, checkpointed: number }, digest)))
  return affected
}

/** Creates a database without rows. Its commit file comes first, so that no crash leaves it unproven. */
export async function createEmptyState(path: string): Promise<void> {
  writeCommitFile(path, newCommitFile({ synced: 0, checkpointed: 0 }, EMPTY_DIGEST))
  await createDatabase(path, () => {})
}

/** SQLite would otherwise apply the log, and mix the pages of two databases. */
function setLogAside(path: string): void {
  rmSync(`${path}.spare`, { force: true })
  let target = `${path}.unused-wal`
  for (let number = 2; existsSync(target); number++) target = `${path}.unused-wal.${number}`
  renameSync(`${path}-wal`, target)
}

/** The main file and the copy can show that the commit file is outdated, and the log with it. */
function catchUpWithLaterFiles(path: string, file: CommitFile): CommitFile {
  const synced = Math.max(...[path, copyPathOf(path)].map((each) => commitNumberInMainFile(each) ?? 0))
  if (synced <= file.synced) return file
  const raised = { ...file, synced, latestDigest: null }
  // An older log overwrites the main file's number as soon as the database is closed.
  if (!isLogEmpty(path)) attempt(() => writeCommitFile(path, raised))
  return raised
}

/** True for the database's copy, and for the result of `VACUUM INTO`. Their rows are on other pages. */
function isCompactedBackup(path: string): boolean {
  if (!existsSync(path)) return false
  const version = Buffer.alloc(1)
  const fd = openSync(path, 'r')
  try {
    readSync(fd, version, { position: WRITE_VERSION_OFFSET })
  } finally {
    closeSync(fd)
  }
  return version[0] === 1
}
