// Checks each access of a running torrent to its files. Downloaded data reaches a file only through
// `FileGuard.write`, which never changes a byte that belongs to the user or to another torrent.

import { constants } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { hasBit } from '../../torrent/state/bitfield.ts'
import {
  directoryId,
  type FileStamp,
  type FileState,
  failure,
  fileAt,
  hasId,
  isUnchanged,
  sameSizeAndTime,
  stateOf,
} from '../fs/file-state.ts'
import type { FileHandleCache } from '../fs/handles.ts'
import { FileChangedError } from './errors.ts'
import { isWritable, type Ledger } from './ledger.ts'
import { deletePartsFile, Paths } from './paths.ts'
import type { Registry } from './registry.ts'
import { copyFile } from './transfer.ts'

/** Keeps `open` from blocking if a FIFO has taken the place of a file. */
const NONBLOCK = constants.O_NONBLOCK ?? 0
const WRITE_FLAGS = constants.O_RDWR | NONBLOCK | (constants.O_NOFOLLOW ?? 0)
/**
 * Writes to a file that are less than this time apart form one burst. The guard calls `stat` only before and
 * after each burst, which keeps fast downloads cheap.
 */
const BURST_GAP_MS = 5

export type GuardOptions = {
  readonly ledger: Ledger
  readonly registry: Registry
  readonly handles: FileHandleCache
  /** The device and inode of the torrent's download directory, as returned by `directoryId`. */
  readonly rootId: string
  /** The state of each file as the torrent knows it, or null if the file does not exist. */
  readonly stamps: readonly (FileStamp | null)[]
}

export type Write = {
  /** The piece that the bytes belong to, if any. */
  readonly piece?: number | undefined
  /** If a file has appeared at the path, use a numbered name instead of throwing `FileChangedError`. */
  readonly renameOnConflict?: boolean
  /** True if the file already holds the bytes to write. Called for files that the agent must not change. */
  matches(file: FileHandle): Promise<boolean>
  apply(file: FileHandle): Promise<void>
}

let lastGuardId = 0

export class FileGuard {
  readonly ledger: Ledger
  /**
   * The last known size, timestamps and inode of each file. Only the agent's own writes update them, so a
   * difference reveals a change by another program.
   */
  readonly stamps: (FileStamp | null)[]
  /** Called with the old and new path when a conflict makes the download continue under another file name. */
  onConflict: (from: string, to: string) => void = () => {}
  private readonly registry: Registry
  private readonly handles: FileHandleCache
  private readonly rootId: string
  private readonly paths: Paths
  private readonly guardId = ++lastGuardId
  private readonly copyAbortController = new AbortController()
  /** The last queued operation of each file. The kernel serializes writes to one file anyway. */
  private readonly operationQueueByFile = new Map<number, Promise<void>>()
  private readonly writeBurstTimerByFile = new Map<number, NodeJS.Timeout>()
  private nextFileToScan = 0

  constructor({ ledger, registry, handles, rootId, stamps }: GuardOptions) {
    this.ledger = ledger
    this.registry = registry
    this.handles = handles
    this.rootId = rootId
    this.stamps = [...stamps]
    this.paths = new Paths(ledger, registry)
  }

  /** False if the download directory is gone or is another directory now, as after an unmount. */
  async rootExists(): Promise<boolean> {
    return (await directoryId(this.ledger.root)) === this.rootId
  }

  /**
   * Runs `work` with the file open for reading. Throws `FileChangedError` if another program has changed it.
   */
  read<T>(file: number, work: (handle: FileHandle) => Promise<T>): Promise<T> {
    return this.handles.use(this.handleCacheKeyOf(file), false, () => this.openToRead(file), work)
  }

  /**
   * Writes to a file, and creates it first if needed. A preexisting file that the agent must not change is
   * compared with the bytes instead; if it differs, the download continues on a copy. Throws
   * `FileChangedError`, or the file system's error.
   */
  write(file: number, write: Write): Promise<void> {
    return this.enqueue(file, async () => {
      if (!this.writeBurstTimerByFile.has(file) && !(await this.startBurst(file, write))) return
      try {
        if (this.isPieceVerifiedByOtherTorrent(file, write.piece)) return
        await this.handles.use(this.handleCacheKeyOf(file), true, () => this.openToWrite(file), write.apply)
      } finally {
        this.writeBurstTimerByFile.get(file)!.refresh()
      }
    })
  }

  /** Waits for the queued writes of the given files, then records their new size and timestamps. */
  async settle(
    files: Iterable<number> = [...this.operationQueueByFile.keys(), ...this.writeBurstTimerByFile.keys()],
  ): Promise<void> {
    await Promise.all(Array.from(files, (file) => this.enqueue(file, () => this.endBurst(file))))
  }

  /** True if another program has changed or removed the file. A file that is being written is not checked. */
  async hasChanged(file: number): Promise<boolean> {
    const stamp = this.stamps[file]!
    if (stamp === null || this.isBeingWritten(file)) return false
    const now = await fileAt(this.ledger.pathOf(file))
    return (
      this.stamps[file] === stamp &&
      !this.isBeingWritten(file) &&
      !this.isExpected(file, now, sameSizeAndTime)
    )
  }

  /**
   * Checks up to `limit` files, continuing where the last call stopped. Returns how many it checked, which is
   * less than `limit` at the end of the list, and the path that has changed, if any.
   */
  async scan(limit: number): Promise<{ readonly checked: number; readonly changed: string | null }> {
    const from = this.nextFileToScan
    const to = Math.min(this.stamps.length, from + limit)
    const checked = to - from
    this.nextFileToScan = checked < limit ? 0 : to
    if (!(await this.rootExists())) return { checked, changed: this.ledger.root }
    for (let file = from; file < to; file++)
      if (await this.hasChanged(file)) return { checked, changed: this.ledger.pathOf(file) }
    return { checked, changed: null }
  }

  /** Closes the file's descriptor. The next access opens the file again. */
  forget(file: number): Promise<void> {
    return this.handles.forget(this.handleCacheKeyOf(file))
  }

  /** Deletes the parts file, which holds the bytes of skipped files that share a piece with wanted ones. */
  async deletePartsFile(): Promise<void> {
    const { partsFile } = this.ledger
    if (this.stamps[partsFile] === null) return
    await this.settle([partsFile])
    this.stamps[partsFile] = null
    await this.forget(partsFile)
    await deletePartsFile(this.ledger)
  }

  /** Cancels copies in progress. */
  stop(): void {
    this.copyAbortController.abort()
  }

  async close(): Promise<void> {
    await this.settle()
    for (const file of this.stamps.keys()) await this.forget(file)
  }

  private handleCacheKeyOf(file: number): string {
    return `${this.guardId}/${file}`
  }

  /**
   * True if another torrent that downloads into the same file has already verified the piece. Unverified
   * blocks must not replace it.
   */
  private isPieceVerifiedByOtherTorrent(file: number, piece: number | undefined): boolean {
    const { coWriters, files } = this.ledger
    if (piece === undefined || coWriters.size === 0) return false
    return coWriters
      .values()
      .some(
        (other) =>
          other.files[file]!.id === files[file]!.id && other.have !== null && hasBit(other.have, piece),
      )
  }

  private isBeingWritten(file: number): boolean {
    return this.ledger.writing.has(file)
  }

  private enqueue(file: number, work: () => Promise<void>): Promise<void> {
    const done = (this.operationQueueByFile.get(file) ?? Promise.resolve()).then(work)
    const release = (): void => {
      if (this.operationQueueByFile.get(file) === settled) this.operationQueueByFile.delete(file)
    }
    const settled = done.then(release, release)
    this.operationQueueByFile.set(file, settled)
    return done
  }

  /**
   * True if the file's metadata is as last recorded, or a torrent with the same data has written it since.
   */
  private isExpected(file: number, now: FileState | null, matches: typeof isUnchanged): boolean {
    if (matches(this.stamps[file]!, now)) return true
    if (now === null || this.registry.coWriter(this.ledger, file, now) === undefined) return false
    this.stamps[file] = now
    return true
  }

  /**
   * Prepares a file for a series of writes, creating or copying it if necessary. Returns false if the file
   * already holds the bytes, so that nothing needs to be written.
   */
  private async startBurst(file: number, write: Write): Promise<boolean> {
    const { ledger } = this
    const path = ledger.pathOf(file)
    if (!ledger.placed || ledger.files[file]!.role === 'published') throw new FileChangedError(path)
    if (this.stamps[file] === null) await this.registry.exclusive(path, () => this.create(file, write))
    else {
      const record = ledger.files[file]!
      const [now, isAllowed] = await Promise.all([fileAt(path), this.paths.isInAllowedDirectory(record)])
      if (!this.isExpected(file, now, isUnchanged)) throw new FileChangedError(path)
      // If this file was taken over from another torrent and has a second hard link, that link is the user's
      // copy of the other torrent's data and must not change.
      const isLinked = now!.symlink || (record.inherited === true && now!.links > 1n)
      if (!isWritable(record.role) || isLinked || !isAllowed) {
        if (await this.read(file, write.matches)) return false
        await this.continueOnCopy(file, now!)
      }
    }
    ledger.update(file, { dirty: true })
    await ledger.flush()
    ledger.writing.add(file)
    const onGap = (): void => {
      if (!this.operationQueueByFile.has(file)) void this.enqueue(file, () => this.endBurst(file))
    }
    this.writeBurstTimerByFile.set(file, setTimeout(onGap, BURST_GAP_MS).unref())
    return true
  }

  private async endBurst(file: number): Promise<void> {
    const timer = this.writeBurstTimerByFile.get(file)
    if (timer === undefined) return
    clearTimeout(timer)
    this.writeBurstTimerByFile.delete(file)
    const { ledger } = this
    const now = await fileAt(ledger.pathOf(file))
    // If the file was replaced, keep its old metadata, so that the next check reports the change.
    if (now !== null && this.isFileInLedger(file, now)) this.recordWrittenState(file, now)
    ledger.writing.delete(file)
  }

  private recordWrittenState(file: number, now: FileState): void {
    this.stamps[file] = now
    this.ledger.written.set(file, now)
  }

  /**
   * True if `now` describes the file that the ledger records. It compares both creation time and inode,
   * because two files can have the same creation time.
   */
  private isFileInLedger(file: number, now: FileState): boolean {
    return hasId(now, this.ledger.files[file]!.id) && now.inode === this.stamps[file]?.inode
  }

  /** Creates the file under its reserved name, or under a numbered name if that one has been taken. */
  private async create(file: number, { renameOnConflict }: Write): Promise<void> {
    const { ledger, paths } = this
    if (!(await this.rootExists()))
      throw failure('ENOENT', `the directory ${ledger.root} is missing: is its disk connected?`)
    const record = ledger.files[file]!
    const moves = this.registry.moveTargetsOfOthers(ledger)
    const isMoveTarget = moves.some((targets) => targets.collides(ledger.pathOf(file)))
    if (!isMoveTarget && (await this.tryToCreate(file))) return
    const now = await fileAt(ledger.pathOf(file))
    const coWriter = now === null ? undefined : this.registry.coWriter(ledger, file, now)
    if (coWriter !== undefined) {
      ledger.update(file, { role: coWriter.files[file]!.role, id: now!.id })
      this.stamps[file] = now
      return
    }
    const before = ledger.pathOf(file)
    // The user may have copied the torrent's data to this path. The error triggers a check of that file.
    if (now !== null && !renameOnConflict && file !== ledger.partsFile) throw new FileChangedError(before)
    ledger.update(file, { ...(await paths.freePath(file, record)), role: 'none' })
    await ledger.flush()
    this.onConflict(before, ledger.pathOf(file))
    if (!(await this.tryToCreate(file)))
      throw failure('EEXIST', `cannot create ${ledger.pathOf(file)}: it exists`)
  }

  /** Creates the file and its directories. Returns false if an existing entry blocks the path. */
  private async tryToCreate(file: number): Promise<boolean> {
    const { ledger, paths } = this
    const record = ledger.files[file]!
    if (!(await paths.isInAllowedDirectory(record))) {
      if ((await paths.blockedDirectory(record)) !== null) return false
      await paths.createDirectories(record)
    }
    const create = (): Promise<FileHandle> =>
      open(ledger.pathOf(file), WRITE_FLAGS | constants.O_CREAT | constants.O_EXCL, 0o666)
    await this.forget(file)
    try {
      const stats = await this.handles.use(this.handleCacheKeyOf(file), true, create, (handle) =>
        handle.stat({ bigint: true }),
      )
      const now = stateOf(stats)
      ledger.update(file, { role: 'created', id: now.id, dirty: true })
      this.recordWrittenState(file, now)
      return true
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
      throw error
    }
  }

  private async continueOnCopy(file: number, source: FileState): Promise<void> {
    const { ledger, paths } = this
    const before = ledger.pathOf(file)
    const target = await paths.freePath(file, ledger.files[file]!)
    await paths.createDirectories(target)
    const ranges = [{ from: 0, to: Number(source.sizeBytes) }]
    await copyFile(ledger, file, target, { role: 'created', ranges, signal: this.copyAbortController.signal })
    this.stamps[file] = await fileAt(ledger.pathOf(file))
    await this.forget(file)
    this.onConflict(before, ledger.pathOf(file))
  }

  private async openToRead(file: number): Promise<FileHandle> {
    const [path, stamp] = [this.ledger.pathOf(file), this.stamps[file]!]
    // Whatever is at the path of a file that the torrent has not created yet is not the torrent's data.
    if (stamp === null) throw failure('ENOENT', `${path} does not exist yet`)
    const isOwnChange = (): boolean => this.isBeingWritten(file) || this.stamps[file] !== stamp
    return await openChecked(
      path,
      constants.O_RDONLY | NONBLOCK,
      (now) => isOwnChange() || this.isExpected(file, now, sameSizeAndTime),
    )
  }

  private async openToWrite(file: number): Promise<FileHandle> {
    const path = this.ledger.pathOf(file)
    if (!(await this.paths.isInAllowedDirectory(this.ledger.files[file]!))) throw new FileChangedError(path)
    return await openChecked(path, WRITE_FLAGS, (now) => this.isFileInLedger(file, now))
  }
}

/** Opens an existing regular file. Throws `FileChangedError` if it is missing or `accept` returns false. */
export async function openChecked(
  path: string,
  flags: number,
  accept: (now: FileState) => boolean,
): Promise<FileHandle> {
  const handle = await open(path, flags).catch((error: NodeJS.ErrnoException) => {
    throw ['ENOENT', 'ENOTDIR', 'EISDIR', 'ELOOP'].includes(error.code!) ? new FileChangedError(path) : error
  })
  try {
    const stats = await handle.stat({ bigint: true })
    if (!stats.isFile() || !accept(stateOf(stats))) throw new FileChangedError(path)
    return handle
  } catch (error) {
    await handle.close()
    throw error
  }
}
