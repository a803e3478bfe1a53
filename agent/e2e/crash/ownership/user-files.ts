// The model of the ownership test: the bytes and symlinks that the user made, and where they must be.

import * as fs from 'node:fs'
import { dirname, join } from 'node:path'

type UserFile = {
  readonly data: Buffer
  /** Another client's partial download: the agent may fill its zeros and extend it. */
  readonly partial: boolean
  /** At least one of them holds the data. There are several if a move left more than one candidate. */
  paths: string[]
  /** The `identity` of the file at each of `paths`, as of the last check. */
  identities: string[]
}

/** Returns whether `found` has every byte of `data` that is not zero. */
export function fills(data: Buffer, found: Buffer): boolean {
  return found.length >= data.length && data.every((byte, i) => byte === 0 || byte === found[i])
}

function holds({ data, partial }: UserFile, found: Buffer | null): boolean {
  return found !== null && (found.equals(data) || (partial && fills(data, found)))
}

export function lstat(path: string): fs.Stats | undefined {
  try {
    return fs.lstatSync(path, { throwIfNoEntry: false })
  } catch {
    return undefined
  }
}

/** Returns null for anything but a regular file. */
function read(path: string): Buffer | null {
  return lstat(path)?.isFile() ? fs.readFileSync(path) : null
}

function inode(path: string): string {
  const stats = lstat(path)
  return `${stats?.dev}:${stats?.ino}`
}

/** Tells a file from a later one at its path, even if that one reuses the inode. */
function identity(path: string): string {
  return `${inode(path)}:${lstat(path)?.birthtimeMs}`
}

/** Every path is absolute and has no symlinks in its directories. */
export class UserFiles {
  /** The user's files that a chosen repair may change. A hard link may be outside the allowed directories. */
  readonly repairable = new Set<string>()
  private readonly roots: readonly string[]
  private files: UserFile[] = []
  /** Including files that the user has since changed or deleted. */
  private readonly history: UserFile[] = []
  private readonly symlinks = new Map<string, string>()

  constructor(roots: readonly string[]) {
    this.roots = roots
  }

  /** Lists the regular files on disk, the agent's included. */
  scan(directories = this.roots): string[] {
    return directories.flatMap((directory) =>
      fs.readdirSync(directory, { withFileTypes: true }).flatMap((entry) => {
        const path = join(directory, entry.name)
        return entry.isDirectory() ? this.scan([path]) : entry.isFile() ? [path] : []
      }),
    )
  }

  /** Returns the user's file at `path`, if the model has one. */
  at(path: string): UserFile | undefined {
    return this.files.find(({ paths }) => paths.includes(path))
  }

  /** Creates the directories of `path` and returns its real path, or null if the name is not free. */
  prepare(path: string): string | null {
    try {
      fs.mkdirSync(dirname(path), { recursive: true })
      const real = join(fs.realpathSync.native(dirname(path)), path.slice(dirname(path).length))
      return lstat(real) === undefined ? real : null
    } catch {
      return null
    }
  }

  create(path: string, data: Buffer, partial = false): void {
    fs.writeFileSync(path, data, { flag: 'wx' })
    this.track(path, data, partial)
  }

  replace(path: string, data: Buffer): void {
    fs.writeFileSync(`${path}.new`, data, { flag: 'wx' })
    fs.renameSync(`${path}.new`, path)
    this.forget(path)
    this.track(path, data, false)
  }

  /** Writes into an existing file, which changes all of its hard links. */
  write(path: string, bytes: Buffer, position: number): void {
    const descriptor = fs.openSync(path, 'r+')
    fs.writeSync(descriptor, bytes, 0, bytes.length, position)
    fs.closeSync(descriptor)
    const links = this.files.flatMap(({ paths }) => paths).filter((link) => inode(link) === inode(path))
    const certain = links.filter((link) => this.at(link)!.paths.length === 1)
    for (const link of links) this.forget(link)
    for (const link of new Set([path, ...certain])) this.track(link, fs.readFileSync(path), false)
  }

  delete(path: string): void {
    fs.rmSync(path)
    this.forget(path)
  }

  hardLink(target: string, path: string): void {
    fs.linkSync(target, path)
    const file = this.at(target)
    if (file?.paths.length === 1) this.track(path, file.data, file.partial)
  }

  symlink(target: string, path: string): void {
    fs.symlinkSync(target, path)
    this.symlinks.set(path, target)
  }

  /** Returns whether one of the user's symlinks points at `path`. */
  isSymlinkTarget(path: string): boolean {
    return this.symlinks.values().some((target) => target === path)
  }

  /** Allows the agent to delete the user's copies of `data`, complete or partial, except below `outside`. */
  release(data: Buffer, outside: string): void {
    this.files = this.files.filter((file) => !holds(file, data) || file.paths[0]!.startsWith(outside))
  }

  /** Allows the agent to delete the file at `path` if it is a complete or partial copy of `data`. */
  releaseAt(path: string, data: Buffer): void {
    this.files = this.files.filter((file) => !file.paths.includes(path) || !holds(file, data))
  }

  /** Allows the agent to overwrite the regular file at `path`, under all of its names. */
  allowRepair(path: string): void {
    if (!lstat(path)?.isFile()) return
    for (const link of this.scan())
      if (this.at(link) && inode(link) === inode(path)) this.repairable.add(link)
    this.files = this.files.filter(({ paths }) => !paths.some((link) => inode(link) === inode(path)))
  }

  /** Replaces a file with a copy that has the same bytes and mtime, as `rsync -a` to a new disk does. */
  copyInPlace(path: string): void {
    fs.copyFileSync(path, `${path}.new`)
    // `preserveTimestamps` would round to milliseconds, and rsync does not.
    const seconds = (Number(fs.statSync(path, { bigint: true }).mtimeNs / 1000n) + 0.5) / 1e6
    fs.utimesSync(`${path}.new`, seconds, seconds)
    fs.renameSync(`${path}.new`, path)
    const file = this.at(path)
    if (file !== undefined) file.identities = file.paths.map(identity)
  }

  /** Returns whether the file at `path` has content that the user ever wrote. */
  wrote(path: string): boolean {
    const found = read(path)
    return this.history.some((file) => holds(file, found))
  }

  /**
   * Throws if a file or symlink of the user is changed or gone. `movable` tells whether a move or rename may
   * have taken the file from a path; the model then follows it.
   */
  check(movable: (path: string) => boolean): void {
    for (const [path, target] of this.symlinks)
      if (!lstat(path)?.isSymbolicLink() || fs.readlinkSync(path) !== target)
        throw new Error(`the user's symlink ${path} is gone`)
    const before = this.files.map(({ paths }) => paths)
    for (const file of this.files) file.paths = file.paths.filter((path) => holds(file, read(path)))
    const taken = new Set(this.files.flatMap(({ paths }) => (paths.length === 1 ? paths : [])))
    for (const [i, file] of this.files.entries()) {
      // One of several candidates can be the real file, so a move of any of them is followed.
      // After a move, another torrent may have downloaded the same bytes to the old path.
      const hasLeft = (path: string, j: number): boolean =>
        !file.paths.includes(path) || identity(path) !== file.identities[j]
      if (before[i]!.some((path, j) => hasLeft(path, j) && movable(path)))
        file.paths = this.scan().filter(
          (path) => (!taken.has(path) || file.paths.includes(path)) && holds(file, read(path)),
        )
      if (file.paths.length === 0)
        throw new Error(`the user's file ${before[i]} is ${lstat(before[i]![0]!) ? 'changed' : 'lost'}`)
      file.identities = file.paths.map(identity)
    }
  }

  private track(path: string, data: Buffer, partial: boolean): void {
    if (data.length === 0) return
    const file = { data, partial, paths: [path], identities: [identity(path)] }
    this.files.push(file)
    this.history.push(file)
  }

  private forget(path: string): void {
    this.files = this.files.filter(({ paths }) => !paths.includes(path))
  }
}
