// The download step of `skep agent publish` for a URL or a repository.

import { link, mkdtemp, rm } from 'node:fs/promises'
import { join } from 'node:path'
import type { Logger } from '@skep/runtime/log.ts'
import { rename } from '@skep/runtime/platform.ts'
import type { Fields } from '@skep/wire/agent/control.ts'
import { fileNameOfUrl, type HttpSource, isValidDatasetPath } from '@skep/wire/agent/datasets.ts'
import { PUBLIC_HUB, repositorySchema } from '@skep/wire/agent/origin.ts'
import * as v from 'valibot'
import { newAddressPolicy } from '../network/address-policy.ts'
import type { Network } from '../network/network.ts'
import { CommandError } from '../session/state/command-error.ts'
import { exists } from '../storage/fs/file-state.ts'
import { OriginError } from './client.ts'
import { type FetchOptions, OriginFetch } from './fetch.ts'

type PublishCommand = Fields<'publish'>

/** The paths that commands in this process are downloading to. */
const pathsInUse = new Set<string>()

/** Returns the source of a command, its default name, and the URL that the user has named for it. */
function sourceOf(command: PublishCommand): { source: HttpSource; name: string; namedUrl: string } {
  const { path, sha256, endpoint = PUBLIC_HUB } = command
  const url = URL.parse(path)
  if (url !== null && /^https?:$/.test(url.protocol)) {
    if (command.include ?? command.exclude)
      throw new CommandError('malformed', 'cannot publish the URL: patterns apply only to a repository')
    url.hash = ''
    const name = command.name ?? fileNameOfUrl(url)
    return {
      source: { ...command, kind: 'urls', files: [{ url: url.href, path: name, sha256 }] },
      name,
      namedUrl: url.href,
    }
  }
  const checked = v.safeParse(repositorySchema, path)
  if (!checked.success)
    throw new CommandError(
      'malformed',
      `cannot publish the URL: ${/^http/i.test(path) ? 'it is not valid' : checked.issues[0].message}`,
    )
  const name =
    command.name ??
    path
      .replace(/^(hf:[^@]*)@.*|\/$/, '$1')
      .split('/')
      .at(-1)!
  return { source: { ...command, kind: 'repository', repository: path }, name, namedUrl: endpoint }
}

/**
 * Downloads a URL or an S3 object to a new file in `folder`, or a repository to a new directory. It appears
 * only when it is complete. Returns the fields for creating its torrent. A URL becomes a web seed (BEP 19)
 * unless it needs or can hold credentials.
 */
export async function downloadForPublishing(
  command: PublishCommand,
  folder: string,
  { network, userAgent, log }: { network: Network; userAgent: string; log: Logger },
  options: Pick<FetchOptions, 'signal' | 'onBytes' | 'claimSpace'>,
) {
  const { source, name, namedUrl } = sourceOf(command)
  if (!isValidDatasetPath(name) || name.includes('/'))
    throw new CommandError('malformed', `${JSON.stringify(name)} is not a file name; set one with --name`)
  const path = join(folder, name)
  const conflict = (reason: string) =>
    new CommandError('impossible', `cannot download to ${path}: ${reason}, or choose another --name`)
  const assertPathIsFree = async (): Promise<void> => {
    if (await exists(path)) throw conflict('it already exists; publish that path')
  }
  if (pathsInUse.has(path)) throw conflict('another publish command is downloading to it; wait for that')
  pathsInUse.add(path)
  using cleanup = new DisposableStack()
  cleanup.defer(() => pathsInUse.delete(path))
  await assertPathIsFree()
  const temporary = await mkdtemp(join(folder, '.skep-download-'))
  try {
    const { storedAt, commit, unusedPatterns, streamedHashes } = await new OriginFetch(
      join(temporary, name),
    ).run(source, {
      ...options,
      addressPolicy: newAddressPolicy([namedUrl], network),
      userAgent,
      torrent: command,
      onWaiting: (reason) => reason && log.warn({ path, reason }, 'waiting for the origin'),
    })
    // Unlike a rename, a link fails if another program has created the file meanwhile. Directories have
    // no hard links, and neither do some file systems, such as exFAT.
    await link(storedAt, path).catch(() => assertPathIsFree().then(() => rename(storedAt, path)))
    const isPublic =
      source.kind === 'urls' && command.authorization === undefined && !/\?|\/\/[^/]*@/.test(namedUrl)
    return {
      path,
      commit,
      unusedPatterns,
      streamedHashes,
      includeHiddenFiles: true,
      webSeeds: isPublic ? [namedUrl] : [],
    }
  } catch (error) {
    options.signal.throwIfAborted()
    throw error instanceof OriginError ? new CommandError('impossible', error.message) : error
  } finally {
    await rm(temporary, { recursive: true, force: true })
  }
}
