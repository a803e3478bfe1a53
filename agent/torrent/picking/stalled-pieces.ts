// Evicts stalled partial pieces, whose peers have left, choked us or rejected them. Without eviction they
// could occupy all buffers and block peers that have other pieces. A piece with outstanding requests is never
// evicted.

import type { Effects } from '../state/events.ts'
import type { PartialPiece } from '../state/partial-piece.ts'
import type { Peer } from '../state/peer.ts'
import type { Torrent } from '../state/torrent.ts'
import { mayRequestFromPartial, returnPieceToPicker } from './interest.ts'

/** A piece that has received blocks is kept for this long after its last progress. */
const STALLED_AFTER_MS = 10_000

/** Marks a partial piece that its peer cannot finish, so that its buffer may be evicted immediately. */
export function markPieceStalled(t: Torrent, piece: number): void {
  const partial = t.inFlight.get(piece)
  if (partial !== null) partial.lastProgressMs = t.nowMs - STALLED_AFTER_MS
}

/**
 * Frees a buffer for this peer by evicting the stalled piece with the fewest blocks. Returns false if there
 * is none.
 */
export function evictStalledPiece(t: Torrent, peer: Peer, effects: Effects): boolean {
  let victim: PartialPiece | null = null
  for (const partial of t.inFlight.piecesWithFreeBlocks) {
    if (
      partial.freeCount + partial.receivedCount < partial.blockCount ||
      mayRequestFromPartial(peer, partial)
    )
      continue
    if (partial.receivedCount > 0 && t.nowMs - partial.lastProgressMs < STALLED_AFTER_MS) continue
    if (victim === null || partial.receivedCount < victim.receivedCount) victim = partial
  }
  if (victim === null) return false
  const { piece } = victim
  for (let block = 0; block < victim.blockCount; block++)
    if (victim.receivedFrom[block] !== 0) t.wastedBytes += victim.blockLengthOf(block)
  t.inFlight.endPiece(victim)
  effects.discard(piece)
  returnPieceToPicker(t, piece)
  return true
}
