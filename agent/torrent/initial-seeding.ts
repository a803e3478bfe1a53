// Helps an initial seeder spread its pieces quickly. It suggests (BEP 6) to each unchoked peer pieces that no
// other peer has and that have not been uploaded yet, so that peers do not download the same piece at the
// same time. It stops once every piece has been uploaded or seen elsewhere.

import type { Spread } from './state/torrent.ts'
import { bytesOfBits, hasBit, setBit } from './state/bitfield.ts'
import type { Effects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Number of pieces suggested when a peer is unchoked. */
const SUGGESTED = 8
/** Maximum number of pieces scanned per suggestion. */
const MAX_SCAN = 256

/** Sends the initial suggestions to a peer that is about to be unchoked. */
export function suggestFirst(t: Torrent, peer: Peer, effects: Effects): void {
  if (!t.seeding || !peer.fast || peer.bits === null) return
  const { piecesCount } = t.contents
  const next = t.spread === null ? Math.floor(t.random() * piecesCount) : 0
  t.spread ??= { given: new Uint8Array(bytesOfBits(piecesCount)), left: piecesCount, next }
  for (let i = 0; i < SUGGESTED; i++) suggestOne(t, t.spread, peer, effects)
}

/** Records that a peer requested a piece's first block, and suggests another piece. */
export function givenTo(t: Torrent, peer: Peer, piece: number, effects: Effects): void {
  const { spread } = t
  if (spread === null || spread.left === 0) return
  give(spread, piece)
  if (peer.fast) suggestOne(t, spread, peer, effects)
}

function give(spread: Spread, piece: number): void {
  if (hasBit(spread.given, piece)) return
  setBit(spread.given, piece)
  spread.left--
}

function suggestOne(t: Torrent, spread: Spread, peer: Peer, effects: Effects): void {
  for (let scanned = 0; scanned < MAX_SCAN && spread.left > 0; scanned++) {
    const piece = spread.next
    spread.next = (piece + 1) % t.contents.piecesCount
    if (hasBit(spread.given, piece)) continue
    if (isElsewhere(t, piece)) give(spread, piece)
    else {
      effects.suggest(peer.number, piece)
      return
    }
  }
}

function isElsewhere(t: Torrent, piece: number): boolean {
  for (const { bits } of t.peers.values()) if (bits !== null && hasBit(bits, piece)) return true
  return false
}
