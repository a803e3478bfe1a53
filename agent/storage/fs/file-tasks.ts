// Blocking file operations that a worker thread runs in batches (io/hashing/pool.ts). For a small file, one
// asynchronous call per system call would cost more CPU time than the system calls themselves.

import {
  closeSync,
  constants,
  fstatSync,
  lstatSync,
  openSync,
  statSync,
  unlinkSync,
  writeSync,
} from 'node:fs'
import {
  type FileState,
  fileStateFromStats,
  isFileStatUnchanged,
  type KnownStat,
  packFileStats,
  unpackFileState,
} from './file-state.ts'

/** Keeps `open` from blocking if a FIFO has taken the place of a file. */
export const NONBLOCK = constants.O_NONBLOCK ?? 0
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
    using file = openFile(path, CREATE_FLAGS)
    return file.stat()
  },

  /** Writes to a file that is still as in `before`. Its new size shows whether the write was complete. */
  write(path: string, before: KnownStat, { at, bytes }: FileWrite): FileState {
    using file = openFile(path, WRITE_FLAGS)
    if (!isFileStatUnchanged(before, file.stat())) throw new Error(`${path} has changed`)
    writeSync(file.fd, bytes, 0, bytes.length, at)
    return file.stat()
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

export type FileWrite = { readonly at: number; readonly bytes: Uint8Array }

export type FileJob = {
  readonly task: keyof typeof FILE_TASKS
  readonly paths: readonly string[]
  readonly before: BigInt64Array
  readonly writes: readonly FileWrite[]
}

/** Runs the task for each path. Returns the packed states, and the errors by index. */
export function runFileJob({ task, paths, before, writes }: FileJob) {
  const errors: Error[] = []
  const states = paths.map((path, i) => {
    try {
      return FILE_TASKS[task](path, unpackFileState(before, i), writes[i]!)
    } catch (error) {
      errors[i] = error as Error
      return null
    }
  })
  return { after: packFileStats(states), errors }
}

function openFile(path: string, flags: number) {
  const fd = openSync(path, flags)
  return {
    fd,
    stat: () => fileStateFromStats(fstatSync(fd, { bigint: true })),
    [Symbol.dispose]: () => closeSync(fd),
  }
}
