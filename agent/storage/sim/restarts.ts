// Test helpers that simulate process restarts by reopening a torrent's storage with a new `Disk` each time.

import assert from 'node:assert/strict'
import { join } from 'node:path'
import { Random } from '@skep/testing/sim/random.ts'
import { Ledger } from '../guard/ledger.ts'
import { Disk } from '../io/disk.ts'
import type { TorrentData } from '../ownership/inspect.ts'
import { loadData, openStore, type Store, type StoreOptions } from '../store.ts'
import { BLOCK, KIB, newFolder, type RecordedEvents, recordStoreEvents, send, torrent } from './torrent.ts'

export const PIECE_BYTES = 64 * KIB
/** The boundary between the second and third files lies within piece 14. */
const FILE_LENGTHS = [10 * PIECE_BYTES, 5 * PIECE_BYTES - 100, 3 * PIECE_BYTES + 200]
export const TORRENT_DATA = new Random(3).bytes(FILE_LENGTHS.reduce((sum, length) => sum + length, 0))
export const CONTENTS = torrent(FILE_LENGTHS, PIECE_BYTES, TORRENT_DATA)
export const PIECE_COUNT = CONTENTS.piecesCount

export type StoragePaths = { readonly folder: string; readonly stateFile: string }
export const newStoragePaths = (): StoragePaths => {
  const top = newFolder()
  return { folder: join(top, 'downloads'), stateFile: join(top, 'state') }
}

export type OpenedStore = {
  readonly store: Store
  readonly disk: Disk
  readonly events: RecordedEvents
  readonly hashedCount: number
}

/**
 * Opens the store as a new process would, with its own `Disk`. `hashedCount` in the result counts the pieces
 * that were hashed.
 */
export async function openTestStore(
  { folder, stateFile }: StoragePaths,
  options: StoreOptions = {},
  disk = new Disk(),
): Promise<OpenedStore> {
  const events = recordStoreEvents()
  let hashedCount = 0
  // Count only hashing progress. Copies report progress in bytes, so their total exceeds the piece count.
  const progress = (_: number, total: number): unknown => total <= PIECE_COUNT && hashedCount++
  const store = await openStore(CONTENTS, folder, disk, events, {
    stateFile,
    ledger: await loadLedger(stateFile),
    progress,
    ...options,
  })
  return { store, disk, events, hashedCount }
}

async function loadLedger(stateFile: string): Promise<Ledger> {
  const ledger = new Ledger(CONTENTS, `${stateFile}.files`)
  await ledger.load()
  return ledger
}

/** Runs `work` on the files of the closed torrent, as a new process would. */
export async function withData<T>(
  { stateFile }: StoragePaths,
  work: (data: TorrentData) => Promise<T>,
  options: StoreOptions = {},
): Promise<T> {
  const disk = new Disk()
  try {
    return await work(
      await loadData(CONTENTS, disk, { stateFile, ledger: await loadLedger(stateFile), ...options }),
    )
  } finally {
    await disk.close()
  }
}

export async function closeTestStore({ store, disk }: OpenedStore): Promise<void> {
  await store.close()
  await disk.close()
}

export async function downloadPieces(
  { store, disk, events }: OpenedStore,
  pieces: Iterable<number>,
): Promise<void> {
  for (const piece of pieces) {
    const pieceData = TORRENT_DATA.subarray(piece * PIECE_BYTES, (piece + 1) * PIECE_BYTES)
    for (let begin = 0; begin < pieceData.length; begin += BLOCK)
      await send(disk, store, piece, begin, pieceData.subarray(begin, begin + BLOCK))
    store.verify(piece)
    assert.deepEqual(await events.next('onVerified'), [piece, true, null])
  }
}

export const range = (from: number, to: number): number[] =>
  Array.from({ length: to - from }, (_, i) => from + i)
export const verifiedPieces = ({ store }: OpenedStore): number[] =>
  range(0, PIECE_COUNT).filter((piece) => store.have[piece >> 3]! & (0x80 >> (piece & 7)))

export async function downloadAll(paths: StoragePaths, options?: StoreOptions): Promise<void> {
  const first = await openTestStore(paths, options)
  await downloadPieces(first, range(0, PIECE_COUNT))
  await closeTestStore(first)
}
