// Finds, creates and removes the directories and free names that a torrent's files need.

import { constants } from 'node:fs'
import { access, lstat, mkdir, realpath, rmdir, unlink } from 'node:fs/promises'
import { basename, dirname, join, sep } from 'node:path'
import { directoryId, exists, failure, fileAt, hasId } from '../fs/file-state.ts'
import { numbered } from '../fs/names.ts'
import { fullPath, type Ledger, type Location } from './ledger.ts'
import { parentsOf, type Registry, Reservations, topOf } from './registry.ts'

/** Path operations for one torrent. An instance caches what it learns, so it serves one operation or run. */
export class Paths {
  private readonly ledger: Ledger
  private readonly registry: Registry
  /** The download directories of the torrent's files when this object was created. */
  private readonly roots: ReadonlySet<string>
  /** The paths that this torrent's files use. Computed on first use. */
  private ownReservations: Reservations | null = null
  private readonly otherReservationsByTopPath = new Map<string, Promise<Reservations>>()
  /** Caches, by resolved path, whether torrents may write in a directory. */
  private readonly isAllowedByDirectory = new Map<string, boolean>()

  constructor(ledger: Ledger, registry: Registry) {
    this.ledger = ledger
    this.registry = registry
    this.roots = new Set(ledger.files.map(({ root }) => root))
  }

  /** True if the directory of a file exists and, after following links, is one that torrents may change. */
  async isInAllowedDirectory(location: Location): Promise<boolean> {
    return await this.isAllowed(dirname(fullPath(location)), location.root)
  }

  /** True if the file is in an allowed directory and its permissions let the agent write it. */
  async mayWrite(location: Location): Promise<boolean> {
    return (await isWritablePath(fullPath(location))) && (await this.isInAllowedDirectory(location))
  }

  /** True if a symbolic link lies on the way from the root to the file. */
  async crossesLink({ root, path }: Location): Promise<boolean> {
    return (await realpath(join(root, path))) !== join(await realpath(root), path)
  }

  /**
   * Returns the first directory of a file's path that cannot be used, or null. Such a directory is a file, a
   * dangling link, or leads out of the allowed directories.
   */
  async blockedDirectory({ root, path }: Location): Promise<string | null> {
    for (const parent of parentsOf(path)) {
      const directory = join(root, parent)
      if (!(await exists(directory))) return null
      if (!(await this.isAllowed(directory, root))) return parent
    }
    return null
  }

  /**
   * Returns `wanted` if that path is free. Otherwise it adds a suffix such as ` (2)` to the file name, or to
   * the directory name that is blocked.
   */
  async freePath(file: number, wanted: Location): Promise<Location> {
    const { root } = wanted
    if (this.ownReservations === null) {
      this.ownReservations = new Reservations()
      for (const record of this.ledger.files) this.ownReservations.add(record.path)
    }
    let { path } = wanted
    const moves = this.registry.moveTargetsOfOthers(this.ledger)
    const blockedAt = async (path: string): Promise<string | null> =>
      (await this.blockedDirectory({ root, path })) ??
      parentsOf(path).find((parent) => moves.some((targets) => targets.hasFile(join(root, parent)))) ??
      null
    const blocked = await blockedAt(path)
    if (blocked !== null) {
      const rest = wanted.path.slice(blocked.length)
      for (let number = 2; (await blockedAt(path)) !== null; number++)
        path = join(dirname(blocked), numbered(basename(blocked), number, false), rest)
    }
    const base = path
    for (let number = 2; ; number++) {
      const isReserved =
        (path !== this.ledger.files[file]!.path && this.ownReservations.has(path)) ||
        moves.some((targets) => targets.has(join(root, path))) ||
        (await this.reservedByOthers(root, path))
      if (!isReserved && !(await exists(join(root, path)))) {
        this.ownReservations.add(path)
        return { root, path }
      }
      path = join(dirname(base), numbered(basename(base), number, true))
    }
  }

  /**
   * Creates and records the missing directories above a file. Throws EACCES if one of them is not allowed.
   */
  async createDirectories(location: Location): Promise<void> {
    if (await this.isInAllowedDirectory(location)) return
    const { root, path } = location
    for (const parent of ['', ...parentsOf(path)]) {
      const directory = join(root, parent)
      if (parent !== '' && (await createDirectory(directory))) this.ledger.addDirectory(directory)
      if (!(await this.isAllowed(directory, root)))
        throw failure('EACCES', `cannot write to ${directory}: it is missing or not an allowed directory`)
    }
  }

  /**
   * Removes empty directories, deepest first: those that the agent created, and those above the files in
   * `vacated`, which the user asked to move or delete. The directory `keep` stays, and so do those that other
   * torrents need.
   */
  async removeEmptyDirectories(vacated: readonly Location[], keep?: string): Promise<void> {
    const directories = new Set(this.ledger.directories)
    for (const { root, path } of vacated)
      for (const parent of parentsOf(path)) directories.add(join(root, parent))
    for (const directory of [...directories].sort((a, b) => b.length - a.length)) {
      const root = this.roots.values().find((root) => directory.startsWith(root + sep)) ?? this.ledger.root
      const mayRemove = directory !== keep && (await this.isAllowed(dirname(directory), root))
      if (mayRemove && !this.registry.othersNeedDirectory(this.ledger, directory))
        await rmdir(directory).catch(() => {})
      if (!(await lstat(directory).catch(() => null))?.isDirectory())
        this.ledger.directories.delete(directory)
    }
  }

  private async reservedByOthers(root: string, path: string): Promise<boolean> {
    const top = topOf(path)
    const reserved = this.otherReservationsByTopPath.getOrInsertComputed(join(root, top), () =>
      this.registry.reservedPaths(this.ledger, root, top),
    )
    return (await reserved).has(path)
  }

  private async isAllowed(directory: string, root: string): Promise<boolean> {
    const resolved = await realpath(directory).catch(() => null)
    if (resolved === null) return false
    const known = this.isAllowedByDirectory.get(resolved)
    if (known !== undefined) return known
    if ((await directoryId(resolved)) === null) return false
    const allowed = (await this.registry.boundary.zoneOf(resolved, root)) === 'allowed'
    this.isAllowedByDirectory.set(resolved, allowed)
    return allowed
  }
}

/**
 * Deletes the parts file, which holds fragments of skipped files, and its directory if that is then empty.
 */
export async function deletePartsFile(ledger: Ledger): Promise<void> {
  const record = ledger.files[ledger.partsFile]
  if (record === undefined || record.role === 'none') return
  const path = ledger.pathOf(ledger.partsFile)
  const now = await fileAt(path)
  if (now === null || now.symlink || !(record.role === 'legacy' || hasId(now, record.id))) return
  await unlink(path)
  ledger.update(ledger.partsFile, { role: 'none', id: undefined })
  await rmdir(dirname(path)).catch(() => {})
}

/** False if permissions or a read-only mount forbid changes to a file or directory. */
export const isWritablePath = (path: string): Promise<boolean> =>
  access(path, constants.W_OK).then(
    () => true,
    () => false,
  )

/** Creates a directory. Returns false if the name is already taken. */
const createDirectory = (path: string): Promise<boolean> =>
  mkdir(path).then(
    () => true,
    (error: NodeJS.ErrnoException) => {
      if (error.code !== 'EEXIST') throw error
      return false
    },
  )
