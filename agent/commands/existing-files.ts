// What `skep download` does if other data has the name of a file. The agent then downloads to a numbered
// name (docs/agent/files.md). The command either stops, or replaces the other data afterwards.

import { ExitError } from '@skep/runtime/command.ts'
import type { TorrentHandle } from '../session/torrent-handle.ts'
import { exists, statRegularFile } from '../storage/fs/file-state.ts'
import { fullPath } from '../storage/guard/ledger.ts'
import { TorrentPathManager } from '../storage/guard/paths.ts'
import { findNumberedFiles } from '../storage/ownership/replace.ts'
import { formatFirstPaths } from './reachability.ts'

/** Returns the selected files that have a numbered path. */
export async function listNumberedFiles(handle: TorrentHandle) {
  const { ledger, storeOptions } = handle.fileManager!
  return await findNumberedFiles(ledger, storeOptions.isFileWanted!, await handle.readContents())
}

/** Returns the error that offers the user a choice, or null if no selected file would replace anything. */
export async function findConflictError(handle: TorrentHandle): Promise<ExitError | null> {
  const { ledger } = handle.fileManager!
  const contents = await handle.readContents()
  const paths = new TorrentPathManager(ledger, handle.context.peerManager.disk.registry)
  const taken = ledger.files.filter(({ differs }) => differs).map(fullPath)
  for (const { file, wanted } of await listNumberedFiles(handle)) {
    const path = fullPath(wanted)
    // A file of the right size may only share a piece with one that differs, so it is listed last.
    if (Number((await statRegularFile(path))?.sizeBytes) === contents.files[file]!.lengthBytes)
      taken.push(path)
    else if ((await exists(path)) || (await paths.firstUnusableDirectory(wanted))) taken.unshift(path)
  }
  if (taken.length === 0) return null
  return new ExitError(
    `existing data differs from the torrent in ${taken.length > 1 ? 'one or more of ' : ''}${formatFirstPaths(taken)}\n` +
      'Run the command again with --overwrite to replace it, or with --keep-both to download to numbered names.',
  )
}
