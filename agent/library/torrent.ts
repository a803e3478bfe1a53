// A torrent of the library's `Agent`: its progress, its files and the end of its download.

import { EventEmitter } from 'node:events'
import { Readable } from 'node:stream'
import { setTimeout as sleep } from 'node:timers/promises'
import type { FileRow, ShortLink, TorrentRow, TrackerRow } from '@skep/wire/agent/control.ts'
import { recipientsOf } from '../session/recipients.ts'
import type { Session } from '../session/session.ts'
import { filePrioritiesFromMagnet, peersInMagnetLink } from '../session/sources.ts'
import { CommandError } from '../session/state/command-error.ts'
import { errorOfProblem } from '../session/state/errors.ts'
import { nonPadFileIndexes } from '../session/state/priorities.ts'
import { detailsOf } from '../session/status.ts'
import { streamableFileOf } from '../session/stream-reader.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'

const PROGRESS_INTERVAL_MS = 250
/** Interval at which a waiting call checks the torrent's state. */
const POLL_INTERVAL_MS = 20

export type TorrentFile = FileRow
export type FileFilter = (file: TorrentFile, all: readonly TorrentFile[]) => boolean
export type TorrentStatus = Pick<
  TorrentRow,
  | 'infoHash'
  | 'name'
  | 'state'
  | 'problem'
  | 'problemCode'
  | 'trackerError'
  | 'path'
  | 'progress'
  | 'sizeBytes'
  | 'secondsLeft'
  | 'peers'
  | 'downloadedBytes'
  | 'uploadedBytes'
  | 'downBytesPerSecond'
  | 'upBytesPerSecond'
>
type Cancellable = { readonly signal?: AbortSignal | undefined }
type Selection = {
  readonly link: string | null
  readonly select: FileFilter | undefined
  readonly onConflict: ConflictChoice | undefined
}

/**
 * Emits `progress` up to four times per second while its status changes. The calls that wait reject if the
 * torrent fails, its disk is full, it is removed, or the agent is closed.
 */
export class Torrent extends EventEmitter<{ progress: [status: TorrentStatus] }> {
  readonly #session: Session
  readonly #handle: TorrentHandle
  readonly #removal = new AbortController()
  readonly #ended: AbortSignal
  #isReady = false

  /** @internal */
  constructor(session: Session, infoHash: string, closing: AbortSignal, selection?: Selection) {
    super()
    this.#session = session
    this.#handle = session.requireTorrent(infoHash)
    this.#ended = AbortSignal.any([closing, this.#removal.signal])
    let last: TorrentStatus | undefined
    const timer = setInterval(() => {
      if (this.#ended.aborted) clearInterval(timer)
      else if (this.listenerCount('progress') > 0 && this.status !== last)
        this.emit('progress', (last = this.status))
    }, PROGRESS_INTERVAL_MS).unref()
    if (selection === undefined) this.#isReady = true
    else this.#start(selection).catch((error) => this.#removal.abort(error))
  }

  get status(): TorrentStatus {
    return this.#handle.toStatusRow()
  }

  /** The state of each tracker, with the error of its last announce. */
  get trackers(): readonly TrackerRow[] {
    return detailsOf(this.#handle, ['trackers']).trackers!
  }

  /** For a share: the IP addresses that are receiving it, and those that have received all of it. */
  get recipients(): Omit<ShortLink, 'url'> {
    return recipientsOf(this.#handle.swarm)
  }

  /** Waits for the metadata, and returns the files. Those that are not selected have the priority `skip`. */
  async files({ signal }: Cancellable = {}): Promise<readonly TorrentFile[]> {
    await this.#until(() => this.#isReady, signal)
    return detailsOf(this.#handle, ['files']).files!
  }

  /** Resolves when all selected files are verified and on disk. */
  async done({ signal }: Cancellable = {}): Promise<TorrentStatus> {
    await this.#until(() => this.#isReady && ['seeding', 'paused'].includes(this.#handle.state), signal)
    return this.status
  }

  /**
   * Returns the verified bytes of a file as they arrive, and downloads them first. `path` is that of a
   * `TorrentFile`. `start` and `end` are inclusive offsets, as in `fs.createReadStream`.
   */
  stream(
    path: string,
    options: Cancellable & { readonly start?: number; readonly end?: number } = {},
  ): Readable {
    const closed = new AbortController()
    const signal = AbortSignal.any([closed.signal, this.#ended])
    const stream = Readable.from(this.#read(path, options, signal), {
      objectMode: false,
      signal: options.signal,
    })
    // A generator cannot return while it waits for a piece, so end that wait first.
    const destroy = stream._destroy
    stream._destroy = (error, callback) => {
      closed.abort()
      destroy.call(stream, error, callback)
    }
    return stream
  }

  /** Stops the torrent and deletes its resume data. Its files stay. */
  async remove(): Promise<void> {
    this.#removal.abort(new CommandError('unknown', `${this.status.name} was removed`))
    await this.#session.remove([this.#handle], false)
  }

  /** Waits for the metadata, applies the selection, and starts the download. */
  async #start({ link, select, onConflict }: Selection): Promise<void> {
    const handle = this.#handle
    const resume = async (): Promise<void> => {
      if (handle.record.paused) await this.#session.resume([handle])
      // The torrent may be saved with an older link.
      handle.swarm.connectToPeers(peersInMagnetLink(link))
    }
    if (handle.contents === null) {
      await resume()
      if (select ?? onConflict) await handle.updateRecord({ untilMetadata: true })
    }
    await this.#until(() => handle.contents !== null)
    const inLink = filePrioritiesFromMagnet(link, handle.contents!)
    const indexes = nonPadFileIndexes(handle.contents!)
    const files = detailsOf(handle, ['files']).files!.map((row, _, all) => {
      const isSelected = select ? select(row, all) : inLink[indexes[row.file]!] !== 'skip'
      return { file: row.file, priority: isSelected ? 'normal' : 'skip', was: row.priority } as const
    })
    await handle.setPriorities({ files: files.filter(({ priority, was }) => priority !== was) })
    if (onConflict) await handle.requestRecheck(onConflict)
    if (files.some(({ priority }) => priority !== 'skip')) await resume()
    this.#isReady = true
  }

  async *#read(path: string, { start = 0, end = Infinity }, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const file = (await this.files({ signal })).find((one) => one.path === path)
    if (file === undefined) throw new CommandError('unknown', `${this.status.name} has no file ${path}`)
    if (file.priority === 'skip')
      throw new CommandError('impossible', `cannot stream ${path}: it is not selected`)
    const to = Math.min(end + 1, file.sizeBytes)
    if (!(start >= 0 && Number.isInteger(start) && Number.isInteger(to)))
      throw new RangeError(`cannot stream bytes ${start} to ${end}: expected whole numbers from 0`)
    try {
      yield* streamableFileOf(this.#handle, file.file)!.read(start, to, signal)
    } finally {
      // A read that ends early throws the torrent's problem, or the reason of the signal.
      await this.#until(() => true, signal)
    }
  }

  async #until(isMet: () => boolean, signal?: AbortSignal): Promise<void> {
    for (; ; await sleep(POLL_INTERVAL_MS)) {
      this.#ended.throwIfAborted()
      signal?.throwIfAborted()
      const { infoHash, name } = this.#handle.record
      if (this.#session.torrents.get(infoHash) !== this.#handle)
        throw new CommandError('unknown', `${name} was removed`)
      const { problem } = this.#handle
      if (problem?.code === 'piece-hashes') continue
      if (problem !== null) {
        const cause = errorOfProblem(problem)
        // A file error has the system's code, so that callers can test for it.
        throw problem.code.startsWith('E')
          ? cause
          : new CommandError('impossible', problem.message, { cause })
      }
      if (isMet()) return
    }
  }
}
