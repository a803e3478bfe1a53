// Who is to blame: for pieces whose hash is wrong, for data that nobody asked for, and for messages that cost
// more than they are worth. One peer that sent a whole wrong piece is banned at once. Of several, all are on
// parole, that is, each is asked for pieces of its own until one is right; and when the piece is right at
// last, its blocks' sums name whoever had sent others. Refuses: to ban for what an honest client may do.

import { expel } from './admission.ts'
import type { Begun } from './begun.ts'
import type { Effects, PeerNumber } from './events.ts'
import { unlearnOne } from './interest.ts'
import type { Peer } from './peer.ts'
import type { Torrent } from './torrent.ts'

/** Of each block, SHA-1. */
const SUM_BYTES = 20
const NO_SUMS = new Uint8Array()
/** Wrong pieces of which it is not known yet who was to blame. */
const CASES_MOST = 64
/** Blocks that nobody asked for, in a connection. */
const UNASKED_MOST = 12
/** What a peer may cost in ten seconds, in units of a message that changes nothing. */
const NUISANCE_MOST = 20_000

/** A piece that was wrong: each block's sum and who sent it. */
export type Case = {
  readonly piece: number
  readonly sums: Uint8Array
  readonly senders: Uint32Array
  /** Of those that may be gone by then. */
  readonly addresses: ReadonlyMap<PeerNumber, string>
}

/** Disconnects it for good; its address is neither dialled nor let in again. */
export function ban(t: Torrent, peer: Peer, reason: string, effects: Effects): void {
  if (peer.rank === 'pinned') return
  t.candidates.ban(peer.address)
  t.counts.banned++
  expel(t, peer, reason, effects)
  // What it has sent to pieces that are not whole yet comes from somebody else.
  t.inFlight.forget(peer.number)
}

/** A peer is banned for wrong bytes. A web seed only loses the piece: its other files are usually intact. */
function punish(t: Torrent, peer: Peer, piece: number, reason: string, effects: Effects): void {
  if (peer.webSeed) {
    unlearnOne(t, peer, piece)
    effects.wrongPiece?.(peer.number, piece)
  } else ban(t, peer, reason, effects)
}

/** The piece's hash was wrong. */
export function accuse(t: Torrent, begun: Begun, sums: Uint8Array | null, effects: Effects): void {
  t.counts.wrongPieces++
  t.wastedBytes += begun.lengthBytes
  const senders = new Set(begun.from.subarray(0, begun.blocks))
  const peers = [...senders].map((number) => t.peers.get(number)).filter((peer) => peer !== undefined)
  if (senders.size === 1) {
    for (const peer of peers) punish(t, peer, begun.piece, 'sent a corrupt piece', effects)
    return
  }
  for (const peer of peers) peer.parole = true
  if (sums === null || sums.length !== begun.blocks * SUM_BYTES) return
  if (t.cases.length >= CASES_MOST) t.cases.shift()
  t.cases.push({
    piece: begun.piece,
    sums: new Uint8Array(sums),
    senders: begun.from.slice(0, begun.blocks),
    addresses: new Map(peers.filter((peer) => !peer.webSeed).map((peer) => [peer.number, peer.address])),
  })
}

/** The piece is right: whoever sent all of it is trusted, and whoever had sent other blocks is found out. */
export function acquit(t: Torrent, begun: Begun, sums: Uint8Array | null, effects: Effects): void {
  const first = t.peers.get(begun.from[0]!)
  if (first !== undefined && !(first.proven && !first.parole) && sentAll(begun, first.number)) {
    first.proven = true
    first.parole = false
  }
  if (t.isCase(begun.piece)) convict(t, begun.piece, sums ?? NO_SUMS, effects)
}

/**
 * It is known what the blocks of a piece have to be: whoever sent others is found out, and the case closed.
 */
export function convict(t: Torrent, piece: number, sums: Uint8Array, effects: Effects): void {
  const guilty = new Map<PeerNumber, string>()
  const known = sums.length / SUM_BYTES
  for (const one of t.cases) {
    if (one.piece !== piece) continue
    for (let block = 0; block < Math.min(known, one.senders.length); block++)
      if (!sameSum(one.sums, sums, block))
        guilty.set(one.senders[block]!, one.addresses.get(one.senders[block]!) ?? '')
  }
  t.cases = t.cases.filter((one) => one.piece !== piece)
  for (const [number, address] of guilty) {
    const peer = t.peers.get(number)
    if (peer !== undefined) punish(t, peer, piece, 'sent a corrupt block', effects)
    else if (address !== '') t.candidates.ban(address)
  }
}

function sentAll(begun: Begun, peer: PeerNumber): boolean {
  for (let block = 0; block < begun.blocks; block++) if (begun.from[block] !== peer) return false
  return true
}

function sameSum(a: Uint8Array, b: Uint8Array, block: number): boolean {
  for (let i = block * SUM_BYTES; i < (block + 1) * SUM_BYTES; i++) if (a[i] !== b[i]) return false
  return true
}

/** Data came that the peer was not asked for, or not any more. */
export function unasked(t: Torrent, peer: Peer, bytes: number, effects: Effects): void {
  t.wastedBytes += bytes
  if (peer.late > 0) peer.late--
  else if (++peer.unasked > UNASKED_MOST) ban(t, peer, 'sent unrequested blocks', effects)
}

/** The peer has cost us something; a message that changes nothing is 1. */
export function bother(t: Torrent, peer: Peer, cost: number, effects: Effects): void {
  peer.nuisance += cost
  if (peer.nuisance > NUISANCE_MOST && peer.nuisance - cost <= NUISANCE_MOST)
    ban(t, peer, 'sent too many messages', effects)
}
