// The schemas of a torrent's record and of its progress.

import { contentLayoutSchema } from '@skep/wire/agent/control.ts'
import {
  filePrioritySchema,
  goalOverridesSchema,
  peerPrioritySchema,
} from '@skep/wire/agent/control-fields.ts'
import { hasUnlistedMark } from '@skep/wire/bittorrent/unlisted.ts'
import * as v from 'valibot'
import { withoutDeletion } from './agent.ts'
import { counter, flag, list, orNull } from './fields.ts'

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

export const RecordFields = v.object({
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
  /** File priorities by index in the torrent. Files without an entry are `normal`. */
  files: dictionary(filePrioritySchema),
  /** Per-peer settings by address. */
  peers: dictionary(PeerSettings),
  /** True if the torrent was created from local files with `publish`. */
  published: flag,
  /** True if the torrent was created from an upload. The agent owns the files, but no goal removes them. */
  isUpload: flag,
  /** True if the torrent may be announced only to its own trackers, like a private one. */
  unlisted: flag,
  /** True if this agent has published the torrent to its trackers, and registers its name and size there. */
  isRegistered: flag,
  /** The trackers that it was published to, without passkeys. They stay allowed if `--tracker` changes. */
  publishedTo: list(v.string()),
  /** True if the user allows the torrent to overwrite existing files when it first starts. */
  overwrite: flag,
  /** Set while the torrent's removal can be undone (session/removals.ts). */
  removal: orNull(
    v.object({ at: v.number(), afterSeconds: v.number(), data: v.boolean(), adopted: v.boolean() }),
  ),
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
  /** True from the end of the download until the completion hook has succeeded. */
  completionHookDue: flag,
})
type RecordFields = v.InferOutput<typeof RecordFields>

/**
 * Records of 0.10.0 and earlier lack `isRegistered`, and allow the DHT for all that was published. Such a
 * torrent becomes unlisted, unless it has no tracker, because its links would then stop working. A download
 * becomes unlisted if its link has a damaged mark, which those releases ignored.
 */
export const StoredRecord = v.pipe(
  v.object({ ...RecordFields.entries, isRegistered: v.optional(v.boolean()) }),
  v.transform((record): RecordFields => {
    const { published, isUpload, unlisted, tiers, trackers, link, isRegistered } = record
    if (isRegistered !== undefined) return record as RecordFields
    const wasRegistered = (published || isUpload) && !unlisted
    const hasTrackers = tiers.length + trackers.length > 0
    const isRestricted = wasRegistered ? hasTrackers : unlisted || hasUnlistedMark(link ?? '')
    return { ...record, isRegistered: wasRegistered, unlisted: isRestricted }
  }),
)

/** The fields that change while a torrent runs. They have their own key, so no command can reset them. */
export const ProgressFields = v.object({
  /** Total bytes downloaded for this torrent, across restarts. */
  downloadedBytes: counter,
  uploadedBytes: counter,
  /** The downloaded bytes that have passed their hashes. Trackers are told how much this has grown. */
  verifiedBytes: counter,
  /** Total seeding time, across restarts. */
  seedingSeconds: counter,
  /** The part of `seedingSeconds` since the last transfer. */
  idleSeconds: counter,
  /** When the torrent last transferred data, as Unix time in milliseconds. */
  lastActiveAt: orNull(v.number()),
  /** The most recently connected peers, which are tried first at the next start. */
  recentPeers: list(v.object({ address: v.string(), port: v.number() })),
})

/** The metadata of a dormant torrent. `fingerprint` is a checksum of what `stat` says about its files. */
const DormantOutline = v.object({
  private: v.boolean(),
  lengthBytes: v.number(),
  files: list(v.object({ lengthBytes: v.number(), padding: flag })),
  fingerprint: v.number(),
  contentDigest: v.optional(v.string()),
  comment: v.optional(v.string()),
})
export type DormantOutline = Readonly<v.InferOutput<typeof DormantOutline>>

export const StoredProgress = v.object({ ...ProgressFields.entries, outline: v.optional(DormantOutline) })
export type StoredProgress = v.InferOutput<typeof StoredProgress>

/** Returns a record without a pending deletion, overwrite or move. */
export function withoutPendingWork(record: RecordFields): RecordFields {
  const previousFolder = record.previousFolders.at(-1)
  const isMoveDue = previousFolder !== undefined || record.completedAt !== null
  return {
    ...record,
    folder: previousFolder ?? record.folder,
    finalFolder: isMoveDue ? null : record.finalFolder,
    previousFolders: [],
    filesWithSuffix: [],
    goal: withoutDeletion(record.goal),
    removal: null,
    removing: false,
    overwrite: false,
  }
}

/** Without its outline, a torrent checks its files at its next start. */
export function withoutOutline({ outline: _, ...progress }: StoredProgress): StoredProgress {
  return progress
}

/** The compiler cannot write a declaration for its return type, so it must not be exported. */
function dictionary<S extends v.GenericSchema>(value: S) {
  return v.optional(v.pipe(v.record(v.string(), value), v.readonly()), {})
}
