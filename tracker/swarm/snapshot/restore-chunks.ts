// Serializes a table's swarms into restore chunks, which replace the swarms of a running cluster
// (replace.ts). Torrents are sorted by info_hash and peers by address, so equal swarms give equal chunks
// whatever their memory layout. Chunks carry ages instead of times, because each cluster has its own clock.
// Settings, lists, keys and counters belong to a cluster and are left out. `RestoreChunkValidator` checks
// chunks before they are proposed.
//
// A chunk is a sequence of records. Each starts with these words:
//   0     flags: CONTINUES_TORRENT_FLAG, HAS_DETAILS_FLAG (12 more words per peer)
//   1-5   info_hash
//   6     completed downloads
//   7     time buckets since the last peer left + 1, 0 if there are peers
//   8     number of IPv4 peers in this record
//   9     number of IPv6 peers in this record
//   10    size of the publication in words (tracker/swarm/table/publications.ts), 0 for none
//   11    age of the publication in seconds
//
// The publication follows, and then the peers, IPv4 first. Each peer has its address (1 or 4 words), one word
// with its port, seeder bit and age in time buckets, its identity tag, and its details (0 or 12 words).
//
// The last chunks start with ACCOUNTS_CHUNK_MARKER instead. They hold the accounts of the peers with a
// passkey (tracker/swarm/accounting/accounts.ts), through which a revocation finds them.

import type { InfoHashFilter } from '../accounting/accounts.ts'
import { identityTagOf } from '../peers/dual-stack.ts'
import { EXPORTED_ACCOUNT } from '../records/accounting.ts'
import { PEER_DETAIL_WORDS } from '../table/change.ts'
import type { PeerSetPool } from '../table/family.ts'
import {
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_TORRENT_HIGH_WATER_OFFSET,
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_EMPTY_SINCE_OFFSET,
  TORRENT_IN_USE_OFFSET,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import {
  encodePublicationRecord,
  publicationRecordWordCount,
  readPublication,
} from '../table/publications.ts'
import type { Store } from '../table/store.ts'

/**
 * Maximum size of a chunk in words. It fits into one Raft message and does not delay other entries for long.
 */
export const MAX_CHUNK_WORDS = 32 * 1024

export const RECORD_HEADER_WORDS = 12
export const CONTINUES_TORRENT_FLAG = 1
const HAS_DETAILS_FLAG = 2
export const ACCOUNTS_CHUNK_MARKER = 4
/** The bit that marks a seeder in the word after a peer's address. The bits below it hold the peer's age. */
export const SEEDER_MASK = 0x8000
export const PEER_AGE_MASK = 0x7fff
/** Age in 16-second time buckets (48 hours) beyond which a peer has expired under any settings. */
const MAX_PEER_AGE_TIME_BUCKETS = 10_800
const MIN_PEERS_FOR_NATIVE_SORT = 256

/** Returns the size of one peer in a restore chunk, in 32-bit words. */
export function wordsPerPeer(v6: boolean, detailed: boolean): number {
  return (v6 ? 4 : 1) + 2 + (detailed ? PEER_DETAIL_WORDS : 0)
}

/**
 * Yields the restore chunks of the selected torrents. Each chunk is a new array. The table may change
 * whenever it yields: each swarm is read at one time, and every torrent that exists throughout is included
 * once.
 */
export function* restoreChunksOf(
  store: Store,
  isSelected: InfoHashFilter = () => true,
): Generator<Int32Array<ArrayBuffer>> {
  const writer = new RestoreChunkWriter(store)
  const T = store.torrentRecords
  // Sorting all torrents at once would block the thread for too long.
  const offsetsByFirstByte = Array.from({ length: 256 }, (): number[] => [])
  for (
    let k = 0;
    k < store.controlWords[CTRL_TORRENT_HIGH_WATER_OFFSET]! * TORRENT_RECORD_WORDS;
    k += TORRENT_RECORD_WORDS
  )
    offsetsByFirstByte[T[k]! & 0xff]!.push(k)
  for (const [firstByte, offsets] of offsetsByFirstByte.entries()) {
    const infoHashes = offsets
      .filter((k) => T[k + TORRENT_IN_USE_OFFSET] === 1 && (T[k]! & 0xff) === firstByte)
      .sort((a, b) => compareHashes(T, a, T, b))
      .map((k) => T.slice(k, k + 5))
    for (const infoHash of infoHashes) {
      const k = store.findTorrentOffset(infoHash, 0)
      if (k >= 0 && isSelected(infoHash, 0)) yield* [...writer.writeTorrent(k)]
    }
  }
  yield* writer.flushChunk()
}

/** Compares two info_hashes in byte order. */
export function compareHashes(a: Int32Array, at: number, b: Int32Array, bt: number): number {
  for (let i = 0; i < 5; i++) {
    const x = a[at + i]!
    const y = b[bt + i]!
    if (x !== y) return toBigEndian(x) - toBigEndian(y)
  }
  return 0
}

function toBigEndian(word: number): number {
  return ((word << 24) | ((word & 0xff00) << 8) | ((word >>> 8) & 0xff00) | (word >>> 24)) >>> 0
}

export class RestoreChunkWriter {
  private readonly store: Store
  private readonly hasPeerDetails: boolean
  private chunk = new Int32Array(MAX_CHUNK_WORDS)
  private writeOffset = 0

  constructor(store: Store) {
    this.store = store
    this.hasPeerDetails = store.limits.details
  }

  *writeTorrent(k: number): Generator<Int32Array<ArrayBuffer>> {
    const { store, hasPeerDetails } = this
    const e = store.extensionOffsetOf(k)
    const peers4 = this.listLivePeers(
      store.peers4,
      store.torrentRecords,
      k + IPV4_LEECHER_SET_OFFSET,
      k + IPV4_SEEDER_SET_OFFSET,
    )
    const peers6 =
      e < 0
        ? []
        : this.listLivePeers(
            store.peers6,
            store.extensionRecords,
            e + EXT_IPV6_LEECHER_SET_OFFSET,
            e + EXT_IPV6_SEEDER_SET_OFFSET,
          )
    const published = readPublication(store, k)
    const publication = published === null ? null : encodePublicationRecord(new Uint8Array(20), published)
    const ageSeconds =
      published === null ? 0 : Math.max(0, Math.floor(store.timeMs / 1000) - published.publishedSeconds)
    let next4 = 0
    let next6 = 0
    let words = publication?.length ?? 0
    for (
      let more = 0;
      more === 0 || next4 < peers4.length || next6 < peers6.length;
      more = CONTINUES_TORRENT_FLAG
    ) {
      if (
        this.writeOffset + RECORD_HEADER_WORDS + words + wordsPerPeer(true, hasPeerDetails) >
        MAX_CHUNK_WORDS
      )
        yield* this.flushChunk()
      const head = this.writeRecordHeader(k, more, words, ageSeconds)
      if (words > 0) this.chunk.set(publication!, this.writeOffset)
      this.writeOffset += words
      words = 0
      const taken4 = this.writePeers(store.peers4, peers4, next4)
      const taken6 = next4 + taken4 < peers4.length ? 0 : this.writePeers(store.peers6, peers6, next6)
      this.chunk[head + 8] = taken4
      this.chunk[head + 9] = taken6
      next4 += taken4
      next6 += taken6
    }
  }

  /** Appends a record of another chunk. */
  *copyRecord(record: Int32Array): Generator<Int32Array<ArrayBuffer>> {
    if (this.writeOffset + record.length > MAX_CHUNK_WORDS) yield* this.flushChunk()
    this.chunk.set(record, this.writeOffset)
    this.writeOffset += record.length
  }

  private writeRecordHeader(k: number, more: number, words: number, ageSeconds: number): number {
    const { chunk, writeOffset, store } = this
    const since = store.torrentRecords[k + TORRENT_EMPTY_SINCE_OFFSET]!
    chunk[writeOffset] = more | (this.hasPeerDetails ? HAS_DETAILS_FLAG : 0)
    chunk.set(store.torrentRecords.subarray(k, k + 5), writeOffset + 1)
    chunk[writeOffset + 6] = store.torrentRecords[k + TORRENT_DOWNLOAD_COUNT_OFFSET]!
    chunk[writeOffset + 7] =
      since === 0 ? 0 : ((store.controlWords[CTRL_TIME_BUCKET_OFFSET]! - since) & 0xffff) + 1
    chunk[writeOffset + 10] = words
    chunk[writeOffset + 11] = ageSeconds
    this.writeOffset += RECORD_HEADER_WORDS
    return writeOffset
  }

  /** Returns the unexpired leechers and seeders, sorted by address, each encoded as `unit * 2 + isSeeder`. */
  private listLivePeers(family: PeerSetPool, set: Int32Array, leechers: number, seeders: number): number[] {
    const found: number[] = []
    const now = this.store.controlWords[CTRL_TIME_BUCKET_OFFSET]!
    const take =
      (seeds: 0 | 1) =>
      (unit: number): void => {
        const age = (now - family.unitUint16s[unit * family.uint16sPerUnit + family.uint16sPerKey]!) & 0xffff
        if (age <= MAX_PEER_AGE_TIME_BUCKETS) found.push(unit * 2 + seeds)
      }
    family.forEachUnit(set, leechers, take(0))
    family.forEachUnit(set, seeders, take(1))
    const { uint16sPerUnit, uint16sPerKey, unitUint16s } = family
    // The native sort by the first 32 bits of the address leaves little work for the slow comparison below.
    if (found.length > MIN_PEERS_FOR_NATIVE_SORT) {
      const pairs = new Uint32Array(2 * found.length)
      found.forEach((peer, i) => {
        const q = (peer >>> 1) * uint16sPerUnit
        pairs[2 * i] = peer
        pairs[2 * i + 1] = (unitUint16s[q]! << 16) | unitUint16s[q + 1]!
      })
      new BigUint64Array(pairs.buffer).sort()
      for (const i of found.keys()) found[i] = pairs[2 * i]!
    }
    return found.sort((a, b) => {
      const x = (a >>> 1) * uint16sPerUnit
      const y = (b >>> 1) * uint16sPerUnit
      for (let i = 0; i < uint16sPerKey; i++)
        if (unitUint16s[x + i] !== unitUint16s[y + i]) return unitUint16s[x + i]! - unitUint16s[y + i]!
      return 0
    })
  }

  /** Writes as many peers as fit into the current chunk and returns their number. */
  private writePeers(family: PeerSetPool, found: readonly number[], from: number): number {
    const { chunk, hasPeerDetails } = this
    const { unitUint16s, uint16sPerUnit, uint16sPerKey, peerDetailWords } = family
    const now = this.store.controlWords[CTRL_TIME_BUCKET_OFFSET]!
    const words = wordsPerPeer(uint16sPerKey > 3, hasPeerDetails)
    const count = Math.min(found.length - from, Math.floor((MAX_CHUNK_WORDS - this.writeOffset) / words))
    for (let i = from; i < from + count; i++) {
      const unit = found[i]! >>> 1
      const q = unit * uint16sPerUnit
      for (let j = 0; j < uint16sPerKey - 1; j += 2)
        chunk[this.writeOffset++] = unitUint16s[q + j]! | (unitUint16s[q + j + 1]! << 16)
      const age = (now - unitUint16s[q + uint16sPerKey]!) & 0xffff
      chunk[this.writeOffset++] =
        (unitUint16s[q + uint16sPerKey - 1]! << 16) | ((found[i]! & 1) * SEEDER_MASK) | age
      chunk[this.writeOffset++] = identityTagOf(family, unit)
      for (let j = 0; hasPeerDetails && j < PEER_DETAIL_WORDS; j++)
        chunk[this.writeOffset++] = peerDetailWords[unit * PEER_DETAIL_WORDS + j]!
    }
    return count
  }

  *flushChunk(): Generator<Int32Array<ArrayBuffer>> {
    if (this.writeOffset === 0) return
    yield this.chunk.slice(0, this.writeOffset)
    this.writeOffset = 0
  }
}

/**
 * Validates restore chunks in order before they enter the log, where every member would have to apply them.
 * Torrents and peers must be sorted and unique, and records must fit into their chunk.
 */
export class RestoreChunkValidator {
  torrentCount = 0
  peerCount = 0
  private readonly previousInfoHash = new Int32Array(5)
  /**
   * Address and port of the previous peer, to check the sort order. `previousAddressFamily` is 1 for IPv4, 2
   * for IPv6, or 0 before a torrent's first peer.
   */
  private readonly previousPeerEndpoint = new Uint16Array(9)
  private previousAddressFamily = 0

  /**
   * Validates the next chunk. Returns an error message, or null if it is valid. After an error the validator
   * must not be used any more.
   */
  validate(chunk: Int32Array): string | null {
    if (chunk[0] !== ACCOUNTS_CHUNK_MARKER || chunk.length > MAX_CHUNK_WORDS)
      return this.validateSwarms(chunk)
    return chunk.length % EXPORTED_ACCOUNT.wordCount === 1 &&
      EXPORTED_ACCOUNT.decodeAll(chunk.subarray(1)).every(({ passkey }) => passkey !== 0)
      ? null
      : 'an account is truncated or has no passkey'
  }

  /** Like `validate`, but rejects a chunk of accounts. */
  validateSwarms(chunk: Int32Array): string | null {
    if (chunk.length === 0 || chunk.length > MAX_CHUNK_WORDS)
      return `a restore chunk must have 1 to ${MAX_CHUNK_WORDS} words, got ${chunk.length}`
    for (let at = 0; at < chunk.length; ) {
      if (at + RECORD_HEADER_WORDS > chunk.length) return 'a torrent record is truncated'
      const error = this.validateRecordHeader(chunk, at)
      if (error !== null) return error
      const end = at + torrentRecordWordCount(chunk, at)
      if (!(end <= chunk.length)) return 'a torrent record extends beyond its restore chunk'
      let arePeersValid = true
      forEachPeerOfRecord(chunk, at, (peer, v6) => {
        arePeersValid &&= this.validatePeer(chunk, peer, v6)
      })
      if (!arePeersValid) return 'the peers of a torrent are not sorted, or one has an invalid age'
      at = end
    }
    return null
  }

  private validateRecordHeader(chunk: Int32Array, at: number): string | null {
    const order = this.torrentCount === 0 ? 1 : compareHashes(chunk, at + 1, this.previousInfoHash, 0)
    const more = (chunk[at]! & CONTINUES_TORRENT_FLAG) !== 0
    if ((chunk[at]! & ~(CONTINUES_TORRENT_FLAG | HAS_DETAILS_FLAG)) !== 0)
      return 'a torrent record has unknown flags'
    if (more ? this.torrentCount === 0 || order !== 0 : order <= 0)
      return 'the torrent records are not sorted by info_hash'
    const publication = chunk[at + 10]!
    if (chunk[at + 8]! < 0 || chunk[at + 9]! < 0 || publication < 0)
      return 'a torrent record has a negative peer count or publication size'
    if (chunk[at + 6]! < 0 || chunk[at + 7]! < 0 || chunk[at + 7]! > 0x10000 || chunk[at + 11]! < 0)
      return 'a torrent record has an invalid download count or age'
    if (publication > 0 && (more || at + RECORD_HEADER_WORDS >= chunk.length))
      return 'a publication is not in the first record of its torrent'
    const first = chunk[at + RECORD_HEADER_WORDS]!
    if (publication > 0 && ((first & 0xff) === 0 || publicationRecordWordCount(first) !== publication))
      return 'a publication has the wrong length'
    if (more) return null
    this.previousInfoHash.set(chunk.subarray(at + 1, at + 6))
    this.previousAddressFamily = 0
    this.torrentCount++
    return null
  }

  /**
   * Returns false if a peer in a restore chunk is out of address order or older than
   * MAX_PEER_AGE_TIME_BUCKETS.
   */
  private validatePeer(chunk: Int32Array, at: number, v6: boolean): boolean {
    const { previousPeerEndpoint } = this
    const family = v6 ? 2 : 1
    const words = v6 ? 4 : 1
    let order = family - this.previousAddressFamily
    this.peerCount++
    if (order < 0 || (chunk[at + words]! & PEER_AGE_MASK) > MAX_PEER_AGE_TIME_BUCKETS) return false
    for (let i = 0; i <= 2 * words; i++) {
      const half =
        (i < 2 * words ? chunk[at + (i >> 1)]! >>> (16 * (i & 1)) : chunk[at + words]! >>> 16) & 0xffff
      if (order === 0) order = half - previousPeerEndpoint[i]!
      previousPeerEndpoint[i] = half
    }
    this.previousAddressFamily = family
    return order > 0
  }
}

/** Returns the size in words of the record at chunk[at..]. */
export function torrentRecordWordCount(chunk: Int32Array, at: number): number {
  const detailed = (chunk[at]! & HAS_DETAILS_FLAG) !== 0
  const peers = chunk[at + 8]! * wordsPerPeer(false, detailed) + chunk[at + 9]! * wordsPerPeer(true, detailed)
  return RECORD_HEADER_WORDS + chunk[at + 10]! + peers
}

/** Calls `visit` with the word offset of each peer of the record at chunk[at..]. */
export function forEachPeerOfRecord(
  chunk: Int32Array,
  at: number,
  visit: (peer: number, v6: boolean, detailed: boolean) => void,
): void {
  const detailed = (chunk[at]! & HAS_DETAILS_FLAG) !== 0
  let peer = at + RECORD_HEADER_WORDS + chunk[at + 10]!
  for (const v6 of [false, true])
    for (let left = chunk[at + (v6 ? 9 : 8)]!; left > 0; left--, peer += wordsPerPeer(v6, detailed))
      visit(peer, v6, detailed)
}

/** Sets the lookup key of a table's address family to the peer at chunk[peer..], and returns that family. */
export function loadPeerLookupKey(store: Store, chunk: Int32Array, peer: number, v6: boolean): PeerSetPool {
  const family = v6 ? store.peers6 : store.peers4
  const words = v6 ? 4 : 1
  for (let i = 0; i < words; i++) {
    family.lookupKey[2 * i] = chunk[peer + i]!
    family.lookupKey[2 * i + 1] = chunk[peer + i]! >>> 16
  }
  family.lookupKey[2 * words] = chunk[peer + words]! >>> 16
  return family
}
