// Once per second, measures each peer's transfer rates, adapts its request pipeline depth and times out its
// requests.

import { releaseRequests } from './picking/requests.ts'
import type { Effects } from './state/events.ts'
import { BLOCK_BYTES } from './state/partial-piece.ts'
import type { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Interval between measurements of the peers' transfer rates. */
const MEASURE_INTERVAL_MS = 1000
/** Weight of the latest measurement in the smoothed rate. */
const RATE_SMOOTHING_WEIGHT = 0.3

/** Bounds of the pipeline depth, in requests. */
const MAX_PIPELINE_DEPTH = 1000
const MIN_PIPELINE_DEPTH = 3
/**
 * A peer's pipeline holds this many seconds of data at its measured rate. It is shortened if all pipelines
 * together would exceed `MAX_BUFFER_SHARE` of the piece buffers, which would leave some peers idle.
 */
const PIPELINE_SECONDS = 2
const MAX_BUFFER_SHARE = 0.5

/**
 * Minimum timeout for block requests. A slow peer gets the time for `TIMEOUT_BLOCKS` blocks at its rate, up
 * to `MAX_TIMEOUT_MS`.
 */
const MIN_TIMEOUT_MS = 8000
const TIMEOUT_BLOCKS = 4
const MAX_TIMEOUT_MS = 60_000

/** Measures the peers' rates if a second has passed since the last time. Call it frequently. */
export function measurePeerRates(t: Torrent, effects: Effects): void {
  const ms = t.nowMs - t.lastMeasuredAtMs
  if (ms < MEASURE_INTERVAL_MS) return
  t.lastMeasuredAtMs = t.nowMs
  let rates = 1
  for (const peer of t.peers.values()) rates += peer.downRate
  const seconds = Math.min(
    PIPELINE_SECONDS,
    (MAX_BUFFER_SHARE * t.inFlight.capacityBlocks * BLOCK_BYTES) / rates,
  )
  for (const peer of t.peers.values()) {
    const down = ((peer.downBytes - peer.lastDownBytes) * 1000) / ms
    const up = ((peer.upBytes - peer.lastUpBytes) * 1000) / ms
    adaptPipelineDepth(peer, down, seconds)
    peer.downRate = smoothRate(peer.downRate, down)
    peer.upRate = smoothRate(peer.upRate, up)
    peer.lastDownBytes = peer.downBytes
    peer.lastUpBytes = peer.upBytes
    snubIfTimedOut(t, peer, effects)
  }
}

const smoothRate = (before: number, now: number): number =>
  before === 0 ? now : before + RATE_SMOOTHING_WEIGHT * (now - before)

/**
 * Sets the peer's target number of outstanding requests from its rate, ignoring its first, partial second.
 */
function adaptPipelineDepth(peer: Peer, bytesPerSecond: number, seconds: number): void {
  if (peer.lastDownBytes === 0 || peer.snubbed) return
  const rate = Math.max(peer.downRate, bytesPerSecond)
  const enough = Math.ceil((rate * seconds) / BLOCK_BYTES)
  if (peer.inSlowStart && peer.queueDepth <= enough) return
  peer.inSlowStart = false
  peer.queueDepth = Math.max(MIN_PIPELINE_DEPTH, Math.min(enough, MAX_PIPELINE_DEPTH))
}

/**
 * Snubs a peer whose requests have timed out. They are reassigned, and the peer gets one request at a time
 * until it responds.
 */
function snubIfTimedOut(t: Torrent, peer: Peer, effects: Effects): void {
  // A server that ignores `Range` delivers nothing while the start of a file is skipped.
  if (peer.outstandingRequests === 0 || peer.ignoresRange) return
  const blockMs = peer.downRate > 0 ? (BLOCK_BYTES * 1000) / peer.downRate : 0
  const timeoutMs = Math.min(Math.max(MIN_TIMEOUT_MS, TIMEOUT_BLOCKS * blockMs), MAX_TIMEOUT_MS)
  if (t.nowMs - peer.lastProgressMs < timeoutMs) return
  releaseRequests(t, peer, effects)
  t.counts.snubbed += Number(!peer.snubbed)
  peer.snubbed = true
  peer.queueDepth = 1
  peer.inSlowStart = true
  peer.lastProgressMs = t.nowMs
}
