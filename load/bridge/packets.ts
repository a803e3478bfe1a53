// Encodes the bridge's BEP 15 announce requests without allocating. Connect and scrape requests are in
// ../generator/requests.ts.

import { ANNOUNCE } from '@skep/wire/tracker/udp-tracker.ts'
import { hashWordPair } from '../generator/random.ts'
import { writeInfoHash, writePeerId } from './peers.ts'

export type AnnounceFields = {
  connectionIdHigh: number
  connectionIdLow: number
  transactionId: number
  seed: number
  torrentIndex: number
  peerIndex: number
  /** Bytes left to download. */
  bytesLeft: number
  event: number
  /** Number of peers wanted, or -1 for the tracker's default. */
  numwant: number
  port: number
}

/** Writes a 98-byte announce request at offset `at`. */
export function writeAnnounce(out: Uint8Array, at: number, fields: AnnounceFields): void {
  const view = viewOf(out)
  view.setInt32(at, fields.connectionIdHigh)
  view.setInt32(at + 4, fields.connectionIdLow)
  view.setInt32(at + 8, ANNOUNCE)
  view.setInt32(at + 12, fields.transactionId)
  writeInfoHash(out, at + 16, fields.seed, fields.torrentIndex)
  writePeerId(out, at + 36, fields.seed, fields.peerIndex)
  // downloaded, left, uploaded: eight bytes each.
  for (let i = 56; i < 80; i += 4) view.setInt32(at + i, 0)
  view.setUint32(at + 68, fields.bytesLeft)
  view.setInt32(at + 80, fields.event)
  view.setInt32(at + 84, 0)
  view.setInt32(at + 88, hashWordPair(fields.peerIndex, fields.seed ^ 0x2545f491))
  view.setInt32(at + 92, fields.numwant)
  view.setUint16(at + 96, fields.port)
}

/** One cached view per buffer. A load writes to only two buffers. */
const dataViewCache = new WeakMap<Uint8Array, DataView>()
function viewOf(out: Uint8Array): DataView {
  let view = dataViewCache.get(out)
  if (view === undefined)
    dataViewCache.set(out, (view = new DataView(out.buffer, out.byteOffset, out.byteLength)))
  return view
}
