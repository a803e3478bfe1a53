// Memory layout of the swarm table: its buffers, word offsets and capacities. All state, including the
// allocators', is in these buffers. Replicas with equal buffers are therefore equal, and a snapshot is a copy
// of the used parts.
//
// Torrent record (16 words, one cache line), in `torrentRecords`:
//   0-4    info_hash
//   5      seqlock sequence (odd while being written)
//   6      completed downloads
//   7      flags
//   8-9    set of IPv4 leechers (tracker/swarm/table/family.ts)
//   10-11  set of IPv4 seeders
//   12     extension record + 1, 0 for none
//   13     state: 0 free, 1 in use
//   14     time bucket in which the last peer left
//   15     free list link, or publication + 1 (tracker/swarm/table/publications.ts), 0 for none
//
// Extension record (16 words), in `extensionRecords`, only for torrents that need one:
//   0-1    set of IPv6 leechers
//   2-3    set of IPv6 seeders
//   4-5    tag index (large swarms)
//   6      number of leechers counted twice because they are dual-stack
//   7      number of seeders counted twice because they are dual-stack
//   8      free list link
//   9-10   set of WebSocket leechers
//   11-12  set of WebSocket seeders
//
// Peer unit, in 16-bit elements, in `ipv4Peers` (12 bytes) and `ipv6Peers` (24 bytes): address (2 or 8), port
// (1), time bucket of the last announce (1), tag (2).
//
// A WebSocket (WebRTC) peer uses an IPv6 unit (tracker/swarm/peers/web-peers.ts). The last 18 bytes of its
// peer_id replace address and port. The first two bytes and one bit per owning replica
// (tracker/swarm/peers/socket-owners.ts) replace the tag.
//
// Tag unit (8 bytes), in `identityTags`: tag (2 elements), hash of the peer's address (2).
//
// Publication block (16 words), in `publicationBlocks`: word 0 is the next block + 1. The first block has the
// metadata in words 1-6 and then the name. Further blocks continue the name.

import { CONTROL } from '../records/control.ts'
import type { TableLimits } from './limits.ts'

export const TORRENT_RECORD_WORDS = 16
export const TORRENT_SEQLOCK_OFFSET = 5
export const TORRENT_DOWNLOAD_COUNT_OFFSET = 6
export const TORRENT_FLAGS_OFFSET = 7
export const IPV4_LEECHER_SET_OFFSET = 8
export const IPV4_SEEDER_SET_OFFSET = 10
export const TORRENT_EXTENSION_LINK_OFFSET = 12
export const TORRENT_IN_USE_OFFSET = 13
export const TORRENT_EMPTY_SINCE_OFFSET = 14
export const TORRENT_NEXT_FREE_OFFSET = 15
/**
 * Offset of the word in a torrent record that points to its published metadata. An unused record stores its
 * free list link in the same word.
 */
export const TORRENT_METADATA_LINK_OFFSET = 15
/**
 * Flag in TORRENT_FLAGS_OFFSET: a peer with a private address has been stored since the torrent was created.
 */
export const HAS_PRIVATE_IP_FLAG = 1
/**
 * Flag in TORRENT_FLAGS_OFFSET: the torrent has an index of its peers by identity tag (a hash of peer_id and
 * key).
 */
export const HAS_TAG_INDEX_FLAG = 2

export const EXT_IPV6_LEECHER_SET_OFFSET = 0
export const EXT_IPV6_SEEDER_SET_OFFSET = 2
export const EXT_TAG_INDEX_OFFSET = 4
export const EXT_DUAL_STACK_LEECHERS_OFFSET = 6
export const EXT_DUAL_STACK_SEEDERS_OFFSET = 7
export const EXT_NEXT_FREE_OFFSET = 8
export const EXT_WEB_LEECHER_SET_OFFSET = 9
export const EXT_WEB_SEEDER_SET_OFFSET = 11

/** Number of units (stored peers or tags) per allocator page. Large swarms consist of whole pages. */
export const UNITS_PER_PAGE = 64
/**
 * Words of metadata per allocator page: 0 kind, count and depth; 1-2 free block mask; 3 next page; 4 previous
 * page.
 */
export const PAGE_METADATA_WORDS = 8

// Offsets in the control block.
export const CTRL_MAGIC_OFFSET = CONTROL.offsets.magic
export const CTRL_TORRENT_HIGH_WATER_OFFSET = CONTROL.offsets.torrentHighWater
export const CTRL_TORRENT_FREE_LIST_OFFSET = CONTROL.offsets.torrentFreeList
export const CTRL_TORRENT_COUNT_OFFSET = CONTROL.offsets.torrentCount
export const CTRL_INDEX_LOG2_SIZE_OFFSET = CONTROL.offsets.indexLog2Size
export const CTRL_OLD_INDEX_LOG2_SIZE_OFFSET = CONTROL.offsets.oldIndexLog2Size
export const CTRL_INDEX_RESIZE_CURSOR_OFFSET = CONTROL.offsets.indexResizeCursor
export const CTRL_INDEX_SEQLOCK_OFFSET = CONTROL.offsets.indexSeqlock
export const CTRL_TIME_BUCKET_OFFSET = CONTROL.offsets.timeBucket
export const CTRL_EXTENSION_HIGH_WATER_OFFSET = CONTROL.offsets.extensionHighWater
export const CTRL_EXTENSION_FREE_LIST_OFFSET = CONTROL.offsets.extensionFreeList
export const CTRL_EXPIRY_CURSOR_OFFSET = CONTROL.offsets.expiryCursor
export const CTRL_DIRECTORY_HIGH_WATER_OFFSET = CONTROL.offsets.directoryHighWater
export const CTRL_CLUSTER_VERSION_OFFSET = CONTROL.offsets.clusterVersion
export const CTRL_CONNECTION_ID_KEYS_OFFSET = CONTROL.offsets.connectionIdKeys
export const CTRL_ACCESS_LISTS_OFFSET = CONTROL.offsets.accessSeqlock
export const CTRL_COUNTERS_OFFSET = CONTROL.offsets.counters
export const CTRL_DIRECTORY_FREE_LISTS_OFFSET = CONTROL.offsets.directoryFreeLists
export const CTRL_METADATA_HIGH_WATER_OFFSET = CONTROL.offsets.metadataHighWater
export const CTRL_METADATA_FREE_LIST_OFFSET = CONTROL.offsets.metadataFreeList
export const CTRL_PUBLISHED_COUNT_OFFSET = CONTROL.offsets.publishedCount
export const CTRL_LAST_RESTORE_ID_OFFSET = CONTROL.offsets.lastRestoreId
export const CTRL_LAST_RESTORE_SHORTFALL_OFFSET = CONTROL.offsets.lastRestoreShortfall
export const CTRL_PEER_ALLOCATORS_OFFSET = CONTROL.offsets.peerAllocators
export const CTRL_LAST_BATCH_PER_MEMBER_OFFSET = CONTROL.offsets.lastBatchPerMember
export const CTRL_BOOTSTRAP_OFFSET = CONTROL.offsets.bootstrap
export const CTRL_HASH_KEY_OFFSET = CONTROL.offsets.hashKey
export const CTRL_SOCKET_OWNERS_OFFSET = CONTROL.offsets.socketOwners
export const CTRL_LIVE_OWNER_MASK_OFFSET = CONTROL.offsets.liveOwnerMask
export const CTRL_ENDED_OWNER_MASK_OFFSET = CONTROL.offsets.endedOwnerMask
export const CTRL_WEB_PEER_COUNT_OFFSET = CONTROL.offsets.webPeerCount
export const CTRL_DENIED_NETWORKS_OFFSET = CONTROL.offsets.deniedNetworks
export const CTRL_UNIX_TIME_OFFSET = CONTROL.offsets.unixSeconds
export const CTRL_IS_SHARDED_OFFSET = CONTROL.offsets.isSharded
export const CTRL_LOCAL_SHARD_OFFSET = CONTROL.offsets.localShard
export const CTRL_CONFIG_VERSION_OFFSET = CONTROL.offsets.configVersion
export const CTRL_SLOTS_OFFSET = CONTROL.offsets.slots
export const CTRL_SHARD_STATE_OFFSET = CONTROL.offsets.shardState
export const CTRL_SHARD_SEQLOCK_OFFSET = CONTROL.offsets.shardSeqlock
export const ALLOCATOR_STATE_WORDS = 32
export const ALLOCATOR_HIGH_WATER_OFFSET = 0
export const ALLOCATOR_FREE_PAGES_OFFSET = 1
export const ALLOCATOR_USED_UNITS_OFFSET = 2
export const ALLOCATOR_PARTIAL_PAGES_OFFSET = 4
export const MAX_BATCH_TRACKED_MEMBERS = 64
export const MAX_WEBSOCKET_OWNER_REPLICAS = 16
export const CONTROL_BLOCK_WORDS = 1024
/** Number of recent requests whose info_hash is kept in `slotRequests`. A power of two. */
export const REQUEST_SAMPLES = 1024

export const TABLE_MAGIC = 0x534b4531 // "SKE1"

/** Length of a time bucket in milliseconds. Timestamps in the table are bucket numbers modulo 2^16. */
export const TIME_BUCKET_MS = 16_000

/** Maximum number of stored IPv4 peers, IPv6 peers or tags. */
const MAX_PEERS_OR_TAGS_PER_POOL = 1 << 27
const MAX_TORRENTS = 1 << 26

export type StoreBuffers = {
  /** The limits in the bootstrap record. `Store.limits` has the current ones. */
  readonly bootstrapLimits: TableLimits
  /** The `--memory` in MiB up to which the table can grow within these buffers. */
  readonly reservedMiB: number
  /**
   * False on weakly ordered CPUs (not x64), where plain reads can be reordered around atomic ones. Readers
   * then lock the swarm.
   */
  readonly hasStrongMemoryOrder: boolean
  /** One buffer for each region that a part of the table has claimed (memory.ts). */
  readonly byName: Record<string, SharedArrayBuffer>
}

/**
 * Word offsets in `countsBeforeWrite`, which holds a swarm's counts from before the write that is in
 * progress.
 */
export const SEEDERS_BEFORE_WRITE_OFFSET = 0
export const LEECHERS_BEFORE_WRITE_OFFSET = 1
export const COMPLETED_BEFORE_WRITE_OFFSET = 2

/** Maximum number of passkeys, client keys and tokens together. */
export const MAX_CREDENTIALS = 1_100_000
/** Number of hash chains in each of the two credential indexes, and the total size of one index. */
export const CREDENTIAL_INDEX_BUCKETS = 1 << 21
export const CREDENTIAL_INDEX_WORDS = CREDENTIAL_INDEX_BUCKETS + MAX_CREDENTIALS
/** Maximum number of denied networks. */
export const MAX_DENIED_NETWORKS = 16_384
export const DENIED_NETWORK_WORDS = 5

/**
 * Returns the log2 size of the torrent index that holds `torrents` entries at a load factor of at most 3/4.
 */
export function indexLog2SizeFor(torrents: number): number {
  let level = 8
  while (2 ** level * 0.75 < torrents) level++
  return level
}

const PEER_DETAIL_BYTES = 48
export const ACCESS_RECORD_WORDS = 6

const GIB = 2 ** 30
/** Fractions of the memory for torrents, IPv4 peers, IPv6 peers and publications. */
const MEMORY_FRACTIONS_BY_TABLE_PART = [0.27, 0.43, 0.15, 0.05] as const

/**
 * Divides `bytes` of memory into capacities: 27 % for torrents, 43 % for IPv4 peers, 15 % for IPv6 peers, 5 %
 * for publications, and the rest for extensions, directories and tags. Untouched pages cost nothing, so the
 * split only decides what fills up first. The access lists get one entry of 32 bytes per 2 KiB.
 * The state machine calls this function when the table grows, so a change needs a new cluster version.
 */
export function tableLimitsForMemory(bytes: number, details: boolean): TableLimits {
  const extra = details ? PEER_DETAIL_BYTES : 0
  const [torrents, four, six, names] = MEMORY_FRACTIONS_BY_TABLE_PART
  const pages = (share: number, unit: number) =>
    Math.max(
      64,
      Math.min(
        MAX_PEERS_OR_TAGS_PER_POOL / UNITS_PER_PAGE,
        Math.floor((bytes * share) / (UNITS_PER_PAGE * (unit + 0.5))),
      ),
    )
  return {
    torrents: Math.max(1024, Math.min(MAX_TORRENTS, Math.floor((bytes * torrents) / 80))),
    extensions: Math.max(256, Math.min(1 << 24, Math.floor((bytes * 0.03) / 64))),
    pages4: pages(four, 12 + extra),
    pages6: pages(six, 24 + extra),
    pagesTags: pages(0.05, 8),
    directoryWords: Math.max(4096, Math.min(1 << 26, Math.floor((bytes * 0.02) / 4))),
    access: Math.max(1 << 17, Math.min(1 << 23, Math.floor(bytes / 2048))),
    publications: Math.max(1024, Math.floor((bytes * names) / 64)),
    ...(bytes >= 3 * GIB && { feedLines: bytes >= 6 * GIB ? 1 << 22 : 1 << 21 }),
    details,
  }
}

/** Returns the limits of a table after it has grown to `memoryMiB`. With 0, they are unchanged. */
export function grownLimits(limits: TableLimits, memoryMiB: number): TableLimits {
  if (memoryMiB === 0) return limits
  const { details, ...counts } = tableLimitsForMemory(memoryMiB * 2 ** 20, limits.details)
  for (const name of Object.keys(counts) as (keyof typeof counts)[])
    counts[name] = Math.max(counts[name]!, limits[name] ?? 0)
  return { ...counts, details }
}

/**
 * Returns a `--memory` that gives these limits, in bytes. It is the inverse of `tableLimitsForMemory`, and
 * exact for whole MiB.
 */
export function memoryForTableLimits({ torrents, publications }: TableLimits): number {
  const bytes =
    torrents === MAX_TORRENTS && publications !== undefined
      ? (publications * 64) / MEMORY_FRACTIONS_BY_TABLE_PART[3]
      : (torrents * 80) / MEMORY_FRACTIONS_BY_TABLE_PART[0]
  const wholeMiB = Math.ceil(bytes / 2 ** 20) * 2 ** 20
  return tableLimitsForMemory(wholeMiB, false).torrents === torrents ? wholeMiB : Math.ceil(bytes)
}

/**
 * Returns the number of 64-byte blocks for published torrent metadata. The default is one per eight torrents.
 */
export function publicationBlockCapacity({ publications, torrents }: TableLimits): number {
  return publications ?? Math.max(1024, torrents >>> 3)
}

/**
 * Returns the maximum number of accounts, and of sessions. It is a power of two, and a quarter to a half of
 * the IPv4 peer capacity. accounting/capacity.ts limits how many are used.
 */
export function maxAccounts({ pages4 }: TableLimits): number {
  return 1 << Math.min(22, Math.max(10, 31 - Math.clz32((pages4 * UNITS_PER_PAGE) / 2)))
}

export function maxHybridPairs(limits: TableLimits): number {
  return maxAccounts(limits) / 4
}

/** Returns the number of lines that the transfer feed retains, and so does the feed of presence. */
export function transferFeedCapacity(limits: TableLimits): number {
  return limits.feedLines ?? maxAccounts(limits) / 4
}

/** The lowest value of `--memory`, in bytes. */
const MIN_TABLE_MEMORY_BYTES = 16 << 20

/** Like `memoryForTableLimits`, but without allocating, and at least the lowest `--memory`. */
export function approximateMemoryBytes({ torrents }: TableLimits): number {
  return Math.max(MIN_TABLE_MEMORY_BYTES, (torrents * 80) / MEMORY_FRACTIONS_BY_TABLE_PART[0])
}
