// The fields and the result of the control command `import`, which takes over a torrent from another client.

import * as v from 'valibot'
import {
  categoryNameSchema,
  filePrioritySchema,
  flagSchema,
  goalOverridesSchema,
  labelListSchema,
  listSchema,
  MAX_FILES_PER_COMMAND,
  nonNegativeIntegerSchema,
  rateLimitSchema,
  textSchema,
  torrentSourceSchema,
} from './control-fields.ts'

const urlListSchema = listSchema(textSchema, 1000)
const relativePathSchema = v.pipe(
  textSchema,
  v.check(
    (path) => !path.includes('\0') && path.split('/').every((name) => !/^(\.{0,2}$|\.skep-)/i.test(name)),
    "a file's path must stay below the torrent's directory",
  ),
)

/** A torrent as another client has saved it. Times are Unix time in milliseconds. */
export const importedTorrentSchema = v.strictObject({
  source: torrentSourceSchema,
  /** The name to show. It does not affect paths. */
  name: textSchema,
  /** The directory of the complete torrent. */
  folder: textSchema,
  /** The directories that may hold the files now. The client's incomplete directory comes last. */
  searchFolders: listSchema(textSchema, 2),
  /** One entry per file, including pad files. `path` has `/` as separator, and is null if it is unchanged. */
  files: listSchema(
    v.strictObject({
      path: v.nullable(relativePathSchema),
      priority: filePrioritySchema,
    }),
    MAX_FILES_PER_COMMAND,
  ),
  /** What the client may have appended to the names of incomplete files. */
  incompleteSuffix: v.picklist(['.part', '.!qB']),
  /** The bitfield of the pieces that the client has, in base64, high bit first (BEP 3). */
  pieces: v.string(),
  /** A file that was modified after this time is hashed. For the others, `pieces` is trusted. */
  trustedUntil: nonNegativeIntegerSchema,
  tiers: listSchema(urlListSchema, 1000),
  webSeeds: urlListSchema,
  category: v.nullable(categoryNameSchema),
  autoManaged: flagSchema,
  labels: labelListSchema,
  goal: goalOverridesSchema,
  paused: v.boolean(),
  forced: v.boolean(),
  sequential: v.boolean(),
  downLimit: rateLimitSchema,
  upLimit: rateLimitSchema,
  downloadedBytes: nonNegativeIntegerSchema,
  uploadedBytes: nonNegativeIntegerSchema,
  seedingSeconds: nonNegativeIntegerSchema,
  addedAt: nonNegativeIntegerSchema,
  /** Null unless the client has all wanted files. */
  completedAt: v.nullable(nonNegativeIntegerSchema),
})
export type ImportedTorrent = v.InferOutput<typeof importedTorrentSchema>

export type ImportResult = {
  readonly infoHash: string
  readonly name: string
  /** True if the agent already has the torrent. It is then left as it is, and the numbers below are 0. */
  readonly known: boolean
  /** The directory that holds the files now. */
  readonly folder: string
  /** The share of the wanted pieces that is on disk according to the other client, from 0 to 1. */
  readonly progress: number
  /** The total size of the files that are hashed when the torrent starts. */
  readonly bytesToHash: number
}
