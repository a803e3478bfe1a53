// Moves peers from a magnet link's metadata phase to the full torrent. They stay connected, and their state
// is replayed as events. If the torrent turns out to be private, peers from disallowed sources are
// disconnected.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { Metadata } from './metadata.ts'
import { bytesOfBits, hasBit } from './state/bitfield.ts'
import type { Effects, PeerNumber } from './state/events.ts'
import type { Torrent } from './state/torrent.ts'
import { step } from './step.ts'

/** Transfers the peers, which keep their numbers. `metadata` must not receive any more events. */
export function transferPeers(metadata: Metadata, t: Torrent, nowMs: number, effects: Effects): void {
  t.candidates.inheritFrom(metadata.candidates)
  // The first message has already been sent, so announce our pieces with `have` instead of a bitfield.
  const replayEffects = { ...effects, sendBitfield: (peer: PeerNumber) => sendAllHaves(t, peer, effects) }
  for (const { info, extendedHandshake, bitfield, peerChoking, interested } of metadata.peers.values()) {
    const { peer, incoming, address, port } = info
    if (!incoming && !t.candidates.hasEndpoint(address, port)) {
      effects.disconnect(peer, 'was not found by a tracker, and the torrent is private')
      continue
    }
    step(t, { kind: 'connected', ...info }, nowMs, replayEffects)
    if (extendedHandshake !== null) step(t, extendedHandshake, nowMs, effects)
    if (bitfield === null) step(t, { kind: 'have-all', peer }, nowMs, effects)
    else step(t, { kind: 'bitfield', peer, bitfield: resizeBitfield(bitfield, t.contents) }, nowMs, effects)
    if (interested) step(t, { kind: 'interested', peer }, nowMs, effects)
    if (!peerChoking) step(t, { kind: 'unchoke', peer }, nowMs, effects)
  }
  metadata.peers.clear()
}

/**
 * Resizes a bitfield that grew on demand. One with bits beyond the last byte is left as is, so that
 * validation rejects it.
 */
function resizeBitfield(bits: Uint8Array, { piecesCount }: Contents): Uint8Array {
  const length = bytesOfBits(piecesCount)
  if (bits.subarray(length).some((byte) => byte !== 0)) return bits
  const resized = new Uint8Array(length)
  resized.set(bits.subarray(0, length))
  return resized
}

function sendAllHaves(t: Torrent, peer: PeerNumber, effects: Effects): void {
  for (let piece = 0; piece < t.contents.piecesCount; piece++)
    if (hasBit(t.have, piece)) effects.have(peer, piece, true)
}
