// File system calls that Node.js lacks. They run on the thread pool.

import { getSystemErrorName } from 'node:util'
import { declareFunction } from './koffi.ts'

const fallocate = declareFunction('int posix_fallocate(int fd, int64_t offset, int64_t length)')
const syncfs = declareFunction('int syncfs(int fd)')

/** Reserves disk space for a file (posix_fallocate(3)). Returns the error code, such as ENOSPC, or null. */
export async function allocateFile(fd: number, lengthBytes: number): Promise<string | null> {
  const errno = await fallocate.inThreadPool(fd, 0, lengthBytes)
  return errno === 0 ? null : getSystemErrorName(-errno)
}

/** Syncs the whole file system that contains a file (syncfs(2)). Returns false if that fails. */
export async function syncFileSystem(fd: number): Promise<boolean> {
  return (await syncfs.inThreadPool(fd)) === 0
}
