// Prepares a torrent's files before it starts. It chooses the paths of a new torrent, and switches to another
// file name wherever an existing file must not be changed.

import { constants } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ContentLayout, Problem } from '@skep/wire/agent/control.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { clearBit, hasBit } from '../../torrent/state/bitfield.ts'
import {
  directoryIdOf,
  errnoError,
  exists,
  type FileState,
  fileStateFromStats,
  hasSameSizeAndMtime,
  isFileStatUnchanged,
  statRegularFile,
} from '../fs/file-state.ts'
import { detectFileNameRules } from '../fs/name-rules.ts'
import { pathsAsInTorrent, sanitizedFilePaths, withNumberSuffix } from '../fs/names.ts'
import { CopyClaim } from '../fs/space-reserve.ts'
import { DataUnavailableError } from '../guard/errors.ts'
import { openIfStatAccepted } from '../guard/guard.ts'
import { type FileLocation, isWritableRole } from '../guard/ledger.ts'
import { TorrentPathManager } from '../guard/paths.ts'
import { firstPathComponent } from '../guard/registry.ts'
import { type ByteRange, copyFile, recoverInterruptedTransfers } from '../guard/transfer.ts'
import {
  type FileInspectionResult,
  type FileOwnershipVerdict,
  type InspectOptions,
  inspectTorrentFiles,
  recordOwnershipInLedger,
  type TorrentFilesContext,
} from './inspect.ts'

const RELEASE_POLL_MS = 50
const MAX_UNAVAILABLE_FILES_TO_WATCH = 16

export type PrepareFilesOptions = Omit<InspectOptions, 'needsOwnershipDecision' | 'hasNoFiles'> & {
  /** True if the torrent was created from local files, which are then never written. */
  readonly published?: boolean
  /** Paths below the download directory, by file index, that replace the torrent's own names. */
  readonly customPaths?: Readonly<Record<number, string>>
  readonly contentLayout?: ContentLayout
  /** False for a file that the user has skipped. Such a file may be missing. */
  readonly isFileWanted?: (file: number) => boolean
  /** Called with the old and new path when a file or the whole torrent continues under another name. */
  readonly onFileNameConflict?: (from: string, to: string) => void
}

/**
 * Checks the torrent's files, resolves name conflicts and returns the resulting state of the files. Throws
 * `DataUnavailableError`, or a file system error.
 */
export async function checkFilesAndResolvePaths(
  data: TorrentFilesContext,
  root: string,
  options: PrepareFilesOptions,
): Promise<FileInspectionResult> {
  const { ledger } = data
  const { registry } = data.disk
  // Record the download directory now, so that other torrents do not remove it while it is empty.
  if (!ledger.hasFinalPaths) ledger.setDownloadDir(root)
  if (!options.published && (!ledger.hasFinalPaths || options.rehashAllFiles))
    // Tools ask for a recheck by themselves, so only one with a user's choice gives up a missing disk.
    await registry.boundary.createDownloadDir(root, options.rehashAllFiles && !!options.onConflict)
  else if (!options.published && !data.resumeData?.have.some(Boolean))
    await registry.boundary.requireDisk(root)
  const rootId = await directoryIdOf(root)
  if (rootId === null) throw missingDirectoryError(root)
  await recoverInterruptedTransfers(ledger)
  const earlierReleases = new Set(registry.releases)
  const inspection = ledger.hasFinalPaths
    ? await inspectTorrentFiles(data, options)
    : await chooseNonConflictingPaths(data, root, options)
  const { verdicts, fileStats } = inspection
  // Fail if the download directory was unmounted or replaced during the check, which makes its results
  // invalid.
  if ((await directoryIdOf(root)) !== rootId) throw missingDirectoryError(root)
  // Another torrent's move or deletion may not know that this one is about to use the same file.
  for (const inodes of earlierReleases.union(registry.releases))
    if (fileStats.some((now, file) => now && ledger.files[file]!.role === 'none' && inodes.has(now.inode))) {
      while (registry.releases.has(inodes)) await sleep(RELEASE_POLL_MS, null, { signal: data.signal })
      return await checkFilesAndResolvePaths(data, root, options)
    }
  for (const file of verdicts.keys()) verdicts[file] = verdictWithLinks(data, inspection, file, options)
  const mustAsk =
    !options.onConflict &&
    inspection.filesWithVerifiedPieces.values().some((file) => verdicts[file] === 'conflict')
  // The question covers all conflicts, because a repair would overwrite them all.
  for (const [file, verdict] of verdicts.entries())
    ledger.updateFileRecord(file, {
      differs: (mustAsk && verdict === 'conflict' && !!fileStats[file]) || undefined,
    })
  // A seed writes to no file, so it does not depend on the disk of the state.
  const isSeed = ledger.hasFinalPaths && hasAllWantedFiles(data, inspection, options)
  const saveLedger = async () => (isSeed ? ledger.writeInBackground() : await ledger.writeUnlessDiskFull())
  const isNew = !ledger.hasFinalPaths
  recordOwnershipInLedger(data, inspection)
  // The next write saves the parts of a failed step too, and reports a lasting failure.
  if (isNew) await ledger.writeFirstParts().catch(() => {})
  await saveLedger()
  throwIfFilesAreUnusable(data, inspection, options)
  await dropConflictsFromResumeData(data, inspection)
  const paths = new TorrentPathManager(ledger, registry)
  for (const [file, verdict] of verdicts.entries()) {
    if (verdict === 'conflict') {
      data.signal.throwIfAborted()
      const before = ledger.pathOf(file)
      const target = await paths.reserveUnusedPath(file, { root, path: ledger.files[file]!.path })
      fileStats[file] = await copyVerifiedPiecesToNewPath(data, inspection, file, target)
      options.onFileNameConflict?.(before, ledger.pathOf(file))
    } else if (isWritableRole(verdict) && file !== ledger.partsFileIndex)
      fileStats[file] = await truncateToTorrentLength(data, file, fileStats[file]!)
  }
  await saveLedger()
  return inspection
}

/** True if the torrent only seeds: all files that are not skipped are complete. */
export function hasAllWantedFiles(
  { layout }: TorrentFilesContext,
  { have }: FileInspectionResult,
  { isFileWanted }: PrepareFilesOptions,
): boolean {
  return layout.contents.files.every(
    ({ padding }, file) => padding || isFileWanted?.(file) === false || layout.hasAllPiecesOfFile(file, have),
  )
}

/**
 * Returns `conflict` for a file that must be written and has other hard links, unless the user has chosen to
 * repair it. That choice is recorded until the file is complete.
 */
function verdictWithLinks(
  { layout, ledger }: TorrentFilesContext,
  { verdicts, fileStats, filesToWrite, have }: FileInspectionResult,
  file: number,
  { onConflict, isFileWanted }: PrepareFilesOptions,
): FileOwnershipVerdict {
  const verdict = verdicts[file]!
  if (!isWritableRole(verdict) || file === ledger.partsFileIndex) return verdict
  const isLinked = fileStats[file]!.hardLinkCount > 1n && !layout.hasAllPiecesOfFile(file, have)
  const { mayWriteLinks, differs } = ledger.files[file]!
  const mayWrite = isLinked && (mayWriteLinks || onConflict === 'repair')
  ledger.updateFileRecord(file, { mayWriteLinks: mayWrite || undefined })
  const mustWrite = differs || (filesToWrite.has(file) && isFileWanted?.(file) !== false)
  return isLinked && !mayWrite && mustWrite ? 'conflict' : verdict
}

/**
 * True if a new v2 torrent finds existing files but lacks the piece hashes to check them. Its paths cannot be
 * chosen until peers have sent the hashes.
 */
export async function needsV2HashesToCheckFiles(
  { layout, ledger, verifier }: TorrentFilesContext,
  root: string,
  options: PrepareFilesOptions,
): Promise<boolean> {
  const { contents } = layout
  if (ledger.hasFinalPaths || options.published || verifier.knowsAllExpectedHashes()) return false
  const paths = await preferredFilePaths(contents, root, options)
  ledger.setTentativePaths(root, paths, 'none')
  return await hasTopLevelName(root, paths, exists)
}

/** True if `test` accepts one of the files or directories that `paths` have directly in `root`. */
export async function hasTopLevelName(
  root: string,
  paths: readonly string[],
  test: (path: string) => Promise<boolean>,
): Promise<boolean> {
  for (const name of new Set(paths.values().map(firstPathComponent)))
    if (await test(join(root, name))) return true
  return false
}

/** Returns the path of each file below `root` that the torrent tries first. */
export async function preferredFilePaths(
  contents: Contents,
  root: string,
  {
    customPaths,
    published,
    contentLayout,
  }: Pick<PrepareFilesOptions, 'customPaths' | 'published' | 'contentLayout'> = {},
): Promise<string[]> {
  // Published files already have their names, and a probe would write to the user's directory.
  const rules = await detectFileNameRules(root, published ? [] : pathsAsInTorrent(contents))
  const paths = sanitizedFilePaths(contents, rules, contentLayout)
  for (let file = 0; file < paths.length; file++) paths[file] = customPaths?.[file] ?? paths[file]!
  return paths
}

/**
 * Chooses a new torrent's top-level file or directory name. It tries `name`, `name (2)` and so on, until the
 * paths are free or already hold the torrent's data. Files without a common directory get one only then.
 */
async function chooseNonConflictingPaths(
  data: TorrentFilesContext,
  root: string,
  options: PrepareFilesOptions,
): Promise<FileInspectionResult> {
  const { layout, ledger, disk } = data
  const paths = await preferredFilePaths(layout.contents, root, options)
  if (options.published) {
    ledger.setTentativePaths(root, paths, 'published')
    return await inspectTorrentFiles(data, options)
  }
  if ((await disk.registry.boundary.accessZoneOf(root, root)) === 'reserved')
    throw errnoError('EACCES', `cannot download to ${root}: it holds the agent's own state; move the torrent`)
  const first = firstPathComponent(paths[0]!)
  const isLoose = paths.some((path) => firstPathComponent(path) !== first)
  const top = isLoose ? (await preferredFilePaths(layout.contents, root)).map(firstPathComponent)[0]! : first
  for (let number = 1; ; number++) {
    const name = withNumberSuffix(top, number, top === paths[0] && !isLoose)
    const candidates =
      number === 1 ? paths : paths.map((path) => (isLoose ? join(name, path) : name + path.slice(top.length)))
    if (await hasTopLevelName(root, candidates, (path) => disk.registry.boundary.containsAgentDataDir(path)))
      continue
    ledger.setTentativePaths(root, candidates, 'none')
    const hasNoFiles = !(await hasTopLevelName(root, candidates, exists))
    const inspection = await inspectTorrentFiles(data, { ...options, hasNoFiles })
    await markTakenPathsAsConflicts(data, inspection, hasNoFiles)
    if (pathsHoldUnrelatedFiles(data, inspection)) continue
    if (number > 1) options.onFileNameConflict?.(join(root, top), join(root, name))
    return inspection
  }
}

/**
 * Marks each file that does not exist yet as a conflict if its path is blocked or reserved by another
 * torrent.
 */
async function markTakenPathsAsConflicts(
  { layout, ledger, disk }: TorrentFilesContext,
  { verdicts }: FileInspectionResult,
  hasNoFiles: boolean,
): Promise<void> {
  const { root, files } = ledger
  if (!verdicts.some((verdict, file) => verdict === 'absent' && file !== ledger.partsFileIndex)) return
  const reserved = await disk.registry.pathsReservedByOthers(ledger, root, firstPathComponent(files[0]!.path))
  const paths = new TorrentPathManager(ledger, disk.registry)
  for (const [file, { padding }] of layout.contents.files.entries()) {
    if (padding || verdicts[file] !== 'absent') continue
    const record = files[file]!
    const isBlocked =
      !hasNoFiles &&
      ((await exists(ledger.pathOf(file))) || (await paths.firstUnusableDirectory(record)) !== null)
    if (isBlocked || reserved.collidesWithNewFile(record.path)) verdicts[file] = 'conflict'
  }
}

/**
 * True if the torrent's paths are already taken and no verified piece shows that the files there are its
 * data. A file of the right length is no evidence against that while a neighbor in its piece is missing.
 */
function pathsHoldUnrelatedFiles(
  { layout, verifier }: TorrentFilesContext,
  { verdicts, fileStats, filesWithVerifiedPieces }: FileInspectionResult,
): boolean {
  if (filesWithVerifiedPieces.size > 0) return false
  return verdicts.some((verdict, file) => {
    const [first] = verdict === 'adopted' ? layout.piecesOfFile(file) : []
    const wasHashed =
      first !== undefined &&
      verifier.knowsExpectedHash(first) &&
      layout.filesOverlappingPiece(first).every((other) => fileStats[other])
    return verdict === 'conflict' || wasHashed
  })
}

function missingDirectoryError(root: string): DataUnavailableError {
  return new DataUnavailableError(
    'missing-files',
    `the directory ${root} is missing: is its disk connected? If the files are elsewhere now, move the torrent there`,
    [root],
  )
}

/** Throws `DataUnavailableError` if files are missing or undecided, or published files have changed. */
function throwIfFilesAreUnusable(
  { layout, ledger, resumeData }: TorrentFilesContext,
  { verdicts, fileStats, have }: FileInspectionResult,
  { published, rehashAllFiles, isFileWanted }: PrepareFilesOptions,
): void {
  const filesWithVerdict = (wanted: string): number[] =>
    verdicts
      .keys()
      .filter((file) => verdicts[file] === wanted)
      .toArray()
  const describe = (files: readonly number[]): string =>
    ledger.pathOf(files[0]!) + (files.length > 1 ? ` and ${files.length - 1} more` : '')
  const unavailable = (
    code: Problem['code'],
    message: string,
    files: readonly number[],
  ): DataUnavailableError => {
    const watched = files.slice(0, MAX_UNAVAILABLE_FILES_TO_WATCH)
    return new DataUnavailableError(
      code,
      message,
      watched.map((file) => ledger.pathOf(file)),
      watched.map((file) => fileStats[file]!),
      layout.neighborsInMissingPieces(files, have),
    )
  }
  const missing = filesWithVerdict('missing').filter(
    (file) => published || (!rehashAllFiles && isFileWanted?.(file) !== false),
  )
  if (missing.length > 0) {
    const remedy = published ? '' : ', or verify the torrent to download them again'
    throw unavailable(
      'missing-files',
      `files are missing: ${describe(missing)}. If their disk is not connected, connect it. Otherwise restore them, move the torrent to where they are now${remedy}`,
      missing,
    )
  }
  const undecided = filesWithVerdict('conflict').filter((file) => ledger.files[file]!.differs)
  if (undecided.length > 0)
    throw unavailable(
      'conflict',
      `files differ from the torrent, and may hold your edits or have other hard links: ${describe(undecided)}. Repair them in place or keep both versions`,
      undecided,
    )
  // In the error, prefer the published files whose size or timestamps changed. Others may fail their hash
  // check only because they share a piece with those.
  const failing = filesWithVerdict('changed')
  const changed =
    [hasSameSizeAndMtime, isFileStatUnchanged]
      .map((matches) => failing.filter((file) => !matches(resumeData?.fileStats[file], fileStats[file])))
      .find((files) => files.length > 0) ?? failing
  if (changed.length > 0)
    throw unavailable(
      'other',
      `the torrent's files have changed since it was published: ${describe(changed)}. Restore them, or remove the torrent and publish them again`,
      changed,
    )
}

/**
 * For files that hold other data and will be replaced by copies, removes the failed and partial pieces from
 * the resume data, so that a restart does not expect them in the copies. Returns the new resume data.
 */
export async function dropConflictsFromResumeData(
  { layout, resumeData, saveResumeData }: TorrentFilesContext,
  { verdicts, have, partial }: FileInspectionResult,
): Promise<TorrentFilesContext['resumeData']> {
  if (resumeData === null || !verdicts.includes('conflict')) return resumeData
  const state = {
    ...resumeData,
    have: Uint8Array.from(resumeData.have),
    partial: new Map(resumeData.partial),
    fileStats: [...resumeData.fileStats],
  }
  for (const [file, verdict] of verdicts.entries()) {
    if (verdict !== 'conflict') continue
    state.fileStats[file] = null
    for (const piece of layout.piecesOfFile(file)) {
      if (!hasBit(have, piece)) clearBit(state.have, piece)
      state.partial.delete(piece)
      partial.delete(piece)
    }
  }
  await saveResumeData(state)
  return state
}

/**
 * Leaves a conflicting file as it is and continues at `target` with a copy of its verified pieces. Returns
 * the copy, or null if there was nothing to copy.
 */
export async function copyVerifiedPiecesToNewPath(
  { layout, ledger, disk, signal, progress }: TorrentFilesContext,
  { have, filesWithVerifiedPieces }: FileInspectionResult,
  file: number,
  target: FileLocation,
): Promise<FileState | null> {
  if (!filesWithVerifiedPieces.has(file)) {
    ledger.updateFileRecord(file, target)
    return null
  }
  const { pieceLengthBytes, files } = layout.contents
  const { offsetBytes, lengthBytes } = files[file]!
  const ranges: ByteRange[] = []
  for (const piece of layout.piecesOfFile(file)) {
    const start = piece * pieceLengthBytes - offsetBytes
    if (hasBit(have, piece))
      ranges.push({ from: Math.max(0, start), to: Math.min(lengthBytes, start + pieceLengthBytes) })
  }
  let copiedBytes = 0
  const onBytesCopied = (count: number): void => progress((copiedBytes += count), lengthBytes)
  await new TorrentPathManager(ledger, disk.registry).createDirectories(target)
  using claim = new CopyClaim(disk.spaceReserve, target.root)
  await claim.renew(ranges.reduce((sum, { from, to }) => sum + to - from, 0))
  await copyFile(ledger, file, target, { role: 'created', ranges, claim, signal, onBytesCopied })
  return await statRegularFile(ledger.pathOf(file))
}

/** Cuts a file to its length in the torrent. Only a file that the user allowed to overwrite can be longer. */
async function truncateToTorrentLength(
  { layout, ledger }: TorrentFilesContext,
  file: number,
  state: FileState,
): Promise<FileState> {
  const { lengthBytes } = layout.contents.files[file]!
  if (state.sizeBytes <= BigInt(lengthBytes)) return state
  await using handle = await openIfStatAccepted(ledger.pathOf(file), constants.O_RDWR, (now) =>
    isFileStatUnchanged(state, now),
  )
  await handle.truncate(lengthBytes)
  return fileStateFromStats(await handle.stat({ bigint: true }))
}
