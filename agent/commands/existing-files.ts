// What `skep download` does if other data has the name of a file. The agent then downloads to a numbered
// name (docs/agent/files.md). The command either stops, or replaces the other data afterwards.

import { cp, rename, rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { ExitError } from '@skep/runtime/command.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import { exists, statRegularFile } from '../storage/fs/file-state.ts'
import { fullPath } from '../storage/guard/ledger.ts'
import { TorrentPathManager } from '../storage/guard/paths.ts'
import { preferredFilePaths } from '../storage/ownership/place.ts'
import { formatFirstPaths } from './reachability.ts'

/** Returns the error that offers the user a choice, or null if no selected file would replace anything. */
export async function findConflictError(handle: TorrentHandle): Promise<ExitError | null> {
  const paths = pathManagerOf(handle)
  const taken = handle.fileManager!.ledger.files.filter(({ differs }) => differs).map(fullPath)
  for (const { file, wanted } of await findNumberedFiles(handle)) {
    const path = fullPath(wanted)
    // A file of the right size may only share a piece with one that differs, so it is listed last.
    if (Number((await statRegularFile(path))?.sizeBytes) === handle.contents!.files[file]!.lengthBytes)
      taken.push(path)
    else if ((await exists(path)) || (await paths.firstUnusableDirectory(wanted))) taken.unshift(path)
  }
  if (taken.length === 0) return null
  return new ExitError(
    `existing data differs from the torrent in ${taken.length > 1 ? 'one or more of ' : ''}${formatFirstPaths(taken)}\n` +
      'Run the command again with --overwrite to replace it, or with --keep-both to download to numbered names.',
  )
}

/** Deletes the numbered files that the agent has created. */
export async function deleteNumberedFiles(handle: TorrentHandle): Promise<void> {
  for (const { from, isOwn } of await findNumberedFiles(handle)) if (isOwn) await rm(from)
}

/**
 * Gives the numbered files of a complete, paused torrent their own names. Each replaces the old file in one
 * step. Rejects if a directory is in the way, or if a link leads out of the download directory.
 */
export async function replaceExistingFiles(handle: TorrentHandle, tempDir: string): Promise<void> {
  const { ledger } = handle.fileManager!
  const paths = pathManagerOf(handle)
  const copy = join(tempDir, 'copy')
  for (const { file, wanted, from, isOwn } of await findNumberedFiles(handle)) {
    await paths.createDirectories(wanted)
    // The result of an earlier `--keep-both` belongs to the user, and stays.
    if (!isOwn) await cp(from, copy, { dereference: true })
    await rename(isOwn ? from : copy, fullPath(wanted))
    ledger.updateFileRecord(file, wanted)
  }
  for (const directory of [...ledger.directories].reverse()) await rmdir(directory).catch(() => {})
}

/** Returns the selected files that have a numbered path, each with the location that it should have. */
async function findNumberedFiles({ contents, fileManager, record }: TorrentHandle) {
  const { root, files, hasFinalPaths } = fileManager!.ledger
  const paths = hasFinalPaths ? await preferredFilePaths(contents!, root) : []
  return paths.flatMap((path, file) =>
    path === files[file]!.path || contents!.files[file]!.padding || record.files[file] === 'skip'
      ? []
      : {
          file,
          wanted: { root, path },
          from: fullPath(files[file]!),
          isOwn: files[file]!.role === 'created',
        },
  )
}

function pathManagerOf({ fileManager, context }: TorrentHandle): TorrentPathManager {
  return new TorrentPathManager(fileManager!.ledger, context.peerManager.disk.registry)
}
