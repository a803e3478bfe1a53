// Allocator for one family of units (IPv4 peers, IPv6 peers or tags). Each page of 64 units is either divided
// into blocks of one of twelve size classes, as in malloc, or used whole as a leaf. All free lists are in
// shared memory, so equal logs give equal bytes.
//
// Metadata words of a page:
//   0    kind | count << 8 | depth << 16; kind is 0 (free), 1-12 (block size class) or 31 (leaf)
//   1-2  bit mask of free blocks
//   3    next page + 1 in the list of partly used or free pages
//   4    previous page + 1

import type { CopyOnWrite } from './cow.ts'
import * as layout from './layout.ts'

const { C_FAMILIES, F_FREE, F_PARTIAL, F_TOP, FAMILY_WORDS, UNITS_PER_PAGE, PAGE_WORDS } = layout

/** BLOCK_CAPACITIES[k] is the number of units in a block of kind k + 1. */
const BLOCK_CAPACITIES = [1, 2, 3, 4, 6, 8, 10, 12, 16, 21, 32, 64] as const
export const WHOLE_PAGE_KIND = BLOCK_CAPACITIES.length
const LEAF_PAGE_KIND = 31
/** BLOCK_CAPACITIES as a typed array, indexed by kind. */
export const CAPACITY_BY_KIND = Uint8Array.from([0, ...BLOCK_CAPACITIES])
const BLOCKS_PER_PAGE_BY_KIND = Uint8Array.from([
  0,
  ...BLOCK_CAPACITIES.map((c) => Math.floor(UNITS_PER_PAGE / c)),
])

export class Pages {
  declare readonly words: Int32Array<SharedArrayBuffer>
  declare private readonly control: Int32Array<SharedArrayBuffer>
  declare private readonly controlOffset: number
  declare readonly limit: number
  declare private readonly cow: CopyOnWrite
  declare private readonly buffer: number

  /** `buffer` is the number that identifies the page metadata buffer for copy-on-write during snapshots. */
  constructor(
    words: SharedArrayBuffer,
    control: Int32Array<SharedArrayBuffer>,
    family: number,
    limit: number,
    cow: CopyOnWrite,
    buffer: number,
  ) {
    this.words = new Int32Array(words)
    this.control = control
    this.controlOffset = C_FAMILIES + family * FAMILY_WORDS
    this.limit = limit
    this.cow = cow
    this.buffer = buffer
  }

  /** Returns the number of units (peers or tags) stored in one page of a large swarm's hash table. */
  count(page: number): number {
    return (this.words[page * PAGE_WORDS]! >>> 8) & 0xff
  }

  /**
   * Returns a page's local depth in extendible hashing: the number of leading hash bits that all its units
   * share.
   */
  depth(page: number): number {
    return (this.words[page * PAGE_WORDS]! >>> 16) & 0xff
  }

  setLeaf(page: number, count: number, depth: number): void {
    this.guardWords(page)
    this.words[page * PAGE_WORDS] = LEAF_PAGE_KIND | (count << 8) | (depth << 16)
  }

  /** High-water mark. Pages from this number on have never been used. */
  get highWaterMark(): number {
    return this.control[this.controlOffset + F_TOP]!
  }

  /** Allocates an empty page for a large swarm's hash table and returns its number, or -1 if none is free. */
  allocateLeaf(depth: number): number {
    const page = this.allocatePage()
    if (page >= 0) this.setLeaf(page, 0, depth)
    return page
  }

  freeLeaf(page: number): void {
    this.freePage(page)
  }

  /**
   * Allocates a block of the size class `kind` and returns the number of its first unit, or -1 if there is no
   * space.
   */
  allocate(kind: number): number {
    let page = this.control[this.controlOffset + F_PARTIAL + kind - 1]! - 1
    if (page < 0) {
      page = this.allocatePage()
      if (page < 0) return -1
      const w = page * PAGE_WORDS
      const slots = BLOCKS_PER_PAGE_BY_KIND[kind]!
      this.words[w] = kind
      this.words[w + 1] = slots >= 32 ? -1 : (1 << slots) - 1
      this.words[w + 2] = slots === 64 ? -1 : slots > 32 ? (1 << (slots - 32)) - 1 : 0
      this.link(page, kind)
    }
    this.guardWords(page)
    const w = page * PAGE_WORDS
    const half = this.words[w + 1] !== 0 ? 1 : 2
    const mask = this.words[w + half]!
    const bit = 31 - Math.clz32(mask & -mask)
    this.words[w + half] = mask & ~(1 << bit)
    if (this.words[w + 1] === 0 && this.words[w + 2] === 0) this.unlink(page, kind)
    return page * UNITS_PER_PAGE + (half === 1 ? bit : bit + 32) * CAPACITY_BY_KIND[kind]!
  }

  /** Frees a block, and also its page if that becomes empty. */
  free(unit: number, kind: number): void {
    const page = Math.floor(unit / UNITS_PER_PAGE)
    this.guardWords(page)
    const w = page * PAGE_WORDS
    const slot = (unit - page * UNITS_PER_PAGE) / CAPACITY_BY_KIND[kind]!
    const wasFull = this.words[w + 1] === 0 && this.words[w + 2] === 0
    if (slot < 32) this.words[w + 1]! |= 1 << slot
    else this.words[w + 2]! |= 1 << (slot - 32)
    if (wasFull) this.link(page, kind)
    const slots = BLOCKS_PER_PAGE_BY_KIND[kind]!
    const allLow = slots >= 32 ? -1 : (1 << slots) - 1
    const allHigh = slots === 64 ? -1 : slots > 32 ? (1 << (slots - 32)) - 1 : 0
    if (this.words[w + 1] === allLow && this.words[w + 2] === allHigh) {
      this.unlink(page, kind)
      this.freePage(page)
    }
  }

  private allocatePage(): number {
    const c = this.control
    const free = c[this.controlOffset + F_FREE]! - 1
    if (free >= 0) {
      this.guardWords(free)
      c[this.controlOffset + F_FREE] = this.words[free * PAGE_WORDS + 3]!
      this.words[free * PAGE_WORDS + 3] = 0
      return free
    }
    const top = c[this.controlOffset + F_TOP]!
    if (top >= this.limit) return -1
    c[this.controlOffset + F_TOP] = top + 1
    this.guardWords(top)
    return top
  }

  private freePage(page: number): void {
    this.guardWords(page)
    const w = page * PAGE_WORDS
    this.words[w] = 0
    this.words[w + 1] = 0
    this.words[w + 2] = 0
    this.words[w + 3] = this.control[this.controlOffset + F_FREE]!
    this.words[w + 4] = 0
    this.control[this.controlOffset + F_FREE] = page + 1
  }

  private link(page: number, kind: number): void {
    const head = this.controlOffset + F_PARTIAL + kind - 1
    const next = this.control[head]!
    this.words[page * PAGE_WORDS + 3] = next
    this.words[page * PAGE_WORDS + 4] = 0
    if (next > 0) {
      this.guardWords(next - 1)
      this.words[(next - 1) * PAGE_WORDS + 4] = page + 1
    }
    this.control[head] = page + 1
  }

  private unlink(page: number, kind: number): void {
    const w = page * PAGE_WORDS
    const next = this.words[w + 3]!
    const previous = this.words[w + 4]!
    if (previous > 0) {
      this.guardWords(previous - 1)
      this.words[(previous - 1) * PAGE_WORDS + 3] = next
    } else this.control[this.controlOffset + F_PARTIAL + kind - 1] = next
    if (next > 0) {
      this.guardWords(next - 1)
      this.words[(next - 1) * PAGE_WORDS + 4] = previous
    }
    this.words[w + 3] = 0
    this.words[w + 4] = 0
  }

  private guardWords(page: number): void {
    if (this.cow.active) this.cow.beforeWrite(this.buffer, page * PAGE_WORDS * 4, (page + 1) * PAGE_WORDS * 4)
  }
}
