// Opens the state database. A damaged one is replaced by its copy, without whatever could harm files that
// have changed hands since the copy was made.

import { existsSync, renameSync, rmSync, statSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { UsageError } from '@skep/runtime/command.ts'
import type { TorrentRecord } from '../session/state/record.ts'
import { Connection, commitFileOf, copyPathOf } from '../storage/database/connection.ts'
import { StateDatabase } from '../storage/database/database.ts'
import { type Change, createDatabase, FORMAT, isDamage, type Row, Table } from '../storage/database/table.ts'
import { fsyncDirectory } from '../storage/fs/atomic-write.ts'
import { withoutOwnership } from '../storage/guard/ledger.ts'
import { withoutFileStats } from '../storage/io/resume.ts'
import type { StartupContext } from './agent.ts'
import { convertStateFiles } from './upgrade.ts'

/** How long the user is told about a restore: a week. */
const WARNING_DURATION_MS = 7 * 86_400_000

/** Returns the database, and a warning for the user if it has recently been restored. */
export async function openStateDatabase({ config, log, shutdownCleanups }: StartupContext) {
  const dataDir = resolve(config.dataDir)
  const path = join(dataDir, 'state.db')
  await convertStateFiles(dataDir, path, log)
    .then(() => createOrRestore(path))
    .catch((error) => {
      if (error.errcode === undefined) throw error
      throw new Connection(path).toFileError('open', error)
    })
  await fsyncDirectory(dataDir)
  const database = new StateDatabase(path)
  shutdownCleanups.push(() => database.close())
  database.startCopying(({ message }) => log.warn(message))
  const restored = JSON.parse(String(database.readSync('restored')))
  const warning: string | undefined =
    Date.now() < restored?.at + WARNING_DURATION_MS ? restored.message : undefined
  if (warning) log.error(warning)
  return { database, warning }
}

async function createOrRestore(path: string): Promise<void> {
  const [copy, damaged] = [copyPathOf(path), `${path}.damaged`]
  if (existsSync(path)) {
    const connection = new Connection(path)
    try {
      if (isIntact(path, () => connection.table) && !connection.hasLostCommits) return
    } finally {
      connection.close()
    }
    // The log follows the database. Without its log, the database could look intact.
    renameSync(path, damaged)
  }
  rmSync(commitFileOf(path), { force: true })
  if (!existsSync(copy) && !existsSync(damaged)) return await createDatabase(path, () => {})
  if (existsSync(`${path}-wal`)) renameSync(`${path}-wal`, `${damaged}-wal`)
  rmSync(`${path}.spare`, { force: true })
  const copiedAt = statSync(copy, { throwIfNoEntry: false })?.mtime.toISOString()
  using source = copiedAt ? new Table(copy) : null
  const hasCopy = source !== null && isIntact(copy, () => source)
  const outcome = hasCopy
    ? `was restored from its copy of ${copiedAt}. Later changes are lost, so check the torrents and the settings`
    : 'had no usable copy. Add the torrents again'
  const message = `The agent's state was damaged or missing, and ${outcome}. All existing files now count as yours, and devices must pair again.`
  await createDatabase(path, (table) => {
    for (const page of hasCopy ? source.pages() : []) table.commit(page.map(withoutOutdatedClaims))
    table.commit([['restored', JSON.stringify({ at: Date.now(), message })]])
  })
}

/** Throws if the database cannot be read for another reason than damage. */
function isIntact(path: string, open: () => Table): boolean {
  try {
    const table = open()
    const format = Number(table.pragma('user_version'))
    if (format > FORMAT && format === table.pragma('application_id'))
      throw new UsageError(`cannot open ${path}: a newer release has written it; upgrade Skep`)
    table.verify()
    return format === FORMAT
  } catch (error) {
    if (isDamage(error)) return false
    throw error
  }
}

/** Since the copy, the user may have taken over any file, finished any move and revoked any device. */
function withoutOutdatedClaims([key, value]: Row): Change {
  const text = (): string => Buffer.from(value).toString()
  switch (key.split('/')[0]) {
    case 'devices':
    case 'push':
    case 'link':
    case 'leftover':
      return [key, null]
    case 'ledger':
      return [key, withoutOwnership(text())]
    case 'resume':
      return [key, withoutFileStats(value)]
    case 'record': {
      const record: Partial<TorrentRecord> = JSON.parse(text())
      const previousFolder = record.previousFolders?.at(-1)
      const isMoveDue = previousFolder !== undefined || record.completedAt
      const changed: Partial<TorrentRecord> = {
        ...(previousFolder && { folder: previousFolder }),
        ...(isMoveDue && { finalFolder: null }),
        previousFolders: [],
        filesWithSuffix: [],
        removing: false,
        overwrite: false,
      }
      return [key, JSON.stringify({ ...record, ...changed, outline: undefined })]
    }
    default:
      return [key, value]
  }
}
