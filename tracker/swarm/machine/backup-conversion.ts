// Converts between snapshots and backups. A backup has the cluster's secrets removed, except for credentials
// on request, and its table is rebuilt so that the layout does not reveal the hash key. A cluster
// bootstrapped from a backup gets a new ID, new hash and connection ID keys, and empty batch numbers.

import { SessionLedger } from '../accounting/ledger.ts'
import { CONNECTION_ID_KEY_STATE_WORDS } from '../credentials/connection-id.ts'
import { withCredentialHashesZeroed } from '../credentials/issuer.ts'
import type { BootstrapRecord, HashKey } from '../entries/entry.ts'
import {
  encodeChunk,
  readSnapshotLimits,
  SnapshotDamaged,
  SnapshotRestorer,
  takeSnapshot,
  verifyAndDecodeChunk,
} from '../snapshot/snapshot.ts'
import { MAX_CLUSTER_VERSION } from '../table/cluster-version.ts'
import {
  ALL_SIGNING_KEYS_WORDS,
  allocateTableBuffers,
  CONTROL_BLOCK_WORDS,
  CTRL_BOOTSTRAP_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_CONNECTION_ID_KEYS_OFFSET,
  CTRL_HASH_KEY_OFFSET,
  CTRL_LAST_BATCH_PER_MEMBER_OFFSET,
  CTRL_SIGNING_KEYS_OFFSET,
  MAX_BATCH_TRACKED_MEMBERS,
} from '../table/layout.ts'
import { bufferIndexOf, Store } from '../table/store.ts'
import { initializeTable } from './apply.ts'
import { copyTable } from './copy.ts'

const CONTROL_BUFFER_INDEX = 0
const CREDENTIALS_BUFFER_INDEX = bufferIndexOf('credentialRecords')
const CLUSTER_ID_WORDS = 4
const HASH_KEY_WORDS = 4

/**
 * Returns the chunk with its secrets zeroed, or the same chunk if it contains none. `keepCredentials` keeps
 * the signing keys and the hashes of tokens and imported passkeys. Throws SnapshotDamaged.
 */
export function chunkWithoutSecrets(chunk: Uint8Array, { keepCredentials = false } = {}): Uint8Array {
  const { buffer, block, data } = verifyAndDecodeChunk(chunk)
  if (buffer === CREDENTIALS_BUFFER_INDEX)
    return keepCredentials ? chunk : encodeChunk(buffer, block, withCredentialHashesZeroed(data))
  return editControlChunk(chunk, (words) => {
    words.fill(
      0,
      CTRL_CONNECTION_ID_KEYS_OFFSET,
      CTRL_CONNECTION_ID_KEYS_OFFSET + CONNECTION_ID_KEY_STATE_WORDS,
    )
    words.fill(0, CTRL_HASH_KEY_OFFSET, CTRL_HASH_KEY_OFFSET + HASH_KEY_WORDS)
    words.fill(0, CONTROL_BLOCK_WORDS)
    if (!keepCredentials)
      words.fill(0, CTRL_SIGNING_KEYS_OFFSET, CTRL_SIGNING_KEYS_OFFSET + ALL_SIGNING_KEYS_WORDS)
  })
}

/**
 * Returns the chunk with a new cluster's ID (32 hex digits), version and connection ID key, and without batch
 * numbers. Chunks other than the control block are returned unchanged.
 */
function withClusterIdentity(
  chunk: Uint8Array,
  clusterId: string,
  idKey: readonly [number, number],
): Uint8Array {
  return editControlChunk(chunk, (words) => {
    words.fill(
      0,
      CTRL_CONNECTION_ID_KEYS_OFFSET,
      CTRL_CONNECTION_ID_KEYS_OFFSET + CONNECTION_ID_KEY_STATE_WORDS,
    )
    words[CTRL_CLUSTER_VERSION_OFFSET] = MAX_CLUSTER_VERSION
    words.set(idKey, CTRL_CONNECTION_ID_KEYS_OFFSET)
    words.fill(
      0,
      CTRL_LAST_BATCH_PER_MEMBER_OFFSET,
      CTRL_LAST_BATCH_PER_MEMBER_OFFSET + MAX_BATCH_TRACKED_MEMBERS * 4,
    )
    for (let i = 0; i < CLUSTER_ID_WORDS; i++)
      words[CTRL_BOOTSTRAP_OFFSET + i] = Number.parseInt(clusterId.slice(i * 8, i * 8 + 8), 16)
  })
}

function editControlChunk(chunk: Uint8Array, change: (words: Int32Array) => void): Uint8Array {
  const { buffer, block, data } = verifyAndDecodeChunk(chunk)
  if (buffer !== CONTROL_BUFFER_INDEX || block !== 0) return chunk
  const copy = Uint8Array.from(data)
  change(new Int32Array(copy.buffer))
  return encodeChunk(buffer, block, copy)
}

/**
 * Builds a swarm table from snapshot chunks. If the hash key was removed from them, the table can be
 * iterated, but lookups by key do not work.
 */
export async function loadTableFromChunks(chunks: AsyncIterable<Uint8Array>): Promise<Store> {
  let store: Store | null = null
  let restorer: SnapshotRestorer | null = null
  for await (const chunk of chunks) {
    store ??= new Store(allocateTableBuffers(readSnapshotLimits(chunk), true))
    restorer ??= new SnapshotRestorer(store)
    restorer.addChunk(chunk)
  }
  if (store === null || restorer === null)
    throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
  restorer.finish()
  return store
}

/** Yields the chunks of the table rebuilt with another hash key. */
export async function* rehashSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  hashKey: HashKey,
): AsyncGenerator<Uint8Array> {
  yield* takeSnapshot(rehashTable(await loadTableFromChunks(chunks), hashKey)).chunks()
}

/**
 * Returns a copy of the table, rebuilt with another hash key. Only a table that never had swarms may get
 * other `limits`.
 */
export function rehashTable(from: Store, hashKey: HashKey, limits = from.buffers.limits): Store {
  const to = new Store(allocateTableBuffers(limits, true))
  initializeTable(to)
  copyTable(from, to, hashKey)
  return to
}

export type RestoredClusterIdentity = {
  readonly clusterId: string
  readonly clusterVersion: number
  /** Derives the new cluster's bootstrap record from the one in the backup. */
  readonly convertBootstrapRecord: (original: unknown) => BootstrapRecord
  readonly convertChunks: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
}

/**
 * Returns the identity of a new cluster that is bootstrapped from a backup, at the highest cluster version.
 * `words` must be ten random words. `table` is the backup's table, perhaps resized (merge.ts).
 */
export function newRestoredClusterIdentity(words: Int32Array, table: Store): RestoredClusterIdentity {
  const hex = (word: number): string => (word >>> 0).toString(16).padStart(8, '0')
  const clusterId = [...words.subarray(0, 4)].map(hex).join('')
  const idKey = [words[4]!, words[5]!] as const
  const hashKey = [...words.subarray(6, 10)]
  const clusterVersion = MAX_CLUSTER_VERSION
  return {
    clusterId,
    clusterVersion,
    convertBootstrapRecord: (original) => {
      const { shard: _shard, ...unsharded } = original as BootstrapRecord
      return { ...unsharded, clusterId, idKey, hashKey, clusterVersion, limits: table.buffers.limits }
    },
    convertChunks: () => {
      const restored = rehashTable(table, hashKey)
      new SessionLedger(restored).recordRollback()
      return snapshotWithNewClusterId(takeSnapshot(restored).chunks(), clusterId, idKey)
    },
  }
}

/** Yields the chunks with the ID and connection ID key of a new cluster. */
export async function* snapshotWithNewClusterId(
  chunks: AsyncIterable<Uint8Array> | Iterable<Uint8Array>,
  clusterId: string,
  idKey: readonly [number, number],
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) yield withClusterIdentity(chunk, clusterId, idKey)
}
