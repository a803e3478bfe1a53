// Tracks which peers have pieces that we want. Per-peer counters are updated as pieces are announced, started
// and finished, so the picker never searches a peer that has nothing to offer.

import { bytesOfBits, clearBit, hasBit, isValidBitfield, setBit } from '../state/bitfield.ts'
import type { Effects } from '../state/events.ts'
import type { PartialPiece } from '../state/partial-piece.ts'
import type { Peer } from '../state/peer.ts'
import { priorityOfPieces } from '../state/priorities.ts'
import type { Torrent } from '../state/torrent.ts'

/** True if the peer has a wanted piece whose download has not started yet. */
export const hasStartablePiece = (t: Torrent, peer: Peer): boolean =>
  (peer.bitfield === null ? t.picker.startableCount : peer.startablePieces) > 0

export const peerHasPiece = (peer: Peer, piece: number): boolean =>
  peer.bitfield === null || hasBit(peer.bitfield, piece)

/** True if blocks of the partial piece may be requested from the peer. */
export const mayRequestFromPartial = (peer: Peer, partial: PartialPiece): boolean =>
  (partial.exclusivePeer === 0 ? !peer.onParole : partial.exclusivePeer === peer.number) &&
  peerHasPiece(peer, partial.piece)

/**
 * True if the peer has a piece that we want. Rejected pieces still count, because losing interest would cost
 * us the peer's upload slot.
 */
const hasWantedPiece = (t: Torrent, peer: Peer): boolean =>
  (peer.bitfield === null ? t.picker.missingCount : peer.wantedPieces) > 0 ||
  peer.rejectedPieces.some((piece) => t.picker.wants(piece))

/** Records that the peer has a piece. Returns false if that was already known. */
export function addPeerPiece(t: Torrent, peer: Peer, piece: number): boolean {
  if (peer.bitfield === null || hasBit(peer.bitfield, piece)) return false
  setBit(peer.bitfield, piece)
  peer.pieces++
  t.picker.addAvailability(piece, 1)
  if (t.picker.wants(piece)) peer.wantedPieces++
  if (t.picker.isStartable(piece)) peer.startablePieces++
  return true
}

/** Records the peer's bitfield. Returns false if it is invalid for this torrent. */
export function applyBitfield(t: Torrent, peer: Peer, bits: Uint8Array): boolean {
  if (!isValidBitfield(bits, t.contents.piecesCount)) return false
  for (let piece = 0; piece < t.contents.piecesCount; piece++)
    if (bits[piece >> 3] === 0) piece |= 7
    else if (hasBit(bits, piece)) addPeerPiece(t, peer, piece)
  if (peer.pieces === t.contents.piecesCount) {
    removeAvailability(t, peer)
    markSeeder(t, peer)
  }
  return true
}

export function markSeeder(t: Torrent, peer: Peer): void {
  peer.bitfield = null
  peer.pieces = t.contents.piecesCount
}

/** Records that the peer no longer has a piece. Returns false if it was not known to have it. */
export function removePeerPiece(t: Torrent, peer: Peer, piece: number): boolean {
  if (peer.bitfield === null) {
    const { piecesCount } = t.contents
    peer.bitfield = new Uint8Array(bytesOfBits(piecesCount))
    peer.pieces = 0
    peer.wantedPieces = 0
    peer.startablePieces = 0
    for (let other = 0; other < piecesCount; other++) if (other !== piece) addPeerPiece(t, peer, other)
  } else {
    if (!hasBit(peer.bitfield, piece)) return false
    clearBit(peer.bitfield, piece)
    peer.pieces--
    t.picker.addAvailability(piece, -1)
    if (t.picker.wants(piece)) peer.wantedPieces--
    if (t.picker.isStartable(piece)) peer.startablePieces--
  }
  return true
}

/** Removes the peer's pieces from the availability counts. */
export function removeAvailability(t: Torrent, peer: Peer): void {
  if (peer.bitfield !== null && peer.pieces > 0)
    for (let piece = 0; piece < t.contents.piecesCount; piece++)
      if (hasBit(peer.bitfield, piece)) t.picker.addAvailability(piece, -1)
}

/** Updates the peers' counters when a piece can no longer be started (-1) or can be again (+1). */
export function adjustStartableCounts(t: Torrent, piece: number, delta: number): void {
  for (const peer of t.peers.values())
    if (peer.bitfield !== null && hasBit(peer.bitfield, piece)) peer.startablePieces += delta
}

/** Returns a started or lost piece to the picker. */
export function returnPieceToPicker(t: Torrent, piece: number): void {
  t.picker.release(piece)
  if (t.picker.isStartable(piece)) adjustStartableCounts(t, piece, 1)
}

/** Updates the peers' counters when a piece is no longer wanted (-1) or is wanted again (+1). */
export function adjustWantedCounts(t: Torrent, piece: number, delta: number): void {
  for (const peer of t.peers.values())
    if (peer.bitfield !== null && hasBit(peer.bitfield, piece)) peer.wantedPieces += delta
}

/** Sends `interested` or `not interested` if our interest in the peer has changed. */
export function updateInterest(t: Torrent, peer: Peer, effects: Effects): void {
  const interesting = hasWantedPiece(t, peer) && !t.paused
  if (interesting === peer.amInterested) return
  peer.amInterested = interesting
  if (interesting) effects.interested(peer.number)
  else effects.notInterested(peer.number)
}

/** Applies new file priorities. Pieces already started are finished even if they are no longer wanted. */
export function applyFilePriorities(t: Torrent, files: readonly number[] | null, effects: Effects): void {
  t.priorities = priorityOfPieces(t.contents, files)
  t.rebuildPicker()
  for (const peer of t.peers.values()) updateInterest(t, peer, effects)
}
