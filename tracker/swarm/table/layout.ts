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
//
// For credential records (32 words) see tracker/swarm/credentials/credentials.ts, and for accounts (16 words)
// see tracker/swarm/accounting/accounts.ts. Every cluster has both arrays, whichever release bootstrapped
// it.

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

/**
 * The CTRL_ constants are word offsets in the control block (the `controlWords` buffer), which holds the
 * table's global state and is included in snapshots.
 */
export const CTRL_MAGIC_OFFSET = 0
export const CTRL_TORRENT_HIGH_WATER_OFFSET = 1
export const CTRL_TORRENT_FREE_LIST_OFFSET = 2
export const CTRL_TORRENT_COUNT_OFFSET = 3
export const CTRL_INDEX_LOG2_SIZE_OFFSET = 4
export const CTRL_OLD_INDEX_LOG2_SIZE_OFFSET = 5
export const CTRL_INDEX_RESIZE_CURSOR_OFFSET = 6
export const CTRL_INDEX_SEQLOCK_OFFSET = 7
export const CTRL_CLUSTER_TIME_OFFSET = 8 // float64, milliseconds: words 8-9
export const CTRL_TIME_BUCKET_OFFSET = 10
export const CTRL_EXTENSION_HIGH_WATER_OFFSET = 11
export const CTRL_EXTENSION_FREE_LIST_OFFSET = 12
export const CTRL_EXPIRY_CURSOR_OFFSET = 13
export const CTRL_DIRECTORY_HIGH_WATER_OFFSET = 14
export const CTRL_CLUSTER_VERSION_OFFSET = 15
/** Offset of the replicated cluster settings (settings.ts) in the control block. */
export const CTRL_SETTINGS_OFFSET = 16
/**
 * Offset of the keys for UDP connection IDs (BEP 15): the current key (2 words), the previous key (2 words),
 * and the first time window in which the current key is used.
 */
export const CTRL_CONNECTION_ID_KEYS_OFFSET = 48
/**
 * Offset of the state of the allow and deny lists: seqlock sequence, active lists, entry counts and revisions
 * (access.ts).
 */
export const CTRL_ACCESS_LISTS_OFFSET = 64
/** Offset of the event counters. The Raft state machine updates them, so they are equal on all members. */
export const CTRL_COUNTERS_OFFSET = 80
/**
 * Help text of each event counter. The order determines where a counter is stored, so add new ones only at
 * the end.
 */
export const COUNTER_HELP = {
  joins: 'Peers added to a swarm',
  leaves: 'Peers removed by a stopped event or a closed WebSocket',
  completions: 'Completed downloads',
  expired: 'Peers removed because they stopped announcing',
  refreshes: "Announces that only renewed a peer's timestamp",
  stale_refreshes: 'Refreshes ignored because the peer was no longer at that position in the table',
  peers_refused_full: 'Peers not stored because the table was full',
  torrents_refused_full: 'Torrents not stored because the table was full',
  changes_denied: 'Announces and publications rejected by the access lists or the publish setting',
  moves: 'Peers recognized at a new address or port',
  dual_stack_peers: 'Peers matched with the same client in the other address family',
  duplicate_batches: 'Batches of changes ignored because they were repeated or out of order',
  tag_index_full: 'Times that the index of client tags, which identify a client across addresses, was full',
  tag_collisions: 'Times that two different clients in a swarm had the same tag',
  publications: 'Publications stored',
  duplicate_publications: 'Publications ignored because the torrent was already published',
  publications_refused_full: 'Publications not stored because the table was full',
  restores: 'Restores from a backup into the running cluster',
  websocket_owners_ended: 'Times that a replica stopped owning WebSocket peers, as after a restart',
  websocket_owners_refused_full:
    'Times that no slot was free to record a replica as the owner of WebSocket peers',
  credentials_refused: 'Changes to passkeys, client keys or tokens that could not be applied',
  peers_refused_by_passkey:
    'Peers not stored because their passkey was not valid, was at its peer limit or may not download',
  accounts_refused_full:
    'Announces that were not accounted to their passkey because an accounting table was full',
  implausible_byte_counts: 'Reported byte counts ignored because they grew impossibly fast',
} as const
export const COUNTER_NAMES = Object.keys(COUNTER_HELP) as readonly Counter[]
/**
 * Number of counters that fit before CTRL_DIRECTORY_FREE_LISTS_OFFSET. Newer ones are at
 * CTRL_EXTRA_COUNTERS_OFFSET.
 */
const COUNTERS_IN_FIRST_AREA = 20

export function counterOffsetOf(i: number): number {
  return i < COUNTERS_IN_FIRST_AREA
    ? CTRL_COUNTERS_OFFSET + i
    : CTRL_EXTRA_COUNTERS_OFFSET + i - COUNTERS_IN_FIRST_AREA
}

export type Counter = keyof typeof COUNTER_HELP
/**
 * Heads of the free lists for the page directories of large swarms, one per power-of-two size: words 100-131.
 */
export const CTRL_DIRECTORY_FREE_LISTS_OFFSET = 100
/**
 * Allocator state for published torrent metadata: high-water mark of blocks, free list, and number of
 * published torrents.
 */
export const CTRL_METADATA_HIGH_WATER_OFFSET = 132
export const CTRL_METADATA_FREE_LIST_OFFSET = 133
export const CTRL_PUBLISHED_COUNT_OFFSET = 134
/** Offset of the two-word ID of the last restore from a backup that was applied. */
export const CTRL_LAST_RESTORE_ID_OFFSET = 135
/** Offset of the number of torrents, peers and publications for which that restore had no room. */
export const CTRL_LAST_RESTORE_SHORTFALL_OFFSET = 137
/**
 * Offset of the allocator state for IPv4 peers, IPv6 peers and tags. Each has 32 words: page high-water mark,
 * free pages, units in use, and 12 lists of partly used pages.
 */
export const CTRL_PEER_ALLOCATORS_OFFSET = 144
export const ALLOCATOR_STATE_WORDS = 32
export const ALLOCATOR_HIGH_WATER_OFFSET = 0
export const ALLOCATOR_FREE_PAGES_OFFSET = 1
export const ALLOCATOR_USED_UNITS_OFFSET = 2
export const ALLOCATOR_PARTIAL_PAGES_OFFSET = 4
/**
 * Offset of the last applied batch of changes for each of up to 64 members. Each has 4 words: member ID (low,
 * high), incarnation (which increases with each restart) and batch number.
 */
export const CTRL_LAST_BATCH_PER_MEMBER_OFFSET = 256
export const MAX_BATCH_TRACKED_MEMBERS = 64
/**
 * Bootstrap data: the cluster ID in words 0-3, and a bootstrapped flag in word 6.
 */
export const CTRL_BOOTSTRAP_OFFSET = 512
/** The secret hash key: 4 words. */
export const CTRL_HASH_KEY_OFFSET = 520
/**
 * Offset of the table of replicas that hold the connections of WebSocket peers
 * (tracker/swarm/peers/socket-owners.ts), with 4 words per replica. Two bit masks follow it, which mark the
 * live and the ended entries.
 */
export const CTRL_SOCKET_OWNERS_OFFSET = 576
export const MAX_WEBSOCKET_OWNER_REPLICAS = 16
export const CTRL_LIVE_OWNER_MASK_OFFSET = 640
export const CTRL_ENDED_OWNER_MASK_OFFSET = 641
/** Offset of the number of stored WebSocket peers. */
export const CTRL_WEB_PEER_COUNT_OFFSET = 642
/**
 * Passkey import state (tracker/swarm/credentials/passkey-import.ts): number of committed imports, ID of the
 * open import, its staged rows, its last activity, slots left to discard, ID of the last committed
 * import, and the number of staged updates.
 */
export const CTRL_PASSKEY_IMPORT_OFFSET = 644
/**
 * Credential table state (tracker/swarm/credentials/credentials.ts): revision, high-water mark, free list,
 * records in use.
 */
export const CTRL_CREDENTIALS_OFFSET = 656
/**
 * Offset of the generation of the passkey signing key. The next constant locates that key, its predecessor
 * and the secret for client keys, with 8 words each.
 */
export const CTRL_SIGNING_KEY_GENERATION_OFFSET = 660
export const CTRL_SIGNING_KEYS_OFFSET = 664
export const ALL_SIGNING_KEYS_WORDS = 24
/**
 * Passkey account state (tracker/swarm/accounting/accounts.ts): high-water mark, free list, accounts in use,
 * sweep cursor.
 */
export const CTRL_ACCOUNTS_OFFSET = 688
/** Offset of the four state words of the list of denied networks (networks.ts). */
export const CTRL_DENIED_NETWORKS_OFFSET = 692
/**
 * Offset of the number of passkey traffic accounts that the sweep still has to check after a passkey was
 * revoked.
 */
export const CTRL_REVOCATION_BACKLOG_OFFSET = 696
/** Offset of the 21st and later event counters, which do not fit at CTRL_COUNTERS_OFFSET. */
const CTRL_EXTRA_COUNTERS_OFFSET = 704
/** Offset of the number of records ever appended to the transfer feed (float64). */
export const CTRL_TRANSFER_FEED_LENGTH_OFFSET = 752
export const CTRL_SESSION_SWEEP_CURSOR_OFFSET = 754
/** Offsets of the three state words of the session table and of the table of hybrid torrents. */
const CTRL_SESSIONS_OFFSET = 756
const CTRL_HYBRID_PAIRS_OFFSET = 760
/** Offset of the cluster time in seconds until which any client may have had a session that was lost. */
export const CTRL_LOST_SESSIONS_UNTIL_OFFSET = 780
/**
 * Offset of a number that rises when feed lines may have been lost, and of the feed's length (float64) then.
 */
export const CTRL_FEED_LOSSES_OFFSET = 781
export const CTRL_FEED_LENGTH_AT_LOSS_OFFSET = 782
/** Offset of the sequence number (float64) of the feed's oldest record when the table last grew. */
export const CTRL_FEED_START_OFFSET = 784
/** Offset of the `--memory` in MiB to which the table has grown (capacity.ts), or 0 if it never has. */
export const CTRL_GROWN_MIB_OFFSET = 786
/** Offset of a seqlock that is held while a growth moves the hybrid torrents. */
export const CTRL_GROWTH_SEQLOCK_OFFSET = 787
/** Offset of the leader's Unix time in seconds. It advances only while passkeys are enabled. */
export const CTRL_UNIX_TIME_OFFSET = 788
/**
 * The state of presence (tracker/swarm/accounting/presence.ts). Its ring has a length and a start like the
 * transfer feed (float64).
 */
export const CTRL_PRESENCE_LENGTH_OFFSET = 790
export const CTRL_PRESENCE_START_OFFSET = 792
export const CTRL_LIVE_SESSIONS_HIGH_WATER_OFFSET = 794
export const CTRL_PRESENCE_NEEDS_RESYNC_OFFSET = 795
/** Size of the control block without the state of a shard. */
export const CONTROL_BLOCK_WORDS = 1024
/** Offset of the text of the client lists (client-lists.ts): 900 words, in a gap of a shard's state. */
export const CTRL_CLIENT_LISTS_OFFSET = 1148

/**
 * The state of a shard (tracker/shard/) follows. It is all zero in a cluster that
 * is not sharded. Snapshots include it, but backups do not.
 */
export const CTRL_IS_SHARDED_OFFSET = 1024
export const CTRL_LOCAL_SHARD_OFFSET = 1025
/** Offset of the version of the configuration that shard 0 has, or that another shard has copied from it. */
export const CTRL_CONFIG_VERSION_OFFSET = 1026
/** Offsets of the epoch of that version, and of the tag of the last part copied (swarm/slots/config.ts). */
export const CTRL_CONFIG_EPOCH_OFFSET = 1027
export const CTRL_CONFIG_TAG_OFFSET = 1030
/** Offset of the milliseconds (float64) by which the deployment's shared clock is ahead of cluster time. */
export const CTRL_SHARED_CLOCK_LEAD_OFFSET = 1028
/** Offset of one word per slot of the ring (tracker/swarm/slots/ring/routes.ts). */
export const CTRL_SLOTS_OFFSET = 2048
/** Offset of the configuration version at which each of 1,024 pages of hybrid torrents last changed. */
export const CTRL_HYBRID_PAGE_VERSIONS_OFFSET = 3072
/** Offset of the length in bytes of the shard's state as JSON, which follows it. */
export const CTRL_SHARD_STATE_OFFSET = 4096
/** Offset of the seqlock of the slots and the JSON. It is last, so that loading a snapshot writes it last. */
export const CTRL_SHARD_SEQLOCK_OFFSET = 16_383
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
  readonly controlWords: SharedArrayBuffer
  readonly torrentIndex: SharedArrayBuffer
  readonly torrentRecords: SharedArrayBuffer
  readonly extensionRecords: SharedArrayBuffer
  readonly hashDirectories: SharedArrayBuffer
  readonly accessRecords: SharedArrayBuffer
  readonly ipv4Peers: SharedArrayBuffer
  readonly ipv4PageMetadata: SharedArrayBuffer
  readonly ipv4PeerDetails: SharedArrayBuffer
  readonly ipv6Peers: SharedArrayBuffer
  readonly ipv6PageMetadata: SharedArrayBuffer
  readonly ipv6PeerDetails: SharedArrayBuffer
  readonly identityTags: SharedArrayBuffer
  readonly tagPageMetadata: SharedArrayBuffer
  readonly publicationBlocks: SharedArrayBuffer
  readonly credentialRecords: SharedArrayBuffer
  readonly trafficAccounts: SharedArrayBuffer
  readonly deniedNetworks: SharedArrayBuffer
  readonly transferSessions: SharedArrayBuffer
  readonly hybridPairs: SharedArrayBuffer
  readonly transferFeed: SharedArrayBuffer
  readonly transferTimes: SharedArrayBuffer
  readonly liveSessions: SharedArrayBuffer
  readonly presenceFeed: SharedArrayBuffer
  /**
   * The seeder, leecher and download counts of the swarm that is being modified, from before the write.
   * Concurrent scrapes read them. They are not replicated or included in snapshots.
   */
  readonly countsBeforeWrite: SharedArrayBuffer
  /** Indexes of `credentialRecords` (tracker/swarm/credentials/credential-index.ts). Not in snapshots. */
  readonly credentialIndex: SharedArrayBuffer
  /** The index of `accessRecords` (access.ts). Not in snapshots. */
  readonly accessIndex: SharedArrayBuffer
  /** This replica's request counts per slot (tracker/swarm/slots/ring/routes.ts). Not in snapshots. */
  readonly slotRequests: SharedArrayBuffer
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
export const CREDENTIAL_WORDS = 32
export const ACCOUNT_WORDS = 16
export const SESSION_WORDS = 26
/** Unused words before the first account. They are part of the layout in snapshots. */
const RESERVED_ACCOUNT_WORDS = 16_384
/** Maximum number of denied networks. */
export const MAX_DENIED_NETWORKS = 16_384
export const DENIED_NETWORK_WORDS = 5

/** Bytes per unit for IPv4 peers, IPv6 peers and tags. */
const IPV4_IPV6_TAG_UNIT_BYTES = [12, 24, 8] as const
export const PEER_DETAIL_BYTES = 48

/**
 * Returns the log2 size of the torrent index that holds `torrents` entries at a load factor of at most 3/4.
 */
function indexLog2SizeFor(torrents: number): number {
  let level = 8
  while (2 ** level * 0.75 < torrents) level++
  return level
}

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
 * Returns the maximum number of passkey traffic accounts, which is also the number of their hash chains. It
 * is a quarter to a half of the IPv4 peer capacity. `accountsThatFitInMemory` limits how many are used.
 */
export function maxTrafficAccounts({ pages4 }: TableLimits): number {
  return 1 << Math.min(22, Math.max(10, 31 - Math.clz32((pages4 * UNITS_PER_PAGE) / 2)))
}

/**
 * Returns the word offset of the first passkey traffic account in `trafficAccounts`, given the number of hash
 * chains.
 */
export function firstAccountOffset(heads: number): number {
  return heads + RESERVED_ACCOUNT_WORDS
}

/** The shape of a hash table of fixed-size records (tracker/swarm/accounting/record-table.ts). */
export type RecordTableLayout = {
  readonly buffer: 'transferSessions' | 'hybridPairs'
  /** Offset of the table's state in the control block. The first word is its high-water mark. */
  readonly controlOffset: number
  /** Maximum number of records, a power of two. */
  readonly capacity: number
  readonly recordWords: number
  readonly extraWords: number
}

/** Returns the layout of the table of client sessions (tracker/swarm/accounting/ledger.ts). */
export function sessionTableLayout(limits: TableLimits): RecordTableLayout {
  return {
    buffer: 'transferSessions',
    controlOffset: CTRL_SESSIONS_OFFSET,
    capacity: maxTrafficAccounts(limits),
    recordWords: SESSION_WORDS,
    extraWords: 3 * maxTrafficAccounts(limits) + 2,
  }
}

/** Returns the layout of the table of hybrid torrents (tracker/swarm/accounting/hybrid-pairs.ts). */
export function hybridPairTableLayout(limits: TableLimits): RecordTableLayout {
  return {
    buffer: 'hybridPairs',
    controlOffset: CTRL_HYBRID_PAIRS_OFFSET,
    capacity: maxTrafficAccounts(limits) / 4,
    recordWords: 11,
    extraWords: 0,
  }
}

/** Returns the size in words of a record table with this number of records. */
export function recordTableWordCount(layout: RecordTableLayout, records = layout.capacity): number {
  return layout.capacity + layout.extraWords + records * layout.recordWords
}

export const TRANSFER_FEED_RECORD_WORDS = 20
export const PRESENCE_RECORD_WORDS = 31

/** Returns the number of records that the transfer feed retains (tracker/swarm/accounting/feed.ts). */
export function transferFeedCapacity(limits: TableLimits): number {
  return limits.feedLines ?? maxTrafficAccounts(limits) / 4
}

/** The lowest value of `--memory`, in bytes. */
const MIN_TABLE_MEMORY_BYTES = 16 << 20

/**
 * Returns the number of accounts, and of sessions, that fit into the part of `--memory` that the swarms leave
 * free. They always get an eighth of it, so that anonymous peers cannot stop accounting.
 */
export function accountsThatFitInMemory(limits: TableLimits, swarmBytes: number): number {
  const sessions = sessionTableLayout(limits)
  const memoryBytes = Math.max(
    MIN_TABLE_MEMORY_BYTES,
    (limits.torrents * 80) / MEMORY_FRACTIONS_BY_TABLE_PART[0],
  )
  const fixedWords =
    firstAccountOffset(sessions.capacity) +
    recordTableWordCount(sessions, 0) +
    transferFeedCapacity(limits) * TRANSFER_FEED_RECORD_WORDS
  const freeBytes = Math.max(memoryBytes / 8, memoryBytes - swarmBytes - fixedWords * 4)
  return Math.min(sessions.capacity, Math.floor(freeBytes / (4 * (ACCOUNT_WORDS + sessions.recordWords))))
}

/**
 * Allocates all buffers, with room to grow to `reservedMiB`. The OS commits their pages only when they are
 * first written.
 */
export function allocateTableBuffers(
  bootstrapLimits: TableLimits,
  hasStrongMemoryOrder: boolean,
  reservedMiB = 0,
): StoreBuffers {
  const bytesByName = bufferSizesOf(grownLimits(bootstrapLimits, reservedMiB))
  const buffers = Object.fromEntries(
    Object.entries(bytesByName).map(([name, bytes]) => [name, new SharedArrayBuffer(bytes)]),
  ) as Record<keyof typeof bytesByName, SharedArrayBuffer>
  return { bootstrapLimits, reservedMiB, hasStrongMemoryOrder, ...buffers }
}

/** Returns the size in bytes that each buffer needs for these limits. */
export function bufferSizesOf(limits: TableLimits) {
  const padded = (bytes: number) => Math.ceil(bytes / 65536) * 65536
  const units4 = limits.pages4 * UNITS_PER_PAGE
  const units6 = limits.pages6 * UNITS_PER_PAGE
  return {
    controlWords: padded((CTRL_SHARD_SEQLOCK_OFFSET + 1) * 4),
    torrentIndex: padded(2 ** (indexLog2SizeFor(limits.torrents) + 1) * 4),
    torrentRecords: padded(limits.torrents * TORRENT_RECORD_WORDS * 4),
    extensionRecords: padded(limits.extensions * TORRENT_RECORD_WORDS * 4),
    hashDirectories: padded(limits.directoryWords * 4),
    accessRecords: padded(limits.access * ACCESS_RECORD_WORDS * 4),
    ipv4Peers: padded(units4 * IPV4_IPV6_TAG_UNIT_BYTES[0]),
    ipv4PageMetadata: padded(limits.pages4 * PAGE_METADATA_WORDS * 4),
    ipv4PeerDetails: padded(limits.details ? units4 * PEER_DETAIL_BYTES : 0),
    ipv6Peers: padded(units6 * IPV4_IPV6_TAG_UNIT_BYTES[1]),
    ipv6PageMetadata: padded(limits.pages6 * PAGE_METADATA_WORDS * 4),
    ipv6PeerDetails: padded(limits.details ? units6 * PEER_DETAIL_BYTES : 0),
    identityTags: padded(limits.pagesTags * UNITS_PER_PAGE * IPV4_IPV6_TAG_UNIT_BYTES[2]),
    tagPageMetadata: padded(limits.pagesTags * PAGE_METADATA_WORDS * 4),
    publicationBlocks: padded(publicationBlockCapacity(limits) * TORRENT_RECORD_WORDS * 4),
    credentialRecords: padded(MAX_CREDENTIALS * CREDENTIAL_WORDS * 4),
    trafficAccounts: padded(
      (firstAccountOffset(maxTrafficAccounts(limits)) + maxTrafficAccounts(limits) * ACCOUNT_WORDS) * 4,
    ),
    deniedNetworks: padded(MAX_DENIED_NETWORKS * DENIED_NETWORK_WORDS * 4),
    transferSessions: padded(recordTableWordCount(sessionTableLayout(limits)) * 4),
    hybridPairs: padded(recordTableWordCount(hybridPairTableLayout(limits)) * 4),
    transferFeed: padded(transferFeedCapacity(limits) * TRANSFER_FEED_RECORD_WORDS * 4),
    transferTimes: padded(transferFeedCapacity(limits) * 4),
    liveSessions: padded(maxTrafficAccounts(limits) * PRESENCE_RECORD_WORDS * 4),
    presenceFeed: padded(transferFeedCapacity(limits) * PRESENCE_RECORD_WORDS * 4),
    countsBeforeWrite: padded(3 * 4),
    credentialIndex: padded(2 * CREDENTIAL_INDEX_WORDS * 4),
    accessIndex: padded(limits.access * 2 * 4),
    slotRequests: padded(REQUEST_SAMPLES * 8 * 4),
  }
}
