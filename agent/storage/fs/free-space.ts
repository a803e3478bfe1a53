// Caches the free space of a directory's file system. Callers get the last known value, so an unresponsive
// disk never blocks them.

import { statfs } from 'node:fs/promises'

/** Minimum interval between refreshes, in milliseconds. */
const MIN_REFRESH_INTERVAL_MS = 2000
/**
 * Free space is rounded down to a multiple of this, so that small writes do not change the reported value.
 */
const ROUNDING_STEP_BYTES = 1024 * 1024

export class FreeSpaceMonitor {
  private folder: string
  private cachedFreeBytes: number | null = null
  private isRefreshing = false
  private refreshedAtMs = Number.NEGATIVE_INFINITY

  constructor(folder: string) {
    this.folder = folder
  }

  /**
   * Returns the last known free space in bytes, or null if it is unknown. Starts a refresh if the value is
   * stale.
   */
  freeBytes(): number | null {
    if (!this.isRefreshing && performance.now() - this.refreshedAtMs > MIN_REFRESH_INTERVAL_MS)
      void this.refresh()
    return this.cachedFreeBytes
  }

  setFolder(folder: string): Promise<void> {
    this.folder = folder
    return this.refresh()
  }

  async refresh(): Promise<void> {
    this.isRefreshing = true
    const found = await statfs(this.folder).catch(() => null)
    this.cachedFreeBytes =
      found === null
        ? null
        : Math.floor((found.bavail * found.bsize) / ROUNDING_STEP_BYTES) * ROUNDING_STEP_BYTES
    this.refreshedAtMs = performance.now()
    this.isRefreshing = false
  }
}

/** Rejects with `ENOSPC` if the file system of `directory` has less than `neededBytes` of free space. */
export async function requireFreeSpace(directory: string, neededBytes: number): Promise<void> {
  const { bavail, bsize } = await statfs(directory)
  if (bavail * bsize < neededBytes)
    throw Object.assign(
      new Error(`the disk is full: ${neededBytes} bytes are needed, but only ${bavail * bsize} are free`),
      { code: 'ENOSPC', syscall: 'statfs' },
    )
}
