// In-order piece selection for streaming readers and sequential mode. Nothing is reserved: a peer that has
// none of these pieces falls back to rarest-first.

import { hasBit } from '../state/bitfield.ts'
import type { Peer } from '../state/peer.ts'
import type { ReaderRange, Torrent } from '../state/torrent.ts'

/** Read-ahead window, in pieces after the first missing one. */
const READ_AHEAD_PIECES = 64
/** Maximum number of streaming readers per torrent. A new one evicts the oldest. */
const MAX_READERS = 16

/** Sets the range of pieces that a streaming reader wants. `last < first` removes the reader. */
export function setReaderRange(t: Torrent, reader: number, first: number, last: number): void {
  t.readers.delete(reader)
  if (last < first) return
  if (t.readers.size >= MAX_READERS) t.readers.delete(t.readers.keys().next().value!)
  t.readers.set(reader, { first: Math.max(0, first), last: Math.min(last, t.contents.piecesCount - 1) })
}

/** Returns the next in-order piece to start with this peer, or -1. */
export function nextSequentialPiece(t: Torrent, peer: Peer): number {
  for (const reader of t.readers.values()) {
    const piece = firstStartablePiece(t, peer, reader)
    if (piece >= 0) return piece
  }
  return t.sequential === null ? -1 : firstStartablePiece(t, peer, t.sequential)
}

function firstStartablePiece(t: Torrent, peer: Peer, reader: ReaderRange): number {
  advanceReader(t, reader)
  const last = Math.min(reader.last, reader.first + READ_AHEAD_PIECES)
  for (let piece = reader.first; piece <= last; piece++)
    if (t.picker.isStartable(piece) && (peer.bitfield === null || hasBit(peer.bitfield, piece))) return piece
  return -1
}

/** Skips pieces that are complete or unwanted. A piece lost behind this position is picked normally. */
function advanceReader(t: Torrent, reader: ReaderRange): void {
  while (reader.first <= reader.last && !t.picker.wants(reader.first)) reader.first++
}

/** Returns the piece that a streaming reader is waiting for, or -1. */
export function pieceBlockingReader(t: Torrent, reader: ReaderRange): number {
  advanceReader(t, reader)
  return reader.first <= reader.last ? reader.first : -1
}
