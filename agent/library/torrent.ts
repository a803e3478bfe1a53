// A torrent of the library's `Agent`: its progress, its files and the end of its download.

import { EventEmitter, once } from 'node:events'
import { Readable } from 'node:stream'
import { SkepError, type SkepErrorCode, toSkepError } from '@skep/runtime/library-error.ts'
import type { FileRow, ShortLink, TorrentRow, TrackerRow } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { torrentHandlersOf } from '../handlers/torrents.ts'
import { recipientsOf } from '../session/recipients.ts'
import type { Session } from '../session/session.ts'
import { initialFilePriorities, peersInMagnetLink } from '../session/sources.ts'
import { errorOfProblem } from '../session/state/errors.ts'
import { nonPadFileIndexes } from '../session/state/priorities.ts'
import { streamableFileOf } from '../session/stream-reader.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import { AGENT_OPTION_TABLE } from '../startup/options.ts'
import type { ConflictChoice } from '../storage/ownership/inspect.ts'
import { withSkepErrors } from './errors.ts'

const PROGRESS_INTERVAL_MS = 250

export type TorrentFile = FileRow
export type FileFilter = (file: TorrentFile, all: readonly TorrentFile[]) => boolean
export type TorrentStatus = Pick<
  TorrentRow,
  | 'infoHash'
  | 'name'
  | 'private'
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
type Choices = { readonly select?: FileFilter | undefined; readonly onConflict?: ConflictChoice | undefined }
type TorrentEvents = {
  progress: [status: TorrentStatus]
  done: [status: TorrentStatus]
  /** Only the error of a `select` function can lack a code. */
  error: [error: Error & Partial<Pick<SkepError, 'code'>>]
}

/**
 * The calls that wait reject with a `SkepError` if the torrent fails, its disk is full, it is removed, or the
 * agent is closed. Events:
 * - `progress`: up to four times per second while the status changes.
 * - `done`: when the selected files are verified and on disk, and again after each `select` or recovery.
 * - `error`: when the torrent fails or its disk is full. Without a listener, it does not end the process.
 */
export class Torrent extends EventEmitter<TorrentEvents> {
  readonly #handlers: ReturnType<typeof torrentHandlersOf>
  readonly #handle: TorrentHandle
  readonly #removal = new AbortController()
  readonly #ended: AbortSignal
  /** Emits `change` for the calls that wait. */
  readonly #changes = new EventEmitter().setMaxListeners(0)
  #link = ''
  #choices: Choices = {}
  /** The number of selections that are not applied yet. */
  #pendingSelections = 0
  #hasSelectedFiles = true
  #isPaused = false
  #isDone = false
  #startError: Error | undefined
  #reportedProblem: string | undefined

  /** @internal */
  constructor(session: Session, handle: TorrentHandle, closing: AbortSignal) {
    super()
    this.#handlers = torrentHandlersOf(session)
    this.#handle = handle
    this.#ended = AbortSignal.any([closing, this.#removal.signal])
    let last: TorrentStatus | undefined
    const timer = setInterval(() => {
      if (this.#ended.aborted) clearInterval(timer)
      else if (this.listenerCount('progress') > 0) {
        const { status } = this
        if (status !== last) this.emit('progress', (last = status))
      }
    }, PROGRESS_INTERVAL_MS).unref()
    // Listeners must not run inside the session's step, nor before the caller has had time to add them.
    handle.onReconciled = () => setImmediate(() => this.#report())
  }

  /**
   * Applies the choices of `add`, which can be called again for a paused torrent. A share has none.
   * @internal
   */
  start(link: string, choices?: Choices): this {
    this.#link = link
    this.#isPaused = false
    this.#handle.onReconciled!()
    if (choices) this.#select(choices).catch((error) => (this.#startError = error))
    return this
  }

  /** The link that was added or shared. For a .torrent file, it is a new link without passkeys. */
  get magnet(): string {
    return this.#link
  }

  get status(): TorrentStatus {
    return this.#handle.toStatusRow()
  }

  /** The state of each tracker, with the error of its last announce. */
  get trackers(): readonly TrackerRow[] {
    return this.#handle.details(['trackers']).trackers!
  }

  /** For a share: the IP addresses that are receiving it, and those that have received all of it. */
  get recipients(): Pick<ShortLink, 'receiving' | 'finished'> {
    return recipientsOf(this.#handle.swarm)
  }

  /** Waits for the metadata, and returns the files. Those that are not selected have the priority `skip`. */
  async files({ signal }: Cancellable = {}): Promise<readonly TorrentFile[]> {
    await this.whenSelected(signal)
    return (await withSkepErrors(() => this.#handle.readDetails(['files']))).files!
  }

  /**
   * Resolves once the metadata is known and the selection is applied.
   * @internal
   */
  async whenSelected(signal?: AbortSignal): Promise<void> {
    // The caller needs the files to resolve a conflict, which may be found before or after this call.
    await this.#until(() => this.#pendingSelections === 0, signal).catch(ignoreCode('conflict'))
  }

  /**
   * Waits for the metadata, and returns the .torrent file. Without `passkeys`, it lacks the trackers, web
   * seeds and comments that can contain a passkey. That includes all trackers of a private torrent.
   */
  async torrentFile({
    passkeys = false,
    signal,
  }: Cancellable & { readonly passkeys?: boolean } = {}): Promise<Uint8Array> {
    await this.#until(() => this.#handle.fileManager !== null, signal)
    const { torrent } = await withSkepErrors(() =>
      this.#handlers.export({ torrent: this.status.infoHash, passkeys }),
    )
    return Buffer.from(torrent, 'base64')
  }

  /**
   * Resolves when all selected files are verified and on disk. It keeps waiting while the torrent is paused.
   */
  async done({ signal }: Cancellable = {}): Promise<TorrentStatus> {
    // A torrent that was done may be checking its files again, and find them changed.
    await this.#until(() => this.#isDone && ['seeding', 'paused'].includes(this.#handle.state), signal)
    return this.status
  }

  /** Replaces the selection, once the metadata is known. Files that are no longer selected stay on disk. */
  select(select: FileFilter): Promise<void> {
    return this.#select({ ...(this.#pendingSelections > 0 && this.#choices), select })
  }

  /** Leaves the swarm and closes the files. It withdraws an `onConflict` whose check has not finished. */
  pause(): Promise<void> {
    this.#isPaused = true
    this.#takeConflictChoice()
    return this.#run((torrents) => this.#handlers.pause({ torrents }))
  }

  /** Continues a paused torrent, or tries again after a failure. */
  resume(): Promise<void> {
    this.#isPaused = false
    if (this.#startError) this.start(this.#link, this.#choices)
    return this.#run(async (torrents) => {
      // A running torrent keeps its error until its next write attempt, and `done` would reject with it.
      if (this.#handle.swarm.waitsForSpace) await this.#handlers.pause({ torrents })
      await this.#resumeIfWanted()
    })
  }

  /**
   * Returns the bytes of a file as they arrive, and downloads them first. `path` is that of a `TorrentFile`.
   * `start` and `end` are inclusive offsets, as in `fs.createReadStream`. The stream fails at a piece that
   * the disk has corrupted.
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

  /** Stops the torrent and deletes its resume data. Its files stay. Calling it again has no effect. */
  async remove(): Promise<void> {
    await this.#run((torrents) => {
      this.#removal.abort(this.#removedError())
      return this.#handlers.remove({ torrents, data: false, adopted: false })
    }).catch(ignoreCode('unknown'))
  }

  #removedError(): Error {
    return new SkepError('unknown', `${this.status.name} was removed`)
  }

  /** Waits for the metadata, applies the latest selection, and starts the download. */
  async #select(choices: Choices): Promise<void> {
    const handle = this.#handle
    this.#choices = choices
    this.#startError = undefined
    this.#isDone = false
    this.#pendingSelections++
    try {
      await this.#run(async () => {
        if (handle.fileManager === null) {
          await this.#resumeIfWanted()
          await this.#until(() => handle.fileManager !== null)
        }
        // The selection must apply in this turn if it can, before the torrent starts.
        const contents = handle.fileManager!.loadedContents ?? (await handle.readContents())
        await handle.setPriorities({ files: this.#changesOfSelection(contents) })
        const onConflict = this.#takeConflictChoice()
        if (onConflict) await handle.requestRecheck(onConflict)
        if (handle.record.paused) await this.#resumeIfWanted()
      })
    } finally {
      this.#pendingSelections--
      handle.onReconciled!()
    }
  }

  /** Returns the priorities that the latest selection changes, and notes whether it has any file. */
  #changesOfSelection(contents: Contents) {
    const { select } = this.#choices
    const inLink = initialFilePriorities({ link: this.#link }, contents)
    // Most downloads want all files, and listing them is costly if there are many.
    if (!select && Object.keys({ ...inLink, ...this.#handle.record.files }).length === 0) {
      this.#hasSelectedFiles = true
      return []
    }
    const indexes = nonPadFileIndexes(contents)
    const files = this.#handle.details(['files'], contents).files!.map((row, _, all) => {
      const isSelected = select ? select(row, all) : inLink[indexes[row.file]!] !== 'skip'
      return { file: row.file, priority: isSelected ? 'normal' : 'skip', was: row.priority } as const
    })
    this.#hasSelectedFiles = files.some(({ priority }) => priority !== 'skip')
    return files.filter(({ priority, was }) => priority !== was)
  }

  /** Returns the choice and forgets it, because it applies to one check. */
  #takeConflictChoice(): ConflictChoice | undefined {
    const { onConflict, ...others } = this.#choices
    this.#choices = others
    return onConflict
  }

  async #resumeIfWanted(): Promise<void> {
    const handle = this.#handle
    if (this.#isPaused || !this.#hasSelectedFiles) return
    const { select, onConflict } = this.#choices
    const saved = [this.#handlers.resume({ torrents: [this.status.infoHash] })]
    // No file may start before the choices are applied.
    if (handle.fileManager === null && (select ?? onConflict))
      saved.push(handle.updateRecord({ untilMetadata: true }))
    await Promise.all(saved)
    // The torrent may be saved with an older link.
    if (handle.shouldRun) handle.swarm.connectToPeers(peersInMagnetLink(this.#link))
  }

  async *#read(path: string, { start = 0, end = Infinity }, signal: AbortSignal): AsyncIterable<Uint8Array> {
    const file = (await this.files({ signal })).find((one) => one.path === path)
    if (file === undefined) throw new SkepError('unknown', `${this.status.name} has no file ${path}`)
    if (file.priority === 'skip')
      throw new SkepError('impossible', `cannot stream ${path}: it is not selected`)
    const to = Math.min(end + 1, file.sizeBytes)
    if (!(start >= 0 && Number.isInteger(start) && Number.isInteger(to)))
      throw new RangeError(`cannot stream bytes ${start} to ${end}: expected whole numbers from 0`)
    try {
      const source = streamableFileOf(this.#handle, await this.#handle.readContents(), file.file)!
      for await (const chunk of source.read(start, to, signal)) yield Buffer.from(chunk)
    } catch (cause) {
      if (!this.#handle.record.paused) throw toSkepError(cause as Error, AGENT_OPTION_TABLE)
      throw new SkepError('impossible', `cannot stream ${path}: the torrent is paused`, { cause })
    } finally {
      // A read that ends early throws the torrent's problem, or the reason of the signal.
      await this.#until(() => true, signal)
    }
  }

  /** Runs `call` with the `torrents` field of a command. */
  async #run(call: (torrents: string[]) => Promise<unknown>): Promise<void> {
    await withSkepErrors(() => {
      this.#ended.throwIfAborted()
      // Another torrent may have the info-hash by now.
      if (this.#handle.lifecycle.isEnding) throw this.#removedError()
      return call([this.status.infoHash])
    })
  }

  /** What keeps the torrent from working, if it does not end by itself. */
  get #error(): Error | undefined {
    const { problem, lifecycle, swarm } = this.#handle
    // The session removes one of two torrents that turn out to be the same hybrid torrent.
    if (lifecycle.isEnding) return this.#removedError()
    // A damaged piece fails only the streams that reach it.
    if (problem === null || problem.code === 'piece-hashes' || problem === swarm.run?.damage?.problem)
      return this.#startError
    const { code, message } = problem
    // A file error has the system's code, and its cause has the path.
    if (code === 'other') return new SkepError('impossible', message)
    return new SkepError(code, message, code.startsWith('E') ? { cause: errorOfProblem(problem) } : {})
  }

  /** Emits the events that are due, and wakes the calls that wait. */
  #report(): void {
    if (this.#ended.aborted) return
    const error = this.#error
    const isComplete =
      !error && this.#pendingSelections === 0 && (this.#handle.state === 'seeding' || !this.#hasSelectedFiles)
    const [isNewlyDone, isNewError] = [isComplete && !this.#isDone, error?.message !== this.#reportedProblem]
    this.#isDone = isComplete || (this.#isDone && !error)
    this.#reportedProblem = error?.message
    this.#changes.emit('change')
    if (isNewlyDone) this.emit('done', this.status)
    if (error && isNewError && this.listenerCount('error') > 0) this.emit('error', error)
  }

  async #until(isMet: () => boolean, cancelled?: AbortSignal): Promise<void> {
    const signal = AbortSignal.any([this.#ended, cancelled ?? this.#ended])
    for (;;) {
      signal.throwIfAborted()
      if (this.#error) throw this.#error
      if (isMet()) return
      await once(this.#changes, 'change', { signal }).catch(() => {})
    }
  }
}

function ignoreCode(code: SkepErrorCode) {
  return (error: SkepError): void => {
    if (error?.code !== code) throw error
  }
}
