// A torrent's record: what the user wants of it, and its history. Commands change it, and state-store.ts
// saves it.

import { intern } from '@skep/runtime/intern.ts'
import { contentLayoutSchema } from '@skep/wire/agent/control.ts'
import {
  filePrioritySchema,
  goalOverridesSchema,
  peerPrioritySchema,
} from '@skep/wire/agent/control-fields.ts'
import { INFO_HASH_BYTES } from '@skep/wire/bittorrent/info-hash.ts'
import * as v from 'valibot'
import type { ContentsOutline } from '../../storage/guard/ledger.ts'

const flag = v.optional(v.boolean(), false)
const counter = v.optional(v.number(), 0)

function orNull<S extends v.GenericSchema>(schema: S) {
  return v.nullish(schema, null)
}

function list<S extends v.GenericSchema>(item: S) {
  return v.optional(v.pipe(v.array(item), v.readonly()), [])
}

function dictionary<S extends v.GenericSchema>(value: S) {
  return v.optional(v.pipe(v.record(v.string(), value), v.readonly()), {})
}

/**
 * The file or directory in --publish-dir that a torrent was created from. `fingerprint` covers the
 * names, sizes and mtimes of the files at `path` when they were published.
 */
const PublishDirOrigin = v.object({ path: v.string(), fingerprint: v.optional(v.string(), '') })
export type PublishDirOrigin = v.InferOutput<typeof PublishDirOrigin>

/**
 * Settings for a peer. They apply per IP address, because most peers use a new source port for each
 * connection.
 */
const PeerSettings = v.object({
  priority: peerPrioritySchema,
  /** The port from the user's most recent command for this peer. */
  port: v.number(),
  /** Rate limits in bytes per second. Null means that the peer has no limit of its own. */
  down: orNull(v.number()),
  up: orNull(v.number()),
})
export type PeerSettings = v.InferOutput<typeof PeerSettings>

const TorrentRecord = v.object({
  /** The info-hash as 40 hex digits, as in `TorrentRow`. */
  infoHash: v.string(),
  /** The v2 info-hash as 64 hex digits. Null for a v1 torrent, or if it is not known yet. */
  infoHashV2: orNull(v.string()),
  name: v.string(),
  /** True if the user has chosen `name`. The metadata of a magnet link then does not replace it. */
  isRenamed: flag,
  /** The magnet link that the torrent was added with, or null if it came from a file. */
  link: orNull(v.string()),
  /** The torrent's own announce URLs, by tier. */
  tiers: list(v.pipe(v.array(v.string()), v.readonly())),
  /** Additional announce URLs from the user. */
  trackers: list(v.string()),
  /** Web seed URLs (BEP 19). */
  webSeeds: list(v.string()),
  folder: v.string(),
  /** `folder` and `finalFolder` as the user spelled them, with symbolic links. Used only to report paths. */
  givenFolders: list(v.string()),
  /** The previous download directories while a move is unfinished; otherwise empty. */
  previousFolders: list(v.string()),
  paused: flag,
  /** Pause as soon as the metadata has been received. */
  untilMetadata: flag,
  sequential: flag,
  /** Rate limits in bytes per second. Null means that the torrent has no limit of its own. */
  downLimit: orNull(v.number()),
  upLimit: orNull(v.number()),
  labels: list(v.string()),
  /** When the torrent was added, as Unix time in milliseconds. */
  addedAt: v.number(),
  completedAt: orNull(v.number()),
  /**
   * The state of the `completed` announce (BEP 3). `waiting`: the torrent has never had all its pieces.
   * `due`: this agent downloaded the last one. `done`: a tracker acknowledged it, or the data was on disk.
   */
  completedEvent: v.optional(v.picklist(['waiting', 'due', 'done']), 'waiting'),
  /** Total bytes downloaded for this torrent, across restarts. */
  downloadedBytes: counter,
  uploadedBytes: counter,
  /** The downloaded bytes that have passed their hashes. Trackers are told how much this has grown. */
  verifiedBytes: counter,
  /** File priorities by index in the torrent. Files without an entry are `normal`. */
  files: dictionary(filePrioritySchema),
  /** The most recently connected peers, which are tried first at the next start. */
  recentPeers: list(v.object({ address: v.string(), port: v.number() })),
  /** Per-peer settings by address. */
  peers: dictionary(PeerSettings),
  /** True if the torrent was created from local files with `publish`. */
  published: flag,
  /** True if the info-hash is a secret. The torrent then has only the peer sources of a private one. */
  unlisted: flag,
  /** True if the user allows the torrent to overwrite existing files when it first starts. */
  overwrite: flag,
  /** True once `remove --data` has begun to delete the files. After a crash, the next start finishes that. */
  removing: flag,
  /** True if `verify` was requested and has not finished. The torrent's next start then hashes all files. */
  verifying: flag,
  /** Set for a torrent from --publish-dir, whose files the agent never changes. Otherwise null. */
  origin: orNull(PublishDirOrigin),
  /** Set for a torrent that belongs to a dataset (agent/datasets). Otherwise null. */
  datasetRole: orNull(v.picklist(['version', 'source'])),
  /**
   * Custom paths below `folder`, by file index, which replace the torrent's own file names when it first
   * starts. After that, the ownership ledger stores all paths.
   */
  customPaths: dictionary(v.string()),
  /** Like `customPaths`, it applies when the torrent first starts. */
  contentLayout: v.optional(contentLayoutSchema, 'original'),
  category: orNull(v.string()),
  autoManaged: flag,
  /**
   * For a torrent in the incomplete directory: the folder that it moves to when it is complete. It stays set
   * until that move has finished.
   */
  finalFolder: orNull(v.string()),
  /**
   * Imported files whose names end in the other client's suffix, such as `.part`, until they are complete.
   */
  filesWithSuffix: list(v.number()),
  /** The sort key in the queue, lowest first. If null, `addedAt` is used. */
  queueOrder: orNull(v.number()),
  /** True if the torrent ignores the queue and its seeding goal. */
  forced: flag,
  goal: v.optional(goalOverridesSchema, {}),
  /** True if the torrent is paused because it has reached its seeding goal. */
  stoppedByGoal: flag,
  /** Total seeding time, across restarts. */
  seedingSeconds: counter,
  /** The part of `seedingSeconds` since the last transfer. */
  idleSeconds: counter,
  /** When the torrent last transferred data, as Unix time in milliseconds. */
  lastActiveAt: orNull(v.number()),
  /** True from the end of the download until the completion hook has succeeded. */
  completionHookDue: flag,
})
export type TorrentRecord = Readonly<v.InferOutput<typeof TorrentRecord>>

const PROGRESS_FIELDS = [
  'downloadedBytes',
  'uploadedBytes',
  'verifiedBytes',
  'seedingSeconds',
  'idleSeconds',
  'lastActiveAt',
  'recentPeers',
] as const

/** The fields that change while a torrent runs. They have their own key, so no command can reset them. */
export type TorrentProgress = Pick<TorrentRecord, (typeof PROGRESS_FIELDS)[number]>

export function pickProgress(record: TorrentProgress): TorrentProgress {
  return Object.fromEntries(PROGRESS_FIELDS.map((name) => [name, record[name]])) as TorrentProgress
}

export function withoutProgress(record: TorrentRecord): Omit<TorrentRecord, keyof TorrentProgress> {
  return { ...record, ...Object.fromEntries(PROGRESS_FIELDS.map((name) => [name, undefined])) }
}

/** V8 would store each copy of the result of `v.parse` as a hash table. `JSON.parse` makes it compact. */
export const RECORD_DEFAULTS: TorrentRecord = JSON.parse(
  JSON.stringify(v.parse(TorrentRecord, { infoHash: '', name: '', folder: '', addedAt: 0 })),
)

/** Returns a stored record with defaults for its missing fields. Throws if it is invalid. */
export function parseRecord(stored: unknown): TorrentRecord {
  const { success, output, issues } = v.safeParse(TorrentRecord, stored)
  if (!success) throw new Error(`the field ${v.getDotPath(issues[0])} is invalid`)
  // All records get the same hidden class, and share their equal values.
  const record: Record<string, unknown> = { ...RECORD_DEFAULTS, ...output }
  for (const key in record)
    if (record[key] instanceof Object || key === 'folder') record[key] = intern(record[key])
  return record as TorrentRecord
}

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
export type DormantOutline = ContentsOutline & {
  readonly fingerprint: number
  readonly comment?: string | undefined
}
