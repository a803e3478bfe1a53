// What is asked of whom: pieces that were begun first, then the best of the picker, and at the end blocks
// that somebody else is slow with. A peer has a depth, the requests that keep it busy; it is filled up in
// batches. Refuses: to judge what came (blame.ts).

import { awaited, nextAhead } from './ahead.ts'
import { type Begun, BLOCK_BYTES } from './begun.ts'
import type { Effects, PeerNumber } from './events.ts'
import { suggestedBy } from './fast.ts'
import { canBegin, countOpen, has, mayJoin } from './interest.ts'
import type { Peer } from './peer.ts'
import { RARE } from './picker.ts'
import { needsOrder, nextInOrder, nextInRun } from './runs.ts'
import { makeRoom } from './stale.ts'
import type { Torrent } from './torrent.ts'

/**
 * Requests leave once so much of a peer's depth is answered, or so many: a message costs nearly as much as a
 * block, and what is still asked has to last for a round trip.
 */
const BATCH_SHARE = 1 / 3
const BATCH_MOST = 64
/** Of a peer that has not sent a right piece yet: pieces' worth of requests, so that lies cost little. */
const UNPROVEN_PIECES = 2
const UNPROVEN_LEAST = 64
/** More refusals than blocks, before a peer is left alone until the next tick. */
const REFUSALS_MOST = 256
/** More than that is never counted. */
const COMMON = 0xffff
/** For `join`: no piece of another peer is this rare. */
const OWN_ONLY = -1
/** Requests at a peer whose speed is not known yet, however many there are. */
const SHARE_LEAST = 8
/** Blocks that a peer may race for at the end. */
const RACES_MOST = 8
/**
 * Where there was none it tries again so soon, and only where it is so many times faster than who was asked
 * first.
 */
const RACE_MS = 250
const RACE_GAIN = 2
const RACE_LEAST_MS = 1000
/** Of all blocks of a torrent, those that may be raced for: most of them come twice. */
const RACES_SHARE = 0.01
const RACES_LEAST = 8

/** Fills up the requests of a peer, if enough of them are answered. */
export function ask(t: Torrent, peer: Peer, effects: Effects): void {
  if (t.paused || t.diskFault !== null) return
  if (peer.refusals >= REFUSALS_MOST) return
  if (peer.choking) {
    if (peer.allowed.length > 0) askAllowed(t, peer, effects)
    return
  }
  const most = depthOf(t, peer)
  let room = most - peer.asked
  if (room < Math.min(BATCH_MOST, Math.floor(most * BATCH_SHARE) + 1)) return
  if (peer.asked === 0) peer.movedMs = t.nowMs
  if (peer.webSeed && needsOrder(t, peer)) {
    peer.hungry = askInOrder(t, peer, room, effects) > 0
    return
  }
  const rarity = peer.webSeed ? OWN_ONLY : rarityFor(t, peer)
  room -= join(t, peer, room, rarity, effects)
  if (room > 0 && t.readers.size > 0) room -= hurry(t, peer, room, effects)
  while (room > 0 && canBegin(t, peer)) {
    if (t.inFlight.full && !makeRoom(t, peer, effects)) break
    const piece = nextOf(t, peer)
    if (piece < 0) break
    room -= askOf(t, peer, begin(t, peer, piece), room, effects)
  }
  if (room > 0 && rarity < COMMON) room -= join(t, peer, room, COMMON, effects)
  // On parole, with no piece to have for itself: better in company than idle, if there is nobody else.
  for (let i = t.inFlight.open.length - 1; i >= 0 && peer.parole && peer.asked === 0; i--) {
    const begun = t.inFlight.open[i]!
    if (has(peer, begun.piece)) room -= askOf(t, peer, begun, room, effects)
  }
  if (room > 0 && t.picker.open === 0 && t.inFlight.open.length === 0) race(t, peer, room, effects)
  peer.hungry = room > 0
}

/** Requests pieces in the torrent's order. Returns the room that is left. */
function askInOrder(t: Torrent, peer: Peer, room: number, effects: Effects): number {
  let left = room
  while (left > 0) {
    const piece = nextInOrder(t, peer)
    if (piece < 0) break
    const known = t.inFlight.of(piece)
    if (known === null && t.inFlight.full && !makeRoom(t, peer, effects)) break
    const begun = known ?? begin(t, peer, piece)
    begun.by = peer.number
    peer.lastPiece = piece
    left -= askOf(t, peer, begun, left, effects)
  }
  return left
}

function depthOf(t: Torrent, peer: Peer): number {
  // While its speed is not known, its share of the buffers is as large as anybody's.
  const share = peer.starting ? Math.max(SHARE_LEAST, Math.floor(t.inFlight.room / t.peers.size)) : peer.depth
  const most = Math.min(peer.depth, peer.requestsMost, share)
  return peer.proven ? most : Math.min(most, Math.max(UNPROVEN_LEAST, UNPROVEN_PIECES * t.inFlight.blocks))
}

/** Blocks of pieces that this peer began, and of others' pieces that at most so many peers have. */
function join(t: Torrent, peer: Peer, room: number, most: number, effects: Effects): number {
  let count = 0
  for (let i = 0; i < t.inFlight.open.length && count < room; ) {
    const begun = t.inFlight.open[i]!
    const fits = begun.by === peer.number || most === COMMON || t.picker.availabilityOf(begun.piece) <= most
    if (fits && mayJoin(peer, begun) && !isInRun(t, peer, begun))
      count += askOf(t, peer, begun, room - count, effects)
    if (t.inFlight.open[i] === begun) i++
  }
  return count
}

/** A web seed is receiving the piece in a long response, and `peer` can begin another one instead. */
function isInRun(t: Torrent, peer: Peer, begun: Begun): boolean {
  if (begun.by === peer.number) return false
  const owner = t.peers.get(begun.by)
  if (owner === undefined || !owner.webSeed || owner.snubbed || owner.lastPiece !== begun.piece) return false
  return has(owner, begun.piece) && t.readers.size === 0 && !t.inFlight.full && canBegin(t, peer)
}

/**
 * Of the rarest piece that could be begun with this peer, how many have it; `COMMON` where that is no reason
 * to hurry. Else who has the only copy would be asked for what others could send, and might leave.
 */
function rarityFor(t: Torrent, peer: Peer): number {
  if (!t.picker.hasRare || t.inFlight.full || t.readers.size > 0 || t.sequential !== null) return COMMON
  const piece = canBegin(t, peer) ? t.picker.best(peer) : -1
  const rarity = piece < 0 ? COMMON : t.picker.availabilityOf(piece)
  return rarity < RARE ? rarity : COMMON
}

/** The piece to begin with that peer, or -1: what somebody waits for, then what is rare. */
function nextOf(t: Torrent, peer: Peer): number {
  const ahead = t.readers.size > 0 || t.sequential !== null ? nextAhead(t, peer) : -1
  if (ahead >= 0) return ahead
  const best = t.picker.best(peer)
  if (peer.webSeed && best >= 0) return nextInRun(t, peer, best)
  const suggested = best >= 0 && peer.suggested.length > 0 ? suggestedBy(t, peer) : -1
  if (suggested < 0) return best
  return t.picker.availabilityOf(suggested) <= t.picker.availabilityOf(best) ? suggested : best
}

/** Choked: only the pieces that it lets us have nonetheless (BEP 6). */
function askAllowed(t: Torrent, peer: Peer, effects: Effects): void {
  let room = Math.min(peer.depth, peer.requestsMost) - peer.asked
  for (const piece of peer.allowed) {
    if (room <= 0) return
    if (!has(peer, piece)) continue
    const mayBegin = t.picker.isOpen(piece) && !t.inFlight.full
    const begun = t.inFlight.of(piece) ?? (mayBegin ? begin(t, peer, piece) : null)
    if (begun === null || begun.freeCount === 0 || !mayJoin(peer, begun)) continue
    if (peer.asked === 0) peer.movedMs = t.nowMs
    room -= askOf(t, peer, begun, room, effects)
  }
}

function begin(t: Torrent, peer: Peer, piece: number): Begun {
  t.picker.take(piece)
  countOpen(t, piece, -1)
  const begun = t.inFlight.begin(piece, t.lengthOf(piece), t.nowMs)
  begun.by = peer.number
  peer.lastPiece = piece
  if (peer.parole || t.isCase(piece)) begun.only = peer.number
  return begun
}

/** As many of its free blocks as fit; how many that were. */
function askOf(t: Torrent, peer: Peer, begun: Begun, room: number, effects: Effects): number {
  const count = Math.min(room, begun.freeCount)
  if (peer.webSeed) begun.sortFree()
  for (let i = 0; i < count; i++) {
    const block = begun.take(peer.number)
    effects.request(peer.number, begun.piece, block * BLOCK_BYTES, begun.lengthOf(block))
  }
  peer.asked += count
  t.inFlight.list(begun)
  return count
}

/** All blocks are asked for: those that others are slow with, a few at a time. */
function race(t: Torrent, peer: Peer, room: number, effects: Effects): void {
  if (t.nowMs < peer.raceMs || peer.asked >= RACES_MOST) return
  const before = t.counts.raced
  const allowed = RACES_LEAST + RACES_SHARE * t.contents.piecesCount * t.inFlight.blocks - t.counts.raced
  let left = Math.min(room, RACES_MOST - peer.asked, allowed)
  for (const begun of t.inFlight) {
    if (left <= 0) break
    if (!mayJoin(peer, begun)) continue
    const count = raceIn(t, peer, begun, left, effects)
    t.counts.raced += count
    left -= count
  }
  // Whoever brings them goes on at once; where there was nothing, it is not looked for all the time.
  if (t.counts.raced === before) peer.raceMs = t.nowMs + RACE_MS
}

/** Somebody waits for a piece that others are slow with; how many of its blocks are asked for again. */
function hurry(t: Torrent, peer: Peer, room: number, effects: Effects): number {
  let count = 0
  for (const reader of t.readers.values()) {
    const begun = t.inFlight.of(awaited(t, reader))
    if (begun === null || begun.freeCount > 0 || !mayJoin(peer, begun)) continue
    count += raceIn(t, peer, begun, Math.min(room, RACES_MOST) - count, effects)
  }
  return count
}

function raceIn(t: Torrent, peer: Peer, begun: Begun, most: number, effects: Effects): number {
  let count = 0
  for (let block = 0; block < begun.blocks && count < most; block++) {
    const holder = t.peers.get(begun.racedFor(block, peer.number))
    if (holder === undefined || waitOf(t, holder) < RACE_GAIN * waitOf(t, peer) + RACE_LEAST_MS) continue
    begun.race(block, peer.number)
    peer.asked++
    count++
    effects.request(peer.number, begun.piece, block * BLOCK_BYTES, begun.lengthOf(block))
  }
  return count
}

/** Milliseconds until a peer has sent what it is asked for, if it goes on as before; at least its silence. */
const waitOf = (t: Torrent, { asked, downRate, movedMs }: Peer): number =>
  Math.max(asked === 0 ? 0 : t.nowMs - movedMs, downRate === 0 ? 0 : (asked * BLOCK_BYTES * 1000) / downRate)

/** Blocks or buffers have become free: those who had nothing to do are asked. */
export function askHungry(t: Torrent, effects: Effects): void {
  for (const peer of t.peers.values()) if (peer.hungry) ask(t, peer, effects)
}

/** A block lies in its buffer. */
export function receive(t: Torrent, peer: Peer, piece: number, begin: number, effects: Effects): void {
  const begun = t.inFlight.of(piece)
  const block = begin / BLOCK_BYTES
  if (begun === null || !begun.isAsked(peer.number, block)) return
  const other = begun.receive(peer.number, block, t.nowMs)
  const length = begun.lengthOf(block)
  peer.asked--
  if (peer.refusals > 0) peer.refusals--
  peer.movedMs = t.nowMs
  peer.snubbed = false
  peer.downBytes += length
  t.downBytes += length
  if (peer.starting) peer.depth++
  if (other !== 0) takeBack(t, other, piece, block, length, effects)
  if (begun.got === begun.blocks) effects.verify(piece, t.isCase(piece))
  ask(t, peer, effects)
}

/** The other one need not send it any more. */
function takeBack(
  t: Torrent,
  number: PeerNumber,
  piece: number,
  block: number,
  length: number,
  effects: Effects,
): void {
  const peer = t.peers.get(number)
  if (peer === undefined) return
  peer.asked--
  peer.late++
  effects.cancel(number, piece, block * BLOCK_BYTES, length)
}

/** The peer will send nothing that it was asked for; with `effects` it is told. */
export function takeAllBack(t: Torrent, peer: Peer, effects: Effects | null): void {
  share(t, peer)
  if (peer.asked === 0) return
  for (const begun of t.inFlight) {
    for (let block = 0; block < begun.blocks; block++) {
      if (!begun.isAsked(peer.number, block)) continue
      begun.giveBack(peer.number, block)
      peer.late++
      effects?.cancel(peer.number, begun.piece, block * BLOCK_BYTES, begun.lengthOf(block))
    }
    // Whoever had it for itself has left it.
    if (begun.only === peer.number) begun.only = 0
    t.inFlight.list(begun)
  }
  peer.asked = 0
  t.freed = true
}

/** Others may go on with the pieces that the peer had for itself, as it does not. */
export function share(t: Torrent, peer: Peer): void {
  for (const begun of t.inFlight.open)
    if (begun.only === peer.number) {
      begun.only = 0
      t.freed = true
    }
}
