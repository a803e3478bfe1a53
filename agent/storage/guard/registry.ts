// The ledgers of all torrents in the process. The registry finds the other torrents that use a file or have
// reserved a path.

import { realpath } from 'node:fs/promises'
import { basename, dirname, join, sep } from 'node:path'
import type { Contents } from '../../../wire/bittorrent/contents.ts'
import { directoryId, type FileState, filesAt, isUnchanged, sameInode } from '../fs/file-state.ts'
import { foldCase } from '../fs/names.ts'
import { Boundary } from './boundary.ts'
import { isWritable, type Ledger, type Location } from './ledger.ts'

/** A torrent that uses a file, and the index of the file in that torrent. */
export type FileUser = { readonly ledger: Ledger; readonly file: number; readonly symlink: boolean }

export class Registry {
  readonly boundary: Boundary
  /** The ownership ledgers of all torrents, in the order in which the torrents were added. */
  readonly ledgers = new Set<Ledger>()
  /** The absolute paths to which unfinished moves will take files. */
  private readonly moveTargets = new Map<Ledger, Reservations>()
  private readonly locks = new Map<string, Promise<unknown>>()

  constructor(boundary = new Boundary()) {
    this.boundary = boundary
  }

  /**
   * Returns, for each of the given files of `ledger`, the other torrents that would lose it if its path were
   * deleted. A torrent that has its own hard link to the file is not among them.
   */
  async usersOf(ledger: Ledger, files: ReadonlyMap<number, FileState>): Promise<Map<number, FileUser[]>> {
    const users = new Map<number, FileUser[]>()
    if (files.size === 0) return users
    // Only files of a matching length are looked up on disk, which keeps this cheap for a large library.
    const lengths = new Set<number | undefined>()
    for (const [file, { sizeBytes }] of files)
      lengths.add(Number(sizeBytes)).add(ledger.contents.files[file]?.lengthBytes)
    const candidates: Omit<FileUser, 'symlink'>[] = []
    for (const other of this.ledgers)
      if (other !== ledger && other.files.length > 0)
        for (const [file, { lengthBytes, padding }] of other.contents.files.entries())
          if (!padding && lengths.has(lengthBytes) && (!other.placed || other.files[file]!.role !== 'none'))
            candidates.push({ ledger: other, file })
    const paths = candidates.map((candidate) => candidate.ledger.pathOf(candidate.file))
    const byInode = Map.groupBy(files, ([, { inode }]) => inode)
    for (const [i, otherFile] of (await filesAt(paths)).entries())
      for (const [file, ownFile] of (otherFile && byInode.get(otherFile.inode)) ?? []) {
        if (!sameInode(ownFile, otherFile!) || !(await sameEntry(ledger.pathOf(file), paths[i]!, ownFile)))
          continue
        users.set(file, [...(users.get(file) ?? []), { ...candidates[i]!, symlink: otherFile!.symlink }])
      }
    return users
  }

  /**
   * Returns the file and directory paths below `root` that other torrents have reserved, limited to the
   * top-level name `top`. If neither of two torrents has final paths yet, the older one has priority.
   */
  async reservedPaths(ledger: Ledger, root: string, top: string): Promise<Reservations> {
    const reservations = new Reservations()
    const wanted = foldCase(top)
    const rootId = await directoryId(root)
    let older = true
    for (const other of [...this.ledgers]) {
      if (other === ledger) older = false
      if (other === ledger || other.files.length === 0 || !(older || other.placed)) continue
      if (foldedTopName(other.files[0]!) !== wanted || isSameData(ledger.contents, other.contents)) continue
      if (other.root === root || (await directoryId(other.root)) === rootId) reservations.addFiles(other)
    }
    return reservations
  }

  /**
   * Returns another torrent with identical piece hashes whose own writes explain the file's current state.
   * Such torrents can download into one file. The two are recorded as each other's `coWriters`.
   */
  coWriter(ledger: Ledger, file: number, now: FileState): Ledger | undefined {
    const found = this.ledgers
      .values()
      .find(
        (other) =>
          other !== ledger &&
          other.files[file]?.id === now.id &&
          isWritable(other.files[file].role) &&
          ownWritesExplainState(other, file, now) &&
          isSameData(ledger.contents, other.contents),
      )
    if (found !== undefined) ledger.coWriters.add(found)
    found?.coWriters.add(ledger)
    return found
  }

  /** Keeps other torrents from creating files where a move to `root` will put the files of `ledger`. */
  beginMove(ledger: Ledger, root: string, paths = ledger.files.map(({ path }) => path)): void {
    const targets = new Reservations()
    for (const [file, { role }] of ledger.files.entries()) {
      const target = join(root, paths[file]!)
      if (role !== 'none' && target !== ledger.pathOf(file)) targets.add(target)
    }
    this.moveTargets.set(ledger, targets)
  }

  endMove(ledger: Ledger): void {
    this.moveTargets.delete(ledger)
  }

  /** Returns the absolute paths that the moves of torrents other than `ledger` have reserved. */
  moveTargetsOfOthers(ledger: Ledger): Reservations[] {
    return [...this.moveTargets].flatMap(([other, targets]) => (other === ledger ? [] : [targets]))
  }

  /**
   * True if `directory` is the root of a torrent other than `ledger`, or such a torrent is moving into it.
   */
  othersNeedDirectory(ledger: Ledger, directory: string): boolean {
    return (
      this.ledgers.values().some((other) => other !== ledger && other.root === directory) ||
      this.moveTargetsOfOthers(ledger).some((targets) => targets.has(directory))
    )
  }

  /** Runs `work` after all earlier work under the same `key` has ended. */
  async exclusive<T>(key: string, work: () => Promise<T>): Promise<T> {
    const done = (this.locks.get(key) ?? Promise.resolve()).then(work, work)
    this.locks.set(key, done)
    try {
      return await done
    } finally {
      if (this.locks.get(key) === done) this.locks.delete(key)
    }
  }
}

/** A set of reserved file paths. They are all absolute, or all relative to one root. */
export class Reservations {
  private readonly files = new Set<string>()
  private readonly directories = new Set<string>()

  addFiles({ contents, files }: Ledger): void {
    for (const [file, { path }] of files.entries()) if (!contents.files[file]?.padding) this.add(path)
  }

  add(path: string): void {
    this.files.add(path)
    for (const directory of parentsOf(path)) this.directories.add(directory)
  }

  hasFile(path: string): boolean {
    return this.files.has(path)
  }

  /** True if `path` is reserved as a file or a directory. */
  has(path: string): boolean {
    return this.files.has(path) || this.directories.has(path)
  }

  /** True if a new file at `path` would collide with a reserved file or directory. */
  collides(path: string): boolean {
    return this.has(path) || parentsOf(path).some((parent) => this.files.has(parent))
  }
}

/** Returns the directories of a relative path, outermost first. */
export function parentsOf(path: string): string[] {
  const parents: string[] = []
  for (let end = path.indexOf(sep); end >= 0; end = path.indexOf(sep, end + 1))
    parents.push(path.slice(0, end))
  return parents
}

/** True if the ledger's torrent is writing the file, or its own writes account for the metadata `now`. */
function ownWritesExplainState({ writing, written }: Ledger, file: number, now: FileState): boolean {
  const stamp = written.get(file)
  return (
    writing.has(file) || (stamp !== undefined && (isUnchanged(stamp, now) || stamp.ctimeNs > now.ctimeNs))
  )
}

export const topOf = (path: string): string => path.split(sep, 1)[0]!

/**
 * Caches the case-folded first component of each path, because each new torrent is compared with all others.
 */
const foldedTopNameCache = new WeakMap<Location, string>()
const foldedTopName = (location: Location): string =>
  foldedTopNameCache.getOrInsertComputed(location, ({ path }) => foldCase(topOf(path)))

/** True if two paths to the same inode also resolve to the same directory entry. */
export async function sameEntry(a: string, b: string, { links }: FileState): Promise<boolean> {
  if (links === 1n) return true
  const [first, second] = await Promise.all([a, b].map((path) => realpath(path).catch(() => path)))
  return (
    foldCase(basename(first!)) === foldCase(basename(second!)) &&
    (await directoryId(dirname(first!))) === (await directoryId(dirname(second!)))
  )
}

/** True if two torrents have the same files and pieces, by the hashes that their pieces are checked with. */
function isSameData(a: Contents, b: Contents): boolean {
  const equal = (x: Uint8Array | null, y: Uint8Array | null): boolean =>
    x === null || y === null ? x === y : Buffer.compare(x, y) === 0
  // A hybrid torrent is verified by SHA-1 alone, so equal v2 roots do not prove equal data.
  const isV2Only = a.pieceHashes === null
  return (
    a.pieceLengthBytes === b.pieceLengthBytes &&
    a.files.length === b.files.length &&
    equal(a.pieceHashes, b.pieceHashes) &&
    a.files.every(({ lengthBytes, padding, piecesRoot }, i) => {
      const other = b.files[i]!
      return (
        lengthBytes === other.lengthBytes &&
        padding === other.padding &&
        (!isV2Only || equal(piecesRoot, other.piecesRoot))
      )
    })
  )
}
