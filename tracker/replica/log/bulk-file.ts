// Large files that are written or read once from end to end: snapshots. They go past the page cache
// (O_DIRECT, open(2)) where the file system allows it: filling the cache is most of what writing costs, and a
// copy of the whole table would lie there. The disk works on one piece while the caller has the other.
// Refuses: to know what the bytes say, and to name, rename or delete.

import { constants } from 'node:fs'
import { type FileHandle, open } from 'node:fs/promises'
import { setImmediate as breathe } from 'node:timers/promises'
import type { BlobWriter } from './disk.ts'

const { O_CREAT, O_RDONLY, O_TRUNC, O_WRONLY } = constants
/** Only Linux has it. */
const O_DIRECT = constants.O_DIRECT ?? 0

/** Of one read or write. */
export const PIECE_BYTES = 1024 * 1024
/** After so many bytes a writer lets the rest of its thread have a turn. */
const TURN_BYTES = 256 * 1024
/** Past the cache, lengths and positions are multiples of this. */
const BLOCK_BYTES = 4096
/** Bytes after which what was written is synced: many small flushes instead of one that stalls the log. */
const SYNC_EVERY_BYTES = 8 * PIECE_BYTES

/** Two pieces. The memory of a buffer that can be resized begins at a page, as O_DIRECT needs it. */
const twoPieces = (): [Uint8Array, Uint8Array] => {
  const memory = new ArrayBuffer(2 * PIECE_BYTES, { maxByteLength: 2 * PIECE_BYTES })
  return [new Uint8Array(memory, 0, PIECE_BYTES), new Uint8Array(memory, PIECE_BYTES, PIECE_BYTES)]
}

const refusesDirect = (error: unknown): boolean => (error as NodeJS.ErrnoException).code === 'EINVAL'

/** A file system may refuse O_DIRECT when the file is opened or at any access: then it goes on without. */
class File {
  handle: FileHandle
  /** Opens it the usual way; null: so it is. */
  private reopen: (() => Promise<FileHandle>) | null

  private constructor(handle: FileHandle, reopen: File['reopen']) {
    this.handle = handle
    this.reopen = reopen
  }

  static async open(path: string, flags: number): Promise<File> {
    try {
      return new File(await open(path, flags | O_DIRECT), () => open(path, flags & ~(O_CREAT | O_TRUNC)))
    } catch (error) {
      if (!refusesDirect(error)) throw error
      return new File(await open(path, flags), null)
    }
  }

  async access<T>(act: (handle: FileHandle) => Promise<T>): Promise<T> {
    try {
      return await act(this.handle)
    } catch (error) {
      const { handle, reopen } = this
      if (reopen === null || !refusesDirect(error)) throw error
      this.reopen = null
      this.handle = await reopen()
      await handle.close()
      return act(this.handle)
    }
  }
}

/** A failure is told to whoever awaits it later, and is no unhandled one until then. */
const aside = <T>(work: Promise<T>): Promise<T> => {
  work.catch(() => {})
  return work
}

/**
 * A new, empty file. `write` copies, and rejects when an earlier piece could not be written; after `finish`
 * all is synced. `finish` and `abort` close it.
 */
export async function writeBulk(path: string): Promise<BlobWriter> {
  const file = await File.open(path, O_WRONLY | O_CREAT | O_TRUNC)
  let [piece, other] = twoPieces()
  let filled = 0
  let position = 0
  let writing = Promise.resolve()
  let syncing = Promise.resolve()

  const put = async (bytes: Uint8Array, from: number): Promise<void> => {
    // A write may stop anywhere when space runs out, and then the next one says so.
    for (let at = 0; at < bytes.length; )
      at += (await file.access((f) => f.write(bytes, at, bytes.length - at, from + at))).bytesWritten
    if ((from + bytes.length) % SYNC_EVERY_BYTES !== 0) return
    await syncing
    syncing = aside(file.handle.datasync())
  }
  const handOver = async (): Promise<void> => {
    await writing
    const length = Math.ceil(filled / BLOCK_BYTES) * BLOCK_BYTES
    writing = aside(put(piece.fill(0, filled, length).subarray(0, length), position))
    ;[piece, other] = [other, piece]
    position += filled
    filled = 0
  }
  return {
    async write(parts) {
      for (const part of parts)
        for (let at = 0; at < part.length; ) {
          const n = Math.min(part.length - at, TURN_BYTES - (filled % TURN_BYTES))
          piece.set(part.subarray(at, at + n), filled)
          filled += n
          at += n
          if (filled === PIECE_BYTES) await handOver()
          else if (filled % TURN_BYTES === 0) await breathe()
        }
    },
    async finish() {
      await handOver()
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

/** The file in pieces, each valid until the next is asked for. Rejects as `open` does. */
export async function readBulk(path: string): Promise<AsyncIterable<Uint8Array>> {
  return piecesOf(await File.open(path, O_RDONLY))
}

async function* piecesOf(file: File): AsyncGenerator<Uint8Array> {
  let [piece, other] = twoPieces()
  let position = 0
  const read = (into: Uint8Array) => aside(file.access((f) => f.read(into, 0, PIECE_BYTES, position)))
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
