// Handles whole pieces: verification results, pieces lost on disk, partial pieces from resume data, and
// completion of the torrent.

import { dropUseless } from './admission.ts'
import { countStartable, countWanted, reopen, updateInterest } from './picking/interest.ts'
import { onHashFailure, onHashSuccess } from './smart-ban.ts'
import { clearBit, hasBit, setBit } from './state/bitfield.ts'
import type { Effects } from './state/events.ts'
import type { Torrent } from './state/torrent.ts'

export function verified(
  t: Torrent,
  piece: number,
  ok: boolean,
  hashes: Uint8Array | null,
  effects: Effects,
): void {
  const partial = t.inFlight.get(piece)
  if (partial === null) return
  t.freed = true
  if (ok) {
    onHashSuccess(t, partial, hashes, effects)
    t.inFlight.end(partial)
    markComplete(t, piece, effects)
  } else {
    onHashFailure(t, partial, hashes, effects)
    t.inFlight.end(partial)
    reopen(t, piece)
  }
}

/** Marks a verified piece as complete and sends `have` to all peers. */
function markComplete(t: Torrent, piece: number, effects: Effects): void {
  if (t.picker.wants(piece)) countWanted(t, piece, -1)
  t.picker.finish(piece)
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
    for (const peer of t.peers.values()) dropUseless(t, peer, effects)
  }
}

/**
 * Handles a piece lost on disk. A `have` cannot be retracted, so requests for the piece are rejected from now
 * on.
 */
export function lost(t: Torrent, piece: number, effects: Effects): void {
  if (piece >= t.contents.piecesCount || !hasBit(t.have, piece)) return
  clearBit(t.have, piece)
  t.havePieces--
  if (t.picker.isActive) {
    reopen(t, piece)
    if (t.picker.wants(piece)) countWanted(t, piece, 1)
  } else t.rebuildPicker()
  updateCompletion(t, effects)
  for (const peer of t.peers.values()) updateInterest(t, peer, effects)
}

/** Restores a partial piece from resume data. `blocks` is a bitfield of the blocks in its buffer. */
export function restore(t: Torrent, piece: number, blocks: Uint8Array, effects: Effects): void {
  if (!t.picker.isStartable(piece) || t.inFlight.isFull) {
    effects.discard(piece)
    return
  }
  t.picker.take(piece)
  countStartable(t, piece, -1)
  const partial = t.inFlight.begin(piece, t.lengthOf(piece), t.nowMs)
  partial.restore((block) => (blocks[block >> 3] ?? 0) !== 0 && hasBit(blocks, block))
  t.inFlight.updateOpen(partial)
  if (partial.receivedCount === partial.blocks) effects.verify(piece, false)
}
