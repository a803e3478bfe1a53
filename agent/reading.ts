// A file's bytes in their order, for a player that reads while they arrive: what it waits for is fetched
// first. Refuses: to hold more than one stretch of it at a time.

import { type Contents, pieceBytes } from '@skep/wire/contents.ts'
import type { MediaFile } from './control/agent.ts'
import { Refusal } from './control/refusal.ts'
import type { Kept } from './kept.ts'
import type { TorrentRun } from './run.ts'

/** Of one stretch; they begin at its multiples in a piece, as the disk's do. */
const STRETCH_BYTES = 64 * 1024

let readers = 0

/** `file`: by its place in the torrent. Throws `Refusal` where it would never come. */
export function mediaOf(run: TorrentRun, contents: Contents, kept: Kept, file: number): MediaFile {
  if (kept.files[file] === 'skip' && !run.torrent.seeding)
    throw new Refusal('impossible', 'the file is skipped; change its priority first')
  const { offsetBytes, lengthBytes, path } = contents.files[file]!
  return {
    name: path.at(-1) ?? kept.name,
    sizeBytes: lengthBytes,
    read: (from, to, signal) => readBytes(run, offsetBytes + from, offsetBytes + to, signal),
  }
}

/**
 * `from` up to, not including, `to`: places in the torrent. Ends early where `signal` aborts or the run ends.
 */
async function* readBytes(
  run: TorrentRun,
  from: number,
  to: number,
  signal: AbortSignal,
): AsyncIterable<Uint8Array> {
  const { contents } = run
  const { pieceLengthBytes } = contents
  const reader = ++readers
  const last = Math.floor((to - 1) / pieceLengthBytes)
  let wake = (): void => {}
  const changed = (): void => wake()
  run.readers.add(changed)
  signal.addEventListener('abort', changed)
  try {
    for (let at = from; at < to; ) {
      const piece = Math.floor(at / pieceLengthBytes)
      const begin = at % pieceLengthBytes
      const stretch = STRETCH_BYTES - (begin % STRETCH_BYTES)
      const length = Math.min(to - at, stretch, pieceBytes(contents, piece) - begin)
      const here = run.has(piece)
      const lent = here ? run.lend(piece, begin, length) : null
      if (lent !== null) {
        // The socket may hold it for as long as it likes; the disk's memory is for all.
        const bytes = Buffer.from(lent)
        run.release(lent)
        yield bytes
        at += length
        continue
      }
      const next = new Promise<void>((resolve) => {
        wake = resolve
      })
      if (here) run.load(piece, begin, length)
      else run.hear({ kind: 'read', reader, first: piece, last })
      if (signal.aborted || run.stopped) return
      await next
      if (signal.aborted || run.stopped) return
    }
  } finally {
    run.readers.delete(changed)
    signal.removeEventListener('abort', changed)
    if (!run.stopped) run.hear({ kind: 'read', reader, first: 0, last: -1 })
  }
}
