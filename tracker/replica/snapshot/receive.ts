// The receiving side of a snapshot transfer. Parts are written to a snapshot file, and the MsgSnap is passed
// to Raft only when the file is complete, durable and matches its record. A broken stream can be resumed.
// Rejects parts that are out of order or corrupt, and streams from an old term. A crash leaves the log
// unchanged.

import type { LogStore, SnapshotRecord, SnapshotWriter } from '../log/log.ts'
import type { Rejection } from '../transport/frames/frame-body.ts'
import type { StreamBegin, StreamSink } from '../transport/frames/types.ts'
import {
  decodeHead,
  isSameSnapshot,
  NO_PARTS_NEEDED,
  openPart,
  PART_BYTES,
  type TransferStatus,
  transferProgress,
} from './transfer.ts'

/**
 * Maximum number of received snapshot parts that wait to be written. This buffer lets network and disk I/O
 * overlap.
 */
const WRITE_BEHIND_PARTS = 8
/** An unfinished snapshot is deleted if no stream resumes it for this long. */
const PARTIAL_SNAPSHOT_TTL_MS = 10 * 60_000

export type TransferReceiverOptions = {
  readonly log: LogStore
  readonly now: () => number
  /**
   * This replica's term and commit index. A stream from an older term, or for an index that is already
   * committed, transfers no data.
   */
  readonly term: () => number
  readonly commit: () => number
  /**
   * Passes the MsgSnap to Raft (`Member.stepSnapshot`) once the snapshot is on disk as `record`. `record` is
   * null if the log already covers it; Raft's response then tells the leader so.
   */
  readonly install: (message: Uint8Array, record: SnapshotRecord | null) => void
}

/** Pool of buffers for parts that are being written, because allocating costs more than copying. */
class BufferPool {
  private readonly freeBuffers: Uint8Array<ArrayBuffer>[] = []

  copyOf(part: Uint8Array): Uint8Array<ArrayBuffer> {
    const taken = this.freeBuffers.pop()
    const memory =
      taken !== undefined && taken.length >= part.length
        ? taken
        : new Uint8Array(Math.max(part.length, PART_BYTES))
    memory.set(part)
    return memory.subarray(0, part.length)
  }

  release(copy: Uint8Array<ArrayBuffer>): void {
    if (this.freeBuffers.length <= WRITE_BEHIND_PARTS) this.freeBuffers.push(new Uint8Array(copy.buffer))
  }
}

type IncomingSnapshot = {
  readonly record: SnapshotRecord
  from: number
  term: number
  writer: SnapshotWriter | null
  /** Pending writes, oldest first. `disk` resolves after the last one. */
  pendingWrites: Promise<void>[]
  disk: Promise<void>
  failed: Error | null
  /** Token of the stream that may write. Writes from older streams are rejected. */
  owner: object | null
  next: number
  chunks: number
  bytes: number
  attemptBytes: number
  sinceMs: number
  lastActivityMs: number
}

export class TransferReceiver {
  private readonly options: TransferReceiverOptions
  private partialSnapshot: IncomingSnapshot | null = null
  private pool = new BufferPool()
  /** Serializes all disk access, so that an old stream's last write cannot overlap a new stream's first. */
  private diskQueueTail: Promise<void> = Promise.resolve()
  received = 0
  receivedBytes = 0
  errors = 0
  lastError = ''

  constructor(options: TransferReceiverOptions) {
    this.options = options
  }

  /** Accepts or rejects an incoming stream, for `Receiver.stream`. */
  stream(begin: StreamBegin): StreamSink | Rejection {
    const head = decodeHead(begin.head)
    if (typeof head === 'string') return { code: 'malformed', message: head }
    const { record, message, term } = head
    if (term < this.options.term())
      return {
        code: 'superseded',
        message: `the snapshot comes from the leader of the outdated term ${term}`,
      }
    if (record.index <= this.options.commit()) return this.emptySink(message)
    const old = this.partialSnapshot
    if (old !== null && !isSameSnapshot(old.record, record)) {
      if (old.term > term)
        return {
          code: 'superseded',
          message: `the leader of the newer term ${old.term} is sending another snapshot`,
        }
      this.discardSnapshot(old)
    }
    const nowMs = this.options.now()
    const existing = this.partialSnapshot
    const p: IncomingSnapshot = existing ?? {
      record,
      from: begin.from,
      term,
      writer: null,
      pendingWrites: [],
      disk: Promise.resolve(),
      failed: null,
      owner: null,
      next: 0,
      chunks: 0,
      bytes: 0,
      attemptBytes: 0,
      sinceMs: nowMs,
      lastActivityMs: nowMs,
    }
    p.from = begin.from
    p.term = Math.max(p.term, term)
    p.attemptBytes = 0
    p.sinceMs = nowMs
    this.partialSnapshot = p
    return this.createSink(p, message)
  }

  private createSink(p: IncomingSnapshot, message: Uint8Array): StreamSink {
    const owner = {}
    p.owner = owner
    const assertOwner = (): void => {
      if (this.partialSnapshot !== p || p.owner !== owner)
        throw new Error('the snapshot stream was superseded by a newer stream')
    }
    return {
      first: p.next,
      write: (part) => this.runSerially(p, assertOwner, () => this.writePart(p, part)),
      end: () => this.runSerially(p, assertOwner, () => this.finishSnapshot(p, message)),
      broken: (reason) => {
        if (p.owner !== owner) return
        p.owner = null
        this.lastError = reason
      },
    }
  }

  /** Returns a sink that requests no data, for a snapshot that the log already covers. */
  private emptySink(message: Uint8Array): StreamSink {
    return {
      first: NO_PARTS_NEEDED,
      write: () => Promise.reject(new Error('received snapshot data although none was requested')),
      end: async () => this.options.install(message, null),
      broken: () => {},
    }
  }

  /** Returns the time at which `runOnce` next has work. */
  nextDueMs(): number {
    return this.partialSnapshot === null
      ? Number.POSITIVE_INFINITY
      : this.partialSnapshot.lastActivityMs + PARTIAL_SNAPSHOT_TTL_MS
  }

  runOnce(nowMs: number): void {
    const p = this.partialSnapshot
    if (p !== null && p.owner === null && p.lastActivityMs + PARTIAL_SNAPSHOT_TTL_MS <= nowMs)
      this.discardSnapshot(p)
    else if (p !== null && p.owner !== null) p.lastActivityMs = nowMs
  }

  /** Discards any unfinished snapshot. Resolves when all disk access has ended. */
  async stop(): Promise<void> {
    if (this.partialSnapshot !== null) this.discardSnapshot(this.partialSnapshot)
    await this.diskQueueTail
  }

  status(nowMs: number): TransferStatus[] {
    const p = this.partialSnapshot
    if (p === null) return []
    const { record, bytes } = p
    return [
      {
        member: p.from,
        direction: 'from',
        index: record.index,
        state: p.owner === null ? 'waiting' : bytes >= record.bytes ? 'finishing' : 'moving',
        bytes,
        totalBytes: record.bytes,
        ...transferProgress(bytes, record.bytes, p.attemptBytes, p.sinceMs, nowMs),
        attempts: 0,
        lastError: this.lastError,
      },
    ]
  }

  private runSerially(
    p: IncomingSnapshot,
    assertOwner: () => void,
    work: () => Promise<void>,
  ): Promise<void> {
    const done = this.diskQueueTail.then(async () => {
      assertOwner()
      p.lastActivityMs = this.options.now()
      await work()
    })
    this.diskQueueTail = done.catch((error: unknown) => {
      this.errors++
      this.lastError = error instanceof Error ? error.message : String(error)
    })
    return done
  }

  private async writePart(p: IncomingSnapshot, part: Uint8Array): Promise<void> {
    // Copy the part, because the transport reuses its buffer once this resolves.
    const copy = this.pool.copyOf(part)
    const chunks = openPart(copy, p.next)
    if (chunks === 'duplicate' || 'error' in chunks) {
      this.pool.release(copy)
      if (chunks === 'duplicate') return
      throw new Error(chunks.error)
    }
    p.next++
    for (const chunk of chunks) {
      p.bytes += chunk.byteLength
      p.attemptBytes += chunk.byteLength
      p.chunks++
    }
    this.receivedBytes += part.byteLength
    p.disk = p.disk.then(() => this.writeChunks(p, chunks)).then(() => this.pool.release(copy))
    p.pendingWrites.push(p.disk)
    if (p.pendingWrites.length > WRITE_BEHIND_PARTS) await p.pendingWrites.shift()
    this.throwIfFailed(p)
  }

  private async writeChunks(p: IncomingSnapshot, chunks: readonly Uint8Array[]): Promise<void> {
    if (p.failed !== null) return
    try {
      p.writer ??= await this.options.log.createSnapshot(p.record, false)
      await p.writer.write(...chunks)
    } catch (error) {
      p.failed = error instanceof Error ? error : new Error(String(error))
    }
  }

  /**
   * Discards the snapshot and throws if a write has failed. The file may end in a partial write, so it cannot
   * be resumed.
   */
  private throwIfFailed(p: IncomingSnapshot): void {
    if (p.failed === null) return
    this.discardSnapshot(p)
    throw p.failed
  }

  private async finishSnapshot(p: IncomingSnapshot, message: Uint8Array): Promise<void> {
    const { record } = p
    await p.disk
    this.throwIfFailed(p)
    if (p.chunks < record.chunks)
      throw new Error(`the snapshot stream ended after ${p.chunks} of ${record.chunks} chunks`)
    if (p.writer === null || p.chunks !== record.chunks || p.bytes !== record.bytes) {
      this.discardSnapshot(p)
      throw new Error('the received snapshot does not match its record')
    }
    if (record.index <= this.options.commit()) {
      this.discardSnapshot(p)
      return this.options.install(message, null)
    }
    const { writer } = p
    this.partialSnapshot = null
    this.pool = new BufferPool()
    const written = await writer.commit().catch(async (error: unknown) => {
      await writer.abort().catch(() => {})
      throw error
    })
    // A mismatched file can stay on disk, because the log does not refer to it. The next attempt overwrites
    // it, or the next start deletes it.
    if (!isSameSnapshot(written, record)) throw new Error('the received snapshot does not match its record')
    this.received++
    this.lastError = ''
    this.options.install(message, written)
  }

  private discardSnapshot(p: IncomingSnapshot): void {
    if (this.partialSnapshot === p) this.partialSnapshot = null
    // Wait for pending writes, because one of them may still create the file.
    const abort = async (): Promise<void> => {
      p.failed ??= new Error('the snapshot transfer was aborted')
      await p.disk
      await p.writer?.abort()
      p.writer = null
    }
    this.diskQueueTail = this.diskQueueTail.then(abort).catch(() => {})
  }
}
