// Reserves a file's full size with posix_fallocate(3) before the first write. This reduces fragmentation and
// keeps other programs from using up the space. Free space is checked first, so a file that cannot fit does
// not fill the disk.

import { dirname } from 'node:path'
import { allocateFile } from '@skep/native/files.ts'
import { requireNativeCalls } from '@skep/native/koffi.ts'
import { UsageError } from '@skep/runtime/command.ts'
import { diskCalls, type FileHandle } from './calls.ts'
import { errnoError } from './file-state.ts'
import { freeBytesIn, STAT_BLOCK_BYTES } from './free-space.ts'

/** Error codes of file systems that do not support preallocation. Their files stay sparse. */
const NO_FALLOCATE_ERROR_CODES = ['ENOTSUP', 'EINVAL']

/**
 * Preallocates a file without changing its contents. Throws a file system error, or an error if the file does
 * not fit.
 */
export type Preallocate = (file: FileHandle, path: string, lengthBytes: number) => Promise<void>

/** Returns the preallocation function. Throws a `UsageError` without native calls. */
export function createPreallocator(): Preallocate {
  requireNativeCalls('--allocation full', UsageError)
  return async (file, path, lengthBytes) => {
    const neededBytes = lengthBytes - (await file.stat()).blocks * STAT_BLOCK_BYTES
    if (neededBytes > (await freeBytesIn(dirname(path))))
      throw new Error(
        `${path} needs ${neededBytes} more bytes of disk space; free some space to continue, or skip the file`,
      )
    const code = await diskCalls.of(path)(() => allocateFile(file.fd, lengthBytes))
    if (code !== null && !NO_FALLOCATE_ERROR_CODES.includes(code))
      throw errnoError(code, `${path} cannot be preallocated: ${code}`)
  }
}
