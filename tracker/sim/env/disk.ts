// LogDisk on the simulator's virtual disk. The key-value store is a journal of checksummed batches in one
// file, truncated at the first incomplete one. The mark and snapshots are files too. A power failure
// therefore tears real bytes, and disk faults reach the log unchanged.

import { crc32 } from 'node:zlib'
import { diskError, type VirtualDisk } from '@skep/testing/sim/disk.ts'
import type { BlobWriter, KeyValue, LogDisk, Pair } from '../../replica/log/disk.ts'
import { MARK_SLOT_BYTES } from '../../replica/log/disk.ts'
import { LogLocked } from '../../replica/log/log.ts'

const FORMAT_FILE = 'format'
const MARK_FILE = 'mark'
const JOURNAL_FILE = 'journal'
const BLOB_DIRECTORY = 'blobs/'
/** The journal file is compacted when it is opened if it is this many bytes larger than its live data. */
const JOURNAL_WASTE_BYTES = 256 * 1024
const READ_PIECE_BYTES = 4096

/** Creates the LogDisk of one process. After a crash, create a new one. */
export const simulatedLogDisk = (disk: VirtualDisk, location: string): LogDisk => {
  let open = false
  return {
    location,
    prepareDirectory: async () => {
      const fresh = !disk.exists(FORMAT_FILE) || disk.size(FORMAT_FILE) === 0
      if (fresh) disk.write(FORMAT_FILE, 0, Buffer.from('simulated'))
      // Always sync the format file, as log/files.ts does: the process that wrote it may have died before
      // syncing.
      await disk.sync(FORMAT_FILE)
      return fresh
    },
    openStore: async () => {
      if (open) throw new LogLocked(location, 'this process')
      if (disk.fault === 'full') throw diskError('ENOSPC', 'no space left on device')
      const store = await Journal.open(disk, () => {
        open = false
      })
      open = true
      return store
    },
    readMark: () => (disk.exists(MARK_FILE) ? padBytes(disk.read(MARK_FILE)) : null),
    writeMark: (slot, bytes) => disk.write(MARK_FILE, slot * MARK_SLOT_BYTES, bytes),
    syncMark: () => disk.sync(MARK_FILE),
    createBlob: async (name) => blobWriter(disk, BLOB_DIRECTORY + name),
    readBlob: async (name) =>
      disk.exists(BLOB_DIRECTORY + name) ? pieces(disk.read(BLOB_DIRECTORY + name).slice()) : null,
    listBlobs: async () =>
      disk
        .fileNames()
        .filter((name) => name.startsWith(BLOB_DIRECTORY))
        .map((name) => name.slice(BLOB_DIRECTORY.length)),
    removeBlob: async (name) => disk.remove(BLOB_DIRECTORY + name),
    bootNumber: () => disk.boot,
    release: async () => {
      open = false
    },
    destroy: async () => {
      for (const name of disk.fileNames()) disk.remove(name)
    },
  }
}

/**
 * Pads the contents of the log's mark file to its full size of two slots, because a torn first write can
 * leave it shorter.
 */
const padBytes = (bytes: Uint8Array): Uint8Array => {
  const out = new Uint8Array(2 * MARK_SLOT_BYTES)
  out.set(bytes.subarray(0, out.length))
  return out
}

async function* pieces(bytes: Uint8Array): AsyncGenerator<Uint8Array> {
  for (let at = 0; at < bytes.length; at += READ_PIECE_BYTES) yield bytes.subarray(at, at + READ_PIECE_BYTES)
}

const blobWriter = (disk: VirtualDisk, name: string): BlobWriter => {
  const part = `${name}.part`
  disk.remove(part)
  disk.write(part, 0, new Uint8Array(0))
  return {
    write: async (parts) => {
      for (const p of parts) disk.append(part, p)
    },
    finish: async () => {
      await disk.sync(part)
      disk.rename(part, name)
    },
    abort: async () => disk.remove(part),
  }
}

/**
 * Journal-based store. A record is [payload length 4, CRC-32 4], followed by puts and deletes of the form
 * [kind 1, key length 1, value length 4, key, value].
 */
class Journal implements KeyValue {
  private readonly disk: VirtualDisk
  private readonly onClosed: () => void
  private readonly values = new Map<string, Uint8Array>()

  private constructor(disk: VirtualDisk, closed: () => void) {
    this.disk = disk
    this.onClosed = closed
  }

  static async open(disk: VirtualDisk, closed: () => void): Promise<Journal> {
    const journal = new Journal(disk, closed)
    if (!disk.exists(JOURNAL_FILE)) return journal
    const end = journal.replay(disk.read(JOURNAL_FILE))
    if (end < disk.size(JOURNAL_FILE)) disk.truncate(JOURNAL_FILE, end)
    let alive = 0
    for (const [key, value] of journal.values) alive += key.length + value.length
    if (end > alive + JOURNAL_WASTE_BYTES) await journal.rewrite()
    return journal
  }

  async write(puts: readonly Pair[], deletes: readonly Uint8Array[], sync: boolean): Promise<void> {
    const record = encodeJournalRecord(puts, deletes)
    this.disk.append(JOURNAL_FILE, record)
    this.applyRecord(record, 8)
    if (sync) await this.disk.sync(JOURNAL_FILE)
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.values.get(keyToString(key))
  }

  async *range(from: Uint8Array, to: Uint8Array): AsyncGenerator<Pair> {
    const [first, end] = [keyToString(from), keyToString(to)]
    const keys = [...this.values.keys()].filter((k) => k >= first && k < end).sort()
    for (const key of keys) yield { key: Buffer.from(key, 'latin1'), value: this.values.get(key)! }
  }

  /** No-op: deleted keys are dropped when the journal is rewritten. */
  async reclaim(): Promise<void> {}

  async close(): Promise<void> {
    this.onClosed()
  }

  /** Applies all complete records and returns the offset at which they end. */
  private replay(bytes: Uint8Array): number {
    const b = Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length)
    let at = 0
    while (at + 8 <= b.length) {
      const length = b.readUInt32LE(at)
      const end = at + 8 + length
      if (length === 0 || end > b.length || crc32(b.subarray(at + 8, end)) !== b.readUInt32LE(at + 4)) break
      this.applyRecord(b.subarray(at, end), 8)
      at = end
    }
    return at
  }

  private applyRecord(record: Buffer, from: number): void {
    for (let at = from; at < record.length; ) {
      const keyEnd = at + 6 + record[at + 1]!
      const valueEnd = keyEnd + record.readUInt32LE(at + 2)
      const key = record.toString('latin1', at + 6, keyEnd)
      if (record[at] === 1) this.values.set(key, Uint8Array.from(record.subarray(keyEnd, valueEnd)))
      else this.values.delete(key)
      at = valueEnd
    }
  }

  private async rewrite(): Promise<void> {
    const puts = [...this.values].map(([key, value]) => ({ key: Buffer.from(key, 'latin1'), value }))
    const next = `${JOURNAL_FILE}.new`
    this.disk.remove(next)
    this.disk.append(next, encodeJournalRecord(puts, []))
    await this.disk.sync(next)
    this.disk.rename(next, JOURNAL_FILE)
  }
}

const keyToString = (key: Uint8Array): string =>
  Buffer.from(key.buffer, key.byteOffset, key.byteLength).toString('latin1')

const encodeJournalRecord = (puts: readonly Pair[], deletes: readonly Uint8Array[]): Buffer => {
  let bytes = 8
  for (const { key, value } of puts) bytes += 6 + key.length + value.length
  for (const key of deletes) bytes += 6 + key.length
  const out = Buffer.alloc(bytes)
  let at = 8
  const item = (kind: number, key: Uint8Array, value: Uint8Array): void => {
    out[at] = kind
    out[at + 1] = key.length
    out.writeUInt32LE(value.length, at + 2)
    out.set(key, at + 6)
    out.set(value, at + 6 + key.length)
    at += 6 + key.length + value.length
  }
  for (const key of deletes) item(2, key, EMPTY)
  for (const { key, value } of puts) item(1, key, value)
  out.writeUInt32LE(bytes - 8, 0)
  out.writeUInt32LE(crc32(out.subarray(8)), 4)
  return out
}

const EMPTY = new Uint8Array(0)
