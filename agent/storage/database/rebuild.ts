// Rebuilds a state database that is damaged or not proven current. It keeps every intact row, and takes the
// others from the copy. What may be outdated passes through its key's rule for a rollback.
//
// The new database replaces the old one in one rename, so an interrupted rebuild starts over.

import { copyFileSync, existsSync, readFileSync, renameSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { syncPath } from '@skep/runtime/platform.ts'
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
import { type CommitFile, expectedDigest, writeCommitFile } from './commit-file.ts'
import { addToDigest, type Digest, differsOnlyInRow, EMPTY_DIGEST, isSameDigest } from './digest.ts'
import { type Doubt, type Findings, summarize } from './findings.ts'
import { type Losses, scanCopyForLosses, scanRows } from './scan.ts'
import { type CommitRow, copyPathOf, createDatabase, isLogEmpty, PAGE_BYTES, Table } from './table.ts'

/** The offset of the number of pages in SQLite's header. If that is 0, SQLite uses the size of the file. */
const PAGE_COUNT_OFFSET = 28

/** Returns the number and the digest of the new database, and a description of each damaged row. */
export async function rebuild(
  path: string,
  file: CommitFile,
  isDamaged: boolean,
): Promise<{ number: number; digest: Digest; affected: readonly string[] }> {
  const scratch = `${path}.salvage`
  const result = { number: 0, digest: EMPTY_DIGEST, affected: [] as readonly string[] }
  await createDatabase(path, async (table) => {
    const scanned = await copyIntactRows(path, scratch, table)
    const row = table.commitRow
    const { doubt, losses } = judge(file, row, scanned)
    const findings = { isDamaged, ...repair(path, table, losses, doubt) }
    table.commit([put('restored', { at: Date.now(), message: summarize(findings) })])
    result.affected = findings.affected
    result.number = Math.max(row?.number ?? 0, file.synced) + 1
    result.digest = table.computeDigest()
    // The token proves the new database current if a crash follows the rename.
    table.commitWithDigest([], { ...result, token: file.token })
    writeCommitFile(path, file)
    if (!existsSync(path)) return
    if (isDamaged) copyWithLog(path, `${path}.damaged`)
    if (isLogEmpty(path)) return
    // The log is deleted before the rename. If a crash comes between, the main file must have its content.
    await syncPath(scratch)
    renameSync(scratch, path)
    await syncPath(dirname(path))
  }).finally(() => {
    for (const each of [scratch, `${scratch}-wal`]) rmSync(each, { force: true })
  })
  // The commit file must not name the new database before its rename is on the disk.
  await syncPath(dirname(path))
  return result
}

/** Compares the rows that were found with the commit file. `doubt` is null if only known losses differ. */
function judge(
  file: CommitFile,
  row: CommitRow | null,
  losses: Losses,
): { doubt: Doubt | null; losses: Losses } {
  const expected = expectedDigest(file, row)
  if (expected === null) return { doubt: row && row.number < file.synced ? 'older' : 'unproven', losses }
  let found = EMPTY_DIGEST
  for (const [key, checksum] of losses.checksums) found = addToDigest(found, key, checksum)
  if (isSameDigest(found, expected)) {
    // All rows were found, so an outdated index has named the others.
    const lostKeys = losses.lostKeys.intersection(losses.checksums)
    return {
      doubt: null,
      losses: { ...losses, lostKeys, hasUnknownLosses: false, hasUnreadablePages: false },
    }
  }
  const isExplained =
    losses.hasUnreadablePages ||
    losses.lostKeys.values().some((key) => differsOnlyInRow(found, expected, key))
  return { doubt: isExplained ? null : 'mixed', losses }
}

/** Adds the lost rows from the copy to `table`, and applies the rules for a rollback. */
function repair(
  path: string,
  table: Table,
  losses: Losses,
  doubt: Doubt | null,
): Omit<Findings, 'isDamaged'> {
  const { lostKeys, misfiledKeys, hasUnreadablePages } = losses
  const restoredKeys = new Set<string>()
  scanCopyForLosses(path, table, losses, (row) => {
    if (!isValidRow(row)) return
    table.commit([row])
    restoredKeys.add(row[0])
  })
  const damagedKeys = [...lostKeys, ...misfiledKeys]
  const subjects = new Set(damagedKeys.map(subjectOf))
  const affectsAll = doubt !== null || hasUnreadablePages
  applyRollbackRules(table, (key) => affectsAll || subjects.has(subjectOf(key)))
  for (const key of lostKeys.union(restoredKeys))
    if (key.startsWith('record/')) reconcileRecord(table, subjectOf(key))
  for (const key of lostKeys.difference(restoredKeys))
    if (key.startsWith('metainfo/')) pauseTorrent(table, subjectOf(key))
  if (affectsAll)
    for (const subject of new Set([...losses.checksums.keys(), ...restoredKeys].map(subjectOf)))
      reconcileRemains(table, subject)
  return {
    doubt,
    hasUnreadablePages,
    copiedAt: restoredKeys.size > 0 ? statSync(copyPathOf(path)).mtime : null,
    affected: damagedKeys.filter((key) => key !== 'commit').map((key) => describeRow(table, key)),
  }
}

/**
 * Copies the valid rows of the database at `path` to `target`. It reads `scratch`, a copy of the file with a
 * new first page. That page has only the header and the schema, but SQLite reads no row if it is damaged.
 */
async function copyIntactRows(path: string, scratch: string, target: Table): Promise<Losses> {
  if (!existsSync(path))
    return {
      lostKeys: new Set(),
      misfiledKeys: [],
      hasUnknownLosses: true,
      hasUnreadablePages: true,
      checksums: new Map(),
    }
  await createDatabase(scratch, () => {})
  const firstPage = readFileSync(scratch).subarray(0, PAGE_BYTES)
  firstPage.writeUInt32BE(0, PAGE_COUNT_OFFSET)
  copyWithLog(path, scratch)
  writeFileSync(scratch, firstPage, { flag: 'r+' })
  using source = new Table(scratch)
  const invalidKeys = new Set<string>()
  const losses = scanRows(source, (row) => (isValidRow(row) ? target.commit([row]) : invalidKeys.add(row[0])))
  return { ...losses, lostKeys: losses.lostKeys.union(invalidKeys) }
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

/** An older page can bring back some of the rows of a removed torrent. */
function reconcileRemains(table: Table, infoHash: string): void {
  const record = valueIn(table, `record/${infoHash}`)
  if (record === null) table.commit(deletionOfTorrent(infoHash))
  else if (record.link === null && !table.get(`metainfo/${infoHash}`)) pauseTorrent(table, infoHash)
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
