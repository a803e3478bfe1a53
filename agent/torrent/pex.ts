// Peer exchange (PEX, BEP 11). It is disabled for private torrents (BEP 27). Only peers with a known listen
// port are shared.

import type { PexPeer } from '@skep/wire/bittorrent/extensions.ts'
import { dialCandidates } from './admission.ts'
import { chargeFloodCost } from './smart-ban.ts'
import type { Candidate, Effects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import { isSourceAllowed } from './state/private-sources.ts'
import type { Torrent } from './state/torrent.ts'

/** Minimum interval between messages to a peer (BEP 11). */
const SEND_INTERVAL_MS = 60_000
/** Delay before the first PEX message to a peer. It is short because the peer may know no others. */
const FIRST_SEND_MS = 5000
/** Incoming messages closer together than this are ignored. It is below a minute to allow for jitter. */
const MIN_RECEIVE_INTERVAL_MS = 45_000
const EXCESS_MESSAGE_COST = 50
/** Maximum number of added peers, and of dropped peers, per message (BEP 11). */
const MAX_PEERS_PER_MESSAGE = 50

/** Sends the PEX messages that are due. Call it frequently. */
export function sendPex(t: Torrent, effects: Effects): void {
  if (!isSourceAllowed('pex', t.contents.private)) return
  for (const peer of t.peers.values()) {
    if (!peer.supportsPex || t.nowMs < peer.nextPexMs) continue
    peer.nextPexMs = t.nowMs + SEND_INTERVAL_MS
    const added = addedPeersFor(t, peer)
    const dropped = droppedPeersFor(t, peer)
    if (added.length + dropped.length > 0) effects.pex(peer.number, added, dropped)
  }
}

function addedPeersFor(t: Torrent, peer: Peer): PexPeer[] {
  const added: PexPeer[] = []
  for (const other of t.peers.values()) {
    if (added.length === MAX_PEERS_PER_MESSAGE) break
    const { address, port } = other
    // An address with a zone ID is meaningful only on this machine.
    if (other === peer || port === 0 || address.includes('%') || peer.pexSent.has(other.number)) continue
    peer.pexSent.set(other.number, { address, port })
    added.push({ address, port, seeder: other.pieces === t.contents.piecesCount })
  }
  return added
}

function droppedPeersFor(t: Torrent, peer: Peer): Candidate[] {
  const dropped: Candidate[] = []
  for (const [number, candidate] of peer.pexSent) {
    if (dropped.length === MAX_PEERS_PER_MESSAGE) break
    if (t.peers.has(number)) continue
    peer.pexSent.delete(number)
    dropped.push(candidate)
  }
  return dropped
}

/** Handles an incoming PEX message. */
export function onPex(t: Torrent, peer: Peer, added: readonly PexPeer[], effects: Effects): void {
  if (!isSourceAllowed('pex', t.contents.private) || t.nowMs - peer.lastPexMs < MIN_RECEIVE_INTERVAL_MS) {
    chargeFloodCost(t, peer, EXCESS_MESSAGE_COST, effects)
    return
  }
  peer.lastPexMs = t.nowMs
  for (const candidate of added.slice(0, MAX_PEERS_PER_MESSAGE))
    t.candidates.add(candidate, 'pex', candidate.seeder, peer.number)
  dialCandidates(t, effects)
}

/** Records that the peer supports PEX and schedules its first message. */
export function enablePex(t: Torrent, peer: Peer): void {
  if (peer.supportsPex) return
  peer.supportsPex = true
  peer.nextPexMs = t.nowMs + FIRST_SEND_MS
}
