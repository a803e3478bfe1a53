// The directories in which torrents may write, and the disks that hold them. Directories are compared by
// device and inode, so a symbolic link or a second mount does not hide where a path leads.

import { basename, dirname, join, resolve } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { shareCalls } from '@skep/runtime/concurrency.ts'
import type { StateDatabase } from '../database/database.ts'
import { mkdir, realpath } from '../fs/calls.ts'
import { directoryIdOf, errnoError } from '../fs/file-state.ts'
import { isWithin, listMountPoints } from '../fs/mount-points.ts'
import { put } from '../schema/keys.ts'
import { DataUnavailableError } from './errors.ts'

/** How long to wait for allowed directories that an operation does not name. Their disks may not respond. */
const RESOLVE_TIMEOUT_MS = 2000

/**
 * Where a path lies: in a directory that torrents may use (`allowed`), in the agent's own data directory
 * (`reserved`), or anywhere else (`outside`).
 */
export type PathAccessZone = 'allowed' | 'reserved' | 'outside'

export class WriteBoundary {
  readonly allowedDirs: readonly string[]
  /** Where the directories that the user has named led when they were last resolved. */
  readonly realDirs = new Map<string, string>()
  private readonly agentDataDirs: readonly string[]
  private readonly publishDir: string | null
  private pendingResolution: Promise<void> | null = null
  /** The mount points that the agent has seen above or below its directories. */
  private knownDisks: string[] = []
  private database: StateDatabase | undefined

  constructor(
    allowed: readonly string[] = [],
    reserved: readonly string[] = [],
    publishDir: string | null = null,
  ) {
    this.publishDir = publishDir
    this.allowedDirs = [...new Set(allowed.map((dir) => resolve(dir)))]
    this.agentDataDirs = reserved
  }

  /** Loads the known disks from the database, which also receives later changes. */
  async load(database: StateDatabase): Promise<void> {
    this.database = database
    this.knownDisks = (await database.get('mount-points'))?.match(/.+/g) ?? []
    await this.resolveAllowedDirs()
  }

  /** Returns the known mount points above `root` that have no disk now. */
  missingDisksOf(root: string, mounted = listMountPoints()): string[] {
    return this.knownDisks.filter((disk) => isWithin(root, disk) && !mounted.includes(disk))
  }

  /**
   * Throws `DataUnavailableError` if `root` is on a known disk that is not mounted, so that files would fill
   * the parent file system. With `forgetsMissingDisk`, that disk is forgotten instead.
   */
  async requireDisk(root: string, forgetsMissingDisk = false): Promise<void> {
    const mounted = listMountPoints()
    const dirs = [root, ...this.allowedDirs.map((dir) => this.realDirOf(dir))]
    const used = mounted.filter((disk) => dirs.some((dir) => isWithin(dir, disk) || isWithin(disk, dir)))
    const missing = this.missingDisksOf(root, mounted)
    const before = this.knownDisks.join('\n')
    this.knownDisks = [...new Set([...this.knownDisks, ...used])].filter(
      (disk) => !(forgetsMissingDisk && missing.includes(disk)),
    )
    const text = this.knownDisks.join('\n')
    if (text !== before) this.database?.writeInBackground([put('mount-points', text)])
    if (missing.length > 0 && !forgetsMissingDisk)
      throw new DataUnavailableError(
        'other',
        `cannot write to ${root}: the disk at ${missing[0]} is not mounted. Connect it. If it is gone for good, run skep agent verify --keep-both on a torrent in that directory`,
        missing,
      )
  }

  /**
   * Returns the allowed directories that contain `path` after resolving symbolic links. It accesses the other
   * ones only if it finds none, because their disks may not respond.
   */
  async allowedDirsContaining(path: string): Promise<string[]> {
    const resolved = await realPathOf(path)
    const contains = (dir: string): boolean => isWithin(resolved, this.realDirOf(dir))
    await this.resolveDirs(this.allowedDirs.filter((dir) => isWithin(path, dir) || contains(dir)))
    if (!this.allowedDirs.some(contains)) await this.resolveAllowedDirs()
    return this.allowedDirs.filter(contains)
  }

  realDirOf(dir: string): string {
    return this.realDirs.get(dir) ?? dir
  }

  async resolveDirs(dirs: Iterable<string>): Promise<void> {
    for (const dir of dirs) this.realDirs.set(dir, await realPathOf(dir))
  }

  /** Only one resolution runs at a time, so unresponsive disks block at most one of Node's I/O threads. */
  private resolveAllowedDirs(): Promise<void> {
    return (this.pendingResolution ??= Promise.race([
      this.resolveDirs(this.allowedDirs).then(() => {
        this.pendingResolution = null
      }),
      sleep(RESOLVE_TIMEOUT_MS, undefined, { ref: false }),
    ]))
  }

  /**
   * Returns the zone of a path, which need not exist. The nearest configured ancestor decides, so a download
   * directory inside the data directory is allowed. `root` is a torrent's own directory: it stays allowed
   * after the configuration changes, unless it is reserved or a link leads to it from an allowed directory.
   * The publish directory is `outside`, except for a torrent that was added there before it was one.
   */
  readonly accessZoneOf = shareCalls(async (path: string, root?: string): Promise<PathAccessZone> => {
    if ((await this.isInPublishDir(path)) && !(root !== undefined && (await this.isInPublishDir(root))))
      return 'outside'
    const [allowed, reserved] = await Promise.all([
      this.allowedDirsContaining(path).then(directoryIdsOf),
      directoryIdsOf(this.agentDataDirs),
    ])
    const ancestors = await ancestorIdsOf(path)
    for (const id of ancestors) {
      if (reserved.includes(id)) return 'reserved'
      if (allowed.includes(id)) return 'allowed'
    }
    if (root === undefined) return 'outside'
    if (path !== root && !ancestors.includes((await directoryIdOf(root)) ?? '')) return 'outside'
    // The torrent's directory resolves to a place outside the allowed directories. That is accepted, unless
    // its unresolved path is inside an allowed directory, which means that a symbolic link escapes from it.
    for (const dir of withAncestors(root))
      if ((await this.allowedDirsContaining(dir)).length > 0) return 'outside'
    return 'allowed'
  })

  /**
   * Creates a torrent's download directory if it is missing. Throws EACCES if a symbolic link would put it
   * outside the allowed directories, and what `requireDisk` throws.
   */
  readonly createDownloadDir = shareCalls(
    async (root: string, forgetsMissingDisk?: boolean): Promise<void> => {
      await this.requireDisk(root, forgetsMissingDisk)
      if ((await directoryIdOf(root)) !== null) return
      if ((await this.accessZoneOf(root, root)) === 'outside')
        throw errnoError(
          'EACCES',
          `cannot create ${root}: an allowed directory is missing, or a symbolic link leads out of it`,
        )
      await mkdir(root, { recursive: true })
    },
  )

  /** True if `path`, which need not exist, is or lies in the directory of `--publish-dir`. */
  async isInPublishDir(path: string): Promise<boolean> {
    const id = this.publishDir === null ? null : await directoryIdOf(this.publishDir)
    return id !== null && (await ancestorIdsOf(path)).includes(id)
  }

  /** True if `path` is, or contains, a directory that is reserved for the agent's own state. */
  async containsAgentDataDir(path: string): Promise<boolean> {
    // Torrents that start together share these calls only if they come first.
    const ancestors = await Promise.all(this.agentDataDirs.map((directory) => ancestorIdsOf(directory)))
    const id = await directoryIdOf(path)
    return id !== null && ancestors.flat().includes(id)
  }
}

async function directoryIdsOf(paths: readonly string[]): Promise<string[]> {
  return (await Promise.all(paths.map((path) => directoryIdOf(path)))).filter((id) => id !== null)
}

/** Returns `DEVICE INODE` of each existing directory on the path after resolving links, innermost first. */
const ancestorIdsOf = shareCalls(async (path: string) =>
  directoryIdsOf(withAncestors(await realPathOf(path))),
)

/** Resolves the symbolic links in the part of `path` that exists. */
function realPathOf(path: string): Promise<string> {
  return realpath(path).catch(async () =>
    dirname(path) === path ? path : join(await realPathOf(dirname(path)), basename(path)),
  )
}

function withAncestors(path: string): string[] {
  return dirname(path) === path ? [path] : [path, ...withAncestors(dirname(path))]
}
