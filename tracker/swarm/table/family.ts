// Sets of fixed-size units, such as a swarm's seeders or leechers in one address family, or its tag index. A
// set is described by two words stored anywhere: `root`, and `size | form << 26`. A small set is one block
// that is scanned linearly. A large set uses extendible hashing (Fagin et al., 1979) with a directory of
// 2^depth pages of up to 64 units, so no write moves more than a page. Callers are responsible for locking.
// A list with one hash index would be simpler, but doubling that index takes 50 ms at a million peers.
//
// Values of `form`:
//   0           empty
//   1-12        a block of CAPACITY_BY_SIZE_CLASS[form] units at `root`
//   32 + depth  a directory at `root`, indexed by the top `depth` bits of the unit's hash

import { invariant } from '@skep/wire/invariant.ts'
import { PEER_DETAIL_WORDS } from './change.ts'
import type { DirectoryAllocator } from './directory.ts'
import type { Hashing } from './hashing.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'
import type { Region, TableMemory } from './memory.ts'
import { CAPACITY_BY_SIZE_CLASS, PageAllocator, WHOLE_PAGE_SIZE_CLASS } from './pages.ts'

const { CTRL_PEER_ALLOCATORS_OFFSET, ALLOCATOR_USED_UNITS_OFFSET, ALLOCATOR_STATE_WORDS, UNITS_PER_PAGE } =
  layout

const SET_SIZE_MASK = (1 << 26) - 1
const MAX_HASH_DIRECTORY_DEPTH = 24
/**
 * Two sibling hash pages are merged, or a hashed set shrinks back to one block, when at most this many units
 * (peers or tags) remain.
 */
const MAX_ENTRIES_FOR_PAGE_MERGE = 32

export function peerSetSizeOf(word: number): number {
  return word & SET_SIZE_MASK
}

export function peerSetLayoutOf(word: number): number {
  return word >>> 26
}

/** Returns the directory slot for a hash: its top `depth` bits. Also works for depth 0. */
export function directorySlotOf(hash: number, depth: number): number {
  return (hash >>> 1) >> (31 - depth)
}

export class PeerSetPool {
  /**
   * Size of a unit (one stored peer or tag) in 16-bit elements. `uint16sPerKey` is the size of its key, which
   * is the address and port of a peer, or the whole unit for a tag.
   */
  declare readonly uint16sPerUnit: number
  declare readonly uint16sPerKey: number
  /**
   * Number of leading 16-bit elements of the key that are hashed: all of them for a peer, and only the
   * identity tag for a tag index entry.
   */
  declare readonly hashedKeyPrefixUint16Count: number
  declare readonly unitUint16s: Uint16Array<SharedArrayBuffer>
  /** The memory of the stored peers or tags, viewed as 32-bit words. */
  declare readonly unitInt32s: Int32Array<SharedArrayBuffer>
  declare readonly unitDataView: DataView
  declare readonly peerDetailWords: Int32Array<SharedArrayBuffer>
  declare readonly pageAllocator: PageAllocator
  declare readonly directory: DirectoryAllocator
  /**
   * The key (a peer's address and port, or a tag index entry) that `findByLookupKey` and `insertLookupKey`
   * operate on. Callers fill it in before the call.
   */
  readonly lookupKey = new Uint16Array(16)
  declare private readonly hashing: Hashing
  declare private readonly controlWords: Int32Array
  declare private readonly unitCountOffset: number
  declare private readonly unitRegion: Region
  declare private readonly detailRegion: Region

  constructor(
    memory: TableMemory,
    options: {
      name: string
      uint16sPerUnit: number
      uint16sPerKey: number
      hashedKeyPrefixUint16Count: number
      allocatorIndex: number
      maxPages: (limits: TableLimits) => number
      hasDetails: boolean
      directory: DirectoryAllocator
    },
  ) {
    const { name, uint16sPerUnit, maxPages } = options
    const claimUnits = (part: string, wordsPerUnit: number): Region =>
      memory.claimRegion(`${name}.${part}`, {
        capacityWords: (limits) => maxPages(limits) * UNITS_PER_PAGE * wordsPerUnit,
        usedWords: () => this.pageAllocator.pageHighWaterMark * UNITS_PER_PAGE * wordsPerUnit,
      })
    this.unitRegion = claimUnits('units', uint16sPerUnit / 2)
    this.detailRegion = claimUnits('details', options.hasDetails ? PEER_DETAIL_WORDS : 0)
    this.uint16sPerUnit = uint16sPerUnit
    this.uint16sPerKey = options.uint16sPerKey
    this.hashedKeyPrefixUint16Count = options.hashedKeyPrefixUint16Count
    this.unitInt32s = this.unitRegion.words
    this.unitUint16s = new Uint16Array(this.unitInt32s.buffer)
    this.unitDataView = new DataView(this.unitInt32s.buffer)
    this.peerDetailWords = this.detailRegion.words
    this.pageAllocator = new PageAllocator(memory, name, options.allocatorIndex, maxPages)
    this.directory = options.directory
    this.controlWords = memory.control.memory.words
    this.hashing = memory.hashing
    this.unitCountOffset =
      CTRL_PEER_ALLOCATORS_OFFSET +
      options.allocatorIndex * ALLOCATOR_STATE_WORDS +
      ALLOCATOR_USED_UNITS_OFFSET
  }

  /** Number of units (peers or tags) stored in all sets of this family. */
  get storedPeerOrTagCount(): number {
    return this.controlWords[this.unitCountOffset]!
  }

  /** Returns the hash of `lookupKey`. */
  hashLookupKey(): number {
    return this.hashing.hashUint16s(this.lookupKey, 0, this.hashedKeyPrefixUint16Count)
  }

  hashStoredKey(unit: number): number {
    return this.hashing.hashUint16s(
      this.unitUint16s,
      unit * this.uint16sPerUnit,
      this.hashedKeyPrefixUint16Count,
    )
  }

  /**
   * Returns the number of the unit (peer or tag) in the set whose key equals `lookupKey`, or -1. During a
   * concurrent write the search terminates and stays in bounds, but its result is arbitrary.
   */
  findByLookupKey(set: Int32Array, at: number): number {
    const root = set[at]!
    const word = set[at + 1]!
    const form = peerSetLayoutOf(word)
    if (form === 0) return -1
    if (form <= WHOLE_PAGE_SIZE_CLASS)
      return this.scanForKey(root, Math.min(peerSetSizeOf(word), UNITS_PER_PAGE))
    const page = this.leafPageForHash(set, at, this.hashLookupKey())
    return this.scanForKey(
      page * UNITS_PER_PAGE,
      Math.min(this.pageAllocator.unitCountOf(page), UNITS_PER_PAGE),
    )
  }

  /**
   * Searches `count` consecutive units (stored peers or tags) for `lookupKey`. It compares the end of the key
   * first, because peers from one network share an address prefix.
   */
  private scanForKey(first: number, count: number): number {
    const { unitUint16s, lookupKey, uint16sPerKey, uint16sPerUnit } = this
    const at = uint16sPerKey - 2
    const tail = lookupKey[at]! | (lookupKey[at + 1]! << 16)
    const end = first + count
    for (
      let unit = this.findByWord(first, end, at, tail);
      unit >= 0;
      unit = this.findByWord(unit + 1, end, at, tail)
    ) {
      let j = 0
      while (j < at && unitUint16s[unit * uint16sPerUnit + j] === lookupKey[j]) j++
      if (j === at) return unit
    }
    return -1
  }

  /**
   * Returns the first unit (stored peer or tag) in [from, end) that contains the 32-bit `word` at the 16-bit
   * offset `at`, or -1. Also returns -1 if the range is out of bounds.
   */
  findByWord(from: number, end: number, at: number, word: number): number {
    const { unitDataView, uint16sPerUnit } = this
    if (!(from >= 0 && end * uint16sPerUnit <= this.unitUint16s.length)) return -1
    const step = uint16sPerUnit << 1
    for (let unit = from | 0, q = (from * uint16sPerUnit + at) * 2; unit < end; unit++, q += step)
      if (unitDataView.getInt32(q, true) === word) return unit
    return -1
  }

  /**
   * Finds an IPv4 peer in a set by address and port, and returns its unit number or -1. This is a faster
   * `findByLookupKey` for the hot path of announces, with one word comparison per peer.
   */
  findIpv4Peer(set: Int32Array, at: number, address: number, port: number): number {
    const word = set[at + 1]!
    const form = word >>> 26
    if (form === 0) return -1
    const w = this.unitInt32s
    let first = set[at]!
    let n = word & SET_SIZE_MASK
    if (form > WHOLE_PAGE_SIZE_CLASS) {
      const hash = this.hashing.hashIpv4Peer(address, port)
      const page = this.directory.directoryWords[first + directorySlotOf(hash, form - 32)]!
      first = page * UNITS_PER_PAGE
      n = this.pageAllocator.unitCountOf(page)
    }
    if (n > UNITS_PER_PAGE) n = UNITS_PER_PAGE
    const end = first + n
    const tail = (address >>> 16) | (port << 16)
    for (
      let unit = this.findByWord(first, end, 1, tail);
      unit >= 0;
      unit = this.findByWord(unit + 1, end, 1, tail)
    )
      if (w[unit * 3] === address) return unit
    return -1
  }

  /**
   * Inserts a unit (peer or tag) with `lookupKey`, which must not be in the set, and returns its number. Its
   * other fields are uninitialized. Returns -1 without changing the set if there is no space.
   */
  insertLookupKey(set: Int32Array, at: number): number {
    let word = set[at + 1]!
    let form = peerSetLayoutOf(word)
    const size = peerSetSizeOf(word)
    if (size === SET_SIZE_MASK) return -1
    let unit: number
    if (form <= WHOLE_PAGE_SIZE_CLASS) {
      if (size === CAPACITY_BY_SIZE_CLASS[form]! && !this.growBlock(set, at)) return -1
      word = set[at + 1]!
      form = peerSetLayoutOf(word)
    }
    if (form <= WHOLE_PAGE_SIZE_CLASS) unit = set[at]! + size
    else {
      unit = this.reserveUnitInLeafPage(set, at)
      if (unit < 0) return -1
    }
    set[at + 1] = (set[at + 1]! & ~SET_SIZE_MASK) | (size + 1)
    this.copyBeforeWrite(unit, 1)
    const q = unit * this.uint16sPerUnit
    for (let i = 0; i < this.uint16sPerKey; i++) this.unitUint16s[q + i] = this.lookupKey[i]!
    this.controlWords[this.unitCountOffset]!++
    return unit
  }

  /** Removes a unit (peer or tag) from a set. The last unit of the same block or page moves into the gap. */
  removeUnit(set: Int32Array, at: number, unit: number): void {
    const word = set[at + 1]!
    const form = peerSetLayoutOf(word)
    const size = peerSetSizeOf(word) - 1
    invariant(unit >= 0 && size >= 0, 'a removed peer was in its set', unit)
    this.controlWords[this.unitCountOffset]!--
    if (form <= WHOLE_PAGE_SIZE_CLASS) {
      this.moveUnits(set[at]! + size, unit, 1)
      set[at + 1] = (word & ~SET_SIZE_MASK) | size
      this.shrinkBlock(set, at)
      return
    }
    const hash = this.hashStoredKey(unit)
    const page = Math.floor(unit / UNITS_PER_PAGE)
    const count = this.pageAllocator.unitCountOf(page) - 1
    this.moveUnits(page * UNITS_PER_PAGE + count, unit, 1)
    this.pageAllocator.setLeafMetadata(page, count, this.pageAllocator.localHashDepthOf(page))
    set[at + 1] = (word & ~SET_SIZE_MASK) | size
    if (size <= MAX_ENTRIES_FOR_PAGE_MERGE) this.collapseToLinearBlock(set, at)
    else this.mergeLeaf(set, at, hash)
  }

  /** Empties one set of peers or tags and frees its memory. */
  clearSet(set: Int32Array, at: number): void {
    const word = set[at + 1]!
    const form = peerSetLayoutOf(word)
    this.controlWords[this.unitCountOffset]! -= peerSetSizeOf(word)
    if (form > WHOLE_PAGE_SIZE_CLASS) {
      this.forEachLeafPage(set, at, (page) => this.pageAllocator.freeLeaf(page))
      this.directory.free(set[at]!, form - 32)
    } else if (form > 0) this.pageAllocator.freeBlock(set[at]!, form)
    set[at] = 0
    set[at + 1] = 0
  }

  /** Visits every unit (peer or tag) of a set in a deterministic order. The set must not change meanwhile. */
  forEachUnit(set: Int32Array, at: number, visit: (unit: number) => void): void {
    const form = peerSetLayoutOf(set[at + 1]!)
    if (form === 0) return
    if (form <= WHOLE_PAGE_SIZE_CLASS) {
      const n = peerSetSizeOf(set[at + 1]!)
      for (let i = 0; i < n; i++) visit(set[at]! + i)
    } else
      this.forEachLeafPage(set, at, (page) => {
        for (let i = 0, n = this.pageAllocator.unitCountOf(page); i < n; i++) visit(page * UNITS_PER_PAGE + i)
      })
  }

  /** Returns the leaf page that holds the keys with this hash, in a set that uses extendible hashing. */
  leafPageForHash(set: Int32Array, at: number, hash: number): number {
    return this.directory.directoryWords[
      set[at]! + directorySlotOf(hash, peerSetLayoutOf(set[at + 1]!) - 32)
    ]!
  }

  forEachLeafPage(set: Int32Array, at: number, visit: (page: number) => void): void {
    const root = set[at]!
    const depth = peerSetLayoutOf(set[at + 1]!) - 32
    for (let slot = 0; slot < 1 << depth; ) {
      const page = this.directory.directoryWords[root + slot]!
      const span = 1 << Math.max(0, depth - this.pageAllocator.localHashDepthOf(page))
      visit(page)
      slot += span
    }
  }

  copyBeforeWrite(unit: number, count: number): void {
    const wordsPerUnit = this.uint16sPerUnit >> 1
    this.unitRegion.copyBeforeWrite(unit * wordsPerUnit, count * wordsPerUnit)
    this.detailRegion.copyBeforeWrite(unit * PEER_DETAIL_WORDS, count * PEER_DETAIL_WORDS)
  }

  private moveUnits(from: number, to: number, count: number): void {
    if (from === to || count === 0) return
    this.copyBeforeWrite(to, count)
    copyUnits(this.unitInt32s, this.uint16sPerUnit >> 1, from, to, count)
    if (this.peerDetailWords.length > 0) copyUnits(this.peerDetailWords, PEER_DETAIL_WORDS, from, to, count)
  }

  private growBlock(set: Int32Array, at: number): boolean {
    const form = peerSetLayoutOf(set[at + 1]!)
    const size = peerSetSizeOf(set[at + 1]!)
    if (form === WHOLE_PAGE_SIZE_CLASS) return this.convertToExtendibleHash(set, at)
    const unit = this.pageAllocator.allocateBlock(form + 1)
    if (unit < 0) return false
    this.moveUnits(set[at]!, unit, size)
    if (form > 0) this.pageAllocator.freeBlock(set[at]!, form)
    set[at] = unit
    set[at + 1] = size | ((form + 1) << 26)
    return true
  }

  private shrinkBlock(set: Int32Array, at: number): void {
    const form = peerSetLayoutOf(set[at + 1]!)
    const size = peerSetSizeOf(set[at + 1]!)
    if (size === 0) {
      this.pageAllocator.freeBlock(set[at]!, form)
      set[at] = 0
      set[at + 1] = 0
      return
    }
    if (form < 3 || size > CAPACITY_BY_SIZE_CLASS[form - 2]!) return
    const unit = this.pageAllocator.allocateBlock(form - 1)
    if (unit < 0) return
    this.moveUnits(set[at]!, unit, size)
    this.pageAllocator.freeBlock(set[at]!, form)
    set[at] = unit
    set[at + 1] = size | ((form - 1) << 26)
  }

  /**
   * Converts a full, linearly scanned set of 64 peers or tags to an extendible hash table with a single leaf
   * page. Returns false if there is no space.
   */
  private convertToExtendibleHash(set: Int32Array, at: number): boolean {
    const offset = this.directory.allocate(0)
    if (offset < 0) return false
    const page = this.pageAllocator.allocateLeaf(0)
    if (page < 0) {
      this.directory.free(offset, 0)
      return false
    }
    const size = peerSetSizeOf(set[at + 1]!)
    this.moveUnits(set[at]!, page * UNITS_PER_PAGE, size)
    this.pageAllocator.setLeafMetadata(page, size, 0)
    this.pageAllocator.freeBlock(set[at]!, WHOLE_PAGE_SIZE_CLASS)
    this.directory.copyBeforeWrite(offset, 1)
    this.directory.directoryWords[offset] = page
    set[at] = offset
    set[at + 1] = size | (32 << 26)
    return true
  }

  private reserveUnitInLeafPage(set: Int32Array, at: number): number {
    const hash = this.hashLookupKey()
    for (;;) {
      const depth = peerSetLayoutOf(set[at + 1]!) - 32
      const page = this.directory.directoryWords[set[at]! + directorySlotOf(hash, depth)]!
      const count = this.pageAllocator.unitCountOf(page)
      if (count < UNITS_PER_PAGE) {
        this.pageAllocator.setLeafMetadata(page, count + 1, this.pageAllocator.localHashDepthOf(page))
        return page * UNITS_PER_PAGE + count
      }
      if (this.pageAllocator.localHashDepthOf(page) === depth && !this.doubleDirectory(set, at)) return -1
      if (!this.splitLeaf(set, at, page, hash)) return -1
    }
  }

  private doubleDirectory(set: Int32Array, at: number): boolean {
    const form = peerSetLayoutOf(set[at + 1]!)
    const depth = form - 32
    if (depth >= MAX_HASH_DIRECTORY_DEPTH) return false
    const offset = this.directory.allocate(depth + 1)
    if (offset < 0) return false
    const d = this.directory.directoryWords
    const from = set[at]!
    this.directory.copyBeforeWrite(offset, 2 ** (depth + 1))
    for (let i = 0; i < 2 ** depth; i++) {
      d[offset + 2 * i] = d[from + i]!
      d[offset + 2 * i + 1] = d[from + i]!
    }
    this.directory.free(from, depth)
    set[at] = offset
    set[at + 1] = peerSetSizeOf(set[at + 1]!) | ((form + 1) << 26)
    return true
  }

  /** Splits a full leaf page of the extendible hash table in two, by the next bit of each unit's hash. */
  private splitLeaf(set: Int32Array, at: number, page: number, hash: number): boolean {
    const depth = peerSetLayoutOf(set[at + 1]!) - 32
    const local = this.pageAllocator.localHashDepthOf(page)
    const sibling = this.pageAllocator.allocateLeaf(local + 1)
    if (sibling < 0) return false
    let stay = 0
    let gone = 0
    for (let i = 0; i < UNITS_PER_PAGE; i++) {
      const unit = page * UNITS_PER_PAGE + i
      if (((this.hashStoredKey(unit) >>> (31 - local)) & 1) === 1)
        this.moveUnits(unit, sibling * UNITS_PER_PAGE + gone++, 1)
      else this.moveUnits(unit, page * UNITS_PER_PAGE + stay++, 1)
    }
    this.pageAllocator.setLeafMetadata(page, stay, local + 1)
    this.pageAllocator.setLeafMetadata(sibling, gone, local + 1)
    const span = 2 ** (depth - local)
    const first = Math.floor(directorySlotOf(hash, depth) / span) * span + span / 2
    const root = set[at]!
    this.directory.copyBeforeWrite(root + first, span / 2)
    this.directory.directoryWords.fill(sibling, root + first, root + first + span / 2)
    return true
  }

  /**
   * After a removal, merges a leaf page of the extendible hash table with its sibling if both are nearly
   * empty.
   */
  private mergeLeaf(set: Int32Array, at: number, hash: number): void {
    const depth = peerSetLayoutOf(set[at + 1]!) - 32
    const root = set[at]!
    const slot = directorySlotOf(hash, depth)
    const page = this.directory.directoryWords[root + slot]!
    const local = this.pageAllocator.localHashDepthOf(page)
    if (local === 0) return
    const span = 2 ** (depth - local)
    const mine = Math.floor(slot / span)
    const buddy = this.directory.directoryWords[root + (mine ^ 1) * span]!
    const a = this.pageAllocator.unitCountOf(page)
    const b = this.pageAllocator.unitCountOf(buddy)
    if (this.pageAllocator.localHashDepthOf(buddy) !== local || a + b > MAX_ENTRIES_FOR_PAGE_MERGE) return
    this.moveUnits(buddy * UNITS_PER_PAGE, page * UNITS_PER_PAGE + a, b)
    this.pageAllocator.setLeafMetadata(page, a + b, local - 1)
    this.pageAllocator.freeLeaf(buddy)
    const first = (mine & ~1) * span
    this.directory.copyBeforeWrite(root + first, span * 2)
    this.directory.directoryWords.fill(page, root + first, root + first + span * 2)
  }

  /**
   * Converts a set with few remaining units from extendible hashing back to a single, linearly scanned block.
   */
  private collapseToLinearBlock(set: Int32Array, at: number): void {
    const word = set[at + 1]!
    const size = peerSetSizeOf(word)
    let kind = 1
    while (CAPACITY_BY_SIZE_CLASS[kind]! < size + 1) kind++
    const unit = this.pageAllocator.allocateBlock(kind)
    if (unit < 0) return
    let filled = 0
    this.forEachLeafPage(set, at, (page) => {
      const n = this.pageAllocator.unitCountOf(page)
      this.moveUnits(page * UNITS_PER_PAGE, unit + filled, n)
      filled += n
    })
    this.forEachLeafPage(set, at, (page) => this.pageAllocator.freeLeaf(page))
    this.directory.free(set[at]!, peerSetLayoutOf(word) - 32)
    set[at] = unit
    set[at + 1] = size | (kind << 26)
  }
}

/**
 * Copies `count` units (peers or tags) between non-overlapping ranges. On shared memory, a loop is faster
 * than `copyWithin`, which calls out of compiled code.
 */
function copyUnits(words: Int32Array, unitWords: number, from: number, to: number, count: number): void {
  const distance = (to - from) * unitWords
  for (let q = from * unitWords, end = (from + count) * unitWords; q < end; q++)
    words[q + distance] = words[q]!
}
