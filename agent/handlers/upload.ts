// Stores the files that a device uploads in order to share them. Each upload gets a new folder in the
// download directory, and can only add files there.

import { constants } from 'node:fs'
import { join } from 'node:path'
import type { Fields } from '@skep/wire/agent/control.ts'
import { formatSize } from '@skep/wire/format.ts'
import type { Session } from '../session/session.ts'
import { CommandError } from '../session/state/command-error.ts'
import { mkdtemp, writeFile } from '../storage/fs/calls.ts'
import { requireFreeSpace } from '../storage/fs/free-space.ts'

const MAX_UPLOAD_BYTES = 4 * 2 ** 30
/** The name of a file that is not hidden, in the folder itself. On Windows, a colon would name a stream. */
const FILE_NAME = /^[^./\\:\0][^/\\:\0]*$/

export class Uploads {
  /** The uploads since the agent started, by folder. `name` is the file that was created last. */
  private readonly byFolder = new Map<string, { bytesLeft: number; name?: string }>()

  async write(session: Session, { folder, totalBytes, name, append, data }: Fields<'upload'>) {
    const refuse = (reason: string) => new CommandError('impossible', `cannot upload ${name}: ${reason}`)
    if (!FILE_NAME.test(name)) throw refuse('the name starts with a dot or has a slash or colon; rename it')
    if (totalBytes > MAX_UPLOAD_BYTES)
      throw refuse(`an upload can have at most ${formatSize(MAX_UPLOAD_BYTES)}; choose fewer files`)
    folder ??= await this.begin(session, totalBytes)
    const upload = this.byFolder.get(folder)
    const bytes = Buffer.from(data, 'base64')
    if (!upload || bytes.length > upload.bytesLeft || (append && name !== upload.name))
      throw refuse('the upload has ended; start it again')
    upload.bytesLeft -= bytes.length
    const flag = append ? constants.O_WRONLY | constants.O_APPEND | constants.O_NOFOLLOW : 'wx'
    await writeFile(join(folder, name), bytes, { flag })
    upload.name = name
    return { folder }
  }

  private async begin({ allowedPaths, settingsStore }: Session, bytesLeft: number): Promise<string> {
    const parent = await allowedPaths.resolveDestination(settingsStore.settings.downloadDir)
    await allowedPaths.boundary.requireDisk(parent)
    await requireFreeSpace(parent, bytesLeft)
    const folder = await mkdtemp(join(parent, 'upload-'))
    this.byFolder.set(folder, { bytesLeft })
    return folder
  }
}
