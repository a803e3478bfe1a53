// Verifies the whole log when it is opened, without writing. Cross-checks the metadata record, the checkpoint
// of the last synced write (the file `checkpoint`), the entries' CRC chain and the snapshot, and throws
// LogDamaged on any inconsistency. Also encodes the snapshot record.

import { crc32 } from 'node:zlib'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import type { KeyValueStore, LogDisk } from './disk.ts'
import type { SnapshotRecord } from './log.ts'
import { LogDamaged } from './log.ts'
import {
  decodeEntryRecord,
  decodeJsonRecord,
  decodeLogMetadata,
  decodeSyncCheckpoint,
  ENTRY_KEY_RANGE,
  type LogMetadata,
  type LogPosition,
  RECORD_KEYS,
  type SyncCheckpoint,
} from './record.ts'
import { snapshotFileName } from './snapshot.ts'

export type CheckedLog = {
  readonly meta: LogMetadata
  readonly syncCheckpoint: SyncCheckpoint | null
  readonly snapshot: SnapshotRecord | null
  readonly encodedIdentity: Uint8Array | null
  readonly encodedMemberStarts: Uint8Array | null
  /** Stored size in bytes of each log entry, oldest first. */
  readonly entrySizesBytes: number[]
}

const EMPTY_LOG_POSITION: LogPosition = { index: 0, term: 0, crc: 0 }
const EMPTY_META: LogMetadata = {
  writeBatchNumber: 0,
  lastSyncedWriteBatch: 0,
  hardState: { term: 0, vote: 0, commit: 0 },
  positionBeforeFirstEntry: EMPTY_LOG_POSITION,
  lastEntryPosition: EMPTY_LOG_POSITION,
  replicaStartCount: 0,
  snapshotIndex: 0,
  identityCrc: 0,
}

/**
 * Verifies the log and returns its state. `isNew` means that the directory was just created and must hold no
 * records.
 */
export async function verifyAndLoadLog(
  disk: LogDisk,
  store: KeyValueStore,
  isNew: boolean,
): Promise<CheckedLog> {
  const damaged = (what: string, location = ''): LogDamaged =>
    new LogDamaged(location === '' ? disk.location : `${disk.location}, ${location}`, what)
  const markBytes = disk.readCheckpointFile()
  const syncCheckpoint = markBytes === null ? null : decodeSyncCheckpoint(markBytes)
  if (markBytes !== null && syncCheckpoint === null && markBytes.some((b) => b !== 0))
    throw damaged('both slots of the sync checkpoint file are unreadable', 'checkpoint file')
  const metaBytes = readStoredValue(store, RECORD_KEYS.meta, damaged)
  if (metaBytes === undefined) {
    const left = await checkEntries(store, EMPTY_META, damaged, true)
    if (syncCheckpoint !== null || left.length > 0)
      throw damaged('the metadata record is missing from the key-value store')
    return {
      meta: EMPTY_META,
      syncCheckpoint: null,
      snapshot: null,
      encodedIdentity: null,
      encodedMemberStarts: null,
      entrySizesBytes: [],
    }
  }
  const meta = decodeLogMetadata(metaBytes)
  if (meta === null) throw damaged('the metadata record is corrupt', 'metadata record')
  if (isNew) throw damaged('the directory contains records but no FORMAT file')
  if (syncCheckpoint === null && !isInitialMeta(meta))
    throw damaged('the sync checkpoint file is missing', 'checkpoint file')
  if (syncCheckpoint !== null) checkAgainstSyncCheckpoint(meta, syncCheckpoint, damaged)
  if (meta.lastEntryPosition.index < meta.hardState.commit)
    throw damaged(
      `the log ends at entry ${meta.lastEntryPosition.index}, but the commit index is ${meta.hardState.commit}`,
      'metadata record',
    )
  const entrySizesBytes = await checkEntries(store, meta, damaged, false)
  const snapshot = await checkSnapshot(disk, store, meta, damaged)
  if (meta.positionBeforeFirstEntry.index > (snapshot?.index ?? 0))
    throw damaged(
      `entries up to ${meta.positionBeforeFirstEntry.index} were compacted, but no snapshot covers them`,
    )
  const sealed = readStoredValue(store, RECORD_KEYS.identity, damaged)
  if ((sealed === undefined ? 0 : crc32(sealed)) !== meta.identityCrc)
    throw damaged('the identity record of this replica is missing or corrupt', 'identity record')
  const encodedIdentity = sealed === undefined ? null : Uint8Array.from(sealed)
  const storedIncarnations = readStoredValue(store, RECORD_KEYS.incarnations, damaged)
  const encodedMemberStarts = storedIncarnations === undefined ? null : Uint8Array.from(storedIncarnations)
  return { meta, syncCheckpoint, snapshot, encodedIdentity, encodedMemberStarts, entrySizesBytes }
}

/**
 * Returns true if the log's metadata is still in its initial state. Only then may the checkpoint file be
 * missing, because it is created right after the first write.
 */
function isInitialMeta({
  hardState,
  lastEntryPosition,
  replicaStartCount,
  snapshotIndex,
  identityCrc,
}: LogMetadata): boolean {
  return [hardState.term, lastEntryPosition.index, replicaStartCount, snapshotIndex, identityCrc].every(
    (word) => word === 0,
  )
}

type DamageErrorFactory = (what: string, location?: string) => LogDamaged

/** Reads a key. Any error from the store is treated as corruption. */
function readStoredValue(
  store: KeyValueStore,
  key: Uint8Array,
  damaged: DamageErrorFactory,
): Uint8Array | undefined {
  try {
    return store.get(key)
  } catch (error) {
    throw damaged(`cannot read the key-value store: ${errorMessageOf(error)}`)
  }
}

function checkAgainstSyncCheckpoint(
  meta: LogMetadata,
  checkpoint: SyncCheckpoint,
  damaged: DamageErrorFactory,
): void {
  if (meta.writeBatchNumber < checkpoint.writeBatchNumber)
    throw damaged(
      `the store ends at write batch ${meta.writeBatchNumber}, but batch ${checkpoint.writeBatchNumber} had already been synced`,
      'newest batches',
    )
  const same =
    meta.lastEntryPosition.index === checkpoint.lastIndex &&
    meta.lastEntryPosition.crc === checkpoint.lastEntryCrc
  const { term, vote, commit } = meta.hardState
  if (
    meta.writeBatchNumber === checkpoint.writeBatchNumber &&
    !(same && term === checkpoint.term && vote === checkpoint.vote)
  )
    throw damaged(
      `write batch ${meta.writeBatchNumber} differs from the batch that was synced`,
      'newest batch',
    )
  if (term < checkpoint.term || commit < checkpoint.commitIndex)
    throw damaged(
      `the hard state (term ${term}, commit index ${commit}) is older than the synced one (term ${checkpoint.term}, commit index ${checkpoint.commitIndex})`,
      'hard state',
    )
}

/**
 * Verifies all entries and returns their sizes. With `stopAtFirst`, returns as soon as one entry is found.
 */
async function checkEntries(
  store: KeyValueStore,
  meta: LogMetadata,
  damaged: DamageErrorFactory,
  stopAtFirst: boolean,
): Promise<number[]> {
  const [from, to] = ENTRY_KEY_RANGE
  const sizes: number[] = []
  let at = meta.positionBeforeFirstEntry
  const pairs = store.range(from, to)[Symbol.asyncIterator]()
  for (;;) {
    const step = await pairs.next().catch((error: unknown) => {
      throw damaged(`cannot read the key-value store: ${errorMessageOf(error)}`)
    })
    if (step.done === true) break
    const { key, value } = step.value
    const view = new DataView(key.buffer, key.byteOffset, key.byteLength)
    const index = view.getUint32(5) * 2 ** 32 + view.getUint32(9)
    if (stopAtFirst) return [value.byteLength]
    // This entry is left over from a compaction whose batch was not synced. The snapshot already covers it.
    if (index <= meta.positionBeforeFirstEntry.index) continue
    if (index !== at.index + 1)
      throw damaged(
        `entry ${at.index + 1} is missing; the next stored entry is ${index}`,
        `entry ${at.index + 1}`,
      )
    if (index > meta.lastEntryPosition.index)
      throw damaged(
        `entry ${index} is beyond the last index ${meta.lastEntryPosition.index}`,
        `entry ${index}`,
      )
    const read = decodeEntryRecord(value, index)
    if (typeof read === 'string') throw damaged(read, `entry ${index}`)
    if (read.previousEntryCrc !== at.crc)
      throw damaged(`entry ${index} does not match the checksum of the previous entry`, `entry ${index}`)
    sizes.push(value.byteLength)
    at = { index, term: read.entry.term, crc: read.crc }
  }
  if (at.index !== meta.lastEntryPosition.index)
    throw damaged(
      `the entries end at index ${at.index}, but the last index is ${meta.lastEntryPosition.index}`,
      `entry ${at.index + 1}`,
    )
  if (
    at.index > meta.positionBeforeFirstEntry.index &&
    (at.crc !== meta.lastEntryPosition.crc || at.term !== meta.lastEntryPosition.term)
  )
    throw damaged('the last entry differs from the entry that was written', `entry ${at.index}`)
  return sizes
}

async function checkSnapshot(
  disk: LogDisk,
  store: KeyValueStore,
  meta: LogMetadata,
  damaged: DamageErrorFactory,
): Promise<SnapshotRecord | null> {
  const sealed = readStoredValue(store, RECORD_KEYS.snapshot, damaged)
  if (sealed === undefined) {
    if (meta.snapshotIndex !== 0) throw damaged('the snapshot record is missing', 'snapshot record')
    return null
  }
  const record = decodeJsonRecord(sealed) as SnapshotRecord | null
  if (record === null || record.index !== meta.snapshotIndex)
    throw damaged('the snapshot record is corrupt', 'snapshot record')
  if (!(await disk.listSnapshotFiles()).includes(snapshotFileName(record)))
    throw damaged(
      `the snapshot file for index ${record.index} is missing`,
      `file ${snapshotFileName(record)}`,
    )
  return record
}
