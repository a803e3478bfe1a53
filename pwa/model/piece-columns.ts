// Maps a torrent's pieces to the columns of the piece map. A column may cover several pieces, or a piece
// several columns.

import type { PieceMap } from '@skep/wire/agent/control.ts'

export type Column = {
  /** Fraction of the column's pieces that are complete. */
  readonly have: number
  readonly hasPartial: boolean
  /** Number of connected peers that have the column's rarest missing piece. */
  readonly peers: number
}

export function groupPiecesIntoColumns({ count, have, partial, peers }: PieceMap, width: number): Column[] {
  const bits = decodeBase64(have)
  const seen = peers === null ? null : decodeBase64(peers)
  const partialPieces = new Set(partial)
  const has = (piece: number): boolean => ((bits[piece >> 3] ?? 0) & (128 >> (piece & 7))) !== 0
  return Array.from({ length: width }, (_, x) => {
    const from = Math.floor((x * count) / width)
    const to = Math.max(from + 1, Math.floor(((x + 1) * count) / width))
    let complete = 0
    let inProgress = false
    let rarest = 255
    for (let piece = from; piece < to; piece++) {
      if (has(piece)) complete++
      else rarest = Math.min(rarest, seen?.[piece] ?? 0)
      inProgress ||= partialPieces.has(piece)
    }
    return {
      have: complete / (to - from),
      hasPartial: inProgress,
      peers: complete === to - from ? 0 : rarest,
    }
  })
}

function decodeBase64(base64: string): Uint8Array {
  return Uint8Array.from(atob(base64), (c) => c.charCodeAt(0))
}
