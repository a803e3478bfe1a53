// Writes BEP 15 requests into a `MultiSourceSocket`'s send slots as raw 32-bit words. On a little-endian
// machine, action 1 is 0x01000000. This is faster than the byte encoders in generator/requests.ts, because
// one core must send 100,000 requests per second and read the responses in between.

import { type PeerPopulation, pickTorrent } from '../../generator/model.ts'
import { hashWordPair } from '../../generator/random.ts'
import type { MultiSourceSocket } from './multi-source-socket.ts'

export const ANNOUNCE_ACTION_WORD = 0x01000000
const SCRAPE_ACTION_WORD = 0x02000000
const MAGIC_LO = 0x17040000
const MAGIC_HI = 0x80191027 | 0
export const STARTED_EVENT_WORD = 0x02000000
/** The `left` word of a leecher. Any nonzero value will do. */
const LEECHER_LEFT_WORD = 0x3200
export const NUMWANT = 30
/** Info hashes per scrape: a large request that still fits in a slot. */
const HASHES_PER_SCRAPE = 20

/** The connection IDs of `count` source addresses. */
export class SourceAddresses {
  readonly count: number
  readonly connectionIdLow: Int32Array
  readonly connectionIdHigh: Int32Array
  readonly hasConnectionId: Uint8Array
  /** Returns the offset of the n-th source address within 127.0.0.0/8. */
  readonly addressOffsetOf: (n: number) => number

  constructor(count: number, place: (n: number) => number) {
    this.count = count
    this.addressOffsetOf = place
    this.connectionIdLow = new Int32Array(count)
    this.connectionIdHigh = new Int32Array(count)
    this.hasConnectionId = new Uint8Array(count)
  }
}

export function writeConnect(socket: MultiSourceSocket, i: number, from: number, transaction: number): void {
  const w = i * socket.wordsPerSendSlot
  socket.sendSlots[w] = MAGIC_LO
  socket.sendSlots[w + 1] = MAGIC_HI
  socket.sendSlots[w + 2] = 0
  socket.sendSlots[w + 3] = transaction
  socket.prepareDatagram(i, 16, from)
}

/** Writes the connection ID, action and transaction ID. Returns the word offset of the request. */
function writeRequestHeader(
  socket: MultiSourceSocket,
  i: number,
  sources: SourceAddresses,
  source: number,
  action: number,
  transaction: number,
): number {
  const w = i * socket.wordsPerSendSlot
  socket.sendSlots[w] = sources.connectionIdLow[source]!
  socket.sendSlots[w + 1] = sources.connectionIdHigh[source]!
  socket.sendSlots[w + 2] = action
  socket.sendSlots[w + 3] = transaction
  return w
}

/** Writes an announce. The peer ID and key are derived from `peer`, and `port` is in host byte order. */
export function writeAnnounce(
  socket: MultiSourceSocket,
  i: number,
  sources: SourceAddresses,
  source: number,
  transaction: number,
  torrent: Int32Array,
  at: number,
  peer: number,
  port: number,
  event: number,
): void {
  const { sendSlots } = socket
  const w = writeRequestHeader(socket, i, sources, source, ANNOUNCE_ACTION_WORD, transaction)
  for (let j = 0; j < 5; j++) sendSlots[w + 4 + j] = torrent[at + j]!
  sendSlots[w + 9] = 0x304b532d // -SK0
  for (let j = 1; j < 5; j++) sendSlots[w + 9 + j] = hashWordPair(peer, j)
  for (let j = 14; j < 20; j++) sendSlots[w + j] = 0
  // Every fourth peer is a leecher.
  if ((peer & 3) === 0) sendSlots[w + 17] = LEECHER_LEFT_WORD
  sendSlots[w + 20] = event
  sendSlots[w + 21] = 0
  sendSlots[w + 22] = hashWordPair(peer, 77)
  sendSlots[w + 23] = NUMWANT << 24
  sendSlots[w + 24] = ((port & 0xff) << 8) | (port >>> 8)
  socket.prepareDatagram(i, 98, sources.addressOffsetOf(source))
}

export function writeScrape(
  socket: MultiSourceSocket,
  i: number,
  sources: SourceAddresses,
  source: number,
  hashes: Int32Array,
  first: number,
): void {
  const { sendSlots } = socket
  const w = writeRequestHeader(socket, i, sources, source, SCRAPE_ACTION_WORD, first)
  const torrents = hashes.length / 5
  for (let j = 0; j < HASHES_PER_SCRAPE * 5; j++)
    sendSlots[w + 4 + j] = hashes[((first + j) % torrents) * 5 + (j % 5)]!
  socket.prepareDatagram(i, 16 + 20 * HASHES_PER_SCRAPE, sources.addressOffsetOf(source))
}

/** Returns a model's info hashes as raw words, five per hash. */
export const hashWords = (model: PeerPopulation): Int32Array =>
  new Int32Array(model.infoHashes.slice().buffer)

/** Maps a uniform random number to a torrent, and returns that torrent's offset in `hashWords`. */
export const torrentAt = (model: PeerPopulation, unit: number): number =>
  pickTorrent(unit, model.shape.torrents, model.shape.skew) * 5
