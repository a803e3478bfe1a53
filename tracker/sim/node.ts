// Options of a simulated cluster, and the state of one of its nodes: disk, clock and current process.

import type { Core } from '@skep/raft'
import type { MemberClock } from '@skep/testing/sim/clock.ts'
import type { DiskLatency, VirtualDisk } from '@skep/testing/sim/disk.ts'
import type { FrontEnd } from './front-end.ts'
import type { Canary, Member, StartMember } from './host.ts'

export type ClusterOptions = {
  readonly seed: number
  readonly members: number
  readonly clients: number
  readonly swarms: number
  readonly pauseMs: number
  /** If true, silent peers expire during the run. */
  readonly expires: boolean
  readonly snapshotLogBytes: number
  readonly preferHighest: boolean
  readonly maxVoters: number
  /** If true, the cluster bootstraps on an older version and is upgraded during the run. */
  readonly upgrades: boolean
  readonly diskSpeed: DiskLatency
  /** Maximum clock drift, as a fraction. */
  readonly drift: number
  readonly canary: Canary | null
  /** Rate of changes at which front ends start rate limiting. 0 disables it. */
  readonly changesPerSecond: number
  readonly start: StartMember
  readonly core: Core
  readonly print: ((line: string) => void) | null
}

export type SimulatedNode = {
  readonly number: number
  readonly name: string
  /** True if the node joins a running cluster instead of bootstrapping one. */
  readonly joins: boolean
  clock: MemberClock
  disk: VirtualDisk
  /** Simulation time from which the node runs a release that supports the newest cluster version. */
  readonly upgradedMs: number
  member: Member | null
  frontEnd: FrontEnd | null
  startCount: number
  /** True if the node is permanently gone and never returns under this member ID. */
  lost: boolean
  /** True while a graceful stop is in progress. */
  stopping: boolean
  /**
   * True if the node's disk is an older copy of its own or a copy of another node's. The cluster must reject
   * it.
   */
  copied: boolean
  /** If this node runs from a copy of another running node's disk, the number of that node. Otherwise 0. */
  copyOf: number
  /** Callbacks that arrived while the process was paused. */
  waiting: (() => void)[]
}
