// What peers ask of us: answered in their order, within a bound, and only where they are served. Refuses: to
// choose who is served (choker.ts) and to read a byte.

import { hasBit } from './bits.ts'
import { ban, bother } from './blame.ts'
import type { Effects } from './events.ts'
import type { Peer } from './peer.ts'
import { givenTo } from './spread.ts'
import type { Torrent } from './torrent.ts'

/** Requests that a peer may have waiting here; we say so in `reqq` (BEP 10). */
const SERVING_MOST = 1000
/** Bytes in one request: clients that ask for more are dropped by most others, too. */
const REQUEST_MOST_BYTES = 128 * 1024

export function request(
  t: Torrent,
  peer: Peer,
  piece: number,
  begin: number,
  length: number,
  effects: Effects,
): void {
  if (
    piece >= t.contents.piecesCount ||
    length === 0 ||
    length > REQUEST_MOST_BYTES ||
    begin + length > t.lengthOf(piece)
  )
    ban(t, peer, 'requested a block out of range', effects)
  else if (
    (peer.choked && !peer.gifts?.includes(piece)) ||
    peer.serving >= SERVING_MOST ||
    !hasBit(t.have, piece)
  ) {
    // Requests may cross a choke on their way.
    bother(t, peer, 1, effects)
    if (peer.fast) effects.reject(peer.number, piece, begin, length)
  } else {
    peer.serving++
    if (begin === 0) givenTo(t, peer, piece, effects)
    effects.serve(peer.number, piece, begin, length)
  }
}

export function served(t: Torrent, peer: Peer, blocks: number, bytes: number): void {
  peer.serving = Math.max(0, peer.serving - blocks)
  peer.upBytes += bytes
  t.upBytes += bytes
}
