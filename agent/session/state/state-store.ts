// The torrents in the state database. Changes are saved before a command is acknowledged, so they survive a
// crash. Writes without an `await` between them are one transaction, also with those of ledgers.

import { rm } from 'node:fs/promises'
import { dirname, join } from 'node:path'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import type { StateDatabase } from '../../storage/database/database.ts'
import type { Change } from '../../storage/database/table.ts'
import { makePrivateFolder, writeFileAtomic } from '../../storage/fs/state-files.ts'
import { LinkSecrets } from './link-secrets.ts'
import {
  type DormantOutline,
  parseRecord,
  pickProgress,
  type TorrentProgress,
  type TorrentRecord,
  withoutProgress,
} from './record.ts'
import { saveChanges } from './save.ts'

/** How long the files of a removed, unfinished download are remembered: 90 days. */
const LEFTOVER_MAX_AGE_MS = 90 * 86_400_000

type ByteCounts = { readonly downloadedBytes: number; readonly uploadedBytes: number }
type LoadedTorrent = { readonly record: TorrentRecord; readonly outline: DormantOutline | undefined }

/** Its writes reject with an `impossible` error. */
export class TorrentRecordStore {
  readonly database: StateDatabase
  readonly links: LinkSecrets
  private readonly dataDir: string
  /** The bytes that the agent has transferred before this run. */
  private earlierBytes = { downloadedBytes: 0, uploadedBytes: 0 }
  private savedBytes = ''

  constructor(database: StateDatabase, dataDir: string) {
    this.database = database
    this.links = new LinkSecrets(database)
    this.dataDir = dataDir
  }

  /** Loads all torrents in the order they were added. An invalid record goes to `onError`, and stays. */
  async loadAll(onError: (infoHash: string, reason: string) => void): Promise<LoadedTorrent[]> {
    this.links.load()
    const expired = this.database
      .readAllSync('leftover')
      .map((value) => JSON.parse(String(value)))
      .filter(({ at }) => at < Date.now() - LEFTOVER_MAX_AGE_MS)
    for (const { infoHash } of expired) this.database.write([[`leftover/${infoHash}`, null]]).catch(() => {})
    const found: LoadedTorrent[] = []
    for (const value of this.database.readAllSync('record')) {
      const stored = JSON.parse(String(value))
      Object.assign(stored, JSON.parse(String(this.database.readSync(`progress/${stored.infoHash}`))))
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
      changesOf(
        record.infoHash,
        JSON.stringify(withoutProgress(record)),
        metainfo,
        resumeData,
        JSON.stringify(pickProgress(record)),
      ),
    )
  }

  /** Saves a record, except for the fields of `TorrentProgress`. */
  save(record: TorrentRecord): Promise<void> {
    const text = JSON.stringify(withoutProgress(record))
    return saveChanges(this.database, [[`record/${record.infoHash}`, text]], { usesReserve: record.removing })
  }

  /** Saves the counters. With the outline of a dormant torrent, the next start need not read its metadata. */
  saveProgress(infoHash: string, progress: TorrentProgress, outline?: DormantOutline): Promise<void> {
    return saveChanges(this.database, [
      [`progress/${infoHash}`, JSON.stringify({ ...pickProgress(progress), outline })],
    ])
  }

  saveTorrentFile(infoHash: string, bytes: Uint8Array): Promise<void> {
    return saveChanges(this.database, [[`metainfo/${infoHash}`, bytes]])
  }

  /** Returns the stored .torrent file, or null if the metadata is not known yet. */
  loadTorrentFile(infoHash: string): Promise<Buffer | null> {
    return this.database.read(`metainfo/${infoHash}`)
  }

  /** Like `loadTorrentFile`, but blocks. */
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

  async loadKeptFiles(): Promise<KeptFile[]> {
    return JSON.parse(String(this.database.readSync('kept-files'))) ?? []
  }

  /** Deletes a torrent, even on a full disk. `leftover` is resume data for a later `add` of it. */
  async delete(infoHash: string, leftover: Uint8Array | null): Promise<void> {
    await rm(this.exportPathOf(infoHash), { force: true }).catch(() => {})
    this.links.forget(infoHash)
    const changes = changesOf(infoHash, null, null, null, null)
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
function changesOf(infoHash: string, ...[record, metainfo, resume, progress]: Change[1][]): Change[] {
  return Object.entries({ record, metainfo, resume, progress, ledger: null, link: null }).map(
    ([kind, value]) => [`${kind}/${infoHash}`, value!],
  )
}

export function leftoverChange(infoHash: string, resumeData: Uint8Array, at: number): Change {
  return [`leftover/${infoHash}`, JSON.stringify({ infoHash, at, resumeData: resumeData.toBase64() })]
}
