// Arrays of checksummed records of a fixed size, which hold the lines of the feed (feed.ts, presence.ts).

import { bufferIndexOf, type Store } from '../table/store.ts'

type RingExtent = { readonly oldestSequence: number; readonly length: number; readonly capacity: number }

/** An array of records in one buffer of the table. Only the state machine writes it. */
export class RecordArray {
  readonly words: Int32Array<SharedArrayBuffer>
  private readonly store: Store
  private readonly bufferIndex: number
  private readonly recordWords: number

  constructor(store: Store, buffer: Parameters<typeof bufferIndexOf>[0], recordWords: number) {
    this.words = new Int32Array(store.buffers[buffer])
    this.store = store
    this.bufferIndex = bufferIndexOf(buffer)
    this.recordWords = recordWords
  }

  /** Returns a view of a record. */
  get(index: number): Int32Array {
    return this.words.subarray(index * this.recordWords, (index + 1) * this.recordWords)
  }

  set(index: number, record: ArrayLike<number>): void {
    const { cow } = this.store
    const at = index * this.recordWords
    if (cow.isSnapshotActive) cow.copyBeforeWrite(this.bufferIndex, at * 4, (at + this.recordWords) * 4)
    this.words.set(record, at)
  }

  /**
   * Copies the records of a ring to their places in a larger one. Each new place is the old one or lies
   * beyond the old ring, so readers and a running snapshot are not disturbed.
   */
  growRing({ oldestSequence, length, capacity }: RingExtent, newCapacity: number): void {
    const { words, recordWords } = this
    for (let sequence = oldestSequence; sequence < length; sequence++) {
      const at = (sequence % capacity) * recordWords
      words.copyWithin((sequence % newCapacity) * recordWords, at, at + recordWords)
    }
  }
}

/**
 * Returns the checksum for word 0 of a record. It lets a reader detect a record that is being overwritten, or
 * is not yet loaded from a snapshot.
 */
export function checksumOf(record: Int32Array, sequence: number): number {
  let hash = sequence ^ 0x9e3779b1
  for (let i = 1; i < record.length; i++) hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca6b) ^ record[i]!
  return Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
}
