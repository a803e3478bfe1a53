// A ring of declared records with sequence numbers. A full ring overwrites its oldest record.

import type { int32 } from '../records/fields.ts'
import {
  copyRecord,
  type EditableRecord,
  type EditableView,
  type Fields,
  type RecordType,
  type RecordView,
} from '../records/record.ts'
import type { TableLimits } from './limits.ts'
import type { GrowingPart, TableMemory } from './memory.ts'
import { type CapacityOf, RecordArray } from './record-array.ts'

/** A record whose first field is a checksum of the others. */
type ChecksummedFields = Fields & { readonly checksum: typeof int32 }

export class RecordRing<F extends ChecksummedFields> extends RecordArray<F> implements GrowingPart {
  /** `capacityOf` must return a power of two. */
  constructor(memory: TableMemory, name: string, record: RecordType<F>, capacityOf: CapacityOf) {
    super(memory, name, record, capacityOf)
    memory.growingParts.push(this)
  }

  /** The number of records ever appended, which is the sequence number of the next one. */
  get length(): number {
    return this.state.length
  }

  /** The sequence number of the oldest retained record. */
  get oldestSequence(): number {
    return Math.max(this.length - this.capacity, this.state.oldestAtGrowth)
  }

  /** Sets the checksum of a record, and appends a copy. Sequence numbers that it skips are not readable. */
  append(record: EditableView<F>, sequence = this.length): void {
    setChecksum(record, sequence)
    copyRecord(record, this.editAt(sequence % this.capacity))
    this.state.length = sequence + 1
  }

  /** Copies a record to `into`. Returns false if the ring does not have it, or is overwriting it. */
  tryRead(sequence: number, into: EditableView<F>): boolean {
    return sequence < this.length && tryCopyChecksummed(this.peek(sequence % this.capacity), sequence, into)
  }

  /** A record's new place is its old one or lies beyond the old ring, so readers are not disturbed. */
  growTo(limits: TableLimits): void {
    const { capacity, oldestSequence, length } = this
    const newCapacity = this.capacityOf(limits)
    if (newCapacity === capacity) return
    for (let sequence = oldestSequence; sequence < length; sequence++)
      copyRecord(this.peek(sequence % capacity), this.editAt(sequence % newCapacity))
    this.state.oldestAtGrowth = oldestSequence
  }
}

/**
 * Sets a record's first word to a checksum of the others and of its `position`, such as a sequence number.
 */
export function setChecksum(record: EditableRecord, position: number): void {
  record.memory.words[record.offset] = checksumOf(record, position)
}

function checksumOf({ memory: { words }, offset, wordCount }: RecordView, position: number): number {
  let hash = position ^ 0x9e3779b1
  for (let i = 1; i < wordCount; i++) hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca6b) ^ words[offset + i]!
  return Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
}

/**
 * Copies a record on any thread. Returns false if it is being written, or is not yet loaded from a snapshot.
 */
export function tryCopyChecksummed(from: RecordView, position: number, into: EditableRecord): boolean {
  copyRecord(from, into)
  return into.memory.words[into.offset] === checksumOf(into, position)
}
