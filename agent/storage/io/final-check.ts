// The last check before a file counts as complete. The file must be synced, still have its name and the
// torrent's length, and all of its pieces must have been hashed by this process. Pieces from an earlier run
// are hashed now, in the background (docs/decisions/0018-read-back.md).

import type { FileHandle } from 'node:fs/promises'
import { setImmediate as turn } from 'node:timers/promises'
import { type CheckOptions, check } from './check.ts'
import { pause } from '../fs/sleep.ts'

/** Delay before a changed file is checked again. Its disk may come back. */
const RETRY_MS = 1000

export type ReadBackOptions = Omit<CheckOptions, 'pieces' | 'checked'> & {
  has(piece: number): boolean
  /** True if this process has already hashed the piece. */
  hashed(piece: number): boolean
  /** Also read back the pieces that this process has already hashed. */
  readonly all: boolean
  /** Called for a piece that fails its hash check when it is read back. */
  wrong(piece: number): void
  /** Another program has changed or removed the file at `path`. The file stays unproven. */
  changed(path: string): void
  /** Called when no files are left to read back. */
  over(): void
}

export class ReadBackCheck {
  /** Complete files that have not been read back yet. */
  readonly unproven: Set<number>
  /** Progress of the current read-back, from 0 to 1. */
  share = 0
  private readonly of: ReadBackOptions
  /** Number of missing pieces per file. Computed on first use. */
  private missing: Int32Array | null = null
  /** The files in the current read-back that have stayed complete since it started. */
  private reading = new Set<number>()
  private running: Promise<void> | null = null

  constructor(of: ReadBackOptions, unproven: ReadonlySet<number>) {
    this.of = of
    this.unproven = new Set(unproven)
    if (this.unproven.size > 0) this.start()
  }

  /** Records a newly written piece, and schedules the check of any file that it completes. */
  written(piece: number): void {
    const missing = this.count()
    for (const file of this.of.files.layout.filesOf(piece))
      if (--missing[file]! === 0 && !this.of.files.aside.has(file)) {
        this.unproven.add(file)
        this.start()
      }
  }

  /** Schedules the check of files that are no longer skipped, if they are already complete. */
  back(files: readonly number[]): void {
    for (const file of files) if (this.count()[file] === 0) this.unproven.add(file)
    if (this.unproven.size > 0) this.start()
  }

  /** Records that a previously verified piece is missing again. */
  lost(piece: number): void {
    const missing = this.count()
    for (const file of this.of.files.layout.filesOf(piece)) {
      missing[file]!++
      this.unproven.delete(file)
      this.reading.delete(file)
    }
  }

  /** Resolves when the running check ends, which happens shortly after the signal aborts. */
  async rest(): Promise<void> {
    await this.running
  }

  /** Returns the number of missing pieces per file. */
  private count(): Int32Array {
    if (this.missing !== null) return this.missing
    const { layout } = this.of.files
    this.missing = new Int32Array(layout.contents.files.length)
    for (const file of this.missing.keys()) {
      const pieces = layout.piecesOf(file)
      if (pieces === null) continue
      for (let piece = pieces.first; piece <= pieces.last; piece++)
        if (!this.of.has(piece)) this.missing[file]!++
    }
    return this.missing
  }

  private start(): void {
    this.running ??= this.prove().finally(() => {
      this.running = null
      if (!this.of.signal.aborted) this.of.over()
    })
  }

  private async prove(): Promise<void> {
    const { signal, files, wrong } = this.of
    while (this.unproven.size > 0) {
      // Yield first, so that small files completed by the same piece are checked together.
      await turn()
      this.reading = new Set(this.unproven)
      const completeFiles = [...this.reading].sort((a, b) => a - b)
      let changed = await this.firstChanged(completeFiles, (file) => this.flush(file))
      const bad = changed === null ? await this.readBack(completeFiles) : []
      if (signal.aborted) return
      if (bad.length > 0) changed = await this.firstChanged(completeFiles, async () => true)
      if (changed !== null) {
        this.of.changed(files.guard.ledger.pathOf(changed))
        if (!(await pause(RETRY_MS, signal))) return
        continue
      }
      for (const piece of bad) wrong(piece)
      for (const file of this.reading) this.unproven.delete(file)
    }
  }

  /** Hashes the pieces of the given files and returns those that fail. */
  private async readBack(completeFiles: readonly number[]): Promise<number[]> {
    const { files } = this.of
    // A co-writer may have overwritten blocks of a piece between their arrival and its hash check.
    const all = this.of.all || files.guard.ledger.coWriters.size > 0
    const pieces = new Set<number>()
    for (const file of completeFiles) {
      const { first, last } = files.layout.piecesOf(file)!
      for (let piece = first; piece <= last; piece++) if (all || !this.of.hashed(piece)) pieces.add(piece)
    }
    const bad: number[] = []
    let count = 0
    this.share = 0
    await check({
      ...this.of,
      pieces: [...pieces],
      checked: (piece, right) => {
        if (!right) bad.push(piece)
        this.share = ++count / pieces.size
      },
    })
    return bad
  }

  /** Returns the first file that fails `prepare` or has changed, or null. */
  private async firstChanged(
    files: readonly number[],
    prepare: (file: number) => Promise<boolean>,
  ): Promise<number | null> {
    const { guard } = this.of.files
    for (const file of files) if (!(await prepare(file)) || (await guard.hasChanged(file))) return file
    return null
  }

  /**
   * Syncs a complete file and applies its executable flag (BEP 47). Returns false if that or its length
   * fails.
   */
  private async flush(file: number): Promise<boolean> {
    const { files } = this.of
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
    return guard.marks[file]?.sizeBytes === BigInt(lengthBytes)
  }
}

/** Adds the execute permission wherever there is read permission. Some file systems have no permissions. */
async function makeExecutable(file: FileHandle): Promise<void> {
  const { mode } = await file.stat()
  await file.chmod(mode | ((mode & 0o444) >> 2)).catch(() => {})
}
