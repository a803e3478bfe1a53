// Handles whole pieces: verification results, pieces lost on disk, partial pieces from resume data, and
// completion of the torrent.

import { dropIfUseless } from './admission.ts'
import {
  adjustStartableCounts,
  adjustWantedCounts,
  returnPieceToPicker,
  updateInterest,
} from './picking/interest.ts'
import { onHashFailure, onHashSuccess } from './smart-ban.ts'
import { clearBit, hasBit, setBit } from './state/bitfield.ts'
import type { Effects } from './state/events.ts'
import type { Torrent } from './state/torrent.ts'

export function onPieceVerified(
  t: Torrent,
  piece: number,
  ok: boolean,
  hashes: Uint8Array | null,
  effects: Effects,
): void {
  const partial = t.inFlight.get(piece)
  if (partial === null) return
  t.hasFreedBlocks = true
  if (ok) {
    onHashSuccess(t, partial, hashes, effects)
    t.inFlight.endPiece(partial)
    markComplete(t, piece, effects)
  } else {
    onHashFailure(t, partial, hashes, effects)
    t.inFlight.endPiece(partial)
    returnPieceToPicker(t, piece)
  }
}

/** Marks a verified piece as complete and sends `have` to all peers. */
function markComplete(t: Torrent, piece: number, effects: Effects): void {
  if (t.picker.wants(piece)) adjustWantedCounts(t, piece, -1)
  t.picker.markComplete(piece)
  setBit(t.have, piece)
  t.havePieces++
  for (const peer of t.peers.values()) {
    effects.have(peer.number, piece, peer.bitfield !== null && !hasBit(peer.bitfield, piece))
    updateInterest(t, peer, effects)
  }
  updateCompletion(t, effects)
}

/** Updates the torrent's completion state and handles the transition in either direction. */
export function updateCompletion(t: Torrent, effects: Effects): void {
  if (t.picker.missingCount > 0) {
    if (t.complete) t.candidates.resetBackoff()
    t.complete = false
  } else if (!t.complete) {
    t.complete = true
    t.picker.deactivate()
    t.inFlight.releaseIfIdle()
    effects.onComplete()
    for (const peer of t.peers.values()) dropIfUseless(t, peer, effects)
  }
}

/**
 * Handles a piece lost on disk. A `have` cannot be retracted, so requests for the piece are rejected from now
 * on.
 */
export function onPieceLost(t: Torrent, piece: number, effects: Effects): void {
  if (piece >= t.contents.piecesCount || !hasBit(t.have, piece)) return
  clearBit(t.have, piece)
  t.havePieces--
  if (t.picker.isActive) {
    returnPieceToPicker(t, piece)
    if (t.picker.wants(piece)) adjustWantedCounts(t, piece, 1)
  } else t.rebuildPicker()
  updateCompletion(t, effects)
  for (const peer of t.peers.values()) updateInterest(t, peer, effects)
}

/** Restores a partial piece from resume data. `blocks` is a bitfield of the blocks in its buffer. */
export function restorePartialPiece(t: Torrent, piece: number, blocks: Uint8Array, effects: Effects): void {
  if (!t.picker.isStartable(piece) || t.inFlight.isFull) {
    effects.discard(piece)
    return
  }
  t.picker.markStarted(piece)
  adjustStartableCounts(t, piece, -1)
  const partial = t.inFlight.beginPiece(piece, t.lengthOf(piece), t.nowMs)
  partial.restore((block) => (blocks[block >> 3] ?? 0) !== 0 && hasBit(blocks, block))
  t.inFlight.updateOpen(partial)
  if (partial.receivedCount === partial.blockCount) effects.verify(piece, false)
}
