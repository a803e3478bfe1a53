// Blocking file operations that a worker thread runs in batches (io/hashing/pool.ts). For a small file, one
// asynchronous call per system call would cost more CPU time than the system calls themselves.

import {
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  readSync,
  statSync,
  unlinkSync,
  writeSync,
} from 'node:fs'
import { totalBytesOf } from '@skep/native/multi-buffer.ts'
import {
  type FileState,
  type FileStatSnapshot,
  fileStateFromStats,
  isFileStatUnchanged,
  type KnownStat,
  packFileStats,
  unpackFileState,
  WORDS_PER_FILE,
} from './file-state.ts'

/** Keeps `open` from blocking if a FIFO has taken the place of a file. */
const NONBLOCK = constants.O_NONBLOCK ?? 0
export const READ_FLAGS = constants.O_RDONLY | NONBLOCK
export const WRITE_FLAGS = constants.O_RDWR | NONBLOCK | (constants.O_NOFOLLOW ?? 0)
export const CREATE_FLAGS = WRITE_FLAGS | constants.O_CREAT | constants.O_EXCL

/** Each task returns the file's state. */
const FILE_TASKS = {
  /** Like `statRegularFile`. */
  stat(path: string): FileState | null {
    try {
      const entry = lstatSync(path, { bigint: true, throwIfNoEntry: false })
      const stats = entry?.isSymbolicLink() ? statSync(path, { bigint: true }) : entry
      return stats?.isFile() ? fileStateFromStats(stats, stats !== entry) : null
    } catch {
      return null
    }
  },

  /** Creates an empty file. Throws EEXIST if the path is taken. */
  create(path: string): FileState {
    return withOpenFile(path, CREATE_FLAGS, stateOf)
  },

  /**
   * Writes to a file that is still as in `before` and has no other hard link. Returns null if the write has
   * begun, but has not completed.
   */
  write(path: string, before: KnownStat, bytes: Uint8Array, at: number): FileState | null {
    return withOpenFile(path, WRITE_FLAGS, (fd) => {
      const now = stateOf(fd)
      if (!isFileStatUnchanged(before, now) || now.hardLinkCount > 1n) throw new Error(`${path} has changed`)
      try {
        return writeSync(fd, bytes, 0, bytes.length, at) === bytes.length ? stateOf(fd) : null
      } catch {
        return null
      }
    })
  },

  /** Fills `bytes` from a file, and returns its state after the read. Returns null if it is too short. */
  read(path: string, _before: KnownStat, bytes: Uint8Array, at: number): FileState | null {
    return withOpenFile(path, READ_FLAGS, (fd) =>
      readSync(fd, bytes, 0, bytes.length, at) === bytes.length ? stateOf(fd) : null,
    )
  },

  /** Deletes a file or link. Returns null, and keeps it, unless the file is still as in `before`. */
  delete(path: string, before: KnownStat): FileState | null {
    const now = FILE_TASKS.stat(path)
    // The reversed comparison accepts a file that has just lost its other hard link.
    if (!isFileStatUnchanged(before, now) && !isFileStatUnchanged(now, before)) return null
    unlinkSync(path)
    return now
  },
}

/** The bytes to write to a file at offset `at`, or the memory for those to read. */
export type FileData = { readonly at: number; readonly views: readonly Uint8Array[] }

/** One task for many files. An object per file would make the heaps of both threads grow. */
export type FileJob = {
  readonly task: keyof typeof FILE_TASKS
  readonly paths: readonly string[]
  /** The data of all files. */
  readonly bytes: Uint8Array
  /** For each file, the offset in `bytes` at which its data ends. */
  readonly dataEnds: Uint32Array
  /** For each file, the offset of the data in it. */
  readonly positions: Float64Array
  readonly before: BigInt64Array
}

/** `allocate` returns the memory for `bytes`, which may be larger than requested. */
export function packFileJob(
  task: FileJob['task'],
  paths: readonly string[],
  before: readonly (FileStatSnapshot | null)[],
  data: readonly FileData[],
  allocate: (lengthBytes: number) => ArrayBufferLike,
): FileJob {
  const bytes = new Uint8Array(allocate(data.reduce((sum, { views }) => sum + totalBytesOf(views), 0)))
  const dataEnds = new Uint32Array(data.length)
  let end = 0
  data.forEach(({ views }, i) => {
    for (const view of views) {
      if (task === 'write') bytes.set(view, end)
      end += view.length
    }
    dataEnds[i] = end
  })
  const positions = new Float64Array(data.map(({ at }) => at))
  return { task, paths, bytes, dataEnds, positions, before: packFileStats(before) }
}

/** Copies what a finished `read` job has read from its file `index` into `views`. */
export function unpackFileData({ bytes, dataEnds }: FileJob, index: number, { views }: FileData): void {
  let at = dataEnds[index - 1] ?? 0
  for (const view of views) view.set(bytes.subarray(at, (at += view.length)))
}

/** Runs the task for each path. Returns the packed states, and the errors by index. */
export function runFileJob({ task, paths, bytes, dataEnds, positions, before }: FileJob) {
  const errors: Error[] = []
  const after = new BigInt64Array(paths.length * WORDS_PER_FILE)
  paths.forEach((path, i) => {
    const data = bytes.subarray(dataEnds[i - 1], dataEnds[i])
    try {
      FILE_TASKS[task](path, unpackFileState(before, i), data, positions[i]!)?.copyTo(after, i)
    } catch (error) {
      errors[i] = error as Error
    }
  })
  return { after, errors }
}

/** Runs `work` with the descriptor of a file, and closes it. */
function withOpenFile<T>(path: string, flags: number, work: (fd: number) => T): T {
  const fd = openSync(path, flags)
  try {
    return work(fd)
  } finally {
    closeSync(fd)
  }
}

/** Throws unless the descriptor belongs to a regular file. */
function stateOf(fd: number): FileState {
  const stats = fstatSync(fd, { bigint: true })
  if (!stats.isFile()) throw new Error('the path is not a regular file')
  return fileStateFromStats(stats)
}
