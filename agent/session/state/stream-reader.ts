// Streams a file sequentially to a media player while it downloads. Pieces that the player is waiting for are
// prioritized. Each reader buffers one chunk at a time.

import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import type { TorrentRun } from '../../engine/torrent-loop.ts'
import type { MediaFile } from './controlled-agent.ts'
import type { TorrentRecord } from './record.ts'

/**
 * Maximum size of one read. Reads are aligned to this size within a piece, like the chunks of the read cache.
 */
const READ_CHUNK_BYTES = 64 * 1024

let lastReaderId = 0

/** Returns a streamable file by its index in the torrent. `open` resolves with null if it does not run. */
export function streamableFileOf(
  open: () => Promise<TorrentRun | null>,
  contents: Contents,
  record: TorrentRecord,
  file: number,
): MediaFile {
  const { offsetBytes, lengthBytes, path } = contents.files[file]!
  return {
    name: path.at(-1) ?? record.name,
    sizeBytes: lengthBytes,
    async *read(from, to, signal) {
      const run = await open()
      if (run !== null) yield* streamTorrentBytes(run, offsetBytes + from, offsetBytes + to, signal)
    },
  }
}

/**
 * Yields the torrent's bytes from offset `from` to `to` (exclusive). Ends early if `signal` aborts or the run
 * stops.
 */
async function* streamTorrentBytes(
  run: TorrentRun,
  from: number,
  to: number,
  signal: AbortSignal,
): AsyncIterable<Uint8Array> {
  const { contents } = run
  const { pieceLengthBytes } = contents
  const reader = ++lastReaderId
  const last = Math.floor((to - 1) / pieceLengthBytes)
  let wake = (): void => {}
  const changed = (): void => wake()
  run.mediaStreamWakeups.add(changed)
  signal.addEventListener('abort', changed)
  try {
    for (let at = from; at < to; ) {
      const piece = Math.floor(at / pieceLengthBytes)
      const begin = at % pieceLengthBytes
      const stretch = READ_CHUNK_BYTES - (begin % READ_CHUNK_BYTES)
      const length = Math.min(to - at, stretch, pieceBytes(contents, piece) - begin)
      const hasPiece = run.hasPiece(piece)
      const lent = hasPiece ? run.borrowCachedBlock(piece, begin, length) : null
      if (lent !== null) {
        // Copy the bytes. A slow client could otherwise pin the shared cache memory indefinitely.
        const bytes = Buffer.from(lent)
        run.returnBorrowedBlock(lent)
        yield bytes
        at += length
        continue
      }
      const next = new Promise<void>((resolve) => {
        wake = resolve
      })
      if (hasPiece) run.loadBlockIntoCache(piece, begin, length)
      else run.handleEvent({ kind: 'read', reader, first: piece, last })
      if (signal.aborted || run.isStopped) return
      await next
      if (signal.aborted || run.isStopped) return
    }
  } finally {
    run.mediaStreamWakeups.delete(changed)
    signal.removeEventListener('abort', changed)
    if (!run.isStopped) run.handleEvent({ kind: 'read', reader, first: 0, last: -1 })
  }
}
