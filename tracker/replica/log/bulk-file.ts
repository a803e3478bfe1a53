// Sequential I/O for large files such as snapshots. Uses O_DIRECT (see open(2)) where the file system
// supports it, because filling the page cache is most of the cost of writing and would keep a second copy of
// the table in memory. I/O is double-buffered.

import { constants } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { setImmediate as breathe } from 'node:timers/promises'
import type { BlobWriter } from './disk.ts'

const { O_CREAT, O_RDONLY, O_TRUNC, O_WRONLY } = constants
/** The flag that bypasses the page cache, or 0 on systems that lack it. */
const O_DIRECT = constants.O_DIRECT ?? 0

/** Size of each read from or write to a large file. */
export const PIECE_BYTES = 1024 * 1024
/** A writer yields to the event loop after copying this many bytes. */
const YIELD_BYTES = 256 * 1024
/** Alignment of lengths and offsets for O_DIRECT. */
const BLOCK_BYTES = 4096
/** Sync after this many bytes, because one large flush at the end would stall the log's writes. */
const SYNC_EVERY_BYTES = 8 * PIECE_BYTES

/** Allocates two buffers. A resizable ArrayBuffer is page-aligned, as O_DIRECT requires. */
const allocateBuffers = (): [Uint8Array, Uint8Array] => {
  const memory = new ArrayBuffer(2 * PIECE_BYTES, { maxByteLength: 2 * PIECE_BYTES })
  return [new Uint8Array(memory, 0, PIECE_BYTES), new Uint8Array(memory, PIECE_BYTES, PIECE_BYTES)]
}

const isDirectUnsupported = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'EINVAL'

/** A file handle that falls back to buffered I/O if O_DIRECT fails, on open or on any later access. */
class BulkFile {
  handle: FileHandle
  /** Reopens the file without O_DIRECT. Null if it is already open that way. */
  private reopen: (() => Promise<FileHandle>) | null

  private constructor(handle: FileHandle, reopen: BulkFile['reopen']) {
    this.handle = handle
    this.reopen = reopen
  }

  static async open(path: string, flags: number): Promise<BulkFile> {
    try {
      return new BulkFile(await open(path, flags | O_DIRECT), () => open(path, flags & ~(O_CREAT | O_TRUNC)))
    } catch (error) {
      if (!isDirectUnsupported(error)) throw error
      return new BulkFile(await open(path, flags), null)
    }
  }

  async access<T>(act: (handle: FileHandle) => Promise<T>): Promise<T> {
    try {
      return await act(this.handle)
    } catch (error) {
      const { handle, reopen } = this
      if (reopen === null || !isDirectUnsupported(error)) throw error
      this.reopen = null
      this.handle = await reopen()
      await handle.close()
      return act(this.handle)
    }
  }
}

/** Marks a promise as handled. Its rejection still reaches the code that awaits it later. */
const inBackground = <T>(work: Promise<T>): Promise<T> => {
  work.catch(() => {})
  return work
}

/**
 * Creates an empty file and returns its writer. `write` copies its input and rejects if an earlier write
 * failed. `finish` syncs and closes the file. `abort` only closes it.
 */
export async function writeBulk(path: string): Promise<BlobWriter> {
  const file = await BulkFile.open(path, O_WRONLY | O_CREAT | O_TRUNC)
  let [piece, other] = allocateBuffers()
  let filled = 0
  let position = 0
  let writing = Promise.resolve()
  let syncing = Promise.resolve()

  const put = async (bytes: Uint8Array, from: number): Promise<void> => {
    // A write may be short when space runs out. The next write then reports the error.
    for (let at = 0; at < bytes.length; )
      at += (await file.access((f) => f.write(bytes, at, bytes.length - at, from + at))).bytesWritten
    if ((from + bytes.length) % SYNC_EVERY_BYTES !== 0) return
    await syncing
    syncing = inBackground(file.handle.datasync())
  }
  const flushBuffer = async (): Promise<void> => {
    await writing
    const length = Math.ceil(filled / BLOCK_BYTES) * BLOCK_BYTES
    writing = inBackground(put(piece.fill(0, filled, length).subarray(0, length), position))
    ;[piece, other] = [other, piece]
    position += filled
    filled = 0
  }
  return {
    async write(parts) {
      for (const part of parts)
        for (let at = 0; at < part.length; ) {
          const n = Math.min(part.length - at, YIELD_BYTES - (filled % YIELD_BYTES))
          piece.set(part.subarray(at, at + n), filled)
          filled += n
          at += n
          if (filled === PIECE_BYTES) await flushBuffer()
          else if (filled % YIELD_BYTES === 0) await breathe()
        }
    },
    async finish() {
      await flushBuffer()
      await writing
      await syncing
      await file.handle.truncate(position)
      await file.handle.sync()
      await file.handle.close()
    },
    async abort() {
      await writing.catch(() => {})
      await syncing.catch(() => {})
      await file.handle.close().catch(() => {})
    },
  }
}

/**
 * Returns the file's contents in chunks, each valid until the next is requested. Rejects if the file cannot
 * be opened.
 */
export async function readBulk(path: string): Promise<AsyncIterable<Uint8Array>> {
  return chunksOf(await BulkFile.open(path, O_RDONLY))
}

async function* chunksOf(file: BulkFile): AsyncGenerator<Uint8Array> {
  let [piece, other] = allocateBuffers()
  let position = 0
  const read = (into: Uint8Array) => inBackground(file.access((f) => f.read(into, 0, PIECE_BYTES, position)))
  let reading = read(piece)
  try {
    for (;;) {
      const { bytesRead } = await reading
      if (bytesRead === 0) return
      position += bytesRead
      reading = read(other)
      yield piece.subarray(0, bytesRead)
      ;[piece, other] = [other, piece]
    }
  } finally {
    await reading.catch(() => {})
    await file.handle.close()
  }
}
