// KeyValue adapter for lmdb, the alternative log store. It adds an exclusive lock, because lmdb itself lets
// several processes open one directory.

import { statfsSync } from 'node:fs'
import type { RootDatabase } from 'lmdb'
import { open } from 'lmdb'
import type { KeyValue, Pair } from './disk.ts'
import type { OpenKeyValue } from './files.ts'
import { fileDisk } from './files.ts'
import { openLevel } from './leveldb.ts'
import { isDiskFullError, LogDamaged } from './log.ts'

/** lmdb transaction flags. */
const ABORTABLE = 1
const SYNCHRONOUS_COMMIT = 2
const NO_SYNC_FLUSH = 0x10000
/** Free space required for B-tree pages, in addition to twice the size of a write. */
const RESERVED_BYTES = 1024 * 1024

export const lmdbDisk = (dir: string): ReturnType<typeof fileDisk> => fileDisk(dir, 'lmdb', openLmdb)

const openLmdb: OpenKeyValue = async (dir, locked) => {
  const lock = await openLevel(`${dir}/lock`, locked)
  try {
    const db = open<Buffer, Buffer>({
      path: `${dir}/lmdb`,
      encoding: 'binary',
      keyEncoding: 'binary',
      compression: false,
      overlappingSync: false,
    })
    return new Lmdb(dir, db, lock)
  } catch (error) {
    await lock.close()
    if (isDiskFullError(error)) throw error
    throw new LogDamaged(dir, `lmdb cannot open it: ${error instanceof Error ? error.message : error}`, {
      cause: error,
    })
  }
}

class Lmdb implements KeyValue {
  private readonly db: RootDatabase<Buffer, Buffer>
  private readonly lock: KeyValue
  private readonly dir: string

  constructor(dir: string, db: RootDatabase<Buffer, Buffer>, lock: KeyValue) {
    this.dir = dir
    this.db = db
    this.lock = lock
  }

  /**
   * Checks for free space first, because lmdb-js has been seen to double-free and crash on a full disk.
   * Commits synchronously, because an asynchronous commit that hits a full disk never settles.
   */
  async write(puts: readonly Pair[], deletes: readonly Uint8Array[], sync: boolean): Promise<void> {
    let need = RESERVED_BYTES
    for (const { value } of puts) need += 2 * value.byteLength
    const { bavail, bsize } = statfsSync(this.dir)
    if (bavail * bsize < need) throw new Error(`ENOSPC: ${bavail * bsize} bytes are left, lmdb needs ${need}`)
    const flags = ABORTABLE | SYNCHRONOUS_COMMIT | (sync ? 0 : NO_SYNC_FLUSH)
    this.db.transactionSync(() => {
      for (const key of deletes) this.db.removeSync(asBuffer(key))
      for (const { key, value } of puts) this.db.putSync(asBuffer(key), asBuffer(value))
    }, flags)
  }

  get(key: Uint8Array): Uint8Array | undefined {
    return this.db.get(asBuffer(key))
  }

  async *range(from: Uint8Array, to: Uint8Array): AsyncGenerator<Pair> {
    for (const { key, value } of this.db.getRange({ start: asBuffer(from), end: asBuffer(to) }))
      yield { key: Uint8Array.from(key), value: Uint8Array.from(value) }
  }

  /** No-op: lmdb reuses the pages of deleted keys. */
  async reclaim(): Promise<void> {}

  async close(): Promise<void> {
    await this.db.close()
    await this.lock.close()
  }
}

const asBuffer = (b: Uint8Array): Buffer => Buffer.from(b.buffer, b.byteOffset, b.byteLength)
