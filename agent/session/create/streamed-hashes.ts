// Hashes the pieces of a future torrent while its files arrive, so that creating it need not read them again.
// Whatever does not go as planned only leaves pieces without a hash.

import { isDeepStrictEqual } from 'node:util'
import type { Contents } from '../../../lib/wire/bittorrent/contents.ts'
import { FileLayout } from '../../storage/fs/layout.ts'
import { runHashJob } from '../../storage/io/hashing/job.ts'
import {
  defaultPieceLengthFor,
  findPieceLengthError,
  HASH_KIND_BY_VERSION,
  layOutFiles,
  type TorrentVersion,
} from './info.ts'

/** The limit on the bytes that wait for the rest of their piece. */
const MAX_PENDING_BYTES = 64 << 20

type PendingPiece = { missingBytes: number; readonly parts: { at: number; bytes: Buffer }[] }

const extentsOf = ({ files, pieceLengthBytes }: Contents) => [
  pieceLengthBytes,
  files.map(({ path, lengthBytes }) => `${path.join('/')} ${lengthBytes}`).join('\n'),
]

export class StreamedHashes {
  private readonly version: TorrentVersion
  /** Null if the layout cannot be known in advance. */
  private readonly layout: FileLayout | null = null
  /** Each file's index in the layout, and the offset of its next bytes, or NaN after a gap or a restart. */
  private readonly files: { readonly index: number; nextOffset: number }[] = []
  private readonly hashes = new Map<number, Uint8Array>()
  private readonly pending = new Map<number, PendingPiece>()
  private pendingBytes = 0

  /** `files` must be in the order of the torrent. */
  constructor(
    files: readonly { readonly path: string; readonly sizeBytes?: number | undefined }[],
    torrent: { version: TorrentVersion; isDirectory: boolean; pieceLengthBytes?: number | undefined },
  ) {
    const sizeBytes = files.reduce((sum, file) => sum + (file.sizeBytes ?? Number.NaN), 0)
    const { version, isDirectory, pieceLengthBytes = defaultPieceLengthFor(sizeBytes) } = torrent
    this.version = version
    if (!(sizeBytes > 0) || findPieceLengthError(pieceLengthBytes, sizeBytes) !== null) return
    const sources = files.map((file) => ({
      path: isDirectory ? file.path.split('/') : [],
      lengthBytes: file.sizeBytes!,
      executable: false,
    }))
    this.layout = new FileLayout(layOutFiles({ files: sources, isDirectory }, '', pieceLengthBytes, version))
    this.files = this.layout.contents.files.flatMap(({ padding }, index) =>
      padding ? [] : { index, nextOffset: 0 },
    )
  }

  /** Takes bytes that were written to the file with this index in `files`. They must not change later. */
  add(fileNumber: number, offset: number, bytes: Buffer): void {
    const { layout } = this
    const file = this.files[fileNumber]
    if (layout === null || file === undefined) return
    const { pieceLengthBytes, files } = layout.contents
    const { offsetBytes, lengthBytes } = files[file.index]!
    const end = offset + bytes.length
    file.nextOffset = offset === file.nextOffset && end <= lengthBytes ? end : Number.NaN
    if (Number.isNaN(file.nextOffset)) return
    for (let at = offsetBytes + offset, rest = bytes; rest.length > 0; ) {
      const part = rest.subarray(0, pieceLengthBytes - (at % pieceLengthBytes))
      this.addPart(layout, Math.floor(at / pieceLengthBytes), at, part)
      ;[at, rest] = [at + part.length, rest.subarray(part.length)]
    }
  }

  /** Returns the hashes by piece, as `runHashJob` gives them, if the torrent has the expected layout. */
  hashesFor(layout: FileLayout, version: TorrentVersion): ReadonlyMap<number, Uint8Array> {
    if (
      version !== this.version ||
      !this.layout ||
      !isDeepStrictEqual(extentsOf(layout.contents), extentsOf(this.layout.contents))
    )
      return new Map()
    const doubted = new Set(
      this.files.flatMap(({ index, nextOffset }) => (Number.isNaN(nextOffset) ? index : [])),
    )
    return new Map(
      this.hashes
        .entries()
        .filter(([piece]) => !layout.filesOverlappingPiece(piece).some((file) => doubted.has(file))),
    )
  }

  private addPart(layout: FileLayout, piece: number, at: number, bytes: Buffer): void {
    const { pieceLengthBytes, lengthBytes: totalBytes } = layout.contents
    const start = piece * pieceLengthBytes
    const lengthBytes = Math.min(pieceLengthBytes, totalBytes - start)
    const dataBytes = (): number =>
      layout.splitRangeByFile(start, lengthBytes).reduce((sum, range) => sum + range.lengthBytes, 0)
    if (!this.pending.has(piece) && this.pendingBytes > MAX_PENDING_BYTES) return
    const pending = this.pending.getOrInsertComputed(piece, () => ({ missingBytes: dataBytes(), parts: [] }))
    pending.parts.push({ at, bytes })
    this.pendingBytes += bytes.length
    if ((pending.missingBytes -= bytes.length) > 0) return
    this.pending.delete(piece)
    const paddingBytes = lengthBytes - dataBytes()
    this.pendingBytes -= lengthBytes - paddingBytes
    const inputRanges = [
      ...pending.parts
        .sort((a, b) => a.at - b.at)
        .map(({ bytes }) => ({ descriptorOrBytes: bytes, offsetBytes: 0, lengthBytes: bytes.length })),
      { descriptorOrBytes: null, offsetBytes: 0, lengthBytes: paddingBytes },
    ]
    this.hashes.set(
      piece,
      runHashJob({ inputRanges, pieceLengthBytes: lengthBytes, kind: HASH_KIND_BY_VERSION[this.version] }),
    )
  }
}
