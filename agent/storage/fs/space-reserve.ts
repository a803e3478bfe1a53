// The reserve of free space. Each writer claims the bytes that it has yet to write. A claim holds if it fits
// on its file system beside the reserve and the older claims. Writers renew their claims while they write,
// because other programs use the disk too.

import { shareCalls } from '@skep/runtime/concurrency.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import type { Settings } from '@skep/wire/agent/settings.ts'
import { formatSize } from '@skep/wire/format.ts'
import { stat, statfs } from './calls.ts'

/** The setting `auto` reserves this share of a file system, up to the maximum. */
const AUTO_PERCENT = 1
const MAX_AUTO_BYTES = 1024 ** 3

type MinFreeSpace = Settings['minFreeSpace']
type FileSystemStats = Record<'bavail' | 'bsize' | 'blocks' | 'ffree' | 'files', number>
type FileSystem = {
  stat(path: string): Promise<{ dev: number }>
  statfs(path: string): Promise<FileSystemStats>
}

export type SpaceRequest = {
  /** An existing directory on the file system. */
  readonly directory: string
  /** An upper bound of the bytes that the writer still needs. */
  readonly neededBytes: number
  /** Returns the exact number at this moment. It is called only if space is short, and must not reject. */
  readonly measure?: () => number | Promise<number>
  /** Writers of one group are alternatives, and do not count each other's claims. */
  readonly group?: string
}

type Need = Pick<SpaceRequest, 'neededBytes' | 'group'>
type Disk = {
  /** By writer, the oldest first. */
  readonly claims: Map<unknown, SpaceRequest>
  /** The next review, which concurrent claims share. It resolves to the writers whose claims have ended. */
  review: Promise<Map<unknown, SpaceShortageError>> | null
}

/** The message omits the free space, so that it stays the same while a download waits. */
export class SpaceShortageError extends Error {
  readonly code = 'ENOSPC'
  readonly syscall = 'statfs'
  readonly neededBytes: number
  /** True if no other writer would fit either. */
  readonly isBelowReserve: boolean

  constructor(reason: string, neededBytes: number, isBelowReserve: boolean) {
    super(`the disk is full: ${reason}; free some space, or lower ${agentOptionName('min-free-space')}`)
    this.neededBytes = neededBytes
    this.isBelowReserve = isBelowReserve
  }
}

export class SpaceReserve {
  minFreeSpace: MinFreeSpace = 0
  /** By device, because a container can have one file system at several mount points. */
  private readonly disks = new Map<number, Disk>()
  /** The writers that have claimed and not released, also before their disk is known. */
  private readonly writers = new Set<unknown>()
  private readonly deviceOf = shareCalls(async (directory: string) => (await this.fs.stat(directory)).dev)
  private readonly fs: FileSystem

  constructor(fs: FileSystem = { stat, statfs }) {
    this.fs = fs
  }

  /**
   * Replaces the claim of `writer`. Rejects with a `SpaceShortageError`, and ends the claim, if it does not
   * fit. Rejects with the system's error if the directory is inaccessible. A claim of 0 always succeeds.
   */
  async claim(writer: unknown, request: SpaceRequest): Promise<void> {
    if (request.neededBytes <= 0) return this.release(writer)
    this.writers.add(writer)
    const device = await this.deviceOf(request.directory)
    if (!this.writers.has(writer)) return
    const disk = this.disks.getOrInsertComputed(device, () => ({ claims: new Map(), review: null }))
    // A claim that grows or moves goes behind the others, which have relied on its old size.
    if (request.neededBytes > (disk.claims.get(writer)?.neededBytes ?? 0)) this.removeFromDisks(writer)
    disk.claims.set(writer, request)
    const shortages = await (disk.review ??= this.review(disk, request.directory))
    if (shortages.has(writer)) throw shortages.get(writer)
  }

  /** Like `claim`, but it holds no space. */
  async check(request: SpaceRequest): Promise<void> {
    await this.claim(request, request).finally(() => this.release(request))
  }

  release(writer: unknown): void {
    if (this.writers.delete(writer)) this.removeFromDisks(writer)
  }

  private removeFromDisks(writer: unknown): void {
    for (const { claims } of this.disks.values()) claims.delete(writer)
  }

  private async review(disk: Disk, directory: string): Promise<Map<unknown, SpaceShortageError>> {
    const shortages = new Map<unknown, SpaceShortageError>()
    const estimate = await this.fs.statfs(directory).finally(() => (disk.review = null))
    const [writers, claims] = [[...disk.claims.keys()], [...disk.claims.values()]]
    if (!findShortages(claims, estimate, this.minFreeSpace).some(Boolean)) return shortages
    const needs = await Promise.all(
      claims.map(async (claim) => ({
        ...claim,
        neededBytes: (await claim.measure?.()) ?? claim.neededBytes,
      })),
    )
    for (const [i, shortage] of findShortages(
      needs,
      await this.fs.statfs(directory),
      this.minFreeSpace,
    ).entries()) {
      if (shortage === undefined) continue
      shortages.set(writers[i], shortage)
      if (disk.claims.get(writers[i]) === claims[i]) disk.claims.delete(writers[i])
    }
    return shortages
  }
}

/** Grants the needs in order, and returns the error of each one that does not fit. */
export function findShortages(
  needs: readonly Need[],
  { bavail, bsize, blocks, ffree, files }: FileSystemStats,
  minFreeSpace: MinFreeSpace,
): (SpaceShortageError | undefined)[] {
  // Some FUSE file systems report no size.
  if (blocks === 0 || minFreeSpace === 'off') return []
  const reservedBytes = reservedBytesOf(minFreeSpace, blocks * bsize)
  const usableBytes = bavail * bsize - reservedBytes
  const lacksInodes = 100 * ffree < files * (percentOf(minFreeSpace) ?? 0)
  const claimedByGroup = new Map<string | undefined, number>()
  let claimedBytes = 0
  return needs.map(({ neededBytes, group }) => {
    if (neededBytes === 0) return undefined
    if (lacksInodes)
      return new SpaceShortageError(`less than ${minFreeSpace} of its inodes are free`, neededBytes, true)
    const ownBytes = claimedByGroup.get(group) ?? 0
    if (neededBytes + claimedBytes - ownBytes > usableBytes) {
      const others = neededBytes <= usableBytes ? ' and what other transfers still need' : ''
      const [needed, reserved] = [neededBytes, reservedBytes].map(formatSize)
      const reason = `${needed} do not fit beside the reserve of ${reserved}${others}`
      return new SpaceShortageError(reason, neededBytes, usableBytes <= 0)
    }
    claimedBytes += neededBytes
    if (group !== undefined) claimedByGroup.set(group, ownBytes + neededBytes)
    return undefined
  })
}

function reservedBytesOf(minFreeSpace: MinFreeSpace, totalBytes: number): number {
  if (typeof minFreeSpace === 'number') return minFreeSpace
  const bytes = Math.ceil((totalBytes * (percentOf(minFreeSpace) ?? AUTO_PERCENT)) / 100)
  return minFreeSpace === 'auto' ? Math.min(bytes, MAX_AUTO_BYTES) : bytes
}

function percentOf(minFreeSpace: MinFreeSpace): number | null {
  return String(minFreeSpace).endsWith('%') ? Number.parseInt(String(minFreeSpace), 10) : null
}
