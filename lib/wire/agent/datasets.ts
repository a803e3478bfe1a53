// The control commands through which the Kubernetes operator manages datasets on an agent, and their results.
// A dataset is the content of a Torrent resource. Each of its versions is a private hybrid torrent
// (docs/decisions/datasets.md).

import * as v from 'valibot'
import { integer, type Parsed } from '../json.ts'
import {
  base64Schema,
  infoHashSchema,
  listSchema,
  nonNegativeIntegerSchema,
  sha256Schema,
  textSchema,
} from './control-fields.ts'
import { originOptionsSchema, repositorySchema } from './origin.ts'

/** A longer list would not fit into a resource. A repository can have more files. */
export const MAX_URLS_PER_SOURCE = 1000
/** The limit per agent. */
export const MAX_DATASETS = 1000
/** A fetch reports at most this many unused patterns, because all datasets of an agent share one message. */
export const MAX_UNUSED_PATTERNS = 10
export const MAX_KEPT_VERSIONS = 10
const MAX_CLUSTER_PEERS = 20_000

/** `NAMESPACE/NAME` of a Torrent resource. */
export const datasetNameSchema = v.pipe(
  v.string(),
  v.regex(/^[a-z0-9][a-z0-9-]{0,62}\/[a-z0-9][a-z0-9.-]{0,127}$/, 'a dataset name must be NAMESPACE/NAME'),
)

/** True if `path` is a relative path, separated by `/`, that every agent stores under exactly that name. */
export function isValidDatasetPath(path: string): boolean {
  return (
    path.length <= 1024 &&
    path
      .split('/')
      .every(
        (name) =>
          !/^\.{0,2}$|^\.skep-|^\.pad$|[\p{C}\\]/u.test(name) && new TextEncoder().encode(name).length <= 255,
      )
  )
}

/** Returns the last segment of a URL's path, percent-decoded. */
export function fileNameOfUrl({ pathname }: URL): string {
  return percentDecode(pathname.split('/').at(-1)!)
}

/** Decodes percent-encoded UTF-8. Returns the text unchanged if it is not valid. */
export function percentDecode(text: string): string {
  try {
    return decodeURIComponent(text)
  } catch {
    return text
  }
}

const originFileSchema = v.strictObject({
  url: v.pipe(textSchema, v.url()),
  path: v.pipe(v.string(), v.check(isValidDatasetPath, 'is not a valid relative path')),
  sha256: v.optional(sha256Schema),
})

const datasetSourceSchema = v.variant('kind', [
  v.strictObject({
    kind: v.literal('urls'),
    files: v.pipe(v.array(originFileSchema), v.minLength(1), v.maxLength(MAX_URLS_PER_SOURCE)),
    ...originOptionsSchema.entries,
  }),
  v.strictObject({
    kind: v.literal('repository'),
    repository: repositorySchema,
    ...originOptionsSchema.entries,
  }),
  v.strictObject({ kind: v.literal('magnet'), magnet: v.pipe(v.string(), v.maxLength(64 * 1024)) }),
  v.strictObject({ kind: v.literal('torrent'), torrent: base64Schema }),
])
/** Where the publishing agent gets the files of a dataset. */
export type DatasetSource = v.InferOutput<typeof datasetSourceSchema>
export type HttpSource = Extract<DatasetSource, { kind: 'urls' | 'repository' }>

/** The addresses of the cluster's agents. Datasets are exchanged with no other peer. */
export const clusterPeersSchema = listSchema(v.pipe(v.string(), v.ip()), MAX_CLUSTER_PEERS)

/** The desired state of one dataset on one agent. */
export const datasetSpecFields = {
  name: datasetNameSchema,
  /** The version to download and make current, or null if none has been published yet. */
  infoHash: v.nullable(infoHashSchema),
  /** Number of complete versions to keep, including the current one. */
  keepVersions: integer(1, MAX_KEPT_VERSIONS),
  /** Whether the files should outlive the dataset. It is stored for the case that the resource is gone. */
  retainFiles: v.boolean(),
  /** Identifies the fetch from the origin that this agent runs. Null cancels a running fetch. */
  fetchId: v.nullable(textSchema),
}
export type DatasetSpec = v.InferOutput<v.StrictObjectSchema<typeof datasetSpecFields, undefined>>

/** Data that `dataset-set` carries only when the agent lacks it. */
export const datasetPayloadFields = {
  /** The .torrent file of `infoHash`, in base64. */
  torrent: v.optional(base64Schema),
  /** The source for a new `fetchId`. */
  source: v.optional(datasetSourceSchema),
}

const failureSchema = v.object({
  reason: v.fallback(
    v.picklist([
      'DigestMismatch',
      'OriginUnreachable',
      'OriginForbidden',
      'InvalidSource',
      'DiskFull',
      'StorageError',
    ]),
    'StorageError',
  ),
  /** Contains no credentials, and no part of a URL except the host. */
  message: v.string(),
})
export type DatasetFailure = Parsed<typeof failureSchema>

/** The state of a fetch from the origin. It has ended if `infoHash` or `failure` is set. */
const fetchRowSchema = v.object({
  /** Payload bytes received from the origin. */
  originBytes: nonNegativeIntegerSchema,
  /** From 0 to 1. It stays 0 if the size of the source is unknown. */
  progress: v.number(),
  /** The failure of the origin that the agent is waiting out, or null. */
  waitingAfter: v.nullable(v.string()),
  /** The version that the fetch published, and its commit if the source is a Git repository. */
  infoHash: v.nullable(infoHashSchema),
  commit: v.optional(v.pipe(v.string(), v.maxLength(64))),
  /** The first patterns that match no file of the repository. */
  unusedPatterns: v.optional(listSchema(textSchema, MAX_UNUSED_PATTERNS)),
  failure: v.nullable(failureSchema),
})
export type DatasetFetchRow = Parsed<typeof fetchRowSchema>

const datasetRowSchema = v.object({
  ...datasetSpecFields,
  /**
   * The state of the version `infoHash`. `waiting`: the agent lacks its .torrent file. `ready`: its files are
   * complete and visible. `removing` applies to the whole dataset.
   */
  state: v.picklist(['waiting', 'downloading', 'ready', 'removing']),
  /** From 0 to 1. */
  progress: v.number(),
  /** True if peers are sending data of the version. */
  isReceiving: v.boolean(),
  /** Size of the version's files, or 0 if it is not known. */
  sizeBytes: nonNegativeIntegerSchema,
  failure: v.nullable(failureSchema),
  fetch: v.nullable(fetchRowSchema),
})
export type DatasetRow = Parsed<typeof datasetRowSchema>

/** The result of `datasets`. The operator validates it, and checks the length before the rows. */
export const datasetListSchema = v.object({
  datasets: v.pipe(listSchema(v.unknown(), MAX_DATASETS), v.array(datasetRowSchema)),
})
export type DatasetList = Parsed<typeof datasetListSchema>
