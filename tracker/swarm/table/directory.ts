// Allocator for the directories of the extendible hash tables that hold the peers of large swarms. It hands
// out ranges of 2^n words from one array and keeps a free list per size.

import type { Control } from '../records/control.ts'
import type { TableCapacity } from './capacity.ts'
import type { Region, TableMemory } from './memory.ts'

export class DirectoryAllocator {
  readonly directoryWords: Int32Array<SharedArrayBuffer>
  private readonly control: Control
  private readonly freeLists: Int32Array
  private readonly capacity: TableCapacity
  private readonly region: Region

  constructor(memory: TableMemory) {
    this.region = memory.claimRegion('directories', {
      capacityWords: (limits) => limits.directoryWords,
      usedWords: () => memory.control.directoryHighWater,
    })
    this.directoryWords = this.region.words
    this.control = memory.control
    this.freeLists = memory.control.directoryFreeLists
    this.capacity = memory.capacity
  }

  /** Allocates 2^bits uninitialized words and returns their offset, or -1 if the array is full. */
  allocate(bits: number): number {
    const free = this.freeLists[bits]! - 1
    if (free >= 0) {
      this.freeLists[bits] = this.directoryWords[free]!
      return free
    }
    const top = this.control.directoryHighWater
    if (top + 2 ** bits > this.capacity.limits.directoryWords) return -1
    this.control.directoryHighWater = top + 2 ** bits
    return top
  }

  free(offset: number, bits: number): void {
    this.fill(offset, 1, this.freeLists[bits]!)
    this.freeLists[bits] = offset + 1
  }

  fill(offset: number, count: number, page: number): void {
    this.region.copyBeforeWrite(offset, count)
    this.directoryWords.fill(page, offset, offset + count)
  }

  /**
   * Replaces a directory with one that has each slot twice. Returns its offset, or -1 if there is no room.
   */
  double(offset: number, bits: number): number {
    const doubled = this.allocate(bits + 1)
    if (doubled < 0) return -1
    this.region.copyBeforeWrite(doubled, 2 << bits)
    for (let i = 0; i < 2 << bits; i++)
      this.directoryWords[doubled + i] = this.directoryWords[offset + (i >> 1)]!
    this.free(offset, bits)
    return doubled
  }
}
