// Restricts paths in commands to the download directory, the shared directories and their contents. Symbolic
// links are resolved before the check, which applies to all clients.

import type { Stats } from 'node:fs'
import { lstat, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import type { Folder } from '@skep/wire/agent/control.ts'
import { CommandError } from '../../api/auth/command-error.ts'
import { Boundary } from '../../storage/guard/boundary.ts'

/** Maximum number of entries in a directory listing. */
const MAX_LISTING_ENTRIES = 10_000

export class AllowedPaths {
  readonly boundary: Boundary
  private readonly roots: readonly string[]

  /** `roots` are the allowed directories. Relative ones are resolved against the working directory. */
  constructor(roots: readonly string[], boundary = new Boundary()) {
    this.boundary = boundary
    this.roots = [...new Set(roots.map((root) => resolve(root)))]
  }

  /**
   * Returns `path` with symbolic links resolved. Its last components need not exist yet. Rejects with a
   * `forbidden` error if it is outside the allowed directories.
   */
  async resolveAllowed(path: string): Promise<string> {
    if (path.includes('\0')) throw new CommandError('forbidden', 'a path must not contain a NUL byte')
    const resolved = await realPath(resolve(this.roots[0]!, path))
    if ((await this.boundary.zoneOf(resolved)) === 'reserved')
      throw new CommandError(
        'forbidden',
        `${path} is in Skep's data directory, which cannot hold torrents; choose another directory`,
      )
    for (const root of this.roots) {
      const below = relative(await realPath(root), resolved)
      if (below !== '..' && !below.startsWith(`..${sep}`) && resolve(below) !== below) return resolved
    }
    throw new CommandError(
      'forbidden',
      `${path} is outside of ${this.roots.join(', ')}; allow more directories with --share-dir`,
    )
  }

  /**
   * Lists a directory, or the allowed directories themselves if `path` is undefined. Rejects if the path is
   * forbidden or unreadable.
   */
  async listDirectory(path: string | undefined): Promise<Folder> {
    if (path === undefined)
      return { path: '', entries: this.roots.map((name) => ({ name, folder: true, sizeBytes: 0 })) }
    const resolved = await this.resolveAllowed(path)
    const names = await readdir(resolved).catch((error: NodeJS.ErrnoException) => {
      throw new CommandError(error.code === 'ENOENT' ? 'unknown' : 'impossible', `${path}: ${error.message}`)
    })
    const entries: Folder['entries'][number][] = []
    for (const name of names.sort().slice(0, MAX_LISTING_ENTRIES)) {
      const found = await this.statAllowed(join(resolved, name))
      if (found !== null)
        entries.push({ name, folder: found.isDirectory(), sizeBytes: found.isFile() ? found.size : 0 })
    }
    return { path: resolved, entries }
  }

  /** Returns the stats of `path`, or null if it is missing or leads outside the allowed directories. */
  private async statAllowed(path: string): Promise<Stats | null> {
    try {
      return await stat(await this.resolveAllowed(path))
    } catch {
      return null
    }
  }
}

/** Resolves symbolic links in the part of `path` that exists. */
async function realPath(path: string): Promise<string> {
  try {
    return await realpath(path)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const parent = dirname(path)
    if (code !== 'ENOENT' || parent === path) throw new CommandError('impossible', message)
    // A dangling link could lead outside once its target is created.
    if ((await lstat(path).catch(() => null))?.isSymbolicLink())
      throw new CommandError('forbidden', `${path} is a broken symbolic link`)
    return join(await realPath(parent), basename(path))
  }
}
