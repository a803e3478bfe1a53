// Finds out whether a write-ahead log belongs to the database beside it. SQLite applies any log that it
// finds, such as the one that a copy of the running agent's directory has left beside a later copy.
//
// Each transaction writes the row `commit`, so the log shows which states it has passed through. SQLite reads
// only the last one. The format is described at https://sqlite.org/fileformat2.html.

import { closeSync, existsSync, openSync, readSync } from 'node:fs'
import { isDeepStrictEqual } from 'node:util'
import { isSameDigest } from './digest.ts'
import { type CommitRow, isDamage, PAGE_BYTES, Table } from './table.ts'
import { attempt } from './writer.ts'

const HEADER_BYTES = 32
const FRAME_HEADER_BYTES = 24
const TABLE_LEAF_PAGE = 13
/**
 * The cell of the row `commit`: its length, its row ID, the length of its header, the types of a text of six
 * bytes and two further columns, and then the key, the checksum and the value.
 */
// biome-ignore lint/suspicious/noControlCharactersInRegex: the format is binary.
const COMMIT_CELL = /(?:[\x80-\xff]*[^\x80-\xff]){2}.\x19.{2,3}commit.{0,6}?(\{"number":[^}]*\})/sy

type Checksum = readonly [number, number]

/**
 * | own     | The log continues the main file or passes through its state, or nothing shows otherwise. |
 * | later   | Transactions are missing between them, so the main file is from a backup.                |
 * | foreign | The log is from an earlier time, or from a copy that has had other changes.              |
 */
type Origin = 'own' | 'later' | 'foreign'

/** Compares the log of the database at `path` with its main file. It changes neither. Throws I/O errors. */
export function originOfLog(path: string): Origin {
  const rows = readCommitRows(`${path}-wal`)
  if (rows.length === 0 || !existsSync(path)) return 'own'
  // SQLite reports some read errors as damage, which must not let a foreign log pass.
  return compareWithMainFile(path, rows) ?? compareWithMainFile(path, rows) ?? 'own'
}

/** Returns null if the main file is damaged, as it also is during a checkpoint. */
function compareWithMainFile(path: string, rows: readonly CommitRow[]): Origin | null {
  try {
    using table = new Table(path, 'immutable')
    const main = table.commitRow
    if (main === null) return null
    const firstNumber = rows.reduce((min, { number }) => Math.min(min, number), Infinity)
    // Without a base, only its place in the log shows that a transaction has followed this main file.
    const isSuccessor = ({ number, base }: CommitRow): boolean =>
      number === main.number + 1 &&
      (base && main.digest ? isSameDigest(base, main.digest) : number === firstNumber)
    if (rows.some((row) => isSuccessor(row) || isDeepStrictEqual(row, main))) return 'own'
    if (firstNumber <= main.number + 1) return 'foreign'
    // An interrupted checkpoint can expose a free page that has an old row.
    return main.digest && !isSameDigest(table.computeDigest(), main.digest) ? null : 'later'
  } catch (error) {
    if (isDamage(error)) return null
    throw error
  }
}

/**
 * Returns the rows `commit` in the frames that SQLite would apply: the intact ones, up to the last commit.
 */
function readCommitRows(logPath: string): CommitRow[] {
  const [header, frame] = [Buffer.alloc(HEADER_BYTES), Buffer.alloc(FRAME_HEADER_BYTES + PAGE_BYTES)]
  const page = frame.subarray(FRAME_HEADER_BYTES)
  const rows: CommitRow[] = []
  let committedCount = 0
  const fd = openSync(logPath, 'r')
  try {
    readSync(fd, header)
    const isBigEndian = header[3]! % 2 === 1
    let sum = addToChecksum([0, 0], header.subarray(0, 24), isBigEndian)
    while (readSync(fd, frame) === frame.length) {
      sum = addToChecksum(addToChecksum(sum, frame.subarray(0, 8), isBigEndian), page, isBigEndian)
      const hasSalt = frame.subarray(8, 16).equals(header.subarray(16, 24))
      if (!hasSalt || sum[0] !== frame.readUInt32BE(16) || sum[1] !== frame.readUInt32BE(20)) break
      // A database page can be damaged before it is logged.
      attempt(() => rows.push(...commitRowsIn(page)))
      // Only the last frame of a transaction has the size of the database.
      if (frame.readUInt32BE(4) > 0) committedCount = rows.length
    }
  } finally {
    closeSync(fd)
  }
  return rows.slice(0, committedCount)
}

/** Looks only at the starts of cells, because a .torrent file can contain any bytes. */
function* commitRowsIn(page: Buffer): Generator<CommitRow> {
  if (page[0] !== TABLE_LEAF_PAGE) return
  const text = page.toString('latin1')
  for (let cell = 0; cell < page.readUInt16BE(3); cell++) {
    COMMIT_CELL.lastIndex = page.readUInt16BE(8 + 2 * cell)
    const json = COMMIT_CELL.exec(text)?.[1]
    if (json !== undefined) yield JSON.parse(json)
  }
}

function addToChecksum([a, b]: Checksum, bytes: Buffer, isBigEndian: boolean): Checksum {
  const words = new DataView(bytes.buffer, bytes.byteOffset)
  for (let at = 0; at < bytes.length; at += 8) {
    a = (a + words.getUint32(at, !isBigEndian) + b) >>> 0
    b = (b + words.getUint32(at + 4, !isBigEndian) + a) >>> 0
  }
  return [a, b]
}
