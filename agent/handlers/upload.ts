// Stores the files that a device uploads in order to share them. Each upload gets a new folder in the
// download directory, and can only add files there.

import { constants } from 'node:fs'
import { join } from 'node:path'
import type { Fields } from '@skep/wire/agent/control.ts'
import { formatSize } from '@skep/wire/format.ts'
import type { Session } from '../session/session.ts'
import { CommandError } from '../session/state/command-error.ts'
import { mkdtemp, rm, rmdir, writeFile } from '../storage/fs/calls.ts'
import { requireFreeSpace } from '../storage/fs/free-space.ts'

const MAX_UPLOAD_BYTES = 4 * 2 ** 30
/** An upload ends after this long without a part. If it is incomplete, its files are deleted. */
const IDLE_TIMEOUT_MS = 600_000
/** The name of a file that is not hidden, in the folder itself. On Windows, a colon would name a stream. */
const FILE_NAME = /^[^./\\:\0][^/\\:\0]*$/

/** `paths` are the files that the upload has created. */
type Upload = { bytesLeft: number; paths: string[]; timer: NodeJS.Timeout; isComplete?: boolean }

export class Uploads {
  private readonly byFolder = new Map<string, Upload>()

  async write(session: Session, { folder, totalBytes, name, append, data }: Fields<'upload'>) {
    const refuse = (reason: string) => new CommandError('impossible', `cannot upload ${name}: ${reason}`)
    if (!FILE_NAME.test(name)) throw refuse('the name starts with a dot or has a slash or colon; rename it')
    if (totalBytes > MAX_UPLOAD_BYTES)
      throw refuse(`an upload can have at most ${formatSize(MAX_UPLOAD_BYTES)}; choose fewer files`)
    folder ??= await this.begin(session, totalBytes)
    const upload = this.byFolder.get(folder)
    const bytes = Buffer.from(data, 'base64')
    const path = join(folder, name)
    if (!upload || bytes.length > upload.bytesLeft || (append && path !== upload.paths.at(-1)))
      throw refuse('the upload has ended; start it again')
    upload.bytesLeft -= bytes.length
    upload.timer.refresh()
    if (!append) await writeFile(path, '', { flag: 'wx' }).then(() => upload.paths.push(path))
    await writeFile(path, bytes, { flag: constants.O_WRONLY | constants.O_APPEND | constants.O_NOFOLLOW })
    upload.isComplete = upload.bytesLeft === 0
    return { folder }
  }

  private async begin({ allowedPaths, settingsStore }: Session, bytesLeft: number): Promise<string> {
    const parent = await allowedPaths.resolveDestination(settingsStore.settings.downloadDir)
    await allowedPaths.boundary.requireDisk(parent)
    await requireFreeSpace(parent, bytesLeft)
    const folder = await mkdtemp(join(parent, 'upload-'))
    const timer = setTimeout(() => this.end(folder).catch(() => {}), IDLE_TIMEOUT_MS).unref()
    this.byFolder.set(folder, { bytesLeft, paths: [], timer })
    return folder
  }

  private async end(folder: string): Promise<void> {
    const { paths, isComplete } = this.byFolder.get(folder)!
    this.byFolder.delete(folder)
    if (isComplete) return
    for (const path of paths) await rm(path, { force: true })
    await rmdir(folder)
  }
}
