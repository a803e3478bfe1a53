// Hashes pieces that lie on disk already, on all cores, in the order in which they lie. Refuses: to believe a
// file's size or time; who calls says which pieces are wanted, and judges them.

import type { Judge } from './digest.ts'
import type { Folder } from './folder.ts'
import { SUM_BYTES, type Sums } from './hashing/job.ts'
import type { HashPool } from './hashing/pool.ts'

/** Of one job: large enough to be worth a message, small enough to stop soon. */
const RUN_BYTES = 8 * 1024 * 1024
/** A run with more files than this is hashed piece by piece. */
const RUN_FILES = 32

export type Reading = {
  readonly files: Folder
  readonly pool: HashPool
  /** In their order. */
  readonly pieces: ArrayLike<number>
  readonly sums: Sums
  readonly signal: AbortSignal
  /** Once for each piece, in any order; null: not all of it could be read. */
  hashed(piece: number, sum: Uint8Array | null): void
}

export type Doubt = Omit<Reading, 'sums' | 'hashed'> & {
  readonly judge: Judge
  /** Once for each piece, in any order. */
  checked(piece: number, right: boolean): void
}

/** The same, where it is known what the pieces have to be. */
export const check = ({ judge, checked, ...reading }: Doubt): Promise<void> =>
  hashPieces({
    ...reading,
    sums: judge.sums,
    hashed: (piece, sum) => checked(piece, judge.right(piece, sum)),
  })

/** Ends when all are hashed, or soon after `signal`: then some were not. */
export async function hashPieces(reading: Reading): Promise<void> {
  const runs = runsOf(reading)
  const lane = async (): Promise<void> => {
    for (const run of runs) {
      if (reading.signal.aborted) return
      await hashRun(reading, run.first, run.count)
    }
  }
  // One more than there are threads, so that none waits for its next job.
  await Promise.all(Array.from({ length: reading.pool.threadsMost + 1 }, lane))
}

type Run = { readonly first: number; readonly count: number }

/** Shared by the lanes: each takes the next. */
function* runsOf({ files, pieces }: Reading): Generator<Run> {
  const { pieceLengthBytes } = files.layout.contents
  const most = Math.max(1, Math.floor(RUN_BYTES / pieceLengthBytes))
  for (let i = 0; i < pieces.length; ) {
    const first = pieces[i]!
    let count = 1
    while (count < most && pieces[i + count] === first + count) count++
    const filesCount = files.layout.stretches(first * pieceLengthBytes, count * pieceLengthBytes).length
    if (filesCount > RUN_FILES) count = 1
    yield { first, count }
    i += count
  }
}

async function hashRun(reading: Reading, first: number, count: number): Promise<void> {
  const { files, pool, sums, signal } = reading
  const { pieceLengthBytes, lengthBytes } = files.layout.contents
  const begin = first * pieceLengthBytes
  const length = Math.min(lengthBytes - begin, count * pieceLengthBytes)
  const hashes = await files
    .open(begin, length, (parts) => pool.hash({ parts, pieceLengthBytes, sums }))
    .catch(() => null)
  if (hashes === null && count > 1) {
    // One of its files is not there, or cannot be opened: the others' pieces may well be.
    for (let i = 0; i < count && !signal.aborted; i++) await hashRun(reading, first + i, 1)
    return
  }
  const sumBytes = SUM_BYTES[sums]
  for (let i = 0; i < count; i++) {
    const sum = hashes?.subarray(i * sumBytes, (i + 1) * sumBytes)
    reading.hashed(first + i, sum?.some((byte) => byte !== 0) ? sum : null)
  }
}
