// Stores the files that a device uploads in order to share them. Each upload gets a new folder in the
// download directory, and can only add files there. It ends as a torrent that owns its files, or is deleted.

import { dirname, parse, sep } from 'node:path'
import { TaskQueues } from '@skep/runtime/concurrency.ts'
import type { Fields, PublishResult, Result } from '@skep/wire/agent/control.ts'
import { formatSize } from '@skep/wire/format.ts'
import type { Session } from '../session/session.ts'
import { CommandError } from '../session/state/command-error.ts'
import type { SpaceReserve } from '../storage/fs/space-reserve.ts'
import { UploadFolder } from '../storage/ownership/upload.ts'
import { type PublishRequest, publishPath } from './publish.ts'

const MAX_UPLOAD_BYTES = 4 * 2 ** 30
const MAX_FILES_PER_UPLOAD = 20_000
const MAX_UPLOADS = 100
/** An upload ends after this long without a part. */
const IDLE_TIMEOUT_MS = 600_000

type Upload = {
  readonly folder: UploadFolder
  readonly timer: NodeJS.Timeout
  bytesLeft: number
  /** The name that the device has given to the latest file. Null if the upload takes no more parts. */
  lastName: string | null
}

export class Uploads {
  private readonly session: Session
  private readonly signal: AbortSignal
  private readonly byFolder = new Map<string, Upload>()
  /** Orders the operations on each folder. */
  private readonly queues = new TaskQueues<string>()

  /** `signal` aborts at shutdown. */
  constructor(session: Session, signal: AbortSignal) {
    this.session = session
    this.signal = signal
  }

  /** Deletes what a restart has interrupted. The device of a complete upload can still publish it. */
  async load(): Promise<void> {
    for (const folder of await UploadFolder.loadAll(this.session.context.recordStore.database)) {
      const upload = this.track(folder, 0, null)
      if (!folder.isComplete || this.hasTorrent(folder)) void this.end(upload)
    }
  }

  /** Stores a part of a file. After an error of the disk, the upload ends. */
  async write(fields: Fields<'upload'>): Promise<Result<'upload'>> {
    const { name, title, totalBytes, append, modifiedAt } = fields
    const refuse = (reason: string) => new CommandError('impossible', `cannot upload ${name}: ${reason}`)
    if (totalBytes === 0) throw refuse('the files are empty; choose others')
    if (totalBytes > MAX_UPLOAD_BYTES)
      throw refuse(`an upload can have at most ${formatSize(MAX_UPLOAD_BYTES)}; choose fewer files`)
    const path = fields.folder ?? (await this.begin(title?.trim() || parse(name).name, totalBytes))
    return await this.queues.run(path, async () => {
      const upload = this.byFolder.get(path)
      const bytes = Buffer.from(fields.data, 'base64')
      if (
        !upload ||
        upload.lastName === null ||
        bytes.length > upload.bytesLeft ||
        (append && name !== upload.lastName)
      )
        throw refuse('the upload has ended; start it again')
      const { folder } = upload
      if (!append && folder.fileCount >= MAX_FILES_PER_UPLOAD)
        throw refuse(`an upload can have at most ${MAX_FILES_PER_UPLOAD} files; choose fewer`)
      upload.timer.refresh()
      upload.lastName = name
      try {
        const measure = () => upload.bytesLeft
        await this.spaceReserve.claim(upload, { directory: path, neededBytes: upload.bytesLeft, measure })
        if (!append) await folder.addFile(name)
        await folder.append(bytes, modifiedAt)
        upload.bytesLeft -= bytes.length
        if (upload.bytesLeft === 0) this.spaceReserve.release(upload)
        if (upload.bytesLeft === 0 && !folder.isComplete) await folder.complete()
      } catch (error) {
        void this.end(upload)
        throw refuse((error as Error).message)
      }
      return { folder: path, path: folder.contentPath }
    })
  }

  /** Like `publishPath`, but if the path is that of an upload, the torrent owns the files. */
  async publish(request: PublishRequest): Promise<PublishResult> {
    const { path } = request
    const upload = this.byFolder.get(path) ?? this.byFolder.get(dirname(path))
    const isAffected = (other: Upload) => other === upload || other.folder.path.startsWith(path + sep)
    if (this.byFolder.values().some((other) => !other.folder.isComplete && isAffected(other)))
      throw new CommandError(
        'impossible',
        `cannot publish ${path}: an upload there is incomplete; wait until it ends`,
      )
    return upload && [upload.folder.path, upload.folder.contentPath].includes(path)
      ? await this.queues.run(upload.folder.path, () => this.addTorrent(upload, request))
      : await publishPath(this.session, request)
  }

  private get spaceReserve(): SpaceReserve {
    return this.session.context.peerManager.disk.spaceReserve
  }

  private async begin(title: string, totalBytes: number): Promise<string> {
    const { allowedPaths, settingsStore, context } = this.session
    const parent = await allowedPaths.resolveDestination(settingsStore.settings.downloadDir)
    return await this.queues.run(parent, async () => {
      if (this.byFolder.size >= MAX_UPLOADS)
        throw new CommandError(
          'busy',
          `cannot upload: ${MAX_UPLOADS} uploads are unfinished; try again later`,
        )
      await allowedPaths.boundary.requireDisk(parent)
      await this.spaceReserve.check({ directory: parent, neededBytes: totalBytes })
      const folder = await UploadFolder.create(context.recordStore.database, parent, title)
      // The user may have deleted the folder of an earlier upload.
      const earlier = this.byFolder.get(folder.path)
      if (earlier) this.forget(earlier)
      this.track(folder, totalBytes, '')
      return folder.path
    })
  }

  private track(folder: UploadFolder, bytesLeft: number, lastName: string | null): Upload {
    const timer = setTimeout(() => this.end(upload), IDLE_TIMEOUT_MS).unref()
    const upload: Upload = { folder, timer, bytesLeft, lastName }
    this.byFolder.set(folder.path, upload)
    return upload
  }

  private async addTorrent(upload: Upload, request: PublishRequest): Promise<PublishResult> {
    const { folder } = upload
    try {
      const owned = this.hasTorrent(folder) ? {} : { upload: folder }
      return await publishPath(this.session, { ...request, ...owned, includeHiddenFiles: true })
    } finally {
      if (this.hasTorrent(folder)) this.forget(upload)
    }
  }

  private hasTorrent(folder: UploadFolder): boolean {
    return this.session.torrents
      .values()
      .some(({ record, fileManager }) => record.isUpload && fileManager && folder.isIn(fileManager.ledger))
  }

  /**
   * Deletes an incomplete upload. A complete one may be the only copy, so it becomes an unlisted torrent,
   * which the user can see and remove. After a failure, it tries again later.
   */
  private end(upload: Upload): Promise<void> {
    const { session, signal } = this
    const { folder } = upload
    upload.lastName = null
    this.spaceReserve.release(upload)
    return this.queues.run(folder.path, async () => {
      if (signal.aborted || this.byFolder.get(folder.path) !== upload) return
      if (this.hasTorrent(folder)) return this.forget(upload)
      try {
        await session.allowedPaths.boundary.requireDisk(folder.path)
        if (!folder.isComplete || (await folder.listOwnPaths()).length === 0) await folder.delete()
        else
          await this.addTorrent(upload, { path: folder.contentPath, version: 'v1', unlisted: true, signal })
        this.forget(upload)
      } catch (error) {
        session.context.log.warn(
          { folder: folder.path, reason: (error as Error).message },
          'cannot end an upload',
        )
        upload.timer.refresh()
      }
    })
  }

  private forget(upload: Upload): void {
    const { folder, timer } = upload
    this.spaceReserve.release(upload)
    clearTimeout(timer)
    this.byFolder.delete(folder.path)
    folder.forget()
  }
}
