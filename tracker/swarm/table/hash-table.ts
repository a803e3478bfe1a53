// A hash table of declared records. A record starts with `next` and the fields of the key. Several records
// may have the same key. Records never move, so their indexes stay valid when the table grows.
//
// A lookup on another thread than the state machine's may miss a record while its chain is being changed.

import { invariant } from '@skep/wire/invariant.ts'
import {
  copyRecord,
  copyWords,
  type EditableView,
  type Fields,
  type ReadonlyWords,
  type RecordType,
  type View,
  wordsOf,
} from '../records/record.ts'
import type { TableLimits } from './limits.ts'
import type { GrowingPart, Region, TableMemory } from './memory.ts'
import { type CapacityOf, type LinkedFields, RecordPool } from './record-array.ts'

/** The word of a record at which its key starts. */
const KEY_OFFSET = 1
/** Maximum length of a chain that a lookup follows. Only a read that races with the writer can reach it. */
const MAX_CHAIN_STEPS = 4096

export class HashTable<F extends LinkedFields, K extends Fields>
  extends RecordPool<F>
  implements GrowingPart
{
  /** One word per record of capacity: the index + 1 of the newest record in that chain, or 0. */
  declare readonly chains: Region
  declare private readonly keyType: RecordType<K>

  /** `capacityOf` must return a power of two. */
  constructor(
    memory: TableMemory,
    name: string,
    record: RecordType<F>,
    key: RecordType<K>,
    capacityOf: CapacityOf,
  ) {
    super(memory, name, record, capacityOf)
    this.keyType = key
    this.chains = memory.claimRegion(`${name}.chains`, {
      capacityWords: capacityOf,
      usedWords: () => (this.state.highWater === 0 ? 0 : this.capacity),
      isSparse: true,
    })
    memory.growingParts.push(this)
  }

  /** Returns the key of a record of this type, which may also be outside the table. */
  keyOf(record: View<F>): View<K> {
    return this.keyType.at(record.memory, record.offset + KEY_OFFSET)
  }

  /**
   * Returns the index of the newest record with the key, or -1. With `after`, it continues with the records
   * that are older than the one with that index. It does not allocate.
   */
  findIndex(key: View<K>, after = -1): number {
    const { wordCount, region } = this
    const { words } = region
    const { memory, offset } = key
    const keyWords = this.keyType.wordCount
    let link = after < 0 ? this.chains.words[this.chainOf(memory.words, offset)]! : words[after * wordCount]!
    for (let steps = 0; link !== 0 && steps < MAX_CHAIN_STEPS; steps++) {
      const at = (link - 1) * wordCount
      let i = 0
      while (i < keyWords && words[at + KEY_OFFSET + i] === memory.words[offset + i]) i++
      if (i === keyWords) return link - 1
      link = words[at]!
    }
    return -1
  }

  /** Returns the newest record with the key, or null. */
  find(key: View<K>): View<F> | null {
    const index = this.findIndex(key)
    return index < 0 ? null : this.read(index)
  }

  /** Returns all records with the key, or only those that are older than `newer`. The oldest comes first. */
  findAll(key: View<K>, newer?: View<F>): View<F>[] {
    const found: View<F>[] = []
    let index = newer ? this.indexOf(newer) : -1
    while ((index = this.findIndex(key, index)) >= 0) found.push(this.read(index))
    return found.reverse()
  }

  /** Adds a record with the key, whose other fields are zero. Returns null if the table is full. */
  insert(key: View<K>): EditableView<F> | null {
    const record = this.allocate()
    if (record === null) return null
    copyWords(key.memory.words, key.offset, this.region.words, record.offset + KEY_OFFSET, key.wordCount)
    this.link(record.offset)
    return record
  }

  /** Adds a copy of a record that is outside the table. Returns null if the table is full. */
  insertCopy(source: View<F>): EditableView<F> | null {
    const record = this.allocate()
    if (record === null) return null
    copyRecord(source, record)
    this.link(record.offset)
    return record
  }

  remove(record: View<F>): void {
    this.unlink(record.offset)
    this.free(record)
  }

  /** Lets `change` modify a record's key. The record becomes the newest one with its new key. */
  changeKey(record: View<F>, change: (record: EditableView<F>) => void): void {
    this.unlink(record.offset)
    change(this.edit(record))
    this.link(record.offset)
  }

  /**
   * Makes the record with this index a copy of `source`, which comes from another table and may be free. A
   * table that is written this way has no list of free records.
   */
  overwrite(index: number, source: View<F>): void {
    const { state } = this
    const record = this.editAt(index)
    const content = wordsOf(source).subarray(KEY_OFFSET)
    if (content.every((word, i) => word === this.region.words[record.offset + KEY_OFFSET + i])) return
    if (this.isInUse(record)) this.remove(record)
    state.firstFree = 0
    this.clear(record)
    if (!this.isInUse(source)) return
    copyRecord(source, record)
    state.count++
    this.link(record.offset)
  }

  /** Splits each chain. Its records keep their order. */
  growTo(limits: TableLimits): void {
    const { capacity, chains, wordCount } = this
    const newCapacity = this.capacityOf(limits)
    if (newCapacity === capacity || this.state.count === 0) return
    const offsets: number[] = []
    for (let chain = 0; chain < capacity; chain++) {
      if (chains.words[chain] === 0) continue
      for (let link = chains.words[chain]!; link !== 0; link = this.region.words[offsets.at(-1)!]!)
        offsets.push((link - 1) * wordCount)
      writeWord(chains, chain, 0)
      // A record's new chain is its old one or lies beyond all old ones, so no record is visited twice.
      while (offsets.length > 0) this.link(offsets.pop()!, newCapacity)
    }
  }

  /** Puts the record at this word offset first in its chain. */
  private link(offset: number, chainCount = this.capacity): void {
    const { region, chains } = this
    const chain = this.chainOf(region.words, offset + KEY_OFFSET, chainCount)
    writeWord(region, offset, chains.words[chain]!)
    writeWord(chains, chain, offset / this.wordCount + 1)
  }

  private unlink(offset: number): void {
    const { region, chains, wordCount } = this
    const { words } = region
    const chain = this.chainOf(words, offset + KEY_OFFSET)
    const offsetOf = (link: number): number => (link - 1) * wordCount
    let previous = offsetOf(chains.words[chain]!)
    if (previous === offset) return void writeWord(chains, chain, words[offset]!)
    while (previous >= 0 && offsetOf(words[previous]!) !== offset) previous = offsetOf(words[previous]!)
    invariant(previous >= 0, 'a record is in the chain of its key', offset)
    writeWord(region, previous, words[offset]!)
  }

  private chainOf(words: ReadonlyWords, keyOffset: number, chainCount = this.capacity): number {
    return this.tableMemory.hashing.hashWords(words, keyOffset, this.keyType.wordCount) & (chainCount - 1)
  }
}

function writeWord(region: Region, at: number, value: number): void {
  region.copyBeforeWrite(at, 1)
  region.words[at] = value
}
