// Encodes Raft log entries, which tracker/swarm/machine/apply.ts reads. An entry consists of 32-bit
// little-endian words. Callers validate a change before they encode it.
//
//   all entries    word 0: kind | version << 8
//                  words 1-2: cluster time in milliseconds (low, high), 0 for none
//   BATCH          word 3: number of sections, then one section per member's batch
//     section      member ID (low, high), incarnation, batch number, total words, number of parts
//     part         producer | type << 16, first sequence, count, payload words, then the payload
//     payload      type 0: change records (tracker/swarm/table/change.ts)
//                  type 1: packed refreshes (refreshes.ts)
//                  type 2: publications (tracker/swarm/table/publications.ts), from cluster version 3
//   RESTORE_CHUNK  word 3: chunk number from 0; words 4-5: restore ID; then the chunk
//   REPLACE        word 3: number of chunks; words 4-5: restore ID
//                  word 6: 1 to replace only an empty table
//   ACCESS         word 3: list | operation << 8; word 4: revision; then five words per info_hash
//   NETWORKS       word 3: operation; word 4: revision; then five words per network
//   other kinds    word 3: length in bytes, then JSON (these are rare, and JSON is easy to extend)
//
// RESTORE_CHUNK and REPLACE require cluster version 3. Credential entries are built in
// tracker/swarm/credentials/credential-entry.ts.

import type { AccessList, AccessOperation } from '../table/access.ts'
import { compactRecord, loggedWords } from '../table/change.ts'
import type { Limits } from '../table/layout.ts'
import type { Settings } from '../table/settings.ts'
import { MAX_REFRESH_BYTES, PADDING_BYTE, packRefreshes } from './refreshes.ts'

export const BATCH = 1
export const SETTINGS = 2
export const ACCESS = 3
export const BOOTSTRAP = 4
export const CLUSTER_VERSION = 5
export const ID_KEY = 6
export const RESTORE_CHUNK = 7
export const REPLACE = 8
export const CREDENTIAL = 9
export const NETWORKS = 10
export const AUDIT_EVENT = 11
const ENTRY_FORMAT_VERSION = 1

export const ENTRY_WORDS = 4
export const SECTION_WORDS = 6
export const PART_WORDS = 4
export const PART_CHANGES = 0
export const PART_REFRESHES = 1
export const PART_PUBLICATIONS = 2

export const ACCESS_OPERATIONS: readonly AccessOperation[] = ['replace', 'add', 'remove', 'off']

/** Secret key of the hash tables: four random words. */
export type HashKey = readonly [number, number, number, number]

/**
 * The bootstrap record, which is a cluster's first entry. It holds everything that the state machine depends
 * on.
 */
export type BootstrapRecord = {
  /** 32 hex digits. */
  readonly clusterId: string
  /** Seed of the hash tables at cluster version 1. */
  readonly hashSeed: number
  /**
   * Key of the hash tables from cluster version 2 on. A version 1 cluster generates it when its version is
   * raised.
   */
  readonly hashKey?: HashKey
  /** Initial key for connection IDs: two random words. */
  readonly idKey: readonly [number, number]
  readonly limits: Limits
  readonly settings: Settings
  /** The cluster version at bootstrap. */
  readonly level: number
}

/** Builds one member's numbered batch from the changes, refreshes and publications of its front ends. */
export class BatchWriter {
  private readonly words: Int32Array<ArrayBuffer>
  private readonly packedBytes: Uint8Array
  private refreshSortKeys = new Uint32Array(1024)
  private writeOffset = SECTION_WORDS

  constructor(maxBytes: number) {
    this.words = new Int32Array(maxBytes >>> 2)
    this.packedBytes = new Uint8Array(this.words.buffer)
  }

  begin(member: number, incarnation: number, number: number): void {
    const w = this.words
    w[0] = member
    w[1] = Math.floor(member / 2 ** 32)
    w[2] = incarnation
    w[3] = number
    w[5] = 0
    this.writeOffset = SECTION_WORDS
  }

  get empty(): boolean {
    return this.writeOffset === SECTION_WORDS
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
    const part = this.writeOffset
    let at = part + PART_WORDS
    let n = 0
    for (; n < count; n++) {
      const from = ring.at((first + n) | 0)
      if (at + loggedWords(ring.words[from]!) > this.words.length) break
      at += compactRecord(ring.words, from, this.words, at)
    }
    if (n > 0) this.writePartHeader(part, producer, PART_CHANGES, first, n, at)
    return n
  }

  /** Adds `count` peer refreshes, one word each, to the batch. Returns how many fitted. */
  addRefreshes(producer: number, words: Int32Array, count: number): number {
    const part = this.writeOffset
    const from = (part + PART_WORDS) * 4
    const n = Math.min(count, Math.floor((this.packedBytes.length - from) / MAX_REFRESH_BYTES))
    if (n <= 0) return 0
    if (n > this.refreshSortKeys.length) this.refreshSortKeys = new Uint32Array(2 * n)
    const to = packRefreshes(words, n, this.refreshSortKeys, this.packedBytes, from)
    const end = (to + 3) >>> 2
    this.packedBytes.fill(PADDING_BYTE, to, end * 4)
    this.writePartHeader(part, producer, PART_REFRESHES, 0, n, end)
    return n
  }

  /** Adds publication records, numbered from `first`. Returns how many fitted. */
  addPublications(producer: number, records: readonly Int32Array[], first: number): number {
    const part = this.writeOffset
    let at = part + PART_WORDS
    let n = 0
    for (; n < records.length && at + records[n]!.length <= this.words.length; n++) {
      this.words.set(records[n]!, at)
      at += records[n]!.length
    }
    if (n > 0) this.writePartHeader(part, producer, PART_PUBLICATIONS, first, n, at)
    return n
  }

  private writePartHeader(
    part: number,
    producer: number,
    what: number,
    first: number,
    count: number,
    end: number,
  ): void {
    const w = this.words
    w[part] = producer | (what << 16)
    w[part + 1] = first
    w[part + 2] = count
    w[part + 3] = end - part - PART_WORDS
    w[5]!++
    this.writeOffset = end
  }

  /**
   * Returns this member's encoded batch, ready for `batchEntry`. The view is valid until the next `begin`.
   */
  bytes(): Uint8Array {
    this.words[4] = this.writeOffset
    return new Uint8Array(this.words.buffer, 0, this.writeOffset * 4)
  }
}

function allocateEntry(kind: number, timeMs: number, words: number): { bytes: Uint8Array; view: Int32Array } {
  const view = new Int32Array(words)
  view[0] = kind | (ENTRY_FORMAT_VERSION << 8)
  view[1] = timeMs
  view[2] = Math.floor(timeMs / 2 ** 32)
  return { bytes: new Uint8Array(view.buffer), view }
}

/**
 * Combines the encoded batches (`sections`) of several members into one log entry. `timeMs` is the leader's
 * cluster time.
 */
export function batchEntry(timeMs: number, sections: readonly Uint8Array[]): Uint8Array {
  let words = ENTRY_WORDS
  for (const s of sections) words += s.length >>> 2
  const { bytes, view } = allocateEntry(BATCH, timeMs, words)
  view[3] = sections.length
  let at = ENTRY_WORDS * 4
  for (const s of sections) {
    bytes.set(s, at)
    at += s.length
  }
  return bytes
}

export function jsonEntry(kind: number, timeMs: number, value: unknown): Uint8Array {
  const text = new TextEncoder().encode(JSON.stringify(value))
  const { bytes, view } = allocateEntry(kind, timeMs, ENTRY_WORDS + Math.ceil(text.length / 4))
  view[3] = text.length
  bytes.set(text, ENTRY_WORDS * 4)
  return bytes
}

const renameKey = (object: object, from: string, to: string): object =>
  Object.fromEntries(Object.entries(object).map(([key, value]) => [key === from ? to : key, value]))

/** The log stores the `passkeys` setting under the key `tickets`, which every release reads. */
const toStoredSettings = (settings: Partial<Settings>): object => renameKey(settings, 'passkeys', 'tickets')
const fromStoredSettings = (stored: object): Partial<Settings> => renameKey(stored, 'tickets', 'passkeys')

export const bootstrapEntry = (bootstrap: BootstrapRecord): Uint8Array =>
  jsonEntry(BOOTSTRAP, 0, { ...bootstrap, settings: toStoredSettings(bootstrap.settings) })

/** Returns the entry that updates the given settings and leaves the others unchanged. */
export const settingsEntry = (settings: Partial<Settings>): Uint8Array =>
  jsonEntry(SETTINGS, 0, toStoredSettings(settings))

/**
 * Returns the entry that raises the cluster version. Propose it only when every member supports that version.
 * `hashKey` is generated by the proposer and becomes the hash key when the cluster leaves version 1.
 */
export const clusterVersionEntry = (clusterVersion: number, hashKey: HashKey): Uint8Array =>
  jsonEntry(CLUSTER_VERSION, 0, { level: clusterVersion, hashKey })

/** A message for every member's event log. It does not affect the table, and older releases ignore it. */
export type AuditEvent = {
  /** Unix time in milliseconds, by the author's clock. */
  readonly atMs: number
  readonly detail: string
}

export const auditEventEntry = (note: AuditEvent): Uint8Array => jsonEntry(AUDIT_EVENT, 0, note)

/**
 * Returns the entry that rotates the connection ID key. The new key applies from the next two-minute window,
 * and the old one stays valid for IDs from earlier windows.
 */
export const idKeyEntry = (key: readonly [number, number]): Uint8Array => jsonEntry(ID_KEY, 0, { key })

/**
 * Returns the entry that changes an access list. `hashes` has 20 bytes per info_hash. Revision 0 means the
 * next revision, and the state machine ignores a revision that is not newer than the list's.
 */
export function accessEntry(
  list: AccessList,
  operation: AccessOperation,
  revision: number,
  hashes: Uint8Array,
): Uint8Array {
  if (hashes.length % 20 !== 0)
    throw new RangeError(`the info_hash list has ${hashes.length} bytes, which is not a multiple of 20`)
  const { bytes, view } = allocateEntry(ACCESS, 0, ENTRY_WORDS + 1 + hashes.length / 4)
  view[3] = list | (ACCESS_OPERATIONS.indexOf(operation) << 8)
  view[4] = revision
  bytes.set(hashes, (ENTRY_WORDS + 1) * 4)
  return bytes
}

/** Like `accessEntry`, for the denied networks. Each network has 20 bytes (wire/net/network.ts). */
export function networksEntry(
  operation: AccessOperation,
  revision: number,
  networks: Uint8Array,
): Uint8Array {
  if (networks.length % 20 !== 0)
    throw new RangeError(`the network list has ${networks.length} bytes, which is not a multiple of 20`)
  const { bytes, view } = allocateEntry(NETWORKS, 0, ENTRY_WORDS + 1 + networks.length / 4)
  view[3] = ACCESS_OPERATIONS.indexOf(operation)
  view[4] = revision
  bytes.set(networks, (ENTRY_WORDS + 1) * 4)
  return bytes
}

/** Returns the entry that stages one chunk of a restore. `restore` is the restore ID, two random words. */
export function restoreChunkEntry(
  restore: readonly [number, number],
  number: number,
  chunk: Int32Array,
): Uint8Array {
  const { bytes, view } = allocateEntry(RESTORE_CHUNK, 0, ENTRY_WORDS + 2 + chunk.length)
  view.set([number, ...restore], 3)
  view.set(chunk, ENTRY_WORDS + 2)
  return bytes
}

/** Returns the entry that replaces all swarms with the staged chunks of a restore. */
export function replaceEntry(
  restore: readonly [number, number],
  chunks: number,
  onlyEmpty: boolean,
): Uint8Array {
  const { bytes, view } = allocateEntry(REPLACE, 0, ENTRY_WORDS + 3)
  view.set([chunks, ...restore, onlyEmpty ? 1 : 0], 3)
  return bytes
}

const entryKind = (data: Uint8Array): number => (data.length >= 16 ? data[0]! : 0)

/** Parses the JSON payload of an entry. */
export function decodeJsonEntry(words: Int32Array): unknown {
  const text = new Uint8Array(words.buffer, words.byteOffset + ENTRY_WORDS * 4, words[3]!).slice()
  return JSON.parse(new TextDecoder().decode(text))
}

/** Parses the payload of a settings entry. */
export const decodeSettingsEntry = (words: Int32Array): Partial<Settings> =>
  fromStoredSettings(decodeJsonEntry(words) as object)

/** Parses the payload of a bootstrap entry. */
export function decodeBootstrapEntry(words: Int32Array): BootstrapRecord {
  const stored = decodeJsonEntry(words) as BootstrapRecord
  return { ...stored, settings: fromStoredSettings(stored.settings) as Settings }
}

/** Returns the bootstrap record in `data`, or null if it is another kind of entry. */
export function readBootstrapRecord(data: Uint8Array): BootstrapRecord | null {
  if (entryKind(data) !== BOOTSTRAP) return null
  const copy = data.slice()
  return decodeBootstrapEntry(new Int32Array(copy.buffer, 0, copy.length >>> 2))
}
