// Writes BEP 15 requests into a `Crowd`'s send slots as raw 32-bit words. On a little-endian machine, action
// 1 is 0x01000000. This is faster than the byte encoders in generator/requests.ts, because one core must send
// 100,000 requests per second and read the responses in between.

import { type Model, pickTorrent } from '../../generator/model.ts'
import { mix } from '../../generator/random.ts'
import type { MultiSourceSocket } from './multi-source-socket.ts'

export const ANNOUNCE = 0x01000000
const SCRAPE = 0x02000000
const MAGIC_LO = 0x17040000
const MAGIC_HI = 0x80191027 | 0
export const STARTED = 0x02000000
/** The `left` word of a leecher. Any nonzero value will do. */
const LEFT = 0x3200
export const WANTED = 30
/** Info hashes per scrape: a large request that still fits in a slot. */
const SCRAPED = 20

/** The connection IDs of `count` source addresses. */
export class SourceAddresses {
  readonly count: number
  readonly low: Int32Array
  readonly high: Int32Array
  readonly known: Uint8Array
  /** Returns the offset of the n-th source address within 127.0.0.0/8. */
  readonly place: (n: number) => number

  constructor(count: number, place: (n: number) => number) {
    this.count = count
    this.place = place
    this.low = new Int32Array(count)
    this.high = new Int32Array(count)
    this.known = new Uint8Array(count)
  }
}

export function writeConnect(crowd: MultiSourceSocket, i: number, from: number, transaction: number): void {
  const w = i * crowd.outWords
  crowd.out[w] = MAGIC_LO
  crowd.out[w + 1] = MAGIC_HI
  crowd.out[w + 2] = 0
  crowd.out[w + 3] = transaction
  crowd.set(i, 16, from)
}

/** Writes the connection ID, action and transaction ID. Returns the word offset of the request. */
function writeHead(
  crowd: MultiSourceSocket,
  i: number,
  sources: SourceAddresses,
  source: number,
  action: number,
  transaction: number,
): number {
  const w = i * crowd.outWords
  crowd.out[w] = sources.low[source]!
  crowd.out[w + 1] = sources.high[source]!
  crowd.out[w + 2] = action
  crowd.out[w + 3] = transaction
  return w
}

/** Writes an announce. The peer ID and key are derived from `peer`, and `port` is in host byte order. */
export function writeAnnounce(
  crowd: MultiSourceSocket,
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
  const { out } = crowd
  const w = writeHead(crowd, i, sources, source, ANNOUNCE, transaction)
  for (let j = 0; j < 5; j++) out[w + 4 + j] = torrent[at + j]!
  out[w + 9] = 0x304b532d // -SK0
  for (let j = 1; j < 5; j++) out[w + 9 + j] = mix(peer, j)
  for (let j = 14; j < 20; j++) out[w + j] = 0
  // Every fourth peer is a leecher.
  if ((peer & 3) === 0) out[w + 17] = LEFT
  out[w + 20] = event
  out[w + 21] = 0
  out[w + 22] = mix(peer, 77)
  out[w + 23] = WANTED << 24
  out[w + 24] = ((port & 0xff) << 8) | (port >>> 8)
  crowd.set(i, 98, sources.place(source))
}

export function writeScrape(
  crowd: MultiSourceSocket,
  i: number,
  sources: SourceAddresses,
  source: number,
  hashes: Int32Array,
  first: number,
): void {
  const { out } = crowd
  const w = writeHead(crowd, i, sources, source, SCRAPE, first)
  const torrents = hashes.length / 5
  for (let j = 0; j < SCRAPED * 5; j++) out[w + 4 + j] = hashes[((first + j) % torrents) * 5 + (j % 5)]!
  crowd.set(i, 16 + 20 * SCRAPED, sources.place(source))
}

/** Returns a model's info hashes as raw words, five per hash. */
export const hashWords = (model: Model): Int32Array => new Int32Array(model.hashes.slice().buffer)

/** Maps a uniform random number to a torrent, and returns that torrent's offset in `hashWords`. */
export const torrentAt = (model: Model, unit: number): number =>
  pickTorrent(unit, model.shape.torrents, model.shape.skew) * 5
