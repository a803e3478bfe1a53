// Ends name conflicts for `skep download`. Where other data has a file's name, the agent has downloaded to a
// numbered name. The torrent must be closed.

import { cp, rename, rm, rmdir } from 'node:fs/promises'
import { join } from 'node:path'
import { fullPath, type OwnershipLedger } from '../guard/ledger.ts'
import { TorrentPathManager } from '../guard/paths.ts'
import type { LedgerRegistry } from '../guard/registry.ts'
import { preferredFilePaths } from './place.ts'

type FileFilter = (file: number) => boolean

/** Deletes the numbered files that the agent has created. */
export async function deleteNumberedFiles(ledger: OwnershipLedger, isWanted: FileFilter): Promise<void> {
  for (const { from, isOwn } of await findNumberedFiles(ledger, isWanted)) if (isOwn) await rm(from)
}

/**
 * Gives the numbered files of a complete torrent their own names. Each replaces the old file in one
 * step. Rejects if a directory is in the way, or if a link leads out of the download directory.
 */
export async function replaceExistingFiles(
  ledger: OwnershipLedger,
  isWanted: FileFilter,
  registry: LedgerRegistry,
  tempDir: string,
): Promise<void> {
  const paths = new TorrentPathManager(ledger, registry)
  const copy = join(tempDir, 'copy')
  for (const { file, wanted, from, isOwn } of await findNumberedFiles(ledger, isWanted)) {
    await paths.createDirectories(wanted)
    // The result of an earlier `--keep-both` belongs to the user, and stays.
    if (!isOwn) await cp(from, copy, { dereference: true })
    await rename(isOwn ? from : copy, fullPath(wanted))
    ledger.updateFileRecord(file, wanted)
  }
  for (const directory of [...ledger.directories].reverse()) await rmdir(directory).catch(() => {})
}

/** Returns the selected files that have a numbered path, each with the location that it should have. */
export async function findNumberedFiles(
  ledger: OwnershipLedger,
  isWanted: FileFilter,
  contents = ledger.contents,
) {
  const { root, files, hasFinalPaths } = ledger
  // The preferred paths are costly to compute. `NUMBER_SUFFIXES` would miss the numbers from 1000 on.
  if (!hasFinalPaths || !files.some(({ path }) => / \(\d+\)/.test(path))) return []
  const paths = await preferredFilePaths(contents, root)
  return paths.flatMap((path, file) =>
    path === files[file]!.path || contents.files[file]!.padding || !isWanted(file)
      ? []
      : {
          file,
          wanted: { root, path },
          from: fullPath(files[file]!),
          isOwn: files[file]!.role === 'created',
        },
  )
}
