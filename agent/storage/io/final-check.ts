// The last check before a file counts as complete. The file must be synced, still have its name and the
// torrent's length, and all of its pieces must have been hashed by this process. Pieces from an earlier run
// are hashed now, in the background.
//
// Other pieces are not read again by default. They would come from the page cache, so neither a second hash
// nor a cheaper checksum would detect a disk error.

import type { FileHandle } from 'node:fs/promises'
import { setImmediate as turn } from 'node:timers/promises'
import { awaitOrTimeOut, sleepUnlessAborted } from '@skep/runtime/concurrency.ts'
import { FileIndexSet } from '../fs/file-index-set.ts'
import { hasSameSizeAndMtime } from '../fs/file-state.ts'
import { type HashPiecesOptions, hashPieces } from './check.ts'
import type { PieceVerifier } from './digest.ts'
import { MAX_JOB_FILES } from './hashing/pool.ts'

/** Delay before a changed or missing file is checked again, in case its disk was only briefly unmounted. */
const CHANGED_FILE_RETRY_DELAY_MS = 1000
/** Small files wait up to this long for further ones, so that they share one sync. */
const SMALL_FILE_DELAY_MS = 1000

export type CompletedFileCheckOptions = Pick<HashPiecesOptions, 'fileSet' | 'hashPool' | 'signal'> & {
  readonly verifier: PieceVerifier
  hasPiece(piece: number): boolean
  /** True if this process has already hashed the piece. */
  wasHashedByThisProcess(piece: number): boolean
  /** If true, pieces that this process has already hashed are also read from disk and hashed again. */
  readonly rehashCompletedFiles: boolean
  /** Called for a piece whose data on disk fails its hash check. */
  onHashFailure(piece: number): void
  /** Called if another program has changed or removed the file at `path`. The file stays unverified. */
  onFileChanged(path: string): void
  /** Called when all completed files have been checked. */
  onAllFilesChecked(): void
}

export class CompletedFileCheck {
  /** Completely downloaded files that have not been verified on disk yet. */
  readonly unverifiedFiles: FileIndexSet
  /** Progress of hashing the completed files from disk, from 0 to 1. */
  progressFraction = 0
  private readonly options: CompletedFileCheckOptions
  /** Number of missing pieces per file. Computed on first use. */
  private missingPiecesByFile: Int32Array | null = null
  /** The files being verified, except those in which a piece has become missing since the check started. */
  private filesBeingVerified = new FileIndexSet()
  private runningCheck: Promise<void> | null = null
  /** True if the next check must not wait for further small files. */
  private isDue = false
  private endDelay = (): void => {}

  constructor(options: CompletedFileCheckOptions, unverified: ReadonlySet<number>) {
    this.options = options
    this.unverifiedFiles = new FileIndexSet(unverified)
    options.signal.addEventListener('abort', () => this.endDelay())
    this.checkNow()
  }

  /** Checks the completed files without waiting for further ones. */
  checkNow(): void {
    if (this.unverifiedFiles.size === 0) return
    this.isDue = true
    this.endDelay()
    this.startCheckIfIdle()
  }

  /** Records a newly written piece, and schedules the check of any file that it completes. */
  onPieceWritten(piece: number): void {
    const missing = this.missingPieceCountsByFile()
    const { fileSet } = this.options
    for (const file of fileSet.layout.filesOverlappingPiece(piece))
      if (--missing[file]! === 0 && !fileSet.skippedFiles.has(file)) {
        this.unverifiedFiles.add(file)
        if (fileSet.isBatched(file)) this.startCheckIfIdle()
        else this.checkNow()
      }
  }

  /** Schedules the check of files that are no longer skipped, if they are already complete. */
  onFilesUnskipped(files: readonly number[]): void {
    for (const file of files) if (this.missingPieceCountsByFile()[file] === 0) this.unverifiedFiles.add(file)
    this.checkNow()
  }

  /** Records that a previously verified piece is missing again. */
  onPieceLost(piece: number): void {
    const missing = this.missingPieceCountsByFile()
    for (const file of this.options.fileSet.layout.filesOverlappingPiece(piece)) {
      missing[file]!++
      this.unverifiedFiles.delete(file)
      this.filesBeingVerified.delete(file)
    }
  }

  /** Resolves when the running check of completed files ends. Aborting the signal ends it early. */
  async whenIdle(): Promise<void> {
    await this.runningCheck
  }

  /** Returns the number of missing pieces per file. */
  private missingPieceCountsByFile(): Int32Array {
    if (this.missingPiecesByFile !== null) return this.missingPiecesByFile
    const { layout } = this.options.fileSet
    this.missingPiecesByFile = new Int32Array(layout.contents.files.length)
    for (const file of this.missingPiecesByFile.keys())
      for (const piece of layout.piecesOfFile(file))
        if (!this.options.hasPiece(piece)) this.missingPiecesByFile[file]!++
    return this.missingPiecesByFile
  }

  private startCheckIfIdle(): void {
    this.runningCheck ??= this.checkFiles().finally(() => {
      this.runningCheck = null
      if (!this.options.signal.aborted) this.options.onAllFilesChecked()
    })
  }

  private async checkFiles(): Promise<void> {
    const { signal, fileSet, onHashFailure } = this.options
    while (this.unverifiedFiles.size > 0) {
      if (!this.isDue && !signal.aborted)
        await awaitOrTimeOut(SMALL_FILE_DELAY_MS, new Promise<void>((resolve) => (this.endDelay = resolve)))
      // Yield first, so that the files that one piece completes are checked together.
      await turn()
      this.isDue = false
      const completeFiles = this.unverifiedFiles.toArray()
      this.filesBeingVerified = new FileIndexSet(completeFiles)
      let changed = await this.syncFiles(completeFiles).then(
        () => this.firstChangedFile(completeFiles),
        () => completeFiles[0]!,
      )
      const failedPieces = changed === null ? await this.findCorruptPieces(completeFiles) : []
      if (signal.aborted) return
      if (failedPieces.length > 0) changed = await this.firstChangedFile(completeFiles)
      if (changed !== null) {
        this.options.onFileChanged(fileSet.fileGuard.ledger.pathOf(changed))
        if (!(await sleepUnlessAborted(CHANGED_FILE_RETRY_DELAY_MS, signal))) return
        continue
      }
      for (const piece of failedPieces) onHashFailure(piece)
      for (const file of this.filesBeingVerified.toArray()) {
        this.unverifiedFiles.delete(file)
        fileSet.recentlyWrittenFiles.delete(file)
      }
    }
  }

  /** Hashes the pieces of the given files and returns those that fail. */
  private async findCorruptPieces(completeFiles: readonly number[]): Promise<number[]> {
    const { fileSet } = this.options
    // Another torrent that downloads into the same files may have overwritten blocks of a piece before its
    // hash check. In that case, hash every piece again.
    const all =
      this.options.rehashCompletedFiles || fileSet.fileGuard.ledger.writes.ledgersSharingFiles.size > 0
    const pieces = new Set<number>()
    for (const file of completeFiles) {
      for (const piece of fileSet.layout.piecesOfFile(file))
        if (all || !this.options.wasHashedByThisProcess(piece)) pieces.add(piece)
    }
    const failedPieces: number[] = []
    let count = 0
    this.progressFraction = 0
    const { verifier } = this.options
    await hashPieces({
      ...this.options,
      pieceIndexes: [...pieces],
      hashKind: verifier.hashKind,
      onHashed: (piece, hash) => {
        if (!verifier.matchesExpectedHash(piece, hash)) failedPieces.push(piece)
        this.progressFraction = ++count / pieces.size
      },
    })
    return failedPieces
  }

  /** Returns the first file that has the wrong length or has changed, or null. */
  private async firstChangedFile(files: readonly number[]): Promise<number | null> {
    const { fileGuard, layout } = this.options.fileSet
    for (let at = 0; at < files.length; at += MAX_JOB_FILES) {
      const part = files.slice(at, at + MAX_JOB_FILES)
      const stats = await this.options.hashPool.statFiles(part.map((file) => fileGuard.ledger.pathOf(file)))
      for (const [i, file] of part.entries()) {
        const known = fileGuard.knownStats[file]!
        if (Number(known?.sizeBytes) !== layout.contents.files[file]!.lengthBytes) return file
        if (!hasSameSizeAndMtime(known, stats[i]!) && (await fileGuard.wasChangedExternally(file)))
          return file
      }
    }
    return null
  }

  /** Applies the executable flags (BEP 47) of complete files, and syncs them. */
  private async syncFiles(files: readonly number[]): Promise<void> {
    const { fileSet } = this.options
    const { fileGuard } = fileSet
    for (const file of files)
      if (fileSet.layout.contents.files[file]!.executable && fileGuard.ledger.files[file]!.role === 'created')
        await fileGuard.write(file, { fileAlreadyHasBytes: async () => true, writeToFile: makeExecutable })
    await fileGuard.waitForWrites((file) => this.unverifiedFiles.has(file))
    await fileSet.syncFiles(files)
  }
}

/** Adds the execute permission wherever there is read permission. Some file systems have no permissions. */
async function makeExecutable(file: FileHandle): Promise<void> {
  const { mode } = await file.stat()
  await file.chmod(mode | ((mode & 0o444) >> 2)).catch(() => {})
}
