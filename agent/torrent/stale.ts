// Begun pieces that nobody goes on with, since whoever has them left, chokes us, or refuses them. They hold
// buffers, and once they hold all, peers with other pieces would wait for ever: then the one that is worth
// least is given up. Refuses: to give up what somebody was asked for, or could be asked for now.

import type { Begun } from './begun.ts'
import type { Effects } from './events.ts'
import { mayJoin, reopen } from './interest.ts'
import type { Peer } from './peer.ts'
import type { Torrent } from './torrent.ts'

/** Where a piece has blocks, somebody may go on with it for so long. */
const STALE_MS = 10_000

/** The peer that was sending this piece cannot finish it: its buffer may be taken without the usual wait. */
export function expire(t: Torrent, piece: number): void {
  const begun = t.inFlight.of(piece)
  if (begun !== null) begun.movedMs = t.nowMs - STALE_MS
}

/** For a piece of that peer's. False: no buffer can be given up. */
export function makeRoom(t: Torrent, peer: Peer, effects: Effects): boolean {
  let least: Begun | null = null
  for (const begun of t.inFlight.open) {
    if (begun.freeCount + begun.got < begun.blocks || mayJoin(peer, begun)) continue
    if (begun.got > 0 && t.nowMs - begun.movedMs < STALE_MS) continue
    if (least === null || begun.got < least.got) least = begun
  }
  if (least === null) return false
  const { piece } = least
  for (let block = 0; block < least.blocks; block++)
    if (least.from[block] !== 0) t.wastedBytes += least.lengthOf(block)
  t.inFlight.end(least)
  effects.discard(piece)
  reopen(t, piece)
  return true
}
