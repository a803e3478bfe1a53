// Streams a file sequentially to a media player, in any state of its torrent. While the torrent runs, the
// pieces that the player waits for come first. Each reader buffers one chunk at a time.

import { setTimeout as sleep } from 'node:timers/promises'
import { awaitOrTimeOut } from '@skep/runtime/concurrency.ts'
import { type Contents, pieceBytes } from '@skep/wire/bittorrent/contents.ts'
import type { TorrentRun } from '../engine/torrent-loop.ts'
import { FileLayout } from '../storage/fs/layout.ts'
import { CommandError } from './state/command-error.ts'
import type { MediaFile } from './state/controlled-agent.ts'
import { notRunningError } from './state/errors.ts'
import { nonPadFileIndexes } from './state/priorities.ts'
import type { TorrentHandle } from './torrent-handle.ts'

/** While the files are closed, a reader looks for a missing piece at this interval. */
const RETRY_INTERVAL_MS = 100
/**
 * Maximum size of one read. Reads are aligned to this size within a piece, like the chunks of the read cache.
 */
const READ_CHUNK_BYTES = 64 * 1024

let lastReaderId = 0

/**
 * Returns a file for streaming, or null if there is no such file. Throws if none of its data is there and
 * none can arrive. A read throws when it reaches missing data of a torrent that does not run. A caller that
 * opens many files passes `indexes` to compute them once.
 */
export function streamableFileOf(
  torrent: TorrentHandle,
  contents: Contents,
  file: number,
  indexes = nonPadFileIndexes(contents),
): MediaFile | null {
  const { record, swarm } = torrent
  const at = indexes[file]
  if (typeof at !== 'number') return null
  const { offsetBytes, lengthBytes, path } = contents.files[at]!
  const have = swarm.run?.torrent.have ?? swarm.bitfieldWhenStopped
  const hasData = have ? new FileLayout(contents).hasAnyPieceOfFile(at, have) : record.completedAt !== null
  const { problem, unavailableFiles } = torrent.lifecycle.failure ?? {}
  const { ledger } = torrent.fileManager!
  if (ledger.hasFinalPaths && unavailableFiles?.paths.includes(ledger.pathOf(at)))
    throw new CommandError('impossible', problem!.message)
  if (!hasData && !mayGetData(torrent)) throw notRunningError()
  if (record.files[at] === 'skip' && swarm.run?.torrent.hasAllPieces === false)
    throw new CommandError('impossible', 'the file is skipped; change its priority first')
  return {
    name: path.at(-1) ?? record.name,
    sizeBytes: lengthBytes,
    read: (from, to, signal) => streamTorrentBytes(torrent, offsetBytes + from, offsetBytes + to, signal),
  }
}

/** True if the torrent runs or will run, or if its files may be changing their place. */
function mayGetData({ work, shouldRun, lifecycle }: TorrentHandle): boolean {
  return work.isBusy || (shouldRun && lifecycle.failure === null)
}

/** Yields the torrent's bytes from offset `at` to `to` (exclusive). Ends early if `signal` aborts. */
async function* streamTorrentBytes(
  torrent: TorrentHandle,
  at: number,
  to: number,
  signal: AbortSignal,
): AsyncIterable<Uint8Array> {
  const { swarm, fileManager, work } = torrent
  // A piece is missing only after two attempts, because a move may have ended during the first.
  for (let misses = 0; at < to && !signal.aborted; ) {
    if (swarm.isDormant) void swarm.wake()
    const { isCheck = true, progress = 0 } = work.operation ?? {}
    // The run reads faster, so wait for it unless files are being moved or hashed.
    if (swarm.phase !== 'running' && work.isBusy && isCheck && progress === 0) {
      const opened = torrent.whenIdle(() => swarm.phase === 'running').then(() => true)
      if (!(await awaitOrTimeOut(RETRY_INTERVAL_MS, opened))) continue
    }
    const { phase } = swarm
    const source =
      phase === 'running' ? readFromRun(swarm.run!, at, to, signal) : fileManager!.readVerifiedBytes(at, to)
    const from = at
    for await (const bytes of source) {
      yield bytes
      at += bytes.length
      if (swarm.phase !== phase || torrent.lifecycle.isEnding) break
    }
    misses = at > from || mayGetData(torrent) ? 0 : misses + 1
    if (at < to && (misses === 2 || torrent.lifecycle.isEnding)) throw notRunningError()
    if (at === from) await sleep(RETRY_INTERVAL_MS)
  }
}

/** Like `streamTorrentBytes`, but it also ends when the run closes its files. */
async function* readFromRun(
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
    for (let at = from; at < to && run.areFilesOpen && !signal.aborted; ) {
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
      if (!signal.aborted) await next
    }
  } finally {
    run.mediaStreamWakeups.delete(changed)
    signal.removeEventListener('abort', changed)
    if (!run.isStopped) run.handleEvent({ kind: 'read', reader, first: 0, last: -1 })
  }
}
