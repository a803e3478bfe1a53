// Checks the files of awake torrents for changes by other programs. Each disk has its own round, so that an
// unresponsive one delays no other. Dormant torrents are left out, so that their disks can spin down.

import { sleepUnlessAborted, TaskQueues } from '@skep/runtime/concurrency.ts'
import { listMountPoints, mountPointOf } from '../storage/fs/mount-points.ts'

/** In each interval, up to `FILES_PER_SCAN` files are checked on each disk. */
const SCAN_INTERVAL_MS = 2000
const FILES_PER_SCAN = 100

type ScannedTorrent = {
  readonly record: { readonly folder: string }
  /**
   * Checks up to `limit` files, and returns their number. A smaller number means that the last one was
   * reached.
   */
  scanFilesForChanges(limit: number): Promise<number>
}

/** Returns the mount point of the disk that has a torrent's files. */
export function diskOf({ record }: ScannedTorrent): string {
  return mountPointOf(record.folder)
}

/** Scans the torrents that are in `awake` at the start of each round, until `signal` aborts. */
export async function scanFiles(awake: Iterable<ScannedTorrent>, signal: AbortSignal): Promise<void> {
  const rounds = new TaskQueues<string>()
  while (await sleepUnlessAborted(SCAN_INTERVAL_MS, signal)) {
    listMountPoints()
    for (const [disk, torrents] of Map.groupBy(awake, diskOf))
      if (!rounds.pending.has(disk)) void rounds.run(disk, () => scanOnce(torrents, signal))
  }
}

async function scanOnce(torrents: readonly ScannedTorrent[], signal: AbortSignal): Promise<void> {
  let filesLeft = FILES_PER_SCAN
  for (const torrent of torrents)
    while ((filesLeft -= await torrent.scanFilesForChanges(filesLeft)) === 0) {
      if (!(await sleepUnlessAborted(SCAN_INTERVAL_MS, signal))) return
      filesLeft = FILES_PER_SCAN
    }
}
