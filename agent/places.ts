// Which folders of this machine a command may name: the download folder, those that are shared, and what is
// in them, wherever links lead. Refuses: anything else, whoever asks.

import type { Stats } from 'node:fs'
import { lstat, readdir, realpath, stat } from 'node:fs/promises'
import { basename, dirname, join, relative, resolve, sep } from 'node:path'
import type { Folder } from '@skep/wire/control.ts'
import { Refusal } from './control/refusal.ts'
import { Boundary } from './disk/ownership/boundary.ts'

/** Of one folder. */
const ENTRIES_MOST = 10_000

export class Places {
  readonly boundary: Boundary
  private readonly roots: readonly string[]

  /** Those that are there; relative to where the agent was started. */
  constructor(roots: readonly string[], boundary = new Boundary()) {
    this.boundary = boundary
    this.roots = [...new Set(roots.map((root) => resolve(root)))]
  }

  /** The path without links; what does not exist yet may stand at its end. Rejects with `Refusal`. */
  async inside(path: string): Promise<string> {
    if (path.includes('\0')) throw new Refusal('forbidden', 'a path must not contain a NUL byte')
    const real = await realPath(resolve(this.roots[0]!, path))
    if ((await this.boundary.zoneOf(real)) === 'reserved')
      throw new Refusal(
        'forbidden',
        `${path} is in Skep's data directory, which cannot hold torrents; choose another directory`,
      )
    for (const root of this.roots) {
      const below = relative(await realPath(root), real)
      if (below !== '..' && !below.startsWith(`..${sep}`) && resolve(below) !== below) return real
    }
    throw new Refusal(
      'forbidden',
      `${path} is outside of ${this.roots.join(', ')}; allow more directories with --share-dir`,
    )
  }

  /** What is in a folder; none named: the folders at the top. Rejects with `Refusal`. */
  async browse(path: string | undefined): Promise<Folder> {
    if (path === undefined)
      return { path: '', entries: this.roots.map((name) => ({ name, folder: true, sizeBytes: 0 })) }
    const real = await this.inside(path)
    const names = await readdir(real).catch((error: NodeJS.ErrnoException) => {
      throw new Refusal(error.code === 'ENOENT' ? 'unknown' : 'impossible', `${path}: ${error.message}`)
    })
    const entries: Folder['entries'][number][] = []
    for (const name of names.sort().slice(0, ENTRIES_MOST)) {
      const found = await this.look(join(real, name))
      if (found !== null)
        entries.push({ name, folder: found.isDirectory(), sizeBytes: found.isFile() ? found.size : 0 })
    }
    return { path: real, entries }
  }

  /** Null: it leads outside, or nowhere. */
  private async look(path: string): Promise<Stats | null> {
    try {
      return await stat(await this.inside(path))
    } catch {
      return null
    }
  }
}

/** With the links of that part of it that exists. */
async function realPath(path: string): Promise<string> {
  try {
    return await realpath(path)
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException
    const parent = dirname(path)
    if (code !== 'ENOENT' || parent === path) throw new Refusal('impossible', message)
    // A link to what is not there yet would lead out as soon as it is.
    if ((await lstat(path).catch(() => null)) !== null)
      throw new Refusal('forbidden', `${path} is a broken symbolic link`)
    return join(await realPath(parent), basename(path))
  }
}
