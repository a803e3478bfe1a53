// An approximate set of the most recently added keys, as two Bloom filters. When one is full, the other is
// cleared and takes over, so that false positives stay rare. The words of the two filters alternate.

import type { TABLE_STATE } from '../records/control.ts'
import type { EditableViewOf, RecordView } from '../records/record.ts'
import type { TableLimits } from './limits.ts'
import type { GrowingPart, Region, TableMemory } from './memory.ts'

const FILTERS = [0, 1]
/** A full filter has 64 bits per key. */
const WORDS_PER_KEY = 2
const BITS_PER_KEY = 3

export class RecentKeys implements GrowingPart {
  readonly region: Region
  private readonly memory: TableMemory
  private readonly capacityWords: (limits: TableLimits) => number
  /** `length` counts the added keys. A growth multiplies it. */
  private readonly state: EditableViewOf<typeof TABLE_STATE>

  /** `capacityWords` must return a power of two. The set holds at least a quarter as many keys. */
  constructor(memory: TableMemory, name: string, capacityWords: (limits: TableLimits) => number) {
    this.memory = memory
    this.capacityWords = capacityWords
    this.state = memory.claimTableState()
    const usedWords = () => (this.state.length === 0 ? 0 : this.wordCount)
    this.region = memory.claimRegion(name, { capacityWords, usedWords, isSparse: true })
    memory.growingParts.push(this)
  }

  /** True if the key was added lately, and rarely also if it was not. */
  mayHave(key: RecordView): boolean {
    const { words } = this.region
    if (this.state.length === 0) return false
    const bits = this.bitsOf(key)
    return FILTERS.some((filter) => bits.every((bit) => (words[wordOf(filter, bit)]! & (1 << bit)) !== 0))
  }

  add(key: RecordView): void {
    const { region, state, wordCount } = this
    const keysPerFilter = wordCount / FILTERS.length / WORDS_PER_KEY
    const filter = Math.floor(state.length / keysPerFilter) % FILTERS.length
    if (state.length % keysPerFilter === 0) {
      region.copyBeforeWrite(0, wordCount)
      for (let at = filter; at < wordCount; at += FILTERS.length) region.words[at] = 0
    }
    for (const bit of this.bitsOf(key)) {
      region.copyBeforeWrite(wordOf(filter, bit), 1)
      region.words[wordOf(filter, bit)]! |= 1 << bit
    }
    state.length++
  }

  /**
   * A larger filter uses more bits of the same hashes. Repeating the old filter therefore keeps its keys, and
   * leaves it equally full.
   */
  growTo(limits: TableLimits): void {
    const { region, state, wordCount } = this
    const newWordCount = this.capacityWords(limits)
    if (state.length === 0) return
    region.copyBeforeWrite(wordCount, newWordCount - wordCount)
    for (let at = wordCount; at < newWordCount; at += wordCount) region.words.copyWithin(at, 0, wordCount)
    state.length *= newWordCount / wordCount
  }

  private get wordCount(): number {
    return this.capacityWords(this.memory.capacity.limits)
  }

  /** Returns the positions of a key's bits within a filter. */
  private bitsOf({ memory, offset, wordCount }: RecordView): number[] {
    const hash = this.memory.hashing.hashWords(memory.words, offset, wordCount)
    // Double hashing (Kirsch and Mitzenmacher, 2006).
    const step = Math.imul(hash ^ (hash >>> 16), 0x85ebca6b) | 1
    const mask = (this.wordCount / FILTERS.length) * 32 - 1
    return Array.from({ length: BITS_PER_KEY }, (_, i) => (hash + Math.imul(i, step)) & mask)
  }
}

function wordOf(filter: number, bit: number): number {
  return (bit >>> 5) * FILTERS.length + filter
}
