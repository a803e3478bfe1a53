// The contents of a backup: a header, and then chunks that each hold records of one kind. The records have
// the formats of the log entries and migrations that carry the same data, so they depend on neither the hash
// key nor the capacity of a table.

import { count } from '@skep/wire/json.ts'
import * as v from 'valibot'
import { DENIED_NETWORK } from '../records/access.ts'
import { EXPORTED_HYBRID_PAIR, EXPORTED_SESSION, RUN } from '../records/accounting.ts'
import { SIGNING_KEYS } from '../records/control.ts'
import { CREDENTIAL, EXPORTED_TOTALS } from '../records/credential.ts'
import { INFO_HASH_WORDS } from '../records/torrent.ts'
import type { RestoreChunkValidator } from '../snapshot/restore-chunks.ts'
import { bootstrapRecordSchema } from '../table/bootstrap-record.ts'

/**
 * The size of a record of each kind, in words. A file stores a kind's position, so add new ones at the end.
 */
export const RECORD_WORDS = {
  // The swarms of one backup are sorted by info_hash, and vary in size (snapshot/restore-chunks.ts).
  swarms: 1,
  // These are the records of a migration (slots/slot-data.ts).
  sessions: EXPORTED_SESSION.wordCount,
  runs: RUN.wordCount,
  'lost runs': 1,
  // The usage counters of a credential, as in a hand-over (slots/hand-over.ts).
  totals: EXPORTED_TOTALS.wordCount,
  // The remaining kinds are the configuration. It comes first in a backup.
  credentials: CREDENTIAL.wordCount,
  'signing keys': SIGNING_KEYS.wordCount,
  allowed: INFO_HASH_WORDS,
  denied: INFO_HASH_WORDS,
  networks: DENIED_NETWORK.wordCount,
  hybrids: EXPORTED_HYBRID_PAIR.wordCount,
  state: 1,
}

export type RecordKind = keyof typeof RECORD_WORDS
export const RECORD_KINDS = Object.keys(RECORD_WORDS) as readonly RecordKind[]
export type BackupChunk = { readonly kind: RecordKind; readonly words: Int32Array }

/**
 * The `state` chunk has one word for each of these control fields, and then the counters. None is a secret.
 */
export const STATE_FIELDS = [
  'activeAccessLists',
  'allowListRevision',
  'denyListRevision',
  'areNetworksDenied',
  'networksRevision',
  'signingKeyGeneration',
  'committedImports',
] as const

const positive = v.pipe(count, v.minValue(1))

export const BACKUP_HEADER_SCHEMA = v.object({
  /** The cluster that supplied the configuration, its applied log index, and its cluster time. */
  clusterId: v.string(),
  index: positive,
  timeMs: count,
  /** The number of that cluster's shard, and the cluster ID of shard 0. */
  shard: count,
  deploymentId: v.string(),
  /** The shards whose torrents the backup lacks. */
  missingShards: v.array(count),
  /** True if the backup was merged from those of several shards. */
  isMerged: v.boolean(),
  /** True if the replica did not have to be serving, so that acknowledged changes may be missing. */
  isForced: v.optional(v.boolean(), false),
  /** True if the backup has the signing keys and the hashes of tokens and imported passkeys. */
  hasCredentials: v.boolean(),
  settings: bootstrapRecordSchema.entries.settings,
  /** The `--memory` and `--peer-details` of a table that holds the backup. */
  memoryBytes: count,
  peerDetails: v.boolean(),
  /** The size when the backup began. `neededBytes` is the `--memory` whose table the swarms would fill. */
  torrents: count,
  peers: count,
  neededBytes: count,
})

export type BackupHeader = v.InferOutput<typeof BACKUP_HEADER_SCHEMA>

/** Returns why the next chunk of a backup is invalid, or null. `swarms` validated the earlier chunks. */
export function findChunkError({ kind, words }: BackupChunk, swarms: RestoreChunkValidator): string | null {
  if (kind === 'swarms') return swarms.validateSwarms(words)
  const size = RECORD_WORDS[kind]
  if (words.length % size !== 0) return `a record of ${kind} is truncated`
  const type = kind === 'sessions' ? EXPORTED_SESSION : kind === 'runs' ? RUN : null
  if (type === null) return null
  for (let at = type.offsets.passkey; at < words.length; at += size)
    if (words[at] === 0) return `a record of ${kind} has no passkey`
  return null
}
