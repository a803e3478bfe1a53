// The shared memory of the swarm table. Each part of the table claims its regions here, once. That claim is
// all that allocation, snapshots, copy-on-write and growth need to know about the part.

import { CONTROL, type Control, type TABLE_STATE } from '../records/control.ts'
import { type EditableViewOf, memoryOf } from '../records/record.ts'
import { TableCapacity } from './capacity.ts'
import { Hashing } from './hashing.ts'
import { grownLimits, type StoreBuffers } from './layout.ts'
import type { TableLimits } from './limits.ts'

/** The unit of copy-on-write and of snapshots: 64 KiB. */
export const BLOCK_WORDS = 16_384

type RegionSize = {
  /** Returns the number of words that these limits need. */
  readonly capacityWords: (limits: TableLimits) => number
  /** Returns the number of words from which on the region is zero. */
  readonly usedWords: () => number
  /** True if only scattered words are written, so that most of the used pages may not be resident. */
  readonly isSparse?: boolean
}

/** A part of the table whose layout depends on the limits. */
export type GrowingPart = {
  /** Converts the part to the layout for higher limits, which take effect afterwards. */
  growTo(limits: TableLimits): void
}

/** One thread's access to the table's memory. */
export class TableMemory {
  readonly buffers: StoreBuffers
  /** The replicated regions, in the order of a snapshot. The first holds the control block. */
  readonly regions: Region[] = []
  readonly growingParts: GrowingPart[] = []
  readonly control: Control
  readonly capacity: TableCapacity
  readonly hashing: Hashing
  private readonly unclaimedStates: EditableViewOf<typeof TABLE_STATE>[]

  constructor(buffers: StoreBuffers) {
    this.buffers = buffers
    const wordCount = () => CONTROL.wordCount
    const { words } = this.claimRegion('control', { capacityWords: wordCount, usedWords: wordCount })
    this.control = CONTROL.at(memoryOf(words), 0)
    this.capacity = new TableCapacity(buffers, this.control)
    this.hashing = new Hashing(this.control.hashKey, words.subarray(CONTROL.offsets.clusterVersion))
    this.unclaimedStates = this.control.tableStates
  }

  /** Returns a region that is equal on all replicas, and is part of snapshots. */
  claimRegion(name: string, size: RegionSize): Region {
    const region = new Region(name, this.claimLocalWords(name, size.capacityWords), size)
    this.regions.push(region)
    return region
  }

  /**
   * Returns memory that only this replica's threads share. The first claim of a name allocates it, with room
   * for the reserved `--memory`. The OS commits a page only when it is first written.
   */
  claimLocalWords(name: string, capacityWords: RegionSize['capacityWords']): Int32Array<SharedArrayBuffer> {
    const { byName, bootstrapLimits, reservedMiB } = this.buffers
    byName[name] ??= new SharedArrayBuffer(
      4 * BLOCK_WORDS * Math.ceil(capacityWords(grownLimits(bootstrapLimits, reservedMiB)) / BLOCK_WORDS),
    )
    return new Int32Array(byName[name])
  }

  /** Returns the next unused state in the control block. */
  claimTableState(): EditableViewOf<typeof TABLE_STATE> {
    const state = this.unclaimedStates.shift()
    if (state === undefined) throw new RangeError('cannot add a table of records: raise MAX_RECORD_TABLES')
    return state
  }
}

export class Region {
  declare readonly name: string
  declare readonly words: Int32Array<SharedArrayBuffer>
  declare readonly size: RegionSize
  /**
   * While a snapshot is being read, one item for each of its blocks: a copy from before the block's first
   * change, or else whether the snapshot has read it.
   */
  private snapshotBlocks: (Int32Array | 'unread' | 'read')[] | null = null

  constructor(name: string, words: Int32Array<SharedArrayBuffer>, size: RegionSize) {
    this.name = name
    this.words = words
    this.size = size
  }

  /** The words up to the last one that may not be zero. */
  get usedWords(): Int32Array<SharedArrayBuffer> {
    return this.words.subarray(0, this.size.usedWords())
  }

  /** Preserves words for a running snapshot. Call it on the replica thread before modifying them. */
  copyBeforeWrite(offset: number, count: number): void {
    const blocks = this.snapshotBlocks
    if (blocks === null) return
    for (let block = Math.floor(offset / BLOCK_WORDS); block * BLOCK_WORDS < offset + count; block++)
      if (blocks[block] === 'unread') blocks[block] = this.blockAt(block).slice()
  }

  /** Throws if a snapshot is being read. */
  beginSnapshot(): void {
    if (this.snapshotBlocks !== null) throw new Error('a snapshot is already being read')
    this.snapshotBlocks = Array(Math.ceil(this.size.usedWords() / BLOCK_WORDS)).fill('unread')
  }

  /** Returns a block as it was when the snapshot began, once. The result is valid until the next write. */
  readSnapshotBlock(block: number): Int32Array {
    const copy = this.snapshotBlocks![block]!
    this.snapshotBlocks![block] = 'read'
    return typeof copy === 'string' ? this.blockAt(block) : copy
  }

  endSnapshot(): void {
    this.snapshotBlocks = null
  }

  private blockAt(block: number): Int32Array {
    return this.words.subarray(block * BLOCK_WORDS, (block + 1) * BLOCK_WORDS)
  }
}
