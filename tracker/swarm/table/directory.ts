// Allocator for the directories of the extendible hash tables that hold the peers of large swarms. It hands
// out ranges of 2^n words from one array and keeps a free list per size.

import type { TableCapacity } from './capacity.ts'
import { CTRL_DIRECTORY_FREE_LISTS_OFFSET, CTRL_DIRECTORY_HIGH_WATER_OFFSET } from './layout.ts'
import type { Region, TableMemory } from './memory.ts'

export class DirectoryAllocator {
  readonly directoryWords: Int32Array<SharedArrayBuffer>
  private readonly controlWords: Int32Array
  private readonly capacity: TableCapacity
  private readonly region: Region

  constructor(memory: TableMemory) {
    this.region = memory.claimRegion('directories', {
      capacityWords: (limits) => limits.directoryWords,
      usedWords: () => memory.control.directoryHighWater,
    })
    this.directoryWords = this.region.words
    this.controlWords = memory.control.memory.words
    this.capacity = memory.capacity
  }

  /** Allocates 2^bits uninitialized words and returns their offset, or -1 if the array is full. */
  allocate(bits: number): number {
    const head = CTRL_DIRECTORY_FREE_LISTS_OFFSET + bits
    const free = this.controlWords[head]! - 1
    if (free >= 0) {
      this.controlWords[head] = this.directoryWords[free]!
      return free
    }
    const top = this.controlWords[CTRL_DIRECTORY_HIGH_WATER_OFFSET]!
    if (top + 2 ** bits > this.capacity.limits.directoryWords) return -1
    this.controlWords[CTRL_DIRECTORY_HIGH_WATER_OFFSET] = top + 2 ** bits
    return top
  }

  free(offset: number, bits: number): void {
    this.copyBeforeWrite(offset, 1)
    const head = CTRL_DIRECTORY_FREE_LISTS_OFFSET + bits
    this.directoryWords[offset] = this.controlWords[head]!
    this.controlWords[head] = offset + 1
  }

  copyBeforeWrite(offset: number, count: number): void {
    this.region.copyBeforeWrite(offset, count)
  }
}
