// A deterministic peer population against which every tracker response can be checked. It defines the
// torrents, their sizes, and a reversible mapping from (torrent, rank) to a peer that needs no lookup table.
//
// A peer's rank is its index within its torrent. Its address is one of the generator's source addresses, and
// its port is derived from the rank. Address and port are unique within a swarm, so the rank of a returned
// peer can be computed from them.

import { hashWordPair, seededRandom } from './random.ts'

/** Lowest announced port. */
const FIRST_PORT = 1024
/** Size of the port range. Ports wrap around within it. */
const PORT_RANGE_SIZE = 64_000

export type PopulationShape = {
  readonly torrents: number
  readonly peers: number
  /**
   * A peer's torrent is torrents * u^skew, for u uniform in [0, 1). A skew of 1 is uniform, and 3 gives a few
   * large swarms.
   */
  readonly skew: number
  /** Fraction of the peers that are seeders, from 0 to 1. */
  readonly seeders: number
  readonly seed: number
  /** The time in which a leecher reports each whole download. Without it, amounts are constant. */
  readonly downloadSeconds?: number
}

export type PeerPopulation = {
  readonly shape: PopulationShape
  /** The info hashes, 20 bytes per torrent. */
  readonly infoHashes: Uint8Array
  /** Torrent t holds the peers with indexes from element t up to, but excluding, element t + 1. */
  readonly firstPeerIndexByTorrent: Uint32Array
  readonly torrentByPeer: Uint32Array
  /** Number of seeders per torrent in the initial population. */
  readonly seeders: Uint32Array
  readonly largestTorrentIndex: number
}

/** Builds the population. The same shape always gives the same model. */
export function buildModel(shape: PopulationShape): PeerPopulation {
  const { torrents, peers, skew } = shape
  const random = seededRandom(shape.seed)
  const infoHashes = new Uint8Array(torrents * 20)
  const words = new DataView(infoHashes.buffer)
  for (let at = 0; at < infoHashes.length; at += 4) words.setUint32(at, random.next() >>> 0)
  const firstPeerIndexByTorrent = new Uint32Array(torrents + 1)
  const chosen = new Uint32Array(peers)
  for (let p = 0; p < peers; p++) {
    chosen[p] = pickTorrent(random.nextFraction(), torrents, skew)
    firstPeerIndexByTorrent[chosen[p]! + 1]!++
  }
  let largestTorrentIndex = 0
  for (let t = 1; t < torrents; t++)
    if (firstPeerIndexByTorrent[t + 1]! > firstPeerIndexByTorrent[largestTorrentIndex + 1]!)
      largestTorrentIndex = t
  for (let t = 0; t < torrents; t++) firstPeerIndexByTorrent[t + 1]! += firstPeerIndexByTorrent[t]!
  const torrentByPeer = new Uint32Array(peers)
  const seeders = new Uint32Array(torrents)
  for (let t = 0; t < torrents; t++)
    for (let p = firstPeerIndexByTorrent[t]!; p < firstPeerIndexByTorrent[t + 1]!; p++) {
      torrentByPeer[p] = t
      if (isSeeder(shape, t, p - firstPeerIndexByTorrent[t]!)) seeders[t]!++
    }
  return { shape, infoHashes, firstPeerIndexByTorrent, torrentByPeer, seeders, largestTorrentIndex }
}

export function pickTorrent(unit: number, torrents: number, skew: number): number {
  return Math.min(torrents - 1, Math.floor(torrents * unit ** skew))
}

/** Returns a 32-bit hash of (torrent, rank), used in the peer ID and key. */
export function peerWord(torrent: number, rank: number): number {
  return hashWordPair(torrent, rank)
}

export function isSeeder(shape: PopulationShape, torrent: number, rank: number): boolean {
  return (hashWordPair(rank, torrent ^ 0x5bd1e995) >>> 0) / 4294967296 < shape.seeders
}

/** Returns the size of a torrent whose leechers report progress. It is from 128 MiB to 4 GiB. */
export function torrentBytesOf({ seed }: PopulationShape, torrent: number): number {
  return Math.max(2 ** 27, hashWordPair(torrent, seed) >>> 0)
}

export function swarmSizeOf(model: PeerPopulation, torrent: number): number {
  return model.firstPeerIndexByTorrent[torrent + 1]! - model.firstPeerIndexByTorrent[torrent]!
}

/**
 * The layout of the sources: the number of distinct addresses, and the number of sockets, which is a multiple
 * of it. Sockets that share an address (IPv6 loopback has only one) take its peers in turn.
 */
export type SourceLayout = { readonly addressCount: number; readonly socketCount: number }

/** Returns the maximum swarm size before addresses and ports repeat. */
export function maxSwarmSize(sourceLayout: SourceLayout): number {
  return sourceLayout.addressCount * PORT_RANGE_SIZE
}

export function addressIndexOf(sourceLayout: SourceLayout, torrent: number, rank: number): number {
  return (rank + (torrent % sourceLayout.addressCount)) % sourceLayout.addressCount
}

export function socketOf(sourceLayout: SourceLayout, torrent: number, rank: number): number {
  const perAddress = sourceLayout.socketCount / sourceLayout.addressCount
  const address = addressIndexOf(sourceLayout, torrent, rank)
  return address * perAddress + (Math.floor(rank / sourceLayout.addressCount) % perAddress)
}

export function portOf(sourceLayout: SourceLayout, torrent: number, rank: number): number {
  return (
    FIRST_PORT +
    (((hashWordPair(torrent, 77) >>> 8) + Math.floor(rank / sourceLayout.addressCount)) % PORT_RANGE_SIZE)
  )
}

/**
 * Returns the rank of the peer at this address index and port. A rank beyond the swarm's size means that no
 * such peer was announced.
 */
export function rankOf(sourceLayout: SourceLayout, torrent: number, address: number, port: number): number {
  const portOffset =
    (port - FIRST_PORT - ((hashWordPair(torrent, 77) >>> 8) % PORT_RANGE_SIZE) + PORT_RANGE_SIZE) %
    PORT_RANGE_SIZE
  const a = sourceLayout.addressCount
  return portOffset * a + ((address - (torrent % a) + a) % a)
}

/** Groups the population by socket. Element k holds the indexes of the peers that socket k announces. */
export function peersBySocket(model: PeerPopulation, sourceLayout: SourceLayout): Uint32Array[] {
  const { firstPeerIndexByTorrent, torrentByPeer } = model
  const counts = new Uint32Array(sourceLayout.socketCount)
  const home = new Uint16Array(torrentByPeer.length)
  for (let p = 0; p < torrentByPeer.length; p++) {
    const t = torrentByPeer[p]!
    home[p] = socketOf(sourceLayout, t, p - firstPeerIndexByTorrent[t]!)
    counts[home[p]!]!++
  }
  const lists = Array.from(counts, (n) => new Uint32Array(n))
  counts.fill(0)
  for (let p = 0; p < torrentByPeer.length; p++) {
    const k = home[p]!
    lists[k]![counts[k]!++] = p
  }
  return lists
}
