// The choking algorithm (BEP 3). It unchokes pinned and boosted peers, then the peers that upload to us
// fastest (when seeding, those that download fastest), plus one rotating optimistic unchoke. A free slot is
// filled immediately instead of at the next round.

import { sendInitialSuggestions } from './initial-seeding.ts'
import type { Effects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Interval between choking rounds. */
const CHOKE_ROUND_INTERVAL_MS = 10_000
/** The optimistic unchoke rotates after this many rounds. */
const ROUNDS_PER_OPTIMISTIC_UNCHOKE = 3
/** Peers connected for less than this are three times as likely to get the optimistic unchoke. */
const NEW_PEER_MS = 60_000
const NEW_PEER_WEIGHT = 3

function unchoke(t: Torrent, peer: Peer, effects: Effects): void {
  if (!peer.amChoking) return
  peer.amChoking = false
  sendInitialSuggestions(t, peer, effects)
  effects.unchoke(peer.number)
}

/** Chokes a peer and drops its queued requests. */
export function choke(peer: Peer, effects: Effects): void {
  if (peer.amChoking) return
  peer.amChoking = true
  peer.queuedUploads = 0
  effects.choke(peer.number)
}

/** Gives free upload slots to interested peers, in connection order. Pinned peers do not use a slot. */
export function fillUploadSlots(t: Torrent, effects: Effects): void {
  if (t.paused) return
  let free = t.settings.uploadSlots
  for (const peer of t.peers.values())
    if (peer.peerInterested && peer.rank === 'pinned') unchoke(t, peer, effects)
    else if (peer.peerInterested && !peer.amChoking) free--
  if (free <= 0) return
  for (const peer of t.peers.values())
    if (peer.peerInterested && peer.amChoking) {
      unchoke(t, peer, effects)
      if (--free === 0) return
    }
}

/** Runs a choking round if one is due. Call it frequently. */
export function rechoke(t: Torrent, effects: Effects): void {
  if (t.paused || t.nowMs - t.lastChokeRoundAtMs < CHOKE_ROUND_INTERVAL_MS) return
  const seconds = Math.min((t.nowMs - t.lastChokeRoundAtMs) / 1000, 3600)
  t.lastChokeRoundAtMs = t.nowMs
  const interestedPeers: Peer[] = []
  for (const peer of t.peers.values()) {
    updateRateAndScore(peer, seconds, t.complete)
    peer.floodCost = 0
    if (peer.peerInterested && peer.rank !== 'pinned') interestedPeers.push(peer)
  }
  interestedPeers.sort((a, b) => b.chokeScore - a.chokeScore)
  const contested = interestedPeers.length > t.settings.uploadSlots
  const unchoked = new Set(interestedPeers.slice(0, t.settings.uploadSlots - Number(contested)))
  if (contested) unchoked.add(pickOptimistic(t, interestedPeers, unchoked))
  for (const peer of t.peers.values()) if (!unchoked.has(peer) && peer.rank !== 'pinned') choke(peer, effects)
  for (const peer of unchoked) unchoke(t, peer, effects)
  fillUploadSlots(t, effects)
}

/**
 * Updates the peer's rate and score. The rate is a moving average in which the latest round has half the
 * weight.
 */
function updateRateAndScore(peer: Peer, seconds: number, complete: boolean): void {
  const bytes = complete ? peer.upBytes : peer.downBytes
  // The counter switches from download to upload on completion, so it may be below `lastRoundBytes`.
  const rate = Math.max(0, bytes - peer.lastRoundBytes) / seconds
  peer.lastRoundBytes = bytes
  peer.roundRate = (peer.roundRate + rate) / 2
  // A snubbing peer ranks last and normally gets a slot only by optimistic unchoke.
  const snubbed = peer.snubbed && !complete
  peer.chokeScore = (peer.rank === 'boosted' ? Number.MAX_SAFE_INTEGER : 0) + (snubbed ? -1 : peer.roundRate)
}

/**
 * Returns the optimistic unchoke: the current one until it rotates, then a random peer without a regular
 * slot.
 */
function pickOptimistic(t: Torrent, interestedPeers: readonly Peer[], unchoked: ReadonlySet<Peer>): Peer {
  const now = t.peers.get(t.optimisticPeer)
  t.optimisticRounds++
  if (now?.peerInterested && !unchoked.has(now) && t.optimisticRounds < ROUNDS_PER_OPTIMISTIC_UNCHOKE)
    return now
  t.optimisticRounds = 0
  const weight = (peer: Peer): number =>
    unchoked.has(peer) ? 0 : t.nowMs - peer.connectedMs < NEW_PEER_MS ? NEW_PEER_WEIGHT : 1
  let left = t.random() * interestedPeers.reduce((sum, peer) => sum + weight(peer), 0)
  const chosen =
    interestedPeers.find((peer) => (left -= weight(peer)) < 0 && weight(peer) > 0) ?? interestedPeers.at(-1)!
  t.optimisticPeer = chosen.number
  return chosen
}
