// Helps an initial seeder spread its pieces quickly. It suggests (BEP 6) to each unchoked peer pieces that no
// other peer has and that have not been uploaded yet, so that peers do not download the same piece at the
// same time. It stops once every piece has been uploaded or seen elsewhere.

import { bytesOfBits, hasBit, setBit } from './state/bitfield.ts'
import type { Effects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import type { InitialSeedingState, Torrent } from './state/torrent.ts'

/** Number of pieces suggested when a peer is unchoked. */
const INITIAL_SUGGESTION_COUNT = 8
/** Maximum number of pieces scanned per suggestion. */
const MAX_PIECES_SCANNED = 256

/** Sends the initial suggestions to a peer that is about to be unchoked. */
export function sendInitialSuggestions(t: Torrent, peer: Peer, effects: Effects): void {
  if (!t.seeding || !peer.fast || peer.bitfield === null) return
  const { piecesCount } = t.contents
  const next = t.initialSeeding === null ? Math.floor(t.random() * piecesCount) : 0
  t.initialSeeding ??= { distributed: new Uint8Array(bytesOfBits(piecesCount)), remaining: piecesCount, next }
  for (let i = 0; i < INITIAL_SUGGESTION_COUNT; i++) suggestNextPiece(t, t.initialSeeding, peer, effects)
}

/** Records that a peer requested a piece's first block, and suggests another piece. */
export function recordUpload(t: Torrent, peer: Peer, piece: number, effects: Effects): void {
  const { initialSeeding: state } = t
  if (state === null || state.remaining === 0) return
  markDistributed(state, piece)
  if (peer.fast) suggestNextPiece(t, state, peer, effects)
}

function markDistributed(state: InitialSeedingState, piece: number): void {
  if (hasBit(state.distributed, piece)) return
  setBit(state.distributed, piece)
  state.remaining--
}

function suggestNextPiece(t: Torrent, state: InitialSeedingState, peer: Peer, effects: Effects): void {
  for (let scanned = 0; scanned < MAX_PIECES_SCANNED && state.remaining > 0; scanned++) {
    const piece = state.next
    state.next = (piece + 1) % t.contents.piecesCount
    if (hasBit(state.distributed, piece)) continue
    if (isDistributed(t, piece)) markDistributed(state, piece)
    else {
      effects.suggest(peer.number, piece)
      return
    }
  }
}

function isDistributed(t: Torrent, piece: number): boolean {
  for (const { bitfield } of t.peers.values()) if (bitfield !== null && hasBit(bitfield, piece)) return true
  return false
}
