// Tracks the restore chunks (restore-chunks.ts) that have been committed and wait for the entry that applies
// them. The chunks stay in the Raft log. Only their indexes are kept here, plus the data of those that may
// not be on disk yet. Snapshots include staged chunks, and a member restored from one keeps them in memory.
// Out-of-order chunks are ignored, and an abandoned restore is dropped after a timeout in cluster time.
//
// A restore passes through the log so that it survives any member. An entry that only named a file would
// stall the cluster if the member with that file failed.

import { LOG_ENTRY_HEADER_WORDS } from '../entries/entry.ts'
import { encodeChunk, PENDING_RESTORE_CHUNK_MARKER, verifyAndDecodeChunk } from './snapshot.ts'

/**
 * An unfinished backup restore is abandoned this long after its last chunk, in milliseconds of cluster time.
 */
const STALLED_RESTORE_TIMEOUT_MS = 60_000
/**
 * Number of words before the data in the log entry of a restore chunk: the entry header and the restore ID.
 */
const CHUNK_HEADER_WORDS_IN_LOG = LOG_ENTRY_HEADER_WORDS + 2
/**
 * Number of words before the data of a restore chunk in a snapshot: the restore ID and the cluster time of
 * the last chunk.
 */
const CHUNK_HEADER_WORDS_IN_SNAPSHOT = 4

/**
 * Returns the entry at `index` of this member's log, or null if it is missing. The result is valid until the
 * next call.
 */
export type ReadLog = (index: number) => Uint8Array | null

type StagedChunk = { readonly logIndex: number; words: Int32Array | null }

export class RestoreStaging {
  private readonly readLog: ReadLog
  private stagedChunks: StagedChunk[] = []
  private restoreIdLow = 0
  private restoreIdHigh = 0
  private lastChunkAtMs = 0

  constructor(readLog: ReadLog) {
    this.readLog = readLog
  }

  /** Stages the chunk in log entry `index`, whose words are w[0..n). */
  stageChunk(logIndex: number, w: Int32Array, n: number, nowMs: number): void {
    const number = w[LOG_ENTRY_HEADER_WORDS - 1]!
    if (number === 0) this.clear()
    else if (!this.hasAllChunksOfRestore(w[LOG_ENTRY_HEADER_WORDS]!, w[LOG_ENTRY_HEADER_WORDS + 1]!, number))
      return
    this.restoreIdLow = w[LOG_ENTRY_HEADER_WORDS]!
    this.restoreIdHigh = w[LOG_ENTRY_HEADER_WORDS + 1]!
    this.lastChunkAtMs = nowMs
    this.stagedChunks.push({ logIndex, words: w.slice(CHUNK_HEADER_WORDS_IN_LOG, n) })
  }

  /** True if exactly `count` chunks of the given restore are staged. */
  hasAllChunksOfRestore(low: number, high: number, count: number): boolean {
    return count === this.stagedChunks.length && low === this.restoreIdLow && high === this.restoreIdHigh
  }

  clear(): void {
    this.stagedChunks = []
  }

  clearIfTimedOut(nowMs: number): void {
    if (this.stagedChunks.length > 0 && nowMs - this.lastChunkAtMs > STALLED_RESTORE_TIMEOUT_MS) this.clear()
  }

  /**
   * Drops the in-memory copies of the staged restore chunks. Their log entries are on disk by now, so they
   * can be reread from the Raft log.
   */
  dropChunkCopies(): void {
    for (let i = this.stagedChunks.length - 1; i >= 0; i--) {
      const item = this.stagedChunks[i]!
      if (item.words === null || item.logIndex === 0) return
      item.words = null
    }
  }

  /**
   * The first Raft log index that holds a staged restore chunk and must not be compacted, or Infinity if
   * there is none.
   */
  get oldestNeededIndex(): number {
    return this.stagedChunks.find(({ logIndex }) => logIndex > 0)?.logIndex ?? Number.POSITIVE_INFINITY
  }

  /** Yields the staged chunks. Each is valid until the next is requested. */
  *readStagedChunks(staged: readonly StagedChunk[] = this.stagedChunks): Generator<Int32Array> {
    for (const { logIndex, words } of staged) {
      if (words !== null) {
        yield words
        continue
      }
      const entry = this.readLog(logIndex)
      if (entry === null) throw new Error(`log entry ${logIndex} was compacted, but a restore still needs it`)
      const copy = Uint8Array.from(entry)
      yield new Int32Array(
        copy.buffer,
        CHUNK_HEADER_WORDS_IN_LOG * 4,
        (copy.length >>> 2) - CHUNK_HEADER_WORDS_IN_LOG,
      )
    }
  }

  /** Yields the currently staged chunks as snapshot chunks. More may be staged while they are read. */
  toSnapshotChunks(): Generator<Uint8Array> {
    const head = [
      this.restoreIdLow,
      this.restoreIdHigh,
      this.lastChunkAtMs,
      Math.floor(this.lastChunkAtMs / 2 ** 32),
    ]
    return this.encodeStagedChunks(
      head,
      this.stagedChunks.map((item) => ({ ...item })),
    )
  }

  private *encodeStagedChunks(
    head: readonly number[],
    staged: readonly StagedChunk[],
  ): Generator<Uint8Array> {
    let number = 0
    for (const item of this.readStagedChunks(staged)) {
      const words = new Int32Array(CHUNK_HEADER_WORDS_IN_SNAPSHOT + item.length)
      words.set(head)
      words.set(item, CHUNK_HEADER_WORDS_IN_SNAPSHOT)
      yield encodeChunk(PENDING_RESTORE_CHUNK_MARKER, number++, new Uint8Array(words.buffer))
    }
  }

  /**
   * Stages a chunk of a pending backup restore that was received in a Raft snapshot. This is the inverse of
   * `toSnapshotChunks`.
   */
  stageFromSnapshotChunk(chunk: Uint8Array): void {
    const { data } = verifyAndDecodeChunk(chunk)
    const words = new Int32Array(Uint8Array.from(data).buffer)
    this.restoreIdLow = words[0]!
    this.restoreIdHigh = words[1]!
    this.lastChunkAtMs = (words[2]! >>> 0) + words[3]! * 2 ** 32
    this.stagedChunks.push({ logIndex: 0, words: words.subarray(CHUNK_HEADER_WORDS_IN_SNAPSHOT) })
  }
}
