// Arrays and pools of declared records (records/record.ts) in the swarm table. Any thread can read them. Only
// the state machine writes, and it gets a writable view only from `edit`, which does the copy-on-write.

import type { TABLE_STATE } from '../records/control.ts'
import type { int32 } from '../records/fields.ts'
import {
  type ApartStorage,
  clearRecord,
  copyRecord,
  type EditableView,
  type EditableViewOf,
  type Fields,
  isZero,
  memoryOf,
  type RecordMemory,
  type RecordType,
  type RecordView,
  type View,
} from '../records/record.ts'
import type { TableLimits } from './limits.ts'
import type { Region, TableMemory } from './memory.ts'

/** Returns the maximum number of records. */
export type CapacityOf = (limits: TableLimits) => number

export class RecordArray<F extends Fields> {
  declare readonly region: Region
  declare readonly state: EditableViewOf<typeof TABLE_STATE>
  /** The values of the record's `apart` field, if it has one. */
  declare readonly apart: RecordArray<Fields> | null
  declare protected readonly tableMemory: TableMemory
  declare protected readonly capacityOf: CapacityOf
  declare protected readonly wordCount: number
  declare private readonly record: RecordType<F>
  declare private readonly memory: RecordMemory
  declare private readonly sharedView: { offset: number }

  constructor(tableMemory: TableMemory, name: string, record: RecordType<F>, capacityOf: CapacityOf) {
    this.tableMemory = tableMemory
    this.record = record
    this.capacityOf = capacityOf
    this.wordCount = record.wordCount
    this.state = tableMemory.claimTableState()
    this.region = tableMemory.claimRegion(name, {
      capacityWords: (limits) => capacityOf(limits) * record.wordCount,
      usedWords: () => this.state.highWater * record.wordCount,
    })
    const [field, { apartType } = {}] = Object.entries(record.fields).find(([, each]) => each.apartType) ?? []
    this.apart = apartType ? new RecordArray(tableMemory, `${name}.${field}`, apartType, capacityOf) : null
    this.memory = memoryOf(this.region.words, this.apart && apartStorageOf(this.apart, record.wordCount))
    this.sharedView = this.read(0)
  }

  get capacity(): number {
    return this.capacityOf(this.tableMemory.capacity.limits)
  }

  /** Returns a new view of a record. */
  read(index: number): View<F> {
    return this.record.at(this.memory, index * this.wordCount)
  }

  /** Like `read`, but does not allocate. The view shows another record after the next call. */
  peek(index: number): View<F> {
    this.sharedView.offset = index * this.wordCount
    return this.sharedView as View<F>
  }

  indexOf(record: View<F>): number {
    return record.offset / this.wordCount
  }

  /** Returns the view for writing. Call it again in each log entry, because a snapshot may have begun. */
  edit(record: View<F>): EditableView<F> {
    this.region.copyBeforeWrite(record.offset, this.wordCount)
    return record as EditableView<F>
  }

  /** Like `edit`, for a record that may never have been written. */
  editAt(index: number): EditableView<F> {
    if (index >= this.state.highWater) this.state.highWater = index + 1
    return this.edit(this.read(index))
  }

  /** Sets all fields of a record to zero. */
  clear(record: View<F>): void {
    clearRecord(this.edit(record))
    this.memory.apart?.set(record.offset, null)
  }
}

/** Stores the `apart` field of records that have `ownerWords` words. A value of all zeros counts as none. */
function apartStorageOf(values: RecordArray<Fields>, ownerWords: number): ApartStorage {
  const get = (offset: number): RecordView | null => {
    const index = offset / ownerWords
    return index >= values.state.highWater || isZero(values.peek(index)) ? null : values.read(index)
  }
  return {
    get,
    set(offset, value) {
      if (value !== null) copyRecord(value, values.editAt(offset / ownerWords))
      else if (get(offset) !== null) values.clear(values.read(offset / ownerWords))
    },
  }
}

/** A record whose first field links it to another one: that record's index + 1, or 0 for none. */
export type LinkedFields = Fields & { readonly next: typeof int32 }

/** An array whose records are allocated and freed. A free record is zero, except for `next`. */
export class RecordPool<F extends LinkedFields> extends RecordArray<F> {
  /** Returns a record with all fields zero, or null if the pool is full. */
  allocate(): EditableView<F> | null {
    const { state } = this
    if (state.count >= this.capacity) return null
    const record = this.editAt(state.firstFree === 0 ? state.highWater : state.firstFree - 1)
    state.firstFree = this.region.words[record.offset]!
    this.region.words[record.offset] = 0
    state.count++
    return record
  }

  free(record: View<F>): void {
    const { state } = this
    this.clear(record)
    this.region.words[record.offset] = state.firstFree
    state.firstFree = this.indexOf(record) + 1
    state.count--
  }

  /** True unless the record is free. A record in use must have a field that is not zero, besides `next`. */
  isInUse(record: View<F>): boolean {
    return !isZero(record, 1)
  }

  /** Yields the records in use with an index from `first` up to, but not including, `end`. */
  *recordsInUse(first = 0, end = Number.POSITIVE_INFINITY): Generator<View<F>> {
    for (let index = first; index < Math.min(end, this.state.highWater); index++)
      if (this.isInUse(this.peek(index))) yield this.read(index)
  }
}
