// The directories in which torrents may write. Directories are compared by device and inode, so a symbolic
// link or a second mount does not hide where a path leads.

import { mkdir, realpath } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryId, failure } from '../fs/file-state.ts'

/**
 * Where a path lies: in a directory that torrents may use (`allowed`), in the agent's own data directory
 * (`reserved`), or anywhere else (`outside`).
 */
export type Zone = 'allowed' | 'reserved' | 'outside'

export class Boundary {
  private readonly allowed: readonly string[]
  private readonly reserved: readonly string[]

  constructor(allowed: readonly string[] = [], reserved: readonly string[] = []) {
    this.allowed = allowed
    this.reserved = reserved
  }

  /**
   * Returns the zone of a path, which need not exist. The nearest configured ancestor decides, so a download
   * directory inside the data directory is allowed. `root` is a torrent's own directory: it stays allowed
   * after the configuration changes, unless it is reserved or a link leads to it from an allowed directory.
   */
  async zoneOf(path: string, root?: string): Promise<Zone> {
    const [allowed, reserved] = await Promise.all([idsOf(this.allowed), idsOf(this.reserved)])
    const ancestors = await ancestorIds(path)
    for (const id of ancestors) {
      if (reserved.includes(id)) return 'reserved'
      if (allowed.includes(id)) return 'allowed'
    }
    if (root === undefined) return 'outside'
    if (path !== root && !ancestors.includes((await directoryId(root)) ?? '')) return 'outside'
    // The torrent's directory resolves to a place outside the allowed directories. Reject it if its
    // unresolved path is inside one, because a symbolic link then leads out.
    return (await idsOf(withAncestors(root))).some((id) => allowed.includes(id)) ? 'outside' : 'allowed'
  }

  /** Creates a torrent's own directory if it is missing. Throws EACCES if a link would put it outside. */
  async createRoot(root: string): Promise<void> {
    if ((await directoryId(root)) !== null) return
    if ((await this.zoneOf(root, root)) === 'outside')
      throw failure('EACCES', `cannot create ${root}: a symbolic link leads out of the allowed directories`)
    await mkdir(root, { recursive: true })
  }

  /** True if `path` is, or contains, a directory that is reserved for the agent's own state. */
  async containsReserved(path: string): Promise<boolean> {
    const id = await directoryId(path)
    if (id === null) return false
    for (const directory of this.reserved) if ((await ancestorIds(directory)).includes(id)) return true
    return false
  }
}

const idsOf = async (paths: readonly string[]): Promise<string[]> =>
  (await Promise.all(paths.map(directoryId))).filter((id) => id !== null)

/** Returns the IDs of the existing directories on the resolved path, innermost first. */
async function ancestorIds(path: string): Promise<string[]> {
  const resolved = await realpath(path).catch(() => null)
  if (resolved === null) return dirname(path) === path ? [] : await ancestorIds(dirname(path))
  return await idsOf(withAncestors(resolved))
}

const withAncestors = (path: string): string[] =>
  dirname(path) === path ? [path] : [path, ...withAncestors(dirname(path))]
