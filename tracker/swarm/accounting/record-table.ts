// A hash table of fixed-size records in one buffer of the swarm table. Only the state machine writes it. The
// buffer holds one chain head per record of capacity, then `extraWords` for the table's owner, then the
// records. Word 0 of a record links to the next one in its chain or in the free list (number + 1), and the
// key follows. Several records may have the same key.

import { type RecordTableLayout, recordTableWordCount } from '../table/layout.ts'
import type { TableLimits } from '../table/limits.ts'
import { bufferIndexOf, type Store } from '../table/store.ts'
import { growChains } from './grow-chains.ts'

/** Offsets of a table's state, relative to its `controlOffset`. */
const HIGH_WATER_OFFSET = 0
const FREE_LIST_OFFSET = 1
const COUNT_OFFSET = 2
/** Maximum length of a chain that a lookup follows. Only a read that races with the writer can reach it. */
const MAX_CHAIN_STEPS = 4096

export class RecordTable {
  readonly words: Int32Array<SharedArrayBuffer>
  private readonly store: Store
  private readonly keyWords: number
  private readonly bufferIndex: number
  private readonly layoutOf: (limits: TableLimits) => RecordTableLayout
  private cached: { readonly limits: TableLimits; readonly layout: RecordTableLayout } | null = null

  constructor(store: Store, layoutOf: (limits: TableLimits) => RecordTableLayout, keyWords: number) {
    this.store = store
    this.layoutOf = layoutOf
    this.keyWords = keyWords
    this.words = new Int32Array(store.buffers[this.layout.buffer])
    this.bufferIndex = bufferIndexOf(this.layout.buffer)
  }

  get layout(): RecordTableLayout {
    const { limits } = this.store
    if (this.cached?.limits !== limits) this.cached = { limits, layout: this.layoutOf(limits) }
    return this.cached.layout
  }

  private get firstRecordOffset(): number {
    return recordTableWordCount(this.layout, 0)
  }

  get count(): number {
    return this.store.controlWords[this.layout.controlOffset + COUNT_OFFSET]!
  }

  /** Number of records that have ever been used. Free records are all zero, except for word 0. */
  get highWaterMark(): number {
    return this.store.controlWords[this.layout.controlOffset + HIGH_WATER_OFFSET]!
  }

  /** Returns the word offset of the record with this 0-based number. */
  offsetOf(number: number): number {
    return this.firstRecordOffset + number * this.layout.recordWords
  }

  /** Returns the offsets of the records with the key at key[at..], oldest first. */
  find(key: Int32Array, at: number): number[] {
    const { words, keyWords } = this
    const found: number[] = []
    let link = this.count === 0 ? 0 : words[this.headOffsetOf(key, at)]!
    for (let steps = 0; link !== 0 && steps < MAX_CHAIN_STEPS; steps++) {
      const record = this.offsetOf(link - 1)
      let i = 0
      while (i < keyWords && words[record + 1 + i] === key[at + i]) i++
      if (i === keyWords) found.push(record)
      link = words[record]!
    }
    return found.reverse()
  }

  /** Adds a zeroed record with the key at key[at..]. Returns its offset, or -1 if the table is full. */
  insert(key: Int32Array, at: number): number {
    const { words, layout } = this
    const c = this.store.controlWords
    if (this.count >= layout.capacity) return -1
    const free = c[layout.controlOffset + FREE_LIST_OFFSET]!
    const link = free === 0 ? ++c[layout.controlOffset + HIGH_WATER_OFFSET]! : free
    const record = this.offsetOf(link - 1)
    const head = this.headOffsetOf(key, at)
    c[layout.controlOffset + FREE_LIST_OFFSET] = words[record]!
    c[layout.controlOffset + COUNT_OFFSET]!++
    this.copyBeforeWrite(record, layout.recordWords)
    this.copyBeforeWrite(head, 1)
    words[record] = words[head]!
    for (let i = 0; i < this.keyWords; i++) words[record + 1 + i] = key[at + i]!
    words[head] = link
    return record
  }

  remove(record: number): void {
    const { words, layout } = this
    const c = this.store.controlWords
    const link = (record - this.firstRecordOffset) / layout.recordWords + 1
    let previous = this.headOffsetOf(words, record + 1)
    while (words[previous] !== link) previous = this.offsetOf(words[previous]! - 1)
    this.copyBeforeWrite(previous, 1)
    this.copyBeforeWrite(record, layout.recordWords)
    words[previous] = words[record]!
    words.fill(0, record, record + layout.recordWords)
    words[record] = c[layout.controlOffset + FREE_LIST_OFFSET]!
    c[layout.controlOffset + FREE_LIST_OFFSET] = link
    c[layout.controlOffset + COUNT_OFFSET]!--
  }

  /**
   * Gives the record with this 0-based number the content that it has in another table: all its words except
   * the link. A table that is written this way has no free list.
   */
  overwrite(number: number, content: Int32Array): void {
    const { words, layout } = this
    const c = this.store.controlWords
    const record = this.offsetOf(number)
    const old = words.subarray(record + 1, record + layout.recordWords)
    if (old.every((word, i) => word === content[i])) return
    if (old.some((word) => word !== 0)) this.remove(record)
    c[layout.controlOffset + HIGH_WATER_OFFSET] = Math.max(this.highWaterMark, number + 1)
    c[layout.controlOffset + FREE_LIST_OFFSET] = number + 1
    if (content.some((word) => word !== 0)) words.set(content, this.insert(content, 0) + 1)
    c[layout.controlOffset + FREE_LIST_OFFSET] = 0
  }

  /** Converts the table from the layout for `oldLimits` to the current one. The extra words become zero. */
  growFrom(oldLimits: TableLimits): void {
    const { words, layout, highWaterMark } = this
    const old = this.layoutOf(oldLimits)
    growChains(
      {
        words,
        recordWords: layout.recordWords,
        highWaterMark,
        headOffsetOf: (record) => this.headOffsetOf(words, record + 1),
        copyBeforeWrite: (from, count) => this.copyBeforeWrite(from, count),
      },
      { chainCount: old.capacity, firstRecordOffset: recordTableWordCount(old, 0) },
      this.firstRecordOffset,
    )
  }

  /** Call before modifying words, to preserve them for a running snapshot. */
  copyBeforeWrite(from: number, count: number): void {
    const { cow } = this.store
    if (cow.isSnapshotActive) cow.copyBeforeWrite(this.bufferIndex, from * 4, (from + count) * 4)
  }

  private headOffsetOf(key: Int32Array, at: number): number {
    return this.store.hashing.hashWords(key, at, this.keyWords) & (this.layout.capacity - 1)
  }
}
