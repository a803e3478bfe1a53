// Sets of fixed-size units, such as a swarm's seeders or leechers in one address family, or its tag index. A
// set is described by two words stored anywhere: `root`, and `size | form << 26`. A small set is one block
// that is scanned linearly. A large set uses extendible hashing (Fagin et al., 1979) with a directory of
// 2^depth pages of up to 64 units, so no write moves more than a page. Callers are responsible for locking.
//
// Values of `form`:
//   0           empty
//   1-12        a block of CAPACITY_BY_KIND[form] units at `root`
//   32 + depth  a directory at `root`, indexed by the top `depth` bits of the unit's hash

import { DETAIL_WORDS } from './change.ts'
import type { CopyOnWrite } from './cow.ts'
import type { Directory } from './directory.ts'
import type { Hashing } from './hashing.ts'
import * as layout from './layout.ts'
import { CAPACITY_BY_KIND, type Pages, WHOLE_PAGE_KIND } from './pages.ts'

const { C_FAMILIES, DETAIL_BYTES, F_UNITS, FAMILY_WORDS, UNITS_PER_PAGE } = layout

const SIZE_MASK = (1 << 26) - 1
const MAX_DEPTH = 24
/**
 * Two sibling hash pages are merged, or a hashed set shrinks back to one block, when at most this many units
 * (peers or tags) remain.
 */
const MERGE_THRESHOLD = 32

export const sizeOf = (word: number): number => word & SIZE_MASK
export const formOf = (word: number): number => word >>> 26
/** Returns the directory slot for a hash: its top `depth` bits. Also works for depth 0. */
export const slotOf = (hash: number, depth: number): number => (hash >>> 1) >> (31 - depth)

export class Family {
  /**
   * Size of a unit (one stored peer or tag) in 16-bit elements. `keyLength` is the size of its key, which is
   * the address and port of a peer, or the whole unit for a tag.
   */
  declare readonly stride: number
  declare readonly keyLength: number
  /**
   * Number of leading 16-bit elements of the key that are hashed: all of them for a peer, and only the
   * identity tag for a tag index entry.
   */
  declare readonly hashLength: number
  declare readonly units: Uint16Array<SharedArrayBuffer>
  /** `units` viewed as 32-bit words. */
  declare readonly words: Int32Array<SharedArrayBuffer>
  declare readonly view: DataView
  declare readonly details: Int32Array<SharedArrayBuffer>
  declare readonly pages: Pages
  /**
   * Mask for `unit >>> 25`, the high bits of a unit number. It is 0 unless there is room for more than 2^25
   * units.
   */
  declare readonly highUnits: number
  declare readonly directory: Directory
  /** The key that `find` and `insert` operate on. Callers fill it in before the call. */
  readonly key = new Uint16Array(16)
  declare private readonly hashing: Hashing
  declare private readonly control: Int32Array<SharedArrayBuffer>
  declare private readonly unitCountWord: number
  declare private readonly cow: CopyOnWrite
  declare private readonly unitBuffer: number
  declare private readonly detailBuffer: number

  constructor(options: {
    stride: number
    keyLength: number
    hashLength: number
    family: number
    units: SharedArrayBuffer
    details: SharedArrayBuffer | null
    pages: Pages
    directory: Directory
    control: Int32Array<SharedArrayBuffer>
    hashing: Hashing
    cow: CopyOnWrite
    unitBuffer: number
    detailBuffer: number
  }) {
    this.stride = options.stride
    this.keyLength = options.keyLength
    this.hashLength = options.hashLength
    this.units = new Uint16Array(options.units)
    this.words = new Int32Array(options.units)
    this.view = new DataView(options.units)
    this.details = new Int32Array(options.details ?? new SharedArrayBuffer(0))
    this.pages = options.pages
    this.highUnits = (1 << (32 - Math.clz32((options.pages.limit * UNITS_PER_PAGE - 1) >>> 25))) - 1
    this.directory = options.directory
    this.control = options.control
    this.hashing = options.hashing
    this.unitCountWord = C_FAMILIES + options.family * FAMILY_WORDS + F_UNITS
    this.cow = options.cow
    this.unitBuffer = options.unitBuffer
    this.detailBuffer = options.detailBuffer
  }

  /** Number of units (peers or tags) stored in all sets of this family. */
  get inUse(): number {
    return this.control[this.unitCountWord]!
  }

  /** Returns the hash of `key`. */
  hashKey(): number {
    return this.hashing.hashUint16s(this.key, 0, this.hashLength)
  }

  hashOf(unit: number): number {
    return this.hashing.hashUint16s(this.units, unit * this.stride, this.hashLength)
  }

  /**
   * Returns the number of the unit (peer or tag) in the set whose key equals `this.key`, or -1. During a
   * concurrent write the search terminates and stays in bounds, but its result is arbitrary.
   */
  find(set: Int32Array, at: number): number {
    const root = set[at]!
    const word = set[at + 1]!
    const form = formOf(word)
    if (form === 0) return -1
    if (form <= WHOLE_PAGE_KIND) return this.scanForKey(root, Math.min(sizeOf(word), UNITS_PER_PAGE))
    const page = this.leafOf(set, at, this.hashKey())
    return this.scanForKey(page * UNITS_PER_PAGE, Math.min(this.pages.count(page), UNITS_PER_PAGE))
  }

  /**
   * Searches `count` consecutive units for `this.key`. It compares the end of the key first, because peers
   * from one network share an address prefix.
   */
  private scanForKey(first: number, count: number): number {
    const { units, key, keyLength, stride } = this
    const at = keyLength - 2
    const tail = key[at]! | (key[at + 1]! << 16)
    const end = first + count
    for (let unit = this.seek(first, end, at, tail); unit >= 0; unit = this.seek(unit + 1, end, at, tail)) {
      let j = 0
      while (j < at && units[unit * stride + j] === key[j]) j++
      if (j === at) return unit
    }
    return -1
  }

  /**
   * Returns the first unit in [from, end) that has the 32-bit `word` at element offset `at`, or -1. An
   * out-of-bounds range is safe.
   */
  seek(from: number, end: number, at: number, word: number): number {
    const { view, stride } = this
    if (!(from >= 0 && end * stride <= this.units.length)) return -1
    const step = stride << 1
    for (let unit = from | 0, q = (from * stride + at) * 2; unit < end; unit++, q += step)
      if (view.getInt32(q, true) === word) return unit
    return -1
  }

  /**
   * Finds an IPv4 peer in a set by address and port, and returns its unit number or -1. This is a faster
   * `find` for the hot path of announces, with one word comparison per peer.
   */
  find4(set: Int32Array, at: number, address: number, port: number): number {
    const word = set[at + 1]!
    const form = word >>> 26
    if (form === 0) return -1
    const w = this.words
    let first = set[at]!
    let n = word & SIZE_MASK
    if (form > WHOLE_PAGE_KIND) {
      const hash = this.hashing.peer4(address, port)
      const page = this.directory.words[first + slotOf(hash, form - 32)]!
      first = page * UNITS_PER_PAGE
      n = this.pages.count(page)
    }
    if (n > UNITS_PER_PAGE) n = UNITS_PER_PAGE
    const end = first + n
    const tail = (address >>> 16) | (port << 16)
    for (let unit = this.seek(first, end, 1, tail); unit >= 0; unit = this.seek(unit + 1, end, 1, tail))
      if (w[unit * 3] === address) return unit
    return -1
  }

  /**
   * Inserts a unit with `key`, which must not be in the set, and leaves its other fields uninitialized.
   * Returns -1 without changing the set if there is no space.
   */
  insert(set: Int32Array, at: number): number {
    let word = set[at + 1]!
    let form = formOf(word)
    const size = sizeOf(word)
    if (size === SIZE_MASK) return -1
    let unit: number
    if (form <= WHOLE_PAGE_KIND) {
      if (size === CAPACITY_BY_KIND[form]! && !this.growBlock(set, at)) return -1
      word = set[at + 1]!
      form = formOf(word)
    }
    if (form <= WHOLE_PAGE_KIND) unit = set[at]! + size
    else {
      unit = this.insertLeaf(set, at)
      if (unit < 0) return -1
    }
    set[at + 1] = (set[at + 1]! & ~SIZE_MASK) | (size + 1)
    this.guardWords(unit, 1)
    const q = unit * this.stride
    for (let i = 0; i < this.keyLength; i++) this.units[q + i] = this.key[i]!
    this.control[this.unitCountWord]!++
    return unit
  }

  /**
   * Copies one stored peer and its details (peer_id, key, transfer totals) from the same family of another
   * table.
   */
  fill(unit: number, from: Family, source: number): void {
    const { stride } = this
    this.guardWords(unit, 1)
    this.units.set(from.units.subarray(source * stride, (source + 1) * stride), unit * stride)
    if (this.details.length === 0) return
    const at = source * DETAIL_WORDS
    this.details.set(from.details.subarray(at, at + DETAIL_WORDS), unit * DETAIL_WORDS)
  }

  /** Removes a unit (peer or tag) from a set. The last unit of the same block or page moves into the gap. */
  remove(set: Int32Array, at: number, unit: number): void {
    const word = set[at + 1]!
    const form = formOf(word)
    const size = sizeOf(word) - 1
    this.control[this.unitCountWord]!--
    if (form <= WHOLE_PAGE_KIND) {
      this.moveUnits(set[at]! + size, unit, 1)
      set[at + 1] = (word & ~SIZE_MASK) | size
      this.shrinkBlock(set, at)
      return
    }
    const hash = this.hashOf(unit)
    const page = Math.floor(unit / UNITS_PER_PAGE)
    const count = this.pages.count(page) - 1
    this.moveUnits(page * UNITS_PER_PAGE + count, unit, 1)
    this.pages.setLeaf(page, count, this.pages.depth(page))
    set[at + 1] = (word & ~SIZE_MASK) | size
    if (size <= MERGE_THRESHOLD) this.collapseToBlock(set, at)
    else this.mergeLeaf(set, at, hash)
  }

  /** Frees all memory of a set. */
  clear(set: Int32Array, at: number): void {
    const word = set[at + 1]!
    const form = formOf(word)
    this.control[this.unitCountWord]! -= sizeOf(word)
    if (form > WHOLE_PAGE_KIND) {
      this.eachLeaf(set, at, (page) => this.pages.freeLeaf(page))
      this.directory.free(set[at]!, form - 32)
    } else if (form > 0) this.pages.free(set[at]!, form)
    set[at] = 0
    set[at + 1] = 0
  }

  /**
   * Rebuilds a set after the hash function has changed. The two words that describe the set are updated last,
   * so concurrent readers always see the right size. Returns the number of units (peers or tags) that did not
   * fit.
   */
  rehash(set: Int32Array, at: number): number {
    const size = sizeOf(set[at + 1]!)
    if (formOf(set[at + 1]!) <= WHOLE_PAGE_KIND) return 0
    const { units, details, stride } = this
    const kept = new Uint16Array(size * stride)
    const savedDetails = new Int32Array(details.length > 0 ? size * DETAIL_WORDS : 0)
    let n = 0
    this.each(set, at, (unit) => {
      kept.set(units.subarray(unit * stride, (unit + 1) * stride), n * stride)
      if (details.length > 0)
        savedDetails.set(details.subarray(unit * DETAIL_WORDS, (unit + 1) * DETAIL_WORDS), n * DETAIL_WORDS)
      n++
    })
    const now = Int32Array.of(set[at]!, set[at + 1]!)
    this.clear(now, 0)
    let lost = 0
    for (let i = 0; i < n; i++) {
      for (let j = 0; j < this.keyLength; j++) this.key[j] = kept[i * stride + j]!
      const unit = this.insert(now, 0)
      if (unit < 0) {
        lost++
        continue
      }
      units.set(kept.subarray(i * stride, (i + 1) * stride), unit * stride)
      if (details.length > 0)
        details.set(savedDetails.subarray(i * DETAIL_WORDS, (i + 1) * DETAIL_WORDS), unit * DETAIL_WORDS)
    }
    set[at] = now[0]!
    set[at + 1] = now[1]!
    return lost
  }

  /** Visits every unit of a set in a deterministic order. The set must not change meanwhile. */
  each(set: Int32Array, at: number, visit: (unit: number) => void): void {
    const form = formOf(set[at + 1]!)
    if (form === 0) return
    if (form <= WHOLE_PAGE_KIND) {
      const n = sizeOf(set[at + 1]!)
      for (let i = 0; i < n; i++) visit(set[at]! + i)
    } else
      this.eachLeaf(set, at, (page) => {
        for (let i = 0, n = this.pages.count(page); i < n; i++) visit(page * UNITS_PER_PAGE + i)
      })
  }

  /** Returns the page for a hash, in a set that has a directory. */
  leafOf(set: Int32Array, at: number, hash: number): number {
    return this.directory.words[set[at]! + slotOf(hash, formOf(set[at + 1]!) - 32)]!
  }

  eachLeaf(set: Int32Array, at: number, visit: (page: number) => void): void {
    const root = set[at]!
    const depth = formOf(set[at + 1]!) - 32
    for (let slot = 0; slot < 1 << depth; ) {
      const page = this.directory.words[root + slot]!
      const span = 1 << Math.max(0, depth - this.pages.depth(page))
      visit(page)
      slot += span
    }
  }

  guardWords(unit: number, count: number): void {
    if (!this.cow.active) return
    this.cow.beforeWrite(this.unitBuffer, unit * this.stride * 2, (unit + count) * this.stride * 2)
    if (this.details.length > 0)
      this.cow.beforeWrite(this.detailBuffer, unit * DETAIL_BYTES, (unit + count) * DETAIL_BYTES)
  }

  private moveUnits(from: number, to: number, count: number): void {
    if (from === to || count === 0) return
    this.guardWords(to, count)
    copyUnits(this.words, this.stride >> 1, from, to, count)
    if (this.details.length > 0) copyUnits(this.details, DETAIL_WORDS, from, to, count)
  }

  private growBlock(set: Int32Array, at: number): boolean {
    const form = formOf(set[at + 1]!)
    const size = sizeOf(set[at + 1]!)
    if (form === WHOLE_PAGE_KIND) return this.convertToDirectory(set, at)
    const unit = this.pages.allocate(form + 1)
    if (unit < 0) return false
    this.moveUnits(set[at]!, unit, size)
    if (form > 0) this.pages.free(set[at]!, form)
    set[at] = unit
    set[at + 1] = size | ((form + 1) << 26)
    return true
  }

  private shrinkBlock(set: Int32Array, at: number): void {
    const form = formOf(set[at + 1]!)
    const size = sizeOf(set[at + 1]!)
    if (size === 0) {
      this.pages.free(set[at]!, form)
      set[at] = 0
      set[at + 1] = 0
      return
    }
    if (form < 3 || size > CAPACITY_BY_KIND[form - 2]!) return
    const unit = this.pages.allocate(form - 1)
    if (unit < 0) return
    this.moveUnits(set[at]!, unit, size)
    this.pages.free(set[at]!, form)
    set[at] = unit
    set[at + 1] = size | ((form - 1) << 26)
  }

  /**
   * Converts a set that fills a 64-unit block to extendible hashing, with one leaf page that `insertLeaf`
   * then splits.
   */
  private convertToDirectory(set: Int32Array, at: number): boolean {
    const offset = this.directory.allocate(0)
    if (offset < 0) return false
    const page = this.pages.allocateLeaf(0)
    if (page < 0) {
      this.directory.free(offset, 0)
      return false
    }
    const size = sizeOf(set[at + 1]!)
    this.moveUnits(set[at]!, page * UNITS_PER_PAGE, size)
    this.pages.setLeaf(page, size, 0)
    this.pages.free(set[at]!, WHOLE_PAGE_KIND)
    this.directory.guardWords(offset, 1)
    this.directory.words[offset] = page
    set[at] = offset
    set[at + 1] = size | (32 << 26)
    return true
  }

  private insertLeaf(set: Int32Array, at: number): number {
    const hash = this.hashKey()
    for (;;) {
      const depth = formOf(set[at + 1]!) - 32
      const page = this.directory.words[set[at]! + slotOf(hash, depth)]!
      const count = this.pages.count(page)
      if (count < UNITS_PER_PAGE) {
        this.pages.setLeaf(page, count + 1, this.pages.depth(page))
        return page * UNITS_PER_PAGE + count
      }
      if (this.pages.depth(page) === depth && !this.doubleDirectory(set, at)) return -1
      if (!this.splitLeaf(set, at, page, hash)) return -1
    }
  }

  private doubleDirectory(set: Int32Array, at: number): boolean {
    const form = formOf(set[at + 1]!)
    const depth = form - 32
    if (depth >= MAX_DEPTH) return false
    const offset = this.directory.allocate(depth + 1)
    if (offset < 0) return false
    const d = this.directory.words
    const from = set[at]!
    this.directory.guardWords(offset, 2 ** (depth + 1))
    for (let i = 0; i < 2 ** depth; i++) {
      d[offset + 2 * i] = d[from + i]!
      d[offset + 2 * i + 1] = d[from + i]!
    }
    this.directory.free(from, depth)
    set[at] = offset
    set[at + 1] = sizeOf(set[at + 1]!) | ((form + 1) << 26)
    return true
  }

  /** Splits a full leaf page of the extendible hash table in two, by the next bit of each unit's hash. */
  private splitLeaf(set: Int32Array, at: number, page: number, hash: number): boolean {
    const depth = formOf(set[at + 1]!) - 32
    const local = this.pages.depth(page)
    const sibling = this.pages.allocateLeaf(local + 1)
    if (sibling < 0) return false
    let stay = 0
    let gone = 0
    for (let i = 0; i < UNITS_PER_PAGE; i++) {
      const unit = page * UNITS_PER_PAGE + i
      if (((this.hashOf(unit) >>> (31 - local)) & 1) === 1)
        this.moveUnits(unit, sibling * UNITS_PER_PAGE + gone++, 1)
      else this.moveUnits(unit, page * UNITS_PER_PAGE + stay++, 1)
    }
    this.pages.setLeaf(page, stay, local + 1)
    this.pages.setLeaf(sibling, gone, local + 1)
    const span = 2 ** (depth - local)
    const first = Math.floor(slotOf(hash, depth) / span) * span + span / 2
    const root = set[at]!
    this.directory.guardWords(root + first, span / 2)
    this.directory.words.fill(sibling, root + first, root + first + span / 2)
    return true
  }

  /**
   * After a removal, merges a leaf page of the extendible hash table with its sibling if both are nearly
   * empty.
   */
  private mergeLeaf(set: Int32Array, at: number, hash: number): void {
    const depth = formOf(set[at + 1]!) - 32
    const root = set[at]!
    const slot = slotOf(hash, depth)
    const page = this.directory.words[root + slot]!
    const local = this.pages.depth(page)
    if (local === 0) return
    const span = 2 ** (depth - local)
    const mine = Math.floor(slot / span)
    const buddy = this.directory.words[root + (mine ^ 1) * span]!
    const a = this.pages.count(page)
    const b = this.pages.count(buddy)
    if (this.pages.depth(buddy) !== local || a + b > MERGE_THRESHOLD) return
    this.moveUnits(buddy * UNITS_PER_PAGE, page * UNITS_PER_PAGE + a, b)
    this.pages.setLeaf(page, a + b, local - 1)
    this.pages.freeLeaf(buddy)
    const first = (mine & ~1) * span
    this.directory.guardWords(root + first, span * 2)
    this.directory.words.fill(page, root + first, root + first + span * 2)
  }

  /**
   * Converts a set with few remaining units from extendible hashing back to a single, linearly scanned block.
   */
  private collapseToBlock(set: Int32Array, at: number): void {
    const word = set[at + 1]!
    const size = sizeOf(word)
    let kind = 1
    while (CAPACITY_BY_KIND[kind]! < size + 1) kind++
    const unit = this.pages.allocate(kind)
    if (unit < 0) return
    let filled = 0
    this.eachLeaf(set, at, (page) => {
      const n = this.pages.count(page)
      this.moveUnits(page * UNITS_PER_PAGE, unit + filled, n)
      filled += n
    })
    this.eachLeaf(set, at, (page) => this.pages.freeLeaf(page))
    this.directory.free(set[at]!, formOf(word) - 32)
    set[at] = unit
    set[at + 1] = size | (kind << 26)
  }
}

/**
 * Copies units between non-overlapping ranges. On shared memory `copyWithin` is slower, because it calls out
 * of compiled code.
 */
function copyUnits(words: Int32Array, unitWords: number, from: number, to: number, count: number): void {
  const distance = (to - from) * unitWords
  for (let q = from * unitWords, end = (from + count) * unitWords; q < end; q++)
    words[q + distance] = words[q]!
}
