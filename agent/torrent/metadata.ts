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
/** Maximum number of concurrent transfers, not counting stalled ones. */
const MAX_TRANSFERS = 3
const STALLED_MS = 3000
/** A transfer with no progress for this long is abandoned, and restarted later. */
const TRANSFER_TIMEOUT_MS = 20_000
const RETRY_MS = 30_000
/** Maximum number of outstanding part requests per peer. */
const MAX_OUTSTANDING_PARTS = 8
const MAX_CONNECTIONS = 30
/**
 * Maximum number of unverified parts held across all peers. One malicious peer cannot crowd out an honest
 * one.
 */
const MAX_HELD_PARTS = (2 * MAX_METADATA_BYTES) / PART_BYTES
/** Weight of the latest interval in `partMs`. */
const SMOOTHING = 0.1
/** Maximum piece count accepted from a peer while the real count is unknown. */
const MAX_PIECES = 2 ** 21

export type MetadataEvent =
  | TorrentEvent
  | { readonly kind: 'metadata'; readonly peer: PeerNumber; readonly message: MetadataMessage }

export type MetadataEffects = Pick<Effects, 'greet' | 'connect' | 'disconnect'> & {
  askMetadata(peer: PeerNumber, part: number): void
  /**
   * Delivers the verified info dictionary. Keep feeding peer events until the peers are transferred to the
   * torrent.
   */
  learnt(info: Uint8Array): void
}

/** A peer's state during the metadata phase. */
type MetadataPeer = {
  readonly greeting: PeerInfo
  introduced: Extract<TorrentEvent, { kind: 'extended-handshake' }> | null
  /** The peer's bitfield, or null if it has all pieces. */
  bits: Uint8Array | null
  choking: boolean
  interested: boolean
  /** The metadata parts received, or null if no transfer is running. */
  parts: (Uint8Array | undefined)[] | null
  got: number
  /** The next part to request. */
  next: number
  movedMs: number
  /** Smoothed time between two parts. */
  partMs: number
  notBeforeMs: number
}

type Options = {
  /** Our 20-byte peer ID. */
  readonly peerId: Uint8Array
  /** True if the bytes match the infohash. */
  readonly isRight: (info: Uint8Array) => boolean
}

export class Metadata {
  readonly options: Options
  readonly peerId: string
  readonly candidates = new Candidates(false)
  readonly peers = new Map<PeerNumber, MetadataPeer>()
  known = false
  nowMs = 0

  constructor(options: Options) {
    this.options = options
    this.peerId = String.fromCharCode(...options.peerId)
  }
}

/** Processes one event. `nowMs` must be monotonic. */
export function stepMetadata(
  m: Metadata,
  event: MetadataEvent,
  nowMs: number,
  effects: MetadataEffects,
): void {
  m.nowMs = nowMs
  if (event.kind === 'connected') onConnected(m, event, effects)
  else if ('peer' in event) {
    const peer = m.peers.get(event.peer)
    if (peer !== undefined) onPeerEvent(m, peer, event, effects)
  } else if (event.kind === 'found') for (const one of event.peers) m.candidates.add(one, event.source)
  else if (event.kind === 'unreachable') m.candidates.unreachable(event.address, event.port, nowMs)
  if (event.kind === 'tick') for (const peer of m.peers.values()) checkTimeout(m, peer)
  startTransfers(m, effects)
  if (event.kind === 'tick' || event.kind === 'found' || event.kind === 'pex') dial(m, effects)
}

function onConnected(m: Metadata, greeting: PeerInfo, effects: MetadataEffects): void {
  const { peer, address, port, incoming } = greeting
  const isSelf = String.fromCharCode(...greeting.peerId) === m.peerId
  if (isSelf || m.candidates.isBanned(address) || m.peers.size >= MAX_CONNECTIONS) {
    if (isSelf) m.candidates.forget(address, port)
    else if (!incoming) m.candidates.unreachable(address, port, m.nowMs)
    effects.disconnect(peer, isSelf ? 'connected to self' : 'connection limit reached')
    return
  }
  if (!incoming) m.candidates.connected(address, port, peer)
  m.peers.set(peer, {
    greeting: { ...greeting, peerId: new Uint8Array(greeting.peerId) },
    ...{ introduced: null, bits: new Uint8Array(), choking: true, interested: false },
    ...{ parts: null, got: 0, next: 0, movedMs: m.nowMs, notBeforeMs: 0 },
    partMs: 0,
  })
  effects.greet(peer)
}

type PeerEvent = Exclude<Extract<MetadataEvent, { peer: PeerNumber }>, { kind: 'connected' }>

function onPeerEvent(m: Metadata, peer: MetadataPeer, event: PeerEvent, effects: MetadataEffects): void {
  switch (event.kind) {
    case 'metadata':
      receive(m, peer, event.message, effects)
      break
    case 'extended-handshake':
      // The parts received so far do not fit another size.
      if (peer.parts !== null && event.metadataBytes !== sizeOf(peer)) abandonTransfer(m, peer)
      peer.introduced = { ...event }
      break
    case 'pex':
      for (const one of event.added) m.candidates.add(one, 'pex', one.seeder, event.peer)
      break
    case 'choke':
    case 'unchoke':
      peer.choking = event.kind === 'choke'
      break
    case 'interested':
    case 'not-interested':
      peer.interested = event.kind === 'interested'
      break
    case 'have-all':
      peer.bits = null
      break
    case 'bitfield':
      // Copy explicitly: `slice` on a Node buffer returns a view.
      if (event.bits.length <= bytesOfBits(MAX_PIECES)) peer.bits = new Uint8Array(event.bits)
      break
    case 'have':
      onHave(peer, event.piece)
      break
    case 'disconnected':
      m.peers.delete(event.peer)
      m.candidates.left(event.peer)
      m.candidates.disconnected(endpointOf(peer), false, !m.known, m.nowMs)
  }
}

const endpointOf = ({ greeting }: MetadataPeer) => ({ ...greeting, number: greeting.peer })

function onHave(peer: MetadataPeer, piece: number): void {
  if (peer.bits === null || piece >= MAX_PIECES) return
  if (piece >= peer.bits.length * 8) {
    const larger = new Uint8Array(Math.max(2 * peer.bits.length, bytesOfBits(piece + 1)))
    larger.set(peer.bits)
    peer.bits = larger
  }
  setBit(peer.bits, piece)
}

const sizeOf = (peer: MetadataPeer): number => peer.introduced?.metadataBytes ?? 0
const partsOf = (peer: MetadataPeer): number => Math.ceil(sizeOf(peer) / PART_BYTES)

/**
 * Starts transfers. Peers that claim the smallest size go first, because a false claim is then exposed
 * quickly.
 */
function startTransfers(m: Metadata, effects: MetadataEffects): void {
  if (m.known) return
  for (;;) {
    let active = 0
    let best: MetadataPeer | null = null
    for (const peer of m.peers.values())
      if (peer.parts !== null) active += Number(m.nowMs - peer.movedMs < STALLED_MS)
      else if (sizeOf(peer) > 0 && peer.notBeforeMs <= m.nowMs)
        if (best === null || sizeOf(peer) < sizeOf(best)) best = peer
    if (best === null || active >= MAX_TRANSFERS) return
    best.parts = new Array(partsOf(best))
    best.got = 0
    best.next = 0
    best.movedMs = m.nowMs
    while (best.next < Math.min(MAX_OUTSTANDING_PARTS, best.parts.length))
      effects.askMetadata(best.greeting.peer, best.next++)
  }
}

function receive(m: Metadata, peer: MetadataPeer, message: MetadataMessage, effects: MetadataEffects): void {
  const { parts } = peer
  if (parts === null || m.known) return
  if (message.kind !== 'data') {
    // Requests from the peer cannot be served yet.
    if (message.kind === 'reject') abandonTransfer(m, peer)
    return
  }
  const { part, bytes, totalBytes } = message
  if (part >= peer.next || parts[part] !== undefined) return
  if (totalBytes !== sizeOf(peer) || bytes.length !== Math.min(PART_BYTES, totalBytes - part * PART_BYTES)) {
    ban(m, peer, effects)
    return
  }
  parts[part] = new Uint8Array(bytes)
  peer.got++
  peer.partMs += SMOOTHING * (m.nowMs - peer.movedMs - peer.partMs)
  peer.movedMs = m.nowMs
  if (peer.got === parts.length) verifyMetadata(m, peer, parts as Uint8Array[], effects)
  else if (peer.next < parts.length) effects.askMetadata(peer.greeting.peer, peer.next++)
  limitMemory(m)
}

/**
 * Counts the parts that have arrived, not the sizes that peers claim. Over the limit, the transfer that would
 * finish last is dropped, so the fastest one always completes.
 */
function limitMemory(m: Metadata): void {
  const sending = [...m.peers.values()].filter(({ parts, got }) => parts !== null && got > 0)
  if (sending.reduce((sum, { got }) => sum + got, 0) <= MAX_HELD_PARTS) return
  const remainingMs = (peer: MetadataPeer): number => {
    const silentMs = m.nowMs - peer.movedMs
    return silentMs >= STALLED_MS ? Number.MAX_VALUE : (partsOf(peer) - peer.got) * Math.max(1, peer.partMs)
  }
  abandonTransfer(
    m,
    sending.reduce((a, b) => (remainingMs(b) > remainingMs(a) ? b : a)),
  )
}

function verifyMetadata(
  m: Metadata,
  peer: MetadataPeer,
  parts: readonly Uint8Array[],
  effects: MetadataEffects,
): void {
  const info = new Uint8Array(sizeOf(peer))
  parts.forEach((part, i) => {
    info.set(part, i * PART_BYTES)
  })
  if (!m.options.isRight(info)) {
    ban(m, peer, effects)
    return
  }
  m.known = true
  for (const other of m.peers.values()) other.parts = null
  effects.learnt(info)
}

function ban(m: Metadata, peer: MetadataPeer, effects: MetadataEffects): void {
  m.peers.delete(peer.greeting.peer)
  m.candidates.ban(peer.greeting.address)
  effects.disconnect(peer.greeting.peer, 'sent invalid metadata')
}

/** Abandons the peer's transfer and schedules a retry. */
function abandonTransfer(m: Metadata, peer: MetadataPeer): void {
  peer.parts = null
  peer.notBeforeMs = m.nowMs + RETRY_MS
}

function checkTimeout(m: Metadata, peer: MetadataPeer): void {
  if (peer.parts !== null && m.nowMs - peer.movedMs >= TRANSFER_TIMEOUT_MS) abandonTransfer(m, peer)
}

function dial(m: Metadata, effects: MetadataEffects): void {
  while (!m.known && m.peers.size + m.candidates.dialling < MAX_CONNECTIONS) {
    const candidate = m.candidates.next(m.nowMs, false)
    if (candidate === null) return
    effects.connect(candidate)
  }
}
