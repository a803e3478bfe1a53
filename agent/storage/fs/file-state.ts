// What `stat` reports about a file, and the comparisons that detect changes and identify files.

import type { BigIntStats } from 'node:fs'
import { lstat, stat } from 'node:fs/promises'

/** The part of a file's metadata that the resume data stores to detect changes. */
export type FileStamp = {
  readonly sizeBytes: bigint
  readonly mtimeNs: bigint
  /** Programs cannot set the ctime, so it also reveals an edit that restored the mtime. */
  readonly ctimeNs: bigint
  readonly inode: bigint
  /** Number of hard links. */
  readonly links: bigint
}

/** The current metadata of a regular file. For a symbolic link, the fields describe the link's target. */
export type FileState = FileStamp & {
  readonly device: bigint
  /**
   * Identifies the file on its device, as `INODE:BTIME`. BTIME is the creation time in nanoseconds, or 0 if
   * the file system has none.
   */
  readonly id: string
  readonly createdNs: bigint
  readonly mode: number
  readonly symlink: boolean
}

export const stateOf = (stats: BigIntStats, symlink = false): FileState => ({
  sizeBytes: stats.size,
  mtimeNs: stats.mtimeNs,
  ctimeNs: stats.ctimeNs,
  inode: stats.ino,
  links: stats.nlink,
  device: stats.dev,
  id: `${stats.ino}:${stats.birthtimeNs}`,
  createdNs: stats.birthtimeNs,
  mode: Number(stats.mode),
  symlink,
})

/** Returns the regular file at `path`, following symbolic links, or null if there is none. */
export async function fileAt(path: string): Promise<FileState | null> {
  try {
    const entry = await lstat(path, { bigint: true })
    const stats = entry.isSymbolicLink() ? await stat(path, { bigint: true }) : entry
    return stats.isFile() ? stateOf(stats, stats !== entry) : null
  } catch {
    return null
  }
}

/** Number of concurrent `stat` calls in `filesAt`. */
const CONCURRENT_STATS = 16

/** Returns the metadata of the regular file at each path, or null if the path is null or has no such file. */
export async function filesAt(paths: readonly (string | null)[]): Promise<(FileState | null)[]> {
  const states: (FileState | null)[] = paths.map(() => null)
  const queue = paths.entries()
  const work = async (): Promise<void> => {
    for (const [i, path] of queue) if (path !== null) states[i] = await fileAt(path)
  }
  await Promise.all(Array.from({ length: CONCURRENT_STATS }, work))
  return states
}

/** True if anything has this name, including a directory or a dangling link. */
export const exists = (path: string): Promise<boolean> =>
  lstat(path).then(
    () => true,
    () => false,
  )

/**
 * Returns `DEVICE INODE` of a directory, which is the same under each of its names. Null if it is missing.
 */
export async function directoryId(path: string): Promise<string | null> {
  const stats = await stat(path, { bigint: true }).catch(() => null)
  return stats?.isDirectory() ? `${stats.dev} ${stats.ino}` : null
}

/** True if the size and mtime are equal. Both survive a remount, unlike device and inode numbers. */
export const sameSizeAndTime = (before: FileStamp | null, now: FileStamp | null): boolean =>
  before !== null && now !== null && before.sizeBytes === now.sizeBytes && before.mtimeNs === now.mtimeNs

/** True if the file needs no recheck. A new hard link changes the ctime, but does not count as a change. */
export const isUnchanged = (before: FileStamp | null, now: FileStamp | null): boolean =>
  sameSizeAndTime(before, now) &&
  before!.inode === now!.inode &&
  (before!.ctimeNs === now!.ctimeNs || (now!.links > 1n && now!.links !== before!.links))

/** True if two paths lead to the same file right now. */
export const sameInode = (a: FileState, b: FileState): boolean => a.device === b.device && a.inode === b.inode

/**
 * True if `now` is the file that had the persisted `id`. The creation time decides, because a remount can
 * renumber inodes and a new file can reuse one. Without a creation time, only the inode number is left.
 */
export const hasId = (now: FileState, id: string | undefined): boolean =>
  now.createdNs === 0n ? id === now.id : id?.endsWith(`:${now.createdNs}`) === true

/** File timestamps come from a coarse clock that lags by up to one kernel tick. */
const CLOCK_LAG_MS = 10

/** Returns the earliest timestamp, in nanoseconds, that a file changed at `epochMs` or later can have. */
export const fileTimeOf = (epochMs: number): bigint => BigInt(Math.floor(epochMs) - CLOCK_LAG_MS) * 1_000_000n

export const failure = (code: string, message: string): NodeJS.ErrnoException =>
  Object.assign(new Error(message), { code })
