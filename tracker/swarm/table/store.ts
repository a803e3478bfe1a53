// One thread's view of the swarm table: typed arrays over the shared buffers, and torrent lookup. The few
// methods that write may be called only on the replica thread.
//
// Throughout the table's code, `k` is the word offset of a TORRENT in `torrentRecords`, and `e` that of its
// EXTENSION in `extensionRecords`. Each is negative if there is no such record.

import { ACCESS_RECORD, DENIED_NETWORK } from '../records/access.ts'
import {
  HYBRID_KEY,
  HYBRID_PAIR,
  OTHER_ENDPOINT,
  PRESENCE_LINE,
  RUN,
  RUN_COUNT,
  RUN_KEY,
  SESSION,
  SESSION_KEY,
  TRANSFER,
} from '../records/accounting.ts'
import { CONTROL, type Control } from '../records/control.ts'
import { COUNTER_NAMES, type Counter } from '../records/counters.ts'
import { CREDENTIAL } from '../records/credential.ts'
import {
  type CursorOf,
  type EditableViewOf,
  type ReadonlyWords,
  toBytes,
  type ViewOf,
} from '../records/record.ts'
import {
  EXTENSION,
  INDEXED_TAG,
  IPV4_ENDPOINT_UINT16S,
  IPV4_PEER,
  IPV6_ENDPOINT_UINT16S,
  IPV6_PEER,
  PUBLICATION_BLOCK,
  SWARM_COUNTS,
  TORRENT,
} from '../records/torrent.ts'
import type { TableCapacity } from './capacity.ts'
import { DirectoryAllocator } from './directory.ts'
import { HashTable } from './hash-table.ts'
import type { Hashing } from './hashing.ts'
import type { StoreBuffers } from './layout.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'
import { type Region, TableMemory } from './memory.ts'
import * as peerSet from './peer-set.ts'
import { PeerSetPool } from './peer-set-pool.ts'
import { RecentKeys } from './recent-keys.ts'
import { RecordArray, RecordPool } from './record-array.ts'
import { RecordRing } from './record-ring.ts'
import { readSettings, type Settings } from './settings.ts'

const { setOf, sizeOfSet } = peerSet
// Every announce or join uses these fields. V8 does not inline the accessors of views here.
const TORRENT_WORDS = TORRENT.wordCount
const EXTENSION_WORDS = EXTENSION.wordCount
const {
  seqlock: SEQLOCK,
  isInUse: IS_IN_USE,
  ipv4: IPV4_SETS,
  extensionLink: EXTENSION_LINK,
  downloadCount: DOWNLOAD_COUNT,
} = TORRENT.offsets
const { ipv6: IPV6_SETS, web: WEB_SETS } = EXTENSION.offsets
const { hasTagIndex: TAG_INDEX_FLAGS, hasPrivatePeer: PRIVATE_FLAGS, isEmpty: EMPTY_FLAGS } = TORRENT.offsets
const { hasTagIndex: HAS_TAG_INDEX, hasPrivatePeer: HAS_PRIVATE_PEER, isEmpty: IS_EMPTY } = TORRENT.masks
const SHARED_ADDRESS_FLAGS = TORRENT.offsets.hasSharedAddress
const HAS_SHARED_ADDRESS = TORRENT.masks.hasSharedAddress
const { seeders: SEEDERS, leechers: LEECHERS, completed: COMPLETED } = SWARM_COUNTS.offsets
const {
  indexSeqlock: INDEX_SEQLOCK,
  indexLog2Size: INDEX_LOG2_SIZE,
  oldIndexLog2Size: OLD_INDEX_LOG2_SIZE,
  timeBucket: TIME_BUCKET,
  activeAccessLists: ACTIVE_LISTS,
} = CONTROL.offsets

/** A table is nearly full above this fraction of the fill at which it refuses peers. All warnings use it. */
export const NEARLY_FULL_FRACTION = 0.9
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
  declare readonly torrentIndexRegion: Region
  declare readonly torrentIndex: Int32Array<SharedArrayBuffer>
  declare readonly torrentRecords: Int32Array<SharedArrayBuffer>
  declare readonly extensionRecords: Int32Array<SharedArrayBuffer>
  declare private readonly torrentRegion: Region
  declare private readonly torrentCursor: CursorOf<typeof TORRENT>
  declare private readonly extensionCursor: CursorOf<typeof EXTENSION>
  readonly extensions
  readonly publicationBlocks
  readonly accessRecords
  readonly deniedNetworks
  declare readonly socketOwners: Control['socketOwners']
  declare readonly peers4: PeerSetPool
  declare readonly peers6: PeerSetPool
  declare readonly identityTags: PeerSetPool
  readonly credentials
  readonly sessions
  readonly runs
  readonly runCounts
  /** The clients whose run was dropped before it had stopped. */
  declare readonly forgottenClients: RecentKeys
  readonly transfers
  readonly presenceLines
  readonly hybridPairs
  /** For dual-stack clients, the rest of each session's last line, and of each of the `presenceLines`. */
  readonly lastOtherEndpoints
  readonly otherEndpoints
  /** The index of `accessRecords` (access.ts). Each replica builds its own. */
  declare readonly accessIndex: Int32Array<SharedArrayBuffer>
  /** The indexes of `credentials` (credentials/credential-index.ts). Each replica builds its own. */
  declare readonly credentialIndex: Int32Array<SharedArrayBuffer>
  /** The counts of the swarm that is being modified, from before the write. Concurrent scrapes read them. */
  declare readonly countsBeforeWrite: EditableViewOf<typeof SWARM_COUNTS>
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
    this.socketOwners = control.socketOwners

    // The index with 2^n slots starts at the word 2^n.
    this.torrentIndexRegion = memory.claimRegion('torrentIndex', {
      capacityWords: (limits) => 2 * 2 ** layout.indexLog2SizeFor(limits.torrents),
      usedWords: () => 2 * 2 ** control.indexLog2Size,
    })
    this.torrentIndex = this.torrentIndexRegion.words
    this.torrentRegion = memory.claimRegion('torrents', {
      capacityWords: (limits) => limits.torrents * TORRENT_WORDS,
      usedWords: () => control.torrentHighWater * TORRENT_WORDS,
    })
    this.torrentRecords = this.torrentRegion.words
    this.torrentCursor = TORRENT.over(this.torrentRecords)
    this.extensions = new RecordPool(memory, 'extensions', EXTENSION, (limits) => limits.extensions)
    this.extensionRecords = this.extensions.region.words
    this.extensionCursor = EXTENSION.over(this.extensionRecords)
    this.publicationBlocks = new RecordPool(
      memory,
      'publications',
      PUBLICATION_BLOCK,
      (limits) => limits.publications,
    )
    this.accessRecords = new RecordArray(memory, 'accessRecords', ACCESS_RECORD, (limits) => limits.access)
    this.deniedNetworks = new RecordArray(
      memory,
      'deniedNetworks',
      DENIED_NETWORK,
      () => layout.MAX_DENIED_NETWORKS,
    )

    const directory = new DirectoryAllocator(memory)
    const hasDetails = buffers.bootstrapLimits.details
    this.peers4 = new PeerSetPool(memory, directory, {
      name: 'ipv4Peers',
      unit: IPV4_PEER,
      uint16sPerKey: IPV4_ENDPOINT_UINT16S,
      maxPages: (limits) => limits.pages4,
      hasDetails,
    })
    this.peers6 = new PeerSetPool(memory, directory, {
      name: 'ipv6Peers',
      unit: IPV6_PEER,
      uint16sPerKey: IPV6_ENDPOINT_UINT16S,
      maxPages: (limits) => limits.pages6,
      hasDetails,
    })
    this.identityTags = new PeerSetPool(memory, directory, {
      name: 'identityTags',
      unit: INDEXED_TAG,
      uint16sPerKey: 2 * INDEXED_TAG.wordCount,
      hashedUint16s: 2 * INDEXED_TAG.offsets.endpointHash,
      maxPages: (limits) => limits.pagesTags,
      hasDetails: false,
    })

    const { maxSessions, maxHybridPairs } = layout
    this.credentials = new RecordArray(memory, 'credentials', CREDENTIAL, () => layout.MAX_CREDENTIALS)
    this.sessions = new HashTable(memory, 'sessions', SESSION, SESSION_KEY, maxSessions)
    this.runs = new HashTable(memory, 'runs', RUN, RUN_KEY, maxSessions)
    this.runCounts = new RecordArray(memory, 'runCounts', RUN_COUNT, () => layout.MAX_CREDENTIALS)
    this.forgottenClients = new RecentKeys(memory, 'forgottenClients', maxSessions)
    this.transfers = new RecordRing(memory, 'transfers', TRANSFER, (limits) => limits.feedLines)
    this.presenceLines = new RecordRing(memory, 'presenceLines', PRESENCE_LINE, (limits) => limits.feedLines)
    this.hybridPairs = new HashTable(memory, 'hybridPairs', HYBRID_PAIR, HYBRID_KEY, maxHybridPairs)
    this.lastOtherEndpoints = new RecordArray(memory, 'lastOtherEndpoints', OTHER_ENDPOINT, maxSessions)
    this.otherEndpoints = new RecordRing(
      memory,
      'otherEndpoints',
      OTHER_ENDPOINT,
      (limits) => limits.feedLines,
    )

    this.accessIndex = memory.claimLocalWords('accessIndex', (limits) => 2 * limits.access)
    this.credentialIndex = memory.claimLocalWords(
      'credentialIndex',
      () => layout.CREDENTIAL_INDEX_BUFFER_WORDS,
    )
    this.countsBeforeWrite = SWARM_COUNTS.over(
      memory.claimLocalWords('countsBeforeWrite', () => SWARM_COUNTS.wordCount),
    )
    this.slotRequests = memory.claimLocalWords('slotRequests', () => 8 * layout.REQUEST_SAMPLES)
  }

  get limits(): TableLimits {
    return this.capacity.limits
  }

  /** Returns a view that shows another torrent after the next call of this method or of `editTorrent`. */
  torrentAt(k: number): ViewOf<typeof TORRENT> {
    return this.torrentCursor.moveTo(k)
  }

  /** Like `torrentAt`, for writing. */
  editTorrent(k: number): EditableViewOf<typeof TORRENT> {
    this.torrentRegion.copyBeforeWrite(k, TORRENT_WORDS)
    return this.torrentCursor.moveTo(k)
  }

  editExtension(e: number): EditableViewOf<typeof EXTENSION> {
    return this.extensions.edit(this.extensionCursor.moveTo(e))
  }

  hasTagIndex(k: number): boolean {
    return (this.torrentRecords[k + TAG_INDEX_FLAGS]! & HAS_TAG_INDEX) !== 0
  }

  hasPrivatePeer(k: number): boolean {
    return (this.torrentRecords[k + PRIVATE_FLAGS]! & HAS_PRIVATE_PEER) !== 0
  }

  hasSharedAddress(k: number): boolean {
    return (this.torrentRecords[k + SHARED_ADDRESS_FLAGS]! & HAS_SHARED_ADDRESS) !== 0
  }

  isMarkedEmpty(k: number): boolean {
    return (this.torrentRecords[k + EMPTY_FLAGS]! & IS_EMPTY) !== 0
  }

  peersOf(v6: boolean): PeerSetPool {
    return v6 ? this.peers6 : this.peers4
  }

  /** Returns the array that has the peer sets of an address family. */
  setsOf(v6: boolean): Int32Array {
    return v6 ? this.extensionRecords : this.torrentRecords
  }

  /** Returns the offset of a torrent's PEER_SETS in `setsOf(v6)`, or -1 if it has none for IPv6. */
  pairOffsetOf(k: number, v6: boolean): number {
    if (!v6) return k + IPV4_SETS
    const e = this.extensionOffsetOf(k)
    return e < 0 ? -1 : e + IPV6_SETS
  }

  /** Returns the number of a torrent's stored peers in one address family. */
  storedPeerCountOf(k: number, v6: boolean): number {
    const pair = this.pairOffsetOf(k, v6)
    return pair < 0 ? 0 : peerSet.sizeOfPair(this.setsOf(v6), pair)
  }

  /**
   * Returns the unit of the peer in the family's `lookupKey` among a torrent's seeders or leechers, or -1.
   */
  findPeer(k: number, v6: boolean, seeder: boolean): number {
    const pair = this.pairOffsetOf(k, v6)
    return pair < 0 ? -1 : this.peersOf(v6).findByLookupKey(this.setsOf(v6), setOf(pair, seeder))
  }

  /**
   * Visits a torrent's leechers and then its seeders in one address family. They must not change meanwhile.
   */
  forEachPeer(k: number, v6: boolean, visit: (unit: number, seeder: boolean) => void): void {
    const pair = this.pairOffsetOf(k, v6)
    const sets = this.setsOf(v6)
    for (let i = 0; pair >= 0 && i < 2; i++) {
      const seeder = i === 1
      if (sizeOfSet(sets, setOf(pair, seeder)) > 0)
        this.peersOf(v6).forEachUnit(sets, setOf(pair, seeder), (unit) => visit(unit, seeder))
    }
  }

  /** Returns the hash of an info_hash, which selects its first index slot after masking. */
  hashInfoHash(words: ReadonlyWords, at: number): number {
    return this.hashing.hashInfoHash(words, at)
  }

  /**
   * Returns the word offset of the torrent with the info_hash at words[at], or -1. Sets
   * `lastLookupSeqlockValue` if it is found. `guess` is the offset of a record to try first
   * (tracker/swarm/peers/prefetch.ts).
   */
  findTorrentOffset(words: ReadonlyWords, at: number, guess = -1): number {
    return guess >= 0 && this.hasInfoHash(guess, words, at) ? guess : this.searchIndex(words, at)
  }

  /**
   * True if the torrent record `k` is in use and has the info_hash at words[at]. It loads the seqlock
   * sequence first, because the record may be reused for another torrent at any time.
   */
  private hasInfoHash(k: number, words: ReadonlyWords, at: number): boolean {
    const T = this.torrentRecords
    this.lastLookupSeqlockValue = Atomics.load(T, k + SEQLOCK)
    const head = (T[k]! ^ words[at]!) | (T[k + 1]! ^ words[at + 1]!) | (T[k + 2]! ^ words[at + 2]!)
    return (
      (head | (T[k + 3]! ^ words[at + 3]!) | (T[k + 4]! ^ words[at + 4]!)) === 0 && T[k + IS_IN_USE] !== 0
    )
  }

  private searchIndex(words: ReadonlyWords, at: number): number {
    const hash = this.hashInfoHash(words, at)
    const level = this.controlWords[INDEX_LOG2_SIZE]!
    const k = this.probeIndex(words, at, hash, level)
    if (k >= 0) return k
    const old = this.controlWords[OLD_INDEX_LOG2_SIZE]!
    return old === 0 ? -1 : this.probeIndex(words, at, hash, old)
  }

  private probeIndex(words: ReadonlyWords, at: number, hash: number, level: number): number {
    const T = this.torrentRecords
    const index = this.torrentIndex
    const base = 1 << level
    const mask = base - 1
    let slot = hash & mask
    for (let n = 0; n < MAX_TORRENT_INDEX_PROBES; n++) {
      const entry = index[base + slot]!
      if (entry === 0) return -1
      const k = (entry - 1) * TORRENT_WORDS
      if (entry > 0 && T[k] === words[at] && this.hasInfoHash(k, words, at)) return k
      slot = (slot + 1) & mask
    }
    return -1
  }

  /** Seqlock sequence of the index. A lookup miss is conclusive only if this was even and did not change. */
  get indexSeqlockValue(): number {
    return Atomics.load(this.controlWords, INDEX_SEQLOCK)
  }

  /**
   * Returns the offset of a torrent's extension record (IPv6 peers, WebSocket peers, tag index), or -1 if it
   * has none.
   */
  extensionOffsetOf(k: number): number {
    const link = this.torrentRecords[k + EXTENSION_LINK]!
    return link === 0 ? -1 : (link - 1) * EXTENSION_WORDS
  }

  /**
   * Returns a torrent's extension record and creates it if needed. Returns -1 if none is free. Replica thread
   * only.
   */
  ensureExtensionRecord(k: number): number {
    const has = this.extensionOffsetOf(k)
    if (has >= 0) return has
    const extension = this.extensions.allocate()
    if (extension === null) return -1
    this.editTorrent(k).extensionLink = this.extensions.indexOf(extension) + 1
    return extension.offset
  }

  /** Increments a replicated event counter. Replica thread only. */
  incrementCounter(name: Counter, by = 1): void {
    this.controlWords[COUNTER_OFFSETS_BY_NAME[name]]! += by
  }

  seederCountOf(k: number): number {
    return this.clientCountOf(k, true)
  }

  leecherCountOf(k: number): number {
    return this.clientCountOf(k, false)
  }

  private clientCountOf(k: number, seeder: boolean): number {
    const ipv4Count = sizeOfSet(this.torrentRecords, setOf(k + IPV4_SETS, seeder))
    const e = this.extensionOffsetOf(k)
    return e < 0 ? ipv4Count : ipv4Count + this.ipv6AndWebPeerCount(e, seeder)
  }

  /**
   * Returns the number of IPv6 and WebSocket peers, minus dual-stack peers already counted under IPv4. It is
   * a separate method to keep the common IPv4-only path small.
   */
  private ipv6AndWebPeerCount(e: number, seeder: boolean): number {
    const sets = this.extensionRecords
    const extension = this.extensionCursor.moveTo(e)
    const stored =
      sizeOfSet(sets, setOf(e + IPV6_SETS, seeder)) + sizeOfSet(sets, setOf(e + WEB_SETS, seeder))
    return stored - (seeder ? extension.dualStackSeeders : extension.dualStackLeechers)
  }

  downloadCountOf(k: number): number {
    return this.torrentRecords[k + DOWNLOAD_COUNT]!
  }

  /**
   * Saves a swarm's counts for concurrent scrapes before it is modified. Only one swarm is modified at a
   * time. Replica thread only.
   */
  saveSwarmCountsBeforeWrite(k: number): void {
    const { words } = this.countsBeforeWrite.memory
    words[SEEDERS] = this.seederCountOf(k)
    words[LEECHERS] = this.leecherCountOf(k)
    words[COMPLETED] = this.downloadCountOf(k)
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
    return this.clusterVersion === 0 ? '' : Buffer.from(toBytes(this.control.clusterId)).toString('hex')
  }

  /** Counts a change of the configuration, if this is shard 0 of several. Replica thread only. */
  countConfigChange(): void {
    const { control } = this
    if (control.isSharded !== 0 && control.localShard === 0) control.configVersion++
  }

  get currentTimeBucket(): number {
    return this.controlWords[TIME_BUCKET]!
  }

  /** Returns the number of time buckets that have passed since `timeBucket`. */
  bucketsSince(timeBucket: number): number {
    return (this.controlWords[TIME_BUCKET]! - timeBucket) & 0xffff
  }

  get settings(): Settings {
    return readSettings(this.control)
  }

  get torrentCount(): number {
    return this.control.torrentCount
  }

  /** Number of stored peers, including WebSocket peers. A dual-stack client counts twice. */
  get peerCount(): number {
    return this.peers4.storedPeerOrTagCount + this.peers6.storedPeerOrTagCount
  }

  /** Number of stored WebSocket peers. */
  get webPeerCount(): number {
    return this.control.webPeerCount
  }

  readCounter(name: Counter): number {
    return this.controlWords[COUNTER_OFFSETS_BY_NAME[name]]! >>> 0
  }

  /** The cluster version (cluster-version.ts), or 0 before bootstrap. */
  get clusterVersion(): number {
    return this.control.clusterVersion
  }

  /**
   * What the allowed swarms hold. Hidden swarms give up their room, so nothing that reacts to a full table
   * counts them. Their counts are from the sweep's last pass (peers/hidden-swarms.ts).
   */
  get allowedUsage() {
    const { control } = this
    const without = (hidden: number, all: number) =>
      this.hasActiveAccessList ? Math.max(0, all - hidden) : all
    return {
      torrents: without(control.hiddenTorrents, control.torrentCount),
      extensions: without(control.hiddenExtensions, this.extensions.state.count),
      ipv4Peers: without(control.hiddenIpv4Peers, this.peers4.storedPeerOrTagCount),
      ipv6Peers: without(control.hiddenIpv6Peers, this.peers6.storedPeerOrTagCount),
    }
  }

  /**
   * The fraction of each allocator that the allowed swarms use. A join is refused when one reaches 1. That
   * happens before the peers reach their capacity, because their pages are partly empty.
   */
  get fillByPart(): Record<string, number> {
    const { torrents, extensions, ipv4Peers, ipv6Peers } = this.allowedUsage
    const fillOf = (pool: PeerSetPool, peers: number) =>
      (shareOf(pool, peers) * pool.pageAllocator.pages.state.count) / pool.pageAllocator.maxPages
    return {
      torrents: torrents / this.limits.torrents,
      'IPv4 peers': fillOf(this.peers4, ipv4Peers),
      'IPv6 and WebTorrent peers': fillOf(this.peers6, ipv6Peers),
      'torrents with IPv6 or WebTorrent peers': extensions / this.extensions.capacity,
    }
  }

  /** The highest value of `fillByPart`. */
  get fill(): number {
    return Math.max(...Object.values(this.fillByPart))
  }

  get isNearlyFull(): boolean {
    return this.fill > NEARLY_FULL_FRACTION
  }

  readAllCounters(): Record<Counter, number> {
    return Object.fromEntries(COUNTER_NAMES.map((name) => [name, this.readCounter(name)])) as Record<
      Counter,
      number
    >
  }

  /** Approximate memory used by torrents, peers and publications, in bytes. */
  get swarmBytesInUse(): number {
    return (
      4 * (this.torrentCount * TORRENT_WORDS + (1 << this.control.indexLog2Size)) +
      this.peers4.bytesInUse +
      this.peers6.bytesInUse +
      this.identityTags.bytesInUse +
      4 * this.publicationBlocks.region.size.usedWords()
    )
  }

  /** `swarmBytesInUse` without the torrent records and peers of hidden swarms. */
  get allowedSwarmBytes(): number {
    const { torrents, ipv4Peers, ipv6Peers } = this.allowedUsage
    const hiddenBytes =
      4 * (this.torrentCount - torrents) * TORRENT_WORDS +
      (1 - shareOf(this.peers4, ipv4Peers)) * this.peers4.bytesInUse +
      (1 - shareOf(this.peers6, ipv6Peers)) * this.peers6.bytesInUse
    return this.swarmBytesInUse - hiddenBytes
  }

  /** Approximate memory used by stored data, in bytes, excluding capacity that is only reserved. */
  get bytesInUse(): number {
    const presence = [this.sessions.apart!, this.presenceLines, this.lastOtherEndpoints, this.otherEndpoints]
    const tables = [this.credentials, this.sessions, this.runs, this.transfers, this.hybridPairs, ...presence]
    return tables.reduce((sum, { region }) => sum + region.usedWords.byteLength, this.swarmBytesInUse)
  }

  get hasActiveAccessList(): boolean {
    return this.controlWords[ACTIVE_LISTS] !== 0
  }
}

/** Returns the fraction of a pool's peers that `peers` are, or 1 if the pool is empty. */
function shareOf({ storedPeerOrTagCount }: PeerSetPool, peers: number): number {
  return storedPeerOrTagCount === 0 ? 1 : peers / storedPeerOrTagCount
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
