// Reads a torrent's stored pieces for a player, a link or a program, in any state of the torrent. While the
// torrent runs, the pieces that a reader waits for come first. The bytes go from the files into the caller's
// buffer, so a slow reader holds no memory of the cache that peers use. Their pieces are hashed first.

import { setTimeout as sleep } from 'node:timers/promises'
import { awaitOrTimeOut } from '@skep/runtime/concurrency.ts'
import type { TorrentRun } from '../engine/torrent-run.ts'
import { CommandError } from './state/command-error.ts'
import { notRunningError } from './state/errors.ts'
import { isCreatedHere } from './state/record.ts'
import type { TorrentHandle } from './torrent-handle.ts'

/** While the files are closed, a reader looks for a missing piece at this interval. */
const RETRY_INTERVAL_MS = 100
/** The memory of a reader. Smaller chunks cost more CPU. */
const CHUNK_BYTES = 256 * 1024

let lastReaderId = 0

/** Reads at least one byte from offset `at` into the start of `into`, and returns their number. */
export type ReadAt = (into: Uint8Array, at: number) => Promise<number>

/** Yields the bytes from offset `from` to `to` (exclusive). Each chunk overwrites the previous one. */
export async function* chunksOf(read: ReadAt, from: number, to: number): AsyncIterable<Uint8Array> {
  const buffer = Buffer.alloc(Math.max(0, Math.min(CHUNK_BYTES, to - from)))
  for (let at = from; at < to;) {
    const count = await read(buffer.subarray(0, to - at), at)
    at += count
    yield buffer.subarray(0, count)
  }
}

/** The torrent is in use until the reader is disposed. A reader runs one read at a time. */
export class TorrentReader implements Disposable {
  private readonly id = ++lastReaderId
  private readonly torrent: TorrentHandle
  private readonly end: number
  private readonly signal: AbortSignal
  /** The run that knows of this reader. */
  private run: TorrentRun | null = null
  /** The bytes from offset `at` on that were hashed while the files were closed, and the source of more. */
  private hashed: { at: number; bytes: Uint8Array; readonly rest: AsyncIterator<Uint8Array> } | null = null
  private endWait = (): void => {}
  private readonly onChange = (): void => this.endWait()

  /** The reader wants no bytes from offset `end` on. */
  constructor(torrent: TorrentHandle, end: number, signal: AbortSignal) {
    this.torrent = torrent
    this.end = end
    this.signal = signal
    torrent.swarm.activity.openReader()
    signal.addEventListener('abort', this.onChange)
  }

  /** Rejects if the signal aborts, or at missing data of a torrent that does not run. */
  readonly read: ReadAt = async (into, at) => {
    const { torrent } = this
    const { swarm, work } = torrent
    // A piece is missing only after two attempts, because a move may have ended during the first.
    for (let misses = 0; misses < 2 && !torrent.lifecycle.isEnding;) {
      this.signal.throwIfAborted()
      if (swarm.isDormant) void swarm.wake()
      const { isCheck = true, progress = 0 } = work.operation ?? {}
      // The run reads faster, so wait for it unless files are being moved or hashed.
      if (swarm.phase !== 'running' && work.isBusy && isCheck && progress === 0) {
        const opened = torrent.whenIdle(() => swarm.phase === 'running').then(() => true)
        if (!(await awaitOrTimeOut(RETRY_INTERVAL_MS, opened))) continue
      }
      const count = await (swarm.phase === 'running'
        ? this.readOpenFiles(swarm.run!, into, at)
        : this.readClosedFiles(into, at))
      if (count > 0) return count
      this.hashed = null
      misses = torrent.mayGetData || this.run !== null ? 0 : misses + 1
      this.leaveRun()
      // After a last wait, the error could be about a torrent that has started meanwhile.
      if (misses < 2) await sleep(RETRY_INTERVAL_MS)
    }
    throw notRunningError()
  };

  [Symbol.dispose](): void {
    this.leaveRun()
    this.signal.removeEventListener('abort', this.onChange)
    this.torrent.swarm.activity.closeReader(this.torrent.context.now())
  }

  /** Waits for the piece at `at`. Returns 0 if the files close first, or if the piece is unreadable. */
  private async readOpenFiles(run: TorrentRun, into: Uint8Array, at: number): Promise<number> {
    this.hashed = null
    this.run = run
    run.mediaStreamWakeups.add(this.onChange)
    const first = Math.floor(at / run.contents.pieceLengthBytes)
    const last = Math.floor((this.end - 1) / run.contents.pieceLengthBytes)
    while (run.areFilesOpen) {
      this.signal.throwIfAborted()
      if (run.hasPiece(first)) return await run.readStoredBytes(into, at)
      // The agent may have had the only copy, so the piece is unlikely to arrive.
      if (isCreatedHere(this.torrent.record))
        throw new CommandError(
          'impossible',
          `cannot read piece ${first}: its file has changed or is damaged; share it again`,
        )
      await new Promise<void>((resolve) => {
        this.endWait = resolve
        run.handleEvent({ kind: 'read', reader: this.id, first, last })
      })
    }
    return 0
  }

  /** Returns 0 if the piece at `at` is missing or differs. */
  private async readClosedFiles(into: Uint8Array, at: number): Promise<number> {
    if (this.hashed?.at !== at) {
      const rest = this.torrent.fileManager!.readVerifiedBytes(at, this.end)[Symbol.asyncIterator]()
      this.hashed = { at, bytes: new Uint8Array(), rest }
    }
    const { hashed } = this
    if (hashed.bytes.length === 0) hashed.bytes = (await hashed.rest.next()).value ?? hashed.bytes
    const count = Math.min(into.length, hashed.bytes.length)
    into.set(hashed.bytes.subarray(0, count))
    hashed.bytes = hashed.bytes.subarray(count)
    hashed.at += count
    return count
  }

  private leaveRun(): void {
    const { run } = this
    this.run = null
    run?.mediaStreamWakeups.delete(this.onChange)
    if (run?.isStopped === false) run.handleEvent({ kind: 'read', reader: this.id, first: 0, last: -1 })
  }
}
