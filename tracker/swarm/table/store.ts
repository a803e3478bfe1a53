// One thread's view of the swarm table: typed arrays over the shared buffers, and torrent lookup. The few
// methods that write (counters, extension records) may be called only on the replica thread.

import { TableCapacity } from './capacity.ts'
import { MIN_CLUSTER_VERSION_FOR_SITE_RULES } from './cluster-version.ts'
import { CopyOnWrite } from './cow.ts'
import { DirectoryAllocator } from './directory.ts'
import { PeerSetPool } from './family.ts'
import { Hashing } from './hashing.ts'
import type { Counter, StoreBuffers } from './layout.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'
import { PageAllocator } from './pages.ts'
import { readSettings, type Settings } from './settings.ts'

const {
  COMPLETED_BEFORE_WRITE_OFFSET,
  LEECHERS_BEFORE_WRITE_OFFSET,
  SEEDERS_BEFORE_WRITE_OFFSET,
  ACCOUNT_WORDS,
  CTRL_ACCESS_LISTS_OFFSET,
  CTRL_ACCOUNTS_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_CREDENTIALS_OFFSET,
  CTRL_EXTENSION_FREE_LIST_OFFSET,
  CTRL_EXTENSION_HIGH_WATER_OFFSET,
  CTRL_INDEX_LOG2_SIZE_OFFSET,
  CTRL_OLD_INDEX_LOG2_SIZE_OFFSET,
  CTRL_INDEX_SEQLOCK_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_METADATA_HIGH_WATER_OFFSET,
  CTRL_CLUSTER_TIME_OFFSET,
  CTRL_TORRENT_COUNT_OFFSET,
  CTRL_WEB_PEER_COUNT_OFFSET,
  COUNTER_NAMES,
  CREDENTIAL_WORDS,
  counterOffsetOf,
  EXT_NEXT_FREE_OFFSET,
  EXT_IPV6_LEECHER_SET_OFFSET,
  EXT_IPV6_SEEDER_SET_OFFSET,
  EXT_DUAL_STACK_LEECHERS_OFFSET,
  EXT_DUAL_STACK_SEEDERS_OFFSET,
  EXT_WEB_LEECHER_SET_OFFSET,
  EXT_WEB_SEEDER_SET_OFFSET,
  UNITS_PER_PAGE,
  TORRENT_RECORD_WORDS,
  TORRENT_DOWNLOAD_COUNT_OFFSET,
  TORRENT_EXTENSION_LINK_OFFSET,
  IPV4_LEECHER_SET_OFFSET,
  IPV4_SEEDER_SET_OFFSET,
  TORRENT_SEQLOCK_OFFSET,
  TORRENT_IN_USE_OFFSET,
} = layout

/** Order of the buffers in snapshots and for copy-on-write. New names must be appended. */
export const BUFFER_NAMES = [
  'controlWords',
  'torrentIndex',
  'torrentRecords',
  'extensionRecords',
  'hashDirectories',
  'accessRecords',
  'ipv4Peers',
  'ipv4PageMetadata',
  'ipv4PeerDetails',
  'ipv6Peers',
  'ipv6PageMetadata',
  'ipv6PeerDetails',
  'identityTags',
  'tagPageMetadata',
  'publicationBlocks',
  'credentialRecords',
  'trafficAccounts',
  'deniedNetworks',
  'transferSessions',
  'hybridPairs',
  'transferFeed',
  'transferTimes',
  'liveSessions',
  'presenceFeed',
] as const

export function bufferIndexOf(name: (typeof BUFFER_NAMES)[number]): number {
  return BUFFER_NAMES.indexOf(name)
}

/** Fraction of the capacity above which the table is nearly full. */
export const NEARLY_FULL_FRACTION = 0.95
const EXTENSIONS_BUFFER_INDEX = bufferIndexOf('extensionRecords')
const COUNTER_OFFSETS_BY_NAME = Object.fromEntries(
  COUNTER_NAMES.map((name, i) => [name, counterOffsetOf(i)]),
) as {
  readonly [name in Counter]: number
}

/**
 * Maximum number of index slots that a torrent lookup probes before it reports the torrent as missing. That
 * is safe, because the state machine repeats the lookup when it applies the announce.
 */
const MAX_TORRENT_INDEX_PROBES = 1 << 16

export class Store {
  declare readonly buffers: StoreBuffers
  declare readonly controlWords: Int32Array<SharedArrayBuffer>
  declare readonly controlAsFloat64: Float64Array<SharedArrayBuffer>
  declare readonly torrentIndex: Int32Array<SharedArrayBuffer>
  declare readonly torrentRecords: Int32Array<SharedArrayBuffer>
  declare readonly extensionRecords: Int32Array<SharedArrayBuffer>
  declare readonly accessRecords: Int32Array<SharedArrayBuffer>
  declare readonly accessIndex: Int32Array<SharedArrayBuffer>
  declare readonly publicationBlocks: Int32Array<SharedArrayBuffer>
  declare readonly credentialRecords: Int32Array<SharedArrayBuffer>
  declare readonly credentialIndex: Int32Array<SharedArrayBuffer>
  declare readonly countsBeforeWrite: Int32Array<SharedArrayBuffer>
  declare readonly capacity: TableCapacity
  declare readonly cow: CopyOnWrite
  declare readonly hashing: Hashing
  declare readonly peers4: PeerSetPool
  declare readonly peers6: PeerSetPool
  declare readonly identityTags: PeerSetPool
  /**
   * The seqlock sequence of the torrent that `findTorrentOffset` last found, loaded before its info_hash was
   * compared. Readers compare it afterwards to detect a concurrent write.
   */
  lastLookupSeqlockValue = 0

  constructor(buffers: StoreBuffers) {
    this.buffers = buffers
    this.controlWords = new Int32Array(buffers.controlWords)
    this.controlAsFloat64 = new Float64Array(buffers.controlWords)
    this.torrentIndex = new Int32Array(buffers.torrentIndex)
    this.torrentRecords = new Int32Array(buffers.torrentRecords)
    this.extensionRecords = new Int32Array(buffers.extensionRecords)
    this.accessRecords = new Int32Array(buffers.accessRecords)
    this.accessIndex = new Int32Array(buffers.accessIndex)
    this.publicationBlocks = new Int32Array(buffers.publicationBlocks)
    this.credentialRecords = new Int32Array(buffers.credentialRecords)
    this.credentialIndex = new Int32Array(buffers.credentialIndex)
    this.countsBeforeWrite = new Int32Array(buffers.countsBeforeWrite)
    this.cow = new CopyOnWrite(BUFFER_NAMES.map((name) => new Uint8Array(buffers[name])))
    this.hashing = new Hashing(this.controlWords)
    this.capacity = new TableCapacity(buffers)
    const directory = new DirectoryAllocator(
      buffers.hashDirectories,
      this.controlWords,
      this.capacity,
      this.cow,
      bufferIndexOf('hashDirectories'),
    )
    const family = (
      number: number,
      uint16sPerUnit: number,
      uint16sPerKey: number,
      names: readonly [
        keyof StoreBuffers & string,
        keyof StoreBuffers & string,
        'ipv4PeerDetails' | 'ipv6PeerDetails' | null,
      ],
    ) =>
      new PeerSetPool({
        uint16sPerUnit,
        uint16sPerKey,
        hashedKeyPrefixUint16Count: number === 2 ? 2 : uint16sPerKey,
        allocatorIndex: number,
        unitMemory: buffers[names[0]] as SharedArrayBuffer,
        peerDetailMemory: names[2] === null ? null : buffers[names[2]],
        pageAllocator: new PageAllocator(
          buffers[names[1]] as SharedArrayBuffer,
          this.controlWords,
          number,
          this.capacity,
          this.cow,
          bufferIndexOf(names[1] as 'ipv4PageMetadata'),
        ),
        directory,
        controlWords: this.controlWords,
        hashing: this.hashing,
        cow: this.cow,
        unitBufferIndex: bufferIndexOf(names[0] as 'ipv4Peers'),
        detailBufferIndex: names[2] === null ? -1 : bufferIndexOf(names[2]),
      })
    this.peers4 = family(0, 6, 3, ['ipv4Peers', 'ipv4PageMetadata', 'ipv4PeerDetails'])
    this.peers6 = family(1, 12, 9, ['ipv6Peers', 'ipv6PageMetadata', 'ipv6PeerDetails'])
    this.identityTags = family(2, 4, 4, ['identityTags', 'tagPageMetadata', null])
  }

  get limits(): TableLimits {
    return this.capacity.limits
  }

  /** Returns the hash of an info_hash, which selects its first index slot after masking. */
  hashInfoHash(words: Int32Array, at: number): number {
    return this.hashing.hashInfoHash(words, at)
  }

  /**
   * Returns the word offset of the torrent with the info_hash at words[at], or -1. Sets
   * `lastLookupSeqlockValue` if it is found. `guess` is the offset of a record to try first
   * (tracker/swarm/machine/prefetch.ts).
   */
  findTorrentOffset(words: Int32Array, at: number, guess = -1): number {
    return guess >= 0 && this.hasInfoHash(guess, words, at) ? guess : this.searchIndex(words, at)
  }

  /**
   * True if the torrent record `k` is in use and has the info_hash at words[at]. It loads the seqlock
   * sequence first, because the record may be reused for another torrent at any time.
   */
  private hasInfoHash(k: number, words: Int32Array, at: number): boolean {
    const T = this.torrentRecords
    this.lastLookupSeqlockValue = Atomics.load(T, k + TORRENT_SEQLOCK_OFFSET)
    const head = (T[k]! ^ words[at]!) | (T[k + 1]! ^ words[at + 1]!) | (T[k + 2]! ^ words[at + 2]!)
    return (
      (head | (T[k + 3]! ^ words[at + 3]!) | (T[k + 4]! ^ words[at + 4]!)) === 0 &&
      T[k + TORRENT_IN_USE_OFFSET] !== 0
    )
  }

  private searchIndex(words: Int32Array, at: number): number {
    const hash = this.hashInfoHash(words, at)
    const level = this.controlWords[CTRL_INDEX_LOG2_SIZE_OFFSET]!
    const k = this.probeIndex(words, at, hash, level)
    if (k >= 0) return k
    const old = this.controlWords[CTRL_OLD_INDEX_LOG2_SIZE_OFFSET]!
    return old === 0 ? -1 : this.probeIndex(words, at, hash, old)
  }

  private probeIndex(words: Int32Array, at: number, hash: number, level: number): number {
    const T = this.torrentRecords
    const index = this.torrentIndex
    const base = 1 << level
    const mask = base - 1
    let slot = hash & mask
    for (let n = 0; n < MAX_TORRENT_INDEX_PROBES; n++) {
      const entry = index[base + slot]!
      if (entry === 0) return -1
      const k = (entry - 1) * TORRENT_RECORD_WORDS
      if (entry > 0 && T[k] === words[at] && this.hasInfoHash(k, words, at)) return k
      slot = (slot + 1) & mask
    }
    return -1
  }

  /** Seqlock sequence of the index. A lookup miss is conclusive only if this was even and did not change. */
  get indexSeqlockValue(): number {
    return Atomics.load(this.controlWords, CTRL_INDEX_SEQLOCK_OFFSET)
  }

  /**
   * Returns the offset of a torrent's extension record (IPv6 peers, WebSocket peers, tag index), or -1 if it
   * has none.
   */
  extensionOffsetOf(k: number): number {
    return this.torrentRecords[k + TORRENT_EXTENSION_LINK_OFFSET]! === 0
      ? -1
      : (this.torrentRecords[k + TORRENT_EXTENSION_LINK_OFFSET]! - 1) * TORRENT_RECORD_WORDS
  }

  /**
   * Returns a torrent's extension record and creates it if needed. Returns -1 if none is free. Replica thread
   * only.
   */
  ensureExtensionRecord(k: number): number {
    const has = this.extensionOffsetOf(k)
    if (has >= 0) return has
    const c = this.controlWords
    let number = c[CTRL_EXTENSION_FREE_LIST_OFFSET]! - 1
    if (number >= 0)
      c[CTRL_EXTENSION_FREE_LIST_OFFSET] =
        this.extensionRecords[number * TORRENT_RECORD_WORDS + EXT_NEXT_FREE_OFFSET]!
    else {
      number = c[CTRL_EXTENSION_HIGH_WATER_OFFSET]!
      if (number >= this.limits.extensions) return -1
      c[CTRL_EXTENSION_HIGH_WATER_OFFSET] = number + 1
    }
    this.copyExtensionBeforeWrite(number * TORRENT_RECORD_WORDS)
    this.extensionRecords.fill(0, number * TORRENT_RECORD_WORDS, (number + 1) * TORRENT_RECORD_WORDS)
    this.torrentRecords[k + TORRENT_EXTENSION_LINK_OFFSET] = number + 1
    return number * TORRENT_RECORD_WORDS
  }

  /**
   * Preserves a torrent's extension record for a running snapshot. Call it on the replica thread before
   * modifying the record.
   */
  copyExtensionBeforeWrite(e: number): void {
    if (this.cow.isSnapshotActive)
      this.cow.copyBeforeWrite(EXTENSIONS_BUFFER_INDEX, e * 4, (e + TORRENT_RECORD_WORDS) * 4)
  }

  /** Increments a replicated event counter. Replica thread only. */
  incrementCounter(name: Counter, by = 1): void {
    this.controlWords[COUNTER_OFFSETS_BY_NAME[name]]! += by
  }

  seederCountOf(k: number): number {
    const e = this.extensionOffsetOf(k)
    const n = this.torrentRecords[k + IPV4_SEEDER_SET_OFFSET + 1]! & 0x3ffffff
    return e < 0
      ? n
      : n +
          this.ipv6AndWebPeerCount(
            e,
            EXT_IPV6_SEEDER_SET_OFFSET,
            EXT_WEB_SEEDER_SET_OFFSET,
            EXT_DUAL_STACK_SEEDERS_OFFSET,
          )
  }

  leecherCountOf(k: number): number {
    const e = this.extensionOffsetOf(k)
    const n = this.torrentRecords[k + IPV4_LEECHER_SET_OFFSET + 1]! & 0x3ffffff
    return e < 0
      ? n
      : n +
          this.ipv6AndWebPeerCount(
            e,
            EXT_IPV6_LEECHER_SET_OFFSET,
            EXT_WEB_LEECHER_SET_OFFSET,
            EXT_DUAL_STACK_LEECHERS_OFFSET,
          )
  }

  /**
   * Returns the number of IPv6 and WebSocket peers, minus dual-stack peers already counted under IPv4. It is
   * a separate method to keep the common IPv4-only path small.
   */
  private ipv6AndWebPeerCount(e: number, six: number, web: number, dualStack: number): number {
    const E = this.extensionRecords
    return (E[e + six + 1]! & 0x3ffffff) + (E[e + web + 1]! & 0x3ffffff) - E[e + dualStack]!
  }

  downloadCountOf(k: number): number {
    return this.torrentRecords[k + TORRENT_DOWNLOAD_COUNT_OFFSET]!
  }

  /**
   * Saves a swarm's counts for concurrent scrapes before it is modified. Only one swarm is modified at a
   * time. Replica thread only.
   */
  saveSwarmCountsBeforeWrite(k: number): void {
    const { countsBeforeWrite } = this
    countsBeforeWrite[SEEDERS_BEFORE_WRITE_OFFSET] = this.seederCountOf(k)
    countsBeforeWrite[LEECHERS_BEFORE_WRITE_OFFSET] = this.leecherCountOf(k)
    countsBeforeWrite[COMPLETED_BEFORE_WRITE_OFFSET] = this.downloadCountOf(k)
  }

  get timeMs(): number {
    return this.controlAsFloat64[CTRL_CLUSTER_TIME_OFFSET / 2]!
  }

  /**
   * The clock of connection IDs, in milliseconds. It is cluster time, set forward to that of other shards.
   */
  get sharedTimeMs(): number {
    return this.timeMs + this.controlAsFloat64[layout.CTRL_SHARED_CLOCK_LEAD_OFFSET / 2]!
  }

  /** The cluster ID as 32 hex digits, or '' before bootstrap. */
  get clusterId(): string {
    const at = layout.CTRL_BOOTSTRAP_OFFSET
    if (this.controlWords[at + 6] === 0) return ''
    const id = Buffer.allocUnsafe(16)
    for (let i = 0; i < 4; i++) id.writeInt32BE(this.controlWords[at + i]!, i * 4)
    return id.toString('hex')
  }

  /** Counts a change of the configuration, if this is shard 0 of several. Replica thread only. */
  countConfigChange(): void {
    const c = this.controlWords
    if (c[layout.CTRL_IS_SHARDED_OFFSET] !== 0 && c[layout.CTRL_LOCAL_SHARD_OFFSET] === 0)
      c[layout.CTRL_CONFIG_VERSION_OFFSET]!++
  }

  get currentTimeBucket(): number {
    return this.controlWords[CTRL_TIME_BUCKET_OFFSET]!
  }

  get settings(): Settings {
    return readSettings(this.controlWords)
  }

  get torrentCount(): number {
    return this.controlWords[CTRL_TORRENT_COUNT_OFFSET]!
  }

  /** Number of stored peers, including WebSocket peers. A dual-stack client counts twice. */
  get peerCount(): number {
    return this.peers4.storedPeerOrTagCount + this.peers6.storedPeerOrTagCount
  }

  /** Number of stored WebSocket peers. */
  get webPeerCount(): number {
    return this.controlWords[CTRL_WEB_PEER_COUNT_OFFSET]!
  }

  readCounter(name: Counter): number {
    return this.controlWords[COUNTER_OFFSETS_BY_NAME[name]]! >>> 0
  }

  /** The cluster version (cluster-version.ts), or 0 before bootstrap. */
  get clusterVersion(): number {
    return this.controlWords[CTRL_CLUSTER_VERSION_OFFSET]!
  }

  get supportsSiteRules(): boolean {
    return this.clusterVersion >= MIN_CLUSTER_VERSION_FOR_SITE_RULES
  }

  /** The time for lines of the feed: the leader's Unix time at the last batch, or 0 if it is unknown. */
  get unixSeconds(): number {
    return this.controlWords[layout.CTRL_UNIX_TIME_OFFSET]! >>> 0
  }

  /** True if there is little or no space for more torrents or peers. */
  get isNearlyFull(): boolean {
    const { torrents, pages4, pages6 } = this.limits
    const full = (used: number, capacity: number): boolean => used > capacity * NEARLY_FULL_FRACTION
    if (full(this.controlWords[CTRL_TORRENT_COUNT_OFFSET]!, torrents)) return true
    return (
      full(this.peers4.storedPeerOrTagCount, pages4 * UNITS_PER_PAGE) ||
      full(this.peers6.storedPeerOrTagCount, pages6 * UNITS_PER_PAGE)
    )
  }

  readAllCounters(): Record<Counter, number> {
    return Object.fromEntries(COUNTER_NAMES.map((name) => [name, this.readCounter(name)])) as Record<
      Counter,
      number
    >
  }

  /** Approximate memory used by torrents, peers and publications, in bytes. */
  get swarmBytesInUse(): number {
    const unit = this.limits.details ? 48 : 0
    return (
      this.controlWords[CTRL_TORRENT_COUNT_OFFSET]! * TORRENT_RECORD_WORDS * 4 +
      2 ** this.controlWords[CTRL_INDEX_LOG2_SIZE_OFFSET]! * 4 +
      this.peers4.pageAllocator.pageHighWaterMark * 64 * (12 + unit) +
      this.peers6.pageAllocator.pageHighWaterMark * 64 * (24 + unit) +
      this.identityTags.pageAllocator.pageHighWaterMark * 64 * 8 +
      this.controlWords[CTRL_METADATA_HIGH_WATER_OFFSET]! * TORRENT_RECORD_WORDS * 4
    )
  }

  /** Approximate memory used by stored data, in bytes, excluding capacity that is only reserved. */
  get bytesInUse(): number {
    return (
      this.swarmBytesInUse +
      this.controlWords[CTRL_CREDENTIALS_OFFSET + 1]! * CREDENTIAL_WORDS * 4 +
      this.controlWords[CTRL_ACCOUNTS_OFFSET]! * ACCOUNT_WORDS * 4 +
      [layout.sessionTableLayout, layout.hybridPairTableLayout]
        .map((layoutOf) => layoutOf(this.limits))
        .reduce((sum, table) => sum + this.controlWords[table.controlOffset]! * table.recordWords * 4, 0) +
      Object.values(this.feedBytes).reduce((sum, bytes) => sum + bytes)
    )
  }

  /** Size of the part of each buffer of the feed that may hold records, in bytes. */
  get feedBytes() {
    const retained = (lengthOffset: number): number =>
      Math.min(this.controlAsFloat64[lengthOffset / 2]!, layout.transferFeedCapacity(this.limits))
    const transfers = retained(layout.CTRL_TRANSFER_FEED_LENGTH_OFFSET)
    const lineBytes = layout.PRESENCE_RECORD_WORDS * 4
    return {
      transferFeed: transfers * layout.TRANSFER_FEED_RECORD_WORDS * 4,
      transferTimes: this.supportsSiteRules ? transfers * 4 : 0,
      liveSessions: this.controlWords[layout.CTRL_LIVE_SESSIONS_HIGH_WATER_OFFSET]! * lineBytes,
      presenceFeed: retained(layout.CTRL_PRESENCE_LENGTH_OFFSET) * lineBytes,
    }
  }

  get hasActiveAccessList(): boolean {
    return this.controlWords[CTRL_ACCESS_LISTS_OFFSET + 1] !== 0
  }
}

/**
 * Spins until it changes the sequence number from even to odd. On weakly ordered CPUs, readers and the writer
 * lock a swarm this way.
 */
export function acquireSpinLock(words: Int32Array, at: number): void {
  for (;;) {
    const s = Atomics.load(words, at)
    if ((s & 1) === 0 && Atomics.compareExchange(words, at, s, s + 1) === s) return
  }
}
