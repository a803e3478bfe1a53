// Orders the moves and deletions of torrents that may share files. Each must see what the previous one has
// left, and must know which other torrents use its files. Two torrents may share a file if its length occurs
// in both.

import { limitConcurrency } from '@skep/runtime/concurrency.ts'
import { PerDisk } from '../storage/fs/mount-points.ts'
import type { TorrentHandle } from './torrent-handle.ts'

function fileLengthsOf({ fileManager }: TorrentHandle): number[] {
  return fileManager?.outline.files.flatMap(({ padding, lengthBytes }) => (padding ? [] : lengthBytes)) ?? []
}

export class FileClaims {
  /** Each disk runs one removal at a time, so that removing a library needs little memory. */
  readonly removals = new PerDisk(() => limitConcurrency(1))
  private readonly torrents: ReadonlyMap<string, TorrentHandle>
  /** For each file length, the latest claim. It resolves at its release. */
  private readonly latestClaims = new Map<number, Promise<void>>()
  private readonly settling = new Map<TorrentHandle, Promise<void>>()

  constructor(torrents: ReadonlyMap<string, TorrentHandle>) {
    this.torrents = torrents
  }

  /** Resolves, with the function that releases the claim, once the torrent may move or delete its files. */
  async acquire(torrent: TorrentHandle, isForDeletion: boolean): Promise<() => void> {
    const { latestClaims } = this
    for (const other of this.unsettledTorrentsBeside(torrent))
      await (isForDeletion ? this.settleForDeletion(other) : settleFiles(other, false))
    const lengths = new Set(fileLengthsOf(torrent))
    const earlier = new Set(lengths.values().map((length) => latestClaims.get(length)))
    const { promise, resolve } = Promise.withResolvers<void>()
    for (const length of lengths) latestClaims.set(length, promise)
    await Promise.all(earlier)
    return () => {
      for (const length of lengths) if (latestClaims.get(length) === promise) latestClaims.delete(length)
      resolve()
    }
  }

  /** Returns the torrents that may use files of `torrent`, and are unchecked or in the middle of a move. */
  unsettledTorrentsBeside(torrent: TorrentHandle): TorrentHandle[] {
    const lengths = new Set(fileLengthsOf(torrent))
    return [...this.torrents.values()].filter(
      (other) =>
        (other.fileManager?.ledger.hasFinalPaths === false || other.record.previousFolders.length > 0) &&
        other !== torrent &&
        fileLengthsOf(other).some((length) => lengths.has(length)),
    )
  }

  /** Concurrent deletions share the work. Otherwise each pair of torrents would cost disk accesses. */
  private settleForDeletion(torrent: TorrentHandle): Promise<void> {
    return this.settling.getOrInsertComputed(torrent, () =>
      settleFiles(torrent, true).finally(() => this.settling.delete(torrent)),
    )
  }
}

/**
 * Waits for a torrent's first check or its interrupted move. Until then, it is unknown which files it needs.
 * A deletion also has a torrent checked that was added paused.
 */
async function settleFiles(torrent: TorrentHandle, isForDeletion: boolean): Promise<void> {
  const files = torrent.fileManager!
  const isUnchecked = (): boolean => files.ledger.files.length === 0
  if (torrent.executor.isRelocating) await torrent.whenIdle()
  if (!isForDeletion && torrent.record.paused && isUnchecked()) return
  const findsFiles = async () => await files.isNameTakenIn(await files.folderToCheck())
  if (files.ledger.hasFinalPaths || !(await findsFiles().catch(() => true))) return
  await torrent.whenIdle()
  if (isForDeletion && isUnchecked()) await Promise.allSettled([torrent.requestRecheck(), torrent.whenIdle()])
}
