// Serializes a table's swarms into restore chunks, which replace the swarms of a running cluster
// (replace.ts). Torrents are sorted by info_hash and peers by address, so equal swarms give equal chunks
// whatever their memory layout. Chunks carry ages instead of times, because each cluster has its own clock.
// Settings, lists, keys and counters belong to a cluster and are left out. `RestoreChunkValidator` checks
// chunks before they are proposed.
//
// A chunk is a sequence of torrent records (records/restore-chunk.ts).
//
// The last chunks start with SESSIONS_CHUNK_MARKER instead. They hold the sessions of the peers with a
// passkey (tracker/swarm/accounting/sessions.ts), through which a revocation finds them.

import { StepMeter } from '@skep/wire/steps.ts'
import type { InfoHashFilter } from '../accounting/sessions.ts'
import { MAX_PREFETCH_BATCH, Prefetcher } from '../peers/prefetch.ts'
import { EXPORTED_SESSION } from '../records/accounting.ts'
import { areWordsEqual, type CursorOf, copyWords, type ReadonlyWords, wordsAfter } from '../records/record.ts'
import {
  EXPORTED_IPV4_PEER,
  EXPORTED_IPV6_PEER,
  EXPORTED_TORRENT,
  type ExportedPeer,
  type ExportedTorrent,
} from '../records/restore-chunk.ts'
import { INFO_HASH_WORDS, IPV6_ENDPOINT_UINT16S, PEER_DETAILS, TORRENT } from '../records/torrent.ts'
import { addressWordCount, toHostByteOrder } from '../table/change.ts'
import {
  encodePublicationRecord,
  PUBLICATION_RECORD,
  publicationRecordWordCount,
  readPublication,
} from '../table/publications.ts'
import type { Store } from '../table/store.ts'
import { SortedRecords } from './sorted-records.ts'

/**
 * Maximum size of a chunk in words. It fits into one Raft message and does not delay other entries for long.
 */
export const MAX_CHUNK_WORDS = 32 * 1024

export const SESSIONS_CHUNK_MARKER = 4
/** The highest `emptyAge`. Time buckets have 16 bits. */
const MAX_EMPTY_AGE = 2 ** 16
/** Age in 16-second time buckets (48 hours) beyond which a peer has expired under any settings. */
const MAX_PEER_AGE_TIME_BUCKETS = 10_800
// A large swarm has millions of peers, so they are read and written without views.
const { isSeeder: IS_SEEDER, port: PORT_UNIT } = EXPORTED_IPV4_PEER.masks
const AGE_MASK = IS_SEEDER - 1
const PORT_SHIFT = Math.log2(PORT_UNIT)
/** Peers are sorted by the little-endian 16-bit parts of their address, and then of their port. */
const ENDPOINT_BYTES = {
  ipv4: [1, 0, 3, 2, 7, 6],
  ipv6: [1, 0, 3, 2, 5, 4, 7, 6, 9, 8, 11, 10, 13, 12, 15, 14, 19, 18],
}

/**
 * Yields the restore chunks of the selected torrents, and null after a step without one. Each chunk is a new
 * array. The table may change whenever it yields: each swarm is read at one time, and every torrent that
 * exists throughout is included once.
 */
export function* exportSwarms(store: Store, isSelected: InfoHashFilter): Generator<Int32Array | null> {
  const writer = new RestoreChunkWriter(store)
  const meter = new StepMeter()
  // Each record is an info_hash and the offset that its torrent had.
  const torrents = new SortedRecords(INFO_HASH_WORDS + 1, [...Array(4 * INFO_HASH_WORDS).keys()])
  const { torrentHighWater } = store.control
  torrents.reset(torrentHighWater)
  const { words } = torrents
  for (let k = 0; k < torrentHighWater * TORRENT.wordCount; k += TORRENT.wordCount) {
    if (meter.isDue()) yield null
    if (!store.torrentAt(k).isInUse) continue
    const at = torrents.add()
    copyWords(store.torrentRecords, k, words, at, INFO_HASH_WORDS)
    words[at + INFO_HASH_WORDS] = k
  }
  yield* torrents.sort()
  const prefetcher = new Prefetcher(store)
  for (let i = 0; i < torrents.count; i++) {
    if (i % MAX_PREFETCH_BATCH === 0) {
      const count = Math.min(MAX_PREFETCH_BATCH, torrents.count - i)
      for (let j = 0; j < count; j++)
        prefetcher.likelyTorrentOffsets[j] = words[torrents.offsetAt(i + j) + INFO_HASH_WORDS]!
      prefetcher.prefetchSwarms(count)
    }
    if (meter.isDue()) yield null
    const at = torrents.offsetAt(i)
    // A torrent is listed twice if it was dropped and created again between two steps.
    if (i > 0 && areWordsEqual(words, at, words, torrents.offsetAt(i - 1), INFO_HASH_WORDS)) continue
    const k = store.findTorrentOffset(words, at, words[at + INFO_HASH_WORDS])
    if (k >= 0 && isSelected(words, at)) yield* writer.writeTorrent(k)
  }
  yield* writer.flushChunk()
}

/** Returns the restore chunks of a whole table. */
export function restoreChunksOf(store: Store): IteratorObject<Int32Array> {
  return exportSwarms(store, () => true).filter((chunk) => chunk !== null)
}

/** Compares two info_hashes in byte order. */
export function compareHashes(a: ReadonlyWords, at: number, b: ReadonlyWords, bt: number): number {
  for (let i = 0; i < INFO_HASH_WORDS; i++) {
    const x = a[at + i]!
    const y = b[bt + i]!
    if (x !== y) return toHostByteOrder(x) - toHostByteOrder(y)
  }
  return 0
}

export class RestoreChunkWriter {
  private readonly store: Store
  private readonly hasPeerDetails: boolean
  private readonly chunk: Int32Array<ArrayBuffer>
  private readonly record: CursorOf<typeof EXPORTED_TORRENT>
  /** Copies of the peers of the torrent that is being written, as exported records. */
  private readonly peers4: SortedRecords
  private readonly peers6: SortedRecords
  private readonly infoHash = new Int32Array(INFO_HASH_WORDS)
  private writeOffset = 0

  /** `chunkWords` must have room for a torrent with its publication and one peer. */
  constructor(store: Store, chunkWords = MAX_CHUNK_WORDS) {
    this.store = store
    this.chunk = new Int32Array(chunkWords)
    this.record = EXPORTED_TORRENT.over(this.chunk)
    this.hasPeerDetails = store.limits.details
    this.peers4 = new SortedRecords(wordsPerPeer(false, this.hasPeerDetails), ENDPOINT_BYTES.ipv4)
    this.peers6 = new SortedRecords(wordsPerPeer(true, this.hasPeerDetails), ENDPOINT_BYTES.ipv6)
  }

  /** Yields full chunks, and null after a step without one. It reads the table before it first yields. */
  *writeTorrent(k: number): Generator<Int32Array<ArrayBuffer> | null> {
    const { store, hasPeerDetails, peers4, peers6, infoHash } = this
    const { downloadCount, isEmpty, emptySince } = store.torrentAt(k)
    const emptyAge = isEmpty ? store.bucketsSince(emptySince) + 1 : 0
    const published = readPublication(store, k)
    const publicationAgeSeconds = published ? Math.max(0, store.timeSeconds - published.publishedSeconds) : 0
    let publication = published && encodePublicationRecord(new Uint8Array(), published)
    copyWords(store.torrentRecords, k, infoHash, 0, INFO_HASH_WORDS)
    this.copyLivePeers(k, false, peers4)
    this.copyLivePeers(k, true, peers6)
    if (!peers4.sortIfFew()) yield* peers4.sort()
    if (!peers6.sortIfFew()) yield* peers6.sort()
    let next4 = 0
    let next6 = 0
    let isContinuation = false
    do {
      const headWords = EXPORTED_TORRENT.wordCount + (publication?.length ?? 0)
      if (this.writeOffset + headWords + wordsPerPeer(true, hasPeerDetails) > this.chunk.length)
        yield* this.flushChunk()
      const record = this.record.moveTo(this.writeOffset)
      record.isContinuation = isContinuation
      record.hasDetails = hasPeerDetails
      copyWords(infoHash, 0, this.chunk, infoHashOffsetOf(record), INFO_HASH_WORDS)
      record.downloadCount = downloadCount
      record.emptyAge = emptyAge
      record.publicationWords = publication?.length ?? 0
      record.publicationAgeSeconds = publicationAgeSeconds
      if (publication !== null) wordsAfter(record).set(publication)
      this.writeOffset += headWords
      record.ipv4PeerCount = this.writePeers(false, peers4, next4)
      next4 += record.ipv4PeerCount
      record.ipv6PeerCount = next4 < peers4.count ? 0 : this.writePeers(true, peers6, next6)
      next6 += record.ipv6PeerCount
      publication = null
      isContinuation = true
    } while (next4 < peers4.count || next6 < peers6.count)
  }

  /** Appends a record of another chunk. */
  *copyRecord(record: Int32Array): Generator<Int32Array<ArrayBuffer>> {
    if (this.writeOffset + record.length > this.chunk.length) yield* this.flushChunk()
    this.chunk.set(record, this.writeOffset)
    this.writeOffset += record.length
  }

  /** Copies the unexpired leechers and seeders of one address family. */
  private copyLivePeers(k: number, v6: boolean, peers: SortedRecords): void {
    const { store, hasPeerDetails } = this
    const count = store.storedPeerCountOf(k, v6)
    peers.reset(count)
    if (count === 0) return
    const family = store.peersOf(v6)
    const { words } = peers
    const addressWords = addressWordCount(v6)
    const { wordCount, offsets } = peerTypeOf(v6)
    store.forEachPeer(k, v6, (unit, isSeeder) => {
      const age = store.bucketsSince(family.timeBucketOf(unit))
      if (age > MAX_PEER_AGE_TIME_BUCKETS) return
      const at = peers.add()
      copyWords(family.unitInt32s, unit * family.wordsPerUnit, words, at, addressWords)
      words[at + offsets.port] = age | (isSeeder ? IS_SEEDER : 0) | (family.networkPortOf(unit) << PORT_SHIFT)
      words[at + offsets.identityTag] = family.identityTagOf(unit)
      if (hasPeerDetails) family.copyDetails(unit, words, at + wordCount)
    })
  }

  /** Writes as many peers as fit into the current chunk and returns their number. */
  private writePeers(v6: boolean, peers: SortedRecords, from: number): number {
    const { chunk } = this
    const size = wordsPerPeer(v6, this.hasPeerDetails)
    const count = Math.min(peers.count - from, Math.floor((chunk.length - this.writeOffset) / size))
    for (let i = from; i < from + count; i++, this.writeOffset += size)
      copyWords(peers.words, peers.offsetAt(i), chunk, this.writeOffset, size)
    return count
  }

  *flushChunk(): Generator<Int32Array<ArrayBuffer>> {
    if (this.writeOffset === 0) return
    yield this.chunk.slice(0, this.writeOffset)
    // Writing a small field keeps the rest of its word, so unused bits would carry over to the next chunk.
    this.chunk.fill(0, 0, this.writeOffset)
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
  private readonly previousInfoHash = new Int32Array(INFO_HASH_WORDS)
  /**
   * Address and port of the previous peer, to check the sort order. `previousAddressFamily` is 1 for IPv4, 2
   * for IPv6, or 0 before a torrent's first peer.
   */
  private readonly previousPeerEndpoint = new Uint16Array(IPV6_ENDPOINT_UINT16S)
  private previousAddressFamily = 0

  /**
   * Validates the next chunk. Returns an error message, or null if it is valid. After an error the validator
   * must not be used any more.
   */
  validate(chunk: Int32Array): string | null {
    if (!isSessionsChunk(chunk) || chunk.length > MAX_CHUNK_WORDS) return this.validateSwarms(chunk)
    return chunk.length % EXPORTED_SESSION.wordCount === 1 &&
      EXPORTED_SESSION.decodeAll(chunk.subarray(1)).every(({ passkey }) => passkey !== 0)
      ? null
      : 'a session is truncated or has no passkey'
  }

  /** Like `validate`, but rejects a chunk of sessions. */
  validateSwarms(chunk: Int32Array): string | null {
    if (chunk.length === 0 || chunk.length > MAX_CHUNK_WORDS)
      return `a restore chunk must have 1 to ${MAX_CHUNK_WORDS} words, got ${chunk.length}`
    for (const record of torrentRecordsOf(chunk)) {
      if (record.offset + record.wordCount > chunk.length) return 'a torrent record is truncated'
      const error = this.validateRecordHeader(record)
      if (error !== null) return error
      if (!fitsIntoChunk(record)) return 'a torrent record extends beyond its restore chunk'
      if (!this.validatePeers(record))
        return 'the peers of a torrent are not sorted, or one has an invalid age'
    }
    return null
  }

  private validateRecordHeader(record: ExportedTorrent): string | null {
    const { isContinuation, emptyAge, publicationWords } = record
    const [{ words }, infoHash] = [record.memory, infoHashOffsetOf(record)]
    const order = this.torrentCount === 0 ? 1 : compareHashes(words, infoHash, this.previousInfoHash, 0)
    if (record.unknownFlags !== 0) return 'a torrent record has unknown flags'
    if (isContinuation ? order !== 0 : order <= 0) return 'the torrent records are not sorted by info_hash'
    if (Math.min(record.ipv4PeerCount, record.ipv6PeerCount, publicationWords) < 0)
      return 'a torrent record has a negative peer count or publication size'
    if (
      Math.min(record.downloadCount, emptyAge, record.publicationAgeSeconds) < 0 ||
      emptyAge > MAX_EMPTY_AGE
    )
      return 'a torrent record has an invalid download count or age'
    const publication = publicationOf(record)
    if (publication !== null) {
      const { memory, offset, nameBytes } = publication
      if (isContinuation || offset >= memory.words.length)
        return 'a publication is not in the first record of its torrent'
      if (nameBytes === 0 || publicationRecordWordCount(memory.words, offset) !== publicationWords)
        return 'a publication has the wrong length'
    }
    if (isContinuation) return null
    copyWords(words, infoHash, this.previousInfoHash, 0, INFO_HASH_WORDS)
    this.previousAddressFamily = 0
    this.torrentCount++
    return null
  }

  private validatePeers(record: ExportedTorrent): boolean {
    const { memory, hasDetails, ipv4PeerCount, ipv6PeerCount } = record
    let at = firstPeerOffsetOf(record)
    for (let i = 0; i < ipv4PeerCount + ipv6PeerCount; at += wordsPerPeer(i++ >= ipv4PeerCount, hasDetails))
      if (!this.validatePeer(memory.words, at, i >= ipv4PeerCount)) return false
    return true
  }

  /** Returns false if the peer at chunk[offset] is out of order or older than MAX_PEER_AGE_TIME_BUCKETS. */
  private validatePeer(chunk: Int32Array, offset: number, v6: boolean): boolean {
    const { previousPeerEndpoint } = this
    const family = v6 ? 2 : 1
    const words = addressWordCount(v6)
    const age = chunk[offset + words]! & AGE_MASK
    const port = chunk[offset + words]! >>> PORT_SHIFT
    let order = family - this.previousAddressFamily
    this.peerCount++
    if (order < 0 || age > MAX_PEER_AGE_TIME_BUCKETS) return false
    for (let i = 0; i <= 2 * words; i++) {
      const half = i < 2 * words ? (chunk[offset + (i >> 1)]! >>> (16 * (i & 1))) & 0xffff : port
      if (order === 0) order = half - previousPeerEndpoint[i]!
      previousPeerEndpoint[i] = half
    }
    this.previousAddressFamily = family
    return order > 0
  }
}

export function isSessionsChunk([first]: Int32Array): boolean {
  return first === SESSIONS_CHUNK_MARKER
}

/** Yields the records of a chunk of swarms. Unless it was validated, check each with `fitsIntoChunk`. */
export function* torrentRecordsOf(chunk: Int32Array): Generator<ExportedTorrent> {
  const { memory } = EXPORTED_TORRENT.over(chunk)
  for (let at = 0; at < chunk.length;) {
    const record = EXPORTED_TORRENT.at(memory, at)
    yield record
    at = endOf(record)
  }
}

/** Like `torrentRecordsOf`, but a chunk of sessions has none. */
export function swarmRecordsOf(chunk: Int32Array): Iterable<ExportedTorrent> {
  return isSessionsChunk(chunk) ? [] : torrentRecordsOf(chunk)
}

/** Returns the offset of a record's info_hash in its chunk. Reading the field would allocate an array. */
export function infoHashOffsetOf({ offset }: ExportedTorrent): number {
  return offset + EXPORTED_TORRENT.offsets.infoHash
}

function firstPeerOffsetOf({ offset, publicationWords }: ExportedTorrent): number {
  return offset + EXPORTED_TORRENT.wordCount + publicationWords
}

export function fitsIntoChunk(record: ExportedTorrent): boolean {
  const end = endOf(record)
  return end >= record.offset + record.wordCount && end <= record.memory.words.length
}

/** Returns the words of a record with its publication and peers, without copying them. */
export function wholeRecordOf(record: ExportedTorrent): Int32Array {
  return record.memory.words.subarray(record.offset, endOf(record))
}

function endOf(record: ExportedTorrent): number {
  const { hasDetails, ipv4PeerCount, ipv6PeerCount } = record
  const peerWords =
    ipv4PeerCount * wordsPerPeer(false, hasDetails) + ipv6PeerCount * wordsPerPeer(true, hasDetails)
  return firstPeerOffsetOf(record) + peerWords
}

export function publicationOf({ memory, offset, wordCount, publicationWords }: ExportedTorrent) {
  return publicationWords === 0 ? null : PUBLICATION_RECORD.over(memory.words, offset + wordCount)
}

/** Visits the peers of a record. `details` is their word offset, or -1. */
export function forEachPeerOfRecord(
  record: ExportedTorrent,
  visit: (peer: ExportedPeer, v6: boolean, details: number) => void,
): void {
  const { memory, hasDetails, ipv4PeerCount, ipv6PeerCount } = record
  let at = firstPeerOffsetOf(record)
  for (let i = 0; i < ipv4PeerCount + ipv6PeerCount; i++) {
    const v6 = i >= ipv4PeerCount
    const type = peerTypeOf(v6)
    visit(type.at(memory, at), v6, hasDetails ? at + type.wordCount : -1)
    at += wordsPerPeer(v6, hasDetails)
  }
}

function peerTypeOf(v6: boolean) {
  return v6 ? EXPORTED_IPV6_PEER : EXPORTED_IPV4_PEER
}

function wordsPerPeer(v6: boolean, hasDetails: boolean): number {
  return peerTypeOf(v6).wordCount + (hasDetails ? PEER_DETAILS.wordCount : 0)
}
