// Derives piece priorities from the user's file priorities.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'

/**
 * Returns each piece's priority, which is the highest of the files that it overlaps. Returns null if `files`
 * is null (all normal).
 */
export function priorityOfPieces(contents: Contents, files: readonly number[] | null): Uint8Array | null {
  if (files === null) return null
  const priorities = new Uint8Array(contents.piecesCount)
  contents.files.forEach(({ lengthBytes, offsetBytes, padding }, index) => {
    if (lengthBytes === 0 || padding) return
    const priority = Math.max(0, Math.min(files[index] ?? 2, 3))
    const last = Math.floor((offsetBytes + lengthBytes - 1) / contents.pieceLengthBytes)
    for (let piece = Math.floor(offsetBytes / contents.pieceLengthBytes); piece <= last; piece++)
      if (priorities[piece]! < priority) priorities[piece] = priority
  })
  return priorities
}
