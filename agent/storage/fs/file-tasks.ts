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
  type FileStatSnapshot,
  fileStateFromStats,
  isFileStatUnchanged,
} from './file-state.ts'

/** Keeps `open` from blocking if a FIFO has taken the place of a file. */
export const NONBLOCK = constants.O_NONBLOCK ?? 0
export const WRITE_FLAGS = constants.O_RDWR | NONBLOCK | (constants.O_NOFOLLOW ?? 0)
export const CREATE_FLAGS = WRITE_FLAGS | constants.O_CREAT | constants.O_EXCL

export const FILE_TASKS = {
  /** Like `statRegularFile`. */
  stat(path: string | null): FileState | null {
    try {
      const entry = path ? lstatSync(path, { bigint: true, throwIfNoEntry: false }) : null
      const stats = entry?.isSymbolicLink() ? statSync(path!, { bigint: true }) : entry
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
  write(path: string, before: FileStatSnapshot, at: number, bytes: Uint8Array): FileState {
    using file = openFile(path, WRITE_FLAGS)
    if (!isFileStatUnchanged(before, file.stat())) throw new Error(`${path} has changed`)
    writeSync(file.fd, bytes, 0, bytes.length, at)
    return file.stat()
  },

  /** Deletes a file or link. Returns false, and keeps it, unless the file is still as in `before`. */
  delete(path: string, before: FileStatSnapshot): boolean {
    const now = FILE_TASKS.stat(path)
    // The reversed comparison accepts a file that has just lost its other hard link.
    if (!isFileStatUnchanged(before, now) && !isFileStatUnchanged(now, before)) return false
    unlinkSync(path)
    return true
  },
}

export type FileJob = { readonly task: keyof typeof FILE_TASKS; readonly calls: readonly unknown[][] }

/** Returns the result or the error of each call. */
export const runFileJob = ({ task, calls }: FileJob) =>
  calls.map((args) => {
    try {
      return Reflect.apply(FILE_TASKS[task], null, args)
    } catch (error) {
      return error
    }
  })

function openFile(path: string, flags: number) {
  const fd = openSync(path, flags)
  return {
    fd,
    stat: () => fileStateFromStats(fstatSync(fd, { bigint: true })),
    [Symbol.dispose]: () => closeSync(fd),
  }
}
