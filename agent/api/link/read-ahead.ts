// Reads a torrent's files for a caller that takes them in order. Consecutive small files share one read,
// which the storage can run as one batch.

import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { TorrentRecord } from '../../session/state/record.ts'
import type { ReadAt } from '../../session/torrent-reader.ts'

const BUFFER_BYTES = 256 * 1024
/** A larger file is read straight into the caller's memory. */
const MAX_BUFFERED_FILE_BYTES = BUFFER_BYTES / 4

export class ReadAhead {
  private readonly files: Contents['files']
  private readonly priorities: TorrentRecord['files']
  private readonly readTorrent: ReadAt
  /** Allocated for the first small file. */
  private buffer: Buffer | undefined
  /** The buffer has the torrent's bytes from offset `from` to `to` (exclusive). */
  private from = 0
  private to = 0

  constructor({ files }: Pick<Contents, 'files'>, priorities: TorrentRecord['files'], readTorrent: ReadAt) {
    this.files = files
    this.priorities = priorities
    this.readTorrent = readTorrent
  }

  /** Reads at least one byte of a file from offset `at`, and returns their count. `file` counts pad files. */
  async read(file: number, into: Uint8Array, at: number): Promise<number> {
    const { offsetBytes, lengthBytes } = this.files[file]!
    const from = offsetBytes + at
    if (lengthBytes > MAX_BUFFERED_FILE_BYTES) return await this.readTorrent(into, from)
    this.buffer ??= Buffer.alloc(BUFFER_BYTES)
    if (!this.has(file, at)) {
      const count = await this.readTorrent(this.buffer.subarray(0, this.endOfRun(file, from) - from), from)
      this.from = from
      this.to = from + count
    }
    return this.buffer.copy(into, 0, from - this.from, this.to - this.from)
  }

  /** True if the byte at offset `at` of a file is in the buffer. */
  has(file: number, at: number): boolean {
    const from = this.files[file]!.offsetBytes + at
    return from >= this.from && from < this.to
  }

  /** Returns the end offset of the consecutive small files that begin with `first` and fit the buffer. */
  private endOfRun(first: number, from: number): number {
    let end = from
    for (let file = first; file < this.files.length && this.priorities[file] !== 'skip'; file++) {
      const { offsetBytes, lengthBytes, padding } = this.files[file]!
      if (padding) continue
      if (lengthBytes > MAX_BUFFERED_FILE_BYTES || offsetBytes + lengthBytes > from + BUFFER_BYTES) break
      end = offsetBytes + lengthBytes
    }
    return end
  }
}
