// Memory layout of the swarm table: its buffers, word offsets and capacities. All state, including the
// allocators', is in these buffers. Replicas with equal buffers are therefore equal, and a snapshot is a copy
// of the used parts.
//
// Torrent record (16 words, one cache line), in `torrents`:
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
// Extension record (16 words), in `extensions`, only for torrents that need one:
//   0-1    set of IPv6 leechers
//   2-3    set of IPv6 seeders
//   4-5    tag index (large swarms)
//   6      number of leechers counted twice because they are dual-stack
//   7      number of seeders counted twice because they are dual-stack
//   8      free list link
//   9-10   set of WebSocket leechers
//   11-12  set of WebSocket seeders
//
// Peer unit, in 16-bit elements, in `peers4` (12 bytes) and `peers6` (24 bytes): address (2 or 8), port (1),
// time bucket of the last announce (1), tag (2).
//
// A WebSocket (WebRTC) peer uses an IPv6 unit (tracker/swarm/peers/web-peers.ts). The last 18 bytes of its
// peer_id replace address and port. The first two bytes and one bit per owning replica
// (tracker/swarm/peers/socket-owners.ts) replace the tag.
//
// Tag unit (8 bytes), in `tags`: tag (2 elements), hash of the peer's address (2).
//
// Publication block (16 words), in `publications`: word 0 is the next block + 1. The first block has the
// metadata in words 1-6 and then the name. Further blocks continue the name.
//
// For credential records (32 words) see tracker/swarm/credentials/credentials.ts, and for accounts (16 words)
// see tracker/swarm/credentials/accounts.ts. Every cluster has both arrays, whichever release bootstrapped
// it.

export const TORRENT_RECORD_WORDS = 16
export const T_SEQUENCE = 5
export const T_COMPLETED = 6
export const T_FLAGS = 7
export const T_LEECHERS = 8
export const T_SEEDERS = 10
export const T_EXTENSION = 12
export const T_STATE = 13
export const T_EMPTY_SINCE = 14
export const T_FREE = 15
/**
 * Word of a torrent record that points to its published metadata. A free record uses the same word as T_FREE.
 */
export const T_PUBLICATION = 15
/** Flag in T_FLAGS: a peer with a private address has been stored since the torrent was created. */
export const HAS_PRIVATE = 1
/** Flag in T_FLAGS: the torrent has an index of its peers by identity tag (a hash of peer_id and key). */
export const HAS_TAG_INDEX = 2

export const E_LEECHERS = 0
export const E_SEEDERS = 2
export const E_TAGS = 4
export const E_DUAL_STACK_LEECHERS = 6
export const E_DUAL_STACK_SEEDERS = 7
export const E_FREE = 8
export const E_WEB_LEECHERS = 9
export const E_WEB_SEEDERS = 11

/** Number of units (stored peers or tags) per allocator page. Large swarms consist of whole pages. */
export const UNITS_PER_PAGE = 64
/**
 * Words of metadata per allocator page: 0 kind, count and depth; 1-2 free block mask; 3 next page; 4 previous
 * page.
 */
export const PAGE_WORDS = 8

/** The C_ constants are word offsets in `control`, all of which is included in snapshots. */
export const C_MAGIC = 0
export const C_TORRENT_TOP = 1
export const C_TORRENT_FREE = 2
export const C_TORRENTS = 3
export const C_INDEX_LEVEL = 4
export const C_INDEX_OLD = 5
export const C_INDEX_CURSOR = 6
export const C_INDEX_SEQUENCE = 7
export const C_TIME = 8 // float64, milliseconds: words 8-9
export const C_BUCKET = 10
export const C_EXTENSION_TOP = 11
export const C_EXTENSION_FREE = 12
export const C_SWEEP = 13
export const C_DIRECTORY_TOP = 14
export const C_CLUSTER_VERSION = 15
/** Settings that front ends read (settings.ts). */
export const C_SETTINGS = 16
/**
 * Connection ID keys: the current key (2 words), the previous key (2 words), and the first window of the
 * current key.
 */
export const C_ID_KEYS = 48
/** Access list state: sequence, active lists, entry counts and revisions (access.ts). */
export const C_ACCESS = 64
/** Event counters. The state machine updates them, so they are equal on all members. */
export const C_COUNTERS = 80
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
  websocket_owners_ended: 'Replica runs that ended, which causes their WebSocket peers to be removed',
  websocket_owners_refused_full:
    'Times that no slot was free to record a replica as the owner of WebSocket peers',
  credentials_refused: 'Changes to passkeys, client keys or tokens that could not be applied',
  peers_refused_by_passkey: 'Peers not stored because their passkey was not valid or was at its peer limit',
  accounts_refused_full: 'Announces whose bytes were not counted because the accounting table was full',
  implausible_byte_counts: 'Reported byte counts ignored because they grew impossibly fast',
} as const
export const COUNTERS = Object.keys(COUNTER_HELP) as readonly Counter[]
/** Number of counters that fit before C_DIRECTORY_FREE. Newer ones are at C_FURTHER_COUNTERS. */
const FIRST_COUNTER_AREA_SIZE = 20
export const counterWord = (i: number): number =>
  i < FIRST_COUNTER_AREA_SIZE ? C_COUNTERS + i : C_FURTHER_COUNTERS + i - FIRST_COUNTER_AREA_SIZE
export type Counter = keyof typeof COUNTER_HELP
/**
 * Heads of the free lists for the page directories of large swarms, one per power-of-two size: words 100-131.
 */
export const C_DIRECTORY_FREE = 100
/**
 * Allocator state for published torrent metadata: high-water mark of blocks, free list, and number of
 * published torrents.
 */
export const C_PUBLICATION_TOP = 132
export const C_PUBLICATION_FREE = 133
export const C_PUBLICATIONS = 134
/** Offset of the two-word ID of the last restore from a backup that was applied. */
export const C_RESTORED = 135
/**
 * Offset of the allocator state for IPv4 peers, IPv6 peers and tags. Each has 32 words: page high-water mark,
 * free pages, units in use, and 12 lists of partly used pages.
 */
export const C_FAMILIES = 144
export const FAMILY_WORDS = 32
export const F_TOP = 0
export const F_FREE = 1
export const F_UNITS = 2
export const F_PARTIAL = 4
/**
 * Offset of the last applied batch of changes for each of up to 64 members. Each has 4 words: member ID (low,
 * high), incarnation (which increases with each restart) and batch number.
 */
export const C_BATCHES = 256
export const BATCH_MEMBERS = 64
/**
 * Bootstrap data: the cluster ID in words 0-3, the hash seed in word 5, and a bootstrapped flag in word 6.
 */
export const C_BOOTSTRAP = 512
/** The secret hash key, from cluster version 2 on: 4 words. */
export const C_HASH_KEY = 520
/**
 * Offset of the table of replicas that hold sockets of WebSocket peers
 * (tracker/swarm/peers/socket-owners.ts), 4 words each. Bit masks of the live and the ended replicas follow
 * it.
 */
export const C_SOCKET_OWNERS = 576
export const MAX_SOCKET_OWNERS = 16
export const C_LIVE_OWNERS = 640
export const C_ENDED_OWNERS = 641
/** Number of stored WebSocket peers. */
export const C_WEB_PEERS = 642
/**
 * Credential table state (tracker/swarm/credentials/credentials.ts): revision, high-water mark, free list,
 * records in use.
 */
export const C_CREDENTIALS = 656
/**
 * Generation of the passkey signing key. C_CREDENTIAL_KEYS holds that key, its predecessor and the secret for
 * client keys, 8 words each.
 */
export const C_PASSKEY_GENERATION = 660
export const C_CREDENTIAL_KEYS = 664
export const CREDENTIAL_KEY_WORDS = 24
/**
 * Passkey account state (tracker/swarm/credentials/accounts.ts): high-water mark, free list, accounts in use,
 * sweep cursor.
 */
export const C_ACCOUNTS = 688
/** Offset of the four state words of the list of denied networks (networks.ts). */
export const C_NETWORKS = 692
/** Number of accounts still to be checked after a passkey was revoked. */
export const C_REVOKED = 696
/** Offset of the 21st and later event counters, which do not fit at C_COUNTERS. */
export const C_FURTHER_COUNTERS = 704
export const CONTROL_WORDS = 1024

export const MAGIC = 0x534b4531 // "SKE1"

/** Length of a time bucket in milliseconds. Timestamps in the table are bucket numbers modulo 2^16. */
export const BUCKET_MS = 16_000

/** Table capacities as counts (not bytes), fixed at bootstrap. */
export type Limits = {
  readonly torrents: number
  readonly extensions: number
  readonly pages4: number
  readonly pages6: number
  readonly pagesTags: number
  readonly directoryWords: number
  /** Maximum number of entries in both access lists together. */
  readonly access: number
  /**
   * Number of 64-byte blocks for publications. Absent in clusters bootstrapped before publications existed;
   * see `publicationBlocks`.
   */
  readonly publications?: number
  /** If true, stores peer_id, key and transfer totals for each peer, which takes 48 more bytes. */
  readonly details: boolean
}

/**
 * Maximum number of stored IPv4 peers, IPv6 peers or tags. Clusters bootstrapped by release 0.4.0 or older
 * have at most 2^25 of each.
 */
const MAX_UNITS = 1 << 27

export type StoreBuffers = {
  readonly limits: Limits
  /**
   * False on weakly ordered CPUs (not x64), where plain reads can be reordered around atomic ones. Readers
   * then lock the swarm.
   */
  readonly ordered: boolean
  readonly control: SharedArrayBuffer
  readonly index: SharedArrayBuffer
  readonly torrents: SharedArrayBuffer
  readonly extensions: SharedArrayBuffer
  readonly directory: SharedArrayBuffer
  readonly access: SharedArrayBuffer
  readonly peers4: SharedArrayBuffer
  readonly pages4: SharedArrayBuffer
  readonly details4: SharedArrayBuffer
  readonly peers6: SharedArrayBuffer
  readonly pages6: SharedArrayBuffer
  readonly details6: SharedArrayBuffer
  readonly tags: SharedArrayBuffer
  readonly pagesTags: SharedArrayBuffer
  readonly publications: SharedArrayBuffer
  readonly credentials: SharedArrayBuffer
  readonly accounts: SharedArrayBuffer
  readonly networks: SharedArrayBuffer
  /**
   * The seeder, leecher and download counts of the swarm that is being modified, from before the write.
   * Concurrent scrapes read them. They are not replicated or included in snapshots.
   */
  readonly previousCounts: SharedArrayBuffer
}

/** Word offsets in `previousCounts`. */
export const B_SEEDERS = 0
export const B_LEECHERS = 1
export const B_COMPLETED = 2

/** Maximum number of passkeys, client keys and tokens together. */
export const MAX_CREDENTIALS = 65_536
export const CREDENTIAL_WORDS = 32
export const ACCOUNT_WORDS = 16
/**
 * Number of slots that remember recently announced byte totals, so that a hybrid torrent (BEP 52) is not
 * accounted twice. Each slot holds a hash of the totals, the torrent and the time.
 */
export const RECENT_REPORT_SLOTS = 4096
export const RECENT_REPORT_WORDS = 4
/** Maximum number of denied networks. */
export const MAX_DENIED_NETWORKS = 16_384
export const NETWORK_WORDS = 5

/** Bytes per unit for IPv4 peers, IPv6 peers and tags. */
const UNIT_BYTES = [12, 24, 8] as const
export const DETAIL_BYTES = 48

/**
 * Returns the log2 size of the torrent index that holds `torrents` entries at a load factor of at most 3/4.
 */
const indexLevels = (torrents: number): number => {
  let level = 8
  while (2 ** level * 0.75 < torrents) level++
  return level
}

/** Returns the number of 6-word slots in the access table, for a load factor of at most 1/2. */
export const accessSlotCount = (entries: number): number => {
  let n = 64
  while (n < entries * 2) n *= 2
  return n
}

/** Fractions of the memory for torrents, IPv4 peers, IPv6 peers and publications. */
const MEMORY_SHARES = [0.27, 0.43, 0.15, 0.05] as const
/**
 * The memory fractions for torrents, IPv4 peers, IPv6 peers and publications in clusters bootstrapped by
 * release 0.1 or 0.2, which had no publications.
 */
const LEGACY_MEMORY_SHARES = [0.3, 0.45, 0.15, 0] as const

/**
 * Divides `bytes` of memory into capacities: 27 % for torrents, 43 % for IPv4 peers, 15 % for IPv6 peers, 5 %
 * for publications, and the rest for extensions, directories and tags. Untouched pages cost nothing, so the
 * split only decides what fills up first. Pass `publications` = false for the split of older clusters.
 */
export function limitsFor(bytes: number, details: boolean, publications = true): Limits {
  const extra = details ? DETAIL_BYTES : 0
  const [torrents, four, six, names] = publications ? MEMORY_SHARES : LEGACY_MEMORY_SHARES
  const pages = (share: number, unit: number) =>
    Math.max(
      64,
      Math.min(MAX_UNITS / UNITS_PER_PAGE, Math.floor((bytes * share) / (UNITS_PER_PAGE * (unit + 0.5)))),
    )
  return {
    torrents: Math.max(1024, Math.min(1 << 26, Math.floor((bytes * torrents) / 80))),
    extensions: Math.max(256, Math.min(1 << 24, Math.floor((bytes * 0.03) / 64))),
    pages4: pages(four, 12 + extra),
    pages6: pages(six, 24 + extra),
    pagesTags: pages(0.05, 8),
    directoryWords: Math.max(4096, Math.min(1 << 26, Math.floor((bytes * 0.02) / 4))),
    access: 131_072,
    ...(publications ? { publications: Math.max(1024, Math.floor((bytes * names) / 64)) } : {}),
    details,
  }
}

/**
 * Returns the number of 64-byte blocks for published torrent metadata. A cluster bootstrapped before
 * publications existed gets one per eight torrents, about 3 % on top of its memory limit.
 */
export const publicationBlocks = ({ publications, torrents }: Limits): number =>
  publications ?? Math.max(1024, torrents >>> 3)

/**
 * Returns the maximum number of passkey traffic accounts, which is also the number of their hash chains. It
 * is a quarter to a half of the IPv4 peer capacity. If all are used, a full table exceeds its memory limit by
 * up to a fifth.
 */
export const accountChainCount = ({ pages4 }: Limits): number =>
  2 ** Math.min(22, Math.max(10, Math.floor(Math.log2((pages4 * UNITS_PER_PAGE) / 2))))

/**
 * Returns the word offset of the first passkey traffic account in `accounts`, given the number of hash
 * chains.
 */
export const firstAccountOffset = (heads: number): number => heads + RECENT_REPORT_SLOTS * RECENT_REPORT_WORDS

/** Allocates all buffers. The OS commits their pages only when they are first written. */
export function allocate(limits: Limits, ordered: boolean): StoreBuffers {
  const shared = (bytes: number) => new SharedArrayBuffer(Math.ceil(bytes / 65536) * 65536)
  const units4 = limits.pages4 * UNITS_PER_PAGE
  const units6 = limits.pages6 * UNITS_PER_PAGE
  return {
    limits,
    ordered,
    control: shared(CONTROL_WORDS * 4),
    index: shared(2 ** (indexLevels(limits.torrents) + 1) * 4),
    torrents: shared(limits.torrents * TORRENT_RECORD_WORDS * 4),
    extensions: shared(limits.extensions * TORRENT_RECORD_WORDS * 4),
    directory: shared(limits.directoryWords * 4),
    access: shared(accessSlotCount(limits.access) * 24),
    peers4: shared(units4 * UNIT_BYTES[0]),
    pages4: shared(limits.pages4 * PAGE_WORDS * 4),
    details4: shared(limits.details ? units4 * DETAIL_BYTES : 0),
    peers6: shared(units6 * UNIT_BYTES[1]),
    pages6: shared(limits.pages6 * PAGE_WORDS * 4),
    details6: shared(limits.details ? units6 * DETAIL_BYTES : 0),
    tags: shared(limits.pagesTags * UNITS_PER_PAGE * UNIT_BYTES[2]),
    pagesTags: shared(limits.pagesTags * PAGE_WORDS * 4),
    publications: shared(publicationBlocks(limits) * TORRENT_RECORD_WORDS * 4),
    credentials: shared(MAX_CREDENTIALS * CREDENTIAL_WORDS * 4),
    accounts: shared(
      (firstAccountOffset(accountChainCount(limits)) + accountChainCount(limits) * ACCOUNT_WORDS) * 4,
    ),
    networks: shared(MAX_DENIED_NETWORKS * NETWORK_WORDS * 4),
    previousCounts: shared(3 * 4),
  }
}
