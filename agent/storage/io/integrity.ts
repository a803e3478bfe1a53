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

export class DamagedPieceError extends Error {}

export class IntegrityCheck {
  private readonly options: CompletedFileCheckOptions
  private passedPieces = new Uint8Array()
  private readonly piecesPerCheck: number
  private expiresAtMs = 0
  /** The running check of each piece. */
  private readonly checks = new Map<number, Promise<void>>()

  constructor(options: CompletedFileCheckOptions) {
    const { piecesCount, pieceLengthBytes, files } = options.fileSet.layout.contents
    this.options = options
    this.piecesPerCheck = Math.ceil(
      Math.min(BYTES_PER_CHECK / pieceLengthBytes, (FILES_PER_CHECK * piecesCount) / files.length),
    )
  }

  /** Returns the first of these stored pieces that fails its hash or cannot be read, if there is one. */
  async findDamaged(pieces: readonly number[]): Promise<number | undefined> {
    const { fileSet, verifier } = this.options
    if (performance.now() > this.expiresAtMs && this.checks.size === 0) {
      this.passedPieces = new Uint8Array(Math.ceil(fileSet.layout.contents.piecesCount / 8))
      this.expiresAtMs = performance.now() + RESULT_LIFETIME_MS
    }
    const { passedPieces } = this
    const ahead = pieces.at(-1)! + this.piecesPerCheck
    if (this.needsCheck(ahead)) void this.checkFrom(ahead)
    for (const piece of pieces) {
      if (hasBit(passedPieces, piece) || !verifier.knowsExpectedHash(piece)) continue
      await (this.checks.get(piece) ?? this.checkFrom(piece))
      if (!hasBit(passedPieces, piece)) return piece
    }
    return undefined
  }

  private needsCheck(piece: number): boolean {
    const { fileSet, hasPiece } = this.options
    const isStored = piece < fileSet.layout.contents.piecesCount && hasPiece(piece)
    return isStored && !hasBit(this.passedPieces, piece) && !this.checks.has(piece)
  }

  private checkFrom(first: number): Promise<void> {
    const { options, checks, passedPieces } = this
    const { verifier } = options
    const pieceIndexes = [first]
    for (let piece = first + 1; piece < first + this.piecesPerCheck; piece++)
      if (this.needsCheck(piece)) pieceIndexes.push(piece)
    const onHashed = (piece: number, hash: Uint8Array | null): void => {
      if (verifier.matchesExpectedHash(piece, hash)) setBit(passedPieces, piece)
    }
    const check = hashPieces({ ...options, pieceIndexes, hashKind: verifier.hashKind, onHashed }).finally(
      () => {
        for (const piece of pieceIndexes) checks.delete(piece)
      },
    )
    for (const piece of pieceIndexes) checks.set(piece, check)
    return check
  }
}
