// The transfer feed: a replicated ring buffer of everything that was credited to passkeys. The state machine
// appends to it, so every replica has the same record under the same sequence number. A full ring overwrites
// its oldest record. Any thread can read it.
//
// A record in `transferFeed` has 20 words (TRANSFER_FEED_RECORD_WORDS):
//   0      checksum of the other words, the sequence number and the time
//   1      1 if the download was completed | the sequence number at its origin << 1
//   2      seed time in seconds | the serial of its origin << 19
//   3-7    info_hash
//   8-15   name of the passkey in UTF-8, zero-padded
//   16-17  bytes downloaded (float64)
//   18-19  bytes uploaded (float64)
//
// Only a record that a removed shard handed over has an origin (tracker/swarm/slots/hand-over.ts).
// `transferTimes` has the Unix time of each record, or 0 if it is unknown.

import { decodeName } from '../credentials/credentials.ts'
import {
  CTRL_FEED_LENGTH_AT_LOSS_OFFSET,
  CTRL_FEED_LOSSES_OFFSET,
  CTRL_FEED_START_OFFSET,
  CTRL_TRANSFER_FEED_LENGTH_OFFSET,
  TRANSFER_FEED_RECORD_WORDS as RECORD_WORDS,
  transferFeedCapacity,
} from '../table/layout.ts'
import type { Store } from '../table/store.ts'
import { checksumOf, RecordArray } from './record-array.ts'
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
  /** Unix time in seconds. Absent if the record is older than cluster version 9. */
  readonly time?: number
  /** An unsigned 32-bit checksum of the record and its sequence number. */
  readonly checksum: number
  readonly origin?: TransferOrigin
}

export class TransferFeed {
  private readonly store: Store
  private readonly ring: RecordArray
  private readonly times: RecordArray
  private readonly record = new Int32Array(RECORD_WORDS)
  private readonly recordAsFloat64 = new Float64Array(this.record.buffer)

  constructor(store: Store) {
    this.store = store
    this.ring = new RecordArray(store, 'transferFeed', RECORD_WORDS)
    this.times = new RecordArray(store, 'transferTimes', 1)
  }

  get capacity(): number {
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

  /** Copies the retained records to their places in a larger ring. Replica thread only. */
  prepareGrowth(newCapacity: number): void {
    this.ring.growRing(this, newCapacity)
    this.times.growRing(this, newCapacity)
    this.store.controlAsFloat64[CTRL_FEED_START_OFFSET / 2] = this.oldestSequence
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
    this.appendRecord(this.store.unixSeconds)
  }

  /** Returns a copy of the retained records from sequence number `first` up to, but not including, `end`. */
  copyRecords(first: number, end: number): Int32Array {
    const words = new Int32Array((end - first) * RECORD_WORDS)
    for (let sequence = first; sequence < end; sequence++)
      words.set(this.ring.get(sequence % this.capacity), (sequence - first) * RECORD_WORDS)
    return words
  }

  /**
   * Appends the record at the start of `words`, which comes from another shard's feed. Replica thread only.
   */
  appendHandedOver(words: Int32Array, { serial, sequence }: TransferOrigin, time = 0): void {
    const { record } = this
    record.set(words.subarray(0, RECORD_WORDS))
    record[COMPLETED_OFFSET]! |= (sequence % ORIGIN_SEQUENCE_MODULUS) << 1
    record[SEED_SECONDS_OFFSET]! |= ((serial % ORIGIN_SERIAL_MODULUS) + 1) << SEED_SECONDS_BITS
    this.appendRecord(this.store.supportsSiteRules ? time : 0)
  }

  private appendRecord(time: number): void {
    const { record, length, store, capacity } = this
    record[0] = checksumOf(record, length) ^ time
    this.ring.set(length % capacity, record)
    this.times.set(length % capacity, [time])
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
      record.set(this.ring.get(sequence % this.capacity))
      const time = this.times.words[sequence % this.capacity]! >>> 0
      if (record[0] !== (checksumOf(record, sequence) ^ time)) break
      const serial = (record[SEED_SECONDS_OFFSET]! >>> SEED_SECONDS_BITS) - 1
      transfers.push({
        name: decodeName(record, NAME_OFFSET),
        ...(time !== 0 && { time }),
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
}
