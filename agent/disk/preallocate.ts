// Room on its disk for all of a file, before the first byte is written (posix_fallocate(3)): it lies in few
// extents then, and nobody else fills the disk under it. Refuses: to fill a disk with a file that cannot fit.

import { type FileHandle, statfs } from 'node:fs/promises'
import { dirname } from 'node:path'
import { getSystemErrorName } from 'node:util'
import { failure } from './file-state.ts'
import { openNative } from './native.ts'

/** The unit of `st_blocks` (stat(2)). */
const BLOCK_BYTES = 512
/** What file systems say that cannot do it: their files stay sparse. */
const CANNOT = ['ENOTSUP', 'EINVAL']

/** What the file holds stays. Throws as the system does, and where it does not fit. */
export type Preallocate = (file: FileHandle, path: string, lengthBytes: number) => Promise<void>

/** Null: this system has no such call. */
export function preallocator(): Preallocate | null {
  const call = openNative()?.func('int posix_fallocate(int, int64_t, int64_t)')
  if (call === undefined) return null
  return async (file, path, lengthBytes) => {
    const [has, disk] = await Promise.all([file.stat(), statfs(dirname(path))])
    const lackedBytes = lengthBytes - has.blocks * BLOCK_BYTES
    // Some file systems tell no size at all.
    if (disk.blocks > 0 && lackedBytes > disk.bavail * disk.bsize)
      throw new Error(`${path} needs ${lackedBytes} bytes more: it goes on once there is room, or skip it`)
    const errno = await new Promise<number>((resolve, reject) =>
      call.async(file.fd, 0, lengthBytes, (error, result) => (error ? reject(error) : resolve(result))),
    )
    if (errno === 0) return
    const code = getSystemErrorName(-errno)
    if (!CANNOT.includes(code)) throw failure(code, `${path} cannot be preallocated: ${code}`)
  }
}
