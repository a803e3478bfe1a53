// Orders the moves and deletions of torrents that may share files. Each must see what the previous one has
// left, and must know which other torrents use its files. Two torrents may share a file if they have a file
// key in common (see `TorrentFiles.listFileKeys`).

import { limitConcurrency, shareNextCall } from '@skep/runtime/concurrency.ts'
import { PerDisk } from '../storage/fs/mount-points.ts'
import type { Lifecycle } from './plan/lifecycle.ts'
import type { TorrentRecord } from './state/record.ts'
import type { MoveTarget, TorrentFiles } from './torrent-files.ts'

export type Claimant = {
  readonly record: TorrentRecord
  readonly lifecycle: Lifecycle
  readonly fileManager: TorrentFiles | null
  readonly work: { readonly isRelocating: boolean; readonly moveTargets: readonly MoveTarget[] }
  whenIdle(): Promise<void>
  requestRecheck(): Promise<void>
}

export class FileClaims {
  /** Each disk runs one removal at a time, so that removing a library needs little memory. */
  readonly removals = new PerDisk(() => limitConcurrency(1))
  /** For a torrent that has claimed its files to delete them, the reason why they must stay. */
  readonly deletionObstacles = new WeakMap<Claimant, string>()
  private readonly torrents: ReadonlyMap<string, Claimant>
  /** For each file key, the latest claim. It resolves at its release. */
  private readonly latestClaims = new Map<string, Promise<void>>()
  // Concurrent claims share their work. Otherwise each pair of torrents would cost disk accesses.
  private readonly listKeys = sharePerTorrent(fileKeysOf)
  private readonly settleForDeletion = sharePerTorrent((torrent) => settleFiles(torrent, true))
  /** The pending claims of torrents that are in the middle of a move. */
  private readonly resuming = new Map<Claimant, Promise<() => void>>()

  constructor(torrents: ReadonlyMap<string, Claimant>) {
    this.torrents = torrents
  }

  /** Resolves, with the function that releases the claim, once the torrent may move or delete its files. */
  acquire(torrent: Claimant, isForDeletion: boolean): Promise<() => void> {
    const { resuming } = this
    const claim = () => this.waitForTurn(torrent, isForDeletion)
    if (isForDeletion || torrent.record.previousFolders.length === 0) return claim()
    return resuming.getOrInsertComputed(torrent, () => claim().finally(() => resuming.delete(torrent)))
  }

  private async waitForTurn(torrent: Claimant, isForDeletion: boolean): Promise<() => void> {
    const { latestClaims, resuming } = this
    const others = this.unsettledTorrentsBeside(torrent)
    const keysOfOthers: Set<string>[] = []
    for (const other of others) keysOfOthers.push(await this.listKeys(other))
    const keys = await fileKeysOf(torrent)
    for (const [i, other] of others.entries()) {
      if (keys.isDisjointFrom(keysOfOthers[i]!)) continue
      const problem = await (isForDeletion ? this.settleForDeletion(other) : settleFiles(other, false))
      if (isForDeletion && problem !== undefined) {
        const label = `"${other.record.name}" (${other.record.infoHash.slice(0, 8)})`
        this.deletionObstacles.set(torrent, `the torrent ${label} may use them and is unchecked: ${problem}`)
      }
      // An interrupted move claims first. Two of them must not wait for each other.
      if (!resuming.has(torrent)) await resuming.get(other)
    }
    const earlier = new Set(keys.values().map((key) => latestClaims.get(key)))
    const { promise, resolve } = Promise.withResolvers<void>()
    for (const key of keys) latestClaims.set(key, promise)
    await Promise.all(earlier)
    return () => {
      for (const key of keys) if (latestClaims.get(key) === promise) latestClaims.delete(key)
      resolve()
    }
  }

  /** Returns the torrents that are unchecked or in the middle of a move, and have a file of equal length. */
  unsettledTorrentsBeside(torrent: Claimant): Claimant[] {
    const lengths = new Set(fileLengthsOf(torrent))
    return [...this.torrents.values()].filter(
      (other) =>
        (other.fileManager?.ledger.hasFinalPaths === false || other.record.previousFolders.length > 0) &&
        other !== torrent &&
        fileLengthsOf(other).some((length) => lengths.has(length)),
    )
  }
}

function fileLengthsOf({ fileManager }: Claimant): number[] {
  return fileManager?.outline.files.flatMap(({ padding, lengthBytes }) => (padding ? [] : lengthBytes)) ?? []
}

function fileKeysOf({ fileManager, work }: Claimant): Promise<Set<string>> {
  return fileManager!.listFileKeys(work.moveTargets)
}

/** Like `shareNextCall`, for each torrent. A call that is under way may have missed a new destination. */
function sharePerTorrent<T>(work: (torrent: Claimant) => Promise<T>): typeof work {
  const calls = new WeakMap<Claimant, () => Promise<T>>()
  return (torrent) => calls.getOrInsertComputed(torrent, () => shareNextCall(() => work(torrent)))()
}

/**
 * Waits for a torrent's first check or its interrupted move. Until then, it is unknown which files it needs.
 * A deletion also has a torrent checked that was added paused. If the torrent remains unchecked, it
 * resolves with the reason.
 */
async function settleFiles(torrent: Claimant, isForDeletion: boolean): Promise<string | undefined> {
  const files = torrent.fileManager!
  const isUnchecked = (): boolean => files.ledger.files.length === 0
  if (torrent.work.isRelocating) await torrent.whenIdle()
  if (!isForDeletion && torrent.record.paused && isUnchecked()) return
  const findsFiles = async () => await files.isNameTakenIn(await files.folderToCheck())
  if (files.ledger.hasFinalPaths || !(await findsFiles().catch(() => true))) return
  await torrent.whenIdle()
  if (isForDeletion && isUnchecked()) await Promise.allSettled([torrent.requestRecheck(), torrent.whenIdle()])
  const { failure, isEnding } = torrent.lifecycle
  return isUnchecked() && !isEnding ? (failure?.problem.message ?? 'its check was interrupted') : undefined
}
