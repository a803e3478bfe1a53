// Validates peers' block requests and queues them for upload. An invalid request gets the peer banned. A
// request is rejected if the peer is choked, its queue is full or we lack the piece.

import { recordUpload } from './initial-seeding.ts'
import { chargeFloodCost, disconnectAndBan } from './smart-ban.ts'
import { hasBit } from './state/bitfield.ts'
import type { Effects } from './state/events.ts'
import type { Peer } from './state/peer.ts'
import type { Torrent } from './state/torrent.ts'

/** Maximum number of queued requests per peer, advertised as `reqq` (BEP 10). */
const MAX_QUEUED_UPLOADS = 1000
/** Maximum request length. Most other clients also drop peers that request more. */
const MAX_REQUEST_BYTES = 128 * 1024

export function onUploadRequest(
  t: Torrent,
  peer: Peer,
  piece: number,
  begin: number,
  length: number,
  effects: Effects,
): void {
  if (
    piece >= t.contents.piecesCount ||
    length === 0 ||
    length > MAX_REQUEST_BYTES ||
    begin + length > t.lengthOf(piece)
  )
    disconnectAndBan(t, peer, 'requested a block out of range', effects)
  else if (
    (peer.amChoking && !peer.allowedFastSent?.includes(piece)) ||
    peer.queuedUploads >= MAX_QUEUED_UPLOADS ||
    !hasBit(t.have, piece)
  ) {
    // The request may have crossed our choke message, so the penalty is small.
    chargeFloodCost(t, peer, 1, effects)
    if (peer.fast) effects.reject(peer.number, piece, begin, length)
  } else {
    peer.queuedUploads++
    if (begin === 0) recordUpload(t, peer, piece, effects)
    effects.serve(peer.number, piece, begin, length)
  }
}

export function onBlocksServed(t: Torrent, peer: Peer, blocks: number, bytes: number): void {
  peer.queuedUploads = Math.max(0, peer.queuedUploads - blocks)
  peer.upBytes += bytes
  t.upBytes += bytes
}
