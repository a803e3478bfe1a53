// Block request scheduling. A peer's pipeline is refilled in batches: first from partial pieces, then from
// new pieces chosen by the picker. In endgame mode, blocks that another peer is slow to deliver are requested
// a second time.

import type { Effects, PeerNumber } from '../state/events.ts'
import { BLOCK_BYTES, type PartialPiece } from '../state/partial-piece.ts'
import type { Peer } from '../state/peer.ts'
import { RARE_AVAILABILITY_THRESHOLD } from '../state/picker.ts'
import type { Torrent } from '../state/torrent.ts'
import { pickSuggestedPiece } from './fast.ts'
import { adjustStartableCounts, hasStartablePiece, mayRequestFromPartial, peerHasPiece } from './interest.ts'
import { nextSequentialPiece, pieceBlockingReader } from './sequential.ts'
import { evictStalledPiece } from './stalled-pieces.ts'
import { needsInOrderPieces, nextInOrder, nextInRun } from './web-seed-ranges.ts'

/**
 * A request pipeline is refilled once this share of it, or `MAX_REFILL_THRESHOLD` slots, is free. A write
 * costs nearly as much as a block, but the remaining requests must last for a round trip.
 */
const REFILL_FRACTION = 1 / 3
const MAX_REFILL_THRESHOLD = 64
/**
 * Pipeline limit, in pieces, for a peer that has not yet sent a verified piece. It bounds the waste from
 * corrupt data.
 */
const PROBATION_PIECES = 2
const MIN_PROBATION_BLOCKS = 64
/** Once rejects exceed received blocks by this much, the peer gets no requests until the next tick. */
const MAX_EXCESS_REJECTS = 256
/** The maximum availability value, used to mean no rarity limit. */
const NO_RARITY_LIMIT = 0xffff
/** An availability limit that no piece meets, so that a peer continues only the pieces that it started. */
const OWN_PIECES_ONLY = -1
/** Minimum share of the piece buffers, in blocks, for a peer whose request pipeline is in slow start. */
const MIN_BUFFER_SHARE_BLOCKS = 8
/** A peer gets duplicate requests only up to this many outstanding requests. */
const MAX_OUTSTANDING_FOR_DUPLICATES = 8
/**
 * In endgame mode, the delay before searching again after finding no block to request a second time.
 */
const ENDGAME_RETRY_MS = 250
/** A block is requested from a second peer only if that should be this many times faster, plus a margin. */
const ENDGAME_SPEEDUP = 2
const ENDGAME_MARGIN_MS = 1000
/** Maximum share of a torrent's blocks that is requested twice. Most of these also arrive twice. */
const MAX_DUPLICATE_FRACTION = 0.01
const MIN_DUPLICATE_BUDGET = 8

/** Refills the peer's request pipeline if enough of it is free. */
export function fillPipeline(t: Torrent, peer: Peer, effects: Effects): void {
  if (t.paused || t.diskError !== null) return
  if (peer.excessRejects >= MAX_EXCESS_REJECTS) return
  if (peer.peerChoking) {
    if (peer.allowedFastReceived.length > 0) requestAllowedFast(t, peer, effects)
    return
  }
  const limit = pipelineDepthOf(t, peer)
  let slots = limit - peer.outstandingRequests
  if (slots < Math.min(MAX_REFILL_THRESHOLD, Math.floor(limit * REFILL_FRACTION) + 1)) return
  if (peer.outstandingRequests === 0) peer.lastProgressMs = t.nowMs
  if (peer.webSeed && needsInOrderPieces(t, peer)) {
    peer.isStarved = requestInOrder(t, peer, slots, effects) > 0
    return
  }
  const rarity = peer.webSeed ? OWN_PIECES_ONLY : rarestAvailabilityFor(t, peer)
  slots -= requestFromPartials(t, peer, slots, rarity, effects)
  if (slots > 0 && t.readers.size > 0) slots -= duplicateForReaders(t, peer, slots, effects)
  while (slots > 0 && hasStartablePiece(t, peer)) {
    if (t.inFlight.isFull && !evictStalledPiece(t, peer, effects)) break
    const piece = nextPieceToStart(t, peer)
    if (piece < 0) break
    slots -= requestBlocks(t, peer, startPiece(t, peer, piece), slots, effects)
  }
  if (slots > 0 && rarity < NO_RARITY_LIMIT)
    slots -= requestFromPartials(t, peer, slots, NO_RARITY_LIMIT, effects)
  // An idle peer on parole that has no exclusive piece may join shared pieces.
  for (
    let i = t.inFlight.piecesWithFreeBlocks.length - 1;
    i >= 0 && peer.onParole && peer.outstandingRequests === 0;
    i--
  ) {
    const partial = t.inFlight.piecesWithFreeBlocks[i]!
    if (peerHasPiece(peer, partial.piece)) slots -= requestBlocks(t, peer, partial, slots, effects)
  }
  if (slots > 0 && t.picker.startableCount === 0 && t.inFlight.piecesWithFreeBlocks.length === 0)
    requestEndgame(t, peer, slots, effects)
  peer.isStarved = slots > 0
}

/** Requests pieces in the torrent's order. Returns the number of request slots left. */
function requestInOrder(t: Torrent, peer: Peer, slots: number, effects: Effects): number {
  let slotsLeft = slots
  while (slotsLeft > 0) {
    const piece = nextInOrder(t, peer)
    if (piece < 0) break
    const known = t.inFlight.get(piece)
    if (known === null && t.inFlight.isFull && !evictStalledPiece(t, peer, effects)) break
    const partial = known ?? startPiece(t, peer, piece)
    partial.startedBy = peer.number
    peer.lastPiece = piece
    slotsLeft -= requestBlocks(t, peer, partial, slotsLeft, effects)
  }
  return slotsLeft
}

function pipelineDepthOf(t: Torrent, peer: Peer): number {
  // During slow start, a peer gets an equal share of the buffers.
  const slowStartLimit = peer.inSlowStart
    ? Math.max(MIN_BUFFER_SHARE_BLOCKS, Math.floor(t.inFlight.capacityBlocks / t.peers.size))
    : peer.queueDepth
  const limit = Math.min(peer.queueDepth, peer.maxRequests, slowStartLimit)
  return peer.hasVerifiedPiece
    ? limit
    : Math.min(limit, Math.max(MIN_PROBATION_BLOCKS, PROBATION_PIECES * t.inFlight.blocksPerPiece))
}

/**
 * Requests free blocks of partial pieces that this peer started or whose availability is within the limit.
 * Returns the number requested.
 */
function requestFromPartials(t: Torrent, peer: Peer, slots: number, limit: number, effects: Effects): number {
  let count = 0
  for (let i = 0; i < t.inFlight.piecesWithFreeBlocks.length && count < slots; ) {
    const partial = t.inFlight.piecesWithFreeBlocks[i]!
    const isEligible =
      partial.startedBy === peer.number ||
      limit === NO_RARITY_LIMIT ||
      t.picker.availabilityOf(partial.piece) <= limit
    if (isEligible && mayRequestFromPartial(peer, partial) && !isStreamingFromWebSeed(t, peer, partial))
      count += requestBlocks(t, peer, partial, slots - count, effects)
    if (t.inFlight.piecesWithFreeBlocks[i] === partial) i++
  }
  return count
}

/** True if a web seed is sending the piece in a long HTTP response, and `peer` can start another piece. */
function isStreamingFromWebSeed(t: Torrent, peer: Peer, partial: PartialPiece): boolean {
  if (partial.startedBy === peer.number) return false
  const owner = t.peers.get(partial.startedBy)
  if (owner === undefined || !owner.webSeed || owner.snubbed || owner.lastPiece !== partial.piece)
    return false
  return (
    peerHasPiece(owner, partial.piece) &&
    t.readers.size === 0 &&
    !t.inFlight.isFull &&
    hasStartablePiece(t, peer)
  )
}

/**
 * Returns the availability of the rarest piece that this peer could start, or `NO_RARITY_LIMIT` if rarity
 * does not matter. Without this limit, a peer with the only copy of a piece would be kept busy with common
 * blocks, and might leave.
 */
function rarestAvailabilityFor(t: Torrent, peer: Peer): number {
  if (!t.picker.hasRare || t.inFlight.isFull || t.readers.size > 0 || t.sequential !== null)
    return NO_RARITY_LIMIT
  const piece = hasStartablePiece(t, peer) ? t.picker.pick(peer) : -1
  const rarity = piece < 0 ? NO_RARITY_LIMIT : t.picker.availabilityOf(piece)
  return rarity < RARE_AVAILABILITY_THRESHOLD ? rarity : NO_RARITY_LIMIT
}

/** Returns the next piece to start with this peer, or -1. In-order pieces come first, then the rarest. */
function nextPieceToStart(t: Torrent, peer: Peer): number {
  const ahead = t.readers.size > 0 || t.sequential !== null ? nextSequentialPiece(t, peer) : -1
  if (ahead >= 0) return ahead
  const best = t.picker.pick(peer)
  if (peer.webSeed && best >= 0) return nextInRun(t, peer, best)
  const suggested = best >= 0 && peer.suggestedPieces.length > 0 ? pickSuggestedPiece(t, peer) : -1
  if (suggested < 0) return best
  return t.picker.availabilityOf(suggested) <= t.picker.availabilityOf(best) ? suggested : best
}

/** While choked, requests only pieces from the peer's allowed fast set (BEP 6). */
function requestAllowedFast(t: Torrent, peer: Peer, effects: Effects): void {
  let slots = Math.min(peer.queueDepth, peer.maxRequests) - peer.outstandingRequests
  for (const piece of peer.allowedFastReceived) {
    if (slots <= 0) return
    if (!peerHasPiece(peer, piece)) continue
    const mayBegin = t.picker.isStartable(piece) && !t.inFlight.isFull
    const partial = t.inFlight.get(piece) ?? (mayBegin ? startPiece(t, peer, piece) : null)
    if (partial === null || partial.freeCount === 0 || !mayRequestFromPartial(peer, partial)) continue
    if (peer.outstandingRequests === 0) peer.lastProgressMs = t.nowMs
    slots -= requestBlocks(t, peer, partial, slots, effects)
  }
}

function startPiece(t: Torrent, peer: Peer, piece: number): PartialPiece {
  t.picker.markStarted(piece)
  adjustStartableCounts(t, piece, -1)
  const partial = t.inFlight.beginPiece(piece, t.lengthOf(piece), t.nowMs)
  partial.startedBy = peer.number
  peer.lastPiece = piece
  if (peer.onParole || t.hasHashFailure(piece)) partial.exclusivePeer = peer.number
  return partial
}

/** Requests as many free blocks of the piece as fit in the pipeline. Returns the number requested. */
function requestBlocks(
  t: Torrent,
  peer: Peer,
  partial: PartialPiece,
  slots: number,
  effects: Effects,
): number {
  const count = Math.min(slots, partial.freeCount)
  if (peer.webSeed) partial.sortFree()
  for (let i = 0; i < count; i++) {
    const block = partial.assignNext(peer.number)
    effects.request(peer.number, partial.piece, block * BLOCK_BYTES, partial.blockLengthOf(block))
  }
  peer.outstandingRequests += count
  t.inFlight.updateOpen(partial)
  return count
}

/** Endgame mode: sends a few duplicate requests for blocks that other peers are slow to deliver. */
function requestEndgame(t: Torrent, peer: Peer, slots: number, effects: Effects): void {
  if (t.nowMs < peer.nextDuplicateMs || peer.outstandingRequests >= MAX_OUTSTANDING_FOR_DUPLICATES) return
  const before = t.counts.duplicated
  const allowed =
    MIN_DUPLICATE_BUDGET +
    MAX_DUPLICATE_FRACTION * t.contents.piecesCount * t.inFlight.blocksPerPiece -
    t.counts.duplicated
  let slotsLeft = Math.min(slots, MAX_OUTSTANDING_FOR_DUPLICATES - peer.outstandingRequests, allowed)
  for (const partial of t.inFlight) {
    if (slotsLeft <= 0) break
    if (!mayRequestFromPartial(peer, partial)) continue
    const count = sendDuplicateRequests(t, peer, partial, slotsLeft, effects)
    t.counts.duplicated += count
    slotsLeft -= count
  }
  // Delay the next search only if no block was worth requesting a second time.
  if (t.counts.duplicated === before) peer.nextDuplicateMs = t.nowMs + ENDGAME_RETRY_MS
}

/** Sends duplicate requests for slow pieces that a streaming reader awaits. Returns the number requested. */
function duplicateForReaders(t: Torrent, peer: Peer, slots: number, effects: Effects): number {
  let count = 0
  for (const reader of t.readers.values()) {
    const partial = t.inFlight.get(pieceBlockingReader(t, reader))
    if (partial === null || partial.freeCount > 0 || !mayRequestFromPartial(peer, partial)) continue
    count += sendDuplicateRequests(
      t,
      peer,
      partial,
      Math.min(slots, MAX_OUTSTANDING_FOR_DUPLICATES) - count,
      effects,
    )
  }
  return count
}

function sendDuplicateRequests(
  t: Torrent,
  peer: Peer,
  partial: PartialPiece,
  limit: number,
  effects: Effects,
): number {
  let count = 0
  for (let block = 0; block < partial.blockCount && count < limit; block++) {
    const requestee = t.peers.get(partial.soleRequestee(block, peer.number))
    if (
      requestee === undefined ||
      expectedWaitMs(t, requestee) < ENDGAME_SPEEDUP * expectedWaitMs(t, peer) + ENDGAME_MARGIN_MS
    )
      continue
    partial.addDuplicate(block, peer.number)
    peer.outstandingRequests++
    count++
    effects.request(peer.number, partial.piece, block * BLOCK_BYTES, partial.blockLengthOf(block))
  }
  return count
}

/**
 * Estimates the milliseconds until the peer delivers its outstanding requests. The result is at least the
 * time since its last block.
 */
const expectedWaitMs = (t: Torrent, { outstandingRequests, downRate, lastProgressMs }: Peer): number =>
  Math.max(
    outstandingRequests === 0 ? 0 : t.nowMs - lastProgressMs,
    downRate === 0 ? 0 : (outstandingRequests * BLOCK_BYTES * 1000) / downRate,
  )

/**
 * Sends requests to the peers for which there was nothing to request, after blocks or buffers became free.
 */
export function fillStarvedPipelines(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) if (peer.isStarved) fillPipeline(t, peer, effects)
}

/** Handles a block that has been stored in its piece buffer. */
export function onBlockStored(t: Torrent, peer: Peer, piece: number, begin: number, effects: Effects): void {
  const partial = t.inFlight.get(piece)
  const block = begin / BLOCK_BYTES
  if (partial === null || !partial.isRequestedFrom(peer.number, block)) return
  const other = partial.recordReceived(peer.number, block, t.nowMs)
  const length = partial.blockLengthOf(block)
  peer.outstandingRequests--
  if (peer.excessRejects > 0) peer.excessRejects--
  peer.lastProgressMs = t.nowMs
  peer.snubbed = false
  peer.downBytes += length
  t.downBytes += length
  if (peer.inSlowStart) peer.queueDepth++
  if (other !== 0) cancelRequest(t, other, piece, block, length, effects)
  if (partial.receivedCount === partial.blockCount) effects.verify(piece, t.hasHashFailure(piece))
  fillPipeline(t, peer, effects)
}

/** Cancels the other peer's request for a block that has arrived. */
function cancelRequest(
  t: Torrent,
  number: PeerNumber,
  piece: number,
  block: number,
  length: number,
  effects: Effects,
): void {
  const peer = t.peers.get(number)
  if (peer === undefined) return
  peer.outstandingRequests--
  peer.canceledInFlight++
  effects.cancel(number, piece, block * BLOCK_BYTES, length)
}

/** Releases all of a peer's outstanding requests. Sends cancel messages if `effects` is given. */
export function releaseRequests(t: Torrent, peer: Peer, effects: Effects | null): void {
  releaseExclusivePieces(t, peer)
  if (peer.outstandingRequests === 0) return
  for (const partial of t.inFlight) {
    for (let block = 0; block < partial.blockCount; block++) {
      if (!partial.isRequestedFrom(peer.number, block)) continue
      partial.releaseRequest(peer.number, block)
      peer.canceledInFlight++
      effects?.cancel(peer.number, partial.piece, block * BLOCK_BYTES, partial.blockLengthOf(block))
    }
    // Release the piece if it was reserved for this peer.
    if (partial.exclusivePeer === peer.number) partial.exclusivePeer = 0
    t.inFlight.updateOpen(partial)
  }
  peer.outstandingRequests = 0
  t.hasFreedBlocks = true
}

/** Opens the pieces reserved for this peer to all peers. */
export function releaseExclusivePieces(t: Torrent, peer: Peer): void {
  for (const partial of t.inFlight.piecesWithFreeBlocks)
    if (partial.exclusivePeer === peer.number) {
      partial.exclusivePeer = 0
      t.hasFreedBlocks = true
    }
}
