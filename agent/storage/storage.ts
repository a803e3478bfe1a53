// A torrent's storage, as used by its event loop. Incoming blocks are buffered in memory, then verified and
// written piece by piece. Only verified pieces are served to peers. If the disk is full or missing,
// operations wait and retry.

import { LEAF_BYTES } from '../../wire/bittorrent/merkle.ts'
import { hasBit, setBit } from '../torrent/state/bitfield.ts'
import { sleepUnlessAborted } from './fs/sleep.ts'
import { FileChangedError } from './guard/errors.ts'
import type { Part } from './hashing/job.ts'
import type { PieceVerifier } from './io/digest.ts'
import type { Disk, MemoryConsumer } from './io/disk.ts'
import type { Folder } from './io/file-set.ts'
import { ReadBackCheck } from './io/final-check.ts'
import { PieceBuffers } from './io/piece-buffers.ts'
import { ReadCache } from './io/read-cache.ts'
import type { Resume } from './io/resume.ts'

/** Retry interval after a disk error. */
const DISK_RETRY_INTERVAL_MS = 1000
/** Maximum delay between a change and saving the resume data. */
const MAX_SAVE_DELAY_MS = 30_000
/** Delay before the resume data is saved once the download, or the final check of a file, completes. */
const SAVE_DELAY_AFTER_COMPLETION_MS = 500

/**
 * Events that the store sends to its torrent. Most of them mirror events in `agent/torrent/state/events.ts`.
 */
export type StoreEvents = {
  /**
   * The result of `verify`. If `ok`, the piece has been written. `hashes` holds a 20-byte hash per block, if
   * requested or if the piece failed.
   */
  onVerified(piece: number, ok: boolean, hashes: Uint8Array | null): void
  /** A `load` has finished, so `lend` can be retried. */
  onLoaded(piece: number): void
  /** A verified piece is no longer available because its file is corrupt, truncated or unreadable. */
  onPieceLost(piece: number, reason: string): void
  /**
   * Disk access fails, for example because the disk is full, missing or not writable. Pending operations wait
   * until `onDiskReady`.
   */
  onDiskError(reason: string): void
  onDiskReady(): void
  /** Another program has changed or removed `path`. Access to it waits until the store is opened again. */
  onFileChanged(path: string): void
  /** All completely downloaded files have been verified on disk. */
  onCompleteFilesChecked(): void
  /** Sets the maximum number of pieces that may be downloaded at once. */
  setMaxPartialPieces(pieces: number): void
}

class StoreClosedError extends Error {}

/** The state found when the storage was opened, and the piece verifier. */
export type InitialStoreState = Pick<Resume, 'have' | 'partial' | 'unverified' | 'extra'> & {
  readonly verifier: PieceVerifier
  /** Bitfield of the pieces that were hashed while opening, high bit first. */
  readonly hashed: Uint8Array
}

/** Persists the resume data. `extra` is called at each save and returns the owner's part of the data. */
export type ResumeWriter = { readonly extra: () => unknown; write(state: Resume): Promise<void> }

export class Store implements MemoryConsumer {
  /** Bitfield of the verified pieces on disk, high bit first (BEP 3). */
  readonly have: Uint8Array
  /** For each partial piece from a previous run, a bitfield of its blocks on disk, high bit first. */
  readonly partial: ReadonlyMap<number, Uint8Array>
  /** The owner's `extra` value from the resume data that was loaded. */
  readonly extra: unknown
  readonly pieceLengthBytes: number
  private readonly disk: Disk
  private readonly events: StoreEvents
  private readonly files: Folder
  private readonly resumeWriter: ResumeWriter | null
  private readonly pieceBuffers: PieceBuffers
  private readonly readCache: ReadCache
  private readonly readBackCheck: ReadBackCheck
  private readonly closeController = new AbortController()
  /** Pieces that this process has hashed. */
  private readonly hashedPieces: Uint8Array
  private missingPieceCount: number
  private saveQueue: Promise<void> = Promise.resolve()
  private scheduledSave: { readonly atMs: number; readonly timer: NodeJS.Timeout } | null = null
  /** Number of disk operations that have failed and are being retried. */
  private retryingOperationCount = 0

  constructor(
    files: Folder,
    found: InitialStoreState,
    disk: Disk,
    events: StoreEvents,
    resumeWriter: ResumeWriter | null,
  ) {
    const { contents } = files.layout
    this.pieceLengthBytes = contents.pieceLengthBytes
    this.have = found.have
    files.guard.ledger.have = found.have
    this.hashedPieces = found.hashed
    this.partial = found.partial
    this.extra = found.extra
    this.missingPieceCount = contents.piecesCount - countSetBits(found.have)
    this.disk = disk
    this.events = events
    this.files = files
    this.resumeWriter = resumeWriter
    const read = (piece: number, begin: number, views: readonly Uint8Array[]): Promise<void> =>
      this.read(piece * this.pieceLengthBytes + begin, views)
    const pieceBytes = (piece: number): number => files.layout.pieceBytes(piece)
    const { verifier } = found
    this.pieceBuffers = new PieceBuffers(disk.slab, {
      pieceBytes,
      read,
      digest: verifier.digest,
      write: (piece, begin, views) => this.write(piece * this.pieceLengthBytes + begin, views),
      keep: (piece, chunk, memoryChunk) => this.readCache.keep(piece, chunk, memoryChunk),
      hash: verifier.blockHash,
    })
    const onUnreadable = (piece: number, error: Error): void => this.markLost(piece, error.message)
    const cacheBackend = { pieceBytes, read, onLoaded: events.onLoaded, onUnreadable }
    this.readCache = new ReadCache(disk.slab, cacheBackend, this.pieceLengthBytes)
    for (const [piece, blocks] of found.partial) this.pieceBuffers.resume(piece, blocks)
    const readBackOptions = {
      files,
      verifier,
      pool: disk.hashPool,
      signal: this.closeController.signal,
      has: (piece: number) => this.has(piece),
      wasHashed: (piece: number) => hasBit(this.hashedPieces, piece),
      all: disk.recheckAll,
      onHashFailure: (piece: number) =>
        this.markLost(piece, 'the data read back differs from the data written'),
      onFileChanged: events.onFileChanged,
      onDone: () => {
        this.scheduleSave(SAVE_DELAY_AFTER_COMPLETION_MS)
        events.onCompleteFilesChecked()
      },
    }
    this.readBackCheck = new ReadBackCheck(readBackOptions, found.unverified)
    disk.register(this, this.missingPieceCount > 0)
  }

  /** Progress of verifying completed files on disk, from 0 to 1. Null if no check is pending. */
  get checkProgress(): number | null {
    return this.readBackCheck.unverified.size === 0 ? null : this.readBackCheck.progress
  }

  /**
   * Returns the offset in `Disk.memory` for the piece's byte at `begin`. Returns -1 if memory is full; retry
   * after `Disk.onMemoryAvailable`.
   */
  offsetFor(piece: number, begin: number): number {
    return this.pieceBuffers.offsetFor(piece, begin)
  }

  /** Marks a block as completely received at the offset that `offsetFor` returned. */
  onBlockReceived(piece: number, begin: number): void {
    this.pieceBuffers.onBlockReceived(piece, begin)
  }

  /** Discards a partially received block that its sender will not finish. */
  onBlockAbandoned(piece: number, begin: number): void {
    this.pieceBuffers.onBlockAbandoned(piece, begin)
  }

  /** Verifies a piece whose blocks have all been received. The result arrives as an `onVerified` event. */
  verify(piece: number, withHashes = false): void {
    this.pieceBuffers.verify(piece, withHashes).then(
      ({ ok, blockHashes: hashes }) => {
        if (ok) {
          setBit(this.hashedPieces, piece)
          this.setHave(piece, true)
        }
        if (!this.closeController.signal.aborted) this.events.onVerified(piece, ok, hashes)
      },
      // The store was closed, or reading the piece back failed. In the second case it is downloaded again.
      () => {
        if (!this.closeController.signal.aborted) this.events.onVerified(piece, false, null)
      },
    )
  }

  discard(piece: number): void {
    this.pieceBuffers.discard(piece)
  }

  /**
   * Returns bytes of a verified piece. Pass them to `Disk.release` after writing them to a socket. Returns
   * null if they need a `load` first.
   */
  lend(piece: number, begin: number, length: number): Uint8Array | null {
    return this.readCache.lend(piece, begin, length)
  }

  /**
   * Reads a range into the cache, then emits `onLoaded` or `onPieceLost`. Adjacent requests from the same
   * event loop iteration are merged.
   */
  load(piece: number, begin: number, length: number): void {
    this.readCache.load(piece, begin, length)
  }

  /**
   * Returns the 32-byte leaf hashes (BEP 52) of the first `lengthBytes` of a stored piece. Rejects if its
   * files cannot be opened.
   */
  leafHashes(piece: number, lengthBytes: number): Promise<Uint8Array> {
    const work = (parts: readonly Part[]): Promise<Uint8Array> =>
      this.disk.hashPool.hash({ parts, pieceLengthBytes: LEAF_BYTES, kind: 'merkle' })
    return this.files.open(piece * this.pieceLengthBytes, lengthBytes, work)
  }

  setMaxPartialPieces(pieces: number): void {
    this.events.setMaxPartialPieces(pieces)
  }

  onMemoryAvailable(): void {
    this.readCache.retryPendingReads()
  }

  /**
   * Sets the skipped files. They are not created, and their bytes in shared pieces go to the parts file.
   * Files that are no longer skipped get their bytes from there. After a file system error, the change may be
   * partly applied.
   */
  async skip(files: ReadonlySet<number>): Promise<void> {
    const restored = await this.files.skip(
      files,
      (piece) => this.has(piece) || this.pieceBuffers.isInProgress(piece),
    )
    await this.save()
    if (this.files.skipped.size === 0)
      await this.files.withWritesPaused(() => this.files.guard.deletePartsFile())
    this.readBackCheck.onFilesUnskipped(restored)
  }

  /** Checks up to `limit` files for changes by other programs, and returns how many it checked. */
  async scan(limit: number): Promise<number> {
    const { checked, changed } = await this.files.guard.scan(limit)
    if (changed !== null && !this.closeController.signal.aborted) this.events.onFileChanged(changed)
    return checked
  }

  /** Saves the current resume data. The store also saves automatically some time after each change. */
  save(): Promise<void> {
    const next = this.saveQueue.catch(() => {}).then(() => this.saveNow())
    this.saveQueue = next
    return next
  }

  /**
   * Cancels operations that are waiting for the disk, lets running hashes and writes finish, and saves the
   * resume data.
   */
  async close(): Promise<void> {
    this.closeController.abort()
    if (this.scheduledSave !== null) clearTimeout(this.scheduledSave.timer)
    this.files.guard.stop()
    this.disk.unregister(this)
    await this.pieceBuffers.whenIdle()
    await this.readBackCheck.whenIdle()
    await this.saveAndClearDirtyFlags().catch(() => {})
    this.readCache.clear(null)
    this.pieceBuffers.clear()
    await this.files.close()
  }

  /** Saves the final resume data. It then covers all writes, so the ledger's `dirty` flags are cleared. */
  private async saveAndClearDirtyFlags(): Promise<void> {
    await this.save()
    const { ledger } = this.files.guard
    if (this.resumeWriter === null || this.files.dirty.size > 0) return
    for (const file of ledger.files.keys()) ledger.update(file, { dirty: undefined })
    await ledger.commit()
  }

  private has(piece: number): boolean {
    return hasBit(this.have, piece)
  }

  private setHave(piece: number, present: boolean): void {
    if (this.has(piece) === present) return
    if (present) this.readBackCheck.onPieceWritten(piece)
    else this.readBackCheck.onPieceLost(piece)
    this.have[piece >> 3]! ^= 0x80 >> (piece & 7)
    this.missingPieceCount += present ? -1 : 1
    if (!this.closeController.signal.aborted) this.disk.register(this, this.missingPieceCount > 0)
    this.scheduleSave(this.missingPieceCount === 0 ? SAVE_DELAY_AFTER_COMPLETION_MS : MAX_SAVE_DELAY_MS)
  }

  private markLost(piece: number, reason: string): void {
    this.readCache.clear(piece)
    if (this.closeController.signal.aborted || !this.has(piece)) return
    this.setHave(piece, false)
    this.events.onPieceLost(piece, reason)
  }

  /** Writes the bytes, retrying indefinitely after disk errors. Throws only if the store is closed. */
  private write(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    return this.retryOnDiskError(
      () => this.files.write(offsetBytes, views),
      () => true,
    )
  }

  /**
   * Reads a range of the torrent. It waits and retries if another program has changed the file or its
   * directory. Other errors, such as a bad sector, are thrown.
   */
  private read(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    return this.retryOnDiskError(
      () => this.files.read(offsetBytes, views),
      async (error) => error instanceof FileChangedError || !(await this.files.guard.rootExists()),
    )
  }

  private async retryOnDiskError(
    work: () => Promise<void>,
    shouldWait: (error: Error) => boolean | Promise<boolean>,
  ): Promise<void> {
    let waiting = false
    try {
      for (;;) {
        const error = await work().then(
          () => null,
          (reason: Error) => reason,
        )
        if (error === null) return
        if (!(await shouldWait(error))) throw error
        if (error instanceof FileChangedError && !this.closeController.signal.aborted)
          this.events.onFileChanged(error.path)
        if (!waiting && this.retryingOperationCount++ === 0) this.events.onDiskError(describeDiskError(error))
        waiting = true
        if (!(await sleepUnlessAborted(DISK_RETRY_INTERVAL_MS, this.closeController.signal)))
          throw new StoreClosedError('the torrent was closed during a disk error')
      }
    } finally {
      if (waiting && --this.retryingOperationCount === 0 && !this.closeController.signal.aborted)
        this.events.onDiskReady()
    }
  }

  private scheduleSave(withinMs: number): void {
    if (this.resumeWriter === null || this.closeController.signal.aborted) return
    const atMs = performance.now() + withinMs
    if (this.scheduledSave !== null && this.scheduledSave.atMs <= atMs) return
    if (this.scheduledSave !== null) clearTimeout(this.scheduledSave.timer)
    const timer = setTimeout(() => {
      this.scheduledSave = null
      // Writes already report disk errors. The previous resume data is outdated but still valid, so just
      // retry later.
      this.save().catch(() => this.scheduleSave(MAX_SAVE_DELAY_MS))
    }, withinMs)
    this.scheduledSave = { atMs, timer: timer.unref() }
  }

  /** Syncs the data, then the ledger, then writes the resume data. */
  private async saveNow(): Promise<void> {
    if (this.resumeWriter === null) return
    const { files, pieceBuffers: arrivals } = this
    const { guard } = files
    const partial = await arrivals
      .flushPartialPieces(this.retryingOperationCount === 0)
      .catch(() => arrivals.flushPartialPieces(false))
    await guard.settle()
    // A file that is written after this point no longer matches its saved metadata, so the next start hashes
    // it. If another torrent writes to the same files, it may have added pieces that this one lacks; saving
    // inode 0 then forces a rehash of all files. The saved size and mtime still reveal an edit.
    const mayLag = guard.ledger.coWriters.size > 0 && this.missingPieceCount > 0
    const stamps = guard.stamps.map((stamp) => (mayLag && stamp !== null ? { ...stamp, inode: 0n } : stamp))
    const have = Uint8Array.from(this.have)
    const unverified = new Set(this.readBackCheck.unverified)
    const skipped = new Set(files.skipped)
    const written = [...files.dirty]
    files.dirty.clear()
    try {
      for (const file of written) await files.sync(file)
    } catch (error) {
      for (const file of written) files.dirty.add(file)
      throw error
    }
    if (files.dirty.size > 0) this.scheduleSave(MAX_SAVE_DELAY_MS)
    await guard.ledger.sync()
    await this.resumeWriter.write({
      have,
      partial,
      stamps,
      skipped,
      names: new Map(),
      unverified,
      extra: this.resumeWriter.extra(),
    })
  }
}

function countSetBits(bits: Uint8Array): number {
  let count = 0
  for (let byte of bits) for (; byte !== 0; byte &= byte - 1) count++
  return count
}

/** Returns an actionable message for a disk error. */
function describeDiskError(error: NodeJS.ErrnoException): string {
  if (error.code === 'ENOSPC' || error.code === 'EDQUOT')
    return 'the disk is full; the download resumes automatically when space is available'
  return error.message
}
