// Moves a torrent's files to another directory, and renames single files. The whole move is planned before
// any file is touched. No file is ever replaced, and a source is only deleted after the agent itself has
// created and synced its copy.

import { constants } from 'node:fs'
import { access, stat, statfs, unlink } from 'node:fs/promises'
import { dirname, join, sep } from 'node:path'
import { hasBit } from '../../torrent/state/bitfield.ts'
import { syncFolder } from '../fs/atomic-write.ts'
import {
  directoryId,
  exists,
  type FileState,
  failure,
  fileAt,
  hasId,
  isUnchanged,
  sameInode,
} from '../fs/file-state.ts'
import { nameRulesAt } from '../fs/name-rules.ts'
import { adaptPaths, safeName } from '../fs/names.ts'
import { fullPath, type Ledger, type Location } from '../guard/ledger.ts'
import { isWritablePath, Paths } from '../guard/paths.ts'
import { type FileUser, parentsOf, sameEntry } from '../guard/registry.ts'
import { copyFile, linkFile, recoverTransfers, renameFile, sameBytes } from '../guard/transfer.ts'
import type { Resume } from '../io/resume.ts'
import { type Inspection, inspect, recordVerdicts, type TorrentData } from './inspect.ts'
import { detach, forgetLostPieces } from './place.ts'
import { findUsers, isTorrentData, type KeptFile, transferOwnership } from './release.ts'

/**
 * | action    | what happens                                                                   |
 * | retarget  | Only the record changes: there is no source, or the target is the same file.   |
 * | reuse     | The target already has the same bytes. It is adopted.                          |
 * | move      | The file is renamed, or copied and then deleted.                               |
 * | duplicate | The source stays for its other users. The target is a hard link or a copy.     |
 * | detach    | The source is not the torrent's data and stays. Its verified pieces are copied. |
 */
type Step = {
  readonly file: number
  readonly target: Location
  readonly action: 'retarget' | 'reuse' | 'move' | 'duplicate' | 'detach'
  readonly users: readonly FileUser[]
  /**
   * Set if the target already has the same bytes and no torrent needs the downloaded source, which is
   * deleted.
   */
  readonly isRedundant?: boolean
  /** For the action `duplicate`: why the source file is kept at its old location. */
  readonly reason?: KeptFile['reason']
}

/** Unit of `st_blocks` in stat(2). */
const STAT_BLOCK_BYTES = 512

/**
 * Moves the files of a closed torrent below `root`, and returns the files that also stay at the old location.
 * `onPlanned` is called once the move is known to be possible, before the first file is touched. Calling this
 * function again finishes an interrupted move.
 */
export async function moveFiles(
  data: TorrentData,
  root: string,
  onPlanned: () => Promise<void>,
): Promise<KeptFile[]> {
  const { ledger } = data
  const { registry } = data.disk
  try {
    await registry.boundary.createRoot(root)
    if (!ledger.placed) {
      ledger.files = []
      await onPlanned()
      return []
    }
    await recoverTransfers(ledger)
    const current = ledger.files.map(({ path }) => path.split(sep))
    const paths = adaptPaths(current, await nameRulesAt(root, current)).map((path) => path.join(sep))
    registry.beginMove(ledger, root, paths)
    // Moves to one directory run one at a time, so that torrents that share files see each other's results.
    return await registry.exclusive(`move to ${root}`, () =>
      relocate(data, root, new Map(paths.entries()), onPlanned),
    )
  } finally {
    registry.endMove(ledger)
  }
}

/**
 * Returns the path that a file gets under a new `name`. Throws EINVAL or EEXIST if it cannot have that name.
 */
export async function renamedPath(
  root: string,
  paths: readonly string[],
  file: number,
  name: string,
): Promise<string> {
  const path = join(dirname(paths[file]!), name)
  const others = paths.filter((_, other) => other !== file)
  const rules = await nameRulesAt(root, [
    ...others.map((other) => other.split(sep)),
    [...paths[file]!.split(sep).slice(0, -1), name],
  ])
  if (safeName(name, rules) !== name)
    throw failure(
      'EINVAL',
      `cannot use ${JSON.stringify(name)} as a file name here; ${JSON.stringify(safeName(name, rules))} would work`,
    )
  if (path === paths[file]) return path
  const taken = new Set(others.flatMap((other) => [other, ...parentsOf(other)]).map(rules.fold))
  if (taken.has(rules.fold(path)) || (await exists(join(root, path))))
    throw failure('EEXIST', `cannot rename to ${join(root, path)}: the name is taken; choose another one`)
  return path
}

/**
 * Renames one file of a closed torrent within its directory. The result lists the file if it also remains
 * under its old name.
 */
export async function renameTorrentFile(data: TorrentData, file: number, name: string): Promise<KeptFile[]> {
  const { ledger } = data
  await recoverTransfers(ledger)
  const path = await renamedPath(
    ledger.root,
    ledger.files.map((record) => record.path),
    file,
    name,
  )
  return await relocate(data, ledger.root, new Map([[file, path]]), async () => {})
}

async function relocate(
  data: TorrentData,
  root: string,
  targets: ReadonlyMap<number, string>,
  onPlanned: () => Promise<void>,
): Promise<KeptFile[]> {
  const { ledger } = data
  const inspection = await inspect(data)
  const steps = await plan(data, inspection, root, targets)
  await checkSpace(ledger, inspection, steps, root)
  await onPlanned()
  ledger.setRoot(root)
  for (const { file, target, action } of steps)
    if (action === 'move' || action === 'duplicate') ledger.update(file, { transfer: target })
  await recordVerdicts(data, inspection)
  const saved = await forgetLostPieces(data, inspection)
  const stamps = [...(saved?.stamps ?? [])]
  const unverified = new Set(saved?.unverified)
  const mover = new Mover(data, inspection, steps)
  try {
    for (const step of steps) {
      const { file, action } = step
      const known = hasSavedPieces(data, saved, inspection, file) ? inspection.states[file] : stamps[file]
      const isTrusted = action !== 'detach' && isUnchanged(known ?? null, await fileAt(ledger.pathOf(file)))
      const copied = await mover.perform(step)
      if (isTrusted) stamps[file] = await fileAt(ledger.pathOf(file))
      if (copied && isComplete(data, inspection, file)) unverified.add(file)
    }
    await mover.finish()
  } finally {
    await recoverTransfers(ledger)
    await ledger.commit()
    if (saved !== null) await data.save({ ...withVerifiedPieces(saved, inspection), stamps, unverified })
  }
  return mover.kept
}

/**
 * True if the file still has all pieces that the resume data lists, so that its current metadata can be saved
 * as trusted.
 */
function hasSavedPieces(
  { layout, ledger }: TorrentData,
  saved: Resume | null,
  { have }: Inspection,
  file: number,
): boolean {
  if (saved === null || file === ledger.partsFile) return false
  const { first, last } = layout.piecesOf(file) ?? { first: 0, last: -1 }
  for (let piece = first; piece <= last; piece++)
    if (hasBit(saved.have, piece) && !hasBit(have, piece)) return false
  return true
}

/**
 * Adds the pieces that an inspection has verified to the resume data. Pieces that now fail stay listed, so
 * that the next start reports the loss.
 */
const withVerifiedPieces = (saved: Resume, { have }: Inspection): Resume => ({
  ...saved,
  have: saved.have.map((byte, index) => byte | have[index]!),
  partial: new Map(saved.partial.entries().filter(([piece]) => !hasBit(have, piece))),
})

/** Decides how each file gets to its target. Throws EEXIST, ENOENT or EACCES if a file cannot be moved. */
async function plan(
  data: TorrentData,
  inspection: Inspection,
  root: string,
  targets: ReadonlyMap<number, string>,
): Promise<Step[]> {
  const { ledger, disk, signal } = data
  const paths = new Paths(ledger, disk.registry)
  const allUsers = await findUsers(data, inspection)
  const actionFor = async (file: number, target: Location): Promise<Step['action']> => {
    const [record, source] = [ledger.files[file]!, inspection.states[file]!]
    const [from, to] = [ledger.pathOf(file), fullPath(target)]
    // Waits for a torrent that began to create this file before the move reserved it.
    const existing = await disk.registry.exclusive(to, () => fileAt(to))
    if (source === null) {
      const isLost = inspection.verdicts[file] === 'missing' && existing === null
      if (isLost && (await directoryId(record.root)) === null)
        throw failure(
          'ENOENT',
          `cannot move ${from}: its directory is missing, and ${to} does not exist. Connect the disk first`,
        )
      return 'retarget'
    }
    const isAlias = existing !== null && sameInode(source, existing)
    if (isAlias && source.symlink === existing.symlink && (await sameEntry(from, to, source)))
      return 'retarget'
    if (!isTorrentData(data, inspection, file) && inspection.verdicts[file] !== 'changed') return 'detach'
    if (isAlias || (existing?.sizeBytes === source.sizeBytes && (await sameBytes(from, to, signal))))
      return 'reuse'
    if (await exists(to))
      throw failure(
        'EEXIST',
        `cannot move to ${to}: another file has that name. Move it away or choose another directory`,
      )
    const blocked = await paths.blockedDirectory(target)
    if (blocked !== null)
      throw failure(
        'EACCES',
        `cannot move into ${join(root, blocked)}: it is not a directory that the agent may write to`,
      )
    return 'move'
  }
  const steps: Step[] = []
  for (const [file, path] of targets) {
    const target = { root, path }
    if (ledger.pathOf(file) === fullPath(target)) continue
    const step = { file, target, action: await actionFor(file, target), users: allUsers.get(file) ?? [] }
    const reason = step.action === 'move' ? await reasonToKeepSource(data, paths, step) : null
    if (reason !== null) steps.push({ ...step, action: 'duplicate', reason })
    else
      steps.push({
        ...step,
        isRedundant: step.action === 'reuse' && (await isRedundant(data, inspection, paths, step)),
      })
  }
  // A symbolic link may point at another file of the torrent, so it is followed before that file moves.
  return steps.sort((a, b) => Number(a.action === 'move') - Number(b.action === 'move'))
}

/** Returns why a file must not be taken from its place, or null if it can be. */
async function reasonToKeepSource(
  { ledger }: TorrentData,
  paths: Paths,
  { file, users }: Step,
): Promise<KeptFile['reason'] | null> {
  const record = ledger.files[file]!
  if (users.length > 0) return 'shared'
  if ((await paths.crossesLink(record)) || !(await paths.isInAllowedDirectory(record))) return 'symlink'
  return (await isWritablePath(dirname(fullPath(record)))) ? null : 'readonly'
}

/**
 * True if a source file can be deleted because its target already has the same bytes. The target must be
 * known to survive that: it is a second hard link, or a copy that the agent made for another torrent.
 */
async function isRedundant(
  data: TorrentData,
  inspection: Inspection,
  paths: Paths,
  step: Step,
): Promise<boolean> {
  const { file, target } = step
  if (inspection.verdicts[file] !== 'created' || (await reasonToKeepSource(data, paths, step)) !== null)
    return false
  const existing = await fileAt(fullPath(target))
  if (existing === null || (await paths.crossesLink(target))) return false
  if (sameInode(inspection.states[file]!, existing)) return true
  return data.disk.registry.ledgers
    .values()
    .some(({ files }) =>
      files.some(
        (record) =>
          record.role === 'created' && record.id === existing.id && fullPath(record) === fullPath(target),
      ),
    )
}

/** Throws if the target is not writable, or ENOSPC if the files from other file systems do not fit. */
async function checkSpace(
  ledger: Ledger,
  { states }: Inspection,
  steps: readonly Step[],
  root: string,
): Promise<void> {
  const transfers = steps.filter(({ action }) => action === 'move' || action === 'duplicate')
  if (transfers.length === 0) return
  await access(root, constants.W_OK)
  const { dev } = await stat(root, { bigint: true })
  let neededBytes = 0
  for (const { file } of transfers)
    if (states[file]!.device !== dev)
      neededBytes += STAT_BLOCK_BYTES * (await stat(ledger.pathOf(file))).blocks
  const { bavail, bsize, blocks } = await statfs(root)
  // Some file systems report no size at all.
  if (blocks > 0 && neededBytes > bavail * bsize)
    throw failure(
      'ENOSPC',
      `cannot move to ${root}: the files need ${neededBytes} bytes, but only ${bavail * bsize} are free`,
    )
}

const isComplete = ({ layout, ledger }: TorrentData, { have }: Inspection, file: number): boolean =>
  file !== ledger.partsFile && layout.piecesOf(file) !== null && layout.hasAllPieces(file, have)

function wasCreatedByTorrent({ ledger, file }: FileUser, state: FileState): boolean {
  const record = ledger.files[file]
  return record?.role === 'created' && hasId(state, record.id)
}

/** Carries out the planned steps of a move or rename, one file at a time. */
class Mover {
  readonly kept: KeptFile[] = []
  private readonly data: TorrentData
  private readonly inspection: Inspection
  private readonly paths: Paths
  private readonly vacatedLocations: Location[] = []
  private readonly directoriesToSync = new Set<string>()
  private readonly totalBytes: number
  private copiedBytes = 0

  constructor(data: TorrentData, inspection: Inspection, steps: readonly Step[]) {
    this.data = data
    this.inspection = inspection
    this.paths = new Paths(data.ledger, data.disk.registry)
    this.totalBytes = steps.reduce(
      (sum, { file }) => sum + Number(inspection.states[file]?.sizeBytes ?? 0),
      0,
    )
  }

  /** Moves, links or copies one file as planned. Returns true if the file was copied in full. */
  async perform(step: Step): Promise<boolean> {
    const { file, target, action } = step
    const { ledger, signal } = this.data
    const [record, path] = [ledger.files[file]!, ledger.pathOf(file)]
    signal.throwIfAborted()
    if (action === 'move' || action === 'duplicate')
      return await this.transfer(step, this.inspection.states[file]!)
    if (action === 'retarget') {
      // If the file is already at the target, the user has moved or linked its directories. Those that the
      // agent created stay recorded as its own.
      for (const parent of (await exists(fullPath(target))) ? parentsOf(record.path) : [])
        if (ledger.directories.has(join(record.root, parent))) ledger.addDirectory(join(target.root, parent))
      ledger.update(file, target)
    } else if (action === 'reuse') {
      ledger.update(file, { ...target, role: record.role === 'published' ? 'published' : 'adopted' })
      if (step.isRedundant && isUnchanged(this.inspection.states[file]!, await fileAt(path))) {
        ledger.update(file, { role: 'created', id: (await fileAt(fullPath(target)))?.id })
        await ledger.sync()
        await unlink(path)
      } else this.kept.push({ path, reason: 'duplicate' })
    } else {
      ledger.update(file, { role: 'none' })
      await detach(this.data, this.inspection, file, await this.paths.freePath(file, target))
      this.kept.push({ path, reason: 'modified' })
    }
    return false
  }

  /** Makes the new names durable and removes the directories that the move has emptied. */
  async finish(): Promise<void> {
    for (const directory of this.directoriesToSync) await syncFolder(directory)
    await this.paths.removeEmptyDirectories(this.vacatedLocations, this.data.ledger.root)
  }

  private async transfer({ file, target, action, users, reason }: Step, state: FileState): Promise<boolean> {
    const { ledger, signal, progress } = this.data
    const record = ledger.files[file]!
    await this.paths.createDirectories(target)
    await ledger.flush()
    // Pass the source's ownership to the other torrents first, because after a crash this torrent may no
    // longer know the source's path.
    if (action === 'duplicate' && record.role === 'created')
      for (const newOwner of transferOwnership(ledger, state, users)) await newOwner.flush()
    this.directoriesToSync.add(dirname(fullPath(target)))
    // A hard link to an incomplete file would let two torrents write to it without knowing of each other.
    const mayLink = isComplete(this.data, this.inspection, file)
    // A link to, or copy of, a file that another torrent downloaded also counts as created by the agent. That
    // role is stored together with the transfer, so that a crash cannot lose it.
    const isInherited = record.role === 'adopted' && users.some((user) => wasCreatedByTorrent(user, state))
    if (isInherited) {
      ledger.update(file, { inherited: true, ...(mayLink && { role: 'created' }) })
      await ledger.flush()
    }
    const done =
      action === 'move'
        ? await renameFile(ledger, file, target)
        : mayLink && (await linkFile(ledger, file, target))
    const onBytes = (count: number): void => progress((this.copiedBytes += count), this.totalBytes)
    if (!done)
      await copyFile(ledger, file, target, {
        role: isInherited ? 'created' : record.role,
        deleteSource: action === 'move',
        signal,
        onBytes,
      })
    if (action === 'duplicate') this.kept.push({ path: fullPath(record), reason: reason! })
    else if (record.role !== 'created') this.vacatedLocations.push(record)
    return !done
  }
}
