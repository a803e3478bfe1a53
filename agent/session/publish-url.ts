// The download step of `skep agent publish URL`.

import { link, mkdtemp, rename, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { fileNameOfUrl, isValidDatasetPath } from '@skep/wire/agent/datasets.ts'
import { exists } from '../storage/fs/file-state.ts'
import { type DownloadOptions, downloadFile, OriginError } from './create/download.ts'
import { CommandError } from './state/command-error.ts'

/**
 * Downloads a URL to a new file in `folder`, named `name` or as in the URL. The file appears only when it is
 * complete. Returns its path, and the URL as a web seed (BEP 19) unless that needs or can hold credentials.
 */
export async function downloadForPublishing(
  address: string,
  folder: string,
  name: string | undefined,
  options: DownloadOptions,
): Promise<{ readonly path: string; readonly webSeeds: readonly string[] }> {
  const url = URL.parse(address)
  if (url === null) throw new CommandError('malformed', 'cannot publish the URL: it is not valid')
  url.hash = ''
  const fileName = name ?? fileNameOfUrl(url)
  if (!isValidDatasetPath(fileName) || fileName.includes('/'))
    throw new CommandError('malformed', `${JSON.stringify(fileName)} is not a file name; set one with --name`)
  const path = join(folder, fileName)
  if (await exists(path))
    throw new CommandError(
      'impossible',
      `cannot download to ${path}: it already exists; publish that file, or choose another --name`,
    )
  const temporary = await mkdtemp(join(folder, '.skep-download-'))
  try {
    await downloadFile(url.href, join(temporary, 'file'), options)
    // Unlike a rename, a link fails if another program has created the file meanwhile.
    await link(join(temporary, 'file'), path).catch(async (error: Error) => {
      // Some file systems, such as exFAT, have no hard links.
      if (await exists(path)) throw error
      await rename(join(temporary, 'file'), path)
    })
  } catch (error) {
    throw error instanceof OriginError ? new CommandError('impossible', error.message) : error
  } finally {
    await rm(temporary, { recursive: true, force: true })
  }
  const isPublic = options.authorization === undefined && url.username + url.password + url.search === ''
  return { path, webSeeds: isPublic ? [url.href] : [] }
}
