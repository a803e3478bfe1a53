// The free space of file systems: a cached value for status reports, checks before writing, and a reserve
// that several writers respect together.

import { statfs } from './calls.ts'
import { errnoError } from './file-state.ts'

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

/** Rejects with `ENOSPC` if the file system of `directory` has less than `neededBytes` of free space. */
export async function requireFreeSpace(directory: string, neededBytes: number): Promise<void> {
  const freeBytes = await freeBytesIn(directory)
  if (freeBytes < neededBytes)
    throw Object.assign(
      new Error(`the disk is full: ${neededBytes} bytes are needed, but only ${freeBytes} are free`),
      { code: 'ENOSPC', syscall: 'statfs' },
    )
}

/**
 * Replaces the claim of `writer` with the bytes that it still has to write. A claim of 0 always succeeds.
 * Rejects, and ends the claim, if the bytes do not fit beside the reserve and the claims of other datasets.
 */
export type ClaimSpace = (writer: string, neededBytes: number) => Promise<void>

/**
 * Returns a function that gives each dataset its `ClaimSpace`. Together they keep `reservePercent` of the
 * size and of the inodes of the file system of `directory` free. The writers of one dataset do not count each
 * other's claims, because a fetch replaces a stalled download.
 */
export function createSpaceClaims(
  directory: string,
  reservePercent: number,
): (dataset: string) => ClaimSpace {
  const claims = new Map<string, { readonly dataset: string; readonly bytes: number }>()
  return (dataset) => async (writer, neededBytes) => {
    if (neededBytes === 0) return void claims.delete(writer)
    const { bavail, bsize, blocks, ffree, files } = await statfs(directory)
    // Nothing is awaited from here on, so two writers cannot get the same space.
    claims.delete(writer)
    if (100 * ffree < files * reservePercent)
      throw errnoError(
        'ENOSPC',
        `the disk is full: less than ${reservePercent}% of its inodes are free (--dataset-reserve); delete some files or a Torrent`,
      )
    const reservedBytes = Math.ceil((blocks * bsize * reservePercent) / 100)
    const others = claims.values().filter((claim) => claim.dataset !== dataset)
    const claimedBytes = others.reduce((sum, { bytes }) => sum + bytes, 0)
    if (blocks > 0 && bavail * bsize < neededBytes + reservedBytes + claimedBytes)
      throw errnoError(
        'ENOSPC',
        `the disk is full: ${neededBytes} bytes are needed and ${bavail * bsize} are free, but ${reservedBytes} must stay free (--dataset-reserve) and other datasets need ${claimedBytes}; free some space or delete a Torrent`,
      )
    claims.set(writer, { dataset, bytes: neededBytes })
  }
}

/** True if the error or one of its causes is a full disk or an exceeded quota. */
export function isDiskFullError({ code, cause }: NodeJS.ErrnoException): boolean {
  return code === 'ENOSPC' || code === 'EDQUOT' || (cause instanceof Error && isDiskFullError(cause))
}

export function ignoreDiskFull(error: Error): void {
  if (!isDiskFullError(error)) throw error
}
