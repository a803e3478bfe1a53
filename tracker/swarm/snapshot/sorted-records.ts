// A list of records of one size, which is sorted in steps. `Array.sort` cannot pause, and takes a second for
// a million records. This is a radix sort that starts with the most significant byte.

import { RECORDS_PER_STEP, StepMeter } from '@skep/wire/steps.ts'

const MAX_RECORDS_FOR_INSERTION_SORT = 24

export class SortedRecords {
  count = 0
  /** The records, in the order in which they were added. */
  words = new Int32Array()
  private bytes = new Uint8Array()
  /** The byte offset of each record. */
  private order = new Uint32Array()
  private spareOrder = new Uint32Array()
  private readonly bucketEnds = new Uint32Array(256)
  private readonly recordWords: number
  private readonly keyBytes: readonly number[]

  /** `keyBytes` are the positions of the key's bytes in a record, from the most significant one on. */
  constructor(recordWords: number, keyBytes: readonly number[]) {
    this.recordWords = recordWords
    this.keyBytes = keyBytes
  }

  /** Empties the list, and makes room for `capacity` records. */
  reset(capacity: number): void {
    this.count = 0
    if (capacity <= this.order.length) return
    this.words = new Int32Array(capacity * this.recordWords)
    this.bytes = new Uint8Array(this.words.buffer)
    this.order = new Uint32Array(capacity)
    this.spareOrder = new Uint32Array(capacity)
  }

  /** Adds a record and returns its offset in `words`. The caller must write all of its words. */
  add(): number {
    const at = this.count * this.recordWords
    this.order[this.count++] = 4 * at
    return at
  }

  /** Returns the offset in `words` of the record at this position of the sorted list. */
  offsetAt(position: number): number {
    return this.order[position]! >>> 2
  }

  /** Sorts a short list at once, which is much cheaper than `sort`. Returns false for a longer one. */
  sortIfFew(): boolean {
    if (this.count > MAX_RECORDS_FOR_INSERTION_SORT) return false
    this.sortByInsertion(0, this.count, 0)
    return true
  }

  /** Sorts the records. It yields after each step. */
  *sort(): Generator<null> {
    const { bucketEnds, keyBytes } = this
    const meter = new StepMeter()
    const ranges = [{ from: 0, to: this.count, depth: 0 }]
    while (ranges.length > 0) {
      const { from, to, depth } = ranges.pop()!
      if (depth === keyBytes.length) continue
      if (to - from <= MAX_RECORDS_FOR_INSERTION_SORT) {
        this.sortByInsertion(from, to, depth)
        if (meter.isDue(to - from)) yield null
        continue
      }
      bucketEnds.fill(0)
      for (let at = from; at < to; at += RECORDS_PER_STEP)
        if (meter.isDue(this.countBuckets(at, Math.min(to, at + RECORDS_PER_STEP), depth))) yield null
      for (let byte = 0, start = from; byte < bucketEnds.length; byte++) {
        const size = bucketEnds[byte]!
        if (size > 1) ranges.push({ from: start, to: start + size, depth: depth + 1 })
        bucketEnds[byte] = start
        start += size
      }
      for (let at = from; at < to; at += RECORDS_PER_STEP)
        if (meter.isDue(this.fillBuckets(at, Math.min(to, at + RECORDS_PER_STEP), depth))) yield null
      this.order.set(this.spareOrder.subarray(from, to), from)
    }
  }

  /** This method and the next return the number of records that they have read. */
  private countBuckets(from: number, to: number, depth: number): number {
    const { bytes, order, bucketEnds } = this
    const position = this.keyBytes[depth]!
    for (let i = from; i < to; i++) bucketEnds[bytes[order[i]! + position]!]!++
    return to - from
  }

  private fillBuckets(from: number, to: number, depth: number): number {
    const { bytes, order, spareOrder, bucketEnds } = this
    const position = this.keyBytes[depth]!
    for (let i = from; i < to; i++) spareOrder[bucketEnds[bytes[order[i]! + position]!]!++] = order[i]!
    return to - from
  }

  private sortByInsertion(from: number, to: number, depth: number): void {
    const { order } = this
    for (let i = from + 1; i < to; i++) {
      const record = order[i]!
      let j = i
      for (; j > from && this.isBefore(record, order[j - 1]!, depth); j--) order[j] = order[j - 1]!
      order[j] = record
    }
  }

  private isBefore(a: number, b: number, depth: number): boolean {
    const { bytes, keyBytes } = this
    for (let i = depth; i < keyBytes.length; i++) {
      const difference = bytes[a + keyBytes[i]!]! - bytes[b + keyBytes[i]!]!
      if (difference !== 0) return difference < 0
    }
    return false
  }
}
