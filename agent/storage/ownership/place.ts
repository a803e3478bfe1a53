// Prepares a torrent's files before it starts. It chooses the paths of a new torrent, and switches to another
// file name wherever an existing file must not be changed.

import { constants } from 'node:fs'
import { join, sep } from 'node:path'
import type { Contents } from '../../../wire/bittorrent/contents.ts'
import { hasBit } from '../../torrent/state/bitfield.ts'
import {
  directoryId,
  exists,
  type FileState,
  failure,
  fileAt,
  isUnchanged,
  sameSizeAndTime,
  stateOf,
} from '../fs/file-state.ts'
import { nameRulesAt } from '../fs/name-rules.ts'
import { namesOf, numbered, originalPaths } from '../fs/names.ts'
import { DataUnavailableError } from '../guard/errors.ts'
import { openChecked } from '../guard/guard.ts'
import { isWritable, type Location } from '../guard/ledger.ts'
import { Paths } from '../guard/paths.ts'
import { topOf } from '../guard/registry.ts'
import { copyFile, type Range, recoverTransfers } from '../guard/transfer.ts'
import { type Inspection, type InspectOptions, inspect, recordVerdicts, type TorrentData } from './inspect.ts'

const MAX_UNAVAILABLE_FILES_TO_WATCH = 16

export type PlaceOptions = Omit<InspectOptions, 'needsDecision'> & {
  /** True if the torrent was created from local files, which are then never written. */
  readonly published?: boolean
  /** Paths below the download directory, by file index, that replace the torrent's own names. */
  readonly names?: ReadonlyMap<number, string>
  /** False for a file that the user has skipped. Such a file may be missing. */
  readonly isWanted?: (file: number) => boolean
  /** Called with the old and new path when a file or the whole torrent continues under another name. */
  readonly onConflict?: (from: string, to: string) => void
}

/**
 * Checks the torrent's files, resolves name conflicts and returns the resulting state of the files. Throws
 * `DataUnavailableError`, or a file system error.
 */
export async function placeFiles(
  data: TorrentData,
  root: string,
  options: PlaceOptions,
): Promise<Inspection> {
  const { ledger } = data
  // Record the download directory now, so that other torrents do not remove it while it is empty.
  if (!ledger.placed) ledger.setRoot(root)
  if (!options.published && (!ledger.placed || options.recheck))
    await data.disk.registry.boundary.createRoot(root)
  const rootId = await directoryId(root)
  if (rootId === null) throw missingDirectoryError(root)
  await recoverTransfers(ledger)
  const inspection = ledger.placed ? await inspect(data, options) : await choosePaths(data, root, options)
  // If the disk went away during the check, the result says nothing about the files.
  if ((await directoryId(root)) !== rootId) throw missingDirectoryError(root)
  await recordVerdicts(data, inspection)
  throwIfFilesMissingOrChanged(data, inspection, options)
  await forgetLostPieces(data, inspection)
  const states = [...inspection.states]
  const paths = new Paths(ledger, data.disk.registry)
  for (const [file, verdict] of inspection.verdicts.entries()) {
    if (verdict === 'conflict') {
      data.signal.throwIfAborted()
      const before = ledger.pathOf(file)
      const target = await paths.freePath(file, { root, path: ledger.files[file]!.path })
      states[file] = await detach(data, inspection, file, target)
      options.onConflict?.(before, ledger.pathOf(file))
    } else if (isWritable(verdict) && file !== ledger.partsFile)
      states[file] = await truncate(data, file, states[file]!)
  }
  await ledger.commit()
  return { ...inspection, states }
}

/**
 * True if a new v2 torrent finds existing files but lacks the piece hashes to check them. Its paths cannot be
 * chosen until peers have sent the hashes.
 */
export async function awaitsHashes(
  { layout, ledger, verifier }: TorrentData,
  root: string,
  options: PlaceOptions,
): Promise<boolean> {
  const { contents } = layout
  if (ledger.placed || options.published || verifier.hasAllHashes()) return false
  const paths = await defaultPaths(contents, root, options.names)
  ledger.propose(root, paths, 'none')
  return await exists(join(root, topOf(paths[0]!)))
}

/** Returns the path of each file below `root` that the torrent tries first. */
export async function defaultPaths(
  contents: Contents,
  root: string,
  names?: PlaceOptions['names'],
): Promise<string[]> {
  const rules = await nameRulesAt(root, originalPaths(contents))
  return namesOf(contents, rules).map((path, file) => names?.get(file) ?? path.join(sep))
}

/** Tries `name`, `name (2)` and so on, until the torrent finds free paths or its own data. */
async function choosePaths(data: TorrentData, root: string, options: PlaceOptions): Promise<Inspection> {
  const { layout, ledger, disk } = data
  const paths = await defaultPaths(layout.contents, root, options.names)
  if (options.published) {
    ledger.propose(root, paths, 'published')
    return await inspect(data, options)
  }
  if ((await disk.registry.boundary.zoneOf(root, root)) === 'reserved')
    throw failure('EACCES', `cannot download to ${root}: it holds the agent's own state; move the torrent`)
  const top = topOf(paths[0]!)
  for (let number = 1; ; number++) {
    const name = number === 1 ? top : numbered(top, number, !layout.contents.folder)
    if (await disk.registry.boundary.containsReserved(join(root, name))) continue
    ledger.propose(
      root,
      paths.map((path) => name + path.slice(topOf(path).length)),
      'none',
    )
    const inspection = await markTakenPathsAsConflicts(data, await inspect(data, options))
    if (pathsHoldUnrelatedFiles(data, inspection)) continue
    if (number > 1) options.onConflict?.(join(root, top), join(root, name))
    return inspection
  }
}

/**
 * Marks each file that does not exist yet as a conflict if its path is blocked or reserved by another
 * torrent.
 */
async function markTakenPathsAsConflicts(
  { layout, ledger, disk }: TorrentData,
  inspection: Inspection,
): Promise<Inspection> {
  const { root, files } = ledger
  const reserved = await disk.registry.reservedPaths(ledger, root, topOf(files[0]!.path))
  const paths = new Paths(ledger, disk.registry)
  const topExists = await exists(join(root, topOf(files[0]!.path)))
  const verdicts = [...inspection.verdicts]
  for (const [file, { padding }] of layout.contents.files.entries()) {
    if (padding || verdicts[file] !== 'absent') continue
    const record = files[file]!
    const isBlocked =
      topExists && ((await exists(ledger.pathOf(file))) || (await paths.blockedDirectory(record)) !== null)
    if (isBlocked || reserved.collides(record.path)) verdicts[file] = 'conflict'
  }
  return { ...inspection, verdicts }
}

/**
 * True if the torrent's paths are already taken and no verified piece shows that the files there are its
 * data.
 */
function pathsHoldUnrelatedFiles(
  { layout, verifier }: TorrentData,
  { verdicts, verified }: Inspection,
): boolean {
  if (verified.size > 0) return false
  return verdicts.some((verdict, file) => {
    const pieces = verdict === 'adopted' ? layout.piecesOf(file) : null
    return verdict === 'conflict' || (pieces !== null && verifier.hasHash(pieces.first))
  })
}

const missingDirectoryError = (root: string): DataUnavailableError =>
  new DataUnavailableError(
    `the directory ${root} is missing: is its disk connected? If the files are elsewhere now, move the torrent there`,
    [root],
  )

/** Throws `DataUnavailableError` if files are missing or published files have changed. */
function throwIfFilesMissingOrChanged(
  { ledger, saved }: TorrentData,
  { verdicts, states }: Inspection,
  options: PlaceOptions,
): void {
  const { published, recheck, isWanted } = options
  const filesWithVerdict = (wanted: string): number[] =>
    [...verdicts.keys()].filter((file) => verdicts[file] === wanted)
  const describe = (files: readonly number[]): string =>
    ledger.pathOf(files[0]!) + (files.length > 1 ? ` and ${files.length - 1} more` : '')
  const unavailable = (message: string, files: readonly number[]): DataUnavailableError => {
    const watched = files.slice(0, MAX_UNAVAILABLE_FILES_TO_WATCH)
    const paths = watched.map((file) => ledger.pathOf(file))
    return new DataUnavailableError(
      message,
      paths,
      watched.map((file) => states[file]!),
    )
  }
  const missing = filesWithVerdict('missing').filter(
    (file) => published || (!recheck && isWanted?.(file) !== false),
  )
  if (missing.length > 0) {
    const remedy = published ? '' : ', or verify the torrent to download them again'
    throw unavailable(
      `files are missing: ${describe(missing)}. If their disk is not connected, connect it. Otherwise restore them, move the torrent to where they are now${remedy}`,
      missing,
    )
  }
  // Report the files whose metadata changed. Others can fail only because they share a piece with those.
  const failing = filesWithVerdict('changed')
  const edited = failing.filter((file) => !sameSizeAndTime(saved?.stamps[file] ?? null, states[file]!))
  const touched = failing.filter((file) => !isUnchanged(saved?.stamps[file] ?? null, states[file]!))
  const changed = [edited, touched].find((files) => files.length > 0) ?? failing
  if (changed.length > 0)
    throw unavailable(
      `the torrent's files have changed since it was published: ${describe(changed)}. Restore them, or remove the torrent and publish them again`,
      changed,
    )
}

/**
 * Removes the failed pieces of conflicting files from the inspection's partial pieces and from the stored
 * resume data. After a crash, the files that replace them must not be expected to hold these pieces. Returns
 * the new resume data.
 */
export async function forgetLostPieces(
  { layout, saved, save }: TorrentData,
  { verdicts, have, partial }: Inspection,
): Promise<TorrentData['saved']> {
  if (saved === null || !verdicts.includes('conflict')) return saved
  const state = {
    ...saved,
    have: Uint8Array.from(saved.have),
    partial: new Map(saved.partial),
    stamps: [...saved.stamps],
  }
  for (const [file, verdict] of verdicts.entries()) {
    if (verdict !== 'conflict') continue
    state.stamps[file] = null
    const { first, last } = layout.piecesOf(file) ?? { first: 0, last: -1 }
    for (let piece = first; piece <= last; piece++) {
      if (!hasBit(have, piece)) state.have[piece >> 3]! &= ~(0x80 >> (piece & 7))
      state.partial.delete(piece)
      partial.delete(piece)
    }
  }
  await save(state)
  return state
}

/**
 * Leaves a conflicting file as it is and continues at `target` with a copy of its verified pieces. Returns
 * the copy, or null if there was nothing to copy.
 */
export async function detach(
  { layout, ledger, disk, signal, progress }: TorrentData,
  { have, verified }: Inspection,
  file: number,
  target: Location,
): Promise<FileState | null> {
  if (!verified.has(file)) {
    ledger.update(file, target)
    return null
  }
  const { pieceLengthBytes, files } = layout.contents
  const { offsetBytes, lengthBytes } = files[file]!
  const { first, last } = layout.piecesOf(file)!
  const ranges: Range[] = []
  for (let piece = first; piece <= last; piece++) {
    const start = piece * pieceLengthBytes - offsetBytes
    if (hasBit(have, piece))
      ranges.push({ from: Math.max(0, start), to: Math.min(lengthBytes, start + pieceLengthBytes) })
  }
  let copiedBytes = 0
  const onBytes = (count: number): void => progress((copiedBytes += count), lengthBytes)
  await new Paths(ledger, disk.registry).createDirectories(target)
  await copyFile(ledger, file, target, { role: 'created', ranges, signal, onBytes })
  return await fileAt(ledger.pathOf(file))
}

/** Cuts a file to its length in the torrent. Only a file that the user allowed to overwrite can be longer. */
async function truncate({ layout, ledger }: TorrentData, file: number, state: FileState): Promise<FileState> {
  const { lengthBytes } = layout.contents.files[file]!
  if (state.sizeBytes <= BigInt(lengthBytes)) return state
  await using handle = await openChecked(ledger.pathOf(file), constants.O_RDWR, (now) =>
    isUnchanged(state, now),
  )
  await handle.truncate(lengthBytes)
  return stateOf(await handle.stat({ bigint: true }))
}
