// Lists the mounted file systems without accessing them, so that an unresponsive one cannot block the caller.

import { readFileSync } from 'node:fs'
import { join, sep } from 'node:path'

/** Returns the mount points other than `/`, oldest first (fstab(5)). Empty on other systems than Linux. */
export function listMountPoints(): string[] {
  try {
    return Array.from(readFileSync('/proc/self/mounts', 'utf8').matchAll(/^\S+ (\/\S+)/gm), ([, path]) =>
      path!.replace(/\\(\d{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8))),
    )
  } catch {
    return []
  }
}

/** Returns the mount point of the file system that holds a resolved path, which need not exist. */
export function mountPointOf(path: string, mountPoints = listMountPoints()): string {
  return mountPoints.findLast((mountPoint) => (path + sep).startsWith(mountPoint + sep)) ?? sep
}

/** True if `path` is or lies in `folder`. It compares text, and does not follow symbolic links. */
export function isWithin(path: string, folder: string): boolean {
  return join(path, sep).startsWith(join(folder, sep))
}
