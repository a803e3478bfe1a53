// Encodes Raft log entries, which tracker/swarm/machine/apply.ts reads. An entry consists of 32-bit
// little-endian words: a header (records/entry.ts) and a payload. Callers validate a change before they
// encode it.
//
// Credential entries are built in tracker/swarm/credentials/credential-entry.ts.

import {
  BATCH_ENTRY,
  BATCH_PART,
  COMPLETIONS_ENTRY,
  DELETE_SWARM_ENTRY,
  ENTRY,
  HYBRID_PAIRS_ENTRY,
  IMPORTED_COMPLETIONS,
  JSON_ENTRY,
  LIST_ENTRY,
  MEMBER_BATCH,
  REPLACE_SWARMS_ENTRY,
  RESTORE_CHUNK_ENTRY,
} from '../records/entry.ts'
import {
  type EditableViewOf,
  type Fields,
  type RecordType,
  toBytes,
  type Values,
  wordsAfter,
} from '../records/record.ts'
import type { AccessList } from '../table/access.ts'
import type { BootstrapRecord } from '../table/bootstrap-record.ts'
import { copyRecordToLogFormat, loggedRecordWordCount } from '../table/change.ts'
import type { AccessOperation } from '../table/list-operations.ts'
import type { Settings } from '../table/settings.ts'
import { MAX_BYTES_PER_PACKED_REFRESH, PADDING_BYTE, packRefreshes } from './refreshes.ts'

export const BATCH_ENTRY_KIND = 1
export const SETTINGS_ENTRY_KIND = 2
export const ACCESS_LIST_ENTRY_KIND = 3
export const BOOTSTRAP_ENTRY_KIND = 4
export const CLUSTER_VERSION_ENTRY_KIND = 5
export const CONNECTION_ID_KEY_ENTRY_KIND = 6
export const RESTORE_CHUNK_ENTRY_KIND = 7
export const REPLACE_SWARMS_ENTRY_KIND = 8
export const CREDENTIAL_ENTRY_KIND = 9
export const DENIED_NETWORKS_ENTRY_KIND = 10
export const AUDIT_EVENT_ENTRY_KIND = 11
export const HYBRID_PAIRS_ENTRY_KIND = 14
export const SHARD_ENTRY_KIND = 15
export const GROWTH_ENTRY_KIND = 16
export const DELETE_SWARM_ENTRY_KIND = 17
export const COMPLETIONS_ENTRY_KIND = 18
const ENTRY_FORMAT_VERSION = 1

/** A part of a batch has change records (table/change.ts), packed refreshes or publication records. */
export const PART_TYPE_PEER_CHANGES = 0
export const PART_TYPE_PEER_REFRESHES = 1
export const PART_TYPE_PUBLICATIONS = 2
/** Change records that only renew the timestamp and the amounts of a stored peer (peers/amounts.ts). */
export const PART_TYPE_PEER_AMOUNTS = 3
/** Packed refreshes whose new amounts were dropped. */
export const PART_TYPE_REFRESHES_WITHOUT_AMOUNTS = 4

/** In a front end's ring, the type of its part precedes each refresh. */
export const WORDS_PER_QUEUED_REFRESH = 2

type RefreshRing = {
  readonly words: Int32Array
  readonly indexMask: number
  readonly head: number
  readableCount(): number
  markWordsRead(count: number): void
}

/**
 * Encodes one cluster member's batch of peer changes, timestamp refreshes and published metadata for the Raft
 * log.
 */
export class BatchWriter {
  private readonly batchWords: Int32Array<ArrayBuffer>
  private readonly batchBytes: Uint8Array
  private refreshSortKeys = new Uint32Array(1024)
  private takenRefreshes = new Int32Array(0)
  private readonly header: EditableViewOf<typeof MEMBER_BATCH>

  constructor(maxBytes: number) {
    this.batchWords = new Int32Array(maxBytes >>> 2)
    this.batchBytes = new Uint8Array(this.batchWords.buffer)
    this.header = MEMBER_BATCH.over(this.batchWords)
    this.beginBatch(0, 0, 0)
  }

  beginBatch(member: number, incarnation: number, number: number): void {
    const { header } = this
    header.member = member
    header.incarnation = incarnation
    header.number = number
    header.totalWords = MEMBER_BATCH.wordCount
    header.partCount = 0
  }

  get isEmpty(): boolean {
    return this.header.partCount === 0
  }

  /** The word offset of the next part's payload. */
  private get nextPayloadOffset(): number {
    return this.header.totalWords + BATCH_PART.wordCount
  }

  /**
   * Adds up to `count` change records from a front end's ring buffer to the batch, starting at sequence
   * number `first`. Returns how many fitted.
   */
  addChanges(
    producer: number,
    ring: { readonly words: Int32Array; at(sequence: number): number },
    first: number,
    count: number,
  ): number {
    let at = this.nextPayloadOffset
    let n = 0
    for (; n < count; n++) {
      const from = ring.at((first + n) | 0)
      if (at + loggedRecordWordCount(ring.words[from]!) > this.batchWords.length) break
      at += copyRecordToLogFormat(ring.words, from, this.batchWords, at)
    }
    if (n > 0) this.endPart(producer, PART_TYPE_PEER_CHANGES, first, n, at)
    return n
  }

  /**
   * Moves about `maxWords` from a front end's ring of refreshes (announce/refresh-queue.ts) to the batch.
   * Refreshes that do not fit are lost.
   */
  takeRefreshes(producer: number, ring: RefreshRing, maxWords = ring.words.length): void {
    const { words, indexMask, head } = ring
    const wordCount = Math.min(ring.readableCount(), maxWords)
    if (wordCount === 0) return
    if (wordCount > this.takenRefreshes.length) this.takenRefreshes = new Int32Array(2 * wordCount)
    const { batchWords, takenRefreshes: taken } = this
    let [read, at, amountCount] = [0, this.nextPayloadOffset, 0]
    // Plain refreshes fill `taken` from its start, and those without amounts from its end.
    let [start, end] = [0, taken.length]
    while (read < wordCount) {
      const type = words[(head + read++) & indexMask]
      const first = words[(head + read) & indexMask]!
      const length = type === PART_TYPE_PEER_AMOUNTS ? loggedRecordWordCount(first) : 1
      if (type !== PART_TYPE_PEER_AMOUNTS) taken[type === PART_TYPE_PEER_REFRESHES ? start++ : --end] = first
      else if (at + length <= batchWords.length) {
        for (let i = 0; i < length; i++) batchWords[at++] = words[(head + read + i) & indexMask]!
        amountCount++
      }
      read += length
    }
    ring.markWordsRead(read)
    if (amountCount > 0) this.endPart(producer, PART_TYPE_PEER_AMOUNTS, 0, amountCount, at)
    this.addRefreshes(producer, taken, start)
    this.addRefreshes(producer, taken.subarray(end), taken.length - end, PART_TYPE_REFRESHES_WITHOUT_AMOUNTS)
  }

  /** Adds `count` peer refreshes, one word each, to the batch. Returns how many fitted. */
  addRefreshes(producer: number, words: Int32Array, count: number, type = PART_TYPE_PEER_REFRESHES): number {
    const from = this.nextPayloadOffset * 4
    const n = Math.min(count, Math.floor((this.batchBytes.length - from) / MAX_BYTES_PER_PACKED_REFRESH))
    if (n <= 0) return 0
    if (n > this.refreshSortKeys.length) this.refreshSortKeys = new Uint32Array(2 * n)
    const to = packRefreshes(words, n, this.refreshSortKeys, this.batchBytes, from)
    const end = (to + 3) >>> 2
    this.batchBytes.fill(PADDING_BYTE, to, end * 4)
    this.endPart(producer, type, 0, n, end)
    return n
  }

  /** Adds publication records, numbered from `first`. Returns how many fitted. */
  addPublications(producer: number, records: readonly Int32Array[], first: number): number {
    let at = this.nextPayloadOffset
    let n = 0
    for (; n < records.length && at + records[n]!.length <= this.batchWords.length; n++) {
      this.batchWords.set(records[n]!, at)
      at += records[n]!.length
    }
    if (n > 0) this.endPart(producer, PART_TYPE_PUBLICATIONS, first, n, at)
    return n
  }

  private endPart(producer: number, type: number, first: number, count: number, end: number): void {
    const { header } = this
    const part = BATCH_PART.over(this.batchWords, header.totalWords)
    part.producer = producer
    part.type = type
    part.first = first
    part.count = count
    part.payloadWords = end - this.nextPayloadOffset
    header.partCount++
    header.totalWords = end
  }

  /**
   * Returns this member's encoded batch, ready for `batchEntry`. The view is valid until the next
   * `beginBatch`.
   */
  bytes(): Uint8Array {
    return new Uint8Array(this.batchWords.buffer, 0, this.header.totalWords * 4)
  }
}

/** Returns an entry with these fields in its header. The payloads follow, and are padded to a word. */
function encodeEntry<F extends Fields>(
  kind: number,
  header: RecordType<F>,
  fields: Partial<Values<F>>,
  ...payloads: Uint8Array[]
): Uint8Array {
  let at = 4 * header.wordCount
  const words = new Int32Array(Math.ceil(payloads.reduce((end, { length }) => end + length, at) / 4))
  Object.assign(header.over(words), { kind, formatVersion: ENTRY_FORMAT_VERSION }, fields)
  const bytes = toBytes(words)
  for (const payload of payloads) {
    bytes.set(payload, at)
    at += payload.length
  }
  return bytes
}

/**
 * Combines the encoded batches (`sections`) of several members into one log entry. `timeMs` is the leader's
 * cluster time. `unixSeconds` is the time for lines of the feed, or 0 for none.
 */
export function batchEntry(timeMs: number, sections: readonly Uint8Array[], unixSeconds = 0): Uint8Array {
  const hasUnixTime = unixSeconds !== 0
  const payloads = hasUnixTime ? [...sections, toBytes(Int32Array.of(unixSeconds))] : sections
  return encodeEntry(
    BATCH_ENTRY_KIND,
    BATCH_ENTRY,
    { timeMs, hasUnixTime, batchCount: sections.length },
    ...payloads,
  )
}

export function jsonEntry(kind: number, value: unknown): Uint8Array {
  const text = new TextEncoder().encode(JSON.stringify(value))
  return encodeEntry(kind, JSON_ENTRY, { jsonBytes: text.length }, text)
}

export function bootstrapEntry(bootstrap: BootstrapRecord): Uint8Array {
  return jsonEntry(BOOTSTRAP_ENTRY_KIND, bootstrap)
}

/** Returns the entry that updates the given settings and leaves the others unchanged. */
export function settingsEntry(settings: Partial<Settings>): Uint8Array {
  return jsonEntry(SETTINGS_ENTRY_KIND, settings)
}

/**
 * Returns the entry that raises the cluster version. Propose it only when every member supports that version.
 */
export function clusterVersionEntry(clusterVersion: number): Uint8Array {
  return jsonEntry(CLUSTER_VERSION_ENTRY_KIND, { clusterVersion })
}

export type Growth = {
  readonly memoryMiB: number
  /** Unix time in milliseconds, by the proposer's clock, for the event log. */
  readonly atMs: number
}

/** Returns the entry that grows the table. Propose it only when every member has reserved the memory. */
export function growthEntry(growth: Growth): Uint8Array {
  return jsonEntry(GROWTH_ENTRY_KIND, growth)
}

/** A message for every member's event log. It does not affect the table. */
export type AuditEvent = {
  /** Unix time in milliseconds, by the author's clock. */
  readonly atMs: number
  readonly detail: string
}

export function auditEventEntry(note: AuditEvent): Uint8Array {
  return jsonEntry(AUDIT_EVENT_ENTRY_KIND, note)
}

/**
 * Returns the entry that rotates the connection ID key. The new key applies from the next two-minute window,
 * and the old one stays valid for IDs from earlier windows.
 */
export function connectionIdKeyEntry(key: readonly [number, number]): Uint8Array {
  return jsonEntry(CONNECTION_ID_KEY_ENTRY_KIND, { key })
}

/**
 * Returns the entry that changes an access list. `hashes` has 20 bytes per info_hash. Revision 0 means the
 * next revision, and the state machine ignores a revision that is not newer than the list's.
 */
export function accessListChangeEntry(
  list: AccessList,
  operation: AccessOperation,
  revision: number,
  hashes: Uint8Array,
  endsReplacement = operation === 'replace',
): Uint8Array {
  if (hashes.length % 20 !== 0)
    throw new RangeError(`the info_hash list has ${hashes.length} bytes, which is not a multiple of 20`)
  return encodeEntry(
    ACCESS_LIST_ENTRY_KIND,
    LIST_ENTRY,
    { list, operation, endsReplacement, revision },
    hashes,
  )
}

/**
 * Like `accessListChangeEntry`, for the denied networks. Each network has 20 bytes (lib/wire/net/network.ts).
 */
export function deniedNetworksChangeEntry(
  operation: AccessOperation,
  revision: number,
  networks: Uint8Array,
): Uint8Array {
  if (networks.length % 20 !== 0)
    throw new RangeError(`the network list has ${networks.length} bytes, which is not a multiple of 20`)
  return encodeEntry(DENIED_NETWORKS_ENTRY_KIND, LIST_ENTRY, { operation, revision }, networks)
}

/** Returns the entry that deletes the swarm of an info_hash, if this shard serves it. */
export function deleteSwarmEntry(infoHash: Int32Array): Uint8Array {
  return encodeEntry(DELETE_SWARM_ENTRY_KIND, DELETE_SWARM_ENTRY, { infoHash })
}

/** Returns the entry that raises completed counts. Propose it only from KEPT_COMPLETIONS_VERSION on. */
export function completionsEntry(counts: readonly { infoHash: Int32Array; completed: number }[]): Uint8Array {
  const words = new Int32Array(counts.length * IMPORTED_COMPLETIONS.wordCount)
  const record = IMPORTED_COMPLETIONS.over(words)
  for (const { infoHash, completed } of counts) {
    record.infoHash = infoHash
    record.completed = completed
    record.moveTo(record.offset + record.wordCount)
  }
  return encodeEntry(COMPLETIONS_ENTRY_KIND, COMPLETIONS_ENTRY, { count: counts.length }, toBytes(words))
}

/**
 * Returns the entry that registers or removes hybrid torrents. `pairs` has 40 bytes per torrent: the v1
 * info_hash and the first 20 bytes of the v2 info_hash.
 */
export function hybridPairsEntry(isRemoval: boolean, pairs: Uint8Array): Uint8Array {
  if (pairs.length % 40 !== 0)
    throw new RangeError(
      `the list of hybrid torrents has ${pairs.length} bytes, which is not a multiple of 40`,
    )
  return encodeEntry(HYBRID_PAIRS_ENTRY_KIND, HYBRID_PAIRS_ENTRY, { isRemoval }, pairs)
}

/**
 * Returns the log entry that carries one chunk of a backup that is being restored. `restore` is the ID of the
 * restore, two random words.
 */
export function restoreChunkEntry(
  restore: readonly [number, number],
  number: number,
  chunk: Int32Array,
): Uint8Array {
  const restoreId = Int32Array.from(restore)
  return encodeEntry(RESTORE_CHUNK_ENTRY_KIND, RESTORE_CHUNK_ENTRY, { number, restoreId }, toBytes(chunk))
}

/** Returns the log entry that replaces all swarms with the backup whose chunks were committed before it. */
export function replaceSwarmsEntry(
  restore: readonly [number, number],
  chunkCount: number,
  onlyEmpty: boolean,
): Uint8Array {
  const restoreId = Int32Array.from(restore)
  return encodeEntry(REPLACE_SWARMS_ENTRY_KIND, REPLACE_SWARMS_ENTRY, { chunkCount, restoreId, onlyEmpty })
}

/** Applies the next step of a restore that has begun. It matches no staged chunks, so it begins none. */
export function restoreStepEntry(): Uint8Array {
  return replaceSwarmsEntry([0, 0], -1, false)
}

/** Returns 0 for the empty entry of a new leader. */
export function entryKind(data: Uint8Array): number {
  return data.length >= 4 * JSON_ENTRY.wordCount ? data[4 * ENTRY.offsets.kind]! : 0
}

const CONFIG_ENTRY_KINDS = new Set([
  SETTINGS_ENTRY_KIND,
  ACCESS_LIST_ENTRY_KIND,
  CONNECTION_ID_KEY_ENTRY_KIND,
  CREDENTIAL_ENTRY_KIND,
  DENIED_NETWORKS_ENTRY_KIND,
  HYBRID_PAIRS_ENTRY_KIND,
])

/** True if an entry changes the configuration, which all shards take from shard 0. */
export function isConfigEntry(data: Uint8Array): boolean {
  return CONFIG_ENTRY_KINDS.has(entryKind(data))
}

/** Parses the JSON payload of an entry. */
export function decodeJsonEntry(words: Int32Array): unknown {
  return JSON.parse(new TextDecoder().decode(jsonBytesOf(words).slice()))
}

/**
 * Returns a view of the JSON text of an entry. It is shorter than the header says if the entry is cut off.
 */
export function jsonBytesOf(words: Int32Array): Uint8Array {
  const header = JSON_ENTRY.over(words)
  return toBytes(wordsAfter(header)).subarray(0, header.jsonBytes)
}
