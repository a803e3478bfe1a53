// Compares resume data with the current state of the files. Pieces of unchanged files are trusted, and all
// other pieces that can be read must be hashed.

import { hasBit } from '../../torrent/state/bitfield.ts'
import { type FileStamp, isUnchanged } from '../fs/file-state.ts'
import type { Layout } from '../fs/layout.ts'
import type { Resume } from './resume.ts'

export type ResumeCheck = {
  readonly have: Uint8Array
  readonly partial: Map<number, Uint8Array>
  /** Pieces that must be hashed, in ascending order. */
  readonly toHash: readonly number[]
}

/**
 * Determines which pieces can be trusted without hashing. `stamps` is the current state of each file, indexed
 * like `Resume.stamps`.
 */
export function checkResume(
  layout: Layout,
  saved: Resume | null,
  stamps: readonly (FileStamp | null)[],
): ResumeCheck {
  const { files, piecesCount } = layout.contents
  const storageIndexOf = (file: number): number => (saved?.skipped.has(file) ? files.length : file)
  const have = saved === null ? new Uint8Array(Math.ceil(piecesCount / 8)) : Uint8Array.from(saved.have)
  const toHash: number[] = []
  let last = -1
  for (const file of files.keys()) {
    const storageIndex = storageIndexOf(file)
    const pieces = layout.piecesOf(file)
    if (
      pieces === null ||
      (saved !== null && isUnchanged(saved.stamps[storageIndex]!, stamps[storageIndex]!))
    )
      continue
    for (let piece = Math.max(pieces.first, last + 1); piece <= pieces.last; piece++) {
      have[piece >> 3]! &= ~(0x80 >> (piece & 7))
      if (layout.filesOf(piece).every((file) => stamps[storageIndexOf(file)] !== null)) toHash.push(piece)
    }
    last = Math.max(last, pieces.last)
  }
  const partial = new Map(saved?.partial)
  for (const piece of partial.keys())
    if (layout.filesOf(piece).some((file) => stamps[storageIndexOf(file)] === null)) partial.delete(piece)
  // Padding-only pieces are all zeros and need no download, but their hashes must still be checked.
  const missingPadding = layout.emptyPieces().filter((piece) => !hasBit(have, piece))
  return { have, partial, toHash: [...toHash, ...missingPadding].sort((a, b) => a - b) }
}
