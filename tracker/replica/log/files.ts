// LogDisk on a real file system. Rejects a directory with a different
// format or store, or with a missing format file. Layout:
//
//   FORMAT        format version and store name; written once, before everything else
//   owner         pid, host and start time of the process that uses the log; the lock is in store/
//   mark          checkpoint of the last synced write: two 64-byte slots, overwritten in place
//   store/        the key-value store
//   snapshots/    snapshot files, with the suffix `.part` while incomplete

import { closeSync, openSync, readFileSync, readSync, writeSync } from 'node:fs'
import { mkdir, open, readdir, readFile, rename, rm, writeFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { readBulk, writeBulk } from './bulk-file.ts'
import type { BlobWriter, KeyValue, LogDisk } from './disk.ts'
import { MARK_SLOT_BYTES } from './disk.ts'
import { LogDamaged, LogFormatUnsupported, LogLocked } from './log.ts'
import { FORMAT } from './record.ts'

/** Opens the key-value store in `dir`. `locked` creates the error to throw if another process holds it. */
export type OpenKeyValue = (dir: string, locked: (cause: unknown) => LogLocked) => Promise<KeyValue>

/** Contents of the format file. */
const FORMAT_LINE = `${FORMAT} classic-level\n`

/** Creates a file-backed LogDisk. */
export const fileDisk = (dir: string, openKeyValue: OpenKeyValue): LogDisk => new FileDisk(dir, openKeyValue)

/** Returns the error for a directory whose format file contains `found`. */
const formatError = (dir: string, found: string): LogFormatUnsupported =>
  new LogFormatUnsupported(
    found.endsWith(' lmdb')
      ? `${dir} was written with --log-store lmdb, which this version does not support. The log is unchanged. ` +
          'In a cluster, replace this member with one that has an empty data directory. For a single replica, ' +
          'run `skep ctl snapshot save FILE` with version 0.4.0, then `skep ctl snapshot restore FILE` with ' +
          'this version and an empty --data-dir. That creates a new cluster, so existing passkey URLs and tokens ' +
          'stop working. See docs/operations/upgrades.md.'
      : `${dir} has the log format "${found}", but this version reads "${FORMAT_LINE.trim()}". ` +
          'Run the version that wrote it.',
  )

class FileDisk implements LogDisk {
  readonly location: string
  private readonly openKeyValue: OpenKeyValue
  private markFd = -1

  constructor(dir: string, openKeyValue: OpenKeyValue) {
    this.location = dir
    this.openKeyValue = openKeyValue
  }

  async prepareDirectory(): Promise<boolean> {
    await mkdir(this.location, { recursive: true })
    const format = await readFile(join(this.location, 'FORMAT'), 'utf8').catch(nullIfMissing)
    if (format !== null && format !== FORMAT_LINE) throw formatError(this.location, format.trim())
    if (format === null) {
      const rest = (await readdir(this.location)).filter((name) => name !== 'lost+found' && name !== 'owner')
      if (rest.length > 0) {
        const what = rest.slice(0, 3).join(', ')
        throw new LogDamaged(
          `${this.location}, file FORMAT`,
          `the FORMAT file is missing, but the directory contains ${what}`,
        )
      }
      await writeSynced(join(this.location, 'FORMAT'), FORMAT_LINE)
    } else await syncFile(join(this.location, 'FORMAT'))
    // Sync even if the file existed, because the process that wrote it may have died before syncing.
    await syncFile(this.location)
    return format === null
  }

  async openStore(): Promise<KeyValue> {
    const owner = await readFile(join(this.location, 'owner'), 'utf8').catch(nullIfMissing)
    const kv = await this.openKeyValue(
      join(this.location, 'store'),
      (cause) => new LogLocked(this.location, owner?.trim() ?? '', { cause }),
    )
    await mkdir(join(this.location, 'snapshots'), { recursive: true })
    const text = `process ${process.pid} on ${hostname()} since ${new Date().toISOString()}\n`
    // The owner file is informational, and a full disk must not prevent opening the log.
    await writeFile(join(this.location, 'owner'), text).catch(() => {})
    return kv
  }

  readMark(): Uint8Array | null {
    if (this.markFd >= 0) closeSync(this.markFd)
    this.markFd = -1
    try {
      this.markFd = openSync(join(this.location, 'mark'), 'r+')
    } catch (error) {
      return nullIfMissing(error)
    }
    const bytes = Buffer.alloc(2 * MARK_SLOT_BYTES)
    return bytes.subarray(0, readSync(this.markFd, bytes, 0, bytes.length, 0))
  }

  writeMark(slot: number, bytes: Uint8Array): void {
    if (this.markFd < 0) {
      this.markFd = openSync(join(this.location, 'mark'), 'w+')
      writeSync(this.markFd, Buffer.alloc(2 * MARK_SLOT_BYTES), 0, 2 * MARK_SLOT_BYTES, 0)
    }
    writeSync(this.markFd, bytes, 0, bytes.byteLength, slot * MARK_SLOT_BYTES)
  }

  syncMark(): Promise<void> {
    return syncFile(join(this.location, 'mark'))
  }

  async createBlob(name: string): Promise<BlobWriter> {
    const dir = join(this.location, 'snapshots')
    const part = join(dir, `${name}.part`)
    const file = await writeBulk(part)
    return {
      write: (parts) => file.write(parts),
      async finish() {
        await file.finish()
        await rename(part, join(dir, name))
        await syncFile(dir)
      },
      async abort() {
        await file.abort()
        await rm(part, { force: true })
      },
    }
  }

  readBlob(name: string): Promise<AsyncIterable<Uint8Array> | null> {
    return readBulk(join(this.location, 'snapshots', name)).catch(nullIfMissing)
  }

  async listBlobs(): Promise<string[]> {
    return (await readdir(join(this.location, 'snapshots')).catch(nullIfMissing)) ?? []
  }

  async removeBlob(name: string): Promise<void> {
    await rm(join(this.location, 'snapshots', name), { force: true })
  }

  bootNumber(): number {
    try {
      return crc32(readFileSync('/proc/sys/kernel/random/boot_id'))
    } catch {
      return 0
    }
  }

  async release(): Promise<void> {
    if (this.markFd >= 0) closeSync(this.markFd)
    this.markFd = -1
    await rm(join(this.location, 'owner'), { force: true })
  }

  async destroy(): Promise<void> {
    for (const name of ['store', 'snapshots', 'mark', 'owner', 'FORMAT'])
      await rm(join(this.location, name), { recursive: true, force: true })
  }
}

/** Error handler that returns null for ENOENT and rethrows everything else. */
const nullIfMissing = (error: unknown): null => {
  if ((error as NodeJS.ErrnoException).code === 'ENOENT') return null
  throw error
}

const writeSynced = async (path: string, text: string): Promise<void> => {
  const file = await open(path, 'w')
  try {
    await file.write(text)
    await file.sync()
  } finally {
    await file.close()
  }
}

/** Syncs a file, or the entries of a directory. */
const syncFile = async (path: string): Promise<void> => {
  const file = await open(path, 'r')
  try {
    await file.sync()
  } finally {
    await file.close()
  }
}
