// The log entries that change a shard's state. Such an entry is a JSON entry
// (tracker/swarm/entries/entry.ts) that is followed by a payload of 32-bit words.

import { count, flag, integer, type Message, text, word } from '@skep/wire/json.ts'
import { keysOf } from '@skep/wire/objects.ts'
import * as v from 'valibot'
import { decodeJsonEntry, jsonEntry, SHARD_ENTRY_KIND } from '../../swarm/entries/entry.ts'
import { CONFIGURATION } from '../records/control.ts'
import { JSON_ENTRY } from '../records/entry.ts'
import { toBytes } from '../records/record.ts'
import { migrationSchema } from './ring/schemas.ts'
import type { Migration, Topology } from './ring/topology.ts'

export const NO_PAYLOAD = new Int32Array(0)

/** What a shard has learned from another, or what the coordinator has decided. Stale parts are ignored. */
export type MergeCommand = {
  readonly action: 'merge'
  readonly topology?: Topology
  /** A migration to this shard whose slots the source has released by now, or never will. */
  readonly finishedImport?: Pick<Migration, 'fromSerial' | 'attempt'>
  /** An attempt of this shard that another shard is importing. A recovery may have discarded it here. */
  readonly lastAttempt?: number
  /** Another shard's clock for connection IDs. */
  readonly sharedTimeMs?: number
  /** The shard whose routing table this is, if a recovered shard is waiting for it. */
  readonly heardShard?: number
}

/** The name of each kind of chunk (slot-data.ts) in the log, which other releases must be able to read. */
const LOGGED_CHUNK_KINDS = {
  swarms: 'swarms',
  sessions: 'accounts',
  runs: 'sessions',
  'lost runs': 'lost sessions',
} as const
export type ChunkKind = keyof typeof LOGGED_CHUNK_KINDS
type WithChunkKind<Logged> = Omit<Logged, 'kind'> & { readonly kind: ChunkKind }

const importSchema = v.object({
  action: v.literal('import'),
  migration: migrationSchema,
  /** The number of the chunk, from 0. */
  index: count,
  /** What the payload holds. */
  kind: v.picklist(Object.values(LOGGED_CHUNK_KINDS)),
  /**
   * The source's configuration version. The target needs it to know the passkeys of the imported sessions.
   */
  configVersion: word,
})
export type ImportCommand = WithChunkKind<Message<typeof importSchema>>

/** Its payload is a chunk of the move of hybrid torrents with this ID. */
const hybridImportSchema = v.object({
  action: v.literal('import hybrids'),
  id: word,
  kind: importSchema.entries.kind,
})

/** How much of shard 0's configuration a shard has (config.ts). */
export const configProgressSchema = v.object({ epoch: word, version: word })
export type ConfigProgress = Message<typeof configProgressSchema>

const configPartSchema = v.variant('action', [
  v.object({ action: v.literal('credentials') }),
  v.object({ action: v.literal('access') }),
  v.object({ action: v.literal('hybrids'), page: count }),
  v.object({ action: v.literal('networks'), active: flag, revision: word }),
  v.object({
    action: v.literal('config'),
    controlWords: v.pipe(v.array(word), v.length(CONFIGURATION.wordCount)),
    clientLists: v.strictTuple([text, text, text]),
  }),
])
export type ConfigPart = Message<typeof configPartSchema>

const configSchema = v.intersect([
  configPartSchema,
  v.object({
    after: word,
    tag: word,
    /** The bit mask of the access lists that have been active since the copy began. */
    activeLists: word,
  }),
])
/** A part of a copy of shard 0's configuration. `after` is the tag of the previous part. */
export type ConfigCommand = Message<typeof configSchema>

/** Tells shard 0 that it may have lost changes of the configuration. The other shards ignore it. */
export type NewEpochCommand = {
  readonly action: 'new epoch'
  /** A random word. */
  readonly epoch: number
  /** If set, the command takes effect only if this progress of another shard proves the loss. */
  readonly ahead?: ConfigProgress
  /** The Unix time of `skep ctl recover`, if that is the cause. */
  readonly recoveredAtSeconds?: number
}

/** The position that a hand-over has reached, which is -1 once it is done. */
export const handOverPosition = integer(-1, Number.MAX_SAFE_INTEGER)
const handOverSchema = v.object({
  action: v.literal('hand over'),
  serial: count,
  from: count,
  to: handOverPosition,
  /** True if the retiring shard was ever recovered. A reader of its feed may not have learned that yet. */
  hadLoss: flag,
})
/** A part of a retiring shard's accounting, between two positions (hand-over.ts). */
export type HandOverCommand = Message<typeof handOverSchema>

/** The commands that one shard commits to the log of another. */
export const foreignCommandSchema = v.union([configSchema, importSchema, hybridImportSchema, handOverSchema])

export type ShardCommand =
  /** Its payload is pairs of a slot and the slot's word (tracker/swarm/slots/ring/routes.ts). */
  | MergeCommand
  | { readonly action: 'freeze'; readonly migration: Migration }
  /** Gives the frozen slots to the target. This is the point from which a migration cannot be undone. */
  | { readonly action: 'release'; readonly attempt: number }
  | { readonly action: 'abort'; readonly attempt: number }
  /** Deletes the next part of the data of slots that the shard does not own. */
  | { readonly action: 'purge' }
  | ImportCommand
  | WithChunkKind<Message<typeof hybridImportSchema>>
  | ConfigCommand
  | NewEpochCommand
  | HandOverCommand

export function shardEntry(command: ShardCommand, payload: Int32Array = NO_PAYLOAD): Uint8Array {
  const logged = 'kind' in command ? { ...command, kind: LOGGED_CHUNK_KINDS[command.kind] } : command
  return Buffer.concat([jsonEntry(SHARD_ENTRY_KIND, logged), toBytes(payload)])
}

/** Returns the entry that `skep ctl recover` appends. `epoch` is a random word, and `nowMs` the Unix time. */
export function recoveryEntry(epoch: number, nowMs: number): Uint8Array {
  return shardEntry({ action: 'new epoch', epoch, recoveredAtSeconds: Math.floor(nowMs / 1000) })
}

/** Returns an entry's command and a view of its payload. */
export function decodeShardEntry(words: Int32Array): [ShardCommand, Int32Array] {
  const logged = decodeJsonEntry(words) as { kind?: string }
  const kind = keysOf(LOGGED_CHUNK_KINDS).find((each) => LOGGED_CHUNK_KINDS[each] === logged.kind)
  return [
    (kind === undefined ? logged : { ...logged, kind }) as ShardCommand,
    words.subarray(JSON_ENTRY.wordCount + Math.ceil(JSON_ENTRY.over(words).jsonBytes / 4)),
  ]
}
