// The torrents in the state database. Changes are saved before a command is acknowledged, so they survive a
// crash. Writes without an `await` between them are one transaction, also with those of ledgers.

import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import type { WriteOptions } from '../../storage/database/connection.ts'
import type { StateDatabase } from '../../storage/database/database.ts'
import type { Change } from '../../storage/database/table.ts'
import { makePrivateFolder, writeFileAtomic } from '../../storage/fs/state-files.ts'
import { CommandError } from './command-error.ts'
import { type DormantOutline, parseRecord, type TorrentRecord } from './record.ts'

/** How long the files of a removed, unfinished download are remembered: 90 days. */
const LEFTOVER_MAX_AGE_MS = 90 * 86_400_000

type ByteCounts = { readonly downloadedBytes: number; readonly uploadedBytes: number }
type LoadedTorrent = { readonly record: TorrentRecord; readonly outline: DormantOutline | undefined }

/** Its writes reject with an `impossible` error. */
export class TorrentRecordStore {
  readonly database: StateDatabase
  private readonly dataDir: string
  /** The bytes that the agent has transferred before this run. */
  private earlierBytes = { downloadedBytes: 0, uploadedBytes: 0 }
  private savedBytes = ''

  constructor(database: StateDatabase, dataDir: string) {
    this.database = database
    this.dataDir = dataDir
  }

  /** Loads all torrents in the order they were added. An invalid record goes to `onError`, and stays. */
  loadAll(onError: (infoHash: string, reason: string) => void): LoadedTorrent[] {
    const expired = this.database
      .readAllSync('leftover')
      .map((value) => JSON.parse(String(value)))
      .filter(({ at }) => at < Date.now() - LEFTOVER_MAX_AGE_MS)
    for (const { infoHash } of expired) this.database.write([[`leftover/${infoHash}`, null]]).catch(() => {})
    const found: LoadedTorrent[] = []
    for (const value of this.database.readAllSync('record')) {
      const stored = JSON.parse(String(value))
      try {
        found.push({ record: parseRecord(stored), outline: stored.outline })
      } catch (error) {
        onError(stored.infoHash, (error as Error).message)
      }
    }
    // The state of 0.6.0 has only the counters of its torrents.
    this.earlierBytes =
      JSON.parse(String(this.database.readSync('totals'))) ??
      found.reduce((sum, { record }) => addBytes(sum, record), this.earlierBytes)
    return found.sort((a, b) => a.record.addedAt - b.record.addedAt)
  }

  /**
   * Returns the bytes of all runs of the agent, given those of this run. It saves them, because monitoring
   * tools would take a lower total after a crash for a reset.
   */
  updateAllTimeBytes(current: ByteCounts): ByteCounts {
    const totals = addBytes(this.earlierBytes, current)
    const text = JSON.stringify(totals)
    if (text !== this.savedBytes)
      this.database.write([['totals', text]], { isDurable: false }).catch(() => {})
    this.savedBytes = text
    return totals
  }

  /** Saves a new torrent, with its .torrent file and resume data if it has them. */
  add(record: TorrentRecord, metainfo: Uint8Array | null, resumeData: Uint8Array | null): Promise<void> {
    return saveChanges(
      this.database,
      changesOf(record.infoHash, JSON.stringify(record), metainfo, resumeData),
    )
  }

  /** Saves a record. With the outline of a dormant torrent, the next start need not read its metadata. */
  save(record: TorrentRecord, outline?: DormantOutline): Promise<void> {
    const text = JSON.stringify({ ...record, outline })
    return saveChanges(this.database, [[`record/${record.infoHash}`, text]], { usesReserve: record.removing })
  }

  saveTorrentFile(infoHash: string, bytes: Uint8Array): Promise<void> {
    return saveChanges(this.database, [[`metainfo/${infoHash}`, bytes]])
  }

  /** Returns the stored .torrent file, or null if the metadata is not known yet. */
  readTorrentFile(infoHash: string): Buffer | null {
    return this.database.readSync(`metainfo/${infoHash}`)
  }

  /** Writes a .torrent file for the user to share, and returns its path. It is deleted with its torrent. */
  async exportTorrentFile(infoHash: string, bytes: Uint8Array): Promise<string> {
    const path = this.exportPathOf(infoHash)
    await makePrivateFolder(dirname(path))
    await writeFileAtomic(path, bytes)
    return path
  }

  /** Saves the list of the files that removals have kept. */
  saveKeptFiles(files: readonly KeptFile[]): Promise<void> {
    return saveChanges(this.database, [['kept-files', JSON.stringify(files)]])
  }

  loadKeptFiles(): KeptFile[] {
    return JSON.parse(String(this.database.readSync('kept-files'))) ?? []
  }

  /** Deletes a torrent, even on a full disk. `leftover` is resume data for a later `add` of it. */
  async delete(infoHash: string, leftover: Uint8Array | null): Promise<void> {
    await rm(this.exportPathOf(infoHash), { force: true }).catch(() => {})
    const changes = changesOf(infoHash, null, null, null)
    if (leftover) changes.push(leftoverChange(infoHash, leftover, Date.now()))
    // Removals run one at a time, so `Session.remove` syncs once after all of them.
    await saveChanges(this.database, changes, { usesReserve: true, isDurable: false })
  }

  private exportPathOf(infoHash: string): string {
    return join(this.dataDir, 'torrents', `${infoHash}.torrent`)
  }
}

function addBytes(a: ByteCounts, b: ByteCounts): ByteCounts {
  return {
    downloadedBytes: a.downloadedBytes + b.downloadedBytes,
    uploadedBytes: a.uploadedBytes + b.uploadedBytes,
  }
}

/** Returns the changes that replace all state of a torrent. */
function changesOf(infoHash: string, ...[record, metainfo, resume]: Change[1][]): Change[] {
  return Object.entries({ record, metainfo, resume, ledger: null }).map(([kind, value]) => [
    `${kind}/${infoHash}`,
    value!,
  ])
}

export function leftoverChange(infoHash: string, resumeData: Uint8Array, at: number): Change {
  return [`leftover/${infoHash}`, JSON.stringify({ infoHash, at, resumeData: resumeData.toBase64() })]
}

/** Writes to the database, and reports a failure such as a full disk as a command error rather than a bug. */
export function saveChanges(
  database: StateDatabase,
  changes: readonly Change[],
  options?: WriteOptions,
): Promise<void> {
  return database.write(changes, options).catch((cause: Error) => {
    throw new CommandError('impossible', cause.message, { cause })
  })
}
