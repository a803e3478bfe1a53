// One torrent's decisions: an event comes in, effects go out. One switch, one call a case; the work of an
// event does not grow with the torrent. Refuses: sockets, files, clocks, chance.

import { connected, dial, disconnected, dropUseless, listensAt, rank, settleTwins } from './admission.ts'
import { read } from './ahead.ts'
import { ban, bother, convict, unasked } from './blame.ts'
import { choke, chooseServed, fillSlots } from './choker.ts'
import type { Effects, PeerNumber, TorrentEvent } from './events.ts'
import { hint, welcome } from './fast.ts'
import { takesPeers, tell, told } from './gossip.ts'
import { learn, learnAll, learnBits, sayInterest, unlearnOne } from './interest.ts'
import { pace } from './pace.ts'
import { type Peer, REQUESTS_ASSUMED } from './peer.ts'
import { finish, lost, restore, verified } from './pieces.ts'
import { prioritize } from './priorities.ts'
import { believe, believeInTime, refused } from './refusals.ts'
import { ask, askHungry, receive, share, takeAllBack } from './requests.ts'
import { expire } from './stale.ts'
import type { Torrent } from './torrent.ts'
import { request, served } from './uploads.ts'

/** To choke, unchoke, want or not want makes us look at all peers. */
const TURN_COST = 50

/**
 * Whether a block that arrives was asked of that peer. 0: no, read it over and tell `unasked`. 1: read it
 * straight into the piece's buffer. 2: somebody else may be writing there, read it aside. To be asked again
 * whenever a block goes on in a further chunk, and for a block read aside once more when it is whole: only a
 * 2 lets it be copied.
 */
export const expects = (
  t: Torrent,
  peer: PeerNumber,
  piece: number,
  begin: number,
  length: number,
): 0 | 1 | 2 => t.inFlight.of(piece)?.expects(peer, begin, length) ?? 0

/** `nowMs`: a clock that never goes back. */
export function step(t: Torrent, event: TorrentEvent, nowMs: number, effects: Effects): void {
  // Whole numbers take no memory when they are handed on.
  t.nowMs = Math.floor(nowMs)
  if ('peer' in event && event.kind !== 'connected') {
    const peer = t.peers.get(event.peer)
    if (peer !== undefined) hear(t, peer, event, effects)
  } else decide(t, event, effects)
  if (t.freed) {
    t.freed = false
    askHungry(t, effects)
  }
}

type PeerEvent = Exclude<Extract<TorrentEvent, { peer: PeerNumber }>, { kind: 'connected' }>

/** What is not of one peer. */
function decide(t: Torrent, event: Exclude<TorrentEvent, PeerEvent>, effects: Effects): void {
  switch (event.kind) {
    case 'tick':
      pace(t, effects)
      tryAgain(t, effects)
      settleTwins(t, effects)
      chooseServed(t, effects)
      dial(t, effects)
      tell(t, effects)
      break
    case 'right-sums':
      convict(t, event.piece, event.sums, effects)
      break
    case 'verified':
      verified(t, event.piece, event.ok, event.sums, effects)
      break
    case 'connected':
      connected(t, event, effects)
      dial(t, effects)
      break
    case 'found':
      for (const one of event.peers) t.candidates.add(one, event.source)
      dial(t, effects)
      break
    case 'unreachable':
      t.candidates.unreachable(event.address, event.port, t.nowMs)
      dial(t, effects)
      break
    case 'rank':
      rank(t, event.address, event.rank, effects)
      break
    case 'buffers':
      t.inFlight.lend(event.pieces)
      t.freed = true
      break
    case 'partial':
      restore(t, event.piece, event.blocks, effects)
      break
    case 'lost':
      lost(t, event.piece, effects)
      dial(t, effects)
      break
    case 'wanted':
      prioritize(t, event.files, effects)
      finish(t, effects)
      askAll(t, effects)
      dial(t, effects)
      break
    case 'sequential':
      t.sequential = event.on ? { first: 0, last: t.contents.piecesCount - 1 } : null
      break
    case 'read':
      read(t, event.reader, event.first, event.last)
      askAll(t, effects)
      break
    case 'disk-failed':
      t.diskFault = event.reason
      break
    case 'disk-ready':
      t.diskFault = null
      askAll(t, effects)
      break
    case 'pause':
      pause(t, effects)
      break
    case 'resume':
      resume(t, effects)
  }
}

/** What a connected peer said. */
function hear(t: Torrent, peer: Peer, event: PeerEvent, effects: Effects): void {
  switch (event.kind) {
    case 'block':
      receive(t, peer, event.piece, event.begin, effects)
      break
    case 'request':
      request(t, peer, event.piece, event.begin, event.length, effects)
      break
    case 'served':
      served(t, peer, event.blocks, event.bytes)
      break
    case 'have':
      has(t, peer, event.piece, effects)
      break
    case 'web-seed':
    case 'dont-have':
      hearWebSeed(t, peer, event, effects)
      break
    case 'bitfield':
    case 'have-all':
    case 'have-none':
      hasAtFirst(t, peer, event, effects)
      break
    case 'choke':
    case 'unchoke':
      choked(t, peer, event.kind === 'choke', effects)
      break
    case 'interested':
    case 'not-interested':
      bother(t, peer, TURN_COST, effects)
      peer.interested = event.kind === 'interested'
      if (peer.interested) welcome(t, peer, effects)
      fillSlots(t, effects)
      break
    case 'cancel':
      effects.withdraw(peer.number, event.piece, event.begin, event.length)
      break
    case 'reject':
      if (refused(t, peer, event.piece, event.begin)) t.freed = true
      else if (peer.late > 0) peer.late--
      else bother(t, peer, 1, effects)
      break
    case 'extended-handshake':
      introduced(t, peer, event, effects)
      break
    case 'pex':
      told(t, peer, event.added, effects)
      break
    case 'disconnected':
      disconnected(t, peer, effects)
      break
    case 'unasked':
      unasked(t, peer, event.bytes, effects)
      break
    case 'bad-hashes':
      ban(t, peer, 'sent hashes with an invalid proof', effects)
      break
    case 'bad-block':
      ban(t, peer, 'sent a corrupt block', effects)
      break
    case 'suggest':
    case 'allowed-fast':
      if (!hint(t, peer, event.kind, event.piece)) bother(t, peer, 1, effects)
      else if (event.kind === 'allowed-fast') ask(t, peer, effects)
  }
}

type ExtendedHandshake = Extract<TorrentEvent, { kind: 'extended-handshake' }>

function introduced(t: Torrent, peer: Peer, event: ExtendedHandshake, effects: Effects): void {
  if (event.requestsMost > 0) {
    peer.requestsMost = event.requestsMost
    peer.saysMost = true
  }
  peer.uploadOnly = event.uploadOnly
  listensAt(t, peer, event.listenPort)
  if (event.pex) takesPeers(t, peer)
  dropUseless(t, peer, effects)
}

type WebSeedEvent = Extract<TorrentEvent, { kind: 'web-seed' | 'dont-have' }>

function hearWebSeed(t: Torrent, peer: Peer, event: WebSeedEvent, effects: Effects): void {
  if (event.kind === 'web-seed') {
    peer.webSeed = true
    peer.ignoresRange = event.ignoresRange
    return
  }
  unlearnOne(t, peer, event.piece)
  expire(t, event.piece)
  sayInterest(t, peer, effects)
}

function choked(t: Torrent, peer: Peer, choking: boolean, effects: Effects): void {
  bother(t, peer, TURN_COST, effects)
  if (peer.choking === choking) return
  peer.choking = choking
  if (!choking) {
    ask(t, peer, effects)
    return
  }
  // What it has refused just now it refused for that: some clients choke us after their refusals.
  believe(t, peer)
  peer.doubtMs = 0
  if (!peer.saysMost) peer.requestsMost = REQUESTS_ASSUMED
  // With the fast extension each request is refused by a message of its own (BEP 6).
  if (peer.fast) share(t, peer)
  else takeAllBack(t, peer, null)
}

type First = Extract<TorrentEvent, { kind: 'bitfield' | 'have-all' | 'have-none' }>

/** Only as the first message about pieces (BEP 3, 6). */
function hasAtFirst(t: Torrent, peer: Peer, event: First, effects: Effects): void {
  if (peer.said || peer.pieces > 0) {
    bother(t, peer, TURN_COST, effects)
    return
  }
  peer.said = true
  if (event.kind === 'bitfield' && !learnBits(t, peer, event.bits)) {
    ban(t, peer, 'sent an invalid bitfield', effects)
    return
  }
  if (event.kind === 'have-all') learnAll(t, peer)
  learnt(t, peer, effects)
}

function has(t: Torrent, peer: Peer, piece: number, effects: Effects): void {
  if (piece >= t.contents.piecesCount) ban(t, peer, 'announced a piece index out of range', effects)
  else if (learn(t, peer, piece)) learnt(t, peer, effects)
  else bother(t, peer, 1, effects)
}

function tryAgain(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) if (believeInTime(t, peer)) learnt(t, peer, effects)
  // Who has nothing to do may help those who are slow with the last blocks.
  if (t.picker.missing > 0 && (t.picker.open === 0 || t.inFlight.full)) t.freed = true
}

/** The peer has more than before. */
function learnt(t: Torrent, peer: Peer, effects: Effects): void {
  sayInterest(t, peer, effects)
  if (peer.pieces === t.contents.piecesCount) dropUseless(t, peer, effects)
  if (peer.hungry) ask(t, peer, effects)
}

/** Nothing is asked, served or wanted any more from now on; connections stay. */
function pause(t: Torrent, effects: Effects): void {
  t.paused = true
  for (const peer of t.peers.values()) {
    takeAllBack(t, peer, effects)
    choke(peer, effects)
    sayInterest(t, peer, effects)
  }
}

function resume(t: Torrent, effects: Effects): void {
  t.paused = false
  for (const peer of t.peers.values()) sayInterest(t, peer, effects)
  fillSlots(t, effects)
  askAll(t, effects)
  dial(t, effects)
}

function askAll(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) ask(t, peer, effects)
}
