// The files that one web seed fails to deliver, and the pieces that it is therefore not asked for. A failed
// request is retried with backoff. A piece that failed the hash check is not requested again.

import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { fileRangesOf } from './ranges.ts'

/** After this many corrupt pieces inside one file, the rest of the file is not requested either. */
const MAX_CORRUPT_PIECES = 4
const MIN_BACKOFF_MS = 10_000
const MAX_BACKOFF_MS = 3_600_000

/** Returns the retry delay in milliseconds after a failure. `earlier` is the number of previous failures. */
export const backoffMs = (earlier: number): number => Math.min(MAX_BACKOFF_MS, MIN_BACKOFF_MS * 2 ** earlier)

type PieceRange = { readonly first: number; readonly last: number }

type FailedRequest = {
  /** Why the file failed, or null if the whole server failed and the file is only postponed. */
  readonly problem: string | null
  readonly attempts: number
  readonly retryMs: number
  /** The offset in the file from which it is unavailable. */
  readonly fromBytes: number
  /** The pieces that are not requested because of this failure, or null while the file is being retried. */
  blocked: PieceRange | null
}

export class Failures {
  private readonly contents: Contents
  private readonly onChange: (piece: number, available: boolean) => void
  /** For each unavailable piece, the number of failures that block it. */
  private readonly failureCountByPiece = new Map<number, number>()
  private readonly failedRequests = new Map<number, FailedRequest>()
  /**
   * By file index: the last corrupt piece, whether it spans other files, and how many corrupt pieces lie
   * entirely within the file.
   */
  private readonly corruptPieces = new Map<number, { piece: number; shared: boolean; count: number }>()

  constructor(contents: Contents, onChange: (piece: number, available: boolean) => void) {
    this.contents = contents
    this.onChange = onChange
  }

  isAvailable(piece: number): boolean {
    return !this.failureCountByPiece.has(piece)
  }

  unavailable(): Iterable<number> {
    return this.failureCountByPiece.keys()
  }

  /**
   * Records that a file is unavailable from offset `fromBytes` on. A null `problem` means the server failed.
   */
  requestFailed(file: number, fromBytes: number, problem: string | null, nowMs: number): void {
    const { offsetBytes, lengthBytes } = this.contents.files[file]!
    const before = this.failedRequests.get(file)
    const attempts = before?.attempts ?? 0
    const blocked = {
      first: this.pieceAt(offsetBytes + fromBytes),
      last: this.pieceAt(offsetBytes + lengthBytes - 1),
    }
    const retryMs = problem === null ? nowMs : nowMs + backoffMs(attempts)
    this.failedRequests.set(file, { problem, attempts: attempts + 1, retryMs, fromBytes, blocked })
    this.adjustFailureCounts(blocked, 1)
    if (before?.blocked) this.adjustFailureCounts(before.blocked, -1)
  }

  /** Records that a file was delivered up to offset `toBytes`, which clears its failure after a retry. */
  recordDelivered(file: number, toBytes: number): void {
    const request = this.failedRequests.get(file)
    if (request?.blocked === null && toBytes > request.fromBytes) this.failedRequests.delete(file)
  }

  /** Makes the files available again whose backoff is over. */
  clearExpiredBackoffs(nowMs: number): void {
    for (const request of this.failedRequests.values()) {
      const { blocked, retryMs } = request
      if (blocked === null || nowMs < retryMs) continue
      request.blocked = null
      this.adjustFailureCounts(blocked, -1)
    }
  }

  onCorruptPiece(piece: number): void {
    const { contents } = this
    const stretches = [
      ...fileRangesOf(contents, piece * contents.pieceLengthBytes, pieceBytes(contents, piece)),
    ]
    const shared = stretches.length > 1
    this.adjustFailureCounts({ first: piece, last: piece }, 1)
    for (const { file } of stretches) {
      const before = this.corruptPieces.get(file)
      if (shared && before !== undefined) continue
      const count = (before?.count ?? 0) + Number(!shared)
      this.corruptPieces.set(file, { piece, shared, count })
      if (count !== MAX_CORRUPT_PIECES) continue
      // The first and last pieces can still be right, and the neighboring files need them.
      const { offsetBytes, lengthBytes } = contents.files[file]!
      this.adjustFailureCounts(
        { first: this.pieceAt(offsetBytes) + 1, last: this.pieceAt(offsetBytes + lengthBytes - 1) - 1 },
        1,
      )
    }
  }

  /** Returns a description of each file's failure, by file index. */
  describeFailures(): Map<number, string> {
    const problems = new Map<number, string>()
    for (const [file, { piece, shared }] of this.corruptPieces)
      problems.set(
        file,
        `piece ${piece}${shared ? ', which it shares with other files,' : ''} fails the hash check`,
      )
    for (const [file, { problem }] of this.failedRequests) if (problem !== null) problems.set(file, problem)
    return problems
  }

  private pieceAt(offsetBytes: number): number {
    return Math.floor(offsetBytes / this.contents.pieceLengthBytes)
  }

  private adjustFailureCounts({ first, last }: PieceRange, delta: 1 | -1): void {
    for (let piece = first; piece <= last; piece++) {
      const count = (this.failureCountByPiece.get(piece) ?? 0) + delta
      if (count === 0) this.failureCountByPiece.delete(piece)
      else this.failureCountByPiece.set(piece, count)
      if (count === Number(delta === 1)) this.onChange(piece, count === 0)
    }
  }
}
