// Hashes stored pieces before they go to a link, a player or a program. Unlike a peer, such a reader cannot
// notice that the disk has corrupted them.

import { hasBit, setBit } from '../../torrent/state/bitfield.ts'
import { hashPieces } from './check.ts'
import type { CompletedFileCheckOptions } from './final-check.ts'

/** Further readers share a result for this long, and probably the cached pages that it was computed from. */
const RESULT_LIFETIME_MS = 600_000
/** A check covers this much. The next one runs while a reader gets the bytes of this one. */
const BYTES_PER_CHECK = 4 * 1024 * 1024
const FILES_PER_CHECK = 500

/** `isUnreadable` is false if the piece was read, and differs from its hash. */
export type IntegrityFailure = { readonly piece: number; readonly isUnreadable: boolean }

export class DamagedPieceError extends Error {
  readonly code = 'impossible'
}

export class IntegrityCheck {
  private readonly options: CompletedFileCheckOptions
  private readonly piecesPerCheck: number
  private passedPieces = new Uint8Array()
  private expiresAtMs = 0
  /** The pieces whose last check has failed. */
  private readonly failures = new Map<number, IntegrityFailure>()
  /** The running check of each piece. */
  private readonly checks = new Map<number, Promise<void>>()

  constructor(options: CompletedFileCheckOptions) {
    const { piecesCount, pieceLengthBytes, files } = options.fileSet.layout.contents
    this.options = options
    this.piecesPerCheck = Math.ceil(
      Math.min(BYTES_PER_CHECK / pieceLengthBytes, (FILES_PER_CHECK * piecesCount) / files.length),
    )
  }

  /** Checks consecutive pieces, and returns the first failure. The result is void if the store has closed. */
  async findFailure(pieces: readonly number[]): Promise<IntegrityFailure | undefined> {
    if (performance.now() > this.expiresAtMs) {
      this.passedPieces = new Uint8Array(Math.ceil(this.options.fileSet.layout.contents.piecesCount / 8))
      this.expiresAtMs = performance.now() + RESULT_LIFETIME_MS
    }
    for (const piece of pieces) {
      await (this.needsCheck(piece) ? this.checkFrom(piece) : this.checks.get(piece))
      if (this.failures.has(piece)) return this.failures.get(piece)
    }
    const ahead = pieces.at(-1)! + this.piecesPerCheck
    if (this.needsCheck(ahead) && !this.failures.has(ahead)) void this.checkFrom(ahead)
    return undefined
  }

  async whenIdle(): Promise<void> {
    await Promise.all(this.checks.values())
  }

  private needsCheck(piece: number): boolean {
    const { fileSet, verifier, hasPiece } = this.options
    return (
      piece < fileSet.layout.contents.piecesCount &&
      !hasBit(this.passedPieces, piece) &&
      !this.checks.has(piece) &&
      hasPiece(piece) &&
      verifier.knowsExpectedHash(piece)
    )
  }

  private checkFrom(first: number): Promise<void> {
    const { options, checks, failures } = this
    const { verifier } = options
    const pieceIndexes = [first]
    for (let piece = first + 1; piece < first + this.piecesPerCheck; piece++)
      if (this.needsCheck(piece)) pieceIndexes.push(piece)
    const onHashed = (piece: number, hash: Uint8Array | null): void => {
      failures.delete(piece)
      if (verifier.matchesExpectedHash(piece, hash)) setBit(this.passedPieces, piece)
      else failures.set(piece, { piece, isUnreadable: hash === null })
    }
    const hashed = hashPieces({ ...options, pieceIndexes, hashKind: verifier.hashKind, onHashed })
    const check = hashed.finally(() => {
      for (const piece of pieceIndexes) checks.delete(piece)
    })
    for (const piece of pieceIndexes) checks.set(piece, check)
    return check
  }
}
