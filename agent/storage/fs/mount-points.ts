// Lists the mounted file systems without accessing them, so that an unresponsive one cannot block the caller,
// and keeps a resource for each, so that an unresponsive one cannot use up those of the others.

import { readFileSync } from 'node:fs'
import { join, sep } from 'node:path'

let lastMountPoints: string[] | undefined

/** Returns the mount points other than `/`, oldest first (fstab(5)). Empty on other systems than Linux. */
export function listMountPoints(): string[] {
  try {
    lastMountPoints = Array.from(
      readFileSync('/proc/self/mounts', 'utf8').matchAll(/^\S+ (\/\S+)/gm),
      ([, path]) => path!.replace(/\\(\d{3})/g, (_, octal) => String.fromCharCode(Number.parseInt(octal, 8))),
    )
  } catch {
    // The read also fails while no file descriptor is free, which must not make a disk seem unmounted.
    lastMountPoints ??= []
  }
  return lastMountPoints
}

/**
 * Returns the mount point of the file system that holds a resolved path, which need not exist. It uses the
 * last result of `listMountPoints`, which the session renews every few seconds.
 */
export function mountPointOf(path: string): string {
  const mountPoints = lastMountPoints ?? listMountPoints()
  return mountPoints.findLast((dir) => (path[dir.length] ?? sep) === sep && path.startsWith(dir)) ?? sep
}

/** One value for each file system, by its mount point. */
export class PerDisk<T> extends Map<string, T> {
  private readonly create: () => T

  constructor(create: () => T) {
    super()
    this.create = create
  }

  /** Returns the value for the file system that holds `path`. */
  of(path: string): T {
    return this.getOrInsertComputed(mountPointOf(path), this.create)
  }
}

/** True if `path` is or lies in `folder`. It compares text, and does not follow symbolic links. */
export function isWithin(path: string, folder: string): boolean {
  return join(path, sep).startsWith(join(folder, sep))
}
