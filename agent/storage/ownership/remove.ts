// Deletes a torrent's files for `remove --data`, and reports the files that stay.

import { unlink } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryId, fileAt, isUnchanged } from '../fs/file-state.ts'
import type { Ledger, Location } from '../guard/ledger.ts'
import { deletePartsFile, Paths } from '../guard/paths.ts'
import { recoverTransfers } from '../guard/transfer.ts'
import { inspect, type TorrentData } from './inspect.ts'
import { defaultPaths, type PlaceOptions } from './place.ts'
import { findUsers, isTorrentData, type KeptFile, transferOwnership } from './release.ts'

export type Deletion = {
  readonly deleted: number
  readonly kept: readonly KeptFile[]
  /** The first error of the file system. The other files were still processed. */
  readonly error: Error | null
}

export type DeleteOptions = Pick<PlaceOptions, 'names'> & {
  /** Also delete files that the agent did not create, if they hold the torrent's data. */
  readonly includeAdopted: boolean
}

/**
 * Deletes the unmodified files that the agent created and no other torrent uses. The torrent must be closed.
 */
export async function deleteFiles(
  data: TorrentData,
  root: string,
  options: DeleteOptions,
): Promise<Deletion> {
  const { ledger, disk } = data
  if (!ledger.placed) ledger.propose(root, await defaultPaths(ledger.contents, root, options.names), 'none')
  await recoverTransfers(ledger)
  const mayDelete = (file: number): boolean => {
    const { role } = ledger.files[file]!
    return (
      ledger.placed && (options.includeAdopted || role === 'created' || role === 'legacy' || role === 'none')
    )
  }
  const inspection = await inspect(data, { needsDecision: mayDelete })
  const users = await findUsers(data, inspection)
  const paths = new Paths(ledger, disk.registry)
  const kept = ledger.placed ? await unreachableRoots(ledger) : []
  const newOwners = new Set<Ledger>()
  const vacated: Location[] = []
  let [deleted, error] = [0, null as Error | null]
  for (const [file, state] of inspection.states.entries()) {
    if (state === null || file === ledger.partsFile) continue
    const [record, path] = [ledger.files[file]!, ledger.pathOf(file)]
    const created = inspection.verdicts[file] === 'created'
    // A preexisting file must pass all of its pieces. Even a failing piece that spans two files may be due to
    // the user's own bytes.
    const holdsTorrentData =
      isTorrentData(data, inspection, file) &&
      (inspection.verdicts[file] !== 'adopted' || data.layout.hasAllPieces(file, inspection.have))
    const isDeletable = created || (options.includeAdopted && mayDelete(file) && holdsTorrentData)
    // Deleting a symbolic link takes nothing from the torrents that use its target directly.
    const others = users.get(file)?.filter((user) => !state.symlink || user.symlink) ?? []
    if (others.length > 0) {
      kept.push({ path, reason: 'shared' })
      if (created) for (const newOwner of transferOwnership(ledger, state, others)) newOwners.add(newOwner)
    } else if (!isDeletable) kept.push({ path, reason: record.role === 'created' ? 'modified' : 'adopted' })
    else if (!(await paths.isInAllowedDirectory(record))) kept.push({ path, reason: 'outside' })
    else if (
      !(created && options.includeAdopted) &&
      (await paths.crossesLink({ ...record, path: dirname(record.path) }))
    )
      kept.push({ path, reason: 'symlink' })
    else if (!isUnchanged(state, await fileAt(path))) kept.push({ path, reason: 'modified' })
    else
      try {
        await unlink(path)
        deleted++
        if (!created || record.role === 'legacy') vacated.push(record)
      } catch (failed) {
        error ??= failed as Error
      }
  }
  for (const newOwner of newOwners) await newOwner.commit()
  await deletePartsFile(ledger)
  await paths.removeEmptyDirectories(vacated)
  return { deleted, kept, error }
}

async function unreachableRoots({ files }: Ledger): Promise<KeptFile[]> {
  const unreachable: KeptFile[] = []
  for (const path of new Set(files.filter(({ role }) => role !== 'none').map(({ root }) => root)))
    if ((await directoryId(path)) === null) unreachable.push({ path, reason: 'unreachable' })
  return unreachable
}
