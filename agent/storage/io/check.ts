// Hashes pieces that are already on disk, in order and on all cores. The caller selects the pieces and
// evaluates the results.

import type { TorrentFileSet } from './file-set.ts'
import { HASH_BYTES_BY_KIND, type HashKind } from './hashing/job.ts'
import type { HashPool } from './hashing/pool.ts'

/**
 * Target size of one hashing job: large enough to amortize the thread message, small enough to cancel
 * quickly.
 */
const TARGET_JOB_BYTES = 8 * 1024 * 1024
/** Consecutive pieces that span more files than this are hashed in one job per piece. */
const MAX_FILES_PER_MULTI_PIECE_JOB = 32

export type HashPiecesOptions = {
  readonly fileSet: TorrentFileSet
  readonly hashPool: HashPool
  /** Piece indexes. In ascending order, they need fewer jobs. */
  readonly pieceIndexes: ArrayLike<number>
  readonly hashKind: HashKind
  readonly signal: AbortSignal
  /** Called once per piece, in any order. The hash is null if the piece could not be read completely. */
  onHashed(piece: number, hash: Uint8Array | null): void
}

/** Hashes pieces from disk. Resolves when all are hashed, or shortly after `signal` aborts. */
export async function hashPieces(options: HashPiecesOptions): Promise<void> {
  const runs = consecutivePieceRuns(options)
  const worker = async (): Promise<void> => {
    for (const run of runs) {
      if (options.signal.aborted) return
      await hashPieceRun(options, run.firstPiece, run.pieceCount)
    }
  }
  // Keep one more job in flight than there are threads, so that no thread idles.
  await Promise.all(Array.from({ length: options.hashPool.maxThreads + 1 }, worker))
}

/** Groups the pieces into runs of consecutive pieces, one run per hash job. */
function* consecutivePieceRuns({ fileSet, pieceIndexes }: HashPiecesOptions) {
  const { pieceLengthBytes } = fileSet.layout.contents
  const maxCount = Math.max(1, Math.floor(TARGET_JOB_BYTES / pieceLengthBytes))
  for (let i = 0; i < pieceIndexes.length; ) {
    const firstPiece = pieceIndexes[i]!
    let pieceCount = 1
    while (pieceCount < maxCount && pieceIndexes[i + pieceCount] === firstPiece + pieceCount) pieceCount++
    const filesCount = fileSet.layout.splitRangeByFile(
      firstPiece * pieceLengthBytes,
      pieceCount * pieceLengthBytes,
    ).length
    if (filesCount > MAX_FILES_PER_MULTI_PIECE_JOB) pieceCount = 1
    yield { firstPiece, pieceCount }
    i += pieceCount
  }
}

async function hashPieceRun(options: HashPiecesOptions, first: number, count: number): Promise<void> {
  const { fileSet, hashPool, hashKind, signal } = options
  const { pieceLengthBytes, lengthBytes } = fileSet.layout.contents
  const begin = first * pieceLengthBytes
  const length = Math.min(lengthBytes - begin, count * pieceLengthBytes)
  const hashes = await fileSet
    .withHashInputRanges(begin, length, (inputRanges) =>
      hashPool.hash({ inputRanges, pieceLengthBytes, kind: hashKind }, fileSet.fileGuard.ledger.root),
    )
    .catch(() => null)
  if (hashes === null && count > 1) {
    // A file is missing or cannot be opened. Retry piece by piece, since other files may be readable.
    for (let i = 0; i < count && !signal.aborted; i++) await hashPieceRun(options, first + i, 1)
    return
  }
  const hashBytes = HASH_BYTES_BY_KIND[hashKind]
  for (let i = 0; i < count; i++) {
    const hash = hashes?.subarray(i * hashBytes, (i + 1) * hashBytes)
    options.onHashed(first + i, hash?.some((byte) => byte !== 0) ? hash : null)
  }
}
