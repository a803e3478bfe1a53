// File system calls that Node.js lacks. The asynchronous ones run on the thread pool.

import { getSystemErrorName } from 'node:util'
import { declareFunction, errnoName, hasNativeCalls } from './koffi.ts'

const fallocate = declareFunction('int posix_fallocate(int fd, int64_t offset, int64_t length)')
const syncfs = declareFunction('int syncfs(int fd)')
const lseek = declareFunction('int64_t lseek(int fd, int64_t offset, int whence)')
const SEEK_DATA = 3

/**
 * Returns the first offset at or after `offsetBytes` that is not in a hole (lseek(2)), or Infinity if no
 * data follows. Returns `offsetBytes` if that is unknown. It blocks, and moves the file's position.
 */
export function nextDataOffset(fd: number, offsetBytes: number): number {
  if (!hasNativeCalls()) return offsetBytes
  const found = Number(lseek(fd, offsetBytes, SEEK_DATA))
  return found < 0 && errnoName() === 'ENXIO' ? Infinity : Math.max(found, offsetBytes)
}

/** Reserves disk space for a file (posix_fallocate(3)). Returns the error code, such as ENOSPC, or null. */
export async function allocateFile(fd: number, lengthBytes: number): Promise<string | null> {
  const errno = await fallocate.inThreadPool(fd, 0, lengthBytes)
  return errno === 0 ? null : getSystemErrorName(-errno)
}

/** Syncs the whole file system that contains a file (syncfs(2)). Returns false if that fails. */
export async function syncFileSystem(fd: number): Promise<boolean> {
  return (await syncfs.inThreadPool(fd)) === 0
}
