// Prefetches the memory that a batch is about to read, one stage at a time: index, torrent records,
// directories, pages and peers. A single announce waits for each of these cache misses in turn. The loads
// within a stage are independent, so a batch overlaps them (group prefetching: Chen, Ailamaki, Gibbons and
// Mowry, ICDE 2004). It never writes to the table. The table may change meanwhile, and a wrong guess costs
// only time.

import { REFRESH_IPV6, refreshedUnit } from '../entries/refreshes.ts'
import * as change from '../table/change.ts'
import * as sets from '../table/family.ts'
import * as layout from '../table/layout.ts'
import * as pages from '../table/pages.ts'
import type { Store } from '../table/store.ts'

const { IPV6, SEEDER } = change
const { formOf, sizeOf, slotOf } = sets
const { C_INDEX_LEVEL, C_INDEX_OLD, E_TAGS, UNITS_PER_PAGE, TORRENT_RECORD_WORDS, HAS_TAG_INDEX } = layout
const { T_EXTENSION, T_FLAGS, T_LEECHERS, T_SEEDERS } = layout
const { WHOLE_PAGE_KIND } = pages

/**
 * Maximum number of announces per prefetch batch, a power of two. The data for a larger batch would not stay
 * in the CPU cache.
 */
const BATCH_SIZE = 128
export const MAX_PREFETCH_BATCH = BATCH_SIZE
/** Maximum number of index slots probed per torrent. */
const MAX_INDEX_PROBES = 8
/** Maximum number of pages prefetched from one large set of seeders or leechers. */
const MAX_LEAVES = 8
const CACHE_LINE_WORDS = 16

// These arrays hold state for one batch only. As module constants, they exist once per thread and V8 inlines
// their addresses.
/**
 * Indexed by batch position: the first word of the info_hash, its hash, and the other arguments of
 * `register`.
 */
const infoHashFirstWords = new Int32Array(BATCH_SIZE)
const torrentHashes = new Int32Array(BATCH_SIZE)
const addresses = new Int32Array(BATCH_SIZE)
const kinds = new Int32Array(BATCH_SIZE)
const marks = new Int32Array(BATCH_SIZE)
/**
 * `registeredPositions`: the positions in this batch. `unresolvedPositions`: those whose torrent has not been
 * found yet. `nextIndexSlots`: the index slot that each probes next. `candidateRecords`: the record that the
 * slot points to.
 */
const registeredPositions = new Int32Array(BATCH_SIZE)
const unresolvedPositions = new Int32Array(BATCH_SIZE)
const nextIndexSlots = new Int32Array(BATCH_SIZE)
const candidateRecords = new Int32Array(BATCH_SIZE)
/**
 * `leaves` lists the pages of peers to prefetch, first as directory offsets and then as page numbers.
 * `leafUnitCounts` holds the number of entries in each of those pages.
 */
const leaves = new Int32Array(BATCH_SIZE * 2 * MAX_LEAVES)
const leafUnitCounts = new Int32Array(leaves.length)
/** One word offset per cache line to load. A page has 12 lines, and `listRun` writes a few extra entries. */
const cacheLineOffsets = new Int32Array(leaves.length * 13 + 4)

export class Prefetcher {
  declare private readonly store: Store
  /** For each batch position, the likely record offset of its torrent, or -1 if none was found. */
  readonly torrentHints = new Int32Array(BATCH_SIZE).fill(-1)
  private registeredCount = 0
  /** Receives the prefetched values, so that the compiler cannot eliminate the loads. */
  loadSink = 0

  constructor(store: Store) {
    this.store = store
  }

  /**
   * Registers a lookup of a peer in the swarm of the info_hash at words[at]. For IPv6, only the torrent
   * record is prefetched. `position` must be below MAX_PREFETCH_BATCH, and `word0` is as in
   * tracker/swarm/table/change.ts. Finish the batch with `prefetchForResponses` or `prefetchForChanges`
   * before another instance on this thread registers anything.
   */
  register(
    position: number,
    words: Int32Array,
    at: number,
    address: number,
    word0: number,
    mark: number,
  ): void {
    const n = this.registeredCount++
    registeredPositions[n] = unresolvedPositions[n] = position
    infoHashFirstWords[position] = words[at]!
    addresses[position] = address | 0
    kinds[position] = word0 | 0
    marks[position] = mark | 0
    nextIndexSlots[n] = torrentHashes[position] = this.store.hashOf(words, at)
  }

  /**
   * Prefetches the peers that the responses to the registered announces will contain. The `mark` passed to
   * `register` must be the random number that selects them (`PeerSelector.nextRandom`).
   */
  prefetchForResponses(): void {
    this.prefetchPeers(this.prefetchTorrents(), false)
  }

  /**
   * Prefetches the memory needed to apply the registered changes. The `mark` passed to `register` must be the
   * peer's identity tag.
   */
  prefetchForChanges(): void {
    const n = this.prefetchTorrents()
    this.prefetchPeers(n, true)
    this.prefetchTags(n)
  }

  /** Fills in `torrentHints` and returns the number of registered lookups. */
  private prefetchTorrents(): number {
    const { registeredCount } = this
    this.registeredCount = 0
    const { control } = this.store
    this.searchIndex(registeredCount, control[C_INDEX_LEVEL]!)
    // A resize of the torrent index advances only as torrents are added, so the old index may stay in use
    // indefinitely.
    const old = control[C_INDEX_OLD]!
    if (old === 0) return registeredCount
    let missed = 0
    for (let j = 0; j < registeredCount; j++) {
      const position = registeredPositions[j]!
      unresolvedPositions[missed] = position
      nextIndexSlots[missed] = torrentHashes[position]!
      missed += this.torrentHints[position]! >>> 31
    }
    this.searchIndex(missed, old)
    return registeredCount
  }

  private searchIndex(count: number, level: number): void {
    for (let probe = 0, n = count; probe < MAX_INDEX_PROBES && n > 0; probe++)
      n = this.probeIndex(n, 1 << level)
  }

  /**
   * Probes one slot for each of `n` unresolved lookups and returns how many remain. It is branchless, so that
   * no branch waits for a load.
   */
  private probeIndex(n: number, base: number): number {
    const { torrentHints } = this
    const { index, torrents: T } = this.store
    for (let j = 0; j < n; j++)
      candidateRecords[j] = (index[base | (nextIndexSlots[j]! & (base - 1))]! - 1) * TORRENT_RECORD_WORDS
    let sum = 0
    for (let j = 0; j < n; j++) {
      // malloc starts a large buffer 16 bytes into a cache line, so each record spans two lines.
      const k = Math.max(candidateRecords[j]!, 0)
      sum ^= T[k]! ^ T[k | T_EXTENSION]!
    }
    this.loadSink = sum
    let left = 0
    for (let j = 0; j < n; j++) {
      const position = unresolvedPositions[j]!
      const k = candidateRecords[j]!
      const empty = k >> 31
      const differs = T[k & ~empty]! ^ infoHashFirstWords[position]!
      const other = (differs | (0 - differs)) >> 31
      torrentHints[position] = k | other | empty
      unresolvedPositions[left] = position
      nextIndexSlots[left] = nextIndexSlots[j]! + 1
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
      cacheLineOffsets[i] = (word & REFRESH_IPV6) === 0 ? refreshedUnit(peers4, word) * 3 + 1 : 0
    }
    this.loadSink = loadCacheLines(peers4.words, count)
  }

  private prefetchPeers(n: number, changes: boolean): void {
    const { torrents: T, peers4, hashing } = this.store
    let count = 0
    let listed = 0
    for (let j = 0; j < n; j++) {
      const position = registeredPositions[j]!
      const k = this.torrentHints[position]!
      const word0 = kinds[position]!
      if (k < 0 || (word0 & IPV6) !== 0) continue
      const seeder = (word0 & SEEDER) !== 0
      const own = k + (seeder ? T_SEEDERS : T_LEECHERS)
      const leechersSuffice = seeder && sizeOf(T[k + T_LEECHERS + 1]!) >= UNITS_PER_PAGE
      for (let at = k + T_LEECHERS; at <= k + T_SEEDERS; at += 2) {
        const root = T[at]!
        const word = T[at + 1]!
        const depth = formOf(word) - 32
        if (formOf(word) <= WHOLE_PAGE_KIND) listed = listRun(listed, root * 3, sizeOf(word), 3)
        else if (changes && (T[k + T_FLAGS]! & HAS_TAG_INDEX) === 0)
          // Without a tag index, the search for the client's identity tag scans all pages of the swarm.
          for (let slot = Math.min(1 << depth, MAX_LEAVES) - 1; slot >= 0; slot--)
            leaves[count++] = root + slot
        else {
          if (changes || at === own)
            leaves[count++] = root + slotOf(hashing.peer4(addresses[position]!, word0 >>> 16), depth)
          if (!changes && !(at === own && leechersSuffice))
            leaves[count++] = root + slotOf(marks[position]!, depth)
        }
      }
    }
    this.loadSink = loadCacheLines(peers4.words, listLeaves(listed, peers4, count))
  }

  private prefetchTags(n: number): void {
    const { store } = this
    let count = 0
    for (let j = 0; j < n; j++) {
      const k = this.torrentHints[registeredPositions[j]!]!
      if (k < 0 || (store.torrents[k + T_FLAGS]! & HAS_TAG_INDEX) === 0) continue
      const at = store.extensionOffsetOf(k) + E_TAGS
      const depth = formOf(store.extensions[at + 1]!) - 32
      if (depth >= 0)
        leaves[count++] =
          store.extensions[at]! + slotOf(store.hashing.words(marks, registeredPositions[j]!, 1), depth)
    }
    this.loadSink = loadCacheLines(store.tags.words, listLeaves(0, store.tags, count))
  }
}

/**
 * Appends the cache lines of the first `count` pages in `leaves` to `cacheLineOffsets`. `listed` is the
 * current length of that list. Returns its new length.
 */
function listLeaves(listed: number, { directory, pages, stride }: sets.Family, count: number): number {
  const unitWords = stride >> 1
  for (let i = 0; i < count; i++) leaves[i] = directory.words[leaves[i]!]!
  for (let i = 0; i < count; i++) leafUnitCounts[i] = pages.count(leaves[i]!)
  let n = listed
  for (let i = 0; i < count; i++)
    n = listRun(n, Math.imul(leaves[i]!, UNITS_PER_PAGE * unitWords), leafUnitCounts[i]!, unitWords)
  return n
}

/**
 * Appends the cache lines of consecutive table entries to `cacheLineOffsets` and returns its new length. It
 * writes four at a time, so that most calls need one iteration. It includes the word after the entries, where
 * the next peer would be inserted.
 */
function listRun(listed: number, from: number, units: number, unitWords: number): number {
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
