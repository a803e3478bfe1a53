// Converts between snapshots and backups. A backup has the cluster's secrets removed, and its table is
// rebuilt so that the layout does not reveal the hash key. A cluster bootstrapped from a backup gets a new
// ID, new keys and empty batch numbers.

import { ID_KEY_WORDS } from '../credentials/connection-id.ts'
import { withoutTokens } from '../credentials/issuer.ts'
import type { BootstrapRecord } from '../entries/entry.ts'
import {
  openChunk,
  Restorer,
  SnapshotDamaged,
  sealChunk,
  snapshotLimits,
  takeSnapshot,
} from '../snapshot/snapshot.ts'
import {
  allocate,
  BATCH_MEMBERS,
  C_BATCHES,
  C_BOOTSTRAP,
  C_CREDENTIAL_KEYS,
  C_HASH_KEY,
  C_ID_KEYS,
  CREDENTIAL_KEY_WORDS,
} from '../table/layout.ts'
import { bufferNumber, Store } from '../table/store.ts'
import { initializeTable } from './apply.ts'
import { copyTable, type HashParameters } from './copy.ts'

const CONTROL_BUFFER = 0
const CREDENTIALS_BUFFER = bufferNumber('credentials')
const CLUSTER_ID_WORDS = 4
const HASH_KEY_WORDS = 4

/**
 * Returns the chunk with keys and token hashes zeroed, or the same chunk if it contains none. Throws
 * SnapshotDamaged.
 */
export function withoutKeys(chunk: Uint8Array): Uint8Array {
  const { buffer, block, data } = openChunk(chunk)
  if (buffer === CREDENTIALS_BUFFER) return sealChunk(buffer, block, withoutTokens(data))
  return editControlChunk(chunk, (words) => {
    words.fill(0, C_ID_KEYS, C_ID_KEYS + ID_KEY_WORDS)
    words.fill(0, C_HASH_KEY, C_HASH_KEY + HASH_KEY_WORDS)
    words.fill(0, C_CREDENTIAL_KEYS, C_CREDENTIAL_KEYS + CREDENTIAL_KEY_WORDS)
  })
}

/**
 * Returns the chunk with a new cluster's ID (32 hex digits) and connection ID key, and without batch numbers.
 * Chunks other than the control block are returned unchanged.
 */
function withClusterIdentity(
  chunk: Uint8Array,
  clusterId: string,
  idKey: readonly [number, number],
): Uint8Array {
  return editControlChunk(chunk, (words) => {
    words.fill(0, C_ID_KEYS, C_ID_KEYS + ID_KEY_WORDS)
    words.set(idKey, C_ID_KEYS)
    words.fill(0, C_BATCHES, C_BATCHES + BATCH_MEMBERS * 4)
    for (let i = 0; i < CLUSTER_ID_WORDS; i++)
      words[C_BOOTSTRAP + i] = Number.parseInt(clusterId.slice(i * 8, i * 8 + 8), 16)
  })
}

function editControlChunk(chunk: Uint8Array, change: (words: Int32Array) => void): Uint8Array {
  const { buffer, block, data } = openChunk(chunk)
  if (buffer !== CONTROL_BUFFER || block !== 0) return chunk
  const copy = Uint8Array.from(data)
  change(new Int32Array(copy.buffer))
  return sealChunk(buffer, block, copy)
}

/**
 * Yields the chunks of the table rebuilt with the unkeyed hash of cluster version 1 under `seed`, which need
 * not be secret.
 */
export async function* anonymizeSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  seed: number,
): AsyncGenerator<Uint8Array> {
  yield* rehashSnapshot(chunks, { level: 1, seed, key: [0, 0, 0, 0] })
}

/**
 * Builds a table from snapshot chunks. If they lack the hash key, the table can be scanned but not searched.
 */
export async function loadTableFromChunks(chunks: AsyncIterable<Uint8Array>): Promise<Store> {
  let store: Store | null = null
  let restorer: Restorer | null = null
  for await (const chunk of chunks) {
    store ??= new Store(allocate(snapshotLimits(chunk), true))
    restorer ??= new Restorer(store)
    restorer.add(chunk)
  }
  if (store === null || restorer === null)
    throw new SnapshotDamaged('the first chunk of the snapshot is not its manifest')
  restorer.finish()
  return store
}

/** Yields the chunks of the table rebuilt with other hash parameters. */
export async function* rehashSnapshot(
  chunks: AsyncIterable<Uint8Array>,
  parameters: HashParameters,
): AsyncGenerator<Uint8Array> {
  yield* takeSnapshot(rehashTable(await loadTableFromChunks(chunks), parameters)).chunks()
}

/** Returns a copy of the table, rebuilt with other hash parameters. */
export function rehashTable(from: Store, parameters: HashParameters): Store {
  const to = new Store(allocate(from.buffers.limits, true))
  initializeTable(to)
  copyTable(from, to, parameters)
  return to
}

export type RestoredIdentity = {
  readonly clusterId: string
  /** Derives the new cluster's bootstrap record from the one in the backup. */
  readonly convertBootstrapRecord: (original: unknown) => BootstrapRecord
  readonly convertChunks: (chunks: AsyncIterable<Uint8Array>) => AsyncIterable<Uint8Array>
}

/**
 * Returns the identity of a new cluster that is bootstrapped from a backup at cluster version `level`.
 * `words` must be eleven random words.
 */
export function newRestoredIdentity(words: Int32Array, level: number): RestoredIdentity {
  const hex = (word: number): string => (word >>> 0).toString(16).padStart(8, '0')
  const clusterId = [...words.subarray(0, 4)].map(hex).join('')
  const idKey = [words[4]!, words[5]!] as const
  const hashSeed = words[6]!
  const hashKey = [words[7]!, words[8]!, words[9]!, words[10]!] as const
  return {
    clusterId,
    convertBootstrapRecord: (original) => ({
      ...(original as BootstrapRecord),
      clusterId,
      idKey,
      hashSeed,
      hashKey,
      level,
    }),
    convertChunks: (chunks) =>
      reidentifySnapshot(rehashSnapshot(chunks, { level, seed: hashSeed, key: hashKey }), clusterId, idKey),
  }
}

/** Yields the chunks with the ID and connection ID key of a new cluster. */
export async function* reidentifySnapshot(
  chunks: AsyncIterable<Uint8Array>,
  clusterId: string,
  idKey: readonly [number, number],
): AsyncGenerator<Uint8Array> {
  for await (const chunk of chunks) yield withClusterIdentity(chunk, clusterId, idKey)
}
