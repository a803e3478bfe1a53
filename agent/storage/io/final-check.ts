// The last check before a file counts as complete. The file must be synced, still have its name and the
// torrent's length, and all of its pieces must have been hashed by this process. Pieces from an earlier run
// are hashed now, in the background (docs/decisions/0018-download-verification.md).

import type { FileHandle } from 'node:fs/promises'
import { setImmediate as turn } from 'node:timers/promises'
import { sleepUnlessAborted } from '../fs/sleep.ts'
import { type CheckOptions, verifyPieces } from './check.ts'

/** Delay before a changed file is checked again. Its disk may come back. */
const RECHECK_DELAY_MS = 1000

export type ReadBackOptions = Omit<CheckOptions, 'pieces' | 'onChecked'> & {
  has(piece: number): boolean
  /** True if this process has already hashed the piece. */
  wasHashed(piece: number): boolean
  /** If true, pieces that this process has already hashed are also read from disk and hashed again. */
  readonly all: boolean
  /** Called for a piece whose data on disk fails its hash check. */
  onHashFailure(piece: number): void
  /** Another program has changed or removed the file at `path`. The file stays unverified. */
  onFileChanged(path: string): void
  /** Called when all completed files have been checked. */
  onDone(): void
}

export class ReadBackCheck {
  /** Completely downloaded files that have not been verified on disk yet. */
  readonly unverified: Set<number>
  /** Progress of hashing the completed files from disk, from 0 to 1. */
  progress = 0
  private readonly options: ReadBackOptions
  /** Number of missing pieces per file. Computed on first use. */
  private missingPiecesByFile: Int32Array | null = null
  /** The files in the running check that have not lost a piece since it started. */
  private filesBeingRead = new Set<number>()
  private runningCheck: Promise<void> | null = null

  constructor(options: ReadBackOptions, unverified: ReadonlySet<number>) {
    this.options = options
    this.unverified = new Set(unverified)
    if (this.unverified.size > 0) this.start()
  }

  /** Records a newly written piece, and schedules the check of any file that it completes. */
  onPieceWritten(piece: number): void {
    const missing = this.missingCounts()
    for (const file of this.options.files.layout.filesOf(piece))
      if (--missing[file]! === 0 && !this.options.files.skipped.has(file)) {
        this.unverified.add(file)
        this.start()
      }
  }

  /** Schedules the check of files that are no longer skipped, if they are already complete. */
  onFilesUnskipped(files: readonly number[]): void {
    for (const file of files) if (this.missingCounts()[file] === 0) this.unverified.add(file)
    if (this.unverified.size > 0) this.start()
  }

  /** Records that a previously verified piece is missing again. */
  onPieceLost(piece: number): void {
    const missing = this.missingCounts()
    for (const file of this.options.files.layout.filesOf(piece)) {
      missing[file]!++
      this.unverified.delete(file)
      this.filesBeingRead.delete(file)
    }
  }

  /** Resolves when the running check ends, which happens shortly after the signal aborts. */
  async whenIdle(): Promise<void> {
    await this.runningCheck
  }

  /** Returns the number of missing pieces per file. */
  private missingCounts(): Int32Array {
    if (this.missingPiecesByFile !== null) return this.missingPiecesByFile
    const { layout } = this.options.files
    this.missingPiecesByFile = new Int32Array(layout.contents.files.length)
    for (const file of this.missingPiecesByFile.keys()) {
      const pieces = layout.piecesOf(file)
      if (pieces === null) continue
      for (let piece = pieces.first; piece <= pieces.last; piece++)
        if (!this.options.has(piece)) this.missingPiecesByFile[file]!++
    }
    return this.missingPiecesByFile
  }

  private start(): void {
    this.runningCheck ??= this.checkFiles().finally(() => {
      this.runningCheck = null
      if (!this.options.signal.aborted) this.options.onDone()
    })
  }

  private async checkFiles(): Promise<void> {
    const { signal, files, onHashFailure } = this.options
    while (this.unverified.size > 0) {
      // Yield first, so that small files completed by the same piece are checked together.
      await turn()
      this.filesBeingRead = new Set(this.unverified)
      const completeFiles = [...this.filesBeingRead].sort((a, b) => a - b)
      let changed = await this.firstChangedFile(completeFiles, (file) => this.syncCompleteFile(file))
      const failedPieces = changed === null ? await this.findCorruptPieces(completeFiles) : []
      if (signal.aborted) return
      if (failedPieces.length > 0) changed = await this.firstChangedFile(completeFiles, async () => true)
      if (changed !== null) {
        this.options.onFileChanged(files.guard.ledger.pathOf(changed))
        if (!(await sleepUnlessAborted(RECHECK_DELAY_MS, signal))) return
        continue
      }
      for (const piece of failedPieces) onHashFailure(piece)
      for (const file of this.filesBeingRead) this.unverified.delete(file)
    }
  }

  /** Hashes the pieces of the given files and returns those that fail. */
  private async findCorruptPieces(completeFiles: readonly number[]): Promise<number[]> {
    const { files } = this.options
    // Another torrent that downloads into the same files may have overwritten blocks of a piece before its
    // hash check. In that case, hash every piece again.
    const all = this.options.all || files.guard.ledger.coWriters.size > 0
    const pieces = new Set<number>()
    for (const file of completeFiles) {
      const { first, last } = files.layout.piecesOf(file)!
      for (let piece = first; piece <= last; piece++)
        if (all || !this.options.wasHashed(piece)) pieces.add(piece)
    }
    const failedPieces: number[] = []
    let count = 0
    this.progress = 0
    await verifyPieces({
      ...this.options,
      pieces: [...pieces],
      onChecked: (piece, matches) => {
        if (!matches) failedPieces.push(piece)
        this.progress = ++count / pieces.size
      },
    })
    return failedPieces
  }

  /** Returns the first file that fails `prepare` or has changed, or null. */
  private async firstChangedFile(
    files: readonly number[],
    prepare: (file: number) => Promise<boolean>,
  ): Promise<number | null> {
    const { guard } = this.options.files
    for (const file of files) if (!(await prepare(file)) || (await guard.hasChanged(file))) return file
    return null
  }

  /**
   * Syncs a complete file and applies its executable flag (BEP 47). Returns false after an error, or if the
   * file has the wrong length.
   */
  private async syncCompleteFile(file: number): Promise<boolean> {
    const { files } = this.options
    const { guard } = files
    const { executable, lengthBytes } = files.layout.contents.files[file]!
    try {
      if (executable && guard.ledger.files[file]!.role === 'created')
        await guard.write(file, { matches: async () => true, apply: makeExecutable })
      await guard.settle([file])
      await files.sync(file)
    } catch {
      return false
    }
    return guard.stamps[file]?.sizeBytes === BigInt(lengthBytes)
  }
}

/** Adds the execute permission wherever there is read permission. Some file systems have no permissions. */
async function makeExecutable(file: FileHandle): Promise<void> {
  const { mode } = await file.stat()
  await file.chmod(mode | ((mode & 0o444) >> 2)).catch(() => {})
}
