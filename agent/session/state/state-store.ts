// Persists the agent's torrents: one small JSON file per torrent, next to the original .torrent file. Changes
// are saved before a command is acknowledged, so they survive a crash. Piece state is stored separately as
// resume data (agent/storage/io/resume.ts).

import { readFileSync } from 'node:fs'
import { readdir, stat } from 'node:fs/promises'
import { join } from 'node:path'
import { gunzipSync, gzipSync } from 'node:zlib'
import { TaskQueues } from '@skep/runtime/concurrency.ts'
import { intern } from '@skep/runtime/intern.ts'
import type { ContentLayout, FilePriority, KeptFile } from '@skep/wire/agent/control.ts'
import type { GoalOverrides } from '@skep/wire/agent/control-fields.ts'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import type { DatasetRole } from '../../discovery/dataset-access.ts'
import {
  makePrivateFolder,
  readFileIfExists,
  removeFile,
  writeFileAtomic,
} from '../../storage/fs/state-files.ts'
import type { ContentsOutline } from '../../storage/guard/ledger.ts'
import type { Candidate } from '../../torrent/state/events.ts'
import { CommandError } from './command-error.ts'
import type { PeerSettings } from './priorities.ts'
import { parseRecord } from './upgrade.ts'

/**
 * The file or directory in --publish-dir that a torrent was created from. `fingerprint` covers the
 * names, sizes and mtimes of the files at `path` when they were published.
 */
export type PublishDirOrigin = { readonly path: string; readonly fingerprint: string }

export type TorrentRecord = {
  /** The version of the stored format. */
  readonly format: 1
  /** The info-hash as 40 hex digits, as in `TorrentRow`. */
  readonly infoHash: string
  /** The v2 info-hash as 64 hex digits. Null for a v1 torrent, or if it is not known yet. */
  readonly infoHashV2: string | null
  readonly name: string
  /** The magnet link that the torrent was added with, or null if it came from a file. */
  readonly link: string | null
  /** The torrent's own announce URLs, by tier. */
  readonly tiers: readonly (readonly string[])[]
  /** Additional announce URLs from the user. */
  readonly trackers: readonly string[]
  /** Web seed URLs (BEP 19). */
  readonly webSeeds: readonly string[]
  readonly folder: string
  /** `folder` and `finalFolder` as the user spelled them, with symbolic links. Used only to report paths. */
  readonly givenFolders: readonly string[]
  /** The previous download directories while a move is unfinished; otherwise empty. */
  readonly previousFolders: readonly string[]
  readonly paused: boolean
  /** Pause as soon as the metadata has been received. */
  readonly untilMetadata: boolean
  readonly sequential: boolean
  /** Rate limits in bytes per second. Null means that the torrent has no limit of its own. */
  readonly downLimit: number | null
  readonly upLimit: number | null
  readonly labels: readonly string[]
  /** When the torrent was added, as Unix time in milliseconds. */
  readonly addedAt: number
  readonly completedAt: number | null
  /**
   * The state of the `completed` announce (BEP 3). `waiting`: the torrent has never had all its pieces.
   * `due`: this agent downloaded the last one. `done`: a tracker acknowledged it, or the data was on disk.
   */
  readonly completedEvent: 'waiting' | 'due' | 'done'
  /** Total bytes downloaded for this torrent, across restarts. */
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  /** File priorities by index in the torrent. Files without an entry are `normal`. */
  readonly files: Readonly<Record<number, FilePriority>>
  /** The most recently connected peers, which are tried first at the next start. */
  readonly recentPeers: readonly Candidate[]
  /** Per-peer settings by address. */
  readonly peers: Readonly<Record<string, PeerSettings>>
  /** True if the torrent was created from local files with `publish`. */
  readonly published: boolean
  /** True if the user allows the torrent to overwrite existing files when it first starts. */
  readonly overwrite: boolean
  /** True once `remove --data` has begun to delete the files. After a crash, the next start finishes that. */
  readonly removing: boolean
  /** True if `verify` was requested and has not finished. The torrent's next start then hashes all files. */
  readonly verifying: boolean
  /** Set for a torrent from --publish-dir, whose files the agent never changes. Otherwise null. */
  readonly origin: PublishDirOrigin | null
  /** Set for a torrent that belongs to a dataset (agent/session/datasets). Otherwise null. */
  readonly datasetRole: DatasetRole | null
  /**
   * Custom paths below `folder`, by file index, which replace the torrent's own file names when it first
   * starts. After that, the ownership ledger stores all paths.
   */
  readonly customPaths: Readonly<Record<number, string>>
  /** Like `customPaths`, it applies when the torrent first starts. */
  readonly contentLayout: ContentLayout
  readonly category: string | null
  readonly autoManaged: boolean
  /**
   * For a torrent in the incomplete directory: the folder that it moves to when it is complete. It stays set
   * until that move has finished.
   */
  readonly finalFolder: string | null
  /**
   * Imported files whose names end in the other client's suffix, such as `.part`, until they are complete.
   */
  readonly filesWithSuffix: readonly number[]
  /** The sort key in the queue, lowest first. If null, `addedAt` is used. */
  readonly queueOrder: number | null
  /** True if the torrent ignores the queue and its seeding goal. */
  readonly forced: boolean
  readonly goal: GoalOverrides
  /** True if the torrent is paused because it has reached its seeding goal. */
  readonly stoppedByGoal: boolean
  /** Total seeding time, across restarts. */
  readonly seedingSeconds: number
  /** The part of `seedingSeconds` since the last transfer. */
  readonly idleSeconds: number
  /** When the torrent last transferred data, as Unix time in milliseconds. */
  readonly lastActiveAt: number | null
  /** True from the end of the download until the completion hook has succeeded. */
  readonly completionHookDue: boolean
}

/** Default field values, for new torrents and for files written by earlier versions. */
export const RECORD_DEFAULTS = {
  format: 1,
  infoHashV2: null,
  link: null,
  tiers: [],
  trackers: [],
  webSeeds: [],
  givenFolders: [],
  previousFolders: [],
  customPaths: {},
  paused: false,
  untilMetadata: false,
  sequential: false,
  published: false,
  origin: null,
  datasetRole: null,
  downLimit: null,
  upLimit: null,
  completedAt: null,
  downloadedBytes: 0,
  uploadedBytes: 0,
  files: {},
  recentPeers: [],
  peers: {},
  labels: [],
  completedEvent: 'waiting',
  overwrite: false,
  removing: false,
  verifying: false,
  contentLayout: 'original',
  category: null,
  autoManaged: false,
  finalFolder: null,
  filesWithSuffix: [],
  queueOrder: null,
  forced: false,
  goal: {},
  stoppedByGoal: false,
  seedingSeconds: 0,
  idleSeconds: 0,
  lastActiveAt: null,
  completionHookDue: false,
} satisfies Partial<TorrentRecord>

/** Returns the 20-byte handshake info-hashes of a torrent whose metadata is not known yet. */
export function handshakeInfoHashes({ infoHash, infoHashV2 }: TorrentRecord): Uint8Array[] {
  const names = new Set([infoHash, infoHashV2?.slice(0, 2 * INFO_HASH_BYTES) ?? infoHash])
  return [...names].map((name) => Uint8Array.fromHex(name))
}

/**
 * Maximum number of URLs per torrent, applied separately to its own trackers, user trackers and web seeds.
 */
export const MAX_URLS_PER_LIST = 100

/** Merges the trackers of a duplicate `add` into the existing ones. Returns null if none is new. */
export function mergeNewTrackers(
  { trackers, tiers }: TorrentRecord,
  userTrackers: TorrentRecord['trackers'],
  others: TorrentRecord['tiers'],
): Pick<TorrentRecord, 'trackers' | 'tiers'> | null {
  const ownUrls = new Set(tiers.flat())
  const newUserTrackers = userTrackers
    .filter((url) => !trackers.includes(url))
    .slice(0, Math.max(0, MAX_URLS_PER_LIST - trackers.length))
  const newOthers = others.flat().filter((url) => !ownUrls.has(url))
  if (newUserTrackers.length === 0 && newOthers.length === 0) return null
  const addedTiers = newOthers.slice(0, Math.max(0, MAX_URLS_PER_LIST - ownUrls.size)).map((url) => [url])
  return { trackers: [...trackers, ...newUserTrackers], tiers: [...tiers, ...addedTiers] }
}

/**
 * Merges the trackers and web seeds of a magnet link with those of its .torrent file, which come first. With
 * `replace`, the link's trackers are dropped if the file has any.
 */
export function mergeTorrentFileUrls(
  record: TorrentRecord,
  { tiers, webSeeds }: Pick<TorrentRecord, 'tiers' | 'webSeeds'>,
  replace: boolean,
): Pick<TorrentRecord, 'tiers' | 'webSeeds'> {
  const more = replace && tiers.length > 0 ? null : mergeNewTrackers({ ...record, tiers }, [], record.tiers)
  return { tiers: more?.tiers ?? tiers, webSeeds: [...new Set([...webSeeds, ...record.webSeeds])] }
}

/** Returns the torrent's web seeds with the new `urls` appended, or null if none is added. */
export function mergeNewWebSeeds({ webSeeds }: TorrentRecord, urls: readonly string[]): string[] | null {
  const all = [...new Set([...webSeeds, ...urls])].slice(0, MAX_URLS_PER_LIST)
  return all.length > webSeeds.length ? all : null
}

/** The metadata of a dormant torrent. `fingerprint` is a checksum of what `stat` says about its files. */
export type DormantOutline = ContentsOutline & { readonly fingerprint: number }

/** What is saved for all torrents in one file, by info-hash. `addedAt` reveals a torrent's removal. */
type Summaries = Readonly<
  Record<
    string,
    Pick<TorrentRecord, 'addedAt' | 'seedingSeconds' | 'idleSeconds'> & { outline?: DormantOutline }
  >
>

/** How long the files of a removed, unfinished download are remembered: 90 days. */
const LEFTOVER_MAX_AGE_MS = 90 * 86_400_000
const KEPT_FILES_PATH = '../kept-files.json'
/** The checksum of gzip reveals damage. A wrong outline would make the torrent's ledger look invalid. */
const SUMMARIES_PATH = '../summaries.json.gz'
const STATE_FILE_NAME_PATTERN = /^([0-9a-f]{40})\.json$/

export class TorrentRecordStore {
  private readonly folder: string
  private readonly writesByInfoHash = new TaskQueues<string>()
  private readonly unsavedRecords = new Map<string, TorrentRecord>()

  constructor(dataDir: string) {
    this.folder = join(dataDir, 'torrents')
  }

  /**
   * Loads all torrents in the order they were added. `onError` is called for each unreadable file, which is
   * left in place.
   */
  async loadAll(onError: (path: string, reason: string) => void): Promise<TorrentRecord[]> {
    await makePrivateFolder(this.folder)
    const found: TorrentRecord[] = []
    for (const name of await readdir(this.folder)) {
      const path = join(this.folder, name)
      try {
        if (name.endsWith('-leftover') && (await stat(path)).mtimeMs < Date.now() - LEFTOVER_MAX_AGE_MS)
          await removeFile(path)
        if (!STATE_FILE_NAME_PATTERN.test(name)) continue
        const record = { ...RECORD_DEFAULTS, ...parseRecord(readFileSync(path, 'utf8')) }
        for (const key in record)
          if (record[key] instanceof Object || key === 'folder') record[key] = intern(record[key])
        if (`${record.infoHash}.json` !== name) throw new Error('the file name does not match the info-hash')
        found.push(record)
      } catch (error) {
        onError(path, (error as Error).message)
      }
    }
    return found.sort((a, b) => a.addedAt - b.addedAt || (a.infoHash < b.infoHash ? -1 : 1))
  }

  /**
   * Saves a torrent's state and resolves once it is on disk. Saves that arrive during a write are coalesced
   * into one. Rejects with an `impossible` error if the write fails.
   */
  save(record: TorrentRecord): Promise<void> {
    const { infoHash } = record
    this.unsavedRecords.set(infoHash, record)
    return this.writesByInfoHash.run(infoHash, async () => {
      const last = this.unsavedRecords.get(infoHash)
      if (last === undefined) return
      // After an error the record stays unsaved, so that later calls retry the write instead of reporting
      // success.
      await writeStateFile(this.pathOf(infoHash, 'json'), JSON.stringify(last))
      if (this.unsavedRecords.get(infoHash) === last) this.unsavedRecords.delete(infoHash)
    })
  }

  /** Idle torrents need not rewrite their records for this, and a restart reads less for dormant ones. */
  saveSummaries(summaries: Summaries): Promise<void> {
    return writeStateFile(join(this.folder, SUMMARIES_PATH), gzipSync(JSON.stringify(summaries)))
  }

  /** Returns no summaries if the file is missing or damaged. */
  loadSummaries(): Promise<Summaries> {
    return readFileIfExists(join(this.folder, SUMMARIES_PATH))
      .then((bytes) => JSON.parse(String(gunzipSync(bytes!))))
      .catch(() => ({}))
  }

  /** Saves a .torrent file. Rejects with an `impossible` error if the write fails. */
  saveTorrentFile(infoHash: string, bytes: Uint8Array): Promise<void> {
    return writeStateFile(this.pathOf(infoHash, 'torrent'), bytes)
  }

  /** Returns the stored .torrent file, or null if the metadata is not known yet. */
  readTorrentFile(infoHash: string): Promise<Buffer | null> {
    return readFileIfExists(this.pathOf(infoHash, 'torrent'))
  }

  /** Returns the path of the record (`json`), .torrent file, resume data or ownership ledger (`files`). */
  pathOf(infoHash: string, extension: 'json' | 'torrent' | 'resume' | 'files'): string {
    return join(this.folder, `${infoHash}.${extension}`)
  }

  /** Saves the list of the files that removals have kept. */
  saveKeptFiles(files: readonly KeptFile[]): Promise<void> {
    const path = join(this.folder, KEPT_FILES_PATH)
    return this.writesByInfoHash.run(path, () => writeStateFile(path, JSON.stringify(files)))
  }

  /** Returns an empty list if the file is missing or damaged. */
  loadKeptFiles(): Promise<KeptFile[]> {
    return readFileIfExists(join(this.folder, KEPT_FILES_PATH))
      .then((bytes) => JSON.parse(String(bytes)).filter(({ path, reason }: KeptFile) => path && reason))
      .catch(() => [])
  }

  deleteTorrentState(infoHash: string): Promise<void> {
    this.unsavedRecords.delete(infoHash)
    return this.writesByInfoHash.run(infoHash, async () => {
      // Delete the record first. Without it, the other files are ignored at startup.
      for (const extension of ['json', 'torrent', 'resume'] as const)
        await removeFile(this.pathOf(infoHash, extension))
    })
  }
}

/** Writes a file, and reports a failure such as a full disk as a command error rather than a bug. */
export function writeStateFile(path: string, bytes: string | Uint8Array): Promise<void> {
  return writeFileAtomic(path, bytes).catch((cause: Error) => {
    throw new CommandError('impossible', `cannot save the state: ${cause.message}`, { cause })
  })
}
