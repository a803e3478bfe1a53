// Bans peers for corrupt pieces, unrequested data and message floods.
//
// The sole sender of a corrupt piece is banned immediately. If several peers contributed, all go on parole:
// each downloads whole pieces alone until one verifies. Once the failed piece verifies, comparing block
// hashes identifies the peers that sent corrupt blocks (smart ban).

import { dropPeer } from './admission.ts'
import { removePeerPiece } from './picking/interest.ts'
import type { Effects, PeerNumber } from './state/events.ts'
import type { PartialPiece } from './state/partial-piece.ts'
import type { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Size of a block hash (SHA-1). */
const HASH_BYTES = 20
const NO_HASHES = new Uint8Array()
/** Maximum number of unresolved hash failures to remember. */
const MAX_HASH_FAILURES = 64
/** Maximum number of unrequested blocks per connection. */
const MAX_UNREQUESTED_BLOCKS = 12
/** A peer is banned if its messages cost more than this in ten seconds. A redundant message costs 1. */
const MAX_FLOOD_COST = 20_000

/** Disconnects a peer and bans its address. Pinned peers are exempt. */
export function disconnectAndBan(t: Torrent, peer: Peer, reason: string, effects: Effects): void {
  if (peer.rank === 'pinned') return
  t.candidates.ban(peer.address)
  t.counts.banned++
  dropPeer(t, peer, reason, effects)
  // Discard the blocks that the banned peer contributed to partial pieces.
  t.inFlight.discardBlocksFrom(peer.number)
}

/**
 * Bans a peer that sent corrupt data. A web seed is only no longer asked for that piece, because its other
 * files are usually intact.
 */
function penalizeCorruptSender(
  t: Torrent,
  peer: Peer,
  piece: number,
  reason: string,
  effects: Effects,
): void {
  if (peer.webSeed) {
    removePeerPiece(t, peer, piece)
    effects.onCorruptPiece?.(peer.number, piece)
  } else disconnectAndBan(t, peer, reason, effects)
}

/** Handles a piece that failed its hash check. */
export function onHashFailure(
  t: Torrent,
  partial: PartialPiece,
  hashes: Uint8Array | null,
  effects: Effects,
): void {
  t.counts.failedPieces++
  t.wastedBytes += partial.lengthBytes
  const senders = new Set(partial.receivedFrom.subarray(0, partial.blockCount))
  const peers = [...senders].map((number) => t.peers.get(number)).filter((peer) => peer !== undefined)
  if (senders.size === 1) {
    for (const peer of peers) penalizeCorruptSender(t, peer, partial.piece, 'sent a corrupt piece', effects)
    return
  }
  for (const peer of peers) peer.onParole = true
  if (hashes === null || hashes.length !== partial.blockCount * HASH_BYTES) return
  if (t.hashFailures.length >= MAX_HASH_FAILURES) t.hashFailures.shift()
  t.hashFailures.push({
    piece: partial.piece,
    hashes: new Uint8Array(hashes),
    senders: partial.receivedFrom.slice(0, partial.blockCount),
    addresses: new Map(peers.filter((peer) => !peer.webSeed).map((peer) => [peer.number, peer.address])),
  })
}

/** Handles a verified piece. A sole sender leaves parole, and earlier failures of the piece are resolved. */
export function onHashSuccess(
  t: Torrent,
  partial: PartialPiece,
  hashes: Uint8Array | null,
  effects: Effects,
): void {
  const first = t.peers.get(partial.receivedFrom[0]!)
  if (
    first !== undefined &&
    !(first.hasVerifiedPiece && !first.onParole) &&
    sentAllBlocks(partial, first.number)
  ) {
    first.hasVerifiedPiece = true
    first.onParole = false
  }
  if (t.hasHashFailure(partial.piece)) banCorruptSenders(t, partial.piece, hashes ?? NO_HASHES, effects)
}

/**
 * Given the correct block hashes of a piece, bans the peers that sent different blocks and forgets the
 * failures.
 */
export function banCorruptSenders(t: Torrent, piece: number, hashes: Uint8Array, effects: Effects): void {
  const corruptSenders = new Map<PeerNumber, string>()
  const known = hashes.length / HASH_BYTES
  for (const failure of t.hashFailures) {
    if (failure.piece !== piece) continue
    for (let block = 0; block < Math.min(known, failure.senders.length); block++)
      if (!blockHashesEqual(failure.hashes, hashes, block))
        corruptSenders.set(failure.senders[block]!, failure.addresses.get(failure.senders[block]!) ?? '')
  }
  t.hashFailures = t.hashFailures.filter((failure) => failure.piece !== piece)
  for (const [number, address] of corruptSenders) {
    const peer = t.peers.get(number)
    if (peer !== undefined) penalizeCorruptSender(t, peer, piece, 'sent a corrupt block', effects)
    else if (address !== '') t.candidates.ban(address)
  }
}

function sentAllBlocks(partial: PartialPiece, peer: PeerNumber): boolean {
  for (let block = 0; block < partial.blockCount; block++)
    if (partial.receivedFrom[block] !== peer) return false
  return true
}

function blockHashesEqual(a: Uint8Array, b: Uint8Array, block: number): boolean {
  for (let i = block * HASH_BYTES; i < (block + 1) * HASH_BYTES; i++) if (a[i] !== b[i]) return false
  return true
}

/** Handles a block that was never requested or has been cancelled. */
export function onUnrequestedBlock(t: Torrent, peer: Peer, bytes: number, effects: Effects): void {
  t.wastedBytes += bytes
  if (peer.canceledInFlight > 0) peer.canceledInFlight--
  else if (++peer.unrequestedBlocks > MAX_UNREQUESTED_BLOCKS)
    disconnectAndBan(t, peer, 'sent unrequested blocks', effects)
}

/** Charges `cost` to the peer's flood budget and bans it when the budget is exceeded. */
export function chargeFloodCost(t: Torrent, peer: Peer, cost: number, effects: Effects): void {
  peer.floodCost += cost
  if (peer.floodCost > MAX_FLOOD_COST && peer.floodCost - cost <= MAX_FLOOD_COST)
    disconnectAndBan(t, peer, 'sent too many messages', effects)
}
