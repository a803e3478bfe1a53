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
const { C_INDEX_LEVEL, C_INDEX_OLD, E_TAGS, PAGE, RECORD, TAGGED } = layout
const { T_EXTENSION, T_FLAGS, T_LEECHERS, T_SEEDERS } = layout
const { WHOLE } = pages

/** Maximum number of announces per batch, a power of two. The data of more would not stay in the cache. */
const BATCH_SIZE = 128
export const MAX_PREFETCH_BATCH = BATCH_SIZE
/** Maximum number of index slots probed per torrent. */
const PROBES = 8
/** Maximum number of leaves prefetched per set. */
const MAX_LEAVES = 8
const LINE_WORDS = 16

// These arrays hold state for one batch only. As module constants, they exist once per thread and V8 inlines
// their addresses.
/**
 * Indexed by batch position: the first word of the info_hash, its hash, and the other arguments of
 * `register`.
 */
const heads = new Int32Array(BATCH_SIZE)
const hashes = new Int32Array(BATCH_SIZE)
const addresses = new Int32Array(BATCH_SIZE)
const kinds = new Int32Array(BATCH_SIZE)
const marks = new Int32Array(BATCH_SIZE)
/**
 * `registered`: the positions in this batch. `open`: those whose torrent has not been found yet. `slots`: the
 * index slot that each probes next. `records`: the record that the slot points to.
 */
const registered = new Int32Array(BATCH_SIZE)
const open = new Int32Array(BATCH_SIZE)
const slots = new Int32Array(BATCH_SIZE)
const records = new Int32Array(BATCH_SIZE)
/**
 * `leaves` holds directory offsets, later replaced by their page numbers. `sizes` holds the unit counts of
 * those pages.
 */
const leaves = new Int32Array(BATCH_SIZE * 2 * MAX_LEAVES)
const sizes = new Int32Array(leaves.length)
/** One word offset per cache line to load. A page has 12 lines, and `listRun` writes a few extra entries. */
const lines = new Int32Array(leaves.length * 13 + 4)

export class Prefetcher {
  declare private readonly store: Store
  /** For each batch position, the likely record offset of its torrent, or -1 if none was found. */
  readonly torrentHints = new Int32Array(BATCH_SIZE).fill(-1)
  private count = 0
  /** Keeps the compiler from eliminating the loads. */
  loadSink = 0

  constructor(store: Store) {
    this.store = store
  }

  /**
   * Registers a lookup of a peer in the swarm of the info_hash at words[at]. For IPv6, only the torrent
   * record is prefetched. `position` must be below MAX_PREFETCH_BATCH, and `word0` is as in
   * tracker/swarm/table/change.ts. Finish the batch with `forResponses` or `forChanges` before another
   * instance on this thread registers anything.
   */
  register(
    position: number,
    words: Int32Array,
    at: number,
    address: number,
    word0: number,
    mark: number,
  ): void {
    const n = this.count++
    registered[n] = open[n] = position
    heads[position] = words[at]!
    addresses[position] = address | 0
    kinds[position] = word0 | 0
    marks[position] = mark | 0
    slots[n] = hashes[position] = this.store.hashOf(words, at)
  }

  /**
   * Prefetches for building responses. Each `mark` is the random number that selects the peers
   * (`PeerSelector.nextRandom`).
   */
  forResponses(): void {
    this.peers(this.torrents(), false)
  }

  /** Prefetches for applying changes. Each `mark` is the peer's tag. */
  forChanges(): void {
    const n = this.torrents()
    this.peers(n, true)
    this.tags(n)
  }

  /** Fills in `torrentHints` and returns the number of registered lookups. */
  private torrents(): number {
    const { count } = this
    this.count = 0
    const { control } = this.store
    this.search(count, control[C_INDEX_LEVEL]!)
    // The index migrates only as torrents are added, so it may stay half migrated indefinitely.
    const old = control[C_INDEX_OLD]!
    if (old === 0) return count
    let missed = 0
    for (let j = 0; j < count; j++) {
      const position = registered[j]!
      open[missed] = position
      slots[missed] = hashes[position]!
      missed += this.torrentHints[position]! >>> 31
    }
    this.search(missed, old)
    return count
  }

  private search(count: number, level: number): void {
    for (let probe = 0, n = count; probe < PROBES && n > 0; probe++) n = this.probe(n, 1 << level)
  }

  /**
   * Probes one slot for each of `n` unresolved lookups and returns how many remain. It is branchless, so that
   * no branch waits for a load.
   */
  private probe(n: number, base: number): number {
    const { torrentHints } = this
    const { index, torrents: T } = this.store
    for (let j = 0; j < n; j++) records[j] = (index[base | (slots[j]! & (base - 1))]! - 1) * RECORD
    let sum = 0
    for (let j = 0; j < n; j++) {
      // malloc starts a large buffer 16 bytes into a cache line, so each record spans two lines.
      const k = Math.max(records[j]!, 0)
      sum ^= T[k]! ^ T[k | T_EXTENSION]!
    }
    this.loadSink = sum
    let left = 0
    for (let j = 0; j < n; j++) {
      const position = open[j]!
      const k = records[j]!
      const empty = k >> 31
      const differs = T[k & ~empty]! ^ heads[position]!
      const other = (differs | (0 - differs)) >> 31
      torrentHints[position] = k | other | empty
      open[left] = position
      slots[left] = slots[j]! + 1
      left += other & ~empty & 1
    }
    return left
  }

  /** Prefetches the peers of `count` refresh words. IPv6 peers are skipped. */
  forRefreshes(words: Int32Array, count: number): void {
    const { peers4 } = this.store
    for (let i = 0; i < count; i++) {
      const word = words[i]!
      lines[i] = (word & REFRESH_IPV6) === 0 ? refreshedUnit(peers4, word) * 3 + 1 : 0
    }
    this.loadSink = readLines(peers4.words, count)
  }

  private peers(n: number, changes: boolean): void {
    const { torrents: T, peers4, hashing } = this.store
    let count = 0
    let listed = 0
    for (let j = 0; j < n; j++) {
      const position = registered[j]!
      const k = this.torrentHints[position]!
      const word0 = kinds[position]!
      if (k < 0 || (word0 & IPV6) !== 0) continue
      const seeder = (word0 & SEEDER) !== 0
      const own = k + (seeder ? T_SEEDERS : T_LEECHERS)
      const leechersSuffice = seeder && sizeOf(T[k + T_LEECHERS + 1]!) >= PAGE
      for (let at = k + T_LEECHERS; at <= k + T_SEEDERS; at += 2) {
        const root = T[at]!
        const word = T[at + 1]!
        const depth = formOf(word) - 32
        if (formOf(word) <= WHOLE) listed = listRun(listed, root * 3, sizeOf(word), 3)
        else if (changes && (T[k + T_FLAGS]! & TAGGED) === 0)
          // Without a tag index, a tag search scans all leaves.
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
    this.loadSink = readLines(peers4.words, listLeaves(listed, peers4, count))
  }

  private tags(n: number): void {
    const { store } = this
    let count = 0
    for (let j = 0; j < n; j++) {
      const k = this.torrentHints[registered[j]!]!
      if (k < 0 || (store.torrents[k + T_FLAGS]! & TAGGED) === 0) continue
      const at = store.extension(k) + E_TAGS
      const depth = formOf(store.extensions[at + 1]!) - 32
      if (depth >= 0)
        leaves[count++] = store.extensions[at]! + slotOf(store.hashing.words(marks, registered[j]!, 1), depth)
    }
    this.loadSink = readLines(store.tags.words, listLeaves(0, store.tags, count))
  }
}

/** This function and `listRun` append to `lines`. They take its current length and return the new one. */
function listLeaves(listed: number, { directory, pages, stride }: sets.Family, count: number): number {
  const unitWords = stride >> 1
  for (let i = 0; i < count; i++) leaves[i] = directory.words[leaves[i]!]!
  for (let i = 0; i < count; i++) sizes[i] = pages.count(leaves[i]!)
  let n = listed
  for (let i = 0; i < count; i++)
    n = listRun(n, Math.imul(leaves[i]!, PAGE * unitWords), sizes[i]!, unitWords)
  return n
}

/**
 * Lists the cache lines of a run of units, four at a time so that most runs need one iteration. It adds the
 * word after the run, where the next peer would be inserted.
 */
function listRun(listed: number, from: number, units: number, unitWords: number): number {
  const length = Math.min(units, PAGE) * unitWords
  const end = listed + ((length + LINE_WORDS - 1) >> 4)
  let n = listed
  let q = from
  do {
    lines[n] = q
    lines[n + 1] = q + LINE_WORDS
    lines[n + 2] = q + 2 * LINE_WORDS
    lines[n + 3] = q + 3 * LINE_WORDS
    n += 4
    q += 4 * LINE_WORDS
  } while (n < end)
  lines[end] = from + length
  return end + 1
}

/**
 * Loads the listed lines. The loop does nothing else, because a CPU executes only a few hundred instructions
 * past a stalled load.
 */
function readLines(words: Int32Array, listed: number): number {
  const last = (words.length - 1) | 0
  let sum = 0
  for (let i = 0; i < listed; i++) sum ^= words[Math.min(lines[i]! & 0x7fffffff, last)]!
  return sum
}
