// Hashes pieces that are already on disk, in order and on all cores. The caller selects the pieces and
// evaluates the results.

import type { PieceVerifier } from './digest.ts'
import type { Folder } from './file-set.ts'
import { HASH_BYTES, type HashKind } from '../hashing/job.ts'
import type { HashPool } from '../hashing/pool.ts'

/**
 * Target size of one hashing job: large enough to amortize the thread message, small enough to cancel
 * quickly.
 */
const RUN_BYTES = 8 * 1024 * 1024
/** A run that spans more files than this is hashed one piece at a time. */
const MAX_RUN_FILES = 32

export type HashPiecesOptions = {
  readonly files: Folder
  readonly pool: HashPool
  /** Piece indexes in ascending order. */
  readonly pieces: ArrayLike<number>
  readonly sums: HashKind
  readonly signal: AbortSignal
  /** Called once per piece, in any order. The hash is null if the piece could not be read completely. */
  hashed(piece: number, sum: Uint8Array | null): void
}

export type CheckOptions = Omit<HashPiecesOptions, 'sums' | 'hashed'> & {
  readonly judge: PieceVerifier
  /** Called once per piece, in any order, with whether its hash matches. */
  checked(piece: number, right: boolean): void
}

/** Hashes pieces and compares them with their expected hashes. */
export const check = ({ judge, checked, ...options }: CheckOptions): Promise<void> =>
  hashPieces({
    ...options,
    sums: judge.sums,
    hashed: (piece, sum) => checked(piece, judge.right(piece, sum)),
  })

/** Resolves when all pieces are hashed, or shortly after `signal` aborts, leaving the rest unhashed. */
export async function hashPieces(options: HashPiecesOptions): Promise<void> {
  const runs = runsOf(options)
  const worker = async (): Promise<void> => {
    for (const run of runs) {
      if (options.signal.aborted) return
      await hashRun(options, run.first, run.count)
    }
  }
  // Keep one more job in flight than there are threads, so that no thread idles.
  await Promise.all(Array.from({ length: options.pool.threadsMost + 1 }, worker))
}

type Run = { readonly first: number; readonly count: number }

/** Yields runs of consecutive pieces. All workers pull from the same generator. */
function* runsOf({ files, pieces }: HashPiecesOptions): Generator<Run> {
  const { pieceLengthBytes } = files.layout.contents
  const maxCount = Math.max(1, Math.floor(RUN_BYTES / pieceLengthBytes))
  for (let i = 0; i < pieces.length; ) {
    const first = pieces[i]!
    let count = 1
    while (count < maxCount && pieces[i + count] === first + count) count++
    const filesCount = files.layout.stretches(first * pieceLengthBytes, count * pieceLengthBytes).length
    if (filesCount > MAX_RUN_FILES) count = 1
    yield { first, count }
    i += count
  }
}

async function hashRun(options: HashPiecesOptions, first: number, count: number): Promise<void> {
  const { files, pool, sums, signal } = options
  const { pieceLengthBytes, lengthBytes } = files.layout.contents
  const begin = first * pieceLengthBytes
  const length = Math.min(lengthBytes - begin, count * pieceLengthBytes)
  const hashes = await files
    .open(begin, length, (parts) => pool.hash({ parts, pieceLengthBytes, sums }))
    .catch(() => null)
  if (hashes === null && count > 1) {
    // A file is missing or cannot be opened. Retry piece by piece, since other files may be readable.
    for (let i = 0; i < count && !signal.aborted; i++) await hashRun(options, first + i, 1)
    return
  }
  const hashBytes = HASH_BYTES[sums]
  for (let i = 0; i < count; i++) {
    const sum = hashes?.subarray(i * hashBytes, (i + 1) * hashBytes)
    options.hashed(first + i, sum?.some((byte) => byte !== 0) ? sum : null)
  }
}
