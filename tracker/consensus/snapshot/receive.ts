// The receiving side of a snapshot transfer. Parts are written to a snapshot file, and the MsgSnap is passed
// to Raft only when the file is complete, durable and matches its record. A broken stream can be resumed.
// Rejects parts that are out of order or corrupt, and streams from an old term. A crash leaves the log
// unchanged.

import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { transferProgress } from '../bulk/progress.ts'
import type { LogStore, SnapshotRecord, SnapshotWriter } from '../log/log.ts'
import type { Rejection } from '../transport/frames/frame-body.ts'
import type { StreamBegin, StreamSink } from '../transport/frames/types.ts'
import {
  decodeStreamHeader,
  isSameSnapshot,
  NO_DATA_NEEDED_PART_NUMBER,
  SNAPSHOT_PART_BYTES,
  type TransferStatus,
  verifyAndUnpackPart,
} from './transfer.ts'

/**
 * Maximum number of received snapshot parts that wait to be written. This buffer lets network and disk I/O
 * overlap.
 */
const MAX_PARTS_AWAITING_DISK_WRITE = 8
/** An unfinished snapshot is deleted if no stream resumes it for this long. */
const PARTIAL_SNAPSHOT_TTL_MS = 10 * 60_000

/**
 * A snapshot counts as arriving for this long after the start of its stream, and after each part. That
 * includes the last part, because the stream's connection is only probed again once the file is durable.
 */
const MAX_PART_GAP_MS = 5000

export type TransferReceiverOptions = {
  readonly log: LogStore
  readonly now: () => number
  /**
   * This replica's term and commit index. A stream from an older term, or for an index that is already
   * committed, transfers no data.
   */
  readonly term: () => number
  readonly commitIndex: () => number
  /**
   * Passes the MsgSnap to Raft (`Member.stepSnapshot`) once the snapshot is on disk as `record`. `record` is
   * null if the log already covers it; Raft's response then tells the leader so.
   */
  readonly installSnapshot: (message: Uint8Array, record: SnapshotRecord | null) => void
}

/** Pool of buffers for parts that are being written, because allocating costs more than copying. */
class BufferPool {
  private readonly freeBuffers: Uint8Array<ArrayBuffer>[] = []

  copyIntoPooledBuffer(part: Uint8Array): Uint8Array<ArrayBuffer> {
    const taken = this.freeBuffers.pop()
    const memory =
      taken !== undefined && taken.length >= part.length
        ? taken
        : new Uint8Array(Math.max(part.length, SNAPSHOT_PART_BYTES))
    memory.set(part)
    return memory.subarray(0, part.length)
  }

  release(copy: Uint8Array<ArrayBuffer>): void {
    if (this.freeBuffers.length <= MAX_PARTS_AWAITING_DISK_WRITE)
      this.freeBuffers.push(new Uint8Array(copy.buffer))
  }
}

type IncomingSnapshot = {
  readonly record: SnapshotRecord
  senderMemberId: number
  term: number
  writer: SnapshotWriter | null
  /** Unfinished disk writes of received snapshot parts, oldest first. */
  pendingWrites: Promise<void>[]
  allWritesDone: Promise<void>
  writeError: Error | null
  /** Token of the stream that may write. Writes from older streams are rejected. */
  activeStreamToken: object | null
  nextPartNumber: number
  receivedChunkCount: number
  bytes: number
  bytesInCurrentAttempt: number
  attemptStartedAtMs: number
  lastActivityAtMs: number
}

export class TransferReceiver {
  private readonly options: TransferReceiverOptions
  private partialSnapshot: IncomingSnapshot | null = null
  private partBufferPool = new BufferPool()
  /** Serializes all disk access, so that an old stream's last write cannot overlap a new stream's first. */
  private lastDiskOperation: Promise<void> = Promise.resolve()
  /** The sender of the latest stream, or 0 if that has broken. */
  private senderId = 0
  /** True if no part has arrived since a stream began. */
  private awaitsFirstPart = false
  private lastPartAtMs = Number.NEGATIVE_INFINITY
  receivedSnapshotCount = 0
  lastError = ''

  constructor(options: TransferReceiverOptions) {
    this.options = options
  }

  /** Accepts an incoming snapshot stream and returns the sink for its data, or returns a rejection. */
  acceptSnapshotStream(begin: StreamBegin): StreamSink | Rejection {
    const head = decodeStreamHeader(begin.streamMetadata)
    if (typeof head === 'string') return { code: 'malformed', message: head }
    const { record, message, term } = head
    if (term < this.options.term())
      return {
        code: 'superseded',
        message: `the snapshot comes from the leader of the outdated term ${term}`,
      }
    if (record.index <= this.options.commitIndex()) return this.sinkThatRequestsNoData(message)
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
      senderMemberId: begin.from,
      term,
      writer: null,
      pendingWrites: [],
      allWritesDone: Promise.resolve(),
      writeError: null,
      activeStreamToken: null,
      nextPartNumber: 0,
      receivedChunkCount: 0,
      bytes: 0,
      bytesInCurrentAttempt: 0,
      attemptStartedAtMs: nowMs,
      lastActivityAtMs: nowMs,
    }
    p.senderMemberId = begin.from
    p.term = Math.max(p.term, term)
    p.bytesInCurrentAttempt = 0
    p.attemptStartedAtMs = nowMs
    this.partialSnapshot = p
    this.senderId = begin.from
    // On a path that loses large packets, streams keep starting. That must not hide the link's fault.
    if (!this.awaitsFirstPart) this.lastPartAtMs = nowMs
    this.awaitsFirstPart = true
    return this.createSink(p, message)
  }

  private createSink(p: IncomingSnapshot, message: Uint8Array): StreamSink {
    const owner = {}
    p.activeStreamToken = owner
    const assertOwner = (): void => {
      if (this.partialSnapshot !== p || p.activeStreamToken !== owner)
        throw new Error('the snapshot stream was superseded by a newer stream')
    }
    return {
      firstNeededChunk: p.nextPartNumber,
      write: (part) => {
        this.lastPartAtMs = this.options.now()
        this.awaitsFirstPart = false
        return this.enqueueDiskOperation(p, assertOwner, () => this.writePart(p, part))
      },
      end: () => this.enqueueDiskOperation(p, assertOwner, () => this.finishSnapshot(p, message)),
      onStreamBroken: (reason) => {
        if (p.activeStreamToken !== owner) return
        p.activeStreamToken = null
        this.senderId = 0
        this.lastError = reason
      },
    }
  }

  /** Returns a sink that requests no data, for a snapshot that the log already covers. */
  private sinkThatRequestsNoData(message: Uint8Array): StreamSink {
    return {
      firstNeededChunk: NO_DATA_NEEDED_PART_NUMBER,
      write: () => Promise.reject(new Error('received snapshot data although none was requested')),
      end: async () => this.options.installSnapshot(message, null),
      onStreamBroken: () => {},
    }
  }

  /** Returns the member whose snapshot is arriving, or 0 if there is none or its stream is stuck. */
  currentSenderId(): number {
    return this.options.now() - this.lastPartAtMs < MAX_PART_GAP_MS ? this.senderId : 0
  }

  /** Returns the time at which the partly received snapshot may expire, or Infinity if there is none. */
  nextExpiryCheckAtMs(): number {
    return this.partialSnapshot === null
      ? Number.POSITIVE_INFINITY
      : this.partialSnapshot.lastActivityAtMs + PARTIAL_SNAPSHOT_TTL_MS
  }

  expireAbandonedSnapshot(nowMs: number): void {
    const p = this.partialSnapshot
    if (p !== null && p.activeStreamToken === null && p.lastActivityAtMs + PARTIAL_SNAPSHOT_TTL_MS <= nowMs)
      this.discardSnapshot(p)
    else if (p !== null && p.activeStreamToken !== null) p.lastActivityAtMs = nowMs
  }

  /** Discards any unfinished snapshot. Resolves when all disk access has ended. */
  async stop(): Promise<void> {
    if (this.partialSnapshot !== null) this.discardSnapshot(this.partialSnapshot)
    await this.lastDiskOperation
  }

  status(nowMs: number): TransferStatus[] {
    const p = this.partialSnapshot
    if (p === null) return []
    const { record, bytes } = p
    return [
      {
        otherMemberId: p.senderMemberId,
        direction: 'from',
        snapshotIndex: record.index,
        state: p.activeStreamToken === null ? 'waiting' : bytes >= record.bytes ? 'finishing' : 'moving',
        ...transferProgress(bytes, record.bytes, p.bytesInCurrentAttempt, p.attemptStartedAtMs, nowMs),
        lastError: this.lastError,
      },
    ]
  }

  private enqueueDiskOperation(
    p: IncomingSnapshot,
    assertOwner: () => void,
    work: () => Promise<void>,
  ): Promise<void> {
    const done = this.lastDiskOperation.then(async () => {
      assertOwner()
      p.lastActivityAtMs = this.options.now()
      await work()
    })
    this.lastDiskOperation = done.catch((error: unknown) => {
      this.lastError = errorMessageOf(error)
    })
    return done
  }

  private async writePart(p: IncomingSnapshot, part: Uint8Array): Promise<void> {
    // Copy the snapshot part, because the transport reuses its buffer before the disk write has finished.
    const copy = this.partBufferPool.copyIntoPooledBuffer(part)
    const chunks = verifyAndUnpackPart(copy, p.nextPartNumber)
    if (chunks === 'duplicate' || 'error' in chunks) {
      this.partBufferPool.release(copy)
      if (chunks === 'duplicate') return
      throw new Error(chunks.error)
    }
    p.nextPartNumber++
    for (const chunk of chunks) {
      p.bytes += chunk.byteLength
      p.bytesInCurrentAttempt += chunk.byteLength
      p.receivedChunkCount++
    }
    p.allWritesDone = p.allWritesDone
      .then(() => this.writeChunks(p, chunks))
      .then(() => this.partBufferPool.release(copy))
    p.pendingWrites.push(p.allWritesDone)
    if (p.pendingWrites.length > MAX_PARTS_AWAITING_DISK_WRITE) await p.pendingWrites.shift()
    this.throwIfFailed(p)
  }

  private async writeChunks(p: IncomingSnapshot, chunks: readonly Uint8Array[]): Promise<void> {
    if (p.writeError !== null) return
    try {
      p.writer ??= await this.options.log.createSnapshot(p.record, false)
      await p.writer.write(...chunks)
    } catch (error) {
      p.writeError = error instanceof Error ? error : new Error(String(error))
    }
  }

  /**
   * Discards the snapshot and throws if a write has failed. The file may end in a partial write, so it cannot
   * be resumed.
   */
  private throwIfFailed(p: IncomingSnapshot): void {
    if (p.writeError === null) return
    this.discardSnapshot(p)
    throw p.writeError
  }

  private async finishSnapshot(p: IncomingSnapshot, message: Uint8Array): Promise<void> {
    const { record } = p
    await p.allWritesDone
    this.throwIfFailed(p)
    if (p.receivedChunkCount < record.chunks)
      throw new Error(`the snapshot stream ended after ${p.receivedChunkCount} of ${record.chunks} chunks`)
    if (p.writer === null || p.receivedChunkCount !== record.chunks || p.bytes !== record.bytes) {
      this.discardSnapshot(p)
      throw new Error('the received snapshot does not match its announced size, chunk count or checksum')
    }
    if (record.index <= this.options.commitIndex()) {
      this.discardSnapshot(p)
      return this.options.installSnapshot(message, null)
    }
    const { writer } = p
    this.partialSnapshot = null
    this.partBufferPool = new BufferPool()
    const written = await writer.commit().catch(async (error: unknown) => {
      await writer.abort().catch(() => {})
      throw error
    })
    // A snapshot file that fails this check can stay on disk: the log does not refer to it. The next attempt
    // overwrites it, or the next start deletes it.
    if (!isSameSnapshot(written, record))
      throw new Error('the received snapshot does not match its announced size, chunk count or checksum')
    this.receivedSnapshotCount++
    this.lastError = ''
    this.options.installSnapshot(message, written)
  }

  private discardSnapshot(p: IncomingSnapshot): void {
    if (this.partialSnapshot === p) this.partialSnapshot = null
    // Wait for pending writes, because one of them may still create the file.
    const abort = async (): Promise<void> => {
      p.writeError ??= new Error('the snapshot transfer was aborted')
      await p.allWritesDone
      await p.writer?.abort()
      p.writer = null
    }
    this.lastDiskOperation = this.lastDiskOperation.then(abort).catch(() => {})
  }
}
