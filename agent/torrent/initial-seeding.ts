// Helps an initial seeder spread its pieces quickly. It suggests (BEP 6) to each unchoked peer pieces that no
// other peer has and that have not been uploaded yet, so that peers do not download the same piece at the
// same time. It stops once every piece has been uploaded or seen elsewhere.

import { bitfieldByteLength, hasBit, setBit } from './state/bitfield.ts'
import type { TorrentEffects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import type { InitialSeedingState, Torrent } from './state/torrent.ts'

/** Number of pieces suggested when a peer is unchoked. */
const PIECES_SUGGESTED_ON_UNCHOKE = 8
/** Maximum number of pieces scanned per suggestion. */
const MAX_SCANNED_PER_SUGGESTION = 256

/** While seeding, suggests (BEP 6) pieces that no other peer has to a peer that is about to be unchoked. */
export function sendInitialSuggestions(t: Torrent, peer: Peer, effects: TorrentEffects): void {
  if (!t.hasAllPieces || !peer.supportsFastExtension || peer.bitfield === null) return
  const { piecesCount } = t.contents
  const nextPieceToSuggest = t.initialSeeding === null ? Math.floor(t.random() * piecesCount) : 0
  t.initialSeeding ??= {
    distributedBitfield: new Uint8Array(bitfieldByteLength(piecesCount)),
    undistributedPieceCount: piecesCount,
    nextPieceToSuggest,
  }
  for (let i = 0; i < PIECES_SUGGESTED_ON_UNCHOKE; i++) suggestNextPiece(t, t.initialSeeding, peer, effects)
}

/** Records that a peer requested a piece's first block, and suggests another piece. */
export function recordUploadAndSuggestNext(
  t: Torrent,
  peer: Peer,
  piece: number,
  effects: TorrentEffects,
): void {
  const { initialSeeding: state } = t
  if (state === null || state.undistributedPieceCount === 0) return
  markPieceDistributed(state, piece)
  if (peer.supportsFastExtension) suggestNextPiece(t, state, peer, effects)
}

function markPieceDistributed(state: InitialSeedingState, piece: number): void {
  if (hasBit(state.distributedBitfield, piece)) return
  setBit(state.distributedBitfield, piece)
  state.undistributedPieceCount--
}

function suggestNextPiece(t: Torrent, state: InitialSeedingState, peer: Peer, effects: TorrentEffects): void {
  for (
    let scanned = 0;
    scanned < MAX_SCANNED_PER_SUGGESTION && state.undistributedPieceCount > 0;
    scanned++
  ) {
    const piece = state.nextPieceToSuggest
    state.nextPieceToSuggest = (piece + 1) % t.contents.piecesCount
    if (hasBit(state.distributedBitfield, piece)) continue
    if (anyLeecherHasPiece(t, piece)) markPieceDistributed(state, piece)
    else {
      effects.sendSuggestPiece(peer.peerNumber, piece)
      return
    }
  }
}

function anyLeecherHasPiece(t: Torrent, piece: number): boolean {
  for (const { bitfield } of t.peers.values()) if (bitfield !== null && hasBit(bitfield, piece)) return true
  return false
}
