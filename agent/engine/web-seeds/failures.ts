// The files that one web seed fails to deliver, and the pieces that it is therefore not asked for. A failed
// request is retried with backoff. A piece that failed the hash check is not requested again.

import { backoffMs } from '@skep/wire/backoff.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { FileLayout } from '../../storage/fs/layout.ts'

/** After this many corrupt pieces inside one file, the rest of the file is not requested either. */
const MAX_CORRUPT_PIECES_PER_FILE = 4
/** The delays after the failures of a file or of the whole server. */
export const WEB_SEED_BACKOFF = { initialMs: 10_000, maxMs: 3_600_000 }

type PieceRange = { readonly firstPiece: number; readonly lastPiece: number }

type FailedRequest = {
  /** Why the file failed, or null if the whole server failed and the file is only postponed. */
  readonly problem: string | null
  readonly failedAttemptCount: number
  readonly retryAtMs: number
  /** The offset in the file from which it is unavailable. */
  readonly failedFromOffset: number
  /** The pieces that are not requested because of this failure, or null while the file is being retried. */
  blockedPieces: PieceRange | null
}

export class WebSeedFileFailures {
  private readonly contents: Contents
  private readonly onPieceAvailabilityChange: (piece: number, available: boolean) => void
  /** For each unavailable piece, the number of failures that block it. */
  private readonly failureCountByPiece = new Map<number, number>()
  private readonly failedRequestByFile = new Map<number, FailedRequest>()
  /**
   * By file index: the last corrupt piece, whether it spans other files, and how many corrupt pieces lie
   * entirely within the file.
   */
  private readonly corruptionByFile = new Map<
    number,
    { piece: number; spansFiles: boolean; corruptPieceCount: number }
  >()

  constructor(contents: Contents, onChange: (piece: number, available: boolean) => void) {
    this.contents = contents
    this.onPieceAvailabilityChange = onChange
  }

  isPieceAvailable(piece: number): boolean {
    return !this.failureCountByPiece.has(piece)
  }

  unavailablePieces(): Iterable<number> {
    return this.failureCountByPiece.keys()
  }

  /**
   * Records that a file is unavailable from the given offset on. A null `problem` means the server failed.
   */
  recordFailedRequest(file: number, failedFromOffset: number, problem: string | null, nowMs: number): void {
    const { offsetBytes, lengthBytes } = this.contents.files[file]!
    const before = this.failedRequestByFile.get(file)
    const attempts = before?.failedAttemptCount ?? 0
    const blockedPieces = {
      firstPiece: this.pieceIndexAt(offsetBytes + failedFromOffset),
      lastPiece: this.pieceIndexAt(offsetBytes + lengthBytes - 1),
    }
    const retryAtMs = problem === null ? nowMs : nowMs + backoffMs(WEB_SEED_BACKOFF, attempts)
    this.failedRequestByFile.set(file, {
      problem,
      failedAttemptCount: attempts + 1,
      retryAtMs,
      failedFromOffset,
      blockedPieces,
    })
    this.adjustFailureCounts(blockedPieces, 1)
    if (before?.blockedPieces) this.adjustFailureCounts(before.blockedPieces, -1)
  }

  /** Clears a retried file's failure if the web seed has now delivered bytes past the offset that failed. */
  recordDeliveredBytes(file: number, toBytes: number): void {
    const request = this.failedRequestByFile.get(file)
    if (request?.blockedPieces === null && toBytes > request.failedFromOffset)
      this.failedRequestByFile.delete(file)
  }

  /** Allows requests again for each failed file whose retry delay has passed. */
  clearExpiredBackoffs(nowMs: number): void {
    for (const request of this.failedRequestByFile.values()) {
      const { blockedPieces, retryAtMs } = request
      if (blockedPieces === null || nowMs < retryAtMs) continue
      request.blockedPieces = null
      this.adjustFailureCounts(blockedPieces, -1)
    }
  }

  recordCorruptPiece(piece: number): void {
    const files = new FileLayout(this.contents).filesOverlappingPiece(piece)
    const spansFiles = files.length > 1
    this.adjustFailureCounts({ firstPiece: piece, lastPiece: piece }, 1)
    for (const fileIndex of files) {
      const before = this.corruptionByFile.get(fileIndex)
      if (spansFiles && before !== undefined) continue
      const corruptPieceCount = (before?.corruptPieceCount ?? 0) + Number(!spansFiles)
      this.corruptionByFile.set(fileIndex, { piece, spansFiles, corruptPieceCount })
      if (corruptPieceCount !== MAX_CORRUPT_PIECES_PER_FILE) continue
      // Stop requesting the corrupt file, except its first and last pieces, which adjacent files may need.
      const { offsetBytes, lengthBytes } = this.contents.files[fileIndex]!
      this.adjustFailureCounts(
        {
          firstPiece: this.pieceIndexAt(offsetBytes) + 1,
          lastPiece: this.pieceIndexAt(offsetBytes + lengthBytes - 1) - 1,
        },
        1,
      )
    }
  }

  /** Returns a description of each file's failure, by file index. */
  describeFailures(): Map<number, string> {
    const problems = new Map<number, string>()
    for (const [file, { piece, spansFiles }] of this.corruptionByFile)
      problems.set(
        file,
        `piece ${piece}${spansFiles ? ', which it shares with other files,' : ''} fails the hash check`,
      )
    for (const [file, { problem }] of this.failedRequestByFile)
      if (problem !== null) problems.set(file, problem)
    return problems
  }

  private pieceIndexAt(offsetBytes: number): number {
    return Math.floor(offsetBytes / this.contents.pieceLengthBytes)
  }

  private adjustFailureCounts({ firstPiece, lastPiece }: PieceRange, delta: 1 | -1): void {
    for (let piece = firstPiece; piece <= lastPiece; piece++) {
      const count = (this.failureCountByPiece.get(piece) ?? 0) + delta
      if (count === 0) this.failureCountByPiece.delete(piece)
      else this.failureCountByPiece.set(piece, count)
      if (count === Number(delta === 1)) this.onPieceAvailabilityChange(piece, count === 0)
    }
  }
}
