// Prefetches the memory that a batch is about to read, one stage at a time: index, torrent records,
// directories, pages and peers. A single announce waits for each of these cache misses in turn. The loads
// within a stage are independent, so a batch overlaps them (group prefetching: Chen, Ailamaki, Gibbons and
// Mowry, ICDE 2004). It never writes to the table. The table may change meanwhile, and a wrong guess costs
// only time.

import { peerSlotOfRefresh, REFRESH_IPV6_FLAG } from '../entries/refreshes.ts'
import { EXTENSION, IPV4_PEER, PEER_DETAILS, TORRENT } from '../records/torrent.ts'
import * as change from '../table/change.ts'
import * as layout from '../table/layout.ts'
import * as peerSet from '../table/peer-set.ts'
import type { PeerSetPool } from '../table/peer-set-pool.ts'
import type { Store } from '../table/store.ts'

const { hasIpv6, isSeeder, networkPortOf } = change
const { depthOfSet, directorySlotOf, rootOfSet, setOf, sizeOfSet } = peerSet
const { UNITS_PER_PAGE } = layout
const TORRENT_WORDS = TORRENT.wordCount
const { ipv4: IPV4_SETS, extensionLink: EXTENSION_LINK } = TORRENT.offsets
const TAG_INDEX = EXTENSION.offsets.tagIndex
const PEER_WORDS = IPV4_PEER.wordCount
const TIME_BUCKET = IPV4_PEER.offsets.timeBucket

/**
 * Maximum number of announces per prefetch batch, a power of two. The data for a larger batch would not stay
 * in the CPU cache.
 */
const BATCH_SIZE = 128
export const MAX_PREFETCH_BATCH = BATCH_SIZE
/** Maximum number of index slots probed per torrent. */
const MAX_INDEX_PROBES = 8
/** Maximum number of pages prefetched from one large set of seeders or leechers. */
const MAX_PREFETCHED_PAGES_PER_SET = 8
/** The processor itself prefetches the rest of a block that is read in order. */
const MAX_PREFETCHED_PEERS_PER_BLOCK = 4
const CACHE_LINE_WORDS = 16

// These arrays hold state for one batch only. As module constants, they exist once per thread and V8 inlines
// their addresses.
/**
 * The first word of each registered info_hash, by position in the prefetch batch. The four arrays below hold
 * the other data of each lookup in the same way.
 */
const infoHashFirstWords = new Int32Array(BATCH_SIZE)
const torrentHashes = new Int32Array(BATCH_SIZE)
const announcedIpv4Addresses = new Int32Array(BATCH_SIZE)
const changeHeaderWords = new Int32Array(BATCH_SIZE)
const tagsOrSelectionRandoms = new Int32Array(BATCH_SIZE)
/**
 * The batch positions of the registered lookups. The three arrays below track the lookups whose torrent has
 * not been found yet: their position, the index slot to probe next, and the torrent record that the slot
 * points to.
 */
const lookupPositions = new Int32Array(BATCH_SIZE)
const unresolvedPositions = new Int32Array(BATCH_SIZE)
const nextSlots = new Int32Array(BATCH_SIZE)
const candidateOffsets = new Int32Array(BATCH_SIZE)
/**
 * The hash pages of peers to prefetch, first as directory offsets and then as page numbers.
 * `entryCountsByPage` holds the number of entries in each page.
 */
const pagesToPrefetch = new Int32Array(BATCH_SIZE * 2 * MAX_PREFETCHED_PAGES_PER_SET)
const entryCountsByPage = new Int32Array(pagesToPrefetch.length)
/**
 * The word offset of each cache line to prefetch. A page of peers spans up to 13 lines, and
 * `appendCacheLinesOfRange` writes a few extra entries.
 */
const cacheLineOffsets = new Int32Array(pagesToPrefetch.length * 13 + 4)

export class Prefetcher {
  declare private readonly store: Store
  /** For each batch position, the likely record offset of its torrent, or -1 if none was found. */
  readonly likelyTorrentOffsets = new Int32Array(BATCH_SIZE).fill(-1)
  private lookupCount = 0
  /** Receives the prefetched values, so that the compiler cannot eliminate the loads. */
  prefetchedValueSink = 0

  constructor(store: Store) {
    this.store = store
  }

  /**
   * Registers a lookup of a peer in the swarm of the info_hash at words[at]. For IPv6, only the torrent
   * record is prefetched. `position` must be below MAX_PREFETCH_BATCH, and `word0` is as in
   * tracker/swarm/table/change.ts. Finish the batch with `prefetchForResponses` or `prefetchForChanges`
   * before another instance on this thread registers anything.
   */
  queueTorrentForPrefetch(
    position: number,
    words: Int32Array,
    at: number,
    address: number,
    word0: number,
    mark: number,
  ): void {
    const n = this.lookupCount++
    lookupPositions[n] = unresolvedPositions[n] = position
    infoHashFirstWords[position] = words[at]!
    announcedIpv4Addresses[position] = address | 0
    changeHeaderWords[position] = word0 | 0
    tagsOrSelectionRandoms[position] = mark | 0
    nextSlots[n] = torrentHashes[position] = this.store.hashInfoHash(words, at)
  }

  /**
   * Prefetches the peers that the responses to the registered announces will contain. The `mark` passed to
   * `queueTorrentForPrefetch` must be the random number that selects them (`PeerSelector.predrawnRandom`).
   */
  prefetchForResponses(): void {
    this.prefetchPeers(this.prefetchTorrents(), false)
  }

  /**
   * Prefetches the memory needed to apply the registered changes. The `mark` passed to
   * `queueTorrentForPrefetch` must be the peer's identity tag (a hash of peer_id and key).
   */
  prefetchForChanges(): void {
    const n = this.prefetchTorrents()
    this.prefetchPeers(n, true)
    this.prefetchTagIndexPages(n)
  }

  /** Fills in `likelyTorrentOffsets` and returns the number of registered lookups. */
  prefetchTorrents(): number {
    const { lookupCount } = this
    this.lookupCount = 0
    const { control } = this.store
    this.searchTorrentIndex(lookupCount, control.indexLog2Size)
    // A resize of the torrent index advances only as torrents are added, so the old index may stay in use
    // indefinitely.
    const old = control.oldIndexLog2Size
    if (old === 0) return lookupCount
    let missed = 0
    for (let j = 0; j < lookupCount; j++) {
      const position = lookupPositions[j]!
      unresolvedPositions[missed] = position
      nextSlots[missed] = torrentHashes[position]!
      missed += this.likelyTorrentOffsets[position]! >>> 31
    }
    this.searchTorrentIndex(missed, old)
    return lookupCount
  }

  private searchTorrentIndex(count: number, level: number): void {
    for (let probe = 0, n = count; probe < MAX_INDEX_PROBES && n > 0; probe++)
      n = this.probeNextSlots(n, 1 << level)
  }

  /**
   * Probes one torrent index slot for each of `n` lookups and returns how many have not found their torrent
   * yet. It is branchless, so that no branch waits for a memory load.
   */
  private probeNextSlots(n: number, base: number): number {
    const { likelyTorrentOffsets } = this
    const { torrentIndex, torrentRecords: T } = this.store
    for (let j = 0; j < n; j++)
      candidateOffsets[j] = (torrentIndex[base | (nextSlots[j]! & (base - 1))]! - 1) * TORRENT_WORDS
    let sum = 0
    for (let j = 0; j < n; j++) {
      // malloc starts a large buffer 16 bytes into a cache line, so each record spans two lines.
      const k = Math.max(candidateOffsets[j]!, 0)
      sum ^= T[k]! ^ T[k | EXTENSION_LINK]!
    }
    this.prefetchedValueSink = sum
    let left = 0
    for (let j = 0; j < n; j++) {
      const position = unresolvedPositions[j]!
      const k = candidateOffsets[j]!
      const empty = k >> 31
      const differs = T[k & ~empty]! ^ infoHashFirstWords[position]!
      const other = (differs | (0 - differs)) >> 31
      likelyTorrentOffsets[position] = k | other | empty
      unresolvedPositions[left] = position
      nextSlots[left] = nextSlots[j]! + 1
      left += other & ~empty & 1
    }
    return left
  }

  /**
   * Prefetches the table entries of the peers that `count` encoded refreshes refer to. IPv6 peers are
   * skipped.
   */
  prefetchForRefreshes(words: Int32Array, count: number): void {
    const { peers4 } = this.store
    for (let i = 0; i < count; i++) {
      const word = words[i]!
      cacheLineOffsets[i] =
        (word & REFRESH_IPV6_FLAG) === 0 ? peerSlotOfRefresh(peers4, word) * PEER_WORDS + TIME_BUCKET : 0
    }
    this.prefetchedValueSink = loadCacheLines(peers4.unitInt32s, count)
  }

  /**
   * Prefetches the torrents at the first `count` of `likelyTorrentOffsets`, and their first IPv4 peers with
   * their details, for work that reads or replaces whole swarms.
   */
  prefetchSwarms(count: number): void {
    const { torrentRecords: T, peers4 } = this.store
    const offsets = this.likelyTorrentOffsets
    let listed = 0
    for (let i = 0; i < count; i++)
      listed = appendCacheLinesOfRange(listed, offsets[i]!, 1, TORRENT_WORDS - 1)
    this.prefetchedValueSink = loadCacheLines(T, listed)
    this.prefetchBlocks(count, peers4.unitInt32s, PEER_WORDS)
    if (peers4.hasDetails) this.prefetchBlocks(count, peers4.peerDetailWords, PEER_DETAILS.wordCount)
  }

  private prefetchBlocks(count: number, words: Int32Array, unitWords: number): void {
    const T = this.store.torrentRecords
    let listed = 0
    for (let i = 0; i < 2 * count; i++) {
      const at = setOf(Math.max(0, this.likelyTorrentOffsets[i >> 1]!) + IPV4_SETS, (i & 1) === 1)
      const size = Math.min(sizeOfSet(T, at), MAX_PREFETCHED_PEERS_PER_BLOCK)
      if (size > 0) listed = appendCacheLinesOfRange(listed, rootOfSet(T, at) * unitWords, size, unitWords)
    }
    this.prefetchedValueSink = loadCacheLines(words, listed)
  }

  private prefetchPeers(n: number, changes: boolean): void {
    const { torrentRecords: T, peers4, hashing } = this.store
    let count = 0
    let listed = 0
    for (let j = 0; j < n; j++) {
      const position = lookupPositions[j]!
      const k = this.likelyTorrentOffsets[position]!
      const word0 = changeHeaderWords[position]!
      if (k < 0 || hasIpv6(word0)) continue
      const seeder = isSeeder(word0)
      const own = setOf(k + IPV4_SETS, seeder)
      const leechersSuffice = seeder && sizeOfSet(T, setOf(k + IPV4_SETS, false)) >= UNITS_PER_PAGE
      for (let i = 0; i < 2; i++) {
        const at = setOf(k + IPV4_SETS, i === 1)
        const root = rootOfSet(T, at)
        const depth = depthOfSet(T, at)
        if (depth < 0)
          listed = appendCacheLinesOfRange(listed, root * PEER_WORDS, sizeOfSet(T, at), PEER_WORDS)
        else if (changes && !this.store.hasTagIndex(k))
          // Without a tag index, the search for the client's identity tag scans all pages of the swarm.
          for (let slot = Math.min(1 << depth, MAX_PREFETCHED_PAGES_PER_SET) - 1; slot >= 0; slot--)
            pagesToPrefetch[count++] = root + slot
        else {
          if (changes || at === own)
            pagesToPrefetch[count++] =
              root +
              directorySlotOf(
                hashing.hashIpv4Peer(announcedIpv4Addresses[position]!, networkPortOf(word0)),
                depth,
              )
          if (!changes && !(at === own && leechersSuffice))
            pagesToPrefetch[count++] = root + directorySlotOf(tagsOrSelectionRandoms[position]!, depth)
        }
      }
    }
    this.prefetchedValueSink = loadCacheLines(
      peers4.unitInt32s,
      appendCacheLinesOfPages(listed, peers4, count),
    )
  }

  private prefetchTagIndexPages(n: number): void {
    const { store } = this
    let count = 0
    for (let j = 0; j < n; j++) {
      const k = this.likelyTorrentOffsets[lookupPositions[j]!]!
      if (k < 0 || !store.hasTagIndex(k)) continue
      const at = store.extensionOffsetOf(k) + TAG_INDEX
      const depth = depthOfSet(store.extensionRecords, at)
      if (depth >= 0)
        pagesToPrefetch[count++] =
          rootOfSet(store.extensionRecords, at) +
          directorySlotOf(store.hashing.hashWords(tagsOrSelectionRandoms, lookupPositions[j]!, 1), depth)
    }
    this.prefetchedValueSink = loadCacheLines(
      store.identityTags.unitInt32s,
      appendCacheLinesOfPages(0, store.identityTags, count),
    )
  }
}

/**
 * Appends the cache lines of the first `count` pages in `pagesToPrefetch` to `cacheLineOffsets`. `listed` is
 * the current length of that list. Returns its new length.
 */
function appendCacheLinesOfPages(
  listed: number,
  { directory, pageAllocator, wordsPerUnit: unitWords }: PeerSetPool,
  count: number,
): number {
  for (let i = 0; i < count; i++) pagesToPrefetch[i] = directory.directoryWords[pagesToPrefetch[i]!]!
  for (let i = 0; i < count; i++) entryCountsByPage[i] = pageAllocator.unitCountOf(pagesToPrefetch[i]!)
  let n = listed
  for (let i = 0; i < count; i++)
    n = appendCacheLinesOfRange(
      n,
      Math.imul(pagesToPrefetch[i]!, UNITS_PER_PAGE * unitWords),
      entryCountsByPage[i]!,
      unitWords,
    )
  return n
}

/**
 * Appends the cache lines of consecutive table entries to `cacheLineOffsets` and returns its new length. It
 * writes four at a time, so that most calls need one iteration. It includes the word after the entries, where
 * the next peer would be inserted.
 */
function appendCacheLinesOfRange(listed: number, from: number, units: number, unitWords: number): number {
  const length = Math.min(units, UNITS_PER_PAGE) * unitWords
  const end = listed + ((length + CACHE_LINE_WORDS - 1) >> 4)
  let n = listed
  let q = from
  do {
    cacheLineOffsets[n] = q
    cacheLineOffsets[n + 1] = q + CACHE_LINE_WORDS
    cacheLineOffsets[n + 2] = q + 2 * CACHE_LINE_WORDS
    cacheLineOffsets[n + 3] = q + 3 * CACHE_LINE_WORDS
    n += 4
    q += 4 * CACHE_LINE_WORDS
  } while (n < end)
  cacheLineOffsets[end] = from + length
  return end + 1
}

/**
 * Loads the cache lines in `cacheLineOffsets`. The loop does nothing else, because a CPU executes only a few
 * hundred instructions past a stalled load.
 */
function loadCacheLines(words: Int32Array, listed: number): number {
  const last = (words.length - 1) | 0
  let sum = 0
  for (let i = 0; i < listed; i++) sum ^= words[Math.min(cacheLineOffsets[i]! & 0x7fffffff, last)]!
  return sum
}
