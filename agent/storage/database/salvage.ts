// Checks the state database at the start, and rebuilds one that is damaged or outdated. It keeps every intact
// row, and takes the others from the copy. What may be outdated passes through its key's rule for a rollback.
//
// The new database replaces the old one in one rename, so an interrupted salvage starts over.

import {
  closeSync,
  copyFileSync,
  existsSync,
  openSync,
  readFileSync,
  readSync,
  renameSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs'
import { UsageError } from '@skep/runtime/command.ts'
import {
  afterRollback,
  decodeValue,
  deletionOfTorrent,
  isValidRow,
  type Key,
  ledgerPartKey,
  put,
  subjectOf,
  type ValueOf,
} from '../schema/keys.ts'
import { commitNumberInMainFile, isMainFileOlder, readCommitFile, writeCommitFile } from './commit-file.ts'
import { type Losses, scanCopyForLosses, scanRows } from './scan.ts'
import { copyPathOf, createDatabase, FORMAT, isDamage, isLogEmpty, PAGE_BYTES, Table } from './table.ts'
import { Writer } from './writer.ts'

/** The offset of the number of pages in SQLite's header. If that is 0, SQLite uses the size of the file. */
const PAGE_COUNT_OFFSET = 28
/** This byte of the header is 2 in a database that uses a log, and otherwise 1. */
const WRITE_VERSION_OFFSET = 18
const MAX_NAMES_IN_MESSAGE = 10

/** What a salvage has found and done. */
type Findings = {
  readonly isDamaged: boolean
  /** True if the database lacks transactions that were synced. */
  readonly isOutdated: boolean
  readonly hasUnreadablePages: boolean
  /** When the copy was made, or null if no row was taken from it. */
  readonly copiedAt: Date | null
  /** One description for each damaged row. */
  readonly affected: readonly string[]
}

/**
 * Leaves an intact database at `path`, and returns a description of each row that was damaged. The key
 * `restored` gets a summary for the user. Throws if the database is locked, unreadable or of a newer release.
 */
export async function createOrSalvage(path: string): Promise<readonly string[]> {
  const { synced, checkpointed } = readCommitFile(path)
  const isNew = synced === 0 && ![path, copyPathOf(path), `${path}.damaged`].some(existsSync)
  if (isNew) await createDatabase(path, () => {})
  const expected = Math.max(synced, commitNumberInMainFile(copyPathOf(path)) ?? 0)
  // SQLite would apply the log of a newer database to a file from a backup, and mix the pages of both.
  if (!isLogEmpty(path) && (isMainFileOlder(path, checkpointed) || isCompactedBackup(path))) {
    rmSync(`${path}.spare`, { force: true })
    renameSync(`${path}-wal`, `${path}.unused-wal`)
  }
  // SQLite reports some read errors as damage. Only damage is still there at a second look.
  const found = commitNumberIfIntact(path) ?? commitNumberIfIntact(path)
  const affected = found !== null && found >= expected ? [] : await rebuild(path, expected, found === null)
  const number = isLogEmpty(path) ? commitNumberInMainFile(path) : null
  if (number !== null) writeCommitFile(path, { synced: number, checkpointed: number })
  return affected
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

/**
 * Reads the whole database. Returns the number of its last transaction, or null if it is damaged or missing.
 */
function commitNumberIfIntact(path: string): number | null {
  if (statSync(path, { throwIfNoEntry: false }) === undefined) return null
  const writer = new Writer(path)
  try {
    const { table } = writer
    const format = Number(table.pragma('user_version'))
    if (format > FORMAT && format === table.pragma('application_id'))
      throw new UsageError(`cannot open ${path}: a newer release has written it; upgrade Skep`)
    table.verifyStructure()
    return table.everyRow(isValidRow) ? table.commitNumber : null
  } catch (error) {
    if (isDamage(error)) return null
    throw error
  } finally {
    writer.close()
  }
}

async function rebuild(path: string, expectedCommit: number, isDamaged: boolean): Promise<string[]> {
  const affected: string[] = []
  await createDatabase(path, async (table) => {
    const losses = await copyIntactRows(path, table)
    const { lostKeys, misfiledKeys, hasUnreadablePages, hasUnknownLosses } = losses
    const commitNumber = table.commitNumber ?? 0
    const isOutdated = !lostKeys.has('commit') && !hasUnknownLosses && commitNumber < expectedCommit
    const restoredKeys = new Set<string>()
    scanCopyForLosses(path, table, losses, (row) => {
      if (!isValidRow(row)) return
      table.commit([row])
      restoredKeys.add(row[0])
    })
    const damagedKeys = [...lostKeys, ...misfiledKeys]
    const subjects = new Set(damagedKeys.map(subjectOf))
    applyRollbackRules(table, (key) => isOutdated || hasUnreadablePages || subjects.has(subjectOf(key)))
    for (const key of lostKeys.union(restoredKeys))
      if (key.startsWith('record/')) reconcileRecord(table, subjectOf(key))
    for (const key of lostKeys.difference(restoredKeys))
      if (key.startsWith('metainfo/')) pauseTorrent(table, subjectOf(key))
    for (const key of damagedKeys) if (key !== 'commit') affected.push(describeRow(table, key))
    const copiedAt = restoredKeys.size > 0 ? statSync(copyPathOf(path)).mtime : null
    const message = summarize({ isDamaged, isOutdated, hasUnreadablePages, copiedAt, affected })
    table.commit([
      put('restored', { at: Date.now(), message }),
      put('commit', Math.max(commitNumber, expectedCommit) + 1),
    ])
    if (isDamaged && existsSync(path)) copyWithLog(path, `${path}.damaged`)
  })
  return affected
}

/**
 * Copies the valid rows of the database at `path` to `target`. It reads a temporary copy of the file with a
 * new first page. That page has only the header and the schema, but SQLite reads no row if it is damaged.
 */
async function copyIntactRows(path: string, target: Table): Promise<Losses> {
  if (!existsSync(path))
    return { lostKeys: new Set(), misfiledKeys: [], hasUnknownLosses: true, hasUnreadablePages: true }
  const scratch = `${path}.salvage`
  try {
    await createDatabase(scratch, () => {})
    const firstPage = readFileSync(scratch).subarray(0, PAGE_BYTES)
    firstPage.writeUInt32BE(0, PAGE_COUNT_OFFSET)
    copyWithLog(path, scratch)
    writeFileSync(scratch, firstPage, { flag: 'r+' })
    using source = new Table(scratch)
    const invalidKeys = new Set<string>()
    const losses = scanRows(source, (row) =>
      isValidRow(row) ? target.commit([row]) : invalidKeys.add(row[0]),
    )
    return { ...losses, lostKeys: losses.lostKeys.union(invalidKeys) }
  } finally {
    for (const file of [scratch, `${scratch}-wal`]) rmSync(file, { force: true })
  }
}

function copyWithLog(from: string, to: string): void {
  copyFileSync(from, to)
  if (isLogEmpty(from)) rmSync(`${to}-wal`, { force: true })
  else copyFileSync(`${from}-wal`, `${to}-wal`)
}

function applyRollbackRules(table: Table, mayBeOutdated: (key: string) => boolean): void {
  for (const page of table.pages())
    table.commit(
      page.filter(([key]) => mayBeOutdated(key)).map(([key, value]) => [key, afterRollback(key, value)]),
    )
}

/** Makes a torrent's rows agree after its record was lost or taken from the copy. */
function reconcileRecord(table: Table, infoHash: string): void {
  const record = valueIn(table, `record/${infoHash}`)
  const ledger = valueIn(table, ledgerPartKey(infoHash, 0))
  if (record === null) table.commit(deletionOfTorrent(infoHash))
  // The torrent may have moved since the copy.
  else if (ledger !== null && ledger.root !== record.folder)
    table.commit([put(`record/${infoHash}`, { ...record, folder: ledger.root, finalFolder: null })])
}

/** Without its .torrent file, a private torrent would look for peers in the DHT, like a magnet link. */
function pauseTorrent(table: Table, infoHash: string): void {
  const record = valueIn(table, `record/${infoHash}`)
  if (record !== null) table.commit([put(`record/${infoHash}`, { ...record, paused: true })])
}

function valueIn<K extends Key>(table: Table, key: K): ValueOf<K> | null {
  const stored = table.get(key)
  return stored ? decodeValue(key, stored) : null
}

function describeRow(table: Table, key: string): string {
  const record = valueIn(table, `record/${subjectOf(key)}`)
  return `${key}${record ? ` of "${record.name}"` : ''} (${table.get(key) ? 'restored' : 'lost'})`
}

function summarize({ isDamaged, isOutdated, hasUnreadablePages, copiedAt, affected }: Findings): string {
  const sentences: string[] = []
  if (isOutdated)
    sentences.push("The agent's state is older than its last change, as when a backup is restored.")
  if (hasUnreadablePages) {
    const outcome = copiedAt
      ? `was restored from its copy of ${copiedAt.toISOString()}`
      : 'had no usable copy'
    sentences.push(`The agent's state was damaged or missing, and what was unreadable ${outcome}.`)
  } else if (isDamaged)
    sentences.push(
      `The agent's state was damaged, and was repaired${copiedAt ? ` with its copy of ${copiedAt.toISOString()}` : ''}.`,
    )
  const unnamedCount = affected.length - MAX_NAMES_IN_MESSAGE
  if (affected.length > 0)
    sentences.push(
      `Damaged: ${affected.slice(0, MAX_NAMES_IN_MESSAGE).join(', ')}${unnamedCount > 0 ? `, and ${unnamedCount} more in the log` : ''}.`,
    )
  if (isOutdated || hasUnreadablePages)
    sentences.push(
      'Check the torrents and the settings, because changes may be lost.',
      'All existing files now count as yours, short links have ended, and devices must pair again.',
    )
  else if (affected.length > 0)
    sentences.push(
      'Check what is listed, and add it again if it is missing.',
      'The files of a listed torrent now count as yours, and its short link has ended. Nothing else has changed.',
    )
  else sentences.push('Nothing was lost.')
  return sentences.join(' ')
}
