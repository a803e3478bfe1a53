// The metadata phase of a magnet link. It connects to peers and downloads the info dictionary in 16 KiB parts
// (BEP 9), which is accepted only if it matches the infohash.
//
// A few peers at a time are each asked for the whole dictionary. A corrupt copy thus identifies its sender
// and does not affect other transfers. The peers' bitfields and choke state are saved and replayed to the
// torrent afterwards.

import { latin1 } from '@skep/wire/bittorrent/bencode.ts'
import { MAX_METADATA_BYTES, type MetadataMessage } from '@skep/wire/bittorrent/extensions.ts'
import { dropOldestBeyond } from '@skep/wire/objects.ts'
import { bitfieldByteLength, setBit } from './state/bitfield.ts'
import { CandidatePeerList } from './state/candidates.ts'
import type { PeerInfo, PeerNumber, TorrentEffects, TorrentEvent } from './state/events.ts'

const PART_BYTES = 16 * 1024
/** Maximum number of peers that metadata is downloaded from at once, not counting stalled ones. */
const MAX_CONCURRENT_DOWNLOADS = 3
const STALLED_AFTER_MS = 3000
/** A peer is disconnected after this long without progress, and is then dialed again. */
const NO_PROGRESS_TIMEOUT_MS = 20_000
const PEER_RETRY_DELAY_MS = 30_000
/** Maximum number of outstanding metadata requests per peer. Transmission 3 is very slow with only one. */
const MAX_OUTSTANDING_PARTS = 8
/** rTorrent serves one metadata request at a time. Even two are too many, so no single limit suits all. */
const RTORRENT_PEER_ID_PREFIX = '-lt'
const MAX_CONNECTIONS = 30
/**
 * Maximum number of unverified metadata parts held across all peers. It fits two copies of the maximum size,
 * so one malicious peer cannot crowd out an honest one.
 */
const MAX_UNVERIFIED_PARTS = (2 * MAX_METADATA_BYTES) / PART_BYTES
/** Weight of the latest sample in the smoothed time between two metadata parts from a peer. */
const PART_INTERVAL_EWMA_WEIGHT = 0.1
/** Maximum piece count accepted from a peer while the real count is unknown. */
const MAX_PIECES_BEFORE_METADATA = 2 ** 21

/** An input to the state machine that downloads a torrent's metadata from peers (BEP 9). */
export type MetadataInputEvent =
  TorrentEvent | { readonly kind: 'metadata'; readonly peer: PeerNumber; readonly message: MetadataMessage }

export type MetadataEffects = Pick<TorrentEffects, 'sendBitfield' | 'connect' | 'disconnect'> & {
  requestMetadataPart(peer: PeerNumber, part: number): void
  /**
   * Delivers the verified info dictionary. Keep feeding peer events until the peers are transferred to the
   * torrent.
   */
  onMetadata(info: Uint8Array): void
}

/** A peer's state during the metadata phase. */
type MetadataPeer = {
  readonly handshakeInfo: PeerInfo
  extendedHandshake: Extract<TorrentEvent, { kind: 'extended-handshake' }> | null
  /** The peer's bitfield, or null if it has all pieces. */
  bitfield: Uint8Array | null
  peerChoking: boolean
  peerInterested: boolean
  /** The metadata parts received, or null if no transfer is running. */
  receivedParts: (Uint8Array | undefined)[] | null
  receivedPartCount: number
  /** Index of the next 16 KiB metadata part to request from this peer. */
  nextPartToRequest: number
  lastProgressAtMs: number
  /** Smoothed time between two metadata parts from this peer. */
  smoothedMsPerPart: number
  nextAttemptAtMs: number
}

type MetadataOptions = {
  /** Our 20-byte peer ID. */
  readonly peerId: Uint8Array
  /** True if the bytes match the infohash. */
  readonly matchesInfoHash: (info: Uint8Array) => boolean
}

export class MetadataDownloadState {
  readonly options: MetadataOptions
  readonly peerId: string
  readonly candidates = new CandidatePeerList(false)
  readonly peers = new Map<PeerNumber, MetadataPeer>()
  hasMetadata = false
  /** The addresses at which a download has timed out. They get one request at a time, like rTorrent. */
  readonly timedOutAddresses = new Set<string>()
  nowMs = 0

  constructor(options: MetadataOptions) {
    this.options = options
    this.peerId = latin1(options.peerId)
  }
}

/** Processes one event. `nowMs` must be monotonic. */
export function handleMetadataEvent(
  state: MetadataDownloadState,
  event: MetadataInputEvent,
  nowMs: number,
  effects: MetadataEffects,
): void {
  state.nowMs = nowMs
  if (event.kind === 'connected') onConnected(state, event, effects)
  else if ('peer' in event) {
    const peer = state.peers.get(event.peer)
    if (peer !== undefined) onPeerEvent(state, peer, event, effects)
  } else if (event.kind === 'found') state.candidates.addAll(event.peers, event.source)
  else if (event.kind === 'unreachable') state.candidates.recordUnreachable(event.address, event.port, nowMs)
  if (event.kind === 'tick')
    for (const peer of state.peers.values()) disconnectIfTimedOut(state, peer, effects)
  startMetadataDownloads(state, effects)
  if (event.kind === 'tick' || event.kind === 'found' || event.kind === 'pex') dialCandidates(state, effects)
}

function onConnected(state: MetadataDownloadState, info: PeerInfo, effects: MetadataEffects): void {
  const { peer, address, port, incoming } = info
  const isSelf = latin1(info.peerId) === state.peerId
  if (isSelf || state.candidates.isBanned(address) || state.peers.size >= MAX_CONNECTIONS) {
    if (isSelf) state.candidates.markAsSelf(address, port)
    else if (!incoming) state.candidates.recordUnreachable(address, port, state.nowMs)
    effects.disconnect(peer, isSelf ? 'connected to self' : 'connection limit reached')
    return
  }
  if (!incoming) state.candidates.recordConnected(address, port, peer)
  state.peers.set(peer, {
    handshakeInfo: { ...info, peerId: new Uint8Array(info.peerId) },
    extendedHandshake: null,
    bitfield: new Uint8Array(),
    peerChoking: true,
    peerInterested: false,
    receivedParts: null,
    receivedPartCount: 0,
    nextPartToRequest: 0,
    lastProgressAtMs: state.nowMs,
    nextAttemptAtMs: 0,
    smoothedMsPerPart: 0,
  })
  effects.sendBitfield(peer)
}

type PeerEvent = Exclude<Extract<MetadataInputEvent, { peer: PeerNumber }>, { kind: 'connected' }>

function onPeerEvent(
  state: MetadataDownloadState,
  peer: MetadataPeer,
  event: PeerEvent,
  effects: MetadataEffects,
): void {
  switch (event.kind) {
    case 'metadata':
      onMetadataMessage(state, peer, event.message, effects)
      break
    case 'extended-handshake':
      // If the peer now claims a different metadata size, the parts received so far are useless.
      if (peer.receivedParts !== null && event.metadataBytes !== claimedMetadataBytes(peer))
        abandonDownloadFromPeer(state, peer)
      peer.extendedHandshake = { ...event }
      break
    case 'pex':
      for (const candidate of event.added)
        state.candidates.add(candidate, 'pex', candidate.seeder, event.peer)
      break
    case 'choke':
    case 'unchoke':
      peer.peerChoking = event.kind === 'choke'
      break
    case 'interested':
    case 'not-interested':
      peer.peerInterested = event.kind === 'interested'
      break
    case 'have-all':
      peer.bitfield = null
      break
    case 'bitfield':
      // Copy the bitfield out of the reused read buffer. `slice` on a Node buffer would return only a view.
      if (event.bitfield.length <= bitfieldByteLength(MAX_PIECES_BEFORE_METADATA))
        peer.bitfield = new Uint8Array(event.bitfield)
      break
    case 'have':
      onHave(peer, event.piece)
      break
    case 'disconnected':
      state.peers.delete(event.peer)
      state.candidates.forgetPexStats(event.peer)
      state.candidates.recordDisconnected(endpointOf(peer), false, !state.hasMetadata, state.nowMs)
  }
}

function endpointOf({ handshakeInfo }: MetadataPeer) {
  return { ...handshakeInfo, peerNumber: handshakeInfo.peer }
}

function onHave(peer: MetadataPeer, piece: number): void {
  if (peer.bitfield === null || piece >= MAX_PIECES_BEFORE_METADATA) return
  if (piece >= peer.bitfield.length * 8) {
    const larger = new Uint8Array(Math.max(2 * peer.bitfield.length, bitfieldByteLength(piece + 1)))
    larger.set(peer.bitfield)
    peer.bitfield = larger
  }
  setBit(peer.bitfield, piece)
}

function claimedMetadataBytes(peer: MetadataPeer): number {
  return peer.extendedHandshake?.metadataBytes ?? 0
}

function claimedPartCount(peer: MetadataPeer): number {
  return Math.ceil(claimedMetadataBytes(peer) / PART_BYTES)
}

/**
 * Starts metadata downloads from peers. Peers that claim the smallest size go first, because a false claim is
 * then exposed quickly.
 */
function startMetadataDownloads(state: MetadataDownloadState, effects: MetadataEffects): void {
  if (state.hasMetadata) return
  for (;;) {
    let active = 0
    let best: MetadataPeer | null = null
    for (const peer of state.peers.values())
      if (peer.receivedParts !== null)
        active += Number(state.nowMs - peer.lastProgressAtMs < STALLED_AFTER_MS)
      else if (claimedMetadataBytes(peer) > 0 && peer.nextAttemptAtMs <= state.nowMs)
        if (best === null || claimedMetadataBytes(peer) < claimedMetadataBytes(best)) best = peer
    if (best === null || active >= MAX_CONCURRENT_DOWNLOADS) return
    best.receivedParts = new Array(claimedPartCount(best))
    best.receivedPartCount = 0
    best.nextPartToRequest = 0
    best.lastProgressAtMs = state.nowMs
    const { peer, peerId, address } = best.handshakeInfo
    const isRtorrent = latin1(peerId).startsWith(RTORRENT_PEER_ID_PREFIX)
    const outstanding = isRtorrent || state.timedOutAddresses.has(address) ? 1 : MAX_OUTSTANDING_PARTS
    while (best.nextPartToRequest < Math.min(outstanding, best.receivedParts.length))
      effects.requestMetadataPart(peer, best.nextPartToRequest++)
  }
}

function onMetadataMessage(
  state: MetadataDownloadState,
  peer: MetadataPeer,
  message: MetadataMessage,
  effects: MetadataEffects,
): void {
  const { receivedParts } = peer
  if (receivedParts === null || state.hasMetadata) return
  if (message.kind !== 'data') {
    // A metadata request from the peer is ignored, because we do not have the metadata yet.
    if (message.kind === 'reject') abandonDownloadFromPeer(state, peer)
    return
  }
  const { part, bytes } = message
  if (part >= peer.nextPartToRequest || receivedParts[part] !== undefined) return
  if (bytes.length !== Math.min(PART_BYTES, claimedMetadataBytes(peer) - part * PART_BYTES)) {
    // rTorrent sends an empty last part if the size is a multiple of 16 KiB. It can still send pieces.
    if (bytes.length === 0) abandonDownloadFromPeer(state, peer)
    else banPeer(state, peer, effects)
    return
  }
  receivedParts[part] = new Uint8Array(bytes)
  peer.receivedPartCount++
  peer.smoothedMsPerPart +=
    PART_INTERVAL_EWMA_WEIGHT * (state.nowMs - peer.lastProgressAtMs - peer.smoothedMsPerPart)
  peer.lastProgressAtMs = state.nowMs
  if (peer.receivedPartCount === receivedParts.length)
    verifyMetadata(state, peer, receivedParts as Uint8Array[], effects)
  else if (peer.nextPartToRequest < receivedParts.length)
    effects.requestMetadataPart(peer.handshakeInfo.peer, peer.nextPartToRequest++)
  limitUnverifiedParts(state)
}

/**
 * Limits the memory for unverified metadata, counting received parts rather than claimed sizes. Over the
 * limit, the transfer that would finish last is dropped, so the fastest one always completes.
 */
function limitUnverifiedParts(state: MetadataDownloadState): void {
  const sending = [...state.peers.values()].filter(
    ({ receivedParts, receivedPartCount }) => receivedParts !== null && receivedPartCount > 0,
  )
  if (sending.reduce((sum, { receivedPartCount }) => sum + receivedPartCount, 0) <= MAX_UNVERIFIED_PARTS)
    return
  const remainingMs = (peer: MetadataPeer): number => {
    const idleMs = state.nowMs - peer.lastProgressAtMs
    return idleMs >= STALLED_AFTER_MS
      ? Number.MAX_VALUE
      : (claimedPartCount(peer) - peer.receivedPartCount) * Math.max(1, peer.smoothedMsPerPart)
  }
  abandonDownloadFromPeer(
    state,
    sending.reduce((a, b) => (remainingMs(b) > remainingMs(a) ? b : a)),
  )
}

function verifyMetadata(
  state: MetadataDownloadState,
  peer: MetadataPeer,
  parts: readonly Uint8Array[],
  effects: MetadataEffects,
): void {
  const info = new Uint8Array(claimedMetadataBytes(peer))
  parts.forEach((part, i) => {
    info.set(part, i * PART_BYTES)
  })
  if (!state.options.matchesInfoHash(info)) {
    banPeer(state, peer, effects)
    return
  }
  state.hasMetadata = true
  for (const other of state.peers.values()) other.receivedParts = null
  effects.onMetadata(info)
}

function banPeer(state: MetadataDownloadState, peer: MetadataPeer, effects: MetadataEffects): void {
  state.peers.delete(peer.handshakeInfo.peer)
  state.candidates.ban(peer.handshakeInfo.address)
  effects.disconnect(peer.handshakeInfo.peer, 'sent invalid metadata')
}

/** Abandons the metadata download from this peer and schedules a retry. */
function abandonDownloadFromPeer(state: MetadataDownloadState, peer: MetadataPeer): void {
  peer.receivedParts = null
  peer.nextAttemptAtMs = state.nowMs + PEER_RETRY_DELAY_MS
}

function disconnectIfTimedOut(
  state: MetadataDownloadState,
  peer: MetadataPeer,
  effects: MetadataEffects,
): void {
  if (peer.receivedParts === null || state.nowMs - peer.lastProgressAtMs < NO_PROGRESS_TIMEOUT_MS) return
  const { address, incoming, peer: number } = peer.handshakeInfo
  dropOldestBeyond(state.timedOutAddresses.add(address), MAX_CONNECTIONS)
  abandonDownloadFromPeer(state, peer)
  if (incoming) state.candidates.add({ address, port: peer.extendedHandshake!.listenPort }, 'incoming')
  effects.disconnect(number, 'the metadata request timed out')
}

function dialCandidates(state: MetadataDownloadState, effects: MetadataEffects): void {
  while (!state.hasMetadata && state.peers.size + state.candidates.dialingCount < MAX_CONNECTIONS) {
    const candidate = state.candidates.takeNextToDial(state.nowMs, false)
    if (candidate === null) return
    effects.connect(candidate)
  }
}
