// The directories in which torrents may write. Directories are compared by device and inode, so a symbolic
// link or a second mount does not hide where a path leads.

import { mkdir, realpath } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryIdOf, errnoError } from '../fs/file-state.ts'

/**
 * Where a path lies: in a directory that torrents may use (`allowed`), in the agent's own data directory
 * (`reserved`), or anywhere else (`outside`).
 */
export type PathAccessZone = 'allowed' | 'reserved' | 'outside'

export class WriteBoundary {
  private readonly allowedDirs: readonly string[]
  private readonly agentDataDirs: readonly string[]
  private readonly publishDir: string | null

  constructor(
    allowed: readonly string[] = [],
    reserved: readonly string[] = [],
    publishDir: string | null = null,
  ) {
    this.publishDir = publishDir
    this.allowedDirs = allowed
    this.agentDataDirs = reserved
  }

  /**
   * Returns the zone of a path, which need not exist. The nearest configured ancestor decides, so a download
   * directory inside the data directory is allowed. `root` is a torrent's own directory: it stays allowed
   * after the configuration changes, unless it is reserved or a link leads to it from an allowed directory.
   * The publish directory is `outside`, except for a torrent that was added there before it was one.
   */
  async accessZoneOf(path: string, root?: string): Promise<PathAccessZone> {
    if ((await this.isInPublishDir(path)) && !(root !== undefined && (await this.isInPublishDir(root))))
      return 'outside'
    const [allowed, reserved] = await Promise.all([
      directoryIdsOf(this.allowedDirs),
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
    return (await directoryIdsOf(withAncestors(root))).some((id) => allowed.includes(id))
      ? 'outside'
      : 'allowed'
  }

  /**
   * Creates a torrent's download directory if it is missing. Throws EACCES if a symbolic link would put it
   * outside the allowed directories.
   */
  async createDownloadDir(root: string): Promise<void> {
    if ((await directoryIdOf(root)) !== null) return
    if ((await this.accessZoneOf(root, root)) === 'outside')
      throw errnoError(
        'EACCES',
        `cannot create ${root}: a symbolic link leads out of the allowed directories`,
      )
    await mkdir(root, { recursive: true })
  }

  /** True if `path`, which need not exist, is or lies in the directory of `--publish-dir`. */
  async isInPublishDir(path: string): Promise<boolean> {
    const id = this.publishDir === null ? null : await directoryIdOf(this.publishDir)
    return id !== null && (await ancestorIdsOf(path)).includes(id)
  }

  /** True if `path` is, or contains, a directory that is reserved for the agent's own state. */
  async containsAgentDataDir(path: string): Promise<boolean> {
    const id = await directoryIdOf(path)
    if (id === null) return false
    for (const directory of this.agentDataDirs) if ((await ancestorIdsOf(directory)).includes(id)) return true
    return false
  }
}

const directoryIdsOf = async (paths: readonly string[]): Promise<string[]> =>
  (await Promise.all(paths.map(directoryIdOf))).filter((id) => id !== null)

/** Returns `DEVICE INODE` of each existing directory on the path after resolving links, innermost first. */
async function ancestorIdsOf(path: string): Promise<string[]> {
  const resolved = await realpath(path).catch(() => null)
  if (resolved === null) return dirname(path) === path ? [] : await ancestorIdsOf(dirname(path))
  return await directoryIdsOf(withAncestors(resolved))
}

const withAncestors = (path: string): string[] =>
  dirname(path) === path ? [path] : [path, ...withAncestors(dirname(path))]
