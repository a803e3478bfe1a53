// LogDisk on a real file system. Rejects a directory with a different
// format or store, or with a missing format file. Layout:
//
//   FORMAT        format version, store name and checksum; written once, before everything else
//   owner         pid, host and start time of the process that uses the log; the lock is in store/
//   checkpoint    checkpoint of the last synced write: two 64-byte slots, overwritten in place
//   store/        the key-value store
//   snapshots/    snapshot files, with the suffix `.part` while incomplete
//
// The store, the checkpoint and the snapshots stay open, so that the log can be written again from them if
// someone deletes its files (presence.ts, copy.ts).

import { closeSync, fsync, openSync, readSync, writeSync } from 'node:fs'
import { mkdir, readdir, readFile, rm, statfs, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { rename, syncPath } from '@skep/runtime/platform.ts'
import { createBulkFileWriter, readBulkFileChunks } from './bulk-file.ts'
import { writeLogCopy } from './copy.ts'
import type { KeyValueStore, LogDisk, SnapshotFileWriter } from './disk.ts'
import { CHECKPOINT_SLOT_BYTES } from './disk.ts'
import { checkLogFormat, FORMAT_FILE_CONTENTS } from './format.ts'
import { LogDamaged, LogFilesLost, LogLocked } from './log.ts'
import { FilePresence, type Loss } from './presence.ts'

/** Writing at once would race with an `rm -r` that still runs, or with the copy that follows it. */
const DELETION_SETTLE_MS = 1000
/**
 * A write this soon after a check is checked only afterward, which spares a busy log a second check.
 * The default `--batch-delay` puts up to 90 ms between writes. Such a write can reach a copy that was just
 * written over the files, but only one with the same write-ahead log, whose name changes at each start.
 */
export const CHECK_LIFETIME_MS = 100

export interface FileStore extends KeyValueStore {
  readonly isOpen: boolean
  /** Returns the names of the files without which the store would not open as it is now. */
  listFiles(): string[]
}

export type LossListener = {
  /** Called before deleted files are written again, to put back those beside the log. */
  beforeRewrite(): void
  warn(message: string): void
}

/** Opens the key-value store in `dir`. `locked` creates the error to throw if another process holds it. */
export type OpenKeyValueStore = (dir: string, locked: (cause: unknown) => LogLocked) => Promise<FileStore>

/** A LogDisk that is stored in files. */
export class FileDisk implements LogDisk {
  readonly location: string
  private readonly openKeyValueStore: OpenKeyValueStore
  private checkpointFileFd = -1
  private readonly checkpointCounts = { written: 0, synced: 0 }
  /** What the checkpoint file contains. */
  private checkpoint = Buffer.alloc(0)
  private readonly snapshotFds = new Map<string, number>()
  private store: FileStore | undefined
  private readonly presence: FilePresence
  private readonly lossListener: LossListener | undefined
  /** When the present loss was noticed, and where the log was saved because other files have its path. */
  private loss: { readonly atMs: number; savedTo?: string } | undefined
  private checkPassedAtMs = Number.NEGATIVE_INFINITY
  private pendingCheck: Promise<void> | undefined

  constructor(dir: string, openKeyValue: OpenKeyValueStore, lossListener?: LossListener) {
    this.presence = new FilePresence(dir)
    this.lossListener = lossListener
    this.location = dir
    this.openKeyValueStore = openKeyValue
  }

  async initDirectoryIfEmpty(): Promise<boolean> {
    await mkdir(this.location, { recursive: true })
    const isNew = !checkLogFormat(this.location)
    if (isNew) {
      const rest = (await readdir(this.location)).filter((name) => name !== 'lost+found' && name !== 'owner')
      if (rest.length > 0) {
        const what = rest.slice(0, 3).join(', ')
        throw new LogDamaged(
          `${this.location}, file FORMAT`,
          `the FORMAT file is missing, but the directory contains ${what}`,
        )
      }
      await writeFile(join(this.location, 'FORMAT'), FORMAT_FILE_CONTENTS, { flush: true })
    } else await syncPath(join(this.location, 'FORMAT'))
    // Sync the directory even if FORMAT existed, because the process that wrote it may have died before
    // syncing.
    await syncPath(this.location)
    return isNew
  }

  async openStore(): Promise<KeyValueStore> {
    const owner = await readFile(join(this.location, 'owner'), 'utf8').catch(nullIfFileNotFound)
    const kv = await this.openKeyValueStore(
      join(this.location, 'store'),
      (cause) => new LogLocked(this.location, owner?.trim() ?? '', { cause }),
    )
    await mkdir(join(this.location, 'snapshots'), { recursive: true })
    this.store = kv
    this.presence.adopt()
    for (const name of await this.listSnapshotFiles()) if (!name.endsWith('.part')) this.holdSnapshot(name)
    const text = `process ${process.pid} on ${hostname()} since ${new Date().toISOString()}\n`
    // The owner file is informational, and a full disk must not prevent opening the log.
    await writeFile(join(this.location, 'owner'), text).catch(() => {})
    return kv
  }

  readCheckpointFile(): Uint8Array | null {
    if (this.checkpointFileFd >= 0) closeSync(this.checkpointFileFd)
    this.checkpointFileFd = -1
    try {
      this.checkpointFileFd = openSync(join(this.location, 'checkpoint'), 'r+')
    } catch (error) {
      return nullIfFileNotFound(error)
    }
    const bytes = Buffer.alloc(2 * CHECKPOINT_SLOT_BYTES)
    this.checkpoint = bytes.subarray(0, readSync(this.checkpointFileFd, bytes, 0, bytes.length, 0))
    return Buffer.from(this.checkpoint)
  }

  writeCheckpointSlot(slot: number, bytes: Uint8Array): void {
    if (this.checkpointFileFd < 0) {
      this.checkpointFileFd = openSync(join(this.location, 'checkpoint'), 'w+')
      this.checkpoint = Buffer.alloc(0)
    }
    if (this.checkpoint.length < 2 * CHECKPOINT_SLOT_BYTES) {
      const padded = Buffer.concat([this.checkpoint], 2 * CHECKPOINT_SLOT_BYTES)
      writeSync(this.checkpointFileFd, padded, 0, padded.length, 0)
      this.checkpoint = padded
    }
    writeSync(this.checkpointFileFd, bytes, 0, bytes.byteLength, slot * CHECKPOINT_SLOT_BYTES)
    this.checkpoint.set(bytes, slot * CHECKPOINT_SLOT_BYTES)
    this.checkpointCounts.written++
  }

  async syncCheckpointFile(): Promise<void> {
    const { written, synced } = this.checkpointCounts
    if (written === synced || this.checkpointFileFd < 0) return
    await promisify(fsync)(this.checkpointFileFd)
    this.checkpointCounts.synced = written
  }

  async createSnapshotFile(name: string): Promise<SnapshotFileWriter> {
    await this.checkFilesIfIdle()
    const dir = join(this.location, 'snapshots')
    const part = join(dir, `${name}.part`)
    const file = await createBulkFileWriter(part)
    return {
      write: (parts) => file.write(parts),
      finish: async () => {
        await file.finish()
        this.releaseSnapshot(name)
        await rename(part, join(dir, name))
        this.holdSnapshot(name)
        await syncPath(dir)
      },
      async abort() {
        await file.abort()
        await rm(part, { force: true })
      },
    }
  }

  readSnapshotFile(name: string): Promise<AsyncIterable<Uint8Array> | null> {
    return readBulkFileChunks(join(this.location, 'snapshots', name)).catch(nullIfFileNotFound)
  }

  async listSnapshotFiles(): Promise<string[]> {
    return (await readdir(join(this.location, 'snapshots')).catch(nullIfFileNotFound)) ?? []
  }

  async removeSnapshotFile(name: string): Promise<void> {
    this.releaseSnapshot(name)
    if (this.ownsPath()) await rm(join(this.location, 'snapshots', name), { force: true })
  }

  checkFiles(): void {
    const loss = this.findLoss(false)
    if (loss !== null) throw this.errorOf(loss)
    this.checkPassedAtMs = performance.now()
  }

  checkFilesIfIdle(): Promise<void> | null {
    if (performance.now() - this.checkPassedAtMs < CHECK_LIFETIME_MS) return null
    // NFS and FUSE never answer statfs from a cache. A call that hangs takes a thread, so callers share it.
    this.pendingCheck ??= statfs(this.location)
      .catch(() => {})
      .then(() => {
        this.pendingCheck = undefined
        this.checkFiles()
      })
    return this.pendingCheck
  }

  async recoverFiles(isLastChance = false): Promise<void> {
    const loss = this.findLoss(true)
    if (loss === null) return
    const isSettled = isLastChance || performance.now() >= this.loss!.atMs + DELETION_SETTLE_MS
    if (loss.kind === 'moved' || !isSettled) throw this.errorOf(loss)
    try {
      if (loss.kind === 'deleted') return await this.rewrite(loss)
      await this.saveBeside()
    } catch (cause) {
      throw new LogFilesLost(
        `${loss.path} was ${loss.kind}, and the log cannot be written again (${errorMessageOf(cause)}). ` +
          'Save the data with skep ctl snapshot save before you stop this replica',
        { cause },
      )
    }
    throw this.errorOf(loss)
  }

  async releaseDirectory(): Promise<void> {
    const ownsPath = this.ownsPath()
    if (this.checkpointFileFd >= 0) closeSync(this.checkpointFileFd)
    this.checkpointFileFd = -1
    for (const name of this.snapshotFds.keys()) this.releaseSnapshot(name)
    if (ownsPath) await rm(join(this.location, 'owner'), { force: true })
  }

  async deleteAllData(): Promise<void> {
    for (const name of ['store', 'snapshots', 'checkpoint', 'owner', 'FORMAT'])
      await rm(join(this.location, name), { recursive: true, force: true })
  }

  private ownsPath(): boolean {
    return this.findLoss(false) === null
  }

  private findLoss(isThorough: boolean): Loss | null {
    const { checkpointFileFd: checkpointFd, checkpoint, store, snapshotFds } = this
    // Nothing was written yet.
    if (checkpointFd < 0) return null
    const list = (): string[] => [
      'FORMAT',
      'checkpoint',
      'store/',
      'snapshots/',
      ...snapshotFds.keys().map((name) => `snapshots/${name}`),
      ...(store?.isOpen ? store.listFiles() : ['CURRENT']).map((name) => `store/${name}`),
    ]
    const loss = this.presence.findLoss({ checkpointFd, checkpoint, list }, isThorough)
    this.loss = loss === null ? undefined : (this.loss ?? { atMs: performance.now() })
    return loss
  }

  private errorOf({ kind, path }: Loss): LogFilesLost {
    if (kind === 'deleted') return new LogFilesLost(`${path} was deleted; the replica will write it again`)
    if (kind === 'moved')
      return new LogFilesLost(
        `${path} was moved, or hidden by a mount or an unmount. Put it back, or restart the replica with its new place as --data-dir`,
      )
    const saved = this.loss?.savedTo ? ` The replica's own log is saved in ${this.loss.savedTo}.` : ''
    return new LogFilesLost(
      `${path} was replaced.${saved} Move ${this.location} away to continue with the replica's own data, or restart the replica to use what is there now`,
    )
  }

  private async rewrite({ path }: Loss): Promise<void> {
    this.lossListener?.beforeRewrite()
    await mkdir(this.location, { recursive: true, mode: 0o700 })
    this.presence.adopt()
    await this.copyTo(this.location, true)
    this.presence.adopt()
    this.readCheckpointFile()
    this.loss = undefined
    this.lossListener?.warn(
      `${path} was deleted while the replica ran, so it has written its data again. To delete the data, stop the replica first`,
    )
  }

  /** The files at the path are the user's, but a stop must not discard the last copy of the log. */
  private async saveBeside(): Promise<void> {
    if (this.loss!.savedTo !== undefined || !this.store?.isOpen) return
    const dir = `${this.location}.saved-${new Date().toISOString().replace(/[-:]|\.\d+/g, '')}`
    await mkdir(dir, { mode: 0o700 })
    await this.copyTo(dir, false).catch(async (error) => {
      await rm(dir, { recursive: true, force: true })
      throw error
    })
    if (this.loss) this.loss.savedTo = dir
    this.lossListener?.warn(`other files have replaced ${this.location}, so its log was saved in ${dir}`)
  }

  private copyTo(dir: string, closesStore: boolean): Promise<void> {
    const { checkpoint, snapshotFds } = this
    return writeLogCopy(dir, {
      checkpoint,
      snapshotFds,
      store: this.store?.isOpen ? this.store : null,
      closesStore,
      createStore: (path) => this.openKeyValueStore(path, (cause) => new LogLocked(path, '', { cause })),
    })
  }

  private holdSnapshot(name: string): void {
    const fd = openSync(join(this.location, 'snapshots', name), 'r')
    this.releaseSnapshot(name)
    this.snapshotFds.set(name, fd)
  }

  private releaseSnapshot(name: string): void {
    const fd = this.snapshotFds.get(name)
    if (fd !== undefined) closeSync(fd)
    this.snapshotFds.delete(name)
  }
}

/** Error handler that returns null for ENOENT and rethrows everything else. */
function nullIfFileNotFound(error: unknown): null {
  if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
  throw error
}
