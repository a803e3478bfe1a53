// Compares resume data with the current state of the files. Pieces of unchanged files are trusted, and all
// other pieces that can be read must be hashed.

import { clearBit, hasBit } from '../../torrent/state/bitfield.ts'
import { type FileStatSnapshot, isFileStatUnchanged } from '../fs/file-state.ts'
import type { FileLayout } from '../fs/layout.ts'
import type { ResumeData } from './resume.ts'

/**
 * Returns the pieces that can be trusted, and in ascending order those to hash. `stamps` is the current state
 * of each file, indexed like `ResumeData.fileStats`.
 */
export function compareResumeDataWithFiles(
  layout: FileLayout,
  saved: ResumeData | null,
  stamps: readonly (FileStatSnapshot | null)[],
) {
  const { files, piecesCount } = layout.contents
  const storageIndexOf = (file: number): number => (saved?.skippedFiles.has(file) ? files.length : file)
  const trustedPieces =
    saved === null ? new Uint8Array(Math.ceil(piecesCount / 8)) : Uint8Array.from(saved.have)
  const partial = new Map(saved?.partial)
  const piecesToHash: number[] = []
  for (let piece = 0; piece < piecesCount; piece++) {
    const stored = layout.filesOverlappingPiece(piece).map(storageIndexOf)
    const isUnchanged = stored.every((file) => isFileStatUnchanged(saved?.fileStats[file], stamps[file]))
    if (!isUnchanged) clearBit(trustedPieces, piece)
    if (stored.some((file) => stamps[file] === null)) partial.delete(piece)
    // Padding-only pieces are all zeros and need no download, but their hashes must still be checked.
    else if (stored.length === 0 ? !hasBit(trustedPieces, piece) : !isUnchanged) piecesToHash.push(piece)
  }
  return { trustedPieces, partial, piecesToHash }
}
