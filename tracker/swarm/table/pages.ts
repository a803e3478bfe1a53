// Allocator for one family of units (IPv4 peers, IPv6 peers or tags). Each page of 64 units is either divided
// into blocks of one of twelve size classes, as in malloc, or used whole as a leaf. All free lists are in
// shared memory, so equal logs give equal bytes.

import { int32 } from '../records/fields.ts'
import { type CursorOf, defineRecord, type EditableViewOf } from '../records/record.ts'
import * as layout from './layout.ts'
import type { TableMemory } from './memory.ts'
import { type CapacityOf, RecordPool } from './record-array.ts'

const { UNITS_PER_PAGE } = layout

const PAGE = defineRecord({
  /** The neighbors + 1 in the list of the pages that have free blocks of one size class, or 0. */
  next: int32,
  previous: int32,
  /** One bit for each of the blocks 0 to 31 that is free, and the same for the blocks 32 to 63. */
  freeLowBlocks: int32,
  freeHighBlocks: int32,
  /** Of a leaf. */
  unitCount: int32,
  localDepth: int32,
})
const PAGE_WORDS = PAGE.wordCount
// Most joins and leaves use these fields, which is too often for views (store.ts).
const {
  unitCount: UNIT_COUNT,
  localDepth: LOCAL_DEPTH,
  freeLowBlocks: LOW,
  freeHighBlocks: HIGH,
} = PAGE.offsets

/** The number of units (peers or tags) that a block of each size class holds, starting with size class 1. */
const BLOCK_CAPACITIES = [1, 2, 3, 4, 6, 8, 10, 12, 16, 21, 32, 64] as const
export const WHOLE_PAGE_SIZE_CLASS = BLOCK_CAPACITIES.length
/** The number of units (peers or tags) per block, indexed by size class. Size class 0 is the empty set. */
export const CAPACITY_BY_SIZE_CLASS = Uint8Array.from([0, ...BLOCK_CAPACITIES])
/** The `freeLowBlocks` and `freeHighBlocks` of an unused page, indexed by size class. */
const ALL_LOW_BLOCKS = blockMasksFrom(0)
const ALL_HIGH_BLOCKS = blockMasksFrom(32)

function blockMasksFrom(first: number): Int32Array {
  return Int32Array.from(CAPACITY_BY_SIZE_CLASS, (capacity) => {
    const count = Math.floor(UNITS_PER_PAGE / capacity) - first
    return 2 ** Math.max(0, Math.min(32, count)) - 1
  })
}

export class PageAllocator {
  declare readonly pages: RecordPool<typeof PAGE.fields>
  declare private readonly pageWords: Int32Array
  declare private readonly cursor: CursorOf<typeof PAGE>
  declare private readonly partialPages: Int32Array

  constructor(memory: TableMemory, name: string, partialPages: Int32Array, maxPagesOf: CapacityOf) {
    this.pages = new RecordPool(memory, `${name}.pages`, PAGE, maxPagesOf)
    this.pageWords = this.pages.region.words
    this.cursor = PAGE.over(this.pageWords)
    this.partialPages = partialPages
  }

  get maxPages(): number {
    return this.pages.capacity
  }

  /** Pages from this number on have never been used. */
  get pageHighWaterMark(): number {
    return this.pages.state.highWater
  }

  /** Returns the number of units in a leaf, or 0 if a concurrent read has found an invalid page. */
  unitCountOf(page: number): number {
    return this.pageWords[page * PAGE_WORDS + UNIT_COUNT]! | 0
  }

  /** Returns the number of leading hash bits that all units of a leaf share. */
  localHashDepthOf(page: number): number {
    return this.pageWords[page * PAGE_WORDS + LOCAL_DEPTH]! | 0
  }

  setLeafMetadata(page: number, count: number, depth: number): void {
    const at = this.edit(page).offset
    this.pageWords[at + UNIT_COUNT] = count
    this.pageWords[at + LOCAL_DEPTH] = depth
  }

  /** Allocates an empty page for a large swarm's hash table and returns its number, or -1 if none is free. */
  allocateLeaf(depth: number): number {
    const leaf = this.pages.allocate()
    if (leaf === null) return -1
    leaf.localDepth = depth
    return this.pages.indexOf(leaf)
  }

  freePage(page: number): void {
    this.pages.free(this.edit(page))
  }

  /** Allocates a block and returns the number of its first unit, or -1 if there is no space. */
  allocateBlock(sizeClass: number): number {
    if (this.partialPages[sizeClass] === 0 && !this.addPageOfBlocks(sizeClass)) return -1
    const page = this.partialPages[sizeClass]! - 1
    const low = this.pageWords[page * PAGE_WORDS + LOW]!
    const block = low !== 0 ? lowestBitOf(low) : 32 + lowestBitOf(this.pageWords[page * PAGE_WORDS + HIGH]!)
    this.toggleBlock(page, block)
    if (this.freeMasksEqual(page, 0, 0)) this.removeFromPartialPages(page, sizeClass)
    return page * UNITS_PER_PAGE + block * CAPACITY_BY_SIZE_CLASS[sizeClass]!
  }

  /** Frees a block, and also its page if that becomes empty. */
  freeBlock(unit: number, sizeClass: number): void {
    const page = Math.floor(unit / UNITS_PER_PAGE)
    if (this.freeMasksEqual(page, 0, 0)) this.addToPartialPages(page, sizeClass)
    this.toggleBlock(page, (unit % UNITS_PER_PAGE) / CAPACITY_BY_SIZE_CLASS[sizeClass]!)
    if (this.freeMasksEqual(page, ALL_LOW_BLOCKS[sizeClass]!, ALL_HIGH_BLOCKS[sizeClass]!)) {
      this.removeFromPartialPages(page, sizeClass)
      this.freePage(page)
    }
  }

  private freeMasksEqual(page: number, low: number, high: number): boolean {
    return (
      this.pageWords[page * PAGE_WORDS + LOW] === low && this.pageWords[page * PAGE_WORDS + HIGH] === high
    )
  }

  /** Marks a free block as used, or a used one as free. */
  private toggleBlock(page: number, block: number): void {
    this.pageWords[this.edit(page).offset + (block < 32 ? LOW : HIGH)]! ^= 1 << (block % 32)
  }

  private addPageOfBlocks(sizeClass: number): boolean {
    const blocks = this.pages.allocate()
    if (blocks === null) return false
    blocks.freeLowBlocks = ALL_LOW_BLOCKS[sizeClass]!
    blocks.freeHighBlocks = ALL_HIGH_BLOCKS[sizeClass]!
    this.addToPartialPages(this.pages.indexOf(blocks), sizeClass)
    return true
  }

  private addToPartialPages(page: number, sizeClass: number): void {
    const next = this.partialPages[sizeClass]!
    const added = this.edit(page)
    added.next = next
    added.previous = 0
    if (next > 0) this.edit(next - 1).previous = page + 1
    this.partialPages[sizeClass] = page + 1
  }

  private removeFromPartialPages(page: number, sizeClass: number): void {
    const { next, previous } = this.edit(page)
    if (previous > 0) this.edit(previous - 1).next = next
    else this.partialPages[sizeClass] = next
    if (next > 0) this.edit(next - 1).previous = previous
  }

  /** The view shows another page after the next call. */
  private edit(page: number): EditableViewOf<typeof PAGE> {
    this.pages.region.copyBeforeWrite(page * PAGE_WORDS, PAGE_WORDS)
    return this.cursor.moveTo(page * PAGE_WORDS)
  }
}

function lowestBitOf(mask: number): number {
  return 31 - Math.clz32(mask & -mask)
}
