// The torrent state machine. `step` takes one event, updates the state and calls effects. It does no I/O and
// has no clock or randomness of its own.

import {
  applyPeerRank,
  dialCandidates,
  dropIfUseless,
  onPeerConnected,
  onPeerDisconnected,
  recordListenPort,
  resolveDuplicates,
} from './admission.ts'
import { choke, fillUploadSlots, rechoke } from './choker.ts'
import { measurePeerRates } from './peer-rates.ts'
import { enablePex, onPex, sendPex } from './pex.ts'
import { recordHint, sendAllowedFast } from './picking/fast.ts'
import {
  addPeerPiece,
  applyBitfield,
  applyFilePriorities,
  markSeeder,
  removePeerPiece,
  updateInterest,
} from './picking/interest.ts'
import { onReject, restoreRejected, restoreRejectedIfDue } from './picking/rejects.ts'
import {
  fillPipeline,
  fillStarvedPipelines,
  onBlockStored,
  releaseExclusivePieces,
  releaseRequests,
} from './picking/requests.ts'
import { setReaderRange } from './picking/sequential.ts'
import { markPieceStalled } from './picking/stalled-pieces.ts'
import { onPieceLost, onPieceVerified, restorePartialPiece, updateCompletion } from './pieces.ts'
import { banCorruptSenders, chargeFloodCost, disconnectAndBan, onUnrequestedBlock } from './smart-ban.ts'
import type { Effects, PeerNumber, TorrentEvent } from './state/events.ts'
import { DEFAULT_PEER_REQQ, type Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'
import { onBlocksServed, onUploadRequest } from './uploads.ts'

/** Flood cost of a choke, unchoke or interest message, each of which can make us scan all peers. */
const STATE_CHANGE_COST = 50

/**
 * Returns how to receive an incoming block.
 * - 0: it was not requested from this peer. Discard it and send an `unrequested-block` event.
 * - 1: write it directly into the piece buffer.
 * - 2: stage it first, because another peer may be writing the same block.
 *
 * Call this again for each further chunk of the block. Copy a staged block only if the result is still 2 when
 * it is complete.
 */
export const blockReceiveMode = (
  t: Torrent,
  peer: PeerNumber,
  piece: number,
  begin: number,
  length: number,
): 0 | 1 | 2 => t.inFlight.get(piece)?.expects(peer, begin, length) ?? 0

/** Processes one event. `nowMs` must be monotonic. */
export function step(t: Torrent, event: TorrentEvent, nowMs: number, effects: Effects): void {
  // Round the time down, because V8 stores and passes small integers without allocating.
  t.nowMs = Math.floor(nowMs)
  if ('peer' in event && event.kind !== 'connected') {
    const peer = t.peers.get(event.peer)
    if (peer !== undefined) onPeerEvent(t, peer, event, effects)
  } else onTorrentEvent(t, event, effects)
  if (t.hasFreedBlocks) {
    t.hasFreedBlocks = false
    fillStarvedPipelines(t, effects)
  }
}

type PeerEvent = Exclude<Extract<TorrentEvent, { peer: PeerNumber }>, { kind: 'connected' }>

/** Handles events that do not belong to a connected peer. */
function onTorrentEvent(t: Torrent, event: Exclude<TorrentEvent, PeerEvent>, effects: Effects): void {
  switch (event.kind) {
    case 'tick':
      measurePeerRates(t, effects)
      retryRequests(t, effects)
      resolveDuplicates(t, effects)
      rechoke(t, effects)
      dialCandidates(t, effects)
      sendPex(t, effects)
      break
    case 'block-hashes':
      banCorruptSenders(t, event.piece, event.hashes, effects)
      break
    case 'verified':
      onPieceVerified(t, event.piece, event.ok, event.hashes, effects)
      break
    case 'connected':
      onPeerConnected(t, event, effects)
      dialCandidates(t, effects)
      break
    case 'found':
      for (const candidate of event.peers) t.candidates.add(candidate, event.source)
      dialCandidates(t, effects)
      break
    case 'unreachable':
      t.candidates.recordUnreachable(event.address, event.port, t.nowMs)
      dialCandidates(t, effects)
      break
    case 'rank':
      applyPeerRank(t, event.address, event.rank, effects)
      break
    case 'buffers':
      t.inFlight.setCapacity(event.pieces)
      t.hasFreedBlocks = true
      break
    case 'partial':
      restorePartialPiece(t, event.piece, event.blocks, effects)
      break
    case 'lost':
      onPieceLost(t, event.piece, effects)
      dialCandidates(t, effects)
      break
    case 'wanted':
      applyFilePriorities(t, event.files, effects)
      updateCompletion(t, effects)
      fillAllPipelines(t, effects)
      dialCandidates(t, effects)
      break
    case 'sequential':
      t.sequential = event.enabled ? { first: 0, last: t.contents.piecesCount - 1 } : null
      break
    case 'read':
      setReaderRange(t, event.reader, event.first, event.last)
      fillAllPipelines(t, effects)
      break
    case 'disk-failed':
      t.diskError = event.reason
      break
    case 'disk-ready':
      t.diskError = null
      fillAllPipelines(t, effects)
      break
    case 'pause':
      pauseTorrent(t, effects)
      break
    case 'resume':
      resumeTorrent(t, effects)
  }
}

/** Handles events of a connected peer. */
function onPeerEvent(t: Torrent, peer: Peer, event: PeerEvent, effects: Effects): void {
  switch (event.kind) {
    case 'block':
      onBlockStored(t, peer, event.piece, event.begin, effects)
      break
    case 'request':
      onUploadRequest(t, peer, event.piece, event.begin, event.length, effects)
      break
    case 'served':
      onBlocksServed(t, peer, event.blocks, event.bytes)
      break
    case 'have':
      onHave(t, peer, event.piece, effects)
      break
    case 'web-seed':
    case 'dont-have':
      onWebSeedEvent(t, peer, event, effects)
      break
    case 'bitfield':
    case 'have-all':
    case 'have-none':
      onInitialPieces(t, peer, event, effects)
      break
    case 'choke':
    case 'unchoke':
      onChokeChange(t, peer, event.kind === 'choke', effects)
      break
    case 'interested':
    case 'not-interested':
      chargeFloodCost(t, peer, STATE_CHANGE_COST, effects)
      peer.peerInterested = event.kind === 'interested'
      if (peer.peerInterested) sendAllowedFast(t, peer, effects)
      fillUploadSlots(t, effects)
      break
    case 'cancel':
      effects.cancelUpload(peer.number, event.piece, event.begin, event.length)
      break
    case 'reject':
      if (onReject(t, peer, event.piece, event.begin)) t.hasFreedBlocks = true
      else if (peer.canceledInFlight > 0) peer.canceledInFlight--
      else chargeFloodCost(t, peer, 1, effects)
      break
    case 'extended-handshake':
      onExtendedHandshake(t, peer, event, effects)
      break
    case 'pex':
      onPex(t, peer, event.added, effects)
      break
    case 'disconnected':
      onPeerDisconnected(t, peer, effects)
      break
    case 'unrequested-block':
      onUnrequestedBlock(t, peer, event.bytes, effects)
      break
    case 'bad-hashes':
      disconnectAndBan(t, peer, 'sent hashes with an invalid proof', effects)
      break
    case 'bad-block':
      disconnectAndBan(t, peer, 'sent a corrupt block', effects)
      break
    case 'suggest':
    case 'allowed-fast':
      if (!recordHint(t, peer, event.kind, event.piece)) chargeFloodCost(t, peer, 1, effects)
      else if (event.kind === 'allowed-fast') fillPipeline(t, peer, effects)
  }
}

type ExtendedHandshake = Extract<TorrentEvent, { kind: 'extended-handshake' }>

function onExtendedHandshake(t: Torrent, peer: Peer, event: ExtendedHandshake, effects: Effects): void {
  if (event.maxRequests > 0) {
    peer.maxRequests = event.maxRequests
    peer.sentReqq = true
  }
  peer.uploadOnly = event.uploadOnly
  recordListenPort(t, peer, event.listenPort)
  if (event.pex) enablePex(t, peer)
  dropIfUseless(t, peer, effects)
}

type WebSeedEvent = Extract<TorrentEvent, { kind: 'web-seed' | 'dont-have' }>

function onWebSeedEvent(t: Torrent, peer: Peer, event: WebSeedEvent, effects: Effects): void {
  if (event.kind === 'web-seed') {
    peer.webSeed = true
    peer.ignoresRange = event.ignoresRange
    return
  }
  removePeerPiece(t, peer, event.piece)
  markPieceStalled(t, event.piece)
  updateInterest(t, peer, effects)
}

function onChokeChange(t: Torrent, peer: Peer, choking: boolean, effects: Effects): void {
  chargeFloodCost(t, peer, STATE_CHANGE_COST, effects)
  if (peer.peerChoking === choking) return
  peer.peerChoking = choking
  if (!choking) {
    fillPipeline(t, peer, effects)
    return
  }
  // Some clients reject requests before they choke, so treat recent rejects as caused by the choke.
  restoreRejected(t, peer)
  peer.rejectBackoffMs = 0
  if (!peer.sentReqq) peer.maxRequests = DEFAULT_PEER_REQQ
  // With the fast extension, the peer rejects each request explicitly (BEP 6).
  if (peer.fast) releaseExclusivePieces(t, peer)
  else releaseRequests(t, peer, null)
}

type InitialPiecesEvent = Extract<TorrentEvent, { kind: 'bitfield' | 'have-all' | 'have-none' }>

/**
 * Handles bitfield, have-all and have-none, which are valid only as the first message about pieces (BEP 3,
 * 6).
 */
function onInitialPieces(t: Torrent, peer: Peer, event: InitialPiecesEvent, effects: Effects): void {
  if (peer.sentBitfield || peer.pieces > 0) {
    chargeFloodCost(t, peer, STATE_CHANGE_COST, effects)
    return
  }
  peer.sentBitfield = true
  if (event.kind === 'bitfield' && !applyBitfield(t, peer, event.bitfield)) {
    disconnectAndBan(t, peer, 'sent an invalid bitfield', effects)
    return
  }
  if (event.kind === 'have-all') markSeeder(t, peer)
  onNewPieces(t, peer, effects)
}

function onHave(t: Torrent, peer: Peer, piece: number, effects: Effects): void {
  if (piece >= t.contents.piecesCount)
    disconnectAndBan(t, peer, 'announced a piece index out of range', effects)
  else if (addPeerPiece(t, peer, piece)) onNewPieces(t, peer, effects)
  else chargeFloodCost(t, peer, 1, effects)
}

function retryRequests(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) if (restoreRejectedIfDue(t, peer)) onNewPieces(t, peer, effects)
  // Let idle peers take over slow blocks in endgame mode or when the buffers are full.
  if (t.picker.missingCount > 0 && (t.picker.startableCount === 0 || t.inFlight.isFull))
    t.hasFreedBlocks = true
}

/** Reacts to a peer having gained pieces. */
function onNewPieces(t: Torrent, peer: Peer, effects: Effects): void {
  updateInterest(t, peer, effects)
  if (peer.pieces === t.contents.piecesCount) dropIfUseless(t, peer, effects)
  if (peer.isStarved) fillPipeline(t, peer, effects)
}

/** Cancels all requests, chokes all peers and drops our interest. Connections stay open. */
function pauseTorrent(t: Torrent, effects: Effects): void {
  t.paused = true
  for (const peer of t.peers.values()) {
    releaseRequests(t, peer, effects)
    choke(peer, effects)
    updateInterest(t, peer, effects)
  }
}

function resumeTorrent(t: Torrent, effects: Effects): void {
  t.paused = false
  for (const peer of t.peers.values()) updateInterest(t, peer, effects)
  fillUploadSlots(t, effects)
  fillAllPipelines(t, effects)
  dialCandidates(t, effects)
}

function fillAllPipelines(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) fillPipeline(t, peer, effects)
}
