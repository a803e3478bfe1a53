// The free space of file systems: a cached value for status reports, and checks before writing.

import { stat, statfs } from './calls.ts'

/** Minimum interval between refreshes, in milliseconds. */
const MIN_REFRESH_INTERVAL_MS = 2000
/**
 * Free space is rounded down to a multiple of this, so that small writes do not change the reported value.
 */
const ROUNDING_STEP_BYTES = 1024 * 1024
/** The unit of `st_blocks` (stat(2)). */
export const STAT_BLOCK_BYTES = 512

/** Callers get the last known value, so an unresponsive disk never blocks them. */
export class FreeSpaceMonitor {
  private folder: string
  private cachedFreeBytes: number | null = null
  private nextRefreshAtMs = 0

  constructor(folder: string) {
    this.folder = folder
  }

  /**
   * Returns the last known free space in bytes, or null if it is unknown. Starts a refresh if the value is
   * stale.
   */
  freeBytes(): number | null {
    if (performance.now() > this.nextRefreshAtMs) void this.refresh()
    return this.cachedFreeBytes
  }

  setFolder(folder: string): Promise<void> {
    this.folder = folder
    return this.refresh()
  }

  async refresh(): Promise<void> {
    this.nextRefreshAtMs = Infinity
    this.cachedFreeBytes = await statfs(this.folder).then(
      ({ bavail, bsize }) => Math.floor((bavail * bsize) / ROUNDING_STEP_BYTES) * ROUNDING_STEP_BYTES,
      () => null,
    )
    this.nextRefreshAtMs = performance.now() + MIN_REFRESH_INTERVAL_MS
  }
}

/** Returns the free space, or infinity on a file system that reports a total size of 0. */
export async function freeBytesIn(directory: string): Promise<number> {
  const { bavail, bsize, blocks } = await statfs(directory)
  return blocks > 0 ? bavail * bsize : Infinity
}

/** Returns the disk space of a file, which is less than its size if it is sparse. */
export async function allocatedBytesOf(path: string): Promise<number> {
  return STAT_BLOCK_BYTES * (await stat(path)).blocks
}

/** Rejects with `ENOSPC` if the file system of `directory` has less than `neededBytes` of free space. */
export async function requireFreeSpace(directory: string, neededBytes: number): Promise<void> {
  const freeBytes = await freeBytesIn(directory)
  if (freeBytes < neededBytes)
    throw Object.assign(
      new Error(`the disk is full: ${neededBytes} bytes are needed, but only ${freeBytes} are free`),
      { code: 'ENOSPC', syscall: 'statfs' },
    )
}

/** True if the error or one of its causes is a full disk or an exceeded quota. */
export function isDiskFullError({ code, cause }: NodeJS.ErrnoException): boolean {
  return code === 'ENOSPC' || code === 'EDQUOT' || (cause instanceof Error && isDiskFullError(cause))
}

export function ignoreDiskFull(error: Error): void {
  if (!isDiskFullError(error)) throw error
}
