// The metadata phase of a magnet link. It connects to peers and downloads the info dictionary in 16 KiB parts
// (BEP 9), which is accepted only if it matches the infohash.
//
// A few peers at a time are each asked for the whole dictionary. A corrupt copy thus identifies its sender
// and does not affect other transfers. The peers' bitfields and choke state are saved and replayed to the
// torrent afterwards.

import { MAX_METADATA_BYTES, type MetadataMessage } from '@skep/wire/bittorrent/extensions.ts'
import { bytesOfBits, setBit } from './state/bitfield.ts'
import { Candidates } from './state/candidates.ts'
import type { Effects, PeerInfo, PeerNumber, TorrentEvent } from './state/events.ts'

const PART_BYTES = 16 * 1024
/** Maximum number of peers that metadata is downloaded from at once, not counting stalled ones. */
const MAX_TRANSFERS = 3
const STALLED_AFTER_MS = 3000
/** A transfer with no progress for this long is abandoned, and restarted later. */
const TRANSFER_TIMEOUT_MS = 20_000
const TRANSFER_RETRY_MS = 30_000
/** Maximum number of outstanding metadata requests per peer. */
const MAX_OUTSTANDING_PARTS = 8
const MAX_CONNECTIONS = 30
/**
 * Maximum number of unverified metadata parts held across all peers. It fits two copies of the maximum size,
 * so one malicious peer cannot crowd out an honest one.
 */
const MAX_UNVERIFIED_PARTS = (2 * MAX_METADATA_BYTES) / PART_BYTES
/** Weight of the latest sample in the smoothed time between two metadata parts from a peer. */
const PART_TIME_SMOOTHING_WEIGHT = 0.1
/** Maximum piece count accepted from a peer while the real count is unknown. */
const MAX_PIECES = 2 ** 21

/** An input to `stepMetadata`, the state machine that downloads a torrent's metadata from peers (BEP 9). */
export type MetadataEvent =
  | TorrentEvent
  | { readonly kind: 'metadata'; readonly peer: PeerNumber; readonly message: MetadataMessage }

export type MetadataEffects = Pick<Effects, 'sendBitfield' | 'connect' | 'disconnect'> & {
  askMetadata(peer: PeerNumber, part: number): void
  /**
   * Delivers the verified info dictionary. Keep feeding peer events until the peers are transferred to the
   * torrent.
   */
  onMetadata(info: Uint8Array): void
}

/** A peer's state during the metadata phase. */
type MetadataPeer = {
  readonly info: PeerInfo
  extendedHandshake: Extract<TorrentEvent, { kind: 'extended-handshake' }> | null
  /** The peer's bitfield, or null if it has all pieces. */
  bitfield: Uint8Array | null
  peerChoking: boolean
  interested: boolean
  /** The metadata parts received, or null if no transfer is running. */
  parts: (Uint8Array | undefined)[] | null
  receivedCount: number
  /** Index of the next 16 KiB metadata part to request from this peer. */
  next: number
  lastProgressMs: number
  /** Smoothed time between two metadata parts from this peer. */
  partMs: number
  notBeforeMs: number
}

type MetadataOptions = {
  /** Our 20-byte peer ID. */
  readonly peerId: Uint8Array
  /** True if the bytes match the infohash. */
  readonly matchesInfoHash: (info: Uint8Array) => boolean
}

export class Metadata {
  readonly options: MetadataOptions
  readonly peerId: string
  readonly candidates = new Candidates(false)
  readonly peers = new Map<PeerNumber, MetadataPeer>()
  hasMetadata = false
  nowMs = 0

  constructor(options: MetadataOptions) {
    this.options = options
    this.peerId = String.fromCharCode(...options.peerId)
  }
}

/** Processes one event. `nowMs` must be monotonic. */
export function stepMetadata(
  state: Metadata,
  event: MetadataEvent,
  nowMs: number,
  effects: MetadataEffects,
): void {
  state.nowMs = nowMs
  if (event.kind === 'connected') onConnected(state, event, effects)
  else if ('peer' in event) {
    const peer = state.peers.get(event.peer)
    if (peer !== undefined) onPeerEvent(state, peer, event, effects)
  } else if (event.kind === 'found')
    for (const candidate of event.peers) state.candidates.add(candidate, event.source)
  else if (event.kind === 'unreachable') state.candidates.recordUnreachable(event.address, event.port, nowMs)
  if (event.kind === 'tick') for (const peer of state.peers.values()) checkTimeout(state, peer)
  startTransfers(state, effects)
  if (event.kind === 'tick' || event.kind === 'found' || event.kind === 'pex') dialCandidates(state, effects)
}

function onConnected(state: Metadata, info: PeerInfo, effects: MetadataEffects): void {
  const { peer, address, port, incoming } = info
  const isSelf = String.fromCharCode(...info.peerId) === state.peerId
  if (isSelf || state.candidates.isBanned(address) || state.peers.size >= MAX_CONNECTIONS) {
    if (isSelf) state.candidates.markAsSelf(address, port)
    else if (!incoming) state.candidates.recordUnreachable(address, port, state.nowMs)
    effects.disconnect(peer, isSelf ? 'connected to self' : 'connection limit reached')
    return
  }
  if (!incoming) state.candidates.recordConnected(address, port, peer)
  state.peers.set(peer, {
    info: { ...info, peerId: new Uint8Array(info.peerId) },
    extendedHandshake: null,
    bitfield: new Uint8Array(),
    peerChoking: true,
    interested: false,
    parts: null,
    receivedCount: 0,
    next: 0,
    lastProgressMs: state.nowMs,
    notBeforeMs: 0,
    partMs: 0,
  })
  effects.sendBitfield(peer)
}

type PeerEvent = Exclude<Extract<MetadataEvent, { peer: PeerNumber }>, { kind: 'connected' }>

function onPeerEvent(state: Metadata, peer: MetadataPeer, event: PeerEvent, effects: MetadataEffects): void {
  switch (event.kind) {
    case 'metadata':
      onMetadataMessage(state, peer, event.message, effects)
      break
    case 'extended-handshake':
      // If the peer now claims a different metadata size, the parts received so far are useless.
      if (peer.parts !== null && event.metadataBytes !== claimedMetadataBytes(peer))
        abandonTransfer(state, peer)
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
      peer.interested = event.kind === 'interested'
      break
    case 'have-all':
      peer.bitfield = null
      break
    case 'bitfield':
      // Copy explicitly: `slice` on a Node buffer returns a view.
      if (event.bitfield.length <= bytesOfBits(MAX_PIECES)) peer.bitfield = new Uint8Array(event.bitfield)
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

const endpointOf = ({ info }: MetadataPeer) => ({ ...info, number: info.peer })

function onHave(peer: MetadataPeer, piece: number): void {
  if (peer.bitfield === null || piece >= MAX_PIECES) return
  if (piece >= peer.bitfield.length * 8) {
    const larger = new Uint8Array(Math.max(2 * peer.bitfield.length, bytesOfBits(piece + 1)))
    larger.set(peer.bitfield)
    peer.bitfield = larger
  }
  setBit(peer.bitfield, piece)
}

const claimedMetadataBytes = (peer: MetadataPeer): number => peer.extendedHandshake?.metadataBytes ?? 0
const claimedPartCount = (peer: MetadataPeer): number => Math.ceil(claimedMetadataBytes(peer) / PART_BYTES)

/**
 * Starts metadata downloads from peers. Peers that claim the smallest size go first, because a false claim is
 * then exposed quickly.
 */
function startTransfers(state: Metadata, effects: MetadataEffects): void {
  if (state.hasMetadata) return
  for (;;) {
    let active = 0
    let best: MetadataPeer | null = null
    for (const peer of state.peers.values())
      if (peer.parts !== null) active += Number(state.nowMs - peer.lastProgressMs < STALLED_AFTER_MS)
      else if (claimedMetadataBytes(peer) > 0 && peer.notBeforeMs <= state.nowMs)
        if (best === null || claimedMetadataBytes(peer) < claimedMetadataBytes(best)) best = peer
    if (best === null || active >= MAX_TRANSFERS) return
    best.parts = new Array(claimedPartCount(best))
    best.receivedCount = 0
    best.next = 0
    best.lastProgressMs = state.nowMs
    while (best.next < Math.min(MAX_OUTSTANDING_PARTS, best.parts.length))
      effects.askMetadata(best.info.peer, best.next++)
  }
}

function onMetadataMessage(
  state: Metadata,
  peer: MetadataPeer,
  message: MetadataMessage,
  effects: MetadataEffects,
): void {
  const { parts } = peer
  if (parts === null || state.hasMetadata) return
  if (message.kind !== 'data') {
    // A metadata request from the peer is ignored, because we do not have the metadata yet.
    if (message.kind === 'reject') abandonTransfer(state, peer)
    return
  }
  const { part, bytes, totalBytes } = message
  if (part >= peer.next || parts[part] !== undefined) return
  if (
    totalBytes !== claimedMetadataBytes(peer) ||
    bytes.length !== Math.min(PART_BYTES, totalBytes - part * PART_BYTES)
  ) {
    banPeer(state, peer, effects)
    return
  }
  parts[part] = new Uint8Array(bytes)
  peer.receivedCount++
  peer.partMs += PART_TIME_SMOOTHING_WEIGHT * (state.nowMs - peer.lastProgressMs - peer.partMs)
  peer.lastProgressMs = state.nowMs
  if (peer.receivedCount === parts.length) verifyMetadata(state, peer, parts as Uint8Array[], effects)
  else if (peer.next < parts.length) effects.askMetadata(peer.info.peer, peer.next++)
  limitUnverifiedParts(state)
}

/**
 * Limits the memory for unverified metadata, counting received parts rather than claimed sizes. Over the
 * limit, the transfer that would finish last is dropped, so the fastest one always completes.
 */
function limitUnverifiedParts(state: Metadata): void {
  const sending = [...state.peers.values()].filter(
    ({ parts, receivedCount }) => parts !== null && receivedCount > 0,
  )
  if (sending.reduce((sum, { receivedCount }) => sum + receivedCount, 0) <= MAX_UNVERIFIED_PARTS) return
  const remainingMs = (peer: MetadataPeer): number => {
    const idleMs = state.nowMs - peer.lastProgressMs
    return idleMs >= STALLED_AFTER_MS
      ? Number.MAX_VALUE
      : (claimedPartCount(peer) - peer.receivedCount) * Math.max(1, peer.partMs)
  }
  abandonTransfer(
    state,
    sending.reduce((a, b) => (remainingMs(b) > remainingMs(a) ? b : a)),
  )
}

function verifyMetadata(
  state: Metadata,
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
  for (const other of state.peers.values()) other.parts = null
  effects.onMetadata(info)
}

function banPeer(state: Metadata, peer: MetadataPeer, effects: MetadataEffects): void {
  state.peers.delete(peer.info.peer)
  state.candidates.ban(peer.info.address)
  effects.disconnect(peer.info.peer, 'sent invalid metadata')
}

/** Abandons the peer's transfer and schedules a retry. */
function abandonTransfer(state: Metadata, peer: MetadataPeer): void {
  peer.parts = null
  peer.notBeforeMs = state.nowMs + TRANSFER_RETRY_MS
}

function checkTimeout(state: Metadata, peer: MetadataPeer): void {
  if (peer.parts !== null && state.nowMs - peer.lastProgressMs >= TRANSFER_TIMEOUT_MS)
    abandonTransfer(state, peer)
}

function dialCandidates(state: Metadata, effects: MetadataEffects): void {
  while (!state.hasMetadata && state.peers.size + state.candidates.dialingCount < MAX_CONNECTIONS) {
    const candidate = state.candidates.takeNextToDial(state.nowMs, false)
    if (candidate === null) return
    effects.connect(candidate)
  }
}
