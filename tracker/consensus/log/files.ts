// LogDisk on a real file system. Rejects a directory with a different
// format or store, or with a missing format file. Layout:
//
//   FORMAT        format version, store name and checksum; written once, before everything else
//   owner         pid, host and start time of the process that uses the log; the lock is in store/
//   checkpoint    checkpoint of the last synced write: two 64-byte slots, overwritten in place
//   store/        the key-value store
//   snapshots/    snapshot files, with the suffix `.part` while incomplete

import { closeSync, fsync, openSync, readSync, writeSync } from 'node:fs'
import { mkdir, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { rename, syncPath } from '@skep/runtime/platform.ts'
import { createBulkFileWriter, readBulkFileChunks } from './bulk-file.ts'
import type { KeyValueStore, LogDisk, SnapshotFileWriter } from './disk.ts'
import { CHECKPOINT_SLOT_BYTES } from './disk.ts'
import { checkLogFormat, FORMAT_FILE_CONTENTS } from './format.ts'
import { LogDamaged, LogLocked } from './log.ts'

/** Opens the key-value store in `dir`. `locked` creates the error to throw if another process holds it. */
export type OpenKeyValueStore = (dir: string, locked: (cause: unknown) => LogLocked) => Promise<KeyValueStore>

/** A LogDisk that is stored in files. */
export class FileDisk implements LogDisk {
  readonly location: string
  private readonly openKeyValueStore: OpenKeyValueStore
  private checkpointFileFd = -1
  private readonly checkpointCounts = { written: 0, synced: 0 }

  constructor(dir: string, openKeyValue: OpenKeyValueStore) {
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
    return bytes.subarray(0, readSync(this.checkpointFileFd, bytes, 0, bytes.length, 0))
  }

  writeCheckpointSlot(slot: number, bytes: Uint8Array): void {
    if (this.checkpointFileFd < 0) {
      this.checkpointFileFd = openSync(join(this.location, 'checkpoint'), 'w+')
      writeSync(
        this.checkpointFileFd,
        Buffer.alloc(2 * CHECKPOINT_SLOT_BYTES),
        0,
        2 * CHECKPOINT_SLOT_BYTES,
        0,
      )
    }
    writeSync(this.checkpointFileFd, bytes, 0, bytes.byteLength, slot * CHECKPOINT_SLOT_BYTES)
    this.checkpointCounts.written++
  }

  async syncCheckpointFile(): Promise<void> {
    const { written, synced } = this.checkpointCounts
    if (written === synced || this.checkpointFileFd < 0) return
    await promisify(fsync)(this.checkpointFileFd)
    this.checkpointCounts.synced = written
  }

  async createSnapshotFile(name: string): Promise<SnapshotFileWriter> {
    const dir = join(this.location, 'snapshots')
    const part = join(dir, `${name}.part`)
    const file = await createBulkFileWriter(part)
    return {
      write: (parts) => file.write(parts),
      async finish() {
        await file.finish()
        await rename(part, join(dir, name))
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
    await rm(join(this.location, 'snapshots', name), { force: true })
  }

  async releaseDirectory(): Promise<void> {
    if (this.checkpointFileFd >= 0) closeSync(this.checkpointFileFd)
    this.checkpointFileFd = -1
    await rm(join(this.location, 'owner'), { force: true })
  }

  async deleteAllData(): Promise<void> {
    for (const name of ['store', 'snapshots', 'checkpoint', 'owner', 'FORMAT'])
      await rm(join(this.location, name), { recursive: true, force: true })
  }
}

/** Error handler that returns null for ENOENT and rethrows everything else. */
function nullIfFileNotFound(error: unknown): null {
  if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
  throw error
}
