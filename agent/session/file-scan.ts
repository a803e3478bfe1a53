// Looks for files that other programs have changed or restored, a few at a time.

import { requireFreeSpace } from '../storage/fs/free-space.ts'
import { mountPointOf } from '../storage/fs/mount-points.ts'
import type { TorrentHandle } from './torrent-handle.ts'

/** A torrent that could not start on a full disk tries again when this much is free. */
const MIN_FREE_BYTES_TO_RETRY = 1024 * 1024

/**
 * Checks up to `limit` files of an awake torrent. Returns the number of checked files, which is less than
 * `limit` when the torrent's last file was reached.
 */
export async function scanFilesForChanges(torrent: TorrentHandle, limit: number): Promise<number> {
  const { executor, swarm } = torrent
  if (swarm.phase === 'running') return await swarm.run!.scanForChangedFiles(limit)
  // A suspended run keeps its last disk error, which says nothing about the check that is under way.
  if (torrent.waitsForSpace && swarm.run === null)
    await requireFreeSpace(mountPointOf(torrent.record.folder), MIN_FREE_BYTES_TO_RETRY).then(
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

/** Wakes a dormant torrent if one of its files has changed. Returns the number of checked files. */
export async function checkDormantFiles({ swarm, fileManager, executor }: TorrentHandle): Promise<number> {
  const { dormant } = swarm
  if (dormant === null || executor.isBusy) return 0
  if ((await fileManager!.fingerprint()) !== dormant.fingerprint) void swarm.wake()
  return fileManager!.outline.files.length
}
