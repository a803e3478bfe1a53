// Deletes a torrent's files for `remove --data`, and reports the files that stay.

import { dirname, join } from 'node:path'
import type { KeptFile } from '@skep/wire/agent/control.ts'
import { lstat, realpath } from '../fs/calls.ts'
import { directoryIdOf, type FileState, leadsThroughLink } from '../fs/file-state.ts'
import { type FileLocation, isWritableRole } from '../guard/ledger.ts'
import { deletePartsFile, TorrentPathManager } from '../guard/paths.ts'
import { firstPathComponent, type TorrentUsingFile } from '../guard/registry.ts'
import { recoverInterruptedTransfers } from '../guard/transfer.ts'
import { type FileInspectionResult, inspectTorrentFiles, type TorrentFilesContext } from './inspect.ts'
import { type PrepareFilesOptions, preferredFilePaths } from './place.ts'
import { deletePaddingFiles, otherTorrentsByFile, passOwnershipToOtherTorrents } from './release.ts'

export type FileDeletionResult = {
  readonly deleted: number
  readonly kept: readonly KeptFile[]
  /**
   * The first error from deleting a file, or null. An error does not stop the deletion of the other files.
   */
  readonly error: Error | null
}

export type DeleteOptions = Pick<PrepareFilesOptions, 'customPaths' | 'contentLayout' | 'published'> & {
  /**
   * Also delete files that the agent did not create, if the torrent has used them and they pass their hashes.
   */
  readonly includePreexistingFiles: boolean
  /** When the torrent was added, as Unix time in milliseconds. */
  readonly addedAt?: number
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
  const { published, includePreexistingFiles: isExplicit } = options
  if (!ledger.hasFinalPaths)
    ledger.setTentativePaths(root, await preferredFilePaths(ledger.contents, root, options), 'none')
  await recoverInterruptedTransfers(ledger)
  const mayDelete = (file: number): boolean => {
    const { role, ownedTarget, wasDownloaded } = ledger.files[file]!
    const mayBeOwn =
      ledger.hasFinalPaths &&
      (role === 'created' || role === 'none' || wasDownloaded || ownedTarget !== undefined)
    return !published && (isExplicit || mayBeOwn)
  }
  const inspection = await inspectTorrentFiles(data, { needsOwnershipDecision: mayDelete })
  using users = await otherTorrentsByFile(data, inspection)
  const paths = new TorrentPathManager(ledger, disk.registry)
  const kept = await missingDownloadDirs(data)
  const vacated: FileLocation[] = []
  const doomed: { path: string; state: FileState }[] = []
  const checkDirectory = async (record: FileLocation) => ({
    isAllowed: await paths.isInAllowedDirectory(record),
    hasSymlink: await paths.pathContainsSymlink({ ...record, path: dirname(record.path) }).catch(() => true),
    // A link in or in place of such a directory shows that the user has moved the files.
    wasCreated: ledger.directories.has(join(record.root, firstPathComponent(record.path))),
  })
  // A torrent that was added paused has had no check, and uses the files that were there. Moving a file or
  // its folder into place changes a ctime.
  const wasAddedWith = async ({ root, path }: FileLocation, { ctimeNs }: FileState): Promise<boolean> => {
    const addedAtNs = BigInt(Math.floor(options.addedAt ?? 0) + 1) * 1_000_000n
    if (ledger.hasFinalPaths || ctimeNs > addedAtNs) return false
    const top = await lstat(join(root, firstPathComponent(path)), { bigint: true }).catch(() => null)
    return top !== null && top.ctimeNs <= addedAtNs
  }
  const checkedDirectories = new Map<string, Awaited<ReturnType<typeof checkDirectory>>>()
  for (const [file, state] of inspection.fileStats.entries()) {
    if (state === null || file === ledger.partsFileIndex) continue
    const [record, path, others] = [ledger.files[file]!, ledger.pathOf(file), users.get(file) ?? []]
    const created = inspection.verdicts[file] === 'created'
    const isVerified = mayDelete(file) && holdsOnlyTorrentData(data, inspection, file)
    const target = state.isSymlink && isVerified ? await realpath(path).catch(() => '') : path
    const ownsTarget = state.isSymlink && target === record.ownedTarget
    if (created || ownsTarget) passOwnershipToOtherTorrents(ledger, target, state, others)
    const parent = dirname(path)
    const directory =
      checkedDirectories.get(parent) ?? checkedDirectories.getOrInsert(parent, await checkDirectory(record))
    if (others.length > 0 && (await isNeededBy(others, path, state))) kept.push({ path, reason: 'shared' })
    else if (published) kept.push({ path, reason: 'published' })
    else if (!created && !ownsTarget && !(isExplicit && isVerified))
      kept.push({ path, reason: record.role === 'created' || isExplicit ? 'modified' : 'adopted' })
    else if (
      !created &&
      !ownsTarget &&
      isNewToTorrent(data, inspection, file) &&
      !(await wasAddedWith(record, state))
    )
      kept.push({ path, reason: 'adopted' })
    else if (!directory.isAllowed) kept.push({ path, reason: 'outside' })
    else if (directory.hasSymlink && !(created && isExplicit && !directory.wasCreated))
      kept.push({ path, reason: 'symlink' })
    else {
      // A link goes before its target, because its check follows it.
      if (created || isExplicit) doomed.push({ path, state })
      else kept.push({ path, reason: 'adopted' })
      if (
        ownsTarget &&
        others.length === 0 &&
        (await disk.registry.boundary.accessZoneOf(target)) === 'allowed'
      )
        doomed.push({ path: target, state })
      else if (state.isSymlink && others.length === 0) kept.push({ path: target, reason: 'symlink' })
      if (isExplicit) vacated.push(record)
    }
  }
  const [doomedPaths, states] = [doomed.map(({ path }) => path), doomed.map(({ state }) => state)]
  const results = await disk.hashPool.runFileTask('delete', doomedPaths, states)
  let deleted = 0
  for (const [i, result] of results.entries())
    if (result && !(result instanceof Error)) deleted++
    else kept.push({ path: doomedPaths[i]!, reason: result ? 'readonly' : 'modified' })
  const error = results.find((result) => result instanceof Error) ?? null
  await Promise.all([...users.values()].flat().map((user) => user.ledger.writeUnlessDiskFull()))
  // The inspection also recognizes a copy of the parts file.
  ledger.updateFileRecord(ledger.partsFileIndex, { role: 'created', id: inspection.fileStats.at(-1)?.fileId })
  await deletePartsFile(ledger)
  const isAllGone = deleted > 0 && kept.length === 0
  await paths.removeEmptyDirectories(
    isAllGone ? vacated.concat(await deletePaddingFiles(ledger, paths, ledger.files)) : vacated,
  )
  return { deleted, kept, error }
}

/** Deleting a symbolic link takes nothing from the torrents that reach its target in another way. */
async function isNeededBy(users: readonly TorrentUsingFile[], path: string, { isSymlink }: FileState) {
  for (const { ledger, file } of users)
    if (!isSymlink || (await leadsThroughLink(ledger.pathOf(file), path).catch(() => true))) return true
  return false
}

/**
 * True for a file that the agent was writing, or whose pieces all pass their hash check. Even a failing piece
 * that spans two files may be due to the user's own bytes.
 */
function holdsOnlyTorrentData(
  { layout, ledger }: TorrentFilesContext,
  { verdicts, have }: FileInspectionResult,
  file: number,
): boolean {
  return verdicts[file] === 'adopted'
    ? layout.hasAllPiecesOfFile(file, have)
    : isWritableRole(verdicts[file]!) && isWritableRole(ledger.files[file]!.role)
}

/** True for a file that the user has put in the place of missing data since the torrent's last check. */
function isNewToTorrent(
  { layout, ledger, resumeData }: TorrentFilesContext,
  { verdicts }: FileInspectionResult,
  file: number,
): boolean {
  const { role } = ledger.files[file]!
  if (verdicts[file] !== 'adopted' || role === 'adopted') return false
  return role === 'none' || resumeData === null || !layout.hasAllPiecesOfFile(file, resumeData.have)
}

async function missingDownloadDirs({ ledger: { files }, disk }: TorrentFilesContext): Promise<KeptFile[]> {
  const unreachable: KeptFile[] = []
  for (const path of new Set(files.filter(({ role }) => role !== 'none').map(({ root }) => root)))
    if (disk.registry.boundary.missingDisksOf(path).length > 0 || (await directoryIdOf(path)) === null)
      unreachable.push({ path, reason: 'unreachable' })
  return unreachable
}
