// Connection policy of a torrent: which peers to dial, accept and disconnect. It drops connections to itself,
// duplicate connections and connections between two seeders.

import { fillUploadSlots, rechoke } from './choker.ts'
import { removeAvailability, updateInterest } from './picking/interest.ts'
import { releaseRequests } from './picking/requests.ts'
import type { Effects, PeerInfo, PeerRank } from './state/events.ts'
import { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Dialing stops at this share of the connection limit. The rest is left for incoming connections. */
const MAX_OUTGOING_FRACTION = 0.7
/**
 * A peer that has been connected this long and transfers less than `IDLE_BYTES_PER_SECOND` may be replaced.
 */
const IDLE_AFTER_MS = 120_000
const IDLE_BYTES_PER_SECOND = 100
/** When all slots are taken, one candidate is dialed per interval to replace an idle peer. */
const REPLACE_INTERVAL_MS = 10_000
const DUPLICATE_IDLE_MS = 30_000
/** Time that the remote side has to close one of two duplicate connections. */
const DUPLICATE_GRACE_MS = 5000

/** True if a connection with the address is allowed. Checked before the handshake. */
export const admitsAddress = (t: Torrent, address: string): boolean => !t.candidates.isBanned(address)

/** Handles a completed handshake by accepting or rejecting the peer. */
export function onPeerConnected(t: Torrent, info: PeerInfo, effects: Effects): void {
  const peer = new Peer(info, t.contents.piecesCount, t.nowMs)
  peer.rank = t.rankByAddress.get(peer.address) ?? 'normal'
  const reason = rejectionReason(t, peer, effects)
  if (reason !== null) {
    if (!peer.incoming) t.candidates.recordUnreachable(peer.address, peer.port, t.nowMs)
    effects.disconnect(peer.number, reason)
    return
  }
  t.peers.set(peer.number, peer)
  if (!peer.incoming) t.candidates.recordConnected(peer.address, peer.port, peer.number)
  effects.sendBitfield(peer.number)
}

/** Returns the reason to reject the peer, or null to accept it. May disconnect another peer to make space. */
function rejectionReason(t: Torrent, peer: Peer, effects: Effects): string | null {
  if (peer.peerId === t.peerId) {
    t.candidates.markAsSelf(peer.address, peer.port)
    return 'connected to self'
  }
  if (peer.rank === 'banned' || t.candidates.isBanned(peer.address)) return 'is banned'
  const [duplicate, another] = duplicatesOf(t, peer)
  if (duplicate !== undefined) {
    // The side with the greater peer ID chooses which duplicate connection to close. If both did, each could
    // close the connection that the other keeps.
    if (t.peerId < peer.peerId && another === undefined) peer.duplicateOf = duplicate.number
    else if (!newerDuplicateWins(t, peer, duplicate)) {
      if (!peer.incoming) recordListenPort(t, duplicate, peer.port)
      return 'already connected'
    } else dropPeer(t, duplicate, 'duplicate connection', effects)
  } else if (t.peers.size >= t.settings.maxConnections) {
    const idle = worstIdlePeer(t) ?? overrepresentedPeer(t, peer)
    if (idle !== null) dropPeer(t, idle, 'evicted for a new peer', effects)
    else if (peer.rank !== 'pinned') return 'connection limit reached'
  }
  return null
}

const duplicatesOf = (t: Torrent, { peerId }: Peer): Peer[] =>
  [...t.peers.values()].filter((other) => other.peerId === peerId)

/**
 * True if the newer of two duplicate connections should survive. After a simultaneous open, the one initiated
 * by the greater peer ID survives, as in other clients. An old connection without any traffic is replaced,
 * because an attacker could spoof a peer ID to lock that peer out.
 */
function newerDuplicateWins(t: Torrent, peer: Peer, duplicate: Peer): boolean {
  if (duplicate.downBytes + duplicate.upBytes > 0) return false
  if (peer.connectedMs - duplicate.connectedMs > DUPLICATE_IDLE_MS) return true
  if (peer.incoming === duplicate.incoming) return false
  return peer.incoming === peer.peerId > t.peerId
}

/** Resolves duplicate connections that the remote side has not closed in time. */
export function resolveDuplicates(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) {
    if (peer.duplicateOf === 0 || t.nowMs - peer.connectedMs < DUPLICATE_GRACE_MS) continue
    const duplicate = t.peers.get(peer.duplicateOf)
    peer.duplicateOf = 0
    if (duplicate !== undefined)
      dropPeer(t, newerDuplicateWins(t, peer, duplicate) ? duplicate : peer, 'duplicate connection', effects)
  }
}

/** Returns the least promising idle peer, or null if none is idle. */
function worstIdlePeer(t: Torrent): Peer | null {
  let worst: Peer | null = null
  for (const peer of t.peers.values()) {
    if (peer.rank === 'pinned' || t.nowMs - peer.connectedMs < IDLE_AFTER_MS) continue
    if (peer.downRate + peer.upRate >= IDLE_BYTES_PER_SECOND) continue
    if (worst === null || transferPotentialOf(peer) < transferPotentialOf(worst)) worst = peer
  }
  return worst
}

/** Scores how likely an idle peer is to transfer data later. */
const transferPotentialOf = (peer: Peer): number =>
  Number(peer.amInterested && !peer.snubbed) + Number(peer.peerInterested)

/**
 * Shares slots fairly between addresses. Returns the slowest peer of the address with the most connections,
 * if that has at least two more than the newcomer's address, or else null. One host thus cannot lock out
 * others, while many peers behind a NAT are allowed as long as slots are free.
 */
function overrepresentedPeer(t: Torrent, newcomer: Peer): Peer | null {
  const counts = new Map<string, number>()
  for (const { address } of t.peers.values()) counts.set(address, 1 + (counts.get(address) ?? 0))
  const maxCount = Math.max(...counts.values())
  if (maxCount <= 1 + (counts.get(newcomer.address) ?? 0)) return null
  let worst: Peer | null = null
  for (const peer of t.peers.values())
    if (counts.get(peer.address) === maxCount && peer.rank !== 'pinned')
      if (worst === null || peer.downRate < worst.downRate) worst = peer
  return worst
}

/** Disconnects a peer and removes its state immediately. */
export function dropPeer(t: Torrent, peer: Peer, reason: string, effects: Effects): void {
  if (t.peers.get(peer.number) !== peer) return
  onPeerDisconnected(t, peer, effects)
  effects.disconnect(peer.number, reason)
}

/** Cleans up after a connection has ended. */
export function onPeerDisconnected(t: Torrent, peer: Peer, effects: Effects): void {
  t.peers.delete(peer.number)
  releaseRequests(t, peer, null)
  removeAvailability(t, peer)
  t.candidates.forgetPexStats(peer.number)
  const useless = peer.downBytes + peer.upBytes === 0
  const seeder = peer.pieces === t.contents.piecesCount
  const [duplicate] = duplicatesOf(t, peer)
  if (duplicate?.address === peer.address && (duplicate.port || peer.port) === peer.port) {
    duplicate.port = peer.port
    t.candidates.recordConnected(peer.address, peer.port, duplicate.number)
  } else if (peer.port !== 0) t.candidates.recordDisconnected(peer, seeder, useless, t.nowMs)
  if (!peer.amChoking) fillUploadSlots(t, effects)
}

/** Records the listen port of an incoming peer, so that it can be dialed and shared by PEX (BEP 11). */
export function recordListenPort(t: Torrent, peer: Peer, port: number): void {
  if (peer.port !== 0 || port === 0) return
  peer.port = port
  if (t.candidates.add(peer, 'incoming')) t.candidates.recordConnected(peer.address, port, peer.number)
}

/** Dials candidates until the outgoing slots are full. */
export function dialCandidates(t: Torrent, effects: Effects): void {
  if (t.paused) return
  let freeSlots =
    Math.ceil(t.settings.maxConnections * MAX_OUTGOING_FRACTION) - t.peers.size - t.candidates.dialingCount
  if (freeSlots <= 0 && t.nowMs - t.lastReplacementAtMs >= REPLACE_INTERVAL_MS && worstIdlePeer(t) !== null) {
    t.lastReplacementAtMs = t.nowMs
    freeSlots = 1
  }
  for (; freeSlots > 0; freeSlots--) {
    const candidate = t.candidates.takeNextToDial(t.nowMs, t.complete)
    if (candidate === null) return
    effects.connect(candidate)
  }
}

/**
 * Once the torrent is complete, disconnects the peer if it is a seeder, or upload-only (BEP 21) and not
 * interested.
 */
export function dropIfUseless(t: Torrent, peer: Peer, effects: Effects): void {
  if (!t.complete || peer.rank === 'pinned') return
  // In a torrent without pieces every peer has all of them, even a peer that still needs the metadata.
  const full = peer.pieces > 0 && peer.pieces === t.contents.piecesCount
  if (full || (peer.uploadOnly && !peer.peerInterested))
    dropPeer(t, peer, 'neither side is interested', effects)
}

/** Applies a user-assigned rank to an address. */
export function applyPeerRank(t: Torrent, address: string, to: PeerRank, effects: Effects): void {
  if (to === 'normal') t.rankByAddress.delete(address)
  else t.rankByAddress.set(address, to)
  if (to === 'banned') t.candidates.ban(address)
  else t.candidates.unban(address)
  for (const peer of t.peers.values()) {
    if (peer.address !== address) continue
    peer.rank = to
    if (to === 'banned') dropPeer(t, peer, 'was banned by the user', effects)
    else updateInterest(t, peer, effects)
  }
  rechoke(t, effects)
  fillUploadSlots(t, effects)
}
