// Checks each access of a running torrent to its files. Downloaded data reaches a file only through
// the `FileGuard`, which never changes a byte that belongs to the user or to another torrent.

import { dirname } from 'node:path'
import { BatchQueue, limitConcurrency, TaskQueues } from '@skep/runtime/concurrency.ts'
import { hasBit } from '../../torrent/state/bitfield.ts'
import { type FileHandle, open } from '../fs/calls.ts'
import {
  directoryIdOf,
  errnoError,
  FileState,
  type FileStatSnapshot,
  fileStateFromStats,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  type KnownStat,
  matchesStoredFileId,
  statRegularFile,
} from '../fs/file-state.ts'
import { CREATE_FLAGS, type FileData, READ_FLAGS, WRITE_FLAGS } from '../fs/file-tasks.ts'
import { allocatedBytesOf } from '../fs/free-space.ts'
import type { FileHandleCache } from '../fs/handles.ts'
import { PerDisk } from '../fs/mount-points.ts'
import { CopyClaim, type SpaceReserve } from '../fs/space-reserve.ts'
import type { HashPool } from '../io/hashing/pool.ts'
import { FileChangedError } from './errors.ts'
import { isWritableRole, type OwnershipLedger } from './ledger.ts'
import { deletePartsFile, TorrentPathManager } from './paths.ts'
import type { LedgerRegistry } from './registry.ts'
import { copyFile } from './transfer.ts'

/**
 * Writes to a file that are less than this time apart form one burst. The guard calls `stat` only before and
 * after each burst, which keeps fast downloads cheap.
 */
const WRITE_BURST_MAX_GAP_MS = 5
/** A read checks its open file again after this time, which keeps fast uploads cheap. */
const READ_CHECK_INTERVAL_MS = 5
/** The size of a batch of small files. Each file needs several kilobytes of memory until it is written. */
export const MAX_FILES_PER_BATCH = 300
const MAX_BYTES_PER_BATCH = 1024 * 1024

/** While some batches wait for their directories or the ledger, others can use the disk. */
const runningBatches = new PerDisk(() => limitConcurrency(4))

/** Writes to small files, which share a batch with others. */
export type BatchedWrite = {
  readonly files: readonly number[]
  /** The number of bytes to write, or more. */
  readonly lengthBytes: number
  dataOf(file: number): FileData
}

export type GuardedWrite = {
  /** Index of the piece that the written bytes belong to, if any. */
  readonly piece?: number | undefined
  /** If a file has appeared at the path, use a numbered name instead of throwing `FileChangedError`. */
  readonly renameIfPathTaken?: boolean
  hasVerifiedPiece?(): boolean
  /** True if the file already holds the bytes to write. Called for files that the agent must not change. */
  fileAlreadyHasBytes(file: FileHandle): Promise<boolean>
  writeToFile(file: FileHandle): Promise<void>
}

let lastGuardId = 0
const checkedAtMsByHandle = new WeakMap<FileHandle, number>()

export class FileGuard {
  readonly ledger: OwnershipLedger
  /**
   * The last known size, timestamps and inode of each file. Only the agent's own writes update them, so a
   * difference reveals a change by another program.
   */
  readonly knownStats: (FileStatSnapshot | null)[]
  /** Called if a file that is being read has kept its size and mtime, but not its ctime. */
  onNewCtime: (file: number, now: FileState) => void = () => {}
  /** Called with the old and new path when a conflict makes the download continue under another file name. */
  onFileNameConflict: (from: string, to: string) => void = () => {}
  /** The adopted files in which a piece that is not verified yet has some of its bytes. */
  readonly filesWithPartialPieces = new Set<number>()
  /** The pieces that were corrupt when they were read back, even if another torrent has verified them. */
  readonly corruptPieces = new Set<number>()
  private readonly registry: LedgerRegistry
  private readonly fileHandles: FileHandleCache
  private readonly hashPool: HashPool
  private readonly spaceReserve: SpaceReserve
  private readonly rootId: string
  private readonly pathManager: TorrentPathManager
  private readonly guardId = ++lastGuardId
  private readonly copyAbortController = new AbortController()
  /** Orders the operations on each file. The kernel serializes writes to one file anyway. */
  private readonly operationQueues = new TaskQueues<number>()
  /** Created on first use. The result of a write is the files that it has written. */
  private batches: BatchQueue<BatchedWrite, number[]> | undefined
  /** The unfinished write of each file that is in a batch. Other operations on the file wait for it. */
  private readonly batchedWrites = new Map<number, Promise<unknown>>()
  private readonly burstTimers = new Map<number, NodeJS.Timeout>()
  private nextFileToScan = 0

  /**
   * `rootId` identifies the torrent's download directory, as `DEVICE INODE`. `knownStats` has null for a
   * file that does not exist.
   */
  constructor(
    ledger: OwnershipLedger,
    resources: {
      registry: LedgerRegistry
      fileHandles: FileHandleCache
      hashPool: HashPool
      spaceReserve: SpaceReserve
    },
    rootId: string,
    knownStats: readonly (FileStatSnapshot | null)[],
  ) {
    this.ledger = ledger
    this.registry = resources.registry
    this.fileHandles = resources.fileHandles
    this.hashPool = resources.hashPool
    this.spaceReserve = resources.spaceReserve
    this.rootId = rootId
    this.knownStats = [...knownStats]
    this.pathManager = new TorrentPathManager(ledger, resources.registry)
  }

  /** False if the download directory is gone or is another directory now, as after an unmount. */
  async isDownloadDirPresent(): Promise<boolean> {
    return (await directoryIdOf(this.ledger.root)) === this.rootId
  }

  /**
   * Runs `work` with the file open for reading. Throws `FileChangedError` if another program has changed it.
   */
  withFileOpenForReading<T>(file: number, work: (handle: FileHandle) => Promise<T>): Promise<T> {
    return this.fileHandles.withOpenFile(
      this.handleCacheKeyOf(file),
      false,
      () => this.openToRead(file),
      work,
    )
  }

  /**
   * Checks an open file, unless its last check is younger than `maxAgeMs`. Throws `FileChangedError` if
   * another program has changed it.
   */
  async checkOpenFile(file: number, handle: FileHandle, maxAgeMs = READ_CHECK_INTERVAL_MS): Promise<void> {
    const [stamp, nowMs] = [this.knownStats[file], performance.now()]
    if (nowMs - (checkedAtMsByHandle.get(handle) ?? 0) < maxAgeMs) return
    if (!this.mayRead(file, stamp, fileStateFromStats(await handle.stat({ bigint: true }))))
      throw new FileChangedError(this.ledger.pathOf(file))
    checkedAtMsByHandle.set(handle, nowMs)
  }

  /**
   * Reads from many files in a thread, and checks each after its read. Returns for each file whether its data
   * is valid. The caller must read the others with `withFileOpenForReading`, which reports the errors.
   */
  async readFiles(files: readonly number[], dataOf: (index: number) => FileData): Promise<boolean[]> {
    const stamps = files.map((file) => this.knownStats[file])
    // A file that the torrent has not created yet is missing, even if an unrelated file has its path.
    const paths = files.map((file, i) => (stamps[i] ? this.ledger.pathOf(file) : ''))
    const states = await this.hashPool.runFileTask('read', paths, [], dataOf).catch(() => [])
    return files.map((file, i) => {
      const [stamp, now] = [stamps[i], states[i]]
      return now instanceof FileState && this.knownStats[file] === stamp && this.mayRead(file, stamp, now)
    })
  }

  /**
   * Writes to a file, and creates it first if needed. A preexisting file that the agent must not change is
   * compared with the bytes instead; if it differs, the download stops or continues on a copy.
   * Throws `FileChangedError`, or the file system's error.
   */
  write(file: number, write: GuardedWrite): Promise<void> {
    return this.operationQueues.run(file, async () => {
      await this.batchedWrites.get(file)?.catch(() => {})
      if (!this.burstTimers.has(file) && !(await this.prepareWriteBurst(file, write))) return
      try {
        if (this.isPieceVerifiedByOtherTorrent(file, write.piece)) return
        await this.fileHandles.withOpenFile(
          this.handleCacheKeyOf(file),
          true,
          () => this.openToWrite(file),
          write.writeToFile,
        )
      } finally {
        this.burstTimers.get(file)!.refresh()
      }
    })
  }

  /**
   * Creates and writes many files. Concurrent calls share the checks of directories and the writes of the
   * ledger. Returns the files that it has written. The caller must pass the others to `write`, which handles
   * the user's files and errors.
   */
  async writeFiles(write: BatchedWrite): Promise<number[]> {
    // A file that spans two pieces may be in the other piece's batch.
    const busy = write.files.filter((file) => this.batchedWrites.has(file))
    const written = await this.addToBatch(write)
    if (busy.length === 0) return written
    await Promise.allSettled(busy.map((file) => this.batchedWrites.get(file)))
    return written.concat(await this.addToBatch({ ...write, files: busy }))
  }

  private async addToBatch(write: BatchedWrite): Promise<number[]> {
    const files = write.files.filter((file) => !this.batchedWrites.has(file) && this.mayWriteInBatch(file))
    if (files.length === 0) return []
    this.batches ??= new BatchQueue(runningBatches.of(this.ledger.root), (writes) => this.writeBatch(writes))
    const lengthBytes = Math.min(write.lengthBytes, this.totalLengthOf(files))
    const fill = Math.max(files.length / MAX_FILES_PER_BATCH, lengthBytes / MAX_BYTES_PER_BATCH)
    const written = this.batches.add({ ...write, files }, fill).finally(() => {
      for (const file of files) this.batchedWrites.delete(file)
    })
    for (const file of files) this.batchedWrites.set(file, written)
    return await written
  }

  private totalLengthOf(files: readonly number[]): number {
    return files.reduce((sum, file) => sum + this.ledger.outline.files[file]!.lengthBytes, 0)
  }

  /** True for an idle file that does not exist yet, or that this torrent has created and is still writing. */
  private mayWriteInBatch(file: number): boolean {
    if (this.operationQueues.pending.has(file) || this.burstTimers.has(file)) return false
    const { role, dirty } = this.ledger.files[file]!
    if (this.knownStats[file] === null) return role !== 'published'
    return role === 'created' && dirty === true && this.ledger.writes.ledgersSharingFiles.size === 0
  }

  private async writeBatch(writes: readonly BatchedWrite[]): Promise<number[][]> {
    const { ledger, registry } = this
    const writeByFile = new Map<number, BatchedWrite>()
    // A file's state may have changed while the batch was waiting.
    if (ledger.hasFinalPaths && !registry.mayOthersCreateFilesOf(ledger))
      for (const write of writes)
        for (const file of write.files) if (this.mayWriteInBatch(file)) writeByFile.set(file, write)
    const files = await this.createFiles([...writeByFile.keys()])
    const written = await this.writeCreatedFiles(files, (file) => writeByFile.get(file)!.dataOf(file))
    return writes.map((write) => write.files.filter((file) => written.has(file)))
  }

  /** Creates those of `files` that are missing, and returns the ones that the batch can write. */
  private async createFiles(files: readonly number[]): Promise<number[]> {
    const { ledger } = this
    if (files.length === 0 || !(await this.isDownloadDirPresent())) return []
    // An error must not fail the other pieces of the batch. `write` reports it for the file that it concerns.
    for (const [first] of Map.groupBy(files, (file) => dirname(ledger.files[file]!.path)).values())
      if (!(await this.pathManager.tryCreateDirectories(ledger.files[first!]!).catch(() => false))) return []
    const missing = files.filter((file) => this.knownStats[file] === null)
    const states = await this.hashPool.runFileTask(
      'create',
      missing.map((file) => ledger.pathOf(file)),
    )
    for (const [i, now] of states.entries())
      if (now instanceof FileState) this.recordNewFile(missing[i]!, now)
    return files.filter((file) => this.knownStats[file] !== null)
  }

  /** Stores the ownership of `files`, and then writes to them. Returns those that it has written. */
  private async writeCreatedFiles(files: readonly number[], dataOf: BatchedWrite['dataOf']) {
    const { ledger } = this
    const written = new Set<number>()
    if (files.length === 0) return written
    await ledger.writePendingChanges()
    try {
      for (const file of files) ledger.writes.filesBeingWritten.add(file)
      const results = await this.hashPool.runFileTask(
        'write',
        files.map((file) => ledger.pathOf(file)),
        files.map((file) => this.knownStats[file]!),
        (i) => dataOf(files[i]!),
      )
      for (const [i, file] of files.entries()) {
        const now = results[i]!
        if (now === null) await this.statAfterWrite(file)
        if (!(now instanceof FileState)) continue
        this.recordStatAfterWrite(file, now)
        written.add(file)
      }
    } finally {
      for (const file of files) ledger.writes.filesBeingWritten.delete(file)
    }
    return written
  }

  /** Waits for the queued writes of the given files, then records their new size and timestamps. */
  async waitForWrites(isWanted: (file: number) => boolean = () => true): Promise<void> {
    const files = [...this.operationQueues.pending.keys(), ...this.burstTimers.keys()].filter(isWanted)
    const batched = new Set([...this.batchedWrites].flatMap(([file, write]) => (isWanted(file) ? write : [])))
    await Promise.all(files.map((file) => this.operationQueues.run(file, () => this.endWriteBurst(file))))
    await Promise.allSettled(batched)
  }

  /** True if another program has changed or removed the file. A file that is being written is not checked. */
  async wasChangedExternally(file: number): Promise<boolean> {
    const stamp = this.knownStats[file]!
    if (stamp === null || this.isBeingWritten(file)) return false
    const now = await statRegularFile(this.ledger.pathOf(file))
    return (
      this.knownStats[file] === stamp &&
      !this.isBeingWritten(file) &&
      !this.hasExpectedFileStat(file, now, hasSameSizeAndMtime)
    )
  }

  /**
   * Checks up to `limit` files, continuing where the last call stopped. Returns how many it checked, which is
   * less than `limit` at the end of the list, and the path that has changed, if any.
   */
  async scanFilesForChanges(
    limit: number,
  ): Promise<{ readonly checkedFileCount: number; readonly changedPath: string | null }> {
    const from = this.nextFileToScan
    const to = Math.min(this.knownStats.length, from + limit)
    const checkedFileCount = to - from
    this.nextFileToScan = checkedFileCount < limit ? 0 : to
    if (!(await this.isDownloadDirPresent())) return { checkedFileCount, changedPath: this.ledger.root }
    for (let file = from; file < to; file++)
      if (await this.wasChangedExternally(file))
        return { checkedFileCount, changedPath: this.ledger.pathOf(file) }
    return { checkedFileCount, changedPath: null }
  }

  /** Closes the file's descriptor. The next access opens the file again. */
  closeFileHandle(file: number): Promise<void> {
    return this.fileHandles.evictByKey(this.handleCacheKeyOf(file))
  }

  /** Deletes the parts file, which holds the bytes of skipped files that share a piece with wanted ones. */
  async deletePartsFile(): Promise<void> {
    const { partsFileIndex } = this.ledger
    if (this.knownStats[partsFileIndex] === null) return
    await this.waitForWrites()
    this.knownStats[partsFileIndex] = null
    await this.closeFileHandle(partsFileIndex)
    await deletePartsFile(this.ledger)
  }

  /** Aborts the file copies that are being made so that a download does not change a user's file. */
  abortCopies(): void {
    this.copyAbortController.abort()
  }

  async close(): Promise<void> {
    await this.waitForWrites()
    await this.fileHandles.close(`${this.guardId}/`)
  }

  private handleCacheKeyOf(file: number): string {
    return `${this.guardId}/${file}`
  }

  /**
   * True if another torrent that downloads into the same file has already verified the piece. Unverified
   * blocks must not replace it.
   */
  private isPieceVerifiedByOtherTorrent(file: number, piece: number | undefined): boolean {
    const { writes, files } = this.ledger
    if (piece === undefined || this.corruptPieces.has(piece)) return false
    return writes.ledgersSharingFiles
      .values()
      .some(
        (other) =>
          other.files[file]!.id === files[file]!.id &&
          other.verifiedBitfield !== null &&
          hasBit(other.verifiedBitfield, piece),
      )
  }

  private isBeingWritten(file: number): boolean {
    return this.ledger.writes.filesBeingWritten.has(file)
  }

  /**
   * True if the file's metadata is as last recorded, or only another torrent with identical content has
   * written to the file since.
   */
  private hasExpectedFileStat(
    file: number,
    now: FileState | null,
    matches: typeof isFileStatUnchanged,
  ): boolean {
    if (matches(this.knownStats[file]!, now)) return true
    if (now === null || this.registry.findOtherWriterOfFile(this.ledger, file, now) === undefined)
      return false
    this.knownStats[file] = now
    return true
  }

  /**
   * Prepares a file for a series of writes, creating or copying it if necessary. Returns false if the file
   * already holds the bytes, so that nothing needs to be written.
   */
  private async prepareWriteBurst(file: number, write: GuardedWrite): Promise<boolean> {
    const { ledger } = this
    const path = ledger.pathOf(file)
    if (!ledger.hasFinalPaths || ledger.files[file]!.role === 'published') throw new FileChangedError(path)
    if (this.knownStats[file] === null)
      await this.registry.locks.run(path, () => this.createFile(file, write))
    else {
      const record = ledger.files[file]!
      const [now, isAllowed] = await Promise.all([
        statRegularFile(path),
        this.pathManager.isInAllowedDirectory(record),
      ])
      if (!this.hasExpectedFileStat(file, now, isFileStatUnchanged)) throw new FileChangedError(path)
      // A write to a link would also change the file under its other names.
      const isLinked = now!.isSymlink || (now!.hardLinkCount > 1n && !record.mayWriteLinks)
      if (!isWritableRole(record.role) || isLinked || !isAllowed) {
        if (await this.withFileOpenForReading(file, write.fileAlreadyHasBytes)) {
          this.filesWithPartialPieces.add(file)
          return false
        }
        const hasPiece = write.hasVerifiedPiece?.()
        if (isAllowed && !now!.isSymlink && hasPiece) {
          ledger.updateFileRecord(file, { differs: true })
          throw new FileChangedError(path)
        }
        // After a crash, the user's bytes in the copy would look like an edit, so copy them only if needed.
        const isNeeded = hasPiece || isWritableRole(record.role) || this.filesWithPartialPieces.has(file)
        await this.copyFileBeforeWriting(file, isNeeded ? Number(now!.sizeBytes) : 0)
      }
    }
    ledger.updateFileRecord(file, { dirty: true })
    await ledger.writePendingChanges()
    ledger.writes.filesBeingWritten.add(file)
    const onGap = (): void => {
      if (!this.operationQueues.pending.has(file))
        void this.operationQueues.run(file, () => this.endWriteBurst(file))
    }
    this.burstTimers.set(file, setTimeout(onGap, WRITE_BURST_MAX_GAP_MS).unref())
    return true
  }

  private async endWriteBurst(file: number): Promise<void> {
    const timer = this.burstTimers.get(file)
    if (timer === undefined) return
    clearTimeout(timer)
    this.burstTimers.delete(file)
    await this.statAfterWrite(file)
    this.ledger.writes.filesBeingWritten.delete(file)
  }

  /**
   * Records a file's metadata after the agent's writes, unless another program has replaced the file. The
   * next check then detects the replacement.
   */
  private async statAfterWrite(file: number): Promise<void> {
    const now = await statRegularFile(this.ledger.pathOf(file))
    if (now !== null && this.isFileInLedger(file, now)) this.recordStatAfterWrite(file, now)
  }

  private recordNewFile(file: number, now: FileState): true {
    this.ledger.recordCreatedFile(file, now.fileId)
    this.recordStatAfterWrite(file, now)
    return true
  }

  private recordStatAfterWrite(file: number, now: FileState): void {
    this.knownStats[file] = now
    this.ledger.writes.statAfterLastWriteByFile[file] = now
  }

  /**
   * True if `now` describes the file that the ownership ledger records. It compares the inode as well as the
   * creation time, because two files can have the same creation time.
   */
  private isFileInLedger(file: number, now: FileState): boolean {
    return matchesStoredFileId(now, this.ledger.files[file]!.id) && now.inode === this.knownStats[file]?.inode
  }

  /** Creates a file at its planned path, or with a suffix such as ` (2)` if that path has been taken. */
  private async createFile(file: number, { renameIfPathTaken }: GuardedWrite): Promise<void> {
    const { ledger, pathManager } = this
    if (!(await this.isDownloadDirPresent()))
      throw errnoError('ENOENT', `the directory ${ledger.root} is missing: is its disk connected?`)
    const record = ledger.files[file]!
    const moves = this.registry.moveTargetsOfOthers(ledger)
    const isMoveTarget = moves.some((targets) => targets.collidesWithNewFile(ledger.pathOf(file)))
    if (!isMoveTarget && (await this.tryCreateFileExclusively(file))) return
    const now = await statRegularFile(ledger.pathOf(file))
    const isStaying = now !== null && !this.registry.releases.values().some((inodes) => inodes.has(now.inode))
    const coWriter = isStaying && this.registry.findOtherWriterOfFile(ledger, file, now)
    if (coWriter) {
      ledger.updateFileRecord(file, { role: coWriter.files[file]!.role, id: now.fileId })
      this.knownStats[file] = now
      return
    }
    const before = ledger.pathOf(file)
    // An unexpected file is at the path, perhaps the user's copy of this torrent's data. Throwing makes the
    // torrent restart and hash that file.
    if (now !== null && !renameIfPathTaken && file !== ledger.partsFileIndex)
      throw new FileChangedError(before)
    ledger.updateFileRecord(file, { ...(await pathManager.reserveUnusedPath(file, record)), role: 'none' })
    await ledger.writePendingChanges()
    this.onFileNameConflict(before, ledger.pathOf(file))
    if (!(await this.tryCreateFileExclusively(file)))
      throw errnoError('EEXIST', `cannot create ${ledger.pathOf(file)}: it exists`)
  }

  /** Creates the file and its directories. Returns false if an existing entry blocks the path. */
  private async tryCreateFileExclusively(file: number): Promise<boolean> {
    const { ledger } = this
    if (!(await this.pathManager.tryCreateDirectories(ledger.files[file]!))) return false
    const create = (): Promise<FileHandle> => open(ledger.pathOf(file), CREATE_FLAGS)
    await this.closeFileHandle(file)
    try {
      const stats = await this.fileHandles.withOpenFile(this.handleCacheKeyOf(file), true, create, (handle) =>
        handle.stat({ bigint: true }),
      )
      return this.recordNewFile(file, fileStateFromStats(stats))
    } catch (error) {
      if ((error as NodeJS.ErrnoException).code === 'EEXIST') return false
      throw error
    }
  }

  private async copyFileBeforeWriting(file: number, lengthBytes: number): Promise<void> {
    const { ledger, pathManager } = this
    const before = ledger.pathOf(file)
    using claim = new CopyClaim(this.spaceReserve, ledger.root)
    if (lengthBytes > 0) await claim.renew(await allocatedBytesOf(before))
    const target = await pathManager.reserveUnusedPath(file, ledger.files[file]!)
    await pathManager.createDirectories(target)
    const ranges = [{ from: 0, to: lengthBytes }]
    await copyFile(ledger, file, target, {
      role: 'created',
      ranges,
      claim,
      signal: this.copyAbortController.signal,
    })
    this.knownStats[file] = await statRegularFile(ledger.pathOf(file))
    await this.closeFileHandle(file)
    this.onFileNameConflict(before, ledger.pathOf(file))
  }

  private async openToRead(file: number): Promise<FileHandle> {
    const [path, stamp] = [this.ledger.pathOf(file), this.knownStats[file]!]
    // The torrent has not created this file yet. Report it as missing, even if an unrelated file has its
    // path.
    if (stamp === null) throw errnoError('ENOENT', `${path} does not exist yet`)
    const handle = await openIfStatAccepted(path, READ_FLAGS, (now) => this.mayRead(file, stamp, now))
    checkedAtMsByHandle.set(handle, performance.now())
    return handle
  }

  /** True if a file has kept its size and mtime. `stamp` is its known metadata from before `now`. */
  mayRead(file: number, stamp: KnownStat, now: FileState): boolean {
    if (this.isBeingWritten(file) || this.knownStats[file] !== stamp) return true
    if (!this.hasExpectedFileStat(file, now, hasSameSizeAndMtime)) return false
    if (now.ctimeNs !== this.knownStats[file]!.ctimeNs) this.onNewCtime(file, now)
    return true
  }

  private async openToWrite(file: number): Promise<FileHandle> {
    const path = this.ledger.pathOf(file)
    if (!(await this.pathManager.isInAllowedDirectory(this.ledger.files[file]!)))
      throw new FileChangedError(path)
    return await openIfStatAccepted(path, WRITE_FLAGS, (now) => this.isFileInLedger(file, now))
  }
}

/** Opens an existing regular file. Throws `FileChangedError` if it is missing or `accept` returns false. */
export async function openIfStatAccepted(
  path: string,
  flags: number,
  accept: (now: FileState) => boolean,
): Promise<FileHandle> {
  const handle = await open(path, flags).catch((error: NodeJS.ErrnoException) => {
    throw ['ENOENT', 'ENOTDIR', 'EISDIR', 'ELOOP'].includes(error.code!) ? new FileChangedError(path) : error
  })
  try {
    const stats = await handle.stat({ bigint: true })
    if (!stats.isFile() || !accept(fileStateFromStats(stats))) throw new FileChangedError(path)
    return handle
  } catch (error) {
    await handle.close()
    throw error
  }
}
