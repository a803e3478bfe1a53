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
  write(path: string, before: KnownStat, bytes: Uint8Array, at: number): FileState {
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

export type FileWrite = { readonly at: number; readonly views: readonly Uint8Array[] }

/** One task for many files. An object per file would make the heaps of both threads grow. */
export type FileJob = {
  readonly task: keyof typeof FILE_TASKS
  /** The path of each file in UTF-8, followed by the bytes to write to it. */
  readonly bytes: Uint8Array
  /** For each file, the offsets in `bytes` at which its path and its data end. */
  readonly pathEnds: Uint32Array
  readonly dataEnds: Uint32Array
  /** For each file, the offset in it at which to write. */
  readonly positions: Float64Array
  readonly before: BigInt64Array
}

/** `allocate` returns the memory for `bytes`, which may be larger than requested. */
export function packFileJob(
  task: FileJob['task'],
  paths: readonly string[],
  before: readonly (FileStatSnapshot | null)[],
  writes: readonly FileWrite[],
  allocate: (lengthBytes: number) => ArrayBufferLike,
): FileJob {
  const pathBytes = paths.reduce((sum, path) => sum + Buffer.byteLength(path), 0)
  const dataBytes = writes.reduce((sum, { views }) => sum + totalBytesOf(views), 0)
  const bytes = Buffer.from(allocate(pathBytes + dataBytes))
  const [pathEnds, dataEnds] = [new Uint32Array(paths.length), new Uint32Array(paths.length)]
  let end = 0
  paths.forEach((path, i) => {
    end += bytes.write(path, end)
    pathEnds[i] = end
    for (const view of writes[i]?.views ?? []) {
      bytes.set(view, end)
      end += view.length
    }
    dataEnds[i] = end
  })
  const positions = new Float64Array(writes.map(({ at }) => at))
  return { task, bytes, pathEnds, dataEnds, positions, before: packFileStats(before) }
}

export function* pathsOf({ bytes, pathEnds, dataEnds }: FileJob): Generator<string> {
  const text = Buffer.from(bytes.buffer)
  for (let i = 0; i < pathEnds.length; i++) yield text.toString('utf8', dataEnds[i - 1] ?? 0, pathEnds[i])
}

/** Runs the task for each path. Returns the packed states, and the errors by index. */
export function runFileJob(job: FileJob) {
  const { task, bytes, pathEnds, dataEnds, positions, before } = job
  const errors: Error[] = []
  const after = new BigInt64Array(pathEnds.length * WORDS_PER_FILE)
  pathsOf(job).forEach((path, i) => {
    const data = bytes.subarray(pathEnds[i], dataEnds[i])
    try {
      FILE_TASKS[task](path, unpackFileState(before, i), data, positions[i]!)?.copyTo(after, i)
    } catch (error) {
      errors[i] = error as Error
    }
  })
  return { after, errors }
}

function openFile(path: string, flags: number) {
  const fd = openSync(path, flags)
  return {
    fd,
    stat: () => fileStateFromStats(fstatSync(fd, { bigint: true })),
    [Symbol.dispose]: () => closeSync(fd),
  }
}
