// Checks the files of awake torrents for changes by other programs. Each disk has its own round, so that an
// unresponsive one delays no other. Dormant torrents are left out, so that their disks can spin down.

import { sleepUnlessAborted, TaskQueues } from '@skep/runtime/concurrency.ts'
import { requireFreeSpace } from '../storage/fs/free-space.ts'
import { listMountPoints, mountPointOf } from '../storage/fs/mount-points.ts'
import type { TorrentHandle } from './torrent-handle.ts'

/** In each interval, up to `FILES_PER_SCAN` files are checked on each disk. */
const SCAN_INTERVAL_MS = 2000
const FILES_PER_SCAN = 100
/** A torrent that could not start on a full disk tries again when this much is free. */
const MIN_FREE_BYTES_TO_RETRY = 1024 * 1024

/** Returns the mount point of the disk that has a torrent's files. */
export function diskOf({ record }: TorrentHandle): string {
  return mountPointOf(record.folder)
}

/** Scans the torrents that are in `awake` at the start of each round, until `signal` aborts. */
export async function scanFiles(awake: Iterable<TorrentHandle>, signal: AbortSignal): Promise<void> {
  const rounds = new TaskQueues<string>()
  while (await sleepUnlessAborted(SCAN_INTERVAL_MS, signal)) {
    listMountPoints()
    for (const [disk, torrents] of Map.groupBy(awake, diskOf))
      if (!rounds.pending.has(disk)) void rounds.run(disk, () => scanOnce(torrents, signal))
  }
}

async function scanOnce(torrents: readonly TorrentHandle[], signal: AbortSignal): Promise<void> {
  let filesLeft = FILES_PER_SCAN
  for (const torrent of torrents)
    while ((filesLeft -= await scanFilesForChanges(torrent, filesLeft)) === 0) {
      if (!(await sleepUnlessAborted(SCAN_INTERVAL_MS, signal))) return
      filesLeft = FILES_PER_SCAN
    }
}

/**
 * Checks up to `limit` files of an awake torrent. Returns the number of checked files, which is less than
 * `limit` when the torrent's last file was reached.
 */
export async function scanFilesForChanges(torrent: TorrentHandle, limit: number): Promise<number> {
  const { executor, swarm } = torrent
  if (swarm.phase === 'running') return await swarm.run!.scanForChangedFiles(limit)
  // A suspended run keeps its last disk error, which says nothing about the check that is under way.
  if (torrent.waitsForSpace && swarm.run === null)
    await requireFreeSpace(diskOf(torrent), MIN_FREE_BYTES_TO_RETRY).then(
      () => executor.retry(),
      () => {},
    )
  const files = executor.failure?.unavailableFiles
  if (files === undefined) return 0
  const fingerprint = await torrent.fileManager!.fingerprintOf(files.paths)
  // Try again only once the missing or changed files are the same in two consecutive scans, so that a file is
  // not hashed while the user is still restoring it.
  const isStable = fingerprint === files.lastFingerprint
  files.lastFingerprint = fingerprint
  if (isStable && fingerprint !== files.fingerprintAtFailure && executor.failure?.unavailableFiles === files)
    executor.retry(torrent.record.verifying)
  return 0
}
