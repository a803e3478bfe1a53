// The directories in which torrents may write. Directories are compared by device and inode, so a symbolic
// link or a second mount does not hide where a path leads.

import { realpath } from 'node:fs/promises'
import { dirname } from 'node:path'
import { directoryId } from '../fs/file-state.ts'

/** `reserved` is the agent's own state. `outside` is everything that the user did not allow. */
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
   * after the configuration changes, unless it is reserved.
   */
  async zoneOf(path: string, root?: string): Promise<Zone> {
    const [allowed, reserved] = await Promise.all([idsOf(this.allowed), idsOf(this.reserved)])
    const ancestors = await ancestorIds(path)
    for (const id of ancestors) {
      if (reserved.includes(id)) return 'reserved'
      if (allowed.includes(id)) return 'allowed'
    }
    return root !== undefined && ancestors.includes((await directoryId(root)) ?? '') ? 'allowed' : 'outside'
  }

  /** True if `path` is a reserved directory or contains one. */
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
  const real = await realpath(path).catch(() => null)
  if (real === null) return dirname(path) === path ? [] : await ancestorIds(dirname(path))
  const paths = [real]
  for (let at = real; dirname(at) !== at; at = dirname(at)) paths.push(dirname(at))
  return await idsOf(paths)
}
