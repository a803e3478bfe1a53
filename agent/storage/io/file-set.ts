// Presents a torrent's files as one range of bytes. Padding and gaps read as zeros and are never stored. If a
// downloaded piece overlaps a skipped file, those bytes go to a separate "parts file". All file access goes
// through the `FileGuard`.

import type { FileHandle } from 'node:fs/promises'
import { failure } from '../fs/file-state.ts'
import type { FileHandleCache } from '../fs/handles.ts'
import type { FileRange, Layout } from '../fs/layout.ts'
import type { Preallocate } from '../fs/preallocate.ts'
import { FileChangedError } from '../guard/errors.ts'
import type { FileGuard } from '../guard/guard.ts'
import type { Part } from '../hashing/job.ts'

export type FolderResources = { readonly handles: FileHandleCache; readonly preallocate: Preallocate | null }

export class Folder {
  readonly layout: Layout
  readonly guard: FileGuard
  /** Skipped files that are not created. Their bytes in downloaded pieces go to the separate parts file. */
  readonly skipped: Set<number>
  /** Files that were written since the caller last cleared this set. */
  readonly dirty = new Set<number>()
  private readonly resources: FolderResources
  private readonly preallocatedFiles = new Set<number>()
  private activeWriteCount = 0
  /** Set while `withWritesPaused` holds back writes. */
  private writeBarrier: Promise<void> | null = null
  private onWritesDrained: () => void = () => {}

  constructor(layout: Layout, resources: FolderResources, guard: FileGuard, skipped: Iterable<number> = []) {
    this.layout = layout
    this.resources = resources
    this.guard = guard
    this.skipped = new Set(skipped)
  }

  /**
   * Writes a range within one piece. Throws `FileChangedError` or the file system's error. Any part of the
   * range may then have been written.
   */
  async write(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    while (this.writeBarrier !== null) await this.writeBarrier
    const piece = Math.floor(offsetBytes / this.layout.contents.pieceLengthBytes)
    this.activeWriteCount++
    try {
      for (const range of this.layout.fileRanges(offsetBytes, totalBytesOf(views))) {
        const { file, at } = this.locateRange(range)
        await this.writeFile(file, at, sliceViews(views, range), piece)
      }
    } finally {
      if (--this.activeWriteCount === 0) this.onWritesDrained()
    }
  }

  /** Writes to one file. If `views` is empty, it only creates the file. */
  async writeFile(file: number, at: number, views: readonly Uint8Array[], piece?: number): Promise<void> {
    await this.guard.write(file, {
      piece,
      // Rechecking the torrent ignores the paths of skipped files, so a name conflict must be resolved here.
      renameOnConflict: this.skipped.has(file),
      matches: async (handle) => {
        const existing = Buffer.allocUnsafe(totalBytesOf(views))
        const { bytesRead } = await handle.read(existing, 0, existing.length, at)
        return existing.subarray(0, bytesRead).equals(Buffer.concat(views))
      },
      apply: async (handle) => {
        if (views.length > 0) await this.preallocateFile(file, handle)
        await readOrWriteFully(handle, 'writev', views, at)
        this.dirty.add(file)
      },
    })
  }

  /**
   * Preallocates a file once, if preallocation is enabled. The parts file, which holds only fragments of
   * skipped files, stays sparse.
   */
  private async preallocateFile(file: number, handle: FileHandle): Promise<void> {
    const { preallocate } = this.resources
    const lengthBytes = this.layout.contents.files[file]?.lengthBytes
    if (preallocate === null || lengthBytes === undefined || this.preallocatedFiles.has(file)) return
    await preallocate(handle, this.guard.ledger.pathOf(file), lengthBytes)
    this.preallocatedFiles.add(file)
  }

  /**
   * Reads a range of the torrent into `views`. Throws `FileChangedError`, ENODATA if a file is too short, or
   * the file system's error.
   */
  async read(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    const ranges = this.layout.fileRanges(offsetBytes, totalBytesOf(views))
    let covered = 0
    for (const { lengthBytes } of ranges) covered += lengthBytes
    if (covered < totalBytesOf(views)) for (const view of views) view.fill(0)
    for (const range of ranges) {
      const { file, at } = this.locateRange(range)
      await this.readFile(file, at, sliceViews(views, range))
    }
  }

  /** Reads from one file. Throws like `read`. */
  async readFile(file: number, at: number, views: readonly Uint8Array[]): Promise<void> {
    try {
      await this.guard.read(file, (handle) => readOrWriteFully(handle, 'readv', views, at))
    } catch (error) {
      throw (await this.guard.hasChanged(file)) ? new FileChangedError(this.guard.ledger.pathOf(file)) : error
    }
  }

  /**
   * Calls `work` with a range as parts for a hashing thread. Only the largest files stay open during the
   * call. The others are read into memory, so a piece with thousands of files needs few descriptors.
   */
  async open<T>(
    offsetBytes: number,
    lengthBytes: number,
    work: (parts: readonly Part[]) => Promise<T>,
  ): Promise<T> {
    const { handles } = this.resources
    const ranges = this.layout.fileRanges(offsetBytes, lengthBytes)
    const bySize = ranges.toSorted((a, b) => b.lengthBytes - a.lengthBytes)
    const sources = new Map<FileRange, Pick<Part, 'file' | 'offsetBytes'>>()
    for (const range of bySize.splice(handles.groupLimit)) {
      const { file, at } = this.locateRange(range)
      const bytes = new Uint8Array(range.lengthBytes)
      await this.readFile(file, at, [bytes])
      sources.set(range, { file: bytes, offsetBytes: 0 })
    }
    const openFrom = (index: number): Promise<T> => {
      const range = bySize[index]
      if (range === undefined) return work(partsWithZeroGaps(ranges, sources, lengthBytes))
      const { file, at } = this.locateRange(range)
      return this.guard.read(file, ({ fd }) => {
        sources.set(range, { file: fd, offsetBytes: at })
        return openFrom(index + 1)
      })
    }
    return await handles.reserve(bySize.length, () => openFrom(0))
  }

  /**
   * Sets the skipped files. A skipped file that does not exist yet is not created. A file that is wanted
   * again gets its bytes from the parts file, for the pieces that `keepsPiece` selects. Returns the files
   * that are no longer skipped.
   */
  async skip(
    skipped: ReadonlySet<number>,
    keepsPiece: (piece: number) => boolean,
  ): Promise<readonly number[]> {
    const restored: number[] = []
    await this.withWritesPaused(async () => {
      await this.guard.settle()
      for (const [file, { lengthBytes, padding }] of this.layout.contents.files.entries()) {
        if (padding || lengthBytes === 0 || skipped.has(file) === this.skipped.has(file)) continue
        if (!skipped.has(file)) {
          await this.restoreFromParts(file, keepsPiece)
          restored.push(file)
        } else if ((this.guard.stamps[file]?.sizeBytes ?? 0n) === 0n) this.skipped.add(file)
      }
    })
    return restored
  }

  private async restoreFromParts(file: number, keepsPiece: (piece: number) => boolean): Promise<void> {
    const { pieceLengthBytes } = this.layout.contents
    const { first, last } = this.layout.piecesOf(file)!
    const { partsFile } = this.guard.ledger
    for (let piece = first; piece <= last && this.guard.stamps[partsFile] !== null; piece++) {
      if (!keepsPiece(piece)) continue
      const all = this.layout.fileRanges(piece * pieceLengthBytes, this.layout.pieceBytes(piece))
      const range = all.find((one) => one.file === file)!
      const buffer = Buffer.allocUnsafe(range.lengthBytes)
      // The end of a partial piece may not have been written yet.
      const { bytesRead } = await this.guard.read(partsFile, (parts) =>
        parts.read(buffer, 0, buffer.length, this.locateRange(range).at),
      )
      await this.writeFile(file, range.offsetBytes, [buffer.subarray(0, bytesRead)])
    }
    this.skipped.delete(file)
  }

  /** Runs `work` while nothing is written. Reads continue. */
  async withWritesPaused<T>(work: () => Promise<T>): Promise<T> {
    while (this.writeBarrier !== null) await this.writeBarrier
    const { promise, resolve } = Promise.withResolvers<void>()
    this.writeBarrier = promise
    try {
      if (this.activeWriteCount > 0)
        await new Promise<void>((onWritesDrained) => (this.onWritesDrained = onWritesDrained))
      return await work()
    } finally {
      this.onWritesDrained = () => {}
      this.writeBarrier = null
      resolve()
    }
  }

  /**
   * Flushes a file to disk. A file that another program has changed is ignored; the next start rehashes it.
   */
  async sync(file: number): Promise<void> {
    if (this.guard.stamps[file] === null) return
    try {
      await this.guard.read(file, (handle) => handle.datasync())
    } catch (error) {
      if (!(error instanceof FileChangedError)) throw error
    }
  }

  close(): Promise<void> {
    return this.guard.close()
  }

  /** Returns the file that stores a range, which may be the parts file, and the offset in it. */
  private locateRange({ file, offsetBytes }: FileRange): { file: number; at: number } {
    if (!this.skipped.has(file)) return { file, at: offsetBytes }
    return {
      file: this.guard.ledger.partsFile,
      at: this.layout.contents.files[file]!.offsetBytes + offsetBytes,
    }
  }
}

const totalBytesOf = (views: readonly Uint8Array[]): number =>
  views.reduce((sum, view) => sum + view.length, 0)

/** Converts file ranges to the parts of a hash job, with zeros for the gaps between the files. */
function partsWithZeroGaps(
  ranges: readonly FileRange[],
  sources: ReadonlyMap<FileRange, Pick<Part, 'file' | 'offsetBytes'>>,
  lengthBytes: number,
): Part[] {
  const parts: Part[] = []
  let end = 0
  const zerosUpTo = (offset: number): void => {
    if (offset > end) parts.push({ file: null, offsetBytes: 0, lengthBytes: offset - end })
  }
  for (const range of ranges) {
    zerosUpTo(range.fromBytes)
    parts.push({ ...sources.get(range)!, lengthBytes: range.lengthBytes })
    end = range.fromBytes + range.lengthBytes
  }
  zerosUpTo(lengthBytes)
  return parts
}

/** Reads or writes all of `views`, repeating the call after a short transfer. */
async function readOrWriteFully(
  file: FileHandle,
  method: 'readv' | 'writev',
  views: readonly Uint8Array[],
  offsetBytes: number,
): Promise<void> {
  const lengthBytes = totalBytesOf(views)
  for (let done = 0; done < lengthBytes; ) {
    const rest = done === 0 ? views : sliceViews(views, { fromBytes: done, lengthBytes: lengthBytes - done })
    const result = await (method === 'readv'
      ? file.readv(rest, offsetBytes + done)
      : file.writev(rest, offsetBytes + done))
    const moved = 'bytesRead' in result ? result.bytesRead : result.bytesWritten
    if (moved === 0) throw failure('ENODATA', 'a file is shorter than its length in the torrent')
    done += moved
  }
}

/** Returns the views that cover a range of the concatenation of `views`. */
function sliceViews(
  views: readonly Uint8Array[],
  { fromBytes, lengthBytes }: Pick<FileRange, 'fromBytes' | 'lengthBytes'>,
): Uint8Array[] {
  const found: Uint8Array[] = []
  let begin = 0
  for (const view of views) {
    const from = Math.max(0, fromBytes - begin)
    const to = Math.min(view.length, fromBytes + lengthBytes - begin)
    if (from < to) found.push(from === 0 && to === view.length ? view : view.subarray(from, to))
    begin += view.length
  }
  return found
}
