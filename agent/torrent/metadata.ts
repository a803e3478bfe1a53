// A torrent of which only the hash is known (a magnet link): finds peers, and gets its info dictionary from
// them in parts of 16 KiB (BEP 9). Each peer is asked for all of it by itself, a few of them at once: so
// whoever sent a wrong one is known beyond doubt, and the others need not begin anew. What peers say of
// their pieces meanwhile is kept, and told to the torrent once it knows what it is made of. Refuses: to
// believe anything but the hash.

import { METADATA_MOST_BYTES, type MetadataMessage } from '@skep/wire/extensions.ts'
import { bytesOfBits, setBit } from './bits.ts'
import { Candidates } from './candidates.ts'
import type { Effects, Greeting, PeerNumber, TorrentEvent } from './events.ts'

const PART_BYTES = 16 * 1024
/** Peers that are asked at once; who is silent for a moment does not count. */
const ASKED_MOST = 3
const STALLED_MS = 3000
/** A peer that sends no part for so long is asked again later, from the beginning. */
const SILENCE_MS = 20_000
const AGAIN_MS = 30_000
/** Parts that one peer is asked for at once. */
const PARTS_AT_ONCE = 8
const CONNECTIONS_MOST = 30
/** Unverified parts held from all peers together. One lying peer cannot crowd out an honest one. */
const MAX_HELD_PARTS = (2 * METADATA_MOST_BYTES) / PART_BYTES
/** Weight of the latest interval in `Early.partMs`. */
const SMOOTHING = 0.1
/** What a peer may have of pieces before their count is known. */
const PIECES_MOST = 2 ** 21

export type MetadataEvent =
  | TorrentEvent
  | { readonly kind: 'metadata'; readonly peer: PeerNumber; readonly message: MetadataMessage }

export type MetadataEffects = Pick<Effects, 'greet' | 'connect' | 'disconnect'> & {
  askMetadata(peer: PeerNumber, part: number): void
  /** The info dictionary, whose hash is right. Peers are to be heard on, until `handOver`. */
  learnt(info: Uint8Array): void
}

/** A peer, and what it has said so far. */
type Early = {
  readonly greeting: Greeting
  introduced: Extract<TorrentEvent, { kind: 'extended-handshake' }> | null
  /** Null: everything. */
  bits: Uint8Array | null
  choking: boolean
  interested: boolean
  /** What has come of the dictionary; null: it is not asked. */
  parts: (Uint8Array | undefined)[] | null
  got: number
  /** The next part to ask for. */
  next: number
  movedMs: number
  /** Smoothed time between two parts. */
  partMs: number
  notBeforeMs: number
}

type Options = {
  /** As the agent calls itself in handshakes, 20 bytes. */
  readonly peerId: Uint8Array
  /** Whether these bytes are the info dictionary: by their hash. */
  readonly isRight: (info: Uint8Array) => boolean
}

export class Metadata {
  readonly options: Options
  readonly peerId: string
  readonly candidates = new Candidates(false)
  readonly peers = new Map<PeerNumber, Early>()
  known = false
  nowMs = 0

  constructor(options: Options) {
    this.options = options
    this.peerId = String.fromCharCode(...options.peerId)
  }
}

/** `nowMs`: a clock that never goes back. */
export function stepMetadata(
  m: Metadata,
  event: MetadataEvent,
  nowMs: number,
  effects: MetadataEffects,
): void {
  m.nowMs = nowMs
  if (event.kind === 'connected') meet(m, event, effects)
  else if ('peer' in event) {
    const peer = m.peers.get(event.peer)
    if (peer !== undefined) hear(m, peer, event, effects)
  } else if (event.kind === 'found') for (const one of event.peers) m.candidates.add(one, event.source)
  else if (event.kind === 'unreachable') m.candidates.unreachable(event.address, event.port, nowMs)
  if (event.kind === 'tick') for (const peer of m.peers.values()) giveUp(m, peer)
  askNext(m, effects)
  if (event.kind === 'tick' || event.kind === 'found' || event.kind === 'pex') dial(m, effects)
}

function meet(m: Metadata, greeting: Greeting, effects: MetadataEffects): void {
  const { peer, address, port, incoming } = greeting
  const isSelf = String.fromCharCode(...greeting.peerId) === m.peerId
  if (isSelf || m.candidates.isBanned(address) || m.peers.size >= CONNECTIONS_MOST) {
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

function hear(m: Metadata, peer: Early, event: PeerEvent, effects: MetadataEffects): void {
  switch (event.kind) {
    case 'metadata':
      receive(m, peer, event.message, effects)
      break
    case 'extended-handshake':
      // The parts received so far do not fit another size.
      if (peer.parts !== null && event.metadataBytes !== sizeOf(peer)) rest(m, peer)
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
      // A copy: `slice` of a Node buffer would be none.
      if (event.bits.length <= bytesOfBits(PIECES_MOST)) peer.bits = new Uint8Array(event.bits)
      break
    case 'have':
      has(peer, event.piece)
      break
    case 'disconnected':
      m.peers.delete(event.peer)
      m.candidates.left(event.peer)
      m.candidates.disconnected(placeOf(peer), false, !m.known, m.nowMs)
  }
}

const placeOf = ({ greeting }: Early) => ({ ...greeting, number: greeting.peer })

function has(peer: Early, piece: number): void {
  if (peer.bits === null || piece >= PIECES_MOST) return
  if (piece >= peer.bits.length * 8) {
    const larger = new Uint8Array(Math.max(2 * peer.bits.length, bytesOfBits(piece + 1)))
    larger.set(peer.bits)
    peer.bits = larger
  }
  setBit(peer.bits, piece)
}

const sizeOf = (peer: Early): number => peer.introduced?.metadataBytes ?? 0
const partsOf = (peer: Early): number => Math.ceil(sizeOf(peer) / PART_BYTES)

/** Those who say that it is small come first: if that is a lie, it is found out at once. */
function askNext(m: Metadata, effects: MetadataEffects): void {
  if (m.known) return
  for (;;) {
    let active = 0
    let best: Early | null = null
    for (const peer of m.peers.values())
      if (peer.parts !== null) active += Number(m.nowMs - peer.movedMs < STALLED_MS)
      else if (sizeOf(peer) > 0 && peer.notBeforeMs <= m.nowMs)
        if (best === null || sizeOf(peer) < sizeOf(best)) best = peer
    if (best === null || active >= ASKED_MOST) return
    best.parts = new Array(partsOf(best))
    best.got = 0
    best.next = 0
    best.movedMs = m.nowMs
    while (best.next < Math.min(PARTS_AT_ONCE, best.parts.length))
      effects.askMetadata(best.greeting.peer, best.next++)
  }
}

function receive(m: Metadata, peer: Early, message: MetadataMessage, effects: MetadataEffects): void {
  const { parts } = peer
  if (parts === null || m.known) return
  if (message.kind !== 'data') {
    // What others ask of us cannot be answered yet.
    if (message.kind === 'reject') rest(m, peer)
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
  if (peer.got === parts.length) judge(m, peer, parts as Uint8Array[], effects)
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
  const remainingMs = (peer: Early): number => {
    const silentMs = m.nowMs - peer.movedMs
    return silentMs >= STALLED_MS ? Number.MAX_VALUE : (partsOf(peer) - peer.got) * Math.max(1, peer.partMs)
  }
  rest(
    m,
    sending.reduce((a, b) => (remainingMs(b) > remainingMs(a) ? b : a)),
  )
}

function judge(m: Metadata, peer: Early, parts: readonly Uint8Array[], effects: MetadataEffects): void {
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

function ban(m: Metadata, peer: Early, effects: MetadataEffects): void {
  m.peers.delete(peer.greeting.peer)
  m.candidates.ban(peer.greeting.address)
  effects.disconnect(peer.greeting.peer, 'sent invalid metadata')
}

/** It has none now, or does not answer. */
function rest(m: Metadata, peer: Early): void {
  peer.parts = null
  peer.notBeforeMs = m.nowMs + AGAIN_MS
}

function giveUp(m: Metadata, peer: Early): void {
  if (peer.parts !== null && m.nowMs - peer.movedMs >= SILENCE_MS) rest(m, peer)
}

function dial(m: Metadata, effects: MetadataEffects): void {
  while (!m.known && m.peers.size + m.candidates.dialling < CONNECTIONS_MOST) {
    const candidate = m.candidates.next(m.nowMs, false)
    if (candidate === null) return
    effects.connect(candidate)
  }
}
