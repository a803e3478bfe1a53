// Piece selection for web seeds (BEP 19). They get runs of consecutive pieces instead of the rarest ones, so
// that one HTTP response covers many pieces.

import type { PartialPiece } from '../state/partial-piece.ts'
import type { Peer } from '../state/peer.ts'
import type { Torrent } from '../state/torrent.ts'
import { hasStartablePiece, peerHasPiece } from './interest.ts'

/**
 * Returns the piece that follows the web seed's last one, or else the start of a new run of consecutive
 * pieces. `best` is the piece that the rarest-first picker chose.
 */
export function nextInRun(t: Torrent, peer: Peer, best: number): number {
  const priority = t.priorities?.[best]
  const isEligible = (piece: number): boolean =>
    piece >= 0 &&
    piece < t.contents.piecesCount &&
    t.picker.isStartable(piece) &&
    peerHasPiece(peer, piece) &&
    t.priorities?.[piece] === priority
  if (peer.lastPiece >= 0 && isEligible(peer.lastPiece + 1)) return peer.lastPiece + 1
  let first = best
  while (isEligible(first - 1)) first--
  // Do not start at the piece that another web seed needs next, which would cut its HTTP response short.
  const before = first > 0 ? t.inFlight.get(first - 1) : null
  return before !== null && before.startedBy !== peer.number && t.peers.get(before.startedBy)?.webSeed
    ? best
    : first
}

/** True if no block of this partial piece is currently requested from any peer. */
const isAbandoned = (partial: PartialPiece): boolean =>
  partial.freeCount + partial.receivedCount === partial.blockCount

/**
 * True if pieces must be requested from the web seed in ascending order, because it ignores `Range`. Also
 * true for a new web seed while there are partial pieces without requests: if it turns out to ignore `Range`,
 * skipping them would mean reading the file twice.
 */
export const needsInOrderPieces = (t: Torrent, peer: Peer): boolean =>
  peer.ignoresRange || (peer.lastPiece < 0 && t.inFlight.piecesWithFreeBlocks.some(isAbandoned))

/**
 * For a server that ignores `Range`, returns the next piece in the torrent's order that needs requests, or
 * -1. Going back means reading the file again from its start, so it happens only after the last piece.
 */
export function nextInOrder(t: Torrent, peer: Peer): number {
  const { piecesCount } = t.contents
  const start = Math.max(0, peer.lastPiece)
  const distance = (piece: number): number => (piece - start + piecesCount) % piecesCount
  let nearest = piecesCount
  for (const partial of t.inFlight.piecesWithFreeBlocks) {
    const mayContinue = partial.startedBy === peer.number || isAbandoned(partial)
    if (
      mayContinue &&
      peerHasPiece(peer, partial.piece) &&
      (partial.exclusivePeer === 0 || partial.exclusivePeer === peer.number)
    )
      nearest = Math.min(nearest, distance(partial.piece))
  }
  // With all buffers in use, an idle web seed must finish an abandoned piece instead.
  const mayBegin =
    hasStartablePiece(t, peer) &&
    !(t.inFlight.isFull && peer.outstandingRequests === 0 && nearest < piecesCount)
  for (let step = 0; mayBegin && step < nearest; step++) {
    const piece = (start + step) % piecesCount
    if (t.picker.isStartable(piece) && peerHasPiece(peer, piece)) return piece
  }
  return nearest < piecesCount ? (start + nearest) % piecesCount : -1
}
