// The transfer feed: a replicated ring buffer of everything that was credited to passkeys. The state machine
// appends to it, so every replica has the same record under the same sequence number. A full ring overwrites
// its oldest record. Any thread can read it.
//
// A record in `transferFeed` has 20 words (TRANSFER_FEED_RECORD_WORDS):
//   0      checksum of the other words and the sequence number
//   1      1 if the download was completed | the sequence number at its origin << 1
//   2      seed time in seconds | the serial of its origin << 19
//   3-7    info_hash
//   8-15   name of the passkey in UTF-8, zero-padded
//   16-17  bytes downloaded (float64)
//   18-19  bytes uploaded (float64)
//
// Only a record that a removed shard handed over has an origin (tracker/swarm/slots/hand-over.ts).
//
// The checksum lets a reader detect a record that is being overwritten, or is not yet loaded from a snapshot.

import {
  CTRL_FEED_LENGTH_AT_LOSS_OFFSET,
  CTRL_FEED_LOSSES_OFFSET,
  CTRL_FEED_START_OFFSET,
  CTRL_TRANSFER_FEED_LENGTH_OFFSET,
  TRANSFER_FEED_RECORD_WORDS as RECORD_WORDS,
  type TableLimits,
  transferFeedCapacity,
} from '../table/layout.ts'
import { bufferIndexOf, type Store } from '../table/store.ts'
import type { Credit } from './sessions.ts'

const COMPLETED_OFFSET = 1
const SEED_SECONDS_OFFSET = 2
const INFO_HASH_OFFSET = 3
const NAME_OFFSET = 8
const DOWNLOADED_OFFSET = 16
const UPLOADED_OFFSET = 18
const SEED_SECONDS_BITS = 19
/** A record stores the serial and the sequence number of its origin modulo these numbers. */
const ORIGIN_SERIAL_MODULUS = 2 ** (32 - SEED_SECONDS_BITS) - 1
const ORIGIN_SEQUENCE_MODULUS = 2 ** 31
const FEED_BUFFER_INDEX = bufferIndexOf('transferFeed')

/** The removed shard that credited a transfer, and the transfer's sequence number in that shard's feed. */
type TransferOrigin = { readonly serial: number; readonly sequence: number }

/** What one announce added to a user's statistics for a torrent. */
export type Transfer = {
  readonly name: string
  readonly infoHash: Uint8Array
  readonly downloadedBytes: number
  readonly uploadedBytes: number
  readonly completed: boolean
  readonly seedSeconds: number
  /** An unsigned 32-bit checksum of the record and its sequence number. */
  readonly checksum: number
  readonly origin?: TransferOrigin
}

export class TransferFeed {
  private readonly store: Store
  private readonly ring: Int32Array<SharedArrayBuffer>
  private readonly record = new Int32Array(RECORD_WORDS)
  private readonly recordAsFloat64 = new Float64Array(this.record.buffer)

  constructor(store: Store) {
    this.store = store
    this.ring = new Int32Array(store.buffers.transferFeed)
  }

  private get capacity(): number {
    return transferFeedCapacity(this.store.limits)
  }

  /** Number of records ever appended, which is the sequence number of the next one. */
  get length(): number {
    return this.store.controlAsFloat64[CTRL_TRANSFER_FEED_LENGTH_OFFSET / 2]!
  }

  /** Sequence number of the oldest retained record. */
  get oldestSequence(): number {
    return Math.max(this.length - this.capacity, this.store.controlAsFloat64[CTRL_FEED_START_OFFSET / 2]!)
  }

  /** Rises with each forced recovery and forced removal of a shard, which may have lost records. */
  get lossNumber(): number {
    return this.store.controlWords[CTRL_FEED_LOSSES_OFFSET]! >>> 0
  }

  get lengthAtLastLoss(): number {
    return this.store.controlAsFloat64[CTRL_FEED_LENGTH_AT_LOSS_OFFSET / 2]!
  }

  /**
   * Makes every existing cursor fail once. A recovery passes its Unix time, because it may have discarded
   * earlier losses, whose numbers are in cursors. Replica thread only.
   */
  recordLoss(minNumber = 0): void {
    this.store.controlAsFloat64[CTRL_FEED_LENGTH_AT_LOSS_OFFSET / 2] = this.length
    this.store.controlWords[CTRL_FEED_LOSSES_OFFSET] = Math.max(this.lossNumber + 1, minNumber)
  }

  /**
   * Copies the retained records to their places in the larger ring of `newLimits`. Each new place is the old
   * one or lies beyond the old ring, so readers and a running snapshot are not disturbed. Replica thread
   * only.
   */
  prepareGrowth(newLimits: TableLimits): void {
    const { oldestSequence, length, capacity } = this
    const newCapacity = transferFeedCapacity(newLimits)
    for (let sequence = oldestSequence; sequence < length; sequence++) {
      const at = (sequence % capacity) * RECORD_WORDS
      this.ring.copyWithin((sequence % newCapacity) * RECORD_WORDS, at, at + RECORD_WORDS)
    }
    this.store.controlAsFloat64[CTRL_FEED_START_OFFSET / 2] = oldestSequence
  }

  /** Appends a record. `name` has eight words and `infoHash` five. Replica thread only. */
  append(name: Int32Array, infoHash: Int32Array, credit: Credit): void {
    const { record, recordAsFloat64 } = this
    record[COMPLETED_OFFSET] = credit.completed ? 1 : 0
    record[SEED_SECONDS_OFFSET] = credit.seedSeconds
    record.set(infoHash, INFO_HASH_OFFSET)
    record.set(name, NAME_OFFSET)
    recordAsFloat64[DOWNLOADED_OFFSET / 2] = credit.downloaded
    recordAsFloat64[UPLOADED_OFFSET / 2] = credit.uploaded
    this.appendRecord()
  }

  /** Returns a copy of the retained records from sequence number `first` up to, but not including, `end`. */
  copyRecords(first: number, end: number): Int32Array {
    const words = new Int32Array((end - first) * RECORD_WORDS)
    for (let sequence = first; sequence < end; sequence++) {
      const at = (sequence % this.capacity) * RECORD_WORDS
      words.set(this.ring.subarray(at, at + RECORD_WORDS), (sequence - first) * RECORD_WORDS)
    }
    return words
  }

  /**
   * Appends the record at the start of `words`, which comes from another shard's feed. Replica thread only.
   */
  appendHandedOver(words: Int32Array, { serial, sequence }: TransferOrigin): void {
    const { record } = this
    record.set(words.subarray(0, RECORD_WORDS))
    record[COMPLETED_OFFSET]! |= (sequence % ORIGIN_SEQUENCE_MODULUS) << 1
    record[SEED_SECONDS_OFFSET]! |= ((serial % ORIGIN_SERIAL_MODULUS) + 1) << SEED_SECONDS_BITS
    this.appendRecord()
  }

  private appendRecord(): void {
    const { record, length, store } = this
    record[0] = this.checksumAt(length)
    const at = (length % this.capacity) * RECORD_WORDS
    if (store.cow.isSnapshotActive)
      store.cow.copyBeforeWrite(FEED_BUFFER_INDEX, at * 4, (at + RECORD_WORDS) * 4)
    this.ring.set(record, at)
    store.controlAsFloat64[CTRL_TRANSFER_FEED_LENGTH_OFFSET / 2] = length + 1
  }

  /**
   * Returns up to `limit` consecutive records from sequence number `from` on. It ends at the first record
   * that is not readable, so the result is empty if `from` is before `oldestSequence` or not yet applied.
   */
  read(from: number, limit: number): Transfer[] {
    const { record, recordAsFloat64 } = this
    const transfers: Transfer[] = []
    const end = from < this.oldestSequence ? from : Math.min(this.length, from + limit)
    for (let sequence = from; sequence < end; sequence++) {
      const at = (sequence % this.capacity) * RECORD_WORDS
      record.set(this.ring.subarray(at, at + RECORD_WORDS))
      if (record[0] !== this.checksumAt(sequence)) break
      const bytes = Buffer.from(record.buffer)
      const serial = (record[SEED_SECONDS_OFFSET]! >>> SEED_SECONDS_BITS) - 1
      transfers.push({
        name: bytes.toString('utf8', NAME_OFFSET * 4, DOWNLOADED_OFFSET * 4).replace(/\0+$/, ''),
        infoHash: new Uint8Array(record.slice(INFO_HASH_OFFSET, NAME_OFFSET).buffer),
        downloadedBytes: recordAsFloat64[DOWNLOADED_OFFSET / 2]!,
        uploadedBytes: recordAsFloat64[UPLOADED_OFFSET / 2]!,
        completed: (record[COMPLETED_OFFSET]! & 1) === 1,
        seedSeconds: record[SEED_SECONDS_OFFSET]! & (2 ** SEED_SECONDS_BITS - 1),
        ...(serial < 0 ? {} : { origin: { serial, sequence: record[COMPLETED_OFFSET]! >>> 1 } }),
        checksum: record[0] >>> 0,
      })
    }
    return transfers
  }

  private checksumAt(sequence: number): number {
    let hash = sequence ^ 0x9e3779b1
    for (let i = 1; i < RECORD_WORDS; i++) {
      hash = Math.imul(hash ^ (hash >>> 15), 0x85ebca6b) ^ this.record[i]!
    }
    return Math.imul(hash ^ (hash >>> 13), 0xc2b2ae35)
  }
}
