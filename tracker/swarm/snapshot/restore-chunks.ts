// Serializes a table's swarms into restore chunks, which replace the swarms of a running cluster
// (replace.ts). Torrents are sorted by info_hash and peers by address, so equal swarms give equal chunks
// whatever their memory layout. Chunks carry ages instead of times, because each cluster has its own clock.
// Settings, lists, keys and counters belong to a cluster and are left out. `RestoreChunkValidator` checks
// chunks before they are proposed.
//
// A chunk is a sequence of records. Each starts with these words:
//   0     flags: CONTINUATION_FLAG (continues the previous torrent), HAS_DETAILS_FLAG (12 more words per peer)
//   1-5   info_hash
//   6     completed downloads
//   7     time buckets since the last peer left + 1, 0 if there are peers
//   8     number of IPv4 peers in this record
//   9     number of IPv6 peers in this record
//   10    size of the publication in words (tracker/swarm/table/publications.ts), 0 for none
//   11    age of the publication in seconds
//
// The publication follows, and then the peers, IPv4 first. Each peer has its address (1 or 4 words), `port <<
// 16 | SEEDER_MASK | age in buckets`, its tag, and its details (0 or 12 words).

import { tagOf } from '../peers/dual-stack.ts'
import { DETAIL_WORDS } from '../table/change.ts'
import type { Family } from '../table/family.ts'
import {
  C_BUCKET,
  C_TORRENT_TOP,
  E_LEECHERS,
  E_SEEDERS,
  T_COMPLETED,
  T_EMPTY_SINCE,
  T_LEECHERS,
  T_SEEDERS,
  T_STATE,
  TORRENT_RECORD_WORDS,
} from '../table/layout.ts'
import { publicationRecord, publicationWords, readPublication } from '../table/publications.ts'
import type { Store } from '../table/store.ts'

/**
 * Maximum size of a chunk in words. It fits into one Raft message and does not delay other entries for long.
 */
const MAX_CHUNK_WORDS = 32 * 1024

export const RECORD_HEADER_WORDS = 12
export const CONTINUATION_FLAG = 1
export const HAS_DETAILS_FLAG = 2
/** SEEDER_MASK and AGE_MASK are masks for the word after a peer's address. */
export const SEEDER_MASK = 0x8000
export const AGE_MASK = 0x7fff
/** Age in 16-second time buckets (48 hours) beyond which a peer has expired under any settings. */
const MAX_AGE_BUCKETS = 10_800

/** Returns the size of one peer in a restore chunk, in 32-bit words. */
export const wordsPerPeer = (v6: boolean, detailed: boolean): number =>
  (v6 ? 4 : 1) + 2 + (detailed ? DETAIL_WORDS : 0)

/** Yields the restore chunks of a table, which must not change meanwhile. Each chunk is a new array. */
export function* restoreChunksOf(store: Store): Generator<Int32Array<ArrayBuffer>> {
  const writer = new RestoreChunkWriter(store)
  for (const k of torrentsOf(store)) yield* writer.torrent(k)
  yield* writer.end()
}

/** Returns the word offsets of all torrents, sorted by info_hash. */
export function torrentsOf(store: Store): number[] {
  const found: number[] = []
  for (let number = 0; number < store.control[C_TORRENT_TOP]!; number++)
    if (store.torrents[number * TORRENT_RECORD_WORDS + T_STATE] === 1)
      found.push(number * TORRENT_RECORD_WORDS)
  return found.sort((a, b) => compareHashes(store.torrents, a, store.torrents, b))
}

/** Compares two info_hashes in byte order. */
function compareHashes(a: Int32Array, at: number, b: Int32Array, bt: number): number {
  for (let i = 0; i < 5; i++) {
    const x = a[at + i]!
    const y = b[bt + i]!
    if (x !== y) return toBigEndian(x) - toBigEndian(y)
  }
  return 0
}

const toBigEndian = (word: number): number =>
  ((word << 24) | ((word & 0xff00) << 8) | ((word >>> 8) & 0xff00) | (word >>> 24)) >>> 0

class RestoreChunkWriter {
  private readonly store: Store
  private readonly detailed: boolean
  private chunk = new Int32Array(MAX_CHUNK_WORDS)
  private writeOffset = 0

  constructor(store: Store) {
    this.store = store
    this.detailed = store.buffers.limits.details
  }

  *torrent(k: number): Generator<Int32Array<ArrayBuffer>> {
    const { store, detailed } = this
    const e = store.extensionOffsetOf(k)
    const peers4 = this.listLivePeers(store.peers4, store.torrents, k + T_LEECHERS, k + T_SEEDERS)
    const peers6 =
      e < 0 ? [] : this.listLivePeers(store.peers6, store.extensions, e + E_LEECHERS, e + E_SEEDERS)
    const published = readPublication(store, k)
    const publication = published === null ? null : publicationRecord(new Uint8Array(20), published)
    const ageSeconds =
      published === null ? 0 : Math.max(0, Math.floor(store.timeMs / 1000) - published.publishedSeconds)
    let next4 = 0
    let next6 = 0
    let words = publication?.length ?? 0
    for (
      let more = 0;
      more === 0 || next4 < peers4.length || next6 < peers6.length;
      more = CONTINUATION_FLAG
    ) {
      if (this.writeOffset + RECORD_HEADER_WORDS + words + wordsPerPeer(true, detailed) > MAX_CHUNK_WORDS)
        yield* this.end()
      const head = this.head(k, more, words, ageSeconds)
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

  private head(k: number, more: number, words: number, ageSeconds: number): number {
    const { chunk, writeOffset, store } = this
    const since = store.torrents[k + T_EMPTY_SINCE]!
    chunk[writeOffset] = more | (this.detailed ? HAS_DETAILS_FLAG : 0)
    chunk.set(store.torrents.subarray(k, k + 5), writeOffset + 1)
    chunk[writeOffset + 6] = store.torrents[k + T_COMPLETED]!
    chunk[writeOffset + 7] = since === 0 ? 0 : ((store.control[C_BUCKET]! - since) & 0xffff) + 1
    chunk[writeOffset + 10] = words
    chunk[writeOffset + 11] = ageSeconds
    this.writeOffset += RECORD_HEADER_WORDS
    return writeOffset
  }

  /** Returns the unexpired leechers and seeders, sorted by address, each encoded as `unit * 2 + isSeeder`. */
  private listLivePeers(family: Family, set: Int32Array, leechers: number, seeders: number): number[] {
    const found: number[] = []
    const now = this.store.control[C_BUCKET]!
    const take =
      (seeds: 0 | 1) =>
      (unit: number): void => {
        const age = (now - family.units[unit * family.stride + family.keyLength]!) & 0xffff
        if (age <= MAX_AGE_BUCKETS) found.push(unit * 2 + seeds)
      }
    family.each(set, leechers, take(0))
    family.each(set, seeders, take(1))
    const { stride, keyLength, units } = family
    return found.sort((a, b) => {
      const x = (a >>> 1) * stride
      const y = (b >>> 1) * stride
      for (let i = 0; i < keyLength; i++)
        if (units[x + i] !== units[y + i]) return units[x + i]! - units[y + i]!
      return 0
    })
  }

  /** Writes as many peers as fit into the current chunk and returns their number. */
  private writePeers(family: Family, found: readonly number[], from: number): number {
    const { chunk, detailed } = this
    const { units, stride, keyLength, details } = family
    const now = this.store.control[C_BUCKET]!
    const words = wordsPerPeer(keyLength > 3, detailed)
    const count = Math.min(found.length - from, Math.floor((MAX_CHUNK_WORDS - this.writeOffset) / words))
    for (let i = from; i < from + count; i++) {
      const unit = found[i]! >>> 1
      const q = unit * stride
      for (let j = 0; j < keyLength - 1; j += 2)
        chunk[this.writeOffset++] = units[q + j]! | (units[q + j + 1]! << 16)
      const age = (now - units[q + keyLength]!) & 0xffff
      chunk[this.writeOffset++] = (units[q + keyLength - 1]! << 16) | ((found[i]! & 1) * SEEDER_MASK) | age
      chunk[this.writeOffset++] = tagOf(family, unit)
      if (!detailed) continue
      chunk.set(details.subarray(unit * DETAIL_WORDS, (unit + 1) * DETAIL_WORDS), this.writeOffset)
      this.writeOffset += DETAIL_WORDS
    }
    return count
  }

  *end(): Generator<Int32Array<ArrayBuffer>> {
    if (this.writeOffset === 0) return
    yield this.chunk.slice(0, this.writeOffset)
    this.chunk.fill(0)
    this.writeOffset = 0
  }
}

/**
 * Validates restore chunks in order before they enter the log, where every member would have to apply them.
 * Torrents and peers must be sorted and unique, and records must fit into their chunk.
 */
export class RestoreChunkValidator {
  torrents = 0
  peerCount = 0
  private readonly hash = new Int32Array(5)
  /**
   * Address and port of the previous peer. `family` is its address family, or 0 if the torrent has had no
   * peer yet.
   */
  private readonly key = new Uint16Array(9)
  private family = 0

  /**
   * Validates the next chunk. Returns an error message, or null if it is valid. After an error the validator
   * must not be used any more.
   */
  validate(chunk: Int32Array): string | null {
    if (chunk.length === 0 || chunk.length > MAX_CHUNK_WORDS)
      return `a restore chunk must have 1 to ${MAX_CHUNK_WORDS} words, got ${chunk.length}`
    for (let at = 0; at < chunk.length; ) {
      if (at + RECORD_HEADER_WORDS > chunk.length) return 'a torrent record is truncated'
      const error = this.head(chunk, at)
      if (error !== null) return error
      const end = at + recordWords(chunk, at)
      if (!(end <= chunk.length)) return 'a torrent record extends beyond its restore chunk'
      const detailed = (chunk[at]! & HAS_DETAILS_FLAG) !== 0
      let peer = at + RECORD_HEADER_WORDS + chunk[at + 10]!
      for (const v6 of [false, true])
        for (let i = chunk[at + (v6 ? 9 : 8)]!; i > 0; i--, peer += wordsPerPeer(v6, detailed))
          if (!this.validatePeer(chunk, peer, v6))
            return 'the peers of a torrent are not sorted, or one has an invalid age'
      at = end
    }
    return null
  }

  private head(chunk: Int32Array, at: number): string | null {
    const order = this.torrents === 0 ? 1 : compareHashes(chunk, at + 1, this.hash, 0)
    const more = (chunk[at]! & CONTINUATION_FLAG) !== 0
    if ((chunk[at]! & ~(CONTINUATION_FLAG | HAS_DETAILS_FLAG)) !== 0)
      return 'a torrent record has unknown flags'
    if (more ? this.torrents === 0 || order !== 0 : order <= 0)
      return 'the torrent records are not sorted by info_hash'
    const publication = chunk[at + 10]!
    if (chunk[at + 8]! < 0 || chunk[at + 9]! < 0 || publication < 0)
      return 'a torrent record has a negative peer count or publication size'
    if (chunk[at + 6]! < 0 || chunk[at + 7]! < 0 || chunk[at + 7]! > 0x10000 || chunk[at + 11]! < 0)
      return 'a torrent record has an invalid download count or age'
    if (publication > 0 && (more || at + RECORD_HEADER_WORDS >= chunk.length))
      return 'a publication is not in the first record of its torrent'
    const first = chunk[at + RECORD_HEADER_WORDS]!
    if (publication > 0 && ((first & 0xff) === 0 || publicationWords(first) !== publication))
      return 'a publication has the wrong length'
    if (more) return null
    this.hash.set(chunk.subarray(at + 1, at + 6))
    this.family = 0
    this.torrents++
    return null
  }

  /** Returns false if a peer in a restore chunk is out of address order or older than MAX_AGE_BUCKETS. */
  private validatePeer(chunk: Int32Array, at: number, v6: boolean): boolean {
    const { key } = this
    const family = v6 ? 2 : 1
    const words = v6 ? 4 : 1
    let order = family - this.family
    this.peerCount++
    if (order < 0 || (chunk[at + words]! & AGE_MASK) > MAX_AGE_BUCKETS) return false
    for (let i = 0; i <= 2 * words; i++) {
      const half =
        (i < 2 * words ? chunk[at + (i >> 1)]! >>> (16 * (i & 1)) : chunk[at + words]! >>> 16) & 0xffff
      if (order === 0) order = half - key[i]!
      key[i] = half
    }
    this.family = family
    return order > 0
  }
}

/** Returns the size in words of the record at chunk[at..]. */
export function recordWords(chunk: Int32Array, at: number): number {
  const detailed = (chunk[at]! & HAS_DETAILS_FLAG) !== 0
  const peers = chunk[at + 8]! * wordsPerPeer(false, detailed) + chunk[at + 9]! * wordsPerPeer(true, detailed)
  return RECORD_HEADER_WORDS + chunk[at + 10]! + peers
}
