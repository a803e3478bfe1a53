// Implements LogStore on any LogDisk. Everything that was synced survives a restart, or opening fails with
// the location of the corruption. The log is never repaired: only unsynced data may be discarded.
//
// Batches are atomic and written one at a time, so a crash can lose only the whole last batch. Any other loss
// is corruption, which three checks detect:
// - Each entry includes its predecessor's CRC, and the meta record, rewritten by every batch, holds the CRCs
//   at both ends of the log. This detects gaps, altered entries and a missing tail.
// - The meta record has its own CRC and a batch number.
// - The mark is a separate file, overwritten without fsync after each sync returns. It may lag behind the log
//   but is never ahead, so a log that ends before its mark has lost synced data. This detects the loss of the
//   newest batches, which leaves no gap.
//
// The mark is synced once per second. Corruption of the last second's batches therefore goes undetected only
// if the machine also loses power. Killing the process does not lose the mark.

import { crc32 } from 'node:zlib'
import type { Entry, HardState } from '@skep/raft'
import { checkLog, sealSnapshot } from './check.ts'
import type { KeyValue, LogDisk, Pair } from './disk.ts'
import type { LogBatch, LogStore, SnapshotRecord } from './log.ts'
import { isDiskFullError, LogDamaged, LogWriteFailed } from './log.ts'
import type { LogPosition, Meta } from './record.ts'
import {
  decodeEntryRecord,
  ENTRY_HEADER_BYTES,
  encodeEntryRecord,
  encodeMark,
  encodeMeta,
  entryKey,
  identityKey,
  incarnationsKey,
  metaKey,
  snapshotKey,
} from './record.ts'
import { readSnapshotBlob, snapshotBlobName, writeSnapshotBlob } from './snapshot.ts'

export type LogOptions = {
  /** ID of the Raft group, which is part of every key. */
  readonly group: number
  /** True for `--fsync interval`, which allows batches without `sync`. */
  readonly allowUnsyncedWrites: boolean
}

/** Maximum number of keys deleted per batch during compaction. */
const COMPACTION_BATCH_KEYS = 4096

type WriteJob = {
  readonly puts: readonly Pair[]
  readonly deletes: readonly Uint8Array[]
  readonly sync: boolean
  /** Returns the log's metadata after this write, given the metadata before it. */
  readonly change: (meta: Meta) => Meta
  readonly onWritten: () => void
  readonly resolve: () => void
  readonly reject: (error: Error) => void
}

/** Opens and verifies the log. Rejects with LogLocked, LogFormatUnsupported, LogDamaged or LogWriteFailed. */
export const openLog = async (disk: LogDisk, options: LogOptions): Promise<LogStore> => {
  const isNew = await disk.prepareDirectory()
  let store: KeyValue | undefined
  try {
    store = await disk.openStore()
    const found = await checkLog(disk, store, options.group, isNew)
    return await new Log(disk, store, options, found).start(found.mark?.sequence ?? 0)
  } catch (error) {
    await store?.close().catch(() => {})
    await disk.release().catch(() => {})
    throw error
  }
}

class Log implements LogStore {
  private readonly disk: LogDisk
  private readonly options: LogOptions
  private readonly keys: Record<'meta' | 'snapshot' | 'identity' | 'incarnations', Uint8Array>
  private readonly bootNumber: number
  private store: KeyValue
  private meta: Meta
  /** Position of the log's last entry once all queued writes are done. */
  private queuedLastPosition: LogPosition
  private markSequence = 0
  private writeJobs: WriteJob[] = []
  private isDrainingJobs = false
  /** Buffer into which entries are encoded. It is reused only when no earlier append is pending. */
  private buffer = Buffer.allocUnsafe(64 * 1024)
  /** Size of each stored entry, oldest first. `totalBytes` is their sum. */
  private entrySizes: number[]
  private totalBytes: number
  private closed = false
  private pendingReclaim: Promise<void> = Promise.resolve()
  /** Index of the log's newest snapshot, including one whose record is still being written. */
  private newestSnapshotIndex: number
  snapshot: SnapshotRecord | null
  identity: Uint8Array | null
  incarnations: Uint8Array | null
  readonly batchAtOpen: number
  syncedBatch: number
  failed: LogWriteFailed | null = null
  readonly uncleanShutdown: boolean

  constructor(
    disk: LogDisk,
    store: KeyValue,
    options: LogOptions,
    found: Awaited<ReturnType<typeof checkLog>>,
  ) {
    this.disk = disk
    this.store = store
    this.options = options
    const g = options.group
    this.keys = {
      meta: metaKey(g),
      snapshot: snapshotKey(g),
      identity: identityKey(g),
      incarnations: incarnationsKey(g),
    }
    this.bootNumber = disk.bootNumber()
    this.meta = found.meta
    this.queuedLastPosition = found.meta.last
    this.entrySizes = found.sizes
    this.totalBytes = sum(found.sizes)
    this.snapshot = found.snapshot
    this.newestSnapshotIndex = found.snapshot?.index ?? 0
    this.identity = found.identity
    this.incarnations = found.incarnations
    this.batchAtOpen = found.meta.batch
    this.syncedBatch = found.mark?.batch ?? 0
    const mark = found.mark
    this.uncleanShutdown =
      mark?.allowUnsyncedWrites === true &&
      !mark.cleanShutdown &&
      (mark.bootNumber !== this.bootNumber || this.bootNumber === 0)
  }

  /**
   * Writes an empty batch, which marks the log as in use and proves that the disk is writable. Then deletes
   * stale snapshot files.
   */
  async start(markSequence: number): Promise<LogStore> {
    this.markSequence = markSequence
    await this.enqueueWrite([], [], true, (m) => m)
    await this.disk.syncMark()
    const keep = this.snapshot === null ? '' : snapshotBlobName(this.snapshot)
    for (const name of await this.disk.listBlobs()) if (name !== keep) await this.disk.removeBlob(name)
    return this
  }

  get hardState(): HardState | null {
    const h = this.meta.hardState
    return h.term === 0 && h.vote === 0 && h.commit === 0 ? null : h
  }
  get firstIndex(): number {
    return this.meta.before.index + 1
  }
  get lastIndex(): number {
    return this.queuedLastPosition.index
  }
  get bytes(): number {
    return this.totalBytes
  }

  append(batch: LogBatch): Promise<void> {
    if (this.failed !== null) return Promise.reject(this.failed)
    const { entries, hardState, snapshot } = batch
    let deletes: Uint8Array[] = []
    let tail = this.queuedLastPosition
    if (snapshot) {
      this.newestSnapshotIndex = snapshot.index
      deletes = this.keysBetween(this.meta.before.index + 1, tail.index)
      tail = { index: snapshot.index, term: snapshot.term, crc: 0 }
    }
    const before = snapshot ? tail : this.meta.before
    if (entries.length > 0 && entries[0]!.index <= tail.index) {
      const from = entries[0]!.index
      if (from <= before.index)
        throw new RangeError(`cannot write entry ${from}: the log is compacted up to entry ${before.index}`)
      deletes = deletes.concat(this.keysBetween(from + entries.length, tail.index))
      tail = this.positionAt(from - 1)
    }
    const written = this.encodeEntries(entries, tail)
    const puts = written.puts
    if (snapshot) puts.push({ key: this.keys.snapshot, value: sealSnapshot(snapshot) })
    this.queuedLastPosition = written.last
    const onWritten = (): void => {
      this.totalBytes -= sum(this.entrySizes.splice(snapshot ? 0 : tail.index - this.meta.before.index))
      for (const size of written.sizes) this.entrySizes.push(size)
      this.totalBytes += sum(written.sizes)
      if (snapshot) this.snapshot = snapshot
    }
    return this.enqueueWrite(
      puts,
      deletes,
      batch.sync,
      (m) => ({
        ...m,
        hardState: hardState ?? m.hardState,
        before: snapshot ? before : m.before,
        last: written.last,
        snapshotIndex: snapshot ? snapshot.index : m.snapshotIndex,
      }),
      onWritten,
    )
  }

  readEntries(from: number, to: number, maxBytes: number): Entry[] | null {
    if (
      from <= this.meta.before.index ||
      from > this.queuedLastPosition.index ||
      this.closed ||
      this.failed !== null
    )
      return null
    const out: Entry[] = []
    let bytes = 0
    for (let index = from; index < to && index <= this.queuedLastPosition.index; index++) {
      const read = decodeEntryRecord(this.readEntryRecord(index), index)
      if (typeof read === 'string') throw new LogDamaged(this.disk.location, read)
      bytes += read.entry.data.byteLength
      if (out.length > 0 && bytes > maxBytes) break
      out.push(read.entry)
    }
    return out
  }

  term(index: number): number | null {
    if (index === this.queuedLastPosition.index) return this.queuedLastPosition.term
    if (index === this.meta.before.index) return this.meta.before.term
    return this.readEntries(index, index + 1, 0)?.[0]?.term ?? null
  }

  async compactTo(index: number): Promise<void> {
    const end = Math.min(index, this.snapshot?.index ?? 0, this.queuedLastPosition.index)
    if (end <= this.meta.before.index) return
    while (this.meta.before.index < end) {
      const from = this.meta.before.index + 1
      const to = Math.min(end, from + COMPACTION_BATCH_KEYS - 1)
      const before = this.positionAt(to)
      // No sync is needed: entries that reappear after a crash are covered by the snapshot and compacted
      // again.
      await this.enqueueWrite(
        [],
        this.keysBetween(from, to),
        false,
        (m) => ({ ...m, before }),
        () => {
          this.totalBytes -= sum(this.entrySizes.splice(0, to - from + 1))
        },
      )
    }
    const { group } = this.options
    // Ignore errors. Only disk space is affected, and the next compaction reclaims it.
    this.pendingReclaim = this.store.reclaim(entryKey(group, 0), entryKey(group, end)).catch(() => {})
  }

  async nextIncarnation(): Promise<number> {
    await this.enqueueWrite([], [], true, (m) => ({ ...m, incarnation: m.incarnation + 1 }))
    return this.meta.incarnation
  }

  setIdentity(identity: Uint8Array): Promise<void> {
    const value = Uint8Array.from(identity)
    const identityCrc = crc32(value)
    return this.enqueueWrite(
      [{ key: this.keys.identity, value }],
      [],
      true,
      (m) => ({ ...m, identityCrc }),
      () => {
        this.identity = value
      },
    )
  }

  setIncarnations(incarnations: Uint8Array, sync: boolean): Promise<void> {
    const value = Uint8Array.from(incarnations)
    const onWritten = (): void => {
      this.incarnations = value
    }
    return this.enqueueWrite([{ key: this.keys.incarnations, value }], [], sync, (m) => m, onWritten)
  }

  createSnapshot: LogStore['createSnapshot'] = (at, adopt) =>
    writeSnapshotBlob(this.disk, at, async (record) => {
      if (!adopt) return
      // A newer snapshot arrived from the leader while this one was being written, so the log may start after
      // this one.
      if (record.index <= this.newestSnapshotIndex) {
        if (record.index < this.newestSnapshotIndex) await this.disk.removeBlob(snapshotBlobName(record))
        return
      }
      this.newestSnapshotIndex = record.index
      const puts = [{ key: this.keys.snapshot, value: sealSnapshot(record) }]
      const old = this.snapshot
      const change = (m: Meta): Meta => ({ ...m, snapshotIndex: record.index })
      await this.enqueueWrite(puts, [], true, change, () => {
        this.snapshot = record
      })
      if (old !== null && snapshotBlobName(old) !== snapshotBlobName(record))
        await this.disk.removeBlob(snapshotBlobName(old))
    })

  readSnapshot(record: SnapshotRecord): AsyncIterable<Uint8Array> {
    return readSnapshotBlob(this.disk, record)
  }

  async recover(): Promise<void> {
    if (this.failed === null) return
    await this.pendingReclaim
    await this.store.close().catch(() => {})
    try {
      this.store = await this.disk.openStore()
      const found = await checkLog(this.disk, this.store, this.options.group, false)
      // The failed batch may or may not have been written. Any other batch number is corruption.
      if (found.meta.batch < this.meta.batch || found.meta.batch > this.meta.batch + 1)
        throw new LogDamaged(
          this.disk.location,
          `found write batch ${found.meta.batch} after reopening the store, expected ${this.meta.batch}`,
        )
      for (let job = this.writeJobs[0]; job !== undefined; job = this.writeJobs[0]) {
        await this.write(job)
        this.writeJobs.shift()
      }
    } catch (error) {
      if (error instanceof LogDamaged) throw error
      throw (this.failed = new LogWriteFailed(isDiskFullError(error), error))
    }
    this.failed = null
  }

  async flush(): Promise<void> {
    if (this.options.allowUnsyncedWrites) await this.enqueueWrite([], [], true, (m) => m)
    await this.disk.syncMark()
  }

  async close(): Promise<void> {
    if (this.closed) return
    this.closed = true
    if (this.failed === null) {
      await this.enqueueWrite([], [], true, (m) => m).then(
        async () => {
          this.writeMark(true)
          await this.disk.syncMark()
        },
        () => {},
      )
    }
    await this.pendingReclaim
    await this.store.close().catch(() => {})
    await this.disk.release()
  }

  async purge(): Promise<void> {
    await this.close()
    await this.disk.destroy()
  }

  private readEntryRecord(index: number): Uint8Array {
    const bytes = this.store.get(entryKey(this.options.group, index))
    if (bytes === undefined) throw new LogDamaged(this.disk.location, `entry ${index} is missing`)
    return bytes
  }

  private positionAt(index: number): LogPosition {
    if (index === this.meta.before.index) return this.meta.before
    if (index === this.queuedLastPosition.index) return this.queuedLastPosition
    const read = decodeEntryRecord(this.readEntryRecord(index), index)
    if (typeof read === 'string') throw new LogDamaged(this.disk.location, read)
    return { index, term: read.entry.term, crc: read.crc }
  }

  private keysBetween(from: number, to: number): Uint8Array[] {
    const keys: Uint8Array[] = []
    for (let i = from; i <= to; i++) keys.push(entryKey(this.options.group, i))
    return keys
  }

  private encodeEntries(
    entries: readonly Entry[],
    after: LogPosition,
  ): { puts: Pair[]; sizes: number[]; last: LogPosition } {
    let bytes = 0
    for (const e of entries) bytes += ENTRY_HEADER_BYTES + e.data.byteLength
    if (this.isDrainingJobs || this.writeJobs.length > 0) this.buffer = Buffer.allocUnsafe(bytes)
    else if (bytes > this.buffer.length) this.buffer = Buffer.allocUnsafe(2 * bytes)
    const puts: Pair[] = []
    const sizes: number[] = []
    let last = after
    let at = 0
    for (const e of entries) {
      if (e.index !== last.index + 1)
        throw new RangeError(`entries must be consecutive: got entry ${e.index} after entry ${last.index}`)
      const crc = encodeEntryRecord(this.buffer, at, e, last.crc)
      const end = at + ENTRY_HEADER_BYTES + e.data.byteLength
      puts.push({ key: entryKey(this.options.group, e.index), value: this.buffer.subarray(at, end) })
      sizes.push(end - at)
      last = { index: e.index, term: e.term, crc }
      at = end
    }
    return { puts, sizes, last }
  }

  private enqueueWrite(
    puts: readonly Pair[],
    deletes: readonly Uint8Array[],
    sync: boolean,
    change: (meta: Meta) => Meta,
    onWritten: () => void = () => {},
  ): Promise<void> {
    return new Promise((resolve, reject) => {
      if (this.failed !== null) {
        reject(this.failed)
        return
      }
      this.writeJobs.push({ puts, deletes, sync, change, onWritten, resolve, reject })
      if (!this.isDrainingJobs) void this.drainJobs()
    })
  }

  private async drainJobs(): Promise<void> {
    this.isDrainingJobs = true
    for (let job = this.writeJobs[0]; job !== undefined; job = this.writeJobs[0]) {
      try {
        await this.write(job)
      } catch (error) {
        // Reject every caller, but keep the jobs queued in order so that `recover` can write them.
        this.failed = new LogWriteFailed(isDiskFullError(error), error)
        this.isDrainingJobs = false
        for (const waiting of this.writeJobs) waiting.reject(this.failed)
        return
      }
      this.writeJobs.shift()
      job.resolve()
    }
    this.isDrainingJobs = false
  }

  private async write(job: WriteJob): Promise<void> {
    const m = this.meta
    const next = { ...job.change(m), batch: m.batch + 1, syncedBatch: job.sync ? m.batch : m.syncedBatch }
    const puts = [...job.puts, { key: this.keys.meta, value: encodeMeta(next) }]
    await this.store.write(puts, job.deletes, job.sync)
    this.meta = next
    job.onWritten()
    if (job.sync) this.writeMark(false)
  }

  private writeMark(cleanShutdown: boolean): void {
    const m = this.meta
    this.markSequence++
    const mark = encodeMark({
      sequence: this.markSequence,
      batch: m.batch,
      lastIndex: m.last.index,
      lastCrc: m.last.crc,
      term: m.hardState.term,
      vote: m.hardState.vote,
      commit: m.hardState.commit,
      allowUnsyncedWrites: this.options.allowUnsyncedWrites,
      cleanShutdown,
      bootNumber: this.bootNumber,
    })
    this.disk.writeMark(this.markSequence & 1, mark)
    this.syncedBatch = m.batch
  }
}

const sum = (sizes: readonly number[]): number => {
  let bytes = 0
  for (const size of sizes) bytes += size
  return bytes
}
