// What `stat` reports about a file, and the comparisons that detect changes and identify files.

import type { BigIntStats } from 'node:fs'
import { dirname, isAbsolute, sep } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { mapConcurrently, shareCalls } from '@skep/runtime/concurrency.ts'
import { IS_WINDOWS } from '@skep/runtime/platform.ts'
import { lstat, readlink, stat } from './calls.ts'

/** A file's metadata is stored as this many signed 64-bit words, in the order of `fileStateFromStats`. */
export const WORDS_PER_FILE = 8

/**
 * The part of a file's metadata that the resume data stores to detect changes. It is a view of an array that
 * many files can share. Fields would take four times the memory, and be slow to send to threads.
 */
export class FileStatSnapshot {
  private readonly words: BigInt64Array
  private readonly start: number

  constructor(words: BigInt64Array, index = 0) {
    this.words = words
    this.start = index * WORDS_PER_FILE
  }

  word(at: number): bigint {
    return this.words[this.start + at]!
  }

  /** Stores this metadata as that of file `index` in `words`. */
  copyTo(words: BigInt64Array, index: number): void {
    for (let at = 0; at < WORDS_PER_FILE; at++) words[index * WORDS_PER_FILE + at] = this.word(at)
  }

  get sizeBytes() {
    return this.word(0)
  }

  get mtimeNs() {
    return this.word(1)
  }

  /** Programs cannot set the ctime, so it also reveals an edit that restored the mtime. */
  get ctimeNs() {
    return this.word(2)
  }

  get inode() {
    return this.word(3)
  }

  get hardLinkCount() {
    return this.word(4)
  }

  /** Returns a copy with inode 0, which no file matches. */
  withoutInode(): FileStatSnapshot {
    return new FileStatSnapshot(packFileStats([this]).with(3, 0n))
  }
}

/** The current metadata of a regular file. For a symbolic link, the fields describe the link's target. */
export class FileState extends FileStatSnapshot {
  get device() {
    return this.word(5)
  }

  /** The creation time, or 0 on Windows and if the file system has none. */
  get creationTimeNs() {
    return this.word(6)
  }

  get mode() {
    return Math.abs(Number(this.word(7)))
  }

  get isSymlink() {
    return this.word(7) < 0n
  }

  /** Identifies the file on its device, as `INODE:BTIME`. */
  get fileId() {
    // Unlike a template, `join` returns a string that does not keep its parts in memory.
    return [this.inode, this.creationTimeNs].join(':')
  }
}

/** Limits the link count to the one byte that the resume data stores. */
export function fileStateFromStats(stats: BigIntStats, isSymlink = false): FileState {
  // `BigInt64Array.of` would take as long as the system call.
  const words = new BigInt64Array(WORDS_PER_FILE)
  words[0] = stats.size
  words[1] = stats.mtimeNs
  words[2] = stats.ctimeNs
  words[3] = stats.ino
  words[4] = stats.nlink > 255n ? 255n : stats.nlink || 1n
  words[5] = stats.dev
  // The creation time identifies no file on Windows: a file that replaces another inherits it ("tunneling"),
  // and under Wine it changes with each write.
  words[6] = IS_WINDOWS ? 0n : stats.birthtimeNs
  words[7] = isSymlink ? -stats.mode : stats.mode
  return new FileState(words)
}

/** Returns the words of all files. Null becomes zeros. */
export function packFileStats(stats: readonly (FileStatSnapshot | null)[]): BigInt64Array {
  const words = new BigInt64Array(stats.length * WORDS_PER_FILE)
  for (const [i, stat] of stats.entries()) stat?.copyTo(words, i)
  return words
}

export function unpackFileState(words: BigInt64Array, index: number): FileState | null {
  const state = new FileState(words, index)
  return state.hardLinkCount ? state : null
}

/** Returns the regular file at `path`, following symbolic links, or null if there is none. */
export async function statRegularFile(path: string): Promise<FileState | null> {
  try {
    const entry = await lstat(path, { bigint: true })
    const stats = entry.isSymbolicLink() ? await stat(path, { bigint: true }) : entry
    return stats.isFile() ? fileStateFromStats(stats, stats !== entry) : null
  } catch {
    return null
  }
}

/** True if `path` is the symbolic link `link`, or leads through it. Rejects if either leads nowhere. */
export async function leadsThroughLink(path: string, link: string): Promise<boolean> {
  // `stat` ends the recursion if the links form a loop.
  const [entry, { ino }] = await Promise.all([lstat(path), lstat(link), stat(path)])
  if (!entry.isSymbolicLink()) return false
  const next = await readlink(path)
  // `join` would resolve `..` without following the links before it.
  return entry.ino === ino || leadsThroughLink(isAbsolute(next) ? next : dirname(path) + sep + next, link)
}

/** Returns the metadata of the regular file at each path, or null if the path is null or has no such file. */
export function statRegularFiles(paths: readonly (string | null)[]): Promise<(FileState | null)[]> {
  return mapConcurrently(paths, (path) => (path ? statRegularFile(path) : null))
}

/** True if a directory entry exists at `path`, even if it is a directory or a dangling symbolic link. */
export function exists(path: string): Promise<boolean> {
  return lstat(path).then(
    () => true,
    () => false,
  )
}

/**
 * Returns `DEVICE INODE` of a directory, which is the same under each of its names. Null if it is missing.
 */
export const directoryIdOf = shareCalls(async (path: string): Promise<string | null> => {
  const stats = await stat(path, { bigint: true }).catch(() => null)
  return stats?.isDirectory() ? `${stats.dev} ${stats.ino}` : null
})

/** A file's metadata, if the file exists and the metadata is known. */
export type KnownStat = FileStatSnapshot | null | undefined

export function sizeAndMtimeOf(stat: KnownStat): string {
  return `${stat?.sizeBytes}:${stat?.mtimeNs}`
}

export function hasSameSize(before: KnownStat, now: KnownStat): boolean {
  return !!before && before.sizeBytes === now?.sizeBytes
}

/**
 * True if the size and mtime are equal. Both survive a remount, unlike device and inode numbers. The mtime is
 * compared in microseconds, because Node.js cannot give a copy a more exact one.
 */
export function hasSameSizeAndMtime(before: KnownStat, now: KnownStat): boolean {
  if (!hasSameSize(before, now)) return false
  const [beforeNs, nowNs] = [before!.mtimeNs, now!.mtimeNs]
  return beforeNs === nowNs || beforeNs / 1000n === nowNs / 1000n
}

/**
 * True if size, mtime, inode and ctime are unchanged, so that the file need not be hashed again. A ctime
 * change is ignored if the file has several hard links and their number has changed.
 */
export function isFileStatUnchanged(before: KnownStat, now: KnownStat): boolean {
  return (
    hasSameSizeAndMtime(before, now) &&
    before!.inode === now!.inode &&
    (before!.ctimeNs === now!.ctimeNs ||
      (now!.hardLinkCount > 1n && now!.hardLinkCount !== before!.hardLinkCount))
  )
}

/** True if two paths lead to the same file right now. */
export function sameInode(a: FileState, b: FileState): boolean {
  return a.device === b.device && a.inode === b.inode
}

/**
 * True if `now` describes the file with the stored `INODE:BTIME` ID. Only the creation time is compared,
 * because a remount can renumber inodes. If the file system has no creation times, the inode is compared.
 */
export function matchesStoredFileId(now: FileState, id: string | undefined): boolean {
  return now.creationTimeNs === 0n ? id === now.fileId : id?.endsWith(`:${now.creationTimeNs}`) === true
}

/** File timestamps come from a coarse clock that lags by up to one kernel tick. */
const FILE_CLOCK_MAX_LAG_MS = 10

/** Returns the earliest timestamp, in nanoseconds, that a file changed at `epochMs` or later can have. */
export function earliestFileTimestampNs(epochMs: number): bigint {
  return BigInt(Math.floor(epochMs) - FILE_CLOCK_MAX_LAG_MS) * 1_000_000n
}

/** Resolves with the time, once `earliestFileTimestampNs` of it is later than all earlier file changes. */
export function awaitFileClock(): Promise<number> {
  return sleep(FILE_CLOCK_MAX_LAG_MS + 2).then(Date.now)
}

export function errnoError(code: string, message: string): NodeJS.ErrnoException {
  return Object.assign(new Error(message), { code })
}
