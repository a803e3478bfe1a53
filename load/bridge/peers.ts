// Derives each simulated peer's info hash, peer ID, address and port from its torrent number, peer number and
// a seed. Also validates responses: they may list only peers that were announced to that torrent, each at
// most once.

import { mix } from '../generator/random.ts'
import { read32, type Tally } from '../generator/verify.ts'

/** First announced port. `PORTS` is the number of ports used. */
const FIRST_PORT = 1024
const PORTS = 64_000
/**
 * Maximum number of remembered peers, at 8 bytes each in a table that is at most half full. Beyond it, peer
 * lists and counts are no longer checked.
 */
const MAX_KNOWN_PEERS = 1 << 22
const INITIAL_TABLE_SIZE = 1 << 16
/**
 * Size of the duplicate detection table: a power of two that is more than twice the number of peers in a
 * datagram.
 */
const SEEN = 1024

/**
 * The number of source addresses and the total number of sockets, which are spread evenly over the addresses.
 */
export type SourceLayout = { readonly addresses: number; readonly sockets: number }

export const socketOf = ({ addresses, sockets }: SourceLayout, peer: number): number => {
  const each = sockets / addresses
  return (peer % addresses) * each + (Math.floor(peer / addresses) % each)
}

export const portOf = ({ addresses }: SourceLayout, peer: number): number =>
  FIRST_PORT + (Math.floor(peer / addresses) % PORTS)

const put32 = (out: Uint8Array, at: number, value: number): void => {
  out[at] = value >>> 24
  out[at + 1] = value >>> 16
  out[at + 2] = value >>> 8
  out[at + 3] = value
}

/** Writes the torrent's 20-byte info hash at offset `at`. */
export function writeInfoHash(out: Uint8Array, at: number, seed: number, torrent: number): void {
  for (let word = 0; word < 5; word++)
    put32(out, at + 4 * word, mix(torrent + word * 0x9e3779b9, seed ^ word))
}

/** Returns the torrent's info hash in hex, as used in whitelists. */
export function infoHashText(seed: number, torrent: number): string {
  const bytes = new Uint8Array(20)
  writeInfoHash(bytes, 0, seed, torrent)
  return Buffer.from(bytes).toString('hex')
}

const CLIENT = new TextEncoder().encode('-SK0100-')

/** Writes the 20-byte peer ID at offset `at`. */
export function writePeerId(out: Uint8Array, at: number, seed: number, peer: number): void {
  for (let i = 0; i < CLIENT.length; i++) out[at + i] = CLIENT[i]!
  put32(out, at + 8, peer)
  put32(out, at + 12, mix(peer, seed))
  put32(out, at + 16, mix(peer, ~seed))
}

/**
 * Validates responses against the announced peers. A peer is identified by torrent, address and port. If all
 * sources share one address, the address is ignored, because NAT may change it.
 */
export class AnnouncedPeers {
  private readonly places: SourceLayout
  private readonly addresses: Map<number, number>
  private readonly peerBytes: number
  /** Open-addressing hash set of peer keys. 0 marks a free slot. */
  private known = new Float64Array(INITIAL_TABLE_SIZE)
  private count = 0
  /** Number of distinct peers per torrent. */
  private inTorrent = new Uint32Array(1024)
  private readonly seen = new Float64Array(SEEN)
  private readonly seenAt = new Uint32Array(SEEN)
  private stamp = 0

  /** `raw` holds the source addresses, 4 or 16 bytes each. */
  constructor(places: SourceLayout, family: 4 | 6, raw: readonly Uint8Array[]) {
    this.places = places
    this.peerBytes = family === 4 ? 6 : 18
    this.addresses = new Map(raw.map((bytes, i) => [read32(bytes, bytes.length - 4), i]))
  }

  /** Records that a peer is being announced. From now on, responses may list it. */
  add(torrent: number, peer: number): void {
    if (this.count >= MAX_KNOWN_PEERS) return
    const key = keyOf(torrent, peer % this.places.addresses, portOf(this.places, peer))
    const at = this.find(key)
    if (this.known[at] === key) return
    this.known[at] = key
    this.count++
    if (torrent >= this.inTorrent.length) {
      const larger = new Uint32Array(2 ** Math.ceil(Math.log2(torrent + 1)))
      larger.set(this.inTorrent)
      this.inTorrent = larger
    }
    this.inTorrent[torrent]!++
    if (this.count * 2 > this.known.length) this.grow()
  }

  /** Validates an announce response and adds any violations to `tally`. Returns its number of peers. */
  check(bytes: Uint8Array, at: number, length: number, torrent: number, peer: number, tally: Tally): number {
    const step = this.peerBytes
    const peers = Math.floor((length - 20) / step)
    if (length < 20 || 20 + peers * step !== length) {
      tally.wrongLength++
      return 0
    }
    this.checkCounts(read32(bytes, at + 12) >>> 0, read32(bytes, at + 16) >>> 0, torrent, tally)
    if (this.count >= MAX_KNOWN_PEERS) return peers
    const own = keyOf(torrent, peer % this.places.addresses, portOf(this.places, peer))
    this.stamp = (this.stamp + 1) >>> 0
    for (let i = 0, q = at + 20 + step - 6; i < peers; i++, q += step) {
      const address = this.places.addresses === 1 ? 0 : (this.addresses.get(read32(bytes, q)) ?? -1)
      const key = keyOf(torrent, address, (bytes[q + 4]! << 8) | bytes[q + 5]!)
      if (address < 0 || this.known[this.find(key)] !== key) tally.foreignPeer++
      else if (key === own) tally.selfReturned++
      else if (this.isDuplicate(key)) tally.duplicatePeer++
    }
    return peers
  }

  /** Checks that a swarm has no more peers than were ever announced to it. */
  checkCounts(leechers: number, seeders: number, torrent: number, tally: Tally): void {
    if (this.count >= MAX_KNOWN_PEERS) return
    if (leechers + seeders > (this.inTorrent[torrent] ?? 0)) tally.wrongCounts++
  }

  private isDuplicate(key: number): boolean {
    let at = slotOf(key) & (SEEN - 1)
    while (this.seenAt[at] === this.stamp) {
      if (this.seen[at] === key) return true
      at = (at + 1) & (SEEN - 1)
    }
    this.seenAt[at] = this.stamp
    this.seen[at] = key
    return false
  }

  /** Returns the slot that holds `key`, or the free slot where it belongs. */
  private find(key: number): number {
    const { known } = this
    const mask = known.length - 1
    let at = slotOf(key) & mask
    while (known[at] !== 0 && known[at] !== key) at = (at + 1) & mask
    return at
  }

  private grow(): void {
    const old = this.known
    this.known = new Float64Array(old.length * 2)
    for (const key of old) if (key !== 0) this.known[this.find(key)] = key
  }
}

/**
 * Packs a peer into an integer below 2^47: torrent + 1, then 10 bits of address index, then 16 bits of port.
 */
const keyOf = (torrent: number, address: number, port: number): number =>
  ((torrent + 1) * 1024 + address) * 65_536 + port

const slotOf = (key: number): number => mix((key % 4294967296) | 0, (key / 4294967296) | 0)
