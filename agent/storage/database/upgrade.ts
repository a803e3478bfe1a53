// Converts the commit file of releases 0.7.0 and 0.8.0, which has only the numbers of transactions. The
// database itself gets its digest with its next transaction, so one write completes the upgrade.

import { crc32 } from 'node:zlib'
import { syncPath } from '@skep/runtime/platform.ts'
import {
  COMMIT_FILE_BYTES,
  type CommitFile,
  commitNumberInMainFile,
  newCommitFile,
  readCommitText,
  writeCommitFile,
  writeCommitText,
} from './commit-file.ts'
import { inspect } from './inspect.ts'
import { copyPathOf, isLogEmpty } from './table.ts'

const EARLIER_FILE_BYTES = 48

/** Returns the commit file of an earlier release, which proves nothing yet, or null if there is none. */
export function readEarlierCommitFile(path: string): CommitFile | null {
  const text = readCommitText(path).slice(0, EARLIER_FILE_BYTES).trimEnd()
  const [synced = 0, checkpointed = 0] = text.split(' ').map(Number)
  const numbers = `${synced} ${checkpointed}`
  // Release 0.7.0 wrote only the first number.
  const isValid = /^\d+$/.test(text) || text === `${numbers} ${crc32(numbers)}`
  return isValid ? newCommitFile({ synced, checkpointed }, null) : null
}

/** Returns the converted file, which has a digest only if the earlier one matches the database. */
export async function upgradeCommitFile(path: string, earlier: CommitFile): Promise<CommitFile> {
  const { synced, checkpointed } = earlier
  const hasLog = !isLogEmpty(path)
  const inMainFile = commitNumberInMainFile(path) ?? 0
  if ((commitNumberInMainFile(copyPathOf(path)) ?? 0) > synced) return earlier
  if (hasLog) await syncPath(`${path}-wal`)
  // The file is written while the database is open, because closing it empties the log, which is evidence.
  const upgraded = inspect(path, (table) => {
    const { number, digest } = table.commitRow ?? { number: 0 }
    // After a kill, the log can have later transactions. An interrupted checkpoint has moved the last one.
    const matches = hasLog
      ? number >= synced && (inMainFile <= synced || inMainFile === number)
      : number === synced
    const file =
      matches && digest === undefined
        ? newCommitFile({ synced: number, checkpointed }, table.computeDigest())
        : earlier
    // A power failure could otherwise leave the new content with the old length.
    writeCommitText(path, readCommitText(path).padEnd(COMMIT_FILE_BYTES), true)
    writeCommitFile(path, file)
    return file
  })
  return upgraded ?? earlier
}
