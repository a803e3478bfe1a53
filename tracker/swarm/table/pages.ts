// Allocator for one family of units (IPv4 peers, IPv6 peers or tags). Each page of 64 units is either divided
// into blocks of one of twelve size classes, as in malloc, or used whole as a leaf. All free lists are in
// shared memory, so equal logs give equal bytes.
//
// Metadata words of a page:
//   0    kind | count << 8 | depth << 16; kind is 0 (free), 1-12 (block size class) or 31 (leaf)
//   1-2  bit mask of free blocks
//   3    next page + 1 in the list of partly used or free pages
//   4    previous page + 1

import type { TableCapacity } from './capacity.ts'
import * as layout from './layout.ts'
import type { TableLimits } from './limits.ts'
import type { Region, TableMemory } from './memory.ts'

const {
  CTRL_PEER_ALLOCATORS_OFFSET,
  ALLOCATOR_FREE_PAGES_OFFSET,
  ALLOCATOR_PARTIAL_PAGES_OFFSET,
  ALLOCATOR_HIGH_WATER_OFFSET,
  ALLOCATOR_STATE_WORDS,
  UNITS_PER_PAGE,
  PAGE_METADATA_WORDS,
} = layout

/** The number of units (peers or tags) that a block of each size class holds, starting with size class 1. */
const BLOCK_CAPACITIES = [1, 2, 3, 4, 6, 8, 10, 12, 16, 21, 32, 64] as const
export const WHOLE_PAGE_SIZE_CLASS = BLOCK_CAPACITIES.length
const HASH_LEAF_PAGE_KIND = 31
/** The number of units (peers or tags) per block, indexed by size class. Size class 0 is the empty set. */
export const CAPACITY_BY_SIZE_CLASS = Uint8Array.from([0, ...BLOCK_CAPACITIES])
const BLOCKS_PER_PAGE_BY_SIZE_CLASS = Uint8Array.from([
  0,
  ...BLOCK_CAPACITIES.map((c) => Math.floor(UNITS_PER_PAGE / c)),
])

export class PageAllocator {
  declare readonly pageMetadata: Int32Array<SharedArrayBuffer>
  declare private readonly controlWords: Int32Array
  declare private readonly allocatorStateOffset: number
  declare private readonly capacity: TableCapacity
  declare private readonly maxPagesOf: (limits: TableLimits) => number
  declare private readonly region: Region

  constructor(
    memory: TableMemory,
    name: string,
    family: number,
    maxPagesOf: (limits: TableLimits) => number,
  ) {
    this.region = memory.claimRegion(`${name}.pages`, {
      capacityWords: (limits) => maxPagesOf(limits) * PAGE_METADATA_WORDS,
      usedWords: () => this.pageHighWaterMark * PAGE_METADATA_WORDS,
    })
    this.pageMetadata = this.region.words
    this.controlWords = memory.control.memory.words
    this.allocatorStateOffset = CTRL_PEER_ALLOCATORS_OFFSET + family * ALLOCATOR_STATE_WORDS
    this.capacity = memory.capacity
    this.maxPagesOf = maxPagesOf
  }

  get maxPages(): number {
    return this.maxPagesOf(this.capacity.limits)
  }

  /** Returns the number of units (peers or tags) stored in one page of a large swarm's hash table. */
  unitCountOf(page: number): number {
    return (this.pageMetadata[page * PAGE_METADATA_WORDS]! >>> 8) & 0xff
  }

  /**
   * Returns a page's local depth in extendible hashing: the number of leading hash bits that all its units
   * share.
   */
  localHashDepthOf(page: number): number {
    return (this.pageMetadata[page * PAGE_METADATA_WORDS]! >>> 16) & 0xff
  }

  setLeafMetadata(page: number, count: number, depth: number): void {
    this.copyBeforeWrite(page)
    this.pageMetadata[page * PAGE_METADATA_WORDS] = HASH_LEAF_PAGE_KIND | (count << 8) | (depth << 16)
  }

  /** High-water mark. Pages from this number on have never been used. */
  get pageHighWaterMark(): number {
    return this.controlWords[this.allocatorStateOffset + ALLOCATOR_HIGH_WATER_OFFSET]!
  }

  /** Allocates an empty page for a large swarm's hash table and returns its number, or -1 if none is free. */
  allocateLeaf(depth: number): number {
    const page = this.allocatePage()
    if (page >= 0) this.setLeafMetadata(page, 0, depth)
    return page
  }

  freeLeaf(page: number): void {
    this.freePage(page)
  }

  /**
   * Allocates a block of the size class `kind` and returns the number of its first unit, or -1 if there is no
   * space.
   */
  allocateBlock(kind: number): number {
    let page = this.controlWords[this.allocatorStateOffset + ALLOCATOR_PARTIAL_PAGES_OFFSET + kind - 1]! - 1
    if (page < 0) {
      page = this.allocatePage()
      if (page < 0) return -1
      const w = page * PAGE_METADATA_WORDS
      const slots = BLOCKS_PER_PAGE_BY_SIZE_CLASS[kind]!
      this.pageMetadata[w] = kind
      this.pageMetadata[w + 1] = slots >= 32 ? -1 : (1 << slots) - 1
      this.pageMetadata[w + 2] = slots === 64 ? -1 : slots > 32 ? (1 << (slots - 32)) - 1 : 0
      this.addToPartialPageList(page, kind)
    }
    this.copyBeforeWrite(page)
    const w = page * PAGE_METADATA_WORDS
    const half = this.pageMetadata[w + 1] !== 0 ? 1 : 2
    const mask = this.pageMetadata[w + half]!
    const bit = 31 - Math.clz32(mask & -mask)
    this.pageMetadata[w + half] = mask & ~(1 << bit)
    if (this.pageMetadata[w + 1] === 0 && this.pageMetadata[w + 2] === 0)
      this.removeFromPartialPageList(page, kind)
    return page * UNITS_PER_PAGE + (half === 1 ? bit : bit + 32) * CAPACITY_BY_SIZE_CLASS[kind]!
  }

  /** Frees a block, and also its page if that becomes empty. */
  freeBlock(unit: number, kind: number): void {
    const page = Math.floor(unit / UNITS_PER_PAGE)
    this.copyBeforeWrite(page)
    const w = page * PAGE_METADATA_WORDS
    const slot = (unit - page * UNITS_PER_PAGE) / CAPACITY_BY_SIZE_CLASS[kind]!
    const wasFull = this.pageMetadata[w + 1] === 0 && this.pageMetadata[w + 2] === 0
    if (slot < 32) this.pageMetadata[w + 1]! |= 1 << slot
    else this.pageMetadata[w + 2]! |= 1 << (slot - 32)
    if (wasFull) this.addToPartialPageList(page, kind)
    const slots = BLOCKS_PER_PAGE_BY_SIZE_CLASS[kind]!
    const allLow = slots >= 32 ? -1 : (1 << slots) - 1
    const allHigh = slots === 64 ? -1 : slots > 32 ? (1 << (slots - 32)) - 1 : 0
    if (this.pageMetadata[w + 1] === allLow && this.pageMetadata[w + 2] === allHigh) {
      this.removeFromPartialPageList(page, kind)
      this.freePage(page)
    }
  }

  private allocatePage(): number {
    const c = this.controlWords
    const free = c[this.allocatorStateOffset + ALLOCATOR_FREE_PAGES_OFFSET]! - 1
    if (free >= 0) {
      this.copyBeforeWrite(free)
      c[this.allocatorStateOffset + ALLOCATOR_FREE_PAGES_OFFSET] =
        this.pageMetadata[free * PAGE_METADATA_WORDS + 3]!
      this.pageMetadata[free * PAGE_METADATA_WORDS + 3] = 0
      return free
    }
    const top = c[this.allocatorStateOffset + ALLOCATOR_HIGH_WATER_OFFSET]!
    if (top >= this.maxPages) return -1
    c[this.allocatorStateOffset + ALLOCATOR_HIGH_WATER_OFFSET] = top + 1
    this.copyBeforeWrite(top)
    return top
  }

  private freePage(page: number): void {
    this.copyBeforeWrite(page)
    const w = page * PAGE_METADATA_WORDS
    this.pageMetadata[w] = 0
    this.pageMetadata[w + 1] = 0
    this.pageMetadata[w + 2] = 0
    this.pageMetadata[w + 3] = this.controlWords[this.allocatorStateOffset + ALLOCATOR_FREE_PAGES_OFFSET]!
    this.pageMetadata[w + 4] = 0
    this.controlWords[this.allocatorStateOffset + ALLOCATOR_FREE_PAGES_OFFSET] = page + 1
  }

  private addToPartialPageList(page: number, kind: number): void {
    const head = this.allocatorStateOffset + ALLOCATOR_PARTIAL_PAGES_OFFSET + kind - 1
    const next = this.controlWords[head]!
    this.pageMetadata[page * PAGE_METADATA_WORDS + 3] = next
    this.pageMetadata[page * PAGE_METADATA_WORDS + 4] = 0
    if (next > 0) {
      this.copyBeforeWrite(next - 1)
      this.pageMetadata[(next - 1) * PAGE_METADATA_WORDS + 4] = page + 1
    }
    this.controlWords[head] = page + 1
  }

  private removeFromPartialPageList(page: number, kind: number): void {
    const w = page * PAGE_METADATA_WORDS
    const next = this.pageMetadata[w + 3]!
    const previous = this.pageMetadata[w + 4]!
    if (previous > 0) {
      this.copyBeforeWrite(previous - 1)
      this.pageMetadata[(previous - 1) * PAGE_METADATA_WORDS + 3] = next
    } else this.controlWords[this.allocatorStateOffset + ALLOCATOR_PARTIAL_PAGES_OFFSET + kind - 1] = next
    if (next > 0) {
      this.copyBeforeWrite(next - 1)
      this.pageMetadata[(next - 1) * PAGE_METADATA_WORDS + 4] = previous
    }
    this.pageMetadata[w + 3] = 0
    this.pageMetadata[w + 4] = 0
  }

  private copyBeforeWrite(page: number): void {
    this.region.copyBeforeWrite(page * PAGE_METADATA_WORDS, PAGE_METADATA_WORDS)
  }
}
