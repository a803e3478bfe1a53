// Finds, creates and removes the directories and free names that a torrent's files need.

import { constants } from 'node:fs'
import { basename, dirname, join, sep } from 'node:path'
import { access, lstat, mkdir, realpath, rmdir, unlink } from '../fs/calls.ts'
import { directoryIdOf, errnoError, exists, matchesStoredFileId, statRegularFile } from '../fs/file-state.ts'
import { withNumberSuffix } from '../fs/names.ts'
import { type FileLocation, fullPath, type OwnershipLedger } from './ledger.ts'
import { firstPathComponent, type LedgerRegistry, parentDirectoriesOf, ReservedPaths } from './registry.ts'

/**
 * Finds free file names and creates and removes directories for one torrent. It caches its checks, so use a
 * new instance for each move, removal or start.
 */
export class TorrentPathManager {
  private readonly ledger: OwnershipLedger
  private readonly registry: LedgerRegistry
  /** The download directories of the torrent's files when this object was created. */
  private readonly downloadDirs: ReadonlySet<string>
  /** The paths that this torrent's files use. Computed on first use. */
  private ownReservedPaths: ReservedPaths | null = null
  private readonly othersPathsByTopDir = new Map<string, Promise<ReservedPaths>>()
  /** Caches, by resolved path, whether torrents may write in a directory. */
  private readonly isAllowedByDirectory = new Map<string, boolean>()

  constructor(ledger: OwnershipLedger, registry: LedgerRegistry) {
    this.ledger = ledger
    this.registry = registry
    this.downloadDirs = new Set(ledger.files.map(({ root }) => root))
  }

  /** True if the directory of a file exists and, after following links, is one that torrents may change. */
  async isInAllowedDirectory(location: FileLocation): Promise<boolean> {
    return await this.isDirectoryAllowed(dirname(fullPath(location)), location.root)
  }

  /** True if the file is in an allowed directory and its permissions let the agent write it. */
  async mayWrite(location: FileLocation): Promise<boolean> {
    return (await isWritablePath(fullPath(location))) && (await this.isInAllowedDirectory(location))
  }

  /** True if a path component below the download directory is a symbolic link. */
  async pathContainsSymlink({ root, path }: FileLocation): Promise<boolean> {
    return (await realpath(join(root, path))) !== join(await realpath(root), path)
  }

  /**
   * Returns the first directory of a file's path that cannot be used, or null. Such a directory is a file, a
   * dangling link, or leads out of the allowed directories.
   */
  async firstUnusableDirectory({ root, path }: FileLocation): Promise<string | null> {
    for (const parent of parentDirectoriesOf(path)) {
      const directory = join(root, parent)
      if (!(await exists(directory))) return null
      if (!(await this.isDirectoryAllowed(directory, root))) return parent
    }
    return null
  }

  /**
   * Returns `wanted` if that path is free. Otherwise it adds a suffix such as ` (2)` to the file name, or to
   * the directory name that is blocked.
   */
  async reserveUnusedPath(file: number, wanted: FileLocation): Promise<FileLocation> {
    const { root } = wanted
    if (this.ownReservedPaths === null) {
      this.ownReservedPaths = new ReservedPaths()
      for (const record of this.ledger.files) this.ownReservedPaths.add(record.path)
    }
    let { path } = wanted
    const moves = this.registry.moveTargetsOfOthers(this.ledger)
    const blockedAt = async (path: string): Promise<string | null> =>
      (await this.firstUnusableDirectory({ root, path })) ??
      parentDirectoriesOf(path).find((parent) =>
        moves.some((targets) => targets.hasFile(join(root, parent))),
      ) ??
      null
    const blocked = await blockedAt(path)
    if (blocked !== null) {
      const rest = wanted.path.slice(blocked.length)
      for (let number = 2; (await blockedAt(path)) !== null; number++)
        path = join(dirname(blocked), withNumberSuffix(basename(blocked), number, false), rest)
    }
    const base = path
    for (let number = 2; ; number++) {
      const isReserved =
        (path !== this.ledger.files[file]!.path && this.ownReservedPaths.has(path)) ||
        moves.some((targets) => targets.has(join(root, path))) ||
        (await this.isReservedByOtherTorrent(root, path))
      if (!isReserved && !(await exists(join(root, path)))) {
        this.ownReservedPaths.add(path)
        return { root, path }
      }
      path = join(dirname(base), withNumberSuffix(basename(base), number, true))
    }
  }

  /**
   * Creates and records the missing directories above a file. Throws EACCES if one of them is not allowed.
   */
  async createDirectories(location: FileLocation): Promise<void> {
    if (await this.isInAllowedDirectory(location)) return
    const { root, path } = location
    for (const parent of ['', ...parentDirectoriesOf(path)]) {
      const directory = join(root, parent)
      if (parent !== '' && !(await exists(directory))) {
        // Record the directory first, so that it is still removed with the torrent after a crash.
        this.ledger.recordCreatedDirectory(directory)
        await this.ledger.writePendingChanges()
        await mkdir(directory).catch((error) => {
          if (error.code !== 'EEXIST') throw error
        })
      }
      if (!(await this.isDirectoryAllowed(directory, root)))
        throw errnoError('EACCES', `cannot write to ${directory}: it is missing or not an allowed directory`)
    }
  }

  /** Like `createDirectories`, but returns false if one of the directories cannot be used. */
  async tryCreateDirectories(location: FileLocation): Promise<boolean> {
    if (await this.isInAllowedDirectory(location)) return true
    if ((await this.firstUnusableDirectory(location)) !== null) return false
    await this.createDirectories(location)
    return true
  }

  /**
   * Removes empty directories, deepest first: those that the agent created, and the parents of the moved or
   * deleted files in `vacated`. The directory `keep` stays, and so do those that other torrents need.
   */
  async removeEmptyDirectories(vacated: readonly FileLocation[], keep?: string): Promise<void> {
    const directories = new Set(this.ledger.directories)
    for (const { root, path } of vacated)
      for (const parent of parentDirectoriesOf(path)) directories.add(join(root, parent))
    for (const directory of [...directories].sort((a, b) => b.length - a.length)) {
      const root =
        this.downloadDirs.values().find((root) => directory.startsWith(root + sep)) ?? this.ledger.root
      const mayRemove = directory !== keep && (await this.isDirectoryAllowed(dirname(directory), root))
      if (mayRemove && !this.registry.othersNeedDirectory(this.ledger, directory))
        await rmdir(directory).catch(() => {})
      if (!(await lstat(directory).catch(() => null))?.isDirectory()) this.ledger.forgetDirectory(directory)
    }
  }

  private async isReservedByOtherTorrent(root: string, path: string): Promise<boolean> {
    const top = firstPathComponent(path)
    const reserved = this.othersPathsByTopDir.getOrInsertComputed(join(root, top), () =>
      this.registry.pathsReservedByOthers(this.ledger, root, top),
    )
    return (await reserved).has(path)
  }

  private async isDirectoryAllowed(directory: string, root: string): Promise<boolean> {
    const resolved = await realpath(directory).catch(() => null)
    if (resolved === null) return false
    const known = this.isAllowedByDirectory.get(resolved)
    if (known !== undefined) return known
    if ((await directoryIdOf(resolved)) === null) return false
    const allowed = (await this.registry.boundary.accessZoneOf(resolved, root)) === 'allowed'
    this.isAllowedByDirectory.set(resolved, allowed)
    return allowed
  }
}

/**
 * Deletes the parts file, which holds fragments of skipped files, and its directory if that is then empty.
 */
export async function deletePartsFile(ledger: OwnershipLedger): Promise<void> {
  const record = ledger.files[ledger.partsFileIndex]
  if (record === undefined || record.role === 'none') return
  const path = ledger.pathOf(ledger.partsFileIndex)
  const now = await statRegularFile(path)
  if (now === null || now.isSymlink || !matchesStoredFileId(now, record.id)) return
  await unlink(path)
  ledger.updateFileRecord(ledger.partsFileIndex, { role: 'none', id: undefined })
  await rmdir(dirname(path)).catch(() => {})
}

/** False if permissions or a read-only mount forbid changes to a file or directory. */
export function isWritablePath(path: string): Promise<boolean> {
  return access(path, constants.W_OK).then(
    () => true,
    () => false,
  )
}
