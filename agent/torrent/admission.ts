// Who is connected: whom to dial, who is let in, and who has to go because the connection is of no use.
// Nobody is connected to itself, to the same peer twice, or as a seeder to a seeder. Refuses: to know pieces
// beyond "everything".

import { chooseServed, fillSlots } from './choker.ts'
import type { Effects, Greeting, Rank } from './events.ts'
import { sayInterest, unlearn } from './interest.ts'
import { Peer } from './peer.ts'
import { takeAllBack } from './requests.ts'
import type { Torrent } from './torrent.ts'

/** Of the connections, what we dial ourselves: the rest is left for those that dial us. */
const DIALLED_SHARE = 0.7
/** A peer that neither gives nor takes this much may be replaced after so long. */
const IDLE_MS = 120_000
const IDLE_BYTES_PER_SECOND = 100
/** Where all places are taken, somebody else is tried so often in place of an idle peer. */
const REPLACE_MS = 10_000
const TWIN_IDLE_MS = 30_000
/** So long the other end of two connections may take to say which of them stays. */
const TWIN_MS = 5000

/** Whether a connection with that address is wanted at all: asked before a handshake is made. */
export const admits = (t: Torrent, address: string): boolean => !t.candidates.isBanned(address)

/** Two handshakes were made. */
export function connected(t: Torrent, greeting: Greeting, effects: Effects): void {
  const peer = new Peer(greeting, t.contents.piecesCount, t.nowMs)
  peer.rank = t.ranks.get(peer.address) ?? 'normal'
  const reason = refusal(t, peer, effects)
  if (reason !== null) {
    if (!peer.incoming) t.candidates.unreachable(peer.address, peer.port, t.nowMs)
    effects.disconnect(peer.number, reason)
    return
  }
  t.peers.set(peer.number, peer)
  if (!peer.incoming) t.candidates.connected(peer.address, peer.port, peer.number)
  effects.greet(peer.number)
}

/** Why the peer may not stay; null: it may, and whoever has to go for it is told. */
function refusal(t: Torrent, peer: Peer, effects: Effects): string | null {
  if (peer.peerId === t.peerId) {
    t.candidates.forget(peer.address, peer.port)
    return 'connected to self'
  }
  if (peer.rank === 'banned' || t.candidates.isBanned(peer.address)) return 'is banned'
  const [twin, another] = twinsOf(t, peer)
  if (twin !== undefined) {
    // Were it for both ends to decide, each could close what the other keeps: the greater peer id does.
    if (t.peerId < peer.peerId && another === undefined) peer.twin = twin.number
    else if (!replaces(t, peer, twin)) {
      if (!peer.incoming) listensAt(t, twin, peer.port)
      return 'already connected'
    } else expel(t, twin, 'duplicate connection', effects)
  } else if (t.peers.size >= t.settings.connectionsMost) {
    const idle = idlest(t) ?? crowded(t, peer)
    if (idle !== null) expel(t, idle, 'evicted for a new peer', effects)
    else if (peer.rank !== 'pinned') return 'connection limit reached'
  }
  return null
}

const twinsOf = (t: Torrent, { peerId }: Peer): Peer[] =>
  [...t.peers.values()].filter((other) => other.peerId === peerId)

/**
 * Whether the newer of two connections to a peer is the one that stays. Where both have dialled at once, that
 * is the one that was made by the greater peer id, as other clients have it. A connection that has long been
 * of no use gives way: anybody can call itself as another peer does, to keep that one out.
 */
function replaces(t: Torrent, peer: Peer, twin: Peer): boolean {
  if (twin.downBytes + twin.upBytes > 0) return false
  if (peer.connectedMs - twin.connectedMs > TWIN_IDLE_MS) return true
  if (peer.incoming === twin.incoming) return false
  return peer.incoming === peer.peerId > t.peerId
}

/** Of two connections to one peer the other end should have closed one by now. */
export function settleTwins(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) {
    if (peer.twin === 0 || t.nowMs - peer.connectedMs < TWIN_MS) continue
    const twin = t.peers.get(peer.twin)
    peer.twin = 0
    if (twin !== undefined) expel(t, replaces(t, peer, twin) ? twin : peer, 'duplicate connection', effects)
  }
}

/** The connection that is worth least, if it is worth nothing. */
function idlest(t: Torrent): Peer | null {
  let worst: Peer | null = null
  for (const peer of t.peers.values()) {
    if (peer.rank === 'pinned' || t.nowMs - peer.connectedMs < IDLE_MS) continue
    if (peer.downRate + peer.upRate >= IDLE_BYTES_PER_SECOND) continue
    if (worst === null || hopeOf(peer) < hopeOf(worst)) worst = peer
  }
  return worst
}

/** What may still come of a peer that neither gives nor takes. */
const hopeOf = (peer: Peer): number => Number(peer.interesting && !peer.snubbed) + Number(peer.interested)

/**
 * Places are shared among addresses: of one that has many, whoever gives least makes room for a peer from an
 * address with fewer. So one machine cannot keep all others out, and where there is room, many may live
 * behind one router.
 */
function crowded(t: Torrent, newcomer: Peer): Peer | null {
  const counts = new Map<string, number>()
  for (const { address } of t.peers.values()) counts.set(address, 1 + (counts.get(address) ?? 0))
  const most = Math.max(...counts.values())
  if (most <= 1 + (counts.get(newcomer.address) ?? 0)) return null
  let worst: Peer | null = null
  for (const peer of t.peers.values())
    if (counts.get(peer.address) === most && peer.rank !== 'pinned')
      if (worst === null || peer.downRate < worst.downRate) worst = peer
  return worst
}

/** Sends a peer away: from now on it is as if it had never been there. */
export function expel(t: Torrent, peer: Peer, reason: string, effects: Effects): void {
  if (t.peers.get(peer.number) !== peer) return
  disconnected(t, peer, effects)
  effects.disconnect(peer.number, reason)
}

/** A connection has ended. */
export function disconnected(t: Torrent, peer: Peer, effects: Effects): void {
  t.peers.delete(peer.number)
  takeAllBack(t, peer, null)
  unlearn(t, peer)
  t.candidates.left(peer.number)
  const useless = peer.downBytes + peer.upBytes === 0
  const seeder = peer.pieces === t.contents.piecesCount
  const [twin] = twinsOf(t, peer)
  if (twin?.address === peer.address && (twin.port || peer.port) === peer.port) {
    twin.port = peer.port
    t.candidates.connected(peer.address, peer.port, twin.number)
  } else if (peer.port !== 0) t.candidates.disconnected(peer, seeder, useless, t.nowMs)
  if (!peer.choked) fillSlots(t, effects)
}

/** An incoming peer says where it can be dialled; others may be told (BEP 11). */
export function listensAt(t: Torrent, peer: Peer, port: number): void {
  if (peer.port !== 0 || port === 0) return
  peer.port = port
  if (t.candidates.add(peer, 'incoming')) t.candidates.connected(peer.address, port, peer.number)
}

/** Dials as long as there are places and candidates. */
export function dial(t: Torrent, effects: Effects): void {
  if (t.paused) return
  let places = Math.ceil(t.settings.connectionsMost * DIALLED_SHARE) - t.peers.size - t.candidates.dialling
  if (places <= 0 && t.nowMs - t.replacedMs >= REPLACE_MS && idlest(t) !== null) {
    t.replacedMs = t.nowMs
    places = 1
  }
  for (; places > 0; places--) {
    const candidate = t.candidates.next(t.nowMs, t.complete)
    if (candidate === null) return
    effects.connect(candidate)
  }
}

/** Who has everything is of no use once we do, and who will never ask (BEP 21) neither. */
export function dropUseless(t: Torrent, peer: Peer, effects: Effects): void {
  if (!t.complete || peer.rank === 'pinned') return
  // In a torrent without pieces everybody has all of them, even a peer that still needs the metadata.
  const full = peer.pieces > 0 && peer.pieces === t.contents.piecesCount
  if (full || (peer.uploadOnly && !peer.interested)) expel(t, peer, 'neither side is interested', effects)
}

/** The user's word on an address. */
export function rank(t: Torrent, address: string, to: Rank, effects: Effects): void {
  if (to === 'normal') t.ranks.delete(address)
  else t.ranks.set(address, to)
  if (to === 'banned') t.candidates.ban(address)
  else t.candidates.pardon(address)
  for (const peer of t.peers.values()) {
    if (peer.address !== address) continue
    peer.rank = to
    if (to === 'banned') expel(t, peer, 'was banned by the user', effects)
    else sayInterest(t, peer, effects)
  }
  chooseServed(t, effects)
  fillSlots(t, effects)
}
