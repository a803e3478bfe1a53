// Checks the files of awake torrents for changes by other programs, renews their claims of disk space, and
// retries torrents whose fault has ended. Each disk has its own round, so that an unresponsive one delays no
// other. Dormant torrents are left out, so that their disks can spin down.

import { sleepUnlessAborted, TaskQueues } from '@skep/runtime/concurrency.ts'
import { isDiskFullError, requireFreeSpace } from '../storage/fs/free-space.ts'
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
  // A scan of many files takes several intervals.
  const [rounds, renewals] = [new TaskQueues<string>(), new TaskQueues<string | TorrentHandle>()]
  while (await sleepUnlessAborted(SCAN_INTERVAL_MS, signal)) {
    listMountPoints()
    for (const [disk, torrents] of Map.groupBy(awake, diskOf)) {
      if (!rounds.pending.has(disk)) void rounds.run(disk, () => scanOnce(torrents, signal))
      if (!renewals.pending.has(disk))
        void renewals.run(disk, () => Promise.all(torrents.map(({ swarm }) => swarm.run?.claimSpace())))
      for (const torrent of torrents) {
        const { neededBytes } = torrent.lifecycle.finalMoveFailure ?? {}
        if (neededBytes && !renewals.pending.has(torrent))
          void renewals.run(torrent, () => retryFinalMoveIfItFits(torrent, neededBytes))
      }
    }
  }
}

async function retryFinalMoveIfItFits(torrent: TorrentHandle, neededBytes: number): Promise<void> {
  const request = { directory: torrent.fileManager!.destination, neededBytes }
  await torrent.context.peerManager.disk.spaceReserve.check(request).then(
    () => torrent.send({ kind: 'space found' }),
    () => {},
  )
}

/** A failed copy knows its size. The retry reports any other error of its directory. */
async function hasSpaceToRetry(torrent: TorrentHandle): Promise<boolean> {
  const request = {
    directory: torrent.record.folder,
    neededBytes: torrent.lifecycle.failure?.neededBytes ?? 0,
  }
  try {
    await requireFreeSpace(diskOf(torrent), MIN_FREE_BYTES_TO_RETRY)
    await torrent.context.peerManager.disk.spaceReserve.check(request)
    return true
  } catch (error) {
    return !isDiskFullError(error as Error)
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
  const { swarm, lifecycle, context } = torrent
  const waitsForState = lifecycle.failure?.isStateFault || lifecycle.finalMoveFailure?.isStateFault
  if (waitsForState && !context.recordStore.database.isFailingFor(torrent.record.infoHash))
    torrent.send({ kind: 'state recovered', isVerifying: torrent.record.verifying })
  if (swarm.phase === 'running') return await swarm.run!.scanForChangedFiles(limit)
  // A suspended run keeps its last disk error, which says nothing about the check that is under way.
  if (swarm.waitsForSpace && swarm.run === null && (await hasSpaceToRetry(torrent)))
    torrent.send({ kind: 'retry' })
  const files = lifecycle.failure?.unavailableFiles
  if (files === undefined) return 0
  const fingerprint = await torrent.fileManager!.fingerprintOf(files.paths)
  if (torrent.lifecycle.failure?.unavailableFiles === files)
    torrent.send({ kind: 'files scanned', fingerprint, isVerifying: torrent.record.verifying })
  return 0
}
