// Binary encoding of the log: keys, CRC-chained entries, the metadata record and the checkpoint that is kept
// outside the store. Integers are little-endian, except in keys, which are big-endian so that they sort.

import { crc32 } from 'node:zlib'
import type { Entry, HardState } from '@skep/raft'

const ENTRY_KEY_PREFIX_BYTE = 2
/** The byte offsets in an entry's header. */
const ENTRY_HEADER = { index: 0, term: 8, type: 16, dataBytes: 20, previousCrc: 24, crc: 28 }
export const ENTRY_HEADER_BYTES = 32

/** Returns the key of an entry. Fields in bytes: kind 1, zeros 4, index 8. */
export function entryKey(index: number): Uint8Array {
  const key = Buffer.allocUnsafe(13)
  key[0] = ENTRY_KEY_PREFIX_BYTE
  key.writeUInt32BE(0, 1)
  key.writeUInt32BE(Math.floor(index / 2 ** 32), 5)
  key.writeUInt32BE(index >>> 0, 9)
  return key
}

function recordKey(kind: number): Uint8Array {
  return Buffer.from([kind, 0, 0, 0, 0])
}

export const RECORD_KEYS = {
  meta: recordKey(1),
  snapshot: recordKey(3),
  identity: recordKey(4),
  /** The record of the other members' latest starts. */
  incarnations: recordKey(5),
}
/** The key range that contains all entries. */
export const ENTRY_KEY_RANGE = [
  entryKey(0),
  Buffer.concat([recordKey(ENTRY_KEY_PREFIX_BYTE), Buffer.alloc(9, 0xff)]),
] as const

function writeUint64(b: Buffer, at: number, n: number): void {
  b.writeUInt32LE(n >>> 0, at)
  b.writeUInt32LE(Math.floor(n / 2 ** 32), at + 4)
}

function readUint64(b: Buffer, at: number): number {
  return b.readUInt32LE(at) + b.readUInt32LE(at + 4) * 2 ** 32
}

/** Returns a view of the same memory. */
export function asBuffer(b: Uint8Array): Buffer {
  return Buffer.from(b.buffer, b.byteOffset, b.byteLength)
}

/**
 * Writes an entry's header and data at `at`. Returns its CRC over header and data, seeded with `previousCrc`.
 */
export function encodeEntryRecord(to: Buffer, at: number, entry: Entry, previousCrc: number): number {
  writeUint64(to, at + ENTRY_HEADER.index, entry.index)
  writeUint64(to, at + ENTRY_HEADER.term, entry.term)
  to.writeUInt32LE(entry.type, at + ENTRY_HEADER.type)
  to.writeUInt32LE(entry.data.byteLength, at + ENTRY_HEADER.dataBytes)
  to.writeUInt32LE(previousCrc, at + ENTRY_HEADER.previousCrc)
  to.set(entry.data, at + ENTRY_HEADER_BYTES)
  const header = crc32(to.subarray(at, at + ENTRY_HEADER.crc), previousCrc)
  const crc = crc32(
    to.subarray(at + ENTRY_HEADER_BYTES, at + ENTRY_HEADER_BYTES + entry.data.byteLength),
    header,
  )
  to.writeUInt32LE(crc, at + ENTRY_HEADER.crc)
  return crc
}

export type EntryRecord = { readonly entry: Entry; readonly previousEntryCrc: number; readonly crc: number }

/** Decodes and verifies an entry. Returns an error message if it is corrupt. */
export function decodeEntryRecord(bytes: Uint8Array, index: number): EntryRecord | string {
  if (bytes.byteLength < ENTRY_HEADER_BYTES) return `entry ${index} is truncated`
  const b = asBuffer(bytes)
  const length = b.readUInt32LE(ENTRY_HEADER.dataBytes)
  const previousEntryCrc = b.readUInt32LE(ENTRY_HEADER.previousCrc)
  const crc = b.readUInt32LE(ENTRY_HEADER.crc)
  if (b.length !== ENTRY_HEADER_BYTES + length) return `entry ${index} has the wrong length`
  if (crc32(b.subarray(ENTRY_HEADER_BYTES), crc32(b.subarray(0, ENTRY_HEADER.crc), previousEntryCrc)) !== crc)
    return `entry ${index} has an invalid checksum`
  const storedIndex = readUint64(b, ENTRY_HEADER.index)
  if (storedIndex !== index) return `the record of entry ${index} contains index ${storedIndex}`
  const data = b.subarray(ENTRY_HEADER_BYTES)
  const entry = {
    index,
    term: readUint64(b, ENTRY_HEADER.term),
    type: b.readUInt32LE(ENTRY_HEADER.type),
    data,
  }
  return { entry, previousEntryCrc, crc }
}

/** Summary of the log's state, rewritten atomically with every batch. */
export type LogMetadata = {
  /** Number of write batches so far, including the one that stored this record. */
  readonly writeBatchNumber: number
  /** Number of the last write batch that was known to be durable when this record was written. */
  readonly lastSyncedWriteBatch: number
  readonly hardState: HardState
  /** The entry before the first stored one, where the CRC chain and Raft's term checks start. */
  readonly positionBeforeFirstEntry: LogPosition
  readonly lastEntryPosition: LogPosition
  readonly replicaStartCount: number
  /** Index of the current snapshot, or 0 if there is none. */
  readonly snapshotIndex: number
  /** CRC of the identity record, or 0 if there is none. */
  readonly identityCrc: number
}
export type LogPosition = { readonly index: number; readonly term: number; readonly crc: number }

/** The byte offsets in the metadata record. */
const METADATA = {
  magic: 0,
  writeBatchNumber: 4,
  lastSyncedWriteBatch: 12,
  term: 20,
  vote: 28,
  commit: 36,
  indexBeforeFirst: 44,
  termBeforeFirst: 52,
  lastIndex: 60,
  lastTerm: 68,
  replicaStartCount: 76,
  snapshotIndex: 84,
  crcBeforeFirst: 92,
  lastCrc: 96,
  identityCrc: 100,
  crc: 108,
}
const METADATA_RECORD_BYTES = 112
const META_MAGIC = 0x314d4b53 // "SKM1"

export function encodeLogMetadata(m: LogMetadata): Uint8Array {
  const b = Buffer.alloc(METADATA_RECORD_BYTES)
  b.writeUInt32LE(META_MAGIC, METADATA.magic)
  writeUint64(b, METADATA.writeBatchNumber, m.writeBatchNumber)
  writeUint64(b, METADATA.lastSyncedWriteBatch, m.lastSyncedWriteBatch)
  writeUint64(b, METADATA.term, m.hardState.term)
  writeUint64(b, METADATA.vote, m.hardState.vote)
  writeUint64(b, METADATA.commit, m.hardState.commit)
  writeUint64(b, METADATA.indexBeforeFirst, m.positionBeforeFirstEntry.index)
  writeUint64(b, METADATA.termBeforeFirst, m.positionBeforeFirstEntry.term)
  writeUint64(b, METADATA.lastIndex, m.lastEntryPosition.index)
  writeUint64(b, METADATA.lastTerm, m.lastEntryPosition.term)
  writeUint64(b, METADATA.replicaStartCount, m.replicaStartCount)
  writeUint64(b, METADATA.snapshotIndex, m.snapshotIndex)
  b.writeUInt32LE(m.positionBeforeFirstEntry.crc, METADATA.crcBeforeFirst)
  b.writeUInt32LE(m.lastEntryPosition.crc, METADATA.lastCrc)
  b.writeUInt32LE(m.identityCrc, METADATA.identityCrc)
  b.writeUInt32LE(crc32(b.subarray(0, METADATA.crc)), METADATA.crc)
  return b
}

/** Decodes a meta record. Returns null if it is malformed or corrupt. */
export function decodeLogMetadata(bytes: Uint8Array): LogMetadata | null {
  const b = asBuffer(bytes)
  if (b.length !== METADATA_RECORD_BYTES || b.readUInt32LE(METADATA.magic) !== META_MAGIC) return null
  if (crc32(b.subarray(0, METADATA.crc)) !== b.readUInt32LE(METADATA.crc)) return null
  return {
    writeBatchNumber: readUint64(b, METADATA.writeBatchNumber),
    lastSyncedWriteBatch: readUint64(b, METADATA.lastSyncedWriteBatch),
    hardState: {
      term: readUint64(b, METADATA.term),
      vote: readUint64(b, METADATA.vote),
      commit: readUint64(b, METADATA.commit),
    },
    positionBeforeFirstEntry: {
      index: readUint64(b, METADATA.indexBeforeFirst),
      term: readUint64(b, METADATA.termBeforeFirst),
      crc: b.readUInt32LE(METADATA.crcBeforeFirst),
    },
    lastEntryPosition: {
      index: readUint64(b, METADATA.lastIndex),
      term: readUint64(b, METADATA.lastTerm),
      crc: b.readUInt32LE(METADATA.lastCrc),
    },
    replicaStartCount: readUint64(b, METADATA.replicaStartCount),
    snapshotIndex: readUint64(b, METADATA.snapshotIndex),
    identityCrc: b.readUInt32LE(METADATA.identityCrc),
  }
}

/**
 * A checkpoint of the log's state, kept outside the store to detect lost batches. It is written after a sync
 * returns, so it is never ahead of the disk.
 */
export type SyncCheckpoint = {
  /**
   * Sequence number of this checkpoint. Of the checkpoint file's two slots, the one with the higher number is
   * newer.
   */
  readonly checkpointSequenceNumber: number
  readonly writeBatchNumber: number
  readonly lastIndex: number
  readonly lastEntryCrc: number
  readonly term: number
  readonly vote: number
  readonly commitIndex: number
}

/** The byte offsets in a checkpoint. */
const CHECKPOINT = {
  magic: 0,
  writeBatchNumber: 8,
  lastIndex: 16,
  term: 24,
  vote: 32,
  commitIndex: 40,
  lastEntryCrc: 48,
  sequenceNumber: 52,
  crc: 60,
}
const CHECKPOINT_MAGIC = 0x4b4d // "MK"
const CHECKPOINT_BYTES = 64

export function encodeSyncCheckpoint(m: SyncCheckpoint): Uint8Array {
  const b = Buffer.alloc(CHECKPOINT_BYTES)
  b.writeUInt16LE(CHECKPOINT_MAGIC, CHECKPOINT.magic)
  writeUint64(b, CHECKPOINT.writeBatchNumber, m.writeBatchNumber)
  writeUint64(b, CHECKPOINT.lastIndex, m.lastIndex)
  writeUint64(b, CHECKPOINT.term, m.term)
  writeUint64(b, CHECKPOINT.vote, m.vote)
  writeUint64(b, CHECKPOINT.commitIndex, m.commitIndex)
  b.writeUInt32LE(m.lastEntryCrc, CHECKPOINT.lastEntryCrc)
  writeUint64(b, CHECKPOINT.sequenceNumber, m.checkpointSequenceNumber)
  b.writeUInt32LE(crc32(b.subarray(0, CHECKPOINT.crc)), CHECKPOINT.crc)
  return b
}

/** Decodes the newest valid checkpoint in the file's two slots. Returns null if neither is valid. */
export function decodeSyncCheckpoint(bytes: Uint8Array): SyncCheckpoint | null {
  let best: SyncCheckpoint | null = null
  for (let at = 0; at + CHECKPOINT_BYTES <= bytes.byteLength; at += CHECKPOINT_BYTES) {
    const b = asBuffer(bytes).subarray(at, at + CHECKPOINT_BYTES)
    if (b.readUInt16LE(CHECKPOINT.magic) !== CHECKPOINT_MAGIC) continue
    if (crc32(b.subarray(0, CHECKPOINT.crc)) !== b.readUInt32LE(CHECKPOINT.crc)) continue
    const checkpoint: SyncCheckpoint = {
      checkpointSequenceNumber: readUint64(b, CHECKPOINT.sequenceNumber),
      writeBatchNumber: readUint64(b, CHECKPOINT.writeBatchNumber),
      lastIndex: readUint64(b, CHECKPOINT.lastIndex),
      term: readUint64(b, CHECKPOINT.term),
      vote: readUint64(b, CHECKPOINT.vote),
      commitIndex: readUint64(b, CHECKPOINT.commitIndex),
      lastEntryCrc: b.readUInt32LE(CHECKPOINT.lastEntryCrc),
    }
    if (best === null || checkpoint.checkpointSequenceNumber > best.checkpointSequenceNumber)
      best = checkpoint
  }
  return best
}

/** Encodes a value as JSON text, preceded by the CRC-32 of the text. */
export function encodeJsonRecord(value: object): Uint8Array {
  const text = Buffer.from(JSON.stringify(value))
  const out = Buffer.alloc(4 + text.length)
  out.writeUInt32LE(crc32(text))
  out.set(text, 4)
  return out
}

/** Decodes the result of `encodeJsonRecord`. Returns null if it is empty or its checksum does not match. */
export function decodeJsonRecord(bytes: Uint8Array): unknown {
  const b = asBuffer(bytes)
  const text = b.subarray(4)
  return text.length > 0 && crc32(text) === b.readUInt32LE() ? JSON.parse(text.toString()) : null
}
