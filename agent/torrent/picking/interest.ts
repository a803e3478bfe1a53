// Tracks which peers have pieces that we want. Per-peer counters are updated as pieces are announced, started
// and finished, so the picker never searches a peer that has nothing to offer.

import type { PartialPiece } from '../state/partial-piece.ts'
import { priorityOfPieces } from '../state/priorities.ts'
import { bytesOfBits, clearBit, hasBit, isValidBitfield, setBit } from '../state/bitfield.ts'
import type { Effects } from '../state/events.ts'
import type { Peer } from '../state/peer.ts'
import type { Torrent } from '../state/torrent.ts'

/** True if the peer has a piece that can be started. */
export const canBegin = (t: Torrent, peer: Peer): boolean =>
  (peer.bits === null ? t.picker.open : peer.open) > 0

export const has = (peer: Peer, piece: number): boolean => peer.bits === null || hasBit(peer.bits, piece)

/** True if blocks of the partial piece may be requested from the peer. */
export const mayJoin = (peer: Peer, partial: PartialPiece): boolean =>
  (partial.only === 0 ? !peer.parole : partial.only === peer.number) && has(peer, partial.piece)

/**
 * True if the peer has a piece that we want. Rejected pieces still count, because losing interest would cost
 * us the peer's upload slot.
 */
const isWanted = (t: Torrent, peer: Peer): boolean =>
  (peer.bits === null ? t.picker.missing : peer.wanted) > 0 ||
  peer.refused.some((piece) => t.picker.wants(piece))

/** Records that the peer has a piece. Returns false if that was already known. */
export function addPeerPiece(t: Torrent, peer: Peer, piece: number): boolean {
  if (peer.bits === null || hasBit(peer.bits, piece)) return false
  setBit(peer.bits, piece)
  peer.pieces++
  t.picker.seen(piece, 1)
  if (t.picker.wants(piece)) peer.wanted++
  if (t.picker.isOpen(piece)) peer.open++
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
  peer.bits = null
  peer.pieces = t.contents.piecesCount
}

/** Records that the peer no longer has a piece. Returns false if it was not known to have it. */
export function removePeerPiece(t: Torrent, peer: Peer, piece: number): boolean {
  if (peer.bits === null) {
    const { piecesCount } = t.contents
    peer.bits = new Uint8Array(bytesOfBits(piecesCount))
    peer.pieces = 0
    peer.wanted = 0
    peer.open = 0
    for (let one = 0; one < piecesCount; one++) if (one !== piece) addPeerPiece(t, peer, one)
  } else {
    if (!hasBit(peer.bits, piece)) return false
    clearBit(peer.bits, piece)
    peer.pieces--
    t.picker.seen(piece, -1)
    if (t.picker.wants(piece)) peer.wanted--
    if (t.picker.isOpen(piece)) peer.open--
  }
  return true
}

/** Removes the peer's pieces from the availability counts. */
export function removeAvailability(t: Torrent, peer: Peer): void {
  if (peer.bits !== null && peer.pieces > 0)
    for (let piece = 0; piece < t.contents.piecesCount; piece++)
      if (hasBit(peer.bits, piece)) t.picker.seen(piece, -1)
}

/** Updates the peers' counters when a piece can no longer be started (-1) or can be again (+1). */
export function countOpen(t: Torrent, piece: number, by: number): void {
  for (const peer of t.peers.values()) if (peer.bits !== null && hasBit(peer.bits, piece)) peer.open += by
}

/** Returns a started or lost piece to the picker. */
export function reopen(t: Torrent, piece: number): void {
  t.picker.giveBack(piece)
  if (t.picker.isOpen(piece)) countOpen(t, piece, 1)
}

/** Updates the peers' counters when a piece is no longer wanted (-1) or is wanted again (+1). */
export function countWanted(t: Torrent, piece: number, by: number): void {
  for (const peer of t.peers.values()) if (peer.bits !== null && hasBit(peer.bits, piece)) peer.wanted += by
}

/** Sends `interested` or `not interested` if our interest in the peer has changed. */
export function updateInterest(t: Torrent, peer: Peer, effects: Effects): void {
  const interesting = isWanted(t, peer) && !t.paused
  if (interesting === peer.interesting) return
  peer.interesting = interesting
  if (interesting) effects.interested(peer.number)
  else effects.notInterested(peer.number)
}

/** Applies new file priorities. Pieces already started are finished even if they are no longer wanted. */
export function prioritize(t: Torrent, files: readonly number[] | null, effects: Effects): void {
  t.priorities = priorityOfPieces(t.contents, files)
  t.search()
  for (const peer of t.peers.values()) updateInterest(t, peer, effects)
}
