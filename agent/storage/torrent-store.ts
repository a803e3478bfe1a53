// A torrent's storage, as used by its event loop. Incoming blocks are buffered in memory, then verified and
// written piece by piece. Only verified pieces are served to peers. If the disk is full or missing, the
// download pauses until a retry succeeds.

import { limitConcurrency, sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import type { Problem } from '@skep/wire/agent/control.ts'
import { unpaddedPieceBytes } from '@skep/wire/bittorrent/contents.ts'
import { LEAF_BYTES } from '@skep/wire/bittorrent/merkle.ts'
import { countSetBits, hasBit, setBit } from '../torrent/state/bitfield.ts'
import type { MemorySlab } from './fs/memory.ts'
import type { Download } from './fs/space-reserve.ts'
import { FileChangedError, problemOf } from './guard/errors.ts'
import type { PieceVerifier } from './io/digest.ts'
import type { MemoryConsumer, SharedDiskResources } from './io/disk.ts'
import { type DoubtedFileStats, DoubtedFiles } from './io/doubt.ts'
import type { ReadCheck, TorrentFileSet } from './io/file-set.ts'
import { CompletedFileCheck } from './io/final-check.ts'
import { DamagedPieceError, IntegrityCheck } from './io/integrity.ts'
import { measureNeededBytes } from './io/needed-space.ts'
import { PieceBuffers } from './io/piece-buffers.ts'
import { ReadCache } from './io/read-cache.ts'
import type { ResumeData } from './io/resume.ts'

/** Retry interval after a disk error. */
const DISK_RETRY_INTERVAL_MS = 1000
/** Maximum delay between a change and saving the resume data. */
const MAX_RESUME_SAVE_DELAY_MS = 30_000
/** Delay before the resume data is saved once the final check of a file completes. */
const SAVE_DELAY_AFTER_COMPLETION_MS = 500
/** The cost of a save grows with the number of files, so a torrent with very many is saved less often. */
const MIN_SAVE_DELAY_MS_PER_FILE = 0.1

/**
 * Events that the store sends to its torrent. Most of them mirror events in `agent/torrent/state/events.ts`.
 */
export type StoreEvents = {
  /**
   * Called after a piece's hash check. If `ok`, the piece has been written. `hashes` holds a 20-byte hash per
   * block, if requested or if the piece failed.
   */
  onPieceHashChecked(piece: number, ok: boolean, hashes: Uint8Array | null): void
  /** Called when requested blocks of the piece are in the read cache and can be uploaded. */
  onPieceLoaded(piece: number): void
  /** A verified piece is no longer available because its file is corrupt, truncated or unreadable. */
  onPieceLost(piece: number, reason: string): void
  /** A stored piece differs from its hash. It stays as it is. */
  onPieceDamaged(piece: number, message: string): void
  /**
   * Disk access fails, for example because the disk is full, missing or not writable. Pieces that cannot be
   * written fail without hashes. The torrent must discard its partial pieces, and wait for `onDiskRecovered`.
   */
  onDiskError(problem: Problem): void
  onDiskRecovered(): void
  /**
   * Called if another program has changed or removed `path`. Access to it waits until the store is reopened.
   */
  onFileChanged(path: string): void
  /** Called when all completely downloaded files have been verified on disk. */
  onCompleteFilesChecked(): void
  /** Sets the maximum number of pieces that may be downloaded at once. */
  setMaxPartialPieces(pieces: number): void
}

/** The state found when the storage was opened, and the piece verifier. */
export type InitialStoreState = Pick<ResumeData, 'have' | 'partial' | 'unverifiedFiles' | 'doubtProgress'> & {
  readonly doubtedFiles?: DoubtedFileStats
  readonly verifier: PieceVerifier
  /** Bitfield of the pieces that were hashed while opening, high bit first. */
  readonly newlyVerified: Uint8Array
}

/** Persists the resume data. */
export type ResumeWriter = (state: ResumeData) => Promise<void>

export class TorrentStore implements MemoryConsumer {
  /** Bitfield of the verified pieces on disk, high bit first (BEP 3). */
  readonly have: Uint8Array
  /** For each partial piece from a previous run, a bitfield of its blocks on disk, high bit first. */
  readonly partial: ReadonlyMap<number, Uint8Array>
  readonly pieceLengthBytes: number
  readonly filesPerPiece: number
  readonly slab: MemorySlab
  private readonly disk: SharedDiskResources
  private readonly events: StoreEvents
  private readonly fileSet: TorrentFileSet
  private readonly resumeWriter: ResumeWriter | null
  private readonly pieceBuffers: PieceBuffers
  private readonly readCache: ReadCache
  private readonly completedFileCheck: CompletedFileCheck
  readonly doubts: DoubtedFiles
  private readonly integrity: IntegrityCheck
  private readonly closeController = new AbortController()
  /** Bitfield of the pieces that have passed a hash check since the store was opened. */
  private readonly hashedSinceOpen: Uint8Array
  missingPieceCount: number
  private readonly enqueueSave = limitConcurrency(1)
  private scheduledSave: { readonly atMs: number; readonly timer: NodeJS.Timeout } | null = null
  /** Number of disk operations that have failed and are being retried. */
  private retryingOperationCount = 0

  constructor(
    fileSet: TorrentFileSet,
    found: InitialStoreState,
    disk: SharedDiskResources,
    events: StoreEvents,
    resumeWriter: ResumeWriter | null,
  ) {
    const { contents } = fileSet.layout
    this.pieceLengthBytes = contents.pieceLengthBytes
    this.filesPerPiece = contents.files.length / contents.piecesCount
    this.have = found.have
    fileSet.fileGuard.ledger.verifiedBitfield = found.have
    this.hashedSinceOpen = found.newlyVerified
    this.partial = found.partial
    this.missingPieceCount = contents.piecesCount - countSetBits(found.have)
    this.disk = disk
    this.slab = disk.slabs.of(fileSet.fileGuard.ledger.root)
    this.events = events
    this.fileSet = fileSet
    this.resumeWriter = resumeWriter
    const read = (piece: number, begin: number, views: readonly Uint8Array[]): Promise<void> =>
      this.read([piece], begin, views)
    const pieceBytes = (piece: number): number => fileSet.layout.pieceBytes(piece)
    const { verifier } = found
    this.pieceBuffers = new PieceBuffers(this.slab, {
      pieceBytes,
      unpaddedPieceBytes: (piece) => unpaddedPieceBytes(contents, piece),
      read,
      digest: verifier.createDigest,
      write: (piece, begin, views) => this.write(piece * this.pieceLengthBytes + begin, views),
      moveChunkToReadCache: (piece, chunk, memoryChunk) =>
        this.readCache.addDownloadedChunk(piece, chunk, memoryChunk),
      hashBlock: verifier.blockHash,
    })
    const onPieceReadError = (piece: number, error: Error): void => this.markPieceLost(piece, error.message)
    const cacheBackend = { pieceBytes, read, onPieceLoaded: events.onPieceLoaded, onPieceReadError }
    this.readCache = new ReadCache(this.slab, cacheBackend, this.pieceLengthBytes)
    for (const [piece, blocks] of found.partial) {
      this.pieceBuffers.markBlocksOnDisk(piece, blocks)
      for (const file of fileSet.layout.filesOverlappingPiece(piece))
        fileSet.fileGuard.filesWithPartialPieces.add(file)
    }
    const fileCheckOptions = {
      fileSet,
      verifier,
      hashPool: disk.hashPool,
      signal: this.closeController.signal,
      hasPiece: (piece: number) => this.hasPiece(piece),
      wasHashedByThisProcess: (piece: number) => hasBit(this.hashedSinceOpen, piece),
      rehashCompletedFiles: disk.rehashCompletedFiles,
      onHashFailure: (piece: number) => {
        fileSet.fileGuard.corruptPieces.add(piece)
        this.markPieceLost(piece, 'the data read back differs from the data written')
      },
      onFileChanged: events.onFileChanged,
      onAllFilesChecked: () => {
        this.scheduleResumeDataSave(SAVE_DELAY_AFTER_COMPLETION_MS)
        events.onCompleteFilesChecked()
      },
    }
    const onPiecePassed = (): void => this.scheduleResumeDataSave(MAX_RESUME_SAVE_DELAY_MS)
    this.doubts = new DoubtedFiles(
      { ...fileCheckOptions, onPiecePassed },
      found.doubtedFiles ?? new Map(),
      found.doubtProgress,
    )
    this.integrity = new IntegrityCheck(fileCheckOptions)
    this.completedFileCheck = new CompletedFileCheck(fileCheckOptions, found.unverifiedFiles)
    disk.register(this, this.missingPieceCount > 0)
  }

  /** Progress of verifying completed files on disk, from 0 to 1. Null if no check is pending. */
  get checkProgress(): number | null {
    return this.completedFileCheck.unverifiedFiles.size === 0
      ? null
      : this.completedFileCheck.progressFraction
  }

  /**
   * Returns the offset in `slab` for the piece's byte at `begin`. Returns -1 if the buffer is
   * full; retry after `onMemoryAvailable`.
   */
  slabOffsetOf(piece: number, begin: number): number {
    return this.pieceBuffers.slabOffsetOf(piece, begin)
  }

  /** Marks a block as completely received into its piece buffer. */
  onBlockReceived(piece: number, begin: number): void {
    this.pieceBuffers.onBlockReceived(piece, begin)
  }

  /** Discards a partially received block that its sender will not finish. */
  onBlockAbandoned(piece: number, begin: number): void {
    this.pieceBuffers.onBlockAbandoned(piece, begin)
  }

  /**
   * Verifies a piece whose blocks have all been received. The result arrives as an `onPieceHashChecked`
   * event.
   */
  verifyPiece(piece: number, withHashes = false): void {
    this.pieceBuffers.verifyPiece(piece, withHashes).then(
      ({ ok, blockHashes: hashes }) => {
        if (ok) {
          setBit(this.hashedSinceOpen, piece)
          this.setHasPiece(piece, true)
        }
        if (!this.closeController.signal.aborted) this.events.onPieceHashChecked(piece, ok, hashes)
      },
      // The store was closed, or the disk failed. In the second case the piece is downloaded again.
      () => {
        if (!this.closeController.signal.aborted) this.events.onPieceHashChecked(piece, false, null)
      },
    )
  }

  /** Starts the final check of the completed files at once. Small files otherwise wait for further ones. */
  checkCompletedFilesNow(): void {
    if (!this.closeController.signal.aborted) this.completedFileCheck.checkNow()
  }

  discardPiece(piece: number): void {
    this.pieceBuffers.discardPiece(piece)
  }

  /**
   * Borrows bytes of a verified piece from the read cache. Pass them to `returnBorrowedBlock` after writing
   * them to a socket. Returns null if they must be read from disk first.
   */
  borrowCachedBlock(piece: number, begin: number, length: number): Uint8Array | null {
    return this.readCache.borrowCachedBlock(piece, begin, length)
  }

  /**
   * Reads a range into the cache, then emits `onPieceLoaded` or `onPieceLost`. Adjacent requests from the
   * same event loop iteration are merged.
   */
  loadBlockIntoCache(piece: number, begin: number, length: number): void {
    this.readCache.loadBlockIntoCache(piece, begin, length)
  }

  /**
   * Reads from the torrent's offset `at` without the cache, until `into` is full or a piece is missing.
   * Returns the number of bytes, which is 0 if the store closes or the first piece is lost or cannot
   * be hashed for now. Throws `DamagedPieceError` if that piece differs from its hash.
   */
  async readStoredBytes(into: Uint8Array, at: number): Promise<number> {
    const { pieceLengthBytes } = this
    const [first, begin] = [Math.floor(at / pieceLengthBytes), at % pieceLengthBytes]
    const pieces: number[] = []
    for (let piece = first; piece * pieceLengthBytes < at + into.length && this.hasPiece(piece); piece++)
      pieces.push(piece)
    if (pieces.length === 0) return 0
    const bytes = into.subarray(0, pieces.length * pieceLengthBytes - begin)
    const result = await this.readIntact(pieces, begin, bytes).catch((reason: Error) => reason)
    // The read may have opened a file again.
    if (this.closeController.signal.aborted) await this.fileSet.close()
    else if (result === true) return pieces.every((piece) => this.hasPiece(piece)) ? bytes.length : 0
    // Only the piece with the bad sector or the bad hash fails.
    else if (pieces.length > 1)
      return await this.readStoredBytes(into.subarray(0, pieceLengthBytes - begin), at)
    else if (result instanceof DamagedPieceError) {
      // It is not repaired unasked, because it may be an edit that the file's metadata does not show.
      this.events.onPieceDamaged(first, result.message)
      throw result
    } else if (result !== false) this.markPieceLost(first, result.message)
    return 0
  }

  /**
   * Returns the 32-byte leaf hashes (BEP 52) of the first `lengthBytes` of a stored piece. Rejects if its
   * files cannot be read.
   */
  async leafHashes(piece: number, lengthBytes: number): Promise<Uint8Array> {
    await this.doubts.verify(piece)
    const hashes = await this.fileSet.hash(piece * this.pieceLengthBytes, lengthBytes, LEAF_BYTES, 'merkle')
    if (hashes.includes(null)) throw new Error(`cannot read piece ${piece}`)
    return Buffer.concat(hashes as Uint8Array[])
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
  async setSkippedFiles(files: ReadonlySet<number>): Promise<void> {
    const { skippedFiles, fileGuard } = this.fileSet
    const earlierCount = skippedFiles.size
    const restored = await this.fileSet.setSkippedFiles(
      files,
      (piece) => this.hasPiece(piece) || this.pieceBuffers.isInProgress(piece),
    )
    const hasUnusedPartsFile = skippedFiles.size === 0 && fileGuard.knownStats.at(-1) !== null
    // A seed sets the same files each time that it opens, and must not depend on the disk of the state.
    if (restored.length === 0 && skippedFiles.size === earlierCount && !hasUnusedPartsFile) return
    await this.saveResumeData()
    if (skippedFiles.size === 0) await this.fileSet.withWritesPaused(() => fileGuard.deletePartsFile())
    this.completedFileCheck.onFilesUnskipped(restored)
  }

  /** Claims the space of the missing pieces, of which `wantedCount` are wanted. See `SpaceReserve.claim`. */
  claimSpace(writer: object, wantedCount: number, download: Download): Promise<void> {
    return this.disk.spaceReserve.claim(writer, {
      directory: this.fileSet.fileGuard.ledger.root,
      neededBytes: wantedCount * this.pieceLengthBytes,
      measure: () => measureNeededBytes(this.fileSet, this.fileSet.fileGuard.ledger, this.have),
      download,
    })
  }

  /** Resolves when the pieces that were completely received are written. */
  whenWritten(): Promise<void> {
    return this.pieceBuffers.whenIdle()
  }

  /** Checks up to `limit` files for changes by other programs, and returns how many it checked. */
  async scanFilesForChanges(limit: number): Promise<number> {
    const { checkedFileCount, changedPath } = await this.fileSet.fileGuard.scanFilesForChanges(limit)
    if (changedPath !== null && !this.closeController.signal.aborted) this.events.onFileChanged(changedPath)
    return checkedFileCount
  }

  /** Saves the current resume data. The store also saves some time after each change or failed save. */
  saveResumeData(): Promise<void> {
    clearTimeout(this.scheduledSave?.timer)
    this.scheduledSave = null
    return this.enqueueSave(() => this.syncAndWriteResumeData())
      .then(({ saved }) => saved)
      .catch((error) => {
        this.scheduleResumeDataSave(MAX_RESUME_SAVE_DELAY_MS)
        throw error
      })
  }

  /**
   * Cancels operations that are waiting for the disk, lets running hashes and writes finish, and saves the
   * resume data.
   */
  async close(): Promise<void> {
    this.closeController.abort()
    if (this.scheduledSave !== null) clearTimeout(this.scheduledSave.timer)
    this.fileSet.fileGuard.abortCopies()
    this.disk.unregister(this)
    await this.fileSet.withWritesPaused(async () => {})
    await this.pieceBuffers.whenIdle()
    await this.completedFileCheck.whenIdle()
    await this.integrity.whenIdle()
    await this.saveAndClearDirtyFlags().catch(() => {})
    this.readCache.invalidate(null)
    this.pieceBuffers.clear()
    await this.fileSet.close()
  }

  /** Saves the final resume data. It then covers all writes, so the ledger's `dirty` flags are cleared. */
  private async saveAndClearDirtyFlags(): Promise<void> {
    const { saved } = await this.enqueueSave(() => this.syncAndWriteResumeData())
    const { ledger } = this.fileSet.fileGuard
    const hasWritten = ledger.files.some(({ dirty }) => dirty)
    // The database never saves this change of the ledger without the resume data, even after a failure.
    const isCovered = this.resumeWriter !== null && this.fileSet.recentlyWrittenFiles.size === 0
    const done = Promise.allSettled([
      saved,
      isCovered ? ledger.forgetWrites() : ledger.writeAndFsyncChanges(),
    ])
    // A seed must be able to open again while the disk of the state hangs.
    if (hasWritten || this.missingPieceCount > 0) await done
  }

  private hasPiece(piece: number): boolean {
    return hasBit(this.have, piece)
  }

  private setHasPiece(piece: number, present: boolean): void {
    if (this.hasPiece(piece) === present) return
    if (present) this.completedFileCheck.onPieceWritten(piece)
    else this.completedFileCheck.onPieceLost(piece)
    this.have[piece >> 3]! ^= 0x80 >> (piece & 7)
    this.missingPieceCount += present ? -1 : 1
    if (!this.closeController.signal.aborted) this.disk.register(this, this.missingPieceCount > 0)
    this.scheduleResumeDataSave(MAX_RESUME_SAVE_DELAY_MS)
  }

  private markPieceLost(piece: number, reason: string): void {
    this.readCache.invalidate(piece)
    if (this.closeController.signal.aborted || !this.hasPiece(piece)) return
    this.setHasPiece(piece, false)
    this.events.onPieceLost(piece, reason)
  }

  /**
   * Writes the bytes. It rejects at the first error, because waiting pieces would hold the memory that
   * downloads to other disks need. One write is retried from a copy, to detect when the disk works again.
   */
  private write(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    let copy: Uint8Array[] | undefined
    return new Promise((resolve, reject) => {
      const shouldWait = (error: Error): boolean => {
        if (this.retryingOperationCount === 0) copy ??= [Buffer.concat(views)]
        reject(error)
        return copy !== undefined
      }
      this.retryOnDiskError(() => this.fileSet.write(offsetBytes, copy ?? views), shouldWait).then(
        resolve,
        reject,
      )
    })
  }

  /**
   * Reads a range of consecutive pieces. It waits and retries if another program has changed the file or its
   * directory. Other errors, such as a bad sector, are thrown.
   */
  private read(
    pieces: number[],
    begin: number,
    views: readonly Uint8Array[],
    check?: ReadCheck,
  ): Promise<void> {
    const verify = async () =>
      (await Promise.all(pieces.map((piece) => this.doubts.verify(piece)))).includes(true)
    return this.retryOnDiskError(
      async () => {
        await verify()
        // The read may find a new ctime. Only bytes that are read after the hash check can be trusted.
        do await this.fileSet.read(pieces[0]! * this.pieceLengthBytes + begin, views, check)
        while (await verify())
      },
      async (error) =>
        error instanceof FileChangedError || !(await this.fileSet.fileGuard.isDownloadDirPresent()),
    )
  }

  /**
   * Like `read`, but it also hashes the pieces. Resolves to false if one cannot be hashed for now, and throws
   * `DamagedPieceError` if one differs.
   */
  private async readIntact(pieces: number[], begin: number, bytes: Uint8Array): Promise<boolean> {
    const { layout, fileGuard } = this.fileSet
    await this.read(pieces, begin, [bytes], 'after')
    const failure = await this.integrity.findFailure(pieces)
    if (failure === undefined) return true
    const { piece } = failure
    const files = layout.filesOverlappingPiece(piece)
    // A file of the piece may have been edited, moved or deleted. A new read notices that, and waits.
    for (const file of [...files, fileGuard.ledger.partsFileIndex]) await fileGuard.closeFileHandle(file)
    await this.read([piece], 0, [Buffer.alloc(layout.pieceBytes(piece))], 'after')
    if ((await this.integrity.findFailure([piece]))?.isUnreadable !== false || !this.hasPiece(piece))
      return false
    const path = fileGuard.ledger.pathOf(files[0]!)
    throw new DamagedPieceError(
      `piece ${piece}, which begins in ${path}, is damaged on the disk; restore the file, or verify the torrent`,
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
        if (!(await shouldWait(error)) || this.closeController.signal.aborted) throw error
        if (error instanceof FileChangedError) this.events.onFileChanged(error.path)
        if (!waiting && this.retryingOperationCount++ === 0) this.events.onDiskError(problemOf(error))
        waiting = true
        if (!(await sleepUnlessAborted(DISK_RETRY_INTERVAL_MS, this.closeController.signal))) throw error
      }
    } finally {
      if (waiting && --this.retryingOperationCount === 0 && !this.closeController.signal.aborted)
        this.events.onDiskRecovered()
    }
  }

  private scheduleResumeDataSave(withinMs: number): void {
    if (this.resumeWriter === null || this.closeController.signal.aborted) return
    const delayMs = Math.max(withinMs, this.fileSet.layout.contents.files.length * MIN_SAVE_DELAY_MS_PER_FILE)
    const atMs = performance.now() + delayMs
    if (this.scheduledSave !== null && this.scheduledSave.atMs <= atMs) return
    if (this.scheduledSave !== null) clearTimeout(this.scheduledSave.timer)
    // A failure is not reported. Data writes already report disk errors, and the old resume data is valid.
    const timer = setTimeout(() => this.saveResumeData().catch(() => {}), delayMs)
    this.scheduledSave = { atMs, timer: timer.unref() }
  }

  /**
   * Syncs the downloaded files, then passes the ownership ledger and the resume data to the database. `saved`
   * settles with their transaction.
   */
  private async syncAndWriteResumeData(): Promise<{ saved?: Promise<void> }> {
    if (this.resumeWriter === null) return {}
    const { fileSet, pieceBuffers } = this
    const { fileGuard } = fileSet
    const partial = await pieceBuffers
      .flushPartialPieces(this.retryingOperationCount === 0)
      .catch(() => pieceBuffers.flushPartialPieces(false))
    await fileGuard.waitForWrites()
    // If another torrent writes to the same files, it may have added pieces that this one lacks. Save inode 0
    // in that case, so that the next start hashes all files. The saved size and mtime still reveal an edit.
    const mayLag = fileGuard.ledger.writes.ledgersSharingFiles.size > 0 && this.missingPieceCount > 0
    const fileStats = fileGuard.knownStats.map((stamp) =>
      mayLag && stamp !== null ? stamp.withoutInode() : stamp,
    )
    const have = Uint8Array.from(this.have)
    const unverifiedFiles = new Set(this.completedFileCheck.unverifiedFiles.toArray())
    const skippedFiles = new Set(fileSet.skippedFiles)
    const state = this.doubts.addTo({ have, partial, fileStats, skippedFiles, unverifiedFiles })
    const written = fileSet.recentlyWrittenFiles.toArray()
    fileSet.recentlyWrittenFiles.clear()
    await fileSet.syncFiles(written).catch((error) => {
      for (const file of written) fileSet.recentlyWrittenFiles.add(file)
      throw error
    })
    if (fileSet.recentlyWrittenFiles.size > 0) this.scheduleResumeDataSave(MAX_RESUME_SAVE_DELAY_MS)
    const writes = [fileGuard.ledger.writePendingChanges(), this.resumeWriter(state)]
    return { saved: Promise.all(writes).then(() => {}) }
  }
}
