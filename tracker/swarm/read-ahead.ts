// Reads what a batch is about to read, a stage at a time: index, torrent records, directories, pages, peers.
// One announce waits for each of these in turn; the loads of a stage do not depend on each other, so a batch
// waits for them together (group prefetching: Chen, Ailamaki, Gibbons and Mowry, ICDE 2004).
// Refuses: to write, and to be right: the table may change meanwhile, and a wrong guess costs only time.

import * as change from './change.ts'
import * as sets from './family.ts'
import * as layout from './layout.ts'
import * as pages from './pages.ts'
import type { Store } from './store.ts'
import { TOUCH_IPV6, touchedUnit } from './touches.ts'

const { IPV6, SEEDER } = change
const { formOf, sizeOf, slotOf } = sets
const { C_INDEX_LEVEL, C_INDEX_OLD, E_TAGS, PAGE, RECORD, TAGGED } = layout
const { T_EXTENSION, T_FLAGS, T_LEECHERS, T_SEEDERS } = layout
const { WHOLE } = pages

/** Announces of one batch, a power of two. What more of them read would not stay in the cache. */
const MOST = 128
export const AHEAD_MOST = MOST
/** Slots of the index that are tried for a torrent. */
const PROBES = 8
/** Leaves of one set that are read, at most. */
const LEAVES_MOST = 8
const LINE_WORDS = 16

// Nothing in these outlasts a batch, so a thread needs them once, and V8 compiles their addresses in.
/** By place in the batch: the info_hash's first word, its hash, and the rest of what `note` was told. */
const heads = new Int32Array(MOST)
const hashes = new Int32Array(MOST)
const addresses = new Int32Array(MOST)
const kinds = new Int32Array(MOST)
const marks = new Int32Array(MOST)
/** Places that were noted; those whose torrent is not found yet, the slot that each tries, what that says. */
const noted = new Int32Array(MOST)
const open = new Int32Array(MOST)
const slots = new Int32Array(MOST)
const records = new Int32Array(MOST)
/** Places in directories, then the pages that they name; and how many units those have. */
const leaves = new Int32Array(MOST * 2 * LEAVES_MOST)
const sizes = new Int32Array(leaves.length)
/** A word of each cache line that is to be read. A page has 12 lines; `listRun` writes a few more. */
const lines = new Int32Array(leaves.length * 13 + 4)

export class ReadAhead {
  declare private readonly store: Store
  /** By place in the batch: the record that its torrent seems to have; -1: none was found. */
  readonly guesses = new Int32Array(MOST).fill(-1)
  private count = 0
  /** Keeps the reads from being optimised away. */
  sum = 0

  constructor(store: Store) {
    this.store = store
  }

  /**
   * A peer will be looked for in the swarm of the info_hash at words[at]; of IPv6 only the torrent is read.
   * `place`: below AHEAD_MOST. `word0`: as in change.ts.
   * One of the two calls below follows before anybody else notes anything.
   */
  note(place: number, words: Int32Array, at: number, address: number, word0: number, mark: number): void {
    const n = this.count++
    noted[n] = open[n] = place
    heads[place] = words[at]!
    addresses[place] = address | 0
    kinds[place] = word0 | 0
    marks[place] = mark | 0
    slots[n] = hashes[place] = this.store.hashOf(words, at)
  }

  /** Those that were noted will be answered; their marks are their lots (`Windows.lot`). */
  forAnswers(): void {
    this.peers(this.torrents(), false)
  }

  /** Those that were noted will be stored; their marks are their tags. */
  forChanges(): void {
    const n = this.torrents()
    this.peers(n, true)
    this.tags(n)
  }

  /** Fills `guesses` in, and returns how many were noted. */
  private torrents(): number {
    const { count } = this
    this.count = 0
    const { control } = this.store
    this.search(count, control[C_INDEX_LEVEL]!)
    // An index moves to its next level only while torrents come: it may stay half way for good.
    const old = control[C_INDEX_OLD]!
    if (old === 0) return count
    let missed = 0
    for (let j = 0; j < count; j++) {
      const place = noted[j]!
      open[missed] = place
      slots[missed] = hashes[place]!
      missed += this.guesses[place]! >>> 31
    }
    this.search(missed, old)
    return count
  }

  private search(count: number, level: number): void {
    for (let probe = 0, n = count; probe < PROBES && n > 0; probe++) n = this.probe(n, 1 << level)
  }

  /** One slot for each of n open places; returns how many stay open. No branch waits for a load. */
  private probe(n: number, base: number): number {
    const { guesses } = this
    const { index, torrents: T } = this.store
    for (let j = 0; j < n; j++) records[j] = (index[base | (slots[j]! & (base - 1))]! - 1) * RECORD
    let sum = 0
    for (let j = 0; j < n; j++) {
      // The C library begins a large buffer 16 bytes into a cache line, so a record lies in two.
      const k = Math.max(records[j]!, 0)
      sum ^= T[k]! ^ T[k | T_EXTENSION]!
    }
    this.sum = sum
    let left = 0
    for (let j = 0; j < n; j++) {
      const place = open[j]!
      const k = records[j]!
      const empty = k >> 31
      const differs = T[k & ~empty]! ^ heads[place]!
      const other = (differs | (0 - differs)) >> 31
      guesses[place] = k | other | empty
      open[left] = place
      slots[left] = slots[j]! + 1
      left += other & ~empty & 1
    }
    return left
  }

  /** `count` words of `touchOf` will be applied; those of IPv6 are not read. */
  forTouches(words: Int32Array, count: number): void {
    const { peers4 } = this.store
    for (let i = 0; i < count; i++) {
      const word = words[i]!
      lines[i] = (word & TOUCH_IPV6) === 0 ? touchedUnit(peers4, word) * 3 + 1 : 0
    }
    this.sum = readLines(peers4.words, count)
  }

  private peers(n: number, changes: boolean): void {
    const { torrents: T, peers4, hashing } = this.store
    let count = 0
    let listed = 0
    for (let j = 0; j < n; j++) {
      const place = noted[j]!
      const k = this.guesses[place]!
      const word0 = kinds[place]!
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
          // Without an index a tag is looked for in all of them.
          for (let slot = Math.min(1 << depth, LEAVES_MOST) - 1; slot >= 0; slot--)
            leaves[count++] = root + slot
        else {
          if (changes || at === own)
            leaves[count++] = root + slotOf(hashing.peer4(addresses[place]!, word0 >>> 16), depth)
          if (!changes && !(at === own && leechersSuffice))
            leaves[count++] = root + slotOf(marks[place]!, depth)
        }
      }
    }
    this.sum = readLines(peers4.words, listLeaves(listed, peers4, count))
  }

  private tags(n: number): void {
    const { store } = this
    let count = 0
    for (let j = 0; j < n; j++) {
      const k = this.guesses[noted[j]!]!
      if (k < 0 || (store.torrents[k + T_FLAGS]! & TAGGED) === 0) continue
      const at = store.extension(k) + E_TAGS
      const depth = formOf(store.extensions[at + 1]!) - 32
      if (depth >= 0)
        leaves[count++] = store.extensions[at]! + slotOf(store.hashing.words(marks, noted[j]!, 1), depth)
    }
    this.sum = readLines(store.tags.words, listLeaves(0, store.tags, count))
  }
}

/** These take how many `lines` there are, and return how many there are then. */
function listLeaves(listed: number, { directory, pages, stride }: sets.Family, count: number): number {
  const unitWords = stride >> 1
  for (let i = 0; i < count; i++) leaves[i] = directory.words[leaves[i]!]!
  for (let i = 0; i < count; i++) sizes[i] = pages.count(leaves[i]!)
  let n = listed
  for (let i = 0; i < count; i++)
    n = listRun(n, Math.imul(leaves[i]!, PAGE * unitWords), sizes[i]!, unitWords)
  return n
}

/** Four at a time, so that most runs take one turn; and the word behind them: the next peer goes there. */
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

/** Nothing but loads: a processor looks only some hundred instructions past the first one that waits. */
function readLines(words: Int32Array, listed: number): number {
  const last = (words.length - 1) | 0
  let sum = 0
  for (let i = 0; i < listed; i++) sum ^= words[Math.min(lines[i]! & 0x7fffffff, last)]!
  return sum
}
