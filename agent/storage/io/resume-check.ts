// Compares resume data with the current state of the files. Pieces of unchanged files are trusted, and all
// other pieces that can be read must be hashed.

import { hasBit } from '../../torrent/state/bitfield.ts'
import { type FileStatSnapshot, isFileStatUnchanged } from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import type { ResumeData } from './resume.ts'

export type ResumeCheckResult = {
  readonly trustedPiecesBitfield: Uint8Array
  readonly blockBitfieldByPartialPiece: Map<number, Uint8Array>
  /** Pieces that must be hashed, in ascending order. */
  readonly piecesToHash: readonly number[]
}

/**
 * Determines which pieces can be trusted without hashing. `stamps` is the current state of each file, indexed
 * like `ResumeData.fileStats`.
 */
export function compareResumeDataWithFiles(
  layout: FileLayout,
  saved: ResumeData | null,
  stamps: readonly (FileStatSnapshot | null)[],
): ResumeCheckResult {
  const { files, piecesCount } = layout.contents
  const storageIndexOf = (file: number): number => (saved?.skippedFileIndexes.has(file) ? files.length : file)
  const trustedPiecesBitfield =
    saved === null ? new Uint8Array(Math.ceil(piecesCount / 8)) : Uint8Array.from(saved.have)
  const toHash: number[] = []
  let last = -1
  for (const file of files.keys()) {
    const storageIndex = storageIndexOf(file)
    const pieces = layout.pieceRangeOfFile(file)
    if (
      pieces === null ||
      (saved !== null && isFileStatUnchanged(saved.fileStats[storageIndex]!, stamps[storageIndex]!))
    )
      continue
    for (let piece = Math.max(pieces.first, last + 1); piece <= pieces.last; piece++) {
      trustedPiecesBitfield[piece >> 3]! &= ~(0x80 >> (piece & 7))
      if (layout.filesOverlappingPiece(piece).every((file) => stamps[storageIndexOf(file)] !== null))
        toHash.push(piece)
    }
    last = Math.max(last, pieces.last)
  }
  const blockBitfieldByPartialPiece = new Map(saved?.partial)
  for (const piece of blockBitfieldByPartialPiece.keys())
    if (layout.filesOverlappingPiece(piece).some((file) => stamps[storageIndexOf(file)] === null))
      blockBitfieldByPartialPiece.delete(piece)
  // Padding-only pieces are all zeros and need no download, but their hashes must still be checked.
  const missingPadding = layout.paddingOnlyPieces().filter((piece) => !hasBit(trustedPiecesBitfield, piece))
  return {
    trustedPiecesBitfield,
    blockBitfieldByPartialPiece,
    piecesToHash: [...toHash, ...missingPadding].sort((a, b) => a - b),
  }
}
