// One thread's view of the swarm table: typed arrays over the shared buffers, and torrent lookup. The few
// methods that write (counters, extension records) may be called only on the replica thread.

import { CopyOnWrite } from './cow.ts'
import { Directory } from './directory.ts'
import { Family } from './family.ts'
import { Hashing } from './hashing.ts'
import type { Counter, StoreBuffers } from './layout.ts'
import * as layout from './layout.ts'
import { Pages } from './pages.ts'
import { readSettings, type Settings } from './settings.ts'

const {
  B_COMPLETED,
  B_LEECHERS,
  B_SEEDERS,
  ACCOUNT_WORDS,
  C_ACCESS,
  C_ACCOUNTS,
  C_BUCKET,
  C_CREDENTIALS,
  C_EXTENSION_FREE,
  C_EXTENSION_TOP,
  C_INDEX_LEVEL,
  C_INDEX_OLD,
  C_INDEX_SEQUENCE,
  C_CLUSTER_VERSION: C_LEVEL,
  C_PUBLICATION_TOP,
  C_TIME,
  C_TORRENTS,
  C_WEB_PEERS,
  COUNTERS,
  CREDENTIAL_WORDS,
  counterWord,
  E_FREE,
  E_LEECHERS,
  E_SEEDERS,
  E_DUAL_STACK_LEECHERS: E_TWIN_LEECHERS,
  E_DUAL_STACK_SEEDERS: E_TWIN_SEEDERS,
  E_WEB_LEECHERS,
  E_WEB_SEEDERS,
  UNITS_PER_PAGE,
  TORRENT_RECORD_WORDS,
  T_COMPLETED,
  T_EXTENSION,
  T_LEECHERS,
  T_SEEDERS,
  T_SEQUENCE,
  T_STATE,
} = layout

/** Order of the buffers in snapshots and for copy-on-write. New names must be appended. */
export const BUFFER_NAMES = [
  'control',
  'index',
  'torrents',
  'extensions',
  'directory',
  'access',
  'peers4',
  'pages4',
  'details4',
  'peers6',
  'pages6',
  'details6',
  'tags',
  'pagesTags',
  'publications',
  'credentials',
  'accounts',
  'networks',
] as const
export const bufferNumber = (name: (typeof BUFFER_NAMES)[number]): number => BUFFER_NAMES.indexOf(name)

/** Fraction of the capacity above which the table is nearly full. */
const NEARLY_FULL_FRACTION = 0.95
const EXTENSIONS_BUFFER = bufferNumber('extensions')
const COUNTER_WORDS = Object.fromEntries(COUNTERS.map((name, i) => [name, counterWord(i)])) as {
  readonly [name in Counter]: number
}

/**
 * Maximum number of index slots probed by a lookup. Giving up counts as a miss, which is safe because the
 * state machine looks again.
 */
const MAX_PROBES = 1 << 16

export class Store {
  declare readonly buffers: StoreBuffers
  declare readonly control: Int32Array<SharedArrayBuffer>
  declare readonly times: Float64Array<SharedArrayBuffer>
  declare readonly index: Int32Array<SharedArrayBuffer>
  declare readonly torrents: Int32Array<SharedArrayBuffer>
  declare readonly extensions: Int32Array<SharedArrayBuffer>
  declare readonly access: Int32Array<SharedArrayBuffer>
  declare readonly publications: Int32Array<SharedArrayBuffer>
  declare readonly credentials: Int32Array<SharedArrayBuffer>
  declare readonly previousCounts: Int32Array<SharedArrayBuffer>
  declare readonly cow: CopyOnWrite
  declare readonly hashing: Hashing
  declare readonly peers4: Family
  declare readonly peers6: Family
  declare readonly tags: Family
  /**
   * The seqlock sequence of the swarm that `torrent()` last found, loaded before its info_hash was compared.
   */
  sequence = 0

  constructor(buffers: StoreBuffers) {
    this.buffers = buffers
    this.control = new Int32Array(buffers.control)
    this.times = new Float64Array(buffers.control)
    this.index = new Int32Array(buffers.index)
    this.torrents = new Int32Array(buffers.torrents)
    this.extensions = new Int32Array(buffers.extensions)
    this.access = new Int32Array(buffers.access)
    this.publications = new Int32Array(buffers.publications)
    this.credentials = new Int32Array(buffers.credentials)
    this.previousCounts = new Int32Array(buffers.previousCounts)
    this.cow = new CopyOnWrite(BUFFER_NAMES.map((name) => new Uint8Array(buffers[name])))
    this.hashing = new Hashing(this.control)
    const { limits } = buffers
    const directory = new Directory(
      buffers.directory,
      this.control,
      limits.directoryWords,
      this.cow,
      bufferNumber('directory'),
    )
    const family = (
      number: number,
      stride: number,
      keyLength: number,
      names: readonly [
        keyof StoreBuffers & string,
        keyof StoreBuffers & string,
        'details4' | 'details6' | null,
      ],
      limit: number,
    ) =>
      new Family({
        stride,
        keyLength,
        hashLength: number === 2 ? 2 : keyLength,
        family: number,
        units: buffers[names[0]] as SharedArrayBuffer,
        details: names[2] === null ? null : buffers[names[2]],
        pages: new Pages(
          buffers[names[1]] as SharedArrayBuffer,
          this.control,
          number,
          limit,
          this.cow,
          bufferNumber(names[1] as 'pages4'),
        ),
        directory,
        control: this.control,
        hashing: this.hashing,
        cow: this.cow,
        unitBuffer: bufferNumber(names[0] as 'peers4'),
        detailBuffer: names[2] === null ? -1 : bufferNumber(names[2]),
      })
    this.peers4 = family(0, 6, 3, ['peers4', 'pages4', 'details4'], limits.pages4)
    this.peers6 = family(1, 12, 9, ['peers6', 'pages6', 'details6'], limits.pages6)
    this.tags = family(2, 4, 4, ['tags', 'pagesTags', null], limits.pagesTags)
  }

  /** Returns the hash of an info_hash, which selects its first index slot after masking. */
  hashOf(words: Int32Array, at: number): number {
    return this.hashing.infoHash(words, at)
  }

  /**
   * Returns the word offset of the torrent with the info_hash at words[at], or -1. Sets `sequence` if it is
   * found. `guess` is a record to try first (tracker/swarm/machine/prefetch.ts).
   */
  torrent(words: Int32Array, at: number, guess = -1): number {
    return guess >= 0 && this.hasInfoHash(guess, words, at) ? guess : this.searchIndex(words, at)
  }

  /**
   * True if the torrent record `k` is in use and has the info_hash at words[at]. It loads the seqlock
   * sequence first, because the record may be reused for another torrent at any time.
   */
  private hasInfoHash(k: number, words: Int32Array, at: number): boolean {
    const T = this.torrents
    this.sequence = Atomics.load(T, k + T_SEQUENCE)
    const head = (T[k]! ^ words[at]!) | (T[k + 1]! ^ words[at + 1]!) | (T[k + 2]! ^ words[at + 2]!)
    return (head | (T[k + 3]! ^ words[at + 3]!) | (T[k + 4]! ^ words[at + 4]!)) === 0 && T[k + T_STATE] !== 0
  }

  private searchIndex(words: Int32Array, at: number): number {
    const hash = this.hashOf(words, at)
    const level = this.control[C_INDEX_LEVEL]!
    const k = this.probeIndex(words, at, hash, level)
    if (k >= 0) return k
    const old = this.control[C_INDEX_OLD]!
    return old === 0 ? -1 : this.probeIndex(words, at, hash, old)
  }

  private probeIndex(words: Int32Array, at: number, hash: number, level: number): number {
    const T = this.torrents
    const index = this.index
    const base = 1 << level
    const mask = base - 1
    let slot = hash & mask
    for (let n = 0; n < MAX_PROBES; n++) {
      const entry = index[base + slot]!
      if (entry === 0) return -1
      const k = (entry - 1) * TORRENT_RECORD_WORDS
      if (entry > 0 && T[k] === words[at] && this.hasInfoHash(k, words, at)) return k
      slot = (slot + 1) & mask
    }
    return -1
  }

  /** Seqlock sequence of the index. A lookup miss is conclusive only if this was even and did not change. */
  get indexSequence(): number {
    return Atomics.load(this.control, C_INDEX_SEQUENCE)
  }

  /**
   * Returns the offset of a torrent's extension record (IPv6 peers, WebSocket peers, tag index), or -1 if it
   * has none.
   */
  extensionOffsetOf(k: number): number {
    return this.torrents[k + T_EXTENSION]! === 0
      ? -1
      : (this.torrents[k + T_EXTENSION]! - 1) * TORRENT_RECORD_WORDS
  }

  /**
   * Returns a torrent's extension record and creates it if needed. Returns -1 if none is free. Replica thread
   * only.
   */
  ensureExtension(k: number): number {
    const has = this.extensionOffsetOf(k)
    if (has >= 0) return has
    const c = this.control
    let number = c[C_EXTENSION_FREE]! - 1
    if (number >= 0) c[C_EXTENSION_FREE] = this.extensions[number * TORRENT_RECORD_WORDS + E_FREE]!
    else {
      number = c[C_EXTENSION_TOP]!
      if (number >= this.buffers.limits.extensions) return -1
      c[C_EXTENSION_TOP] = number + 1
    }
    this.guardExtension(number * TORRENT_RECORD_WORDS)
    this.extensions.fill(0, number * TORRENT_RECORD_WORDS, (number + 1) * TORRENT_RECORD_WORDS)
    this.torrents[k + T_EXTENSION] = number + 1
    return number * TORRENT_RECORD_WORDS
  }

  /**
   * Preserves a torrent's extension record for a running snapshot. Call it on the replica thread before
   * modifying the record.
   */
  guardExtension(e: number): void {
    if (this.cow.active) this.cow.beforeWrite(EXTENSIONS_BUFFER, e * 4, (e + TORRENT_RECORD_WORDS) * 4)
  }

  /** Increments a replicated event counter. Replica thread only. */
  count(name: Counter, by = 1): void {
    this.control[COUNTER_WORDS[name]]! += by
  }

  seeders(k: number): number {
    const e = this.extensionOffsetOf(k)
    const n = this.torrents[k + T_SEEDERS + 1]! & 0x3ffffff
    return e < 0 ? n : n + this.extensionCount(e, E_SEEDERS, E_WEB_SEEDERS, E_TWIN_SEEDERS)
  }

  leechers(k: number): number {
    const e = this.extensionOffsetOf(k)
    const n = this.torrents[k + T_LEECHERS + 1]! & 0x3ffffff
    return e < 0 ? n : n + this.extensionCount(e, E_LEECHERS, E_WEB_LEECHERS, E_TWIN_LEECHERS)
  }

  /**
   * Returns the number of IPv6 and WebSocket peers, minus dual-stack peers already counted under IPv4. It is
   * a separate method to keep the common IPv4-only path small.
   */
  private extensionCount(e: number, six: number, web: number, dualStack: number): number {
    const E = this.extensions
    return (E[e + six + 1]! & 0x3ffffff) + (E[e + web + 1]! & 0x3ffffff) - E[e + dualStack]!
  }

  completed(k: number): number {
    return this.torrents[k + T_COMPLETED]!
  }

  /**
   * Saves a swarm's counts for concurrent scrapes before it is modified. Only one swarm is modified at a
   * time. Replica thread only.
   */
  savePreviousCounts(k: number): void {
    const { previousCounts } = this
    previousCounts[B_SEEDERS] = this.seeders(k)
    previousCounts[B_LEECHERS] = this.leechers(k)
    previousCounts[B_COMPLETED] = this.completed(k)
  }

  get timeMs(): number {
    return this.times[C_TIME / 2]!
  }

  get bucket(): number {
    return this.control[C_BUCKET]!
  }

  get settings(): Settings {
    return readSettings(this.control)
  }

  get torrentCount(): number {
    return this.control[C_TORRENTS]!
  }

  /** Number of stored peers, including WebSocket peers. A dual-stack client counts twice. */
  get peerCount(): number {
    return this.peers4.inUse + this.peers6.inUse
  }

  /** Number of stored WebSocket peers. */
  get webPeerCount(): number {
    return this.control[C_WEB_PEERS]!
  }

  counter(name: Counter): number {
    return this.control[COUNTER_WORDS[name]]! >>> 0
  }

  /** The cluster version (cluster-version.ts), or 0 before bootstrap. */
  get clusterVersion(): number {
    return this.control[C_LEVEL]!
  }

  /** True if there is little or no space for more torrents or peers. */
  get isNearlyFull(): boolean {
    const { torrents, pages4, pages6 } = this.buffers.limits
    const full = (used: number, capacity: number): boolean => used > capacity * NEARLY_FULL_FRACTION
    if (full(this.control[C_TORRENTS]!, torrents)) return true
    return (
      full(this.peers4.inUse, pages4 * UNITS_PER_PAGE) || full(this.peers6.inUse, pages6 * UNITS_PER_PAGE)
    )
  }

  counters(): Record<Counter, number> {
    return Object.fromEntries(COUNTERS.map((name) => [name, this.counter(name)])) as Record<Counter, number>
  }

  /** Approximate memory used by stored data, in bytes, excluding capacity that is only reserved. */
  get bytesInUse(): number {
    const unit = this.buffers.limits.details ? 48 : 0
    return (
      this.control[C_TORRENTS]! * TORRENT_RECORD_WORDS * 4 +
      2 ** this.control[C_INDEX_LEVEL]! * 4 +
      this.peers4.pages.highWaterMark * 64 * (12 + unit) +
      this.peers6.pages.highWaterMark * 64 * (24 + unit) +
      this.tags.pages.highWaterMark * 64 * 8 +
      this.control[C_PUBLICATION_TOP]! * TORRENT_RECORD_WORDS * 4 +
      this.control[C_CREDENTIALS + 1]! * CREDENTIAL_WORDS * 4 +
      this.control[C_ACCOUNTS]! * ACCOUNT_WORDS * 4
    )
  }

  get accessActive(): boolean {
    return this.control[C_ACCESS + 1] !== 0
  }
}

/**
 * Spins until it changes the sequence number from even to odd. On weakly ordered CPUs, readers and the writer
 * lock a swarm this way.
 */
export function lock(words: Int32Array, at: number): void {
  for (;;) {
    const s = Atomics.load(words, at)
    if ((s & 1) === 0 && Atomics.compareExchange(words, at, s, s + 1) === s) return
  }
}
