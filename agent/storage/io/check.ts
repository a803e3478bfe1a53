// Hashes pieces that are already on disk, in order and on all cores. The caller selects the pieces and
// evaluates the results.

import { HASH_BYTES, type HashKind } from '../hashing/job.ts'
import type { HashPool } from '../hashing/pool.ts'
import type { PieceVerifier } from './digest.ts'
import type { Folder } from './file-set.ts'

/**
 * Target size of one hashing job: large enough to amortize the thread message, small enough to cancel
 * quickly.
 */
const TARGET_JOB_BYTES = 8 * 1024 * 1024
/** Consecutive pieces that span more files than this are hashed in one job per piece. */
const MAX_RUN_FILES = 32

export type HashPiecesOptions = {
  readonly files: Folder
  readonly pool: HashPool
  /** Piece indexes in ascending order. */
  readonly pieces: ArrayLike<number>
  readonly hashKind: HashKind
  readonly signal: AbortSignal
  /** Called once per piece, in any order. The hash is null if the piece could not be read completely. */
  onHashed(piece: number, hash: Uint8Array | null): void
}

export type CheckOptions = Omit<HashPiecesOptions, 'hashKind' | 'onHashed'> & {
  readonly verifier: PieceVerifier
  /** Called once per piece, in any order, with whether its hash matches. */
  onChecked(piece: number, matches: boolean): void
}

/** Hashes pieces and compares them with their expected hashes. */
export const verifyPieces = ({ verifier, onChecked, ...options }: CheckOptions): Promise<void> =>
  hashPieces({
    ...options,
    hashKind: verifier.hashKind,
    onHashed: (piece, hash) => onChecked(piece, verifier.matches(piece, hash)),
  })

/** Resolves when all pieces are hashed, or shortly after `signal` aborts, leaving the rest unhashed. */
export async function hashPieces(options: HashPiecesOptions): Promise<void> {
  const runs = consecutivePieceRuns(options)
  const worker = async (): Promise<void> => {
    for (const run of runs) {
      if (options.signal.aborted) return
      await hashPieceRun(options, run.first, run.count)
    }
  }
  // Keep one more job in flight than there are threads, so that no thread idles.
  await Promise.all(Array.from({ length: options.pool.maxThreads + 1 }, worker))
}

type PieceRun = { readonly first: number; readonly count: number }

/** Yields runs of consecutive pieces. All workers pull from the same generator. */
function* consecutivePieceRuns({ files, pieces }: HashPiecesOptions): Generator<PieceRun> {
  const { pieceLengthBytes } = files.layout.contents
  const maxCount = Math.max(1, Math.floor(TARGET_JOB_BYTES / pieceLengthBytes))
  for (let i = 0; i < pieces.length; ) {
    const first = pieces[i]!
    let count = 1
    while (count < maxCount && pieces[i + count] === first + count) count++
    const filesCount = files.layout.fileRanges(first * pieceLengthBytes, count * pieceLengthBytes).length
    if (filesCount > MAX_RUN_FILES) count = 1
    yield { first, count }
    i += count
  }
}

async function hashPieceRun(options: HashPiecesOptions, first: number, count: number): Promise<void> {
  const { files, pool, hashKind, signal } = options
  const { pieceLengthBytes, lengthBytes } = files.layout.contents
  const begin = first * pieceLengthBytes
  const length = Math.min(lengthBytes - begin, count * pieceLengthBytes)
  const hashes = await files
    .open(begin, length, (parts) => pool.hash({ parts, pieceLengthBytes, kind: hashKind }))
    .catch(() => null)
  if (hashes === null && count > 1) {
    // A file is missing or cannot be opened. Retry piece by piece, since other files may be readable.
    for (let i = 0; i < count && !signal.aborted; i++) await hashPieceRun(options, first + i, 1)
    return
  }
  const hashBytes = HASH_BYTES[hashKind]
  for (let i = 0; i < count; i++) {
    const hash = hashes?.subarray(i * hashBytes, (i + 1) * hashBytes)
    options.onHashed(first + i, hash?.some((byte) => byte !== 0) ? hash : null)
  }
}
