// Deletes a torrent's files for `remove --data`, and reports the files that stay.

import { unlink } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryIdOf, isFileStatUnchanged, statRegularFile } from '../fs/file-state.ts'
import type { FileLocation, OwnershipLedger } from '../guard/ledger.ts'
import { deletePartsFile, TorrentPathManager } from '../guard/paths.ts'
import { recoverInterruptedTransfers } from '../guard/transfer.ts'
import { inspectTorrentFiles, type TorrentFilesContext } from './inspect.ts'
import { type PrepareFilesOptions, preferredFilePaths } from './place.ts'
import {
  deletePaddingFiles,
  isConfirmedTorrentData,
  type KeptFile,
  otherTorrentsByFile,
  passOwnershipToOtherTorrents,
} from './release.ts'

export type FileDeletionResult = {
  readonly deleted: number
  readonly kept: readonly KeptFile[]
  /**
   * The first error from deleting a file, or null. An error does not stop the deletion of the other files.
   */
  readonly error: Error | null
}

export type DeleteOptions = Pick<PrepareFilesOptions, 'customPaths' | 'contentLayout'> & {
  /** Also delete files that the agent did not create, if they hold the torrent's data. */
  readonly includePreexistingFiles: boolean
}

/**
 * Deletes the unmodified files that the agent created and no other torrent uses. The torrent must be closed.
 */
export async function deleteFiles(
  data: TorrentFilesContext,
  root: string,
  options: DeleteOptions,
): Promise<FileDeletionResult> {
  const { ledger, disk } = data
  if (!ledger.hasFinalPaths)
    ledger.setTentativePaths(root, await preferredFilePaths(ledger.contents, root, options), 'none')
  await recoverInterruptedTransfers(ledger)
  const mayDelete = (file: number): boolean => {
    const { role } = ledger.files[file]!
    return ledger.hasFinalPaths && (options.includePreexistingFiles || role === 'created' || role === 'none')
  }
  const inspection = await inspectTorrentFiles(data, { needsOwnershipDecision: mayDelete })
  const users = await otherTorrentsByFile(data, inspection)
  const paths = new TorrentPathManager(ledger, disk.registry)
  const kept = ledger.hasFinalPaths ? await missingDownloadDirs(ledger) : []
  const newOwners = new Set<OwnershipLedger>()
  const vacated: FileLocation[] = []
  let [deleted, error] = [0, null as Error | null]
  for (const [file, state] of inspection.fileStats.entries()) {
    if (state === null || file === ledger.partsFileIndex) continue
    const [record, path] = [ledger.files[file]!, ledger.pathOf(file)]
    const created = inspection.verdicts[file] === 'created'
    // Delete a preexisting file only if all of its pieces pass their hash check. Even a failing piece that
    // spans two files may be due to the user's own bytes.
    const holdsTorrentData =
      isConfirmedTorrentData(data, inspection, file) &&
      (inspection.verdicts[file] !== 'adopted' || data.layout.hasAllPiecesOfFile(file, inspection.have))
    const isDeletable = created || (options.includePreexistingFiles && mayDelete(file) && holdsTorrentData)
    // Deleting a symbolic link takes nothing from the torrents that use its target directly.
    const others = users.get(file)?.filter((user) => !state.isSymlink || user.symlink) ?? []
    if (others.length > 0) {
      kept.push({ path, reason: 'shared' })
      if (created)
        for (const newOwner of passOwnershipToOtherTorrents(ledger, state, others)) newOwners.add(newOwner)
    } else if (!isDeletable) kept.push({ path, reason: record.role === 'created' ? 'modified' : 'adopted' })
    else if (!(await paths.isInAllowedDirectory(record))) kept.push({ path, reason: 'outside' })
    else if (
      !(created && options.includePreexistingFiles) &&
      (await paths.pathContainsSymlink({ ...record, path: dirname(record.path) }))
    )
      kept.push({ path, reason: 'symlink' })
    else if (!isFileStatUnchanged(state, await statRegularFile(path))) kept.push({ path, reason: 'modified' })
    else
      try {
        await unlink(path)
        deleted++
        if (!created) vacated.push(record)
      } catch (failed) {
        error ??= failed as Error
      }
  }
  for (const newOwner of newOwners) await newOwner.writeSnapshotIfChanged()
  await deletePartsFile(ledger)
  const isAllGone = deleted > 0 && kept.length === 0 && error === null
  await paths.removeEmptyDirectories(
    isAllGone ? vacated.concat(await deletePaddingFiles(ledger, paths, ledger.files)) : vacated,
  )
  return { deleted, kept, error }
}

async function missingDownloadDirs({ files }: OwnershipLedger): Promise<KeptFile[]> {
  const unreachable: KeptFile[] = []
  for (const path of new Set(files.filter(({ role }) => role !== 'none').map(({ root }) => root)))
    if ((await directoryIdOf(path)) === null) unreachable.push({ path, reason: 'unreachable' })
  return unreachable
}
