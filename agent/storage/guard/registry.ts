// The ledgers of all torrents in the process. The registry finds the other torrents that use a file or have
// reserved a path.

import { createHash } from 'node:crypto'
import { basename, dirname, join, sep } from 'node:path'
import { awaitOrTimeOut, TaskQueues } from '@skep/runtime/concurrency.ts'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import { realpath } from '../fs/calls.ts'
import {
  directoryIdOf,
  type FileState,
  isFileStatUnchanged,
  sameInode,
  statRegularFiles,
} from '../fs/file-state.ts'
import { foldCase } from '../fs/names.ts'
import { WriteBoundary } from './boundary.ts'
import { type ContentsOutline, type FileLocation, isWritableRole, type OwnershipLedger } from './ledger.ts'

/** A directory that does not respond in this time is not another name of one that has just responded. */
const OTHER_DISK_TIMEOUT_MS = 2000

/** A torrent that uses a file, and the index of the file in that torrent. */
export type TorrentUsingFile = {
  readonly ledger: OwnershipLedger
  readonly file: number
  readonly symlink: boolean
}

export class LedgerRegistry {
  readonly boundary: WriteBoundary
  /** The ownership ledgers of all torrents, in the order in which the torrents were added. */
  readonly ledgers = new Set<OwnershipLedger>()
  /** Keeps torrents from working on the same path at the same time. */
  readonly locks = new TaskQueues<string>()
  /** The inodes that each running move or deletion may take away. No torrent may start to use them. */
  readonly releases = new Set<ReadonlySet<bigint | undefined>>()
  /** The absolute paths to which unfinished moves will take files. */
  private readonly moveTargetPathsByLedger = new Map<OwnershipLedger, ReservedPaths>()

  constructor(boundary = new WriteBoundary()) {
    this.boundary = boundary
  }

  /**
   * Returns, for each of the given files of `ledger`, the other torrents that would lose it if its path were
   * deleted. A torrent that has its own hard link to the file is not among them, unless it has published the
   * file and the caller is about to write (`isForWriting`).
   */
  async otherTorrentsUsingFiles(
    ledger: OwnershipLedger,
    files: ReadonlyMap<number, FileState>,
    isForWriting = false,
  ): Promise<Map<number, TorrentUsingFile[]>> {
    const users = new Map<number, TorrentUsingFile[]>()
    if (files.size === 0) return users
    // Only files of a matching length or ID are looked up on disk, which keeps this cheap for a large
    // library. The ID finds an unfinished download of another length.
    const keys = new Set<unknown>()
    for (const [file, { sizeBytes, fileId }] of files)
      keys.add(Number(sizeBytes)).add(ledger.contents.files[file]!.lengthBytes).add(fileId)
    const candidates: Omit<TorrentUsingFile, 'symlink'>[] = []
    for (const other of this.ledgers)
      if (other !== ledger && other.files.length > 0)
        for (const [file, { lengthBytes, padding }] of other.outline.files.entries())
          if (
            !padding &&
            (keys.has(lengthBytes) || keys.has(other.files[file]!.id)) &&
            (!other.hasFinalPaths || other.files[file]!.role !== 'none')
          )
            candidates.push({ ledger: other, file })
    if (candidates.length === 0) return users
    const paths = candidates.map((candidate) => candidate.ledger.pathOf(candidate.file))
    const byInode = Map.groupBy(files, ([, { inode }]) => inode)
    // Without the mount option `use_ino`, mergerfs gives each hard link an inode number of its own.
    const linked = [...files].filter(([, { hardLinkCount }]) => hardLinkCount > 1n)
    const linkedByMtime = Map.groupBy(linked, ([, { mtimeNs }]) => mtimeNs)
    for (const [i, otherFile] of (await statRegularFiles(paths)).entries()) {
      if (otherFile === null) continue
      const user = { ...candidates[i]!, symlink: otherFile.isSymlink }
      const isProtected = isForWriting && user.ledger.files[user.file]?.role === 'published'
      for (const [file] of (isProtected && linkedByMtime.get(otherFile.mtimeNs)) || [])
        users.getOrInsert(file, []).push(user)
      for (const [file, ownFile] of byInode.get(otherFile.inode) ?? [])
        if (
          sameInode(ownFile, otherFile) &&
          (isProtected || (await isSameDirectoryEntry(ledger.pathOf(file), paths[i]!, ownFile, otherFile)))
        )
          users.getOrInsert(file, []).push(user)
    }
    return users
  }

  /**
   * Returns the file and directory paths below `root` that other torrents have reserved, limited to the
   * top-level name `top`. If neither of two torrents has final paths yet, the older one has priority.
   */
  async pathsReservedByOthers(ledger: OwnershipLedger, root: string, top: string): Promise<ReservedPaths> {
    const reservations = new ReservedPaths()
    const wanted = foldCase(top)
    const rootId = await directoryIdOf(root)
    let older = true
    for (const other of [...this.ledgers]) {
      if (other === ledger) older = false
      if (other === ledger || other.files.length === 0 || !(older || other.hasFinalPaths)) continue
      if (caseFoldedFirstComponent(other.files[0]!) !== wanted || haveIdenticalContent(ledger, other))
        continue
      if (
        other.root === root ||
        (await awaitOrTimeOut(OTHER_DISK_TIMEOUT_MS, directoryIdOf(other.root))) === rootId
      )
        reservations.addFiles(other)
    }
    return reservations
  }

  /**
   * Returns the ledger of another torrent with identical piece hashes that made the latest changes to the
   * file. Such torrents can download into one file. Each ledger records the other.
   */
  findOtherWriterOfFile(ledger: OwnershipLedger, file: number, now: FileState): OwnershipLedger | undefined {
    const found = this.ledgers
      .values()
      .find(
        (other) =>
          other !== ledger &&
          other.files[file]?.id === now.fileId &&
          isWritableRole(other.files[file].role) &&
          wasLastChangedByOwnWrite(other, file, now) &&
          haveIdenticalContent(ledger, other),
      )
    if (found !== undefined) ledger.writes.ledgersSharingFiles.add(found)
    found?.writes.ledgersSharingFiles.add(ledger)
    return found
  }

  /** Keeps other torrents from creating files where a move to `root` will put the files of `ledger`. */
  reserveMoveTargets(
    ledger: OwnershipLedger,
    root: string,
    paths = ledger.files.map(({ path }) => path),
  ): void {
    const targets = new ReservedPaths()
    for (const [file, { role }] of ledger.files.entries()) {
      const target = join(root, paths[file]!)
      if (role !== 'none' && target !== ledger.pathOf(file)) targets.add(target)
    }
    this.moveTargetPathsByLedger.set(ledger, targets)
  }

  releaseMoveTargets(ledger: OwnershipLedger): void {
    this.moveTargetPathsByLedger.delete(ledger)
  }

  /** Returns the absolute paths that the moves of torrents other than `ledger` have reserved. */
  moveTargetsOfOthers(ledger: OwnershipLedger): ReservedPaths[] {
    return [...this.moveTargetPathsByLedger].flatMap(([other, targets]) =>
      other === ledger ? [] : [targets],
    )
  }

  /** True if a move, or a torrent with identical content, may compete with `ledger` for a path. */
  mayOthersCreateFilesOf(ledger: OwnershipLedger): boolean {
    return (
      this.moveTargetPathsByLedger.size > 0 ||
      this.ledgers.values().some((other) => other !== ledger && haveIdenticalContent(ledger, other))
    )
  }

  /**
   * True if `directory` is the root of a torrent other than `ledger`, or such a torrent is moving into it.
   */
  othersNeedDirectory(ledger: OwnershipLedger, directory: string): boolean {
    return (
      this.ledgers.values().some((other) => other !== ledger && other.root === directory) ||
      this.moveTargetsOfOthers(ledger).some((targets) => targets.has(directory))
    )
  }
}

/** A set of reserved file paths. They are all absolute, or all relative to one root. */
export class ReservedPaths {
  private readonly files = new Set<string>()
  private readonly directories = new Set<string>()

  addFiles({ outline, files }: OwnershipLedger): void {
    for (const [file, { path }] of files.entries()) if (!outline.files[file]?.padding) this.add(path)
  }

  add(path: string): void {
    this.files.add(path)
    for (const directory of parentDirectoriesOf(path)) this.directories.add(directory)
  }

  hasFile(path: string): boolean {
    return this.files.has(path)
  }

  /** True if `path` is reserved as a file or a directory. */
  has(path: string): boolean {
    return this.files.has(path) || this.directories.has(path)
  }

  /** True if a new file at `path` would collide with a reserved file or directory. */
  collidesWithNewFile(path: string): boolean {
    if (this.files.size === 0) return false
    return this.has(path) || parentDirectoriesOf(path).some((parent) => this.files.has(parent))
  }
}

/** Returns the directories of a relative path, outermost first. */
export function parentDirectoriesOf(path: string): string[] {
  const parents: string[] = []
  for (let end = path.indexOf(sep); end >= 0; end = path.indexOf(sep, end + 1))
    parents.push(path.slice(0, end))
  return parents
}

/**
 * True if the ledger's torrent is writing the file, or no other program has changed it since its last write.
 */
function wasLastChangedByOwnWrite(
  { writes: { filesBeingWritten, statAfterLastWriteByFile } }: OwnershipLedger,
  file: number,
  now: FileState,
): boolean {
  const stamp = statAfterLastWriteByFile[file]
  return (
    filesBeingWritten.has(file) ||
    (stamp !== undefined && (isFileStatUnchanged(stamp, now) || stamp.ctimeNs > now.ctimeNs))
  )
}

export function firstPathComponent(path: string): string {
  const end = path.indexOf(sep)
  return end < 0 ? path : path.slice(0, end)
}

/**
 * Caches the case-folded first component of each path, because each new torrent is compared with all others.
 */
const foldedFirstComponentCache = new WeakMap<FileLocation, string>()

function caseFoldedFirstComponent(location: FileLocation): string {
  return foldedFirstComponentCache.getOrInsertComputed(location, ({ path }) =>
    foldCase(firstPathComponent(path)),
  )
}

/**
 * True if two paths to the same inode also resolve to the same directory entry. It needs the metadata of both
 * paths, because mergerfs caches the link count per path, and the older path may not show a new link yet.
 */
export async function isSameDirectoryEntry(a: string, b: string, ...states: FileState[]): Promise<boolean> {
  if (states.every(({ hardLinkCount }) => hardLinkCount === 1n)) return true
  const [first, second] = await Promise.all([a, b].map((path) => realpath(path).catch(() => path)))
  return (
    foldCase(basename(first!)) === foldCase(basename(second!)) &&
    (await directoryIdOf(dirname(first!))) === (await directoryIdOf(dirname(second!)))
  )
}

/** True if two torrents have the same file lengths, piece length and piece hashes. */
export function haveIdenticalContent(first: OwnershipLedger, second: OwnershipLedger): boolean {
  if (first.outline.lengthBytes !== second.outline.lengthBytes) return false
  const digest = contentDigestOf(first.outline)
  return digest !== undefined && digest === contentDigestOf(second.outline)
}

const contentDigests = new WeakMap<Contents, string>()

/** Returns the SHA-256 hash, in Base64, of a torrent's file lengths, piece length and piece hashes. */
export function contentDigestOf(contents: Contents | ContentsOutline): string | undefined {
  if (!('pieceHashes' in contents)) return contents.contentDigest
  return contentDigests.getOrInsertComputed(contents, ({ pieceLengthBytes, files, pieceHashes }) => {
    const digest = createHash('sha256').update(`${pieceLengthBytes} ${files.length}\n`)
    // A hybrid torrent is verified by SHA-1 alone, so equal v2 roots do not prove equal data.
    for (const { lengthBytes, padding, piecesRoot } of files)
      digest.update(`${lengthBytes} ${padding} ${pieceHashes ? '' : piecesRoot?.toHex()}\n`)
    return digest.update(pieceHashes ?? '').digest('base64')
  })
}
