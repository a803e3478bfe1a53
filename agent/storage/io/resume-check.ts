// Compares resume data with the current state of the files. Pieces of unchanged files are trusted, and all
// other pieces that can be read must be hashed.

import { clearBit, hasBit } from '../../torrent/state/bitfield.ts'
import { type FileStatSnapshot, isFileStatUnchanged } from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import type { ResumeData } from './resume.ts'

export type ResumeCheckResult = {
  readonly trustedPieces: Uint8Array
  readonly partial: Map<number, Uint8Array>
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
  const storageIndexOf = (file: number): number => (saved?.skippedFiles.has(file) ? files.length : file)
  const trustedPieces =
    saved === null ? new Uint8Array(Math.ceil(piecesCount / 8)) : Uint8Array.from(saved.have)
  const toHash: number[] = []
  let last = -1
  for (const file of files.keys()) {
    const storageIndex = storageIndexOf(file)
    if (saved !== null && isFileStatUnchanged(saved.fileStats[storageIndex]!, stamps[storageIndex]!)) continue
    for (const piece of layout.piecesOfFile(file)) {
      if (piece <= last) continue
      last = piece
      clearBit(trustedPieces, piece)
      if (layout.filesOverlappingPiece(piece).every((file) => stamps[storageIndexOf(file)] !== null))
        toHash.push(piece)
    }
  }
  const partial = new Map(saved?.partial)
  for (const piece of partial.keys())
    if (layout.filesOverlappingPiece(piece).some((file) => stamps[storageIndexOf(file)] === null))
      partial.delete(piece)
  // Padding-only pieces are all zeros and need no download, but their hashes must still be checked.
  const missingPadding = layout.paddingOnlyPieces().filter((piece) => !hasBit(trustedPieces, piece))
  return {
    trustedPieces,
    partial,
    piecesToHash: [...toHash, ...missingPadding].sort((a, b) => a - b),
  }
}
