// What outlives a simulated agent process: the disks with their files, the state database, and the trace.

import { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Random } from '@skep/testing/sim/random.ts'
import type { DormantOutline, TorrentProgress, TorrentRecord } from '../../session/state/record.ts'

export const PIECES = 3
/** Each is a disk of its own. `/data` holds the state database. */
export const DISKS = ['/a', '/b', '/incomplete', '/data'] as const
export type DiskState = 'working' | 'slow' | 'full' | 'missing' | 'failing'

export type SimulatedFile = {
  readonly content: string
  /** The file has its first `pieces` pieces. */
  pieces: number
  readonly isUsers: boolean
  /** Changes whenever the file is written. */
  version: number
  /** True once something has happened after which `remove --data` may leave the file behind. */
  mayRemain?: boolean
}

export type LedgerEntry = { root: string; path: string; role: 'none' | 'created' | 'adopted'; pieces: number }

export type StoredTorrent = {
  record: TorrentRecord
  progress: TorrentProgress
  outline?: DormantOutline | undefined
  metainfo: Uint8Array | null
  ledger?: LedgerEntry
}

export class World {
  readonly clock = new VirtualClock()
  readonly random: Random
  readonly files = new Map<string, SimulatedFile>()
  readonly disks = new Map<string, DiskState>()
  readonly database = new Map<string, StoredTorrent>()
  readonly trace: string[] = []
  readonly counts = new Map<string, number>()
  violation: string | null = null

  constructor(seed: number) {
    this.random = new Random(seed)
  }

  log(line: string): void {
    if (this.violation === null)
      this.trace.push(`${(this.clock.now() / 1000).toFixed(3).padStart(8)}  ${line}`)
  }

  count(what: string): void {
    this.counts.set(what, (this.counts.get(what) ?? 0) + 1)
  }

  /** Records the first violated rule, which ends the run. */
  check(isMet: unknown, violation: string): void {
    if (!isMet) this.violation ??= violation
  }

  stateOf(path: string): DiskState {
    return this.disks.get(DISKS.find((disk) => path.startsWith(disk))!) ?? 'working'
  }

  /** Takes as long as an operation on the disk of `path`. It never ends if the process crashes meanwhile. */
  access(path: string): Promise<void> {
    const meanMs = this.stateOf(path) === 'slow' ? 2500 : 30
    return new Promise((resolve) => setTimeout(resolve, this.random.exponential(meanMs)))
  }
}
