// Moves a torrent's files to another directory, and renames files. The whole move is planned before
// any file is touched. No file is ever replaced, and a source is only deleted after the agent itself has
// created and synced its copy.

import { constants } from 'node:fs'
import { dirname, join, sep } from 'node:path'
import type { Fields, KeptFile } from '@skep/wire/agent/control.ts'
import { hasBit } from '../../torrent/state/bitfield.ts'
import { fsyncDirectory } from '../fs/atomic-write.ts'
import { access, stat, unlink } from '../fs/calls.ts'
import {
  directoryIdOf,
  errnoError,
  exists,
  type FileState,
  isFileStatUnchanged,
  matchesStoredFileId,
  sameInode,
  statRegularFile,
} from '../fs/file-state.ts'
import { allocatedBytesOf } from '../fs/free-space.ts'
import { mountPointOf } from '../fs/mount-points.ts'
import { detectFileNameRules } from '../fs/name-rules.ts'
import { adaptPathsToRules, NUMBER_SUFFIXES, sanitizeFileName } from '../fs/names.ts'
import { CopyClaim } from '../fs/space-reserve.ts'
import { type FileLocation, fullPath } from '../guard/ledger.ts'
import { isWritablePath, TorrentPathManager } from '../guard/paths.ts'
import {
  isSameDirectoryEntry,
  parentDirectoriesOf,
  ReservedPaths,
  type TorrentUsingFile,
} from '../guard/registry.ts'
import {
  type CopyOptions,
  copyFile,
  filesHaveSameBytes,
  recoverInterruptedTransfers,
  tryRenameOrLink,
} from '../guard/transfer.ts'
import type { ResumeData } from '../io/resume.ts'
import {
  type FileInspectionResult,
  inspectTorrentFiles,
  recordOwnershipInLedger,
  type TorrentFilesContext,
} from './inspect.ts'
import {
  copyVerifiedPiecesToNewPath,
  dropConflictsFromResumeData,
  type PrepareFilesOptions,
  preferredFilePaths,
} from './place.ts'
import {
  deletePaddingFiles,
  isConfirmedTorrentData,
  otherTorrentsByFile,
  passOwnershipToOtherTorrents,
} from './release.ts'

/**
 * | action    | what happens                                                                   |
 * | retarget  | Only the record changes: there is no source, or the target is the same file.   |
 * | reuse     | The target already has the same bytes. It is adopted.                          |
 * | move      | The file is renamed, or copied and then deleted.                               |
 * | duplicate | The source stays for its other users. The target is a hard link or a copy.     |
 * | detach    | The source is not the torrent's data and stays. Its verified pieces are copied. |
 */
type FileMoveStep = {
  readonly file: number
  readonly target: FileLocation
  readonly action: 'retarget' | 'reuse' | 'move' | 'duplicate' | 'detach'
  /** The other torrents that use the source. */
  readonly users: readonly TorrentUsingFile[]
  /**
   * Set if the target already has the same bytes and no torrent needs the downloaded source, which is
   * deleted.
   */
  readonly isSourceRedundant?: boolean
  /** For the action `duplicate`: why the source file is kept at its old location. */
  readonly reason?: KeptFile['reason']
}

/**
 * Moves the files of a closed torrent below `root`, and returns the files that also stay at the old location.
 * `onPlanned` is called once the move is known to be possible, before the first file is touched. Calling this
 * function again finishes an interrupted move. With `keepsPreexistingFiles`, adopted files also stay.
 * With `pathOptions`, which a download in the incomplete directory has, numbered names lose their numbers.
 */
export async function moveFiles(
  data: TorrentFilesContext,
  root: string,
  onPlanned: () => Promise<void>,
  keepsPreexistingFiles = false,
  pathOptions: PrepareFilesOptions | null = null,
): Promise<KeptFile[]> {
  const { ledger } = data
  const { registry } = data.disk
  try {
    await registry.boundary.createDownloadDir(root)
    if (!ledger.hasFinalPaths) {
      ledger.files = []
      await onPlanned()
      return []
    }
    await recoverInterruptedTransfers(ledger)
    const current = ledger.files.map(({ path }) => path.split(sep))
    let paths = adaptPathsToRules(current, await detectFileNameRules(root, current))
    registry.reserveMoveTargets(ledger, root, paths)
    // Moves to one directory run one at a time, so that each sees which names the others have taken. A move
    // from an unresponsive disk must not block those from other disks.
    return await registry.locks.run(`move from ${mountPointOf(ledger.root)} to ${root}`, async () => {
      if (pathOptions && paths.some((path) => path.match(NUMBER_SUFFIXES)))
        paths = await withoutNumbers(data, root, paths, pathOptions)
      registry.reserveMoveTargets(ledger, root, paths)
      return await relocateFiles(data, root, new Map(paths.entries()), onPlanned, keepsPreexistingFiles)
    })
  } finally {
    registry.releaseMoveTargets(ledger)
  }
}

/**
 * Returns `paths` without the numbers that name conflicts have added, as in `Season 1 (2)`. They all stay if
 * one of those paths is taken below `root`, or if another torrent will need it there.
 */
async function withoutNumbers(
  { ledger, disk }: TorrentFilesContext,
  root: string,
  paths: string[],
  options: PrepareFilesOptions,
): Promise<string[]> {
  const plain = (name = ''): string => name.replace(NUMBER_SUFFIXES, '')
  const preferred = await preferredFilePaths(ledger.contents, root, options)
  const restored = paths.map((path, file) => {
    const [names, wanted] = [path.split(sep), (preferred[file] ?? path).split(sep)]
    // Files without a common directory have been given a numbered one.
    if (names.length > wanted.length && ![names[0], plain(wanted[0])].includes(plain(names[0]))) names.shift()
    return names.map((name, i) => (plain(name) === plain(wanted[i]) ? wanted[i] : name)).join(sep)
  })
  const taken = new ReservedPaths()
  for (const other of disk.registry.ledgers)
    if (other === ledger || other.root === root || other.destination === root) taken.addFiles(other)
  for (const [file, path] of restored.entries())
    if (path !== paths[file] && (taken.has(path) || (await exists(join(root, path))))) return paths
  return restored
}

export type FileRename = Omit<Fields<'rename'>, 'torrent'>

/**
 * Returns the new paths below `root` of the files that a rename applies to. A new path may be that of an
 * existing file, unless it `mustBeFree`. Throws EINVAL or EEXIST if a file cannot have its new path.
 */
export async function validatedNewPaths(
  root: string,
  paths: readonly string[],
  { file, name, directory, depth }: FileRename,
  mustBeFree = false,
): Promise<Map<number, string>> {
  const old = paths[file]!.split(sep).slice(0, depth)
  const components = [...(directory ?? old.slice(0, -1)), name]
  const rules = await detectFileNameRules(root, [...paths.map((path) => path.split(sep)), components])
  for (const part of directory ? components : [name])
    if (sanitizeFileName(part, rules) !== part)
      throw errnoError(
        'EINVAL',
        `cannot use ${JSON.stringify(part)} as a file name here; ${JSON.stringify(sanitizeFileName(part, rules))} would work`,
      )
  const [from, to] = [old.join(sep), components.join(sep)]
  const taken = new ReservedPaths()
  for (const path of paths) taken.add(rules.toComparisonKey(path))
  const targets = new Map<number, string>()
  for (const [index, oldPath] of paths.entries()) {
    if (from === to || !(oldPath + sep).startsWith(from + sep)) continue
    const path = to + oldPath.slice(from.length)
    const target = join(root, path)
    if (
      taken.collidesWithNewFile(rules.toComparisonKey(path)) ||
      ((await exists(target)) && (mustBeFree || !(await statRegularFile(target))))
    )
      throw errnoError('EEXIST', `cannot rename to ${target}: the name is taken; choose another one`)
    targets.set(index, path)
  }
  return targets
}

/** Renames files of a closed torrent, and returns those that also remain under their old names. */
export async function renameTorrentFiles(data: TorrentFilesContext, rename: FileRename): Promise<KeptFile[]> {
  const { ledger } = data
  await recoverInterruptedTransfers(ledger)
  const paths = ledger.files.map(({ path }) => path)
  return await relocateFiles(data, ledger.root, await validatedNewPaths(ledger.root, paths, rename))
}

/**
 * Removes another client's suffix, such as `.part`, from files of a closed torrent, in one move. `onConflict`
 * is called for a file whose final name is taken.
 */
export async function removeNameSuffixes(
  data: TorrentFilesContext,
  files: readonly number[],
  onConflict: (message: string) => void,
): Promise<void> {
  const { ledger } = data
  await recoverInterruptedTransfers(ledger)
  const taken = new ReservedPaths()
  taken.addFiles(ledger)
  const targets = new Map<number, string>()
  for (const file of files) {
    const path = /^(.*[^/\\])\.(part|!qB)$/s.exec(ledger.files[file]!.path)?.[1]
    if (path === undefined) continue
    if (taken.has(path) || (await exists(join(ledger.root, path))))
      onConflict(`${ledger.pathOf(file)} keeps its name: ${path} is taken`)
    else targets.set(file, path)
    taken.add(path)
  }
  await relocateFiles(data, ledger.root, targets)
}

async function relocateFiles(
  data: TorrentFilesContext,
  root: string,
  targets: ReadonlyMap<number, string>,
  onPlanned = async () => {},
  keepsPreexistingFiles = false,
): Promise<KeptFile[]> {
  const { ledger } = data
  const inspection = await inspectTorrentFiles(data)
  using users = await otherTorrentsByFile(data, inspection)
  const steps = (await planFileMoves(data, inspection, root, targets, users)).map(
    (step): FileMoveStep =>
      keepsPreexistingFiles && step.action === 'move' && inspection.verdicts[step.file] === 'adopted'
        ? { ...step, action: 'duplicate', reason: 'adopted' }
        : step,
  )
  const transfers = new Set(steps.filter(({ action }) => action === 'move' || action === 'duplicate'))
  using claim = new CopyClaim(data.disk.spaceReserve, root)
  const neededBytes = await estimateNeededBytes(data, inspection, [...transfers], root)
  await claim.renew(neededBytes.values().reduce((a, b) => Math.max(a, b), 0)).catch((error: Error) => {
    error.message = `cannot move to ${root}: ${error.message}`
    throw error
  })
  const previousRoot = ledger.root
  ledger.setDownloadDir(root)
  for (const { file, target } of transfers) ledger.updateFileRecord(file, { transfer: target })
  recordOwnershipInLedger(data, inspection)
  // The torrent's record and its ledger get the plan in one transaction.
  await Promise.all([onPlanned(), ledger.writeUnlessDiskFull()]).catch((error) => {
    ledger.setDownloadDir(previousRoot)
    for (const { file } of transfers) ledger.updateFileRecord(file, { transfer: undefined })
    // The database would otherwise retry the plan.
    ledger.writeInBackground()
    throw error
  })
  const saved = await dropConflictsFromResumeData(data, inspection)
  const fileStats = [...(saved?.fileStats ?? [])]
  const unverifiedFiles = new Set(saved?.unverifiedFiles)
  const paths = new TorrentPathManager(ledger, data.disk.registry)
  const sources = [...ledger.files]
  const kept: KeptFile[] = []
  const totalBytes = steps.reduce(
    (sum, { file }) => sum + Number(inspection.fileStats[file]?.sizeBytes ?? 0),
    0,
  )
  let copiedBytes = 0
  const onBytesCopied = (count: number): void => data.progress((copiedBytes += count), totalBytes)
  try {
    for (const step of steps) {
      let { file, action, reason } = step
      const known = stillHasResumeDataPieces(data, saved, inspection, file)
        ? inspection.fileStats[file]
        : fileStats[file]
      const isTrusted =
        action !== 'detach' && isFileStatUnchanged(known, await statRegularFile(ledger.pathOf(file)))
      data.signal.throwIfAborted()
      if (transfers.has(step)) {
        await paths.createDirectories(step.target)
        const copied = await transferFile(
          data,
          inspection,
          step,
          { claim, onBytesCopied },
          neededBytes.get(file),
        )
        if (copied && isFileComplete(data, inspection, file)) unverifiedFiles.add(file)
      } else reason = await switchToTarget(data, inspection, paths, step)
      if (reason) kept.push({ path: fullPath(sources[file]!), reason })
      if (isTrusted) fileStats[file] = await statRegularFile(ledger.pathOf(file))
      // The resume data does not describe an adopted file, so the next check must hash all of it.
      else if (action === 'retarget' && ledger.files[file]!.id !== sources[file]!.id) fileStats[file] = null
    }
    for (const directory of new Set(transfers.values().map(({ target }) => dirname(fullPath(target)))))
      await fsyncDirectory(directory)
    const moved = steps.filter(({ action }) => action === 'move').map(({ file }) => sources[file]!)
    const vacated: FileLocation[] = moved.filter(({ role }) => role !== 'created')
    const isAllGone = kept.length === 0 && moved.some((source) => source.root !== root)
    await paths.removeEmptyDirectories(
      vacated.concat(isAllGone ? await deletePaddingFiles(ledger, paths, sources) : []),
      root,
    )
  } finally {
    await recoverInterruptedTransfers(ledger)
    await ledger.writeUnlessDiskFull()
    if (saved !== null)
      await data.saveResumeData({
        ...withVerifiedPieces(saved, inspection),
        fileStats,
        unverifiedFiles,
      })
  }
  return kept
}

/**
 * True if the file still has all pieces that the resume data lists, so that its current metadata can be saved
 * as trusted.
 */
function stillHasResumeDataPieces(
  { layout, ledger }: TorrentFilesContext,
  saved: ResumeData | null,
  { have }: FileInspectionResult,
  file: number,
): boolean {
  if (saved === null || file === ledger.partsFileIndex) return false
  return layout.piecesOfFile(file).every((piece) => !hasBit(saved.have, piece) || hasBit(have, piece))
}

/**
 * Adds the pieces that an inspection has verified to the resume data. Pieces that now fail stay listed, so
 * that the next start reports the loss.
 */
function withVerifiedPieces(saved: ResumeData, { have }: FileInspectionResult): ResumeData {
  return {
    ...saved,
    have: saved.have.map((byte, index) => byte | have[index]!),
    partial: new Map(saved.partial.entries().filter(([piece]) => !hasBit(have, piece))),
  }
}

/** Decides how each file gets to its target. Throws EEXIST, ENOENT or EACCES if a file cannot be moved. */
async function planFileMoves(
  data: TorrentFilesContext,
  inspection: FileInspectionResult,
  root: string,
  targets: ReadonlyMap<number, string>,
  users: ReadonlyMap<number, TorrentUsingFile[]>,
): Promise<FileMoveStep[]> {
  const { ledger, disk, signal } = data
  const paths = new TorrentPathManager(ledger, disk.registry)
  const actionFor = async (file: number, target: FileLocation): Promise<FileMoveStep['action']> => {
    const [record, source] = [ledger.files[file]!, inspection.fileStats[file]!]
    const [from, to] = [ledger.pathOf(file), fullPath(target)]
    // Stat the target under its path lock, in case another torrent is creating a file there right now.
    const existing = await disk.registry.locks.run(to, () => statRegularFile(to))
    if (source === null) {
      const isLost = inspection.verdicts[file] === 'missing' && existing === null
      if (isLost && (await directoryIdOf(record.root)) === null)
        throw errnoError(
          'ENOENT',
          `cannot move ${from}: its directory is missing, and ${to} does not exist. Connect the disk first`,
        )
      return 'retarget'
    }
    const isAlias = existing !== null && sameInode(source, existing)
    if (
      isAlias &&
      source.isSymlink === existing.isSymlink &&
      (await isSameDirectoryEntry(from, to, source, existing))
    )
      return 'retarget'
    if (!isConfirmedTorrentData(data, inspection, file) && inspection.verdicts[file] !== 'changed')
      return 'detach'
    if (isAlias || (existing?.sizeBytes === source.sizeBytes && (await filesHaveSameBytes(from, to, signal))))
      return 'reuse'
    if (await exists(to))
      throw errnoError(
        'EEXIST',
        `cannot move to ${to}: another file has that name. Move it away or choose another path`,
      )
    const blocked = await paths.firstUnusableDirectory(target)
    if (blocked !== null)
      throw errnoError(
        'EACCES',
        `cannot move into ${join(root, blocked)}: it is not a directory that the agent may write to`,
      )
    return 'move'
  }
  const steps: FileMoveStep[] = []
  for (const [file, path] of targets) {
    const target = { root, path }
    if (ledger.pathOf(file) === fullPath(target)) continue
    const step = {
      file,
      target,
      action: await actionFor(file, target),
      users: users.get(file) ?? [],
    }
    const reason = step.action === 'move' ? await reasonToKeepSource(data, paths, step) : null
    if (reason !== null) steps.push({ ...step, action: 'duplicate', reason })
    else
      steps.push({
        ...step,
        isSourceRedundant:
          step.action === 'reuse' && (await canDeleteDuplicateSource(data, inspection, paths, step)),
      })
  }
  // Order the `move` steps last: a symbolic link may point at another file of the torrent, and must be
  // resolved before that file moves.
  return steps.sort((a, b) => Number(a.action === 'move') - Number(b.action === 'move'))
}

/** Returns why a move must leave the source file in place, or null if the source can be removed. */
async function reasonToKeepSource(
  { ledger }: TorrentFilesContext,
  paths: TorrentPathManager,
  { file, users }: FileMoveStep,
): Promise<KeptFile['reason'] | null> {
  const record = ledger.files[file]!
  if (users.length > 0) return 'shared'
  if ((await paths.pathContainsSymlink(record)) || !(await paths.isInAllowedDirectory(record)))
    return 'symlink'
  return (await isWritablePath(dirname(fullPath(record)))) ? null : 'readonly'
}

/**
 * True if a source file can be deleted because its target already has the same bytes. The target must be
 * known to survive that: it is a second hard link, or a copy that the agent made for another torrent.
 */
async function canDeleteDuplicateSource(
  data: TorrentFilesContext,
  inspection: FileInspectionResult,
  paths: TorrentPathManager,
  step: FileMoveStep,
): Promise<boolean> {
  const { file, target } = step
  // A rename only adopts its target, which can be the user's hard link.
  if (target.root === data.ledger.files[file]!.root) return false
  if (inspection.verdicts[file] !== 'created' || (await reasonToKeepSource(data, paths, step)) !== null)
    return false
  const existing = await statRegularFile(fullPath(target))
  if (existing === null || (await paths.pathContainsSymlink(target))) return false
  if (sameInode(inspection.fileStats[file]!, existing)) return true
  return data.disk.registry.ledgers
    .values()
    .some(({ files }) =>
      files.some(
        (record) =>
          record.role === 'created' && record.id === existing.fileId && fullPath(record) === fullPath(target),
      ),
    )
}

/**
 * Returns, for each file that must be copied, the free space that the move needs from that file on. Throws if
 * the target is not writable.
 */
async function estimateNeededBytes(
  data: TorrentFilesContext,
  inspection: FileInspectionResult,
  transfers: readonly FileMoveStep[],
  root: string,
): Promise<Map<number, number>> {
  const needs = new Map<number, number>()
  if (transfers.length === 0) return needs
  await access(root, constants.W_OK)
  const { dev } = await stat(root, { bigint: true })
  let neededBytes = 0
  for (const { file, action } of transfers.toReversed()) {
    const [path, { device, hardLinkCount }] = [data.ledger.pathOf(file), inspection.fileStats[file]!]
    // Two mounts of one file system, as in a container, allow neither a rename nor a hard link between them.
    const isSameMount = device === dev && mountPointOf(path) === mountPointOf(root)
    if (isSameMount && (action === 'move' || isFileComplete(data, inspection, file))) continue
    const bytes = await allocatedBytesOf(path)
    const freesSource = device === dev && action === 'move' && hardLinkCount === 1n
    neededBytes = freesSource ? Math.max(neededBytes, bytes) : neededBytes + bytes
    needs.set(file, neededBytes)
  }
  return needs
}

function isFileComplete(
  { layout, ledger }: TorrentFilesContext,
  { have }: FileInspectionResult,
  file: number,
): boolean {
  return (
    file !== ledger.partsFileIndex &&
    layout.hasAnyPieceOfFile(file, have) &&
    layout.hasAllPiecesOfFile(file, have)
  )
}

function wasCreatedByTorrent({ ledger, file }: TorrentUsingFile, state: FileState): boolean {
  const record = ledger.files[file]
  return record?.role === 'created' && matchesStoredFileId(state, record.id)
}

/** Carries out a step that transfers no file. Returns why the source stays, if that must be reported. */
async function switchToTarget(
  data: TorrentFilesContext,
  inspection: FileInspectionResult,
  paths: TorrentPathManager,
  { file, target, action, isSourceRedundant }: FileMoveStep,
): Promise<FileMoveStep['reason']> {
  const { ledger } = data
  const [record, path] = [ledger.files[file]!, ledger.pathOf(file)]
  if (action === 'retarget') {
    // If the user has already moved or linked the file to the target, record the directories that the agent
    // created under their new paths too.
    for (const parent of (await exists(fullPath(target))) ? parentDirectoriesOf(record.path) : [])
      if (ledger.directories.has(join(record.root, parent)))
        ledger.recordCreatedDirectory(join(target.root, parent))
    // After a rename, another file at the target is the user's, even if it has the lost download's data.
    const found =
      target.root === record.root && record.role !== 'published' && (await statRegularFile(fullPath(target)))
    if (found && !matchesStoredFileId(found, record.id))
      ledger.updateFileRecord(file, { role: 'adopted', id: found.fileId, wasDownloaded: undefined })
    ledger.updateFileRecord(file, target)
  } else if (action === 'reuse') {
    ledger.updateFileRecord(file, {
      ...target,
      role: record.role === 'published' ? 'published' : 'adopted',
    })
    if (isSourceRedundant && isFileStatUnchanged(inspection.fileStats[file]!, await statRegularFile(path))) {
      ledger.updateFileRecord(file, {
        role: 'created',
        id: (await statRegularFile(fullPath(target)))?.fileId,
      })
      await ledger.writeAndFsyncChanges()
      await unlink(path)
    } else return 'duplicate'
  } else {
    ledger.updateFileRecord(file, { role: 'none' })
    await copyVerifiedPiecesToNewPath(data, inspection, file, await paths.reserveUnusedPath(file, target))
    return 'modified'
  }
}

/** Moves, links or copies one file as planned. Returns true if the file was copied. */
async function transferFile(
  data: TorrentFilesContext,
  inspection: FileInspectionResult,
  { file, target, action, users }: FileMoveStep,
  options: Pick<CopyOptions, 'claim' | 'onBytesCopied'>,
  neededBytes = 0,
): Promise<boolean> {
  const { ledger } = data
  const state = inspection.fileStats[file]!
  const record = ledger.files[file]!
  await ledger.writePendingChanges()
  // The source file stays for other torrents. Make them its owners before this torrent moves on, because
  // after a crash it may no longer know the source's path.
  if (action === 'duplicate' && record.role === 'created') {
    passOwnershipToOtherTorrents(ledger, fullPath(record), state, users)
    await Promise.all(users.map((user) => user.ledger.writePendingChanges()))
  }
  // A hard link to an incomplete file would let two torrents write to it without knowing of each other.
  const mayLink = isFileComplete(data, inspection, file)
  // A link to, or copy of, a file that another torrent downloaded also counts as created by the agent. That
  // role is stored together with the transfer, so that a crash cannot lose it.
  const isInherited = record.role === 'adopted' && users.some((user) => wasCreatedByTorrent(user, state))
  if (isInherited) {
    ledger.updateFileRecord(file, { inherited: true, ...(mayLink && { role: 'created' }) })
    await ledger.writePendingChanges()
  }
  const done =
    (action === 'move' || mayLink) && (await tryRenameOrLink(ledger, file, target, action !== 'move'))
  if (done) return false
  // Some copies cannot be foreseen, such as those on a file system without hard links.
  await options.claim.renew(Math.max(neededBytes, await allocatedBytesOf(ledger.pathOf(file))))
  await copyFile(ledger, file, target, {
    ...options,
    role: isInherited ? 'created' : record.role,
    deleteSource: action === 'move',
    signal: data.signal,
  })
  return true
}
