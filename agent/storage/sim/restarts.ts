// Test helpers that simulate process restarts by reopening a torrent's storage with new disk resources each
// time.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { Random } from '@skep/testing/sim/random.ts'
import type { StateDatabase } from '../database/database.ts'
import { OwnershipLedger } from '../guard/ledger.ts'
import { SharedDiskResources } from '../io/disk.ts'
import type { TorrentFilesContext } from '../ownership/inspect.ts'
import { loadTorrentFilesContext, openStore, type StoreOptions, type TorrentStore } from '../store.ts'
import { openTestDatabase } from './state.ts'
import {
  BLOCK_BYTES,
  createTempDir,
  deliverBlockToStore,
  KIB,
  makeTorrentMetadata,
  type RecordedStoreEvents,
  recordStoreEvents,
} from './torrent.ts'

export const PIECE_BYTES = 64 * KIB
/** The boundary between the second and third files lies within piece 14. */
const FILE_LENGTHS = [10 * PIECE_BYTES, 5 * PIECE_BYTES - 100, 3 * PIECE_BYTES + 200]
export const TORRENT_DATA = new Random(3).bytes(FILE_LENGTHS.reduce((sum, length) => sum + length, 0))
export const TEST_TORRENT_METADATA = makeTorrentMetadata(FILE_LENGTHS, PIECE_BYTES, TORRENT_DATA)
export const PIECE_COUNT = TEST_TORRENT_METADATA.piecesCount

export type StoragePaths = { readonly downloadDir: string; readonly statePath: string }

export function newStoragePaths(): StoragePaths {
  const top = createTempDir()
  return { downloadDir: join(top, 'downloads'), statePath: join(top, 'state') }
}

export type OpenedStore = {
  readonly store: TorrentStore
  readonly disk: SharedDiskResources
  readonly database: StateDatabase
  readonly events: RecordedStoreEvents
  readonly piecesHashedOnOpen: number
}

/** Opens the test torrent's store as a restarted agent would, and counts the pieces hashed while opening. */
export async function openTestStore(
  { downloadDir, statePath }: StoragePaths,
  options: StoreOptions = {},
  disk = new SharedDiskResources(),
): Promise<OpenedStore> {
  const events = recordStoreEvents()
  let piecesHashedOnOpen = 0
  // Count only hashing progress. Copies report progress in bytes, so their total exceeds the piece count.
  const progress = (_: number, total: number): unknown => total <= PIECE_COUNT && piecesHashedOnOpen++
  const state = await loadState(statePath)
  const { database } = state.saved
  const store = await openStore(TEST_TORRENT_METADATA, downloadDir, disk, events, {
    ...state,
    progress,
    ...options,
  }).catch(async (error) => {
    await database.close()
    throw error
  })
  return { store, disk, database, events, piecesHashedOnOpen }
}

/** The test torrent's name in its database. */
export const TEST_INFO_HASH = 'test'
const databasesByPath = new Map<string, StateDatabase>()

async function loadState(path: string) {
  // A store that is still open stands for a crashed process, which no longer holds the database.
  await databasesByPath.get(path)?.close()
  const saved = { database: await openTestDatabase(path), infoHash: TEST_INFO_HASH }
  databasesByPath.set(path, saved.database)
  const ledger = new OwnershipLedger(TEST_TORRENT_METADATA, saved)
  await ledger.load()
  return { saved, ledger }
}

/** Runs `work` on the files of the closed torrent, as a new process would. */
export async function withClosedTorrentFiles<T>(
  { statePath }: StoragePaths,
  work: (data: TorrentFilesContext) => Promise<T>,
  options: StoreOptions = {},
): Promise<T> {
  const disk = new SharedDiskResources()
  const state = await loadState(statePath)
  try {
    return await work(
      await loadTorrentFilesContext(TEST_TORRENT_METADATA, disk, {
        ...state,
        ...options,
      }),
    )
  } finally {
    await disk.close()
    await state.saved.database.close()
  }
}

export async function closeTestStore({ store, disk, database }: OpenedStore): Promise<void> {
  await store.close()
  await disk.close()
  await database.close()
}

export async function downloadPieces(
  { store, disk, events }: OpenedStore,
  pieces: Iterable<number>,
): Promise<void> {
  for (const piece of pieces) {
    const pieceData = TORRENT_DATA.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES)
    for (let begin = 0; begin < pieceData.length; begin += BLOCK_BYTES)
      await deliverBlockToStore(disk, store, piece, begin, pieceData.subarray(begin, begin + BLOCK_BYTES))
    store.verifyPiece(piece)
    assert.deepEqual(await events.waitForEvent('onPieceHashChecked'), [piece, true, null])
  }
}

export function integerRange(from: number, to: number): number[] {
  return Array.from({ length: to - from }, (_, i) => from + i)
}

export function verifiedPieces({ store }: OpenedStore): number[] {
  return integerRange(0, PIECE_COUNT).filter((piece) => store.have[piece >> 3]! & (0x80 >> (piece & 7)))
}

export async function downloadAllPiecesAndClose(paths: StoragePaths, options?: StoreOptions): Promise<void> {
  const first = await openTestStore(paths, options)
  await downloadPieces(first, integerRange(0, PIECE_COUNT))
  await closeTestStore(first)
}
