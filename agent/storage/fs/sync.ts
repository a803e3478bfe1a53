// Syncs a whole file system with syncfs(2), which replaces one disk flush per file with a single one. It
// reports write errors since Linux 5.8.

import { syncFileSystem } from '@skep/native/files.ts'
import { hasNativeCalls } from '@skep/native/koffi.ts'
import { diskCalls, type FileHandle, statfs } from './calls.ts'

/**
 * The `f_type` (statfs(2)) of ext4, XFS, Btrfs, ZFS and tmpfs. On FUSE and some network file systems,
 * `syncfs` succeeds without reaching the disk.
 */
const TYPES_WITH_SYNCFS = [0xef53, 0x58465342, 0x9123683e, 0x2fc12fc1, 0x01021994]

/** Syncs the file system of an open file at `path`. Returns false if that fails or is not supported. */
export async function trySyncFileSystem({ fd }: FileHandle, path: string): Promise<boolean> {
  return (
    hasNativeCalls() &&
    TYPES_WITH_SYNCFS.includes((await statfs(path)).type) &&
    (await diskCalls.of(path)(() => syncFileSystem(fd)))
  )
}
