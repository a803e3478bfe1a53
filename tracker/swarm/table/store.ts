// One thread's view of the swarm table: typed arrays over the shared buffers, and torrent lookup. The few
// methods that write (counters, extension records) may be called only on the replica thread.

import {
  ACCOUNT,
  ACCOUNT_KEY,
  HYBRID_KEY,
  HYBRID_PAIR,
  PASSKEY_KEY,
  PRESENCE_LINE,
  SESSION,
  SESSION_COUNT,
  SESSION_KEY,
  TRANSFER,
} from '../records/accounting.ts'
import { CONTROL, type Control } from '../records/control.ts'
import { COUNTER_NAMES, type Counter } from '../records/counters.ts'
import { CREDENTIAL } from '../records/credential.ts'
import type { TableCapacity } from './capacity.ts'
import { DirectoryAllocator } from './directory.ts'
import { PeerSetPool } from './family.ts'
import { HashTable } from './hash-table.ts'
import type { Hashing } from './hashing.ts'
import type { StoreBuffers } from './layout.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'
import { TableMemory } from './memory.ts'
import { RecentKeys } from './recent-keys.ts'
import { RecordArray } from './record-array.ts'
import { RecordRing } from './record-ring.ts'
import { readSettings, type Settings } from './settings.ts'

const {
  COMPLETED_BEFORE_WRITE_OFFSET,
  LEECHERS_BEFORE_WRITE_OFFSET,
  SEEDERS_BEFORE_WRITE_OFFSET,
  CTRL_TIME_BUCKET_OFFSET,
  CTRL_EXTENSION_FREE_LIST_OFFSET,
  CTRL_EXTENSION_HIGH_WATER_OFFSET,
  CTRL_INDEX_LOG2_SIZE_OFFSET,
  CTRL_OLD_INDEX_LOG2_SIZE_OFFSET,
  CTRL_INDEX_SEQLOCK_OFFSET,
  CTRL_CLUSTER_VERSION_OFFSET,
  CTRL_METADATA_HIGH_WATER_OFFSET,
  CTRL_TORRENT_COUNT_OFFSET,
  CTRL_WEB_PEER_COUNT_OFFSET,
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

/** Fraction of the capacity above which the table is nearly full. */
export const NEARLY_FULL_FRACTION = 0.95
const COUNTER_OFFSETS_BY_NAME = Object.fromEntries(
  COUNTER_NAMES.map((name, i) => [name, CONTROL.offsets.counters + i]),
) as {
  readonly [name in Counter]: number
}

/**
 * Maximum number of index slots that a torrent lookup probes before it reports the torrent as missing. That
 * is safe, because the state machine repeats the lookup when it applies the announce.
 */
const MAX_TORRENT_INDEX_PROBES = 1 << 16

/**
 * Allocates an empty table, with room to grow to `reservedMiB`. Each thread makes its own `Store` from the
 * result.
 */
export function allocateTableBuffers(
  bootstrapLimits: TableLimits,
  hasStrongMemoryOrder: boolean,
  reservedMiB = 0,
): StoreBuffers {
  return new Store({ bootstrapLimits, reservedMiB, hasStrongMemoryOrder, byName: {} }).buffers
}

export class Store {
  declare readonly buffers: StoreBuffers
  declare readonly memory: TableMemory
  declare readonly control: Control
  /** The words of `control`, for `Atomics`. */
  declare readonly controlWords: Int32Array
  declare readonly capacity: TableCapacity
  declare readonly hashing: Hashing
  readonly regions
  declare readonly torrentIndex: Int32Array<SharedArrayBuffer>
  declare readonly torrentRecords: Int32Array<SharedArrayBuffer>
  declare readonly extensionRecords: Int32Array<SharedArrayBuffer>
  declare readonly accessRecords: Int32Array<SharedArrayBuffer>
  declare readonly publicationBlocks: Int32Array<SharedArrayBuffer>
  declare readonly peers4: PeerSetPool
  declare readonly peers6: PeerSetPool
  declare readonly identityTags: PeerSetPool
  readonly credentials
  readonly accounts
  readonly sessions
  readonly sessionCounts
  /** The clients whose session was dropped before it had stopped. */
  declare readonly forgottenClients: RecentKeys
  readonly transfers
  readonly presenceLines
  readonly hybridPairs
  /** The index of `accessRecords` (access.ts). Each replica builds its own. */
  declare readonly accessIndex: Int32Array<SharedArrayBuffer>
  /** The indexes of `credentials` (credentials/credential-index.ts). Each replica builds its own. */
  declare readonly credentialIndex: Int32Array<SharedArrayBuffer>
  /** The counts of the swarm that is being modified, from before the write. Concurrent scrapes read them. */
  declare readonly countsBeforeWrite: Int32Array<SharedArrayBuffer>
  /** This replica's request counts per slot (slots/ring/routes.ts). */
  declare readonly slotRequests: Int32Array<SharedArrayBuffer>
  /**
   * The seqlock sequence of the torrent that `findTorrentOffset` last found, loaded before its info_hash was
   * compared. Readers compare it afterwards to detect a concurrent write.
   */
  lastLookupSeqlockValue = 0

  /** The order of the parts here is their order in snapshots. */
  constructor(buffers: StoreBuffers) {
    const memory = new TableMemory(buffers)
    const { control } = memory
    this.buffers = buffers
    this.memory = memory
    this.control = control
    this.controlWords = control.memory.words
    this.capacity = memory.capacity
    this.hashing = memory.hashing

    const claim = (
      name: string,
      words: number,
      capacity: (limits: TableLimits) => number,
      used: () => number,
    ) =>
      memory.claimRegion(name, {
        capacityWords: (limits) => words * capacity(limits),
        usedWords: () => words * used(),
      })
    this.regions = {
      torrentIndex: claim(
        'torrentIndex',
        2,
        ({ torrents }) => 2 ** layout.indexLog2SizeFor(torrents),
        () => 2 ** control.indexLog2Size,
      ),
      torrents: claim(
        'torrents',
        TORRENT_RECORD_WORDS,
        (limits) => limits.torrents,
        () => control.torrentHighWater,
      ),
      extensions: claim(
        'extensions',
        TORRENT_RECORD_WORDS,
        (limits) => limits.extensions,
        () => control.extensionHighWater,
      ),
      accessRecords: claim(
        'accessRecords',
        layout.ACCESS_RECORD_WORDS,
        (limits) => limits.access,
        () => control.accessHighWater,
      ),
      publications: claim(
        'publications',
        TORRENT_RECORD_WORDS,
        layout.publicationBlockCapacity,
        () => control.metadataHighWater,
      ),
      deniedNetworks: claim(
        'deniedNetworks',
        layout.DENIED_NETWORK_WORDS,
        () => layout.MAX_DENIED_NETWORKS,
        () => control.deniedNetworks[1]!,
      ),
    }
    this.torrentIndex = this.regions.torrentIndex.words
    this.torrentRecords = this.regions.torrents.words
    this.extensionRecords = this.regions.extensions.words
    this.accessRecords = this.regions.accessRecords.words
    this.publicationBlocks = this.regions.publications.words

    const directory = new DirectoryAllocator(memory)
    const hasDetails = buffers.bootstrapLimits.details
    this.peers4 = new PeerSetPool(memory, {
      name: 'ipv4Peers',
      uint16sPerUnit: 6,
      uint16sPerKey: 3,
      hashedKeyPrefixUint16Count: 3,
      allocatorIndex: 0,
      maxPages: (limits) => limits.pages4,
      hasDetails,
      directory,
    })
    this.peers6 = new PeerSetPool(memory, {
      name: 'ipv6Peers',
      uint16sPerUnit: 12,
      uint16sPerKey: 9,
      hashedKeyPrefixUint16Count: 9,
      allocatorIndex: 1,
      maxPages: (limits) => limits.pages6,
      hasDetails,
      directory,
    })
    this.identityTags = new PeerSetPool(memory, {
      name: 'identityTags',
      uint16sPerUnit: 4,
      uint16sPerKey: 4,
      hashedKeyPrefixUint16Count: 2,
      allocatorIndex: 2,
      maxPages: (limits) => limits.pagesTags,
      hasDetails: false,
      directory,
    })

    const { maxAccounts, maxHybridPairs, transferFeedCapacity } = layout
    this.credentials = new RecordArray(memory, 'credentials', CREDENTIAL, () => layout.MAX_CREDENTIALS)
    this.accounts = new HashTable(memory, 'accounts', ACCOUNT, ACCOUNT_KEY, maxAccounts)
    this.sessions = new HashTable(memory, 'sessions', SESSION, SESSION_KEY, maxAccounts)
    this.sessionCounts = new HashTable(memory, 'sessionCounts', SESSION_COUNT, PASSKEY_KEY, maxAccounts)
    this.forgottenClients = new RecentKeys(memory, 'forgottenClients', maxAccounts)
    this.transfers = new RecordRing(memory, 'transfers', TRANSFER, transferFeedCapacity)
    this.presenceLines = new RecordRing(memory, 'presenceLines', PRESENCE_LINE, transferFeedCapacity)
    this.hybridPairs = new HashTable(memory, 'hybridPairs', HYBRID_PAIR, HYBRID_KEY, maxHybridPairs)

    this.accessIndex = memory.claimLocalWords('accessIndex', (limits) => 2 * limits.access)
    this.credentialIndex = memory.claimLocalWords('credentialIndex', () => 2 * layout.CREDENTIAL_INDEX_WORDS)
    this.countsBeforeWrite = memory.claimLocalWords('countsBeforeWrite', () => 3)
    this.slotRequests = memory.claimLocalWords('slotRequests', () => 8 * layout.REQUEST_SAMPLES)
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
    this.regions.extensions.copyBeforeWrite(e, TORRENT_RECORD_WORDS)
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
    return this.control.timeMs
  }

  /** Cluster time in whole seconds. */
  get timeSeconds(): number {
    return Math.floor(this.control.timeMs / 1000)
  }

  /**
   * The clock of connection IDs, in milliseconds. It is cluster time, set forward to that of other shards.
   */
  get sharedTimeMs(): number {
    return this.timeMs + this.control.sharedClockLeadMs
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
    return readSettings(this.control)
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
    const { credentials, accounts, sessions, transfers, presenceLines, hybridPairs } = this
    const tables = [credentials, accounts, accounts.apart!, sessions, transfers, presenceLines, hybridPairs]
    return tables.reduce((sum, { region }) => sum + region.usedWords.byteLength, this.swarmBytesInUse)
  }

  get hasActiveAccessList(): boolean {
    return this.control.activeAccessLists !== 0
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
