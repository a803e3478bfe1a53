// A torrent's files as one run of bytes: reads and writes go to the right places of the right files. Padding
// and gaps are zeros that no disk ever sees. What a piece holds of files that are not wanted goes aside, into
// one file for the torrent. Refuses: to hash, and to wait for a full disk.

import { type FileHandle, lstat, rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { failure, fullPath, type Handles, type Place, type Root } from './handles.ts'
import type { Part } from './hashing/job.ts'
import type { Layout, Stretch } from './layout.ts'
import { namesOf } from './names.ts'
import type { Preallocate } from './preallocate.ts'
import type { Mark, Resume } from './resume.ts'

/** Below the folder of downloads: `.skep-parts/INFO-HASH`, as long as the torrent, and nearly all holes. */
const ASIDE = '.skep-parts'

export class Folder {
  readonly layout: Layout
  /** Of each file of the torrent, by its index; behind the last, the file of parts. */
  readonly places: Place[]
  /** Files without a place of their own. */
  readonly aside: Set<number>
  /** Places that were written since somebody emptied this. */
  readonly dirty = new Set<number>()
  /** Files that were renamed, and their paths since. */
  readonly names: Map<number, string>
  readonly root: Root
  private readonly handles: Handles
  /** Of each place that is written: the end of the write that began last. */
  private readonly last = new Map<number, Promise<void>>()
  private readonly preallocate: Preallocate | null
  /** Places that have their room. */
  private readonly allocated = new Set<number>()
  private writes = 0
  /** Somebody moves files: writes wait until that is done, and that until none is under way. */
  private still: Promise<void> | null = null
  private onStill: () => void = () => {}

  constructor(
    layout: Layout,
    handles: Handles,
    root: Root,
    saved: Pick<Resume, 'aside' | 'names'> | null,
    preallocate: Preallocate | null = null,
  ) {
    this.preallocate = preallocate
    this.layout = layout
    this.handles = handles
    this.root = root
    this.aside = new Set(saved?.aside)
    this.names = new Map(saved?.names)
    const names = namesOf(layout.contents).map((path, file) => this.names.get(file) ?? join(...path))
    const hash = layout.contents.infoHashV1 ?? layout.contents.infoHashV2!
    const parts = join(ASIDE, Buffer.from(hash).toString('hex').slice(0, 40))
    this.places = [...names, parts].map((path) => ({ root, path }))
  }

  /** Throws as the system does; then any part may be written. */
  async write(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    while (this.still !== null) await this.still
    this.writes++
    try {
      for (const stretch of this.layout.stretches(offsetBytes, lengthOf(views))) {
        const { place, at } = this.whereabouts(stretch)
        // Also behind it: whoever looks at the file meanwhile has not seen all of it.
        this.dirty.add(place)
        await this.inTurn(place, (file) => transfer(file, 'writev', cut(views, stretch), at))
        this.dirty.add(place)
      }
    } finally {
      if (--this.writes === 0) this.onStill()
    }
  }

  /** Systems let one at a time write to a file, and the others wait for it on a core of their own. */
  private async inTurn(place: number, write: (file: FileHandle) => Promise<void>): Promise<void> {
    const before = this.last.get(place)
    const now = this.use(place, true, async (file) => {
      await before
      if (this.preallocate !== null && !this.allocated.has(place)) await this.allocate(place, file)
      await write(file)
    })
    const over = now.catch(() => {})
    this.last.set(place, over)
    await now
    if (this.last.get(place) === over) this.last.delete(place)
  }

  /** The file of parts stays nearly all holes. */
  private async allocate(place: number, file: FileHandle): Promise<void> {
    const whole = this.layout.contents.files[place]
    if (whole !== undefined) await this.preallocate?.(file, fullPath(this.places[place]!), whole.lengthBytes)
    this.allocated.add(place)
  }

  /** Throws as the system does, and ENODATA where a file ends too soon. */
  async read(offsetBytes: number, views: readonly Uint8Array[]): Promise<void> {
    const stretches = this.layout.stretches(offsetBytes, lengthOf(views))
    let covered = 0
    for (const { lengthBytes } of stretches) covered += lengthBytes
    if (covered < lengthOf(views)) for (const view of views) view.fill(0)
    for (const stretch of stretches) {
      const { place, at } = this.whereabouts(stretch)
      await this.use(place, false, (file) => transfer(file, 'readv', cut(views, stretch), at))
    }
  }

  /** Opens the files of a range for a hashing thread, which is done with them when `work` is. */
  async open<T>(
    offsetBytes: number,
    lengthBytes: number,
    work: (parts: readonly Part[]) => Promise<T>,
  ): Promise<T> {
    const stretches = this.layout.stretches(offsetBytes, lengthBytes)
    const parts: Part[] = []
    let end = 0
    const next = async (i: number): Promise<T> => {
      const stretch = stretches[i]
      const begin = stretch?.fromBytes ?? lengthBytes
      if (begin > end) parts.push({ file: null, offsetBytes: 0, lengthBytes: begin - end })
      if (stretch === undefined) return work(parts)
      end = begin + stretch.lengthBytes
      const { place, at } = this.whereabouts(stretch)
      return this.use(place, false, (file) => {
        parts.push({ file: file.fd, offsetBytes: at, lengthBytes: stretch.lengthBytes })
        return next(i + 1)
      })
    }
    return next(0)
  }

  /**
   * Files that are not wanted and not begun have no place of their own from now on; others get theirs, with
   * what `keeps` says is worth it. Returns those.
   */
  async skip(skipped: ReadonlySet<number>, keeps: (piece: number) => boolean): Promise<readonly number[]> {
    const back: number[] = []
    await this.quietly(async () => {
      for (const [file, { lengthBytes, padding }] of this.layout.contents.files.entries()) {
        if (padding || lengthBytes === 0 || skipped.has(file) === this.aside.has(file)) continue
        if (!skipped.has(file)) {
          await this.bringBack(file, keeps)
          back.push(file)
        } else if (((await this.look(file))?.sizeBytes ?? 0n) === 0n) this.aside.add(file)
      }
    })
    return back
  }

  private async bringBack(file: number, keeps: (piece: number) => boolean): Promise<void> {
    const { pieceLengthBytes } = this.layout.contents
    const { first, last } = this.layout.piecesOf(file)!
    const buffer = Buffer.allocUnsafeSlow(pieceLengthBytes)
    for (let piece = first; piece <= last; piece++) {
      if (!keeps(piece)) continue
      const all = this.layout.stretches(piece * pieceLengthBytes, this.layout.pieceBytes(piece))
      const stretch = all.find((one) => one.file === file)!
      const { place, at } = this.whereabouts(stretch)
      // Of a piece that is only begun, the end may not be there.
      const { bytesRead } = await this.use(place, true, (parts) =>
        parts.read(buffer, 0, stretch.lengthBytes, at),
      )
      const bytes = [buffer.subarray(0, bytesRead)]
      await this.use(file, true, (own) => transfer(own, 'writev', bytes, stretch.offsetBytes))
    }
    this.aside.delete(file)
    this.dirty.add(file)
  }

  /** Once no file is in it any more. */
  async removeParts(): Promise<void> {
    const place = this.places.length - 1
    if (this.aside.size > 0 || (await this.look(place)) === null) return
    await this.forget(place)
    await rm(fullPath(this.places[place]!))
    await rmdir(join(this.root.path, ASIDE)).catch(() => {})
  }

  /** Does `work` while nothing is written. Reads go on. */
  async quietly<T>(work: () => Promise<T>): Promise<T> {
    while (this.still !== null) await this.still
    let over = (): void => {}
    this.still = new Promise((resolve) => (over = resolve))
    try {
      if (this.writes > 0) await new Promise<void>((resolve) => (this.onStill = resolve))
      return await work()
    } finally {
      this.onStill = () => {}
      this.still = null
      over()
    }
  }

  /** No disk has it, whatever may lie under its name. */
  isPadding(place: number): boolean {
    return this.layout.contents.files[place]?.padding === true
  }

  use<T>(place: number, writable: boolean, work: (file: FileHandle) => Promise<T>): Promise<T> {
    return this.handles.use(this.places[place]!, writable, work)
  }

  /** Opened anew when it is needed again. */
  forget(place: number): Promise<void> {
    this.allocated.delete(place)
    return this.handles.forget(this.places[place]!)
  }

  /** How a place looks now, its links not followed; null: no file is there. */
  async look(place: number): Promise<Mark | null> {
    const found = await lstat(fullPath(this.places[place]!), { bigint: true }).catch(() => null)
    if (!found?.isFile()) return null
    return { sizeBytes: found.size, mtimeNs: found.mtimeNs, ctimeNs: found.ctimeNs, inode: found.ino }
  }

  /** What is written so far is on the disk when it ends. */
  async sync(place: number): Promise<void> {
    await this.use(place, false, (file) => file.datasync()).catch((error: NodeJS.ErrnoException) => {
      // Whoever looks at the file next sees that, too.
      if (error.code !== 'ENOENT') throw error
    })
  }

  async close(): Promise<void> {
    for (const place of this.places.keys()) await this.forget(place)
  }

  private whereabouts({ file, offsetBytes }: Stretch): { place: number; at: number } {
    if (!this.aside.has(file)) return { place: file, at: offsetBytes }
    return { place: this.places.length - 1, at: this.layout.contents.files[file]!.offsetBytes + offsetBytes }
  }
}

const lengthOf = (views: readonly Uint8Array[]): number => views.reduce((sum, view) => sum + view.length, 0)

/** The system may do less than it was asked for, so that the rest is asked for again. */
async function transfer(
  file: FileHandle,
  call: 'readv' | 'writev',
  views: readonly Uint8Array[],
  offsetBytes: number,
): Promise<void> {
  const lengthBytes = lengthOf(views)
  for (let done = 0; done < lengthBytes; ) {
    const rest = done === 0 ? views : cut(views, { fromBytes: done, lengthBytes: lengthBytes - done })
    const result = await (call === 'readv'
      ? file.readv(rest, offsetBytes + done)
      : file.writev(rest, offsetBytes + done))
    const moved = 'bytesRead' in result ? result.bytesRead : result.bytesWritten
    if (moved === 0) throw failure('ENODATA', 'a file ends before its end')
    done += moved
  }
}

/** The views of a part of what these views hold together. */
function cut(
  views: readonly Uint8Array[],
  { fromBytes, lengthBytes }: Pick<Stretch, 'fromBytes' | 'lengthBytes'>,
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
