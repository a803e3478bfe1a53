// How fast a peer is, how many requests keep it busy, and when it is given up. Once a second for each peer.
// Refuses: to choose what it is asked for.

import { BLOCK_BYTES } from './begun.ts'
import type { Effects } from './events.ts'
import type { Peer } from './peer.ts'
import { takeAllBack } from './requests.ts'
import type { Torrent } from './torrent.ts'

/** Speeds are measured so often. */
const MEASURE_MS = 1000
/** Of the last second in the smoothed speed. */
const MEASURE_WEIGHT = 0.3

/** Requests at a peer, whatever its speed. */
const DEPTH_MOST = 1000
const DEPTH_LEAST = 3
/**
 * A peer's requests last this long at its measured speed; less where all of them together would fill more
 * than this share of the buffers, since then some peers had nothing to do.
 */
const DEPTH_SECONDS = 2
const ASKED_SHARE = 0.5

/** Without a block for so long a peer's requests go to others, or for as long as this many blocks take it. */
const SILENCE_MS = 8000
const SILENCE_BLOCKS = 4
const SILENCE_MOST_MS = 60_000

/** To be called often: it acts once a second. */
export function pace(t: Torrent, effects: Effects): void {
  const ms = t.nowMs - t.measuredMs
  if (ms < MEASURE_MS) return
  t.measuredMs = t.nowMs
  let rates = 1
  for (const peer of t.peers.values()) rates += peer.downRate
  const seconds = Math.min(DEPTH_SECONDS, (ASKED_SHARE * t.inFlight.room * BLOCK_BYTES) / rates)
  for (const peer of t.peers.values()) {
    const down = ((peer.downBytes - peer.downMark) * 1000) / ms
    const up = ((peer.upBytes - peer.upMark) * 1000) / ms
    deepen(peer, down, seconds)
    peer.downRate = smooth(peer.downRate, down)
    peer.upRate = smooth(peer.upRate, up)
    peer.downMark = peer.downBytes
    peer.upMark = peer.upBytes
    giveUp(t, peer, effects)
  }
}

const smooth = (before: number, now: number): number =>
  before === 0 ? now : before + MEASURE_WEIGHT * (now - before)

/** The first, broken second of a peer says nothing yet: until then its depth grows with every block. */
function deepen(peer: Peer, bytesPerSecond: number, seconds: number): void {
  if (peer.downMark === 0 || peer.snubbed) return
  const rate = Math.max(peer.downRate, bytesPerSecond)
  const enough = Math.ceil((rate * seconds) / BLOCK_BYTES)
  if (peer.starting && peer.depth <= enough) return
  peer.starting = false
  peer.depth = Math.max(DEPTH_LEAST, Math.min(enough, DEPTH_MOST))
}

/** A silent peer's requests go to others; it is asked for one block from then on, until that comes. */
function giveUp(t: Torrent, peer: Peer, effects: Effects): void {
  // A server that ignores `Range` delivers nothing while the start of a file is skipped.
  if (peer.asked === 0 || peer.ignoresRange) return
  const blockMs = peer.downRate > 0 ? (BLOCK_BYTES * 1000) / peer.downRate : 0
  const patienceMs = Math.min(Math.max(SILENCE_MS, SILENCE_BLOCKS * blockMs), SILENCE_MOST_MS)
  if (t.nowMs - peer.movedMs < patienceMs) return
  takeAllBack(t, peer, effects)
  t.counts.snubbed += Number(!peer.snubbed)
  peer.snubbed = true
  peer.depth = 1
  peer.starting = true
  peer.movedMs = t.nowMs
}
