// Options of a simulated cluster, and the state of one of its nodes: disk, clock and current process.

import type { Core } from '@skep/raft'
import type { MemberClock } from '@skep/testing/sim/clock.ts'
import type { DiskLatency, VirtualDisk } from '@skep/testing/sim/disk.ts'
import type { FrontEnd } from './front-end.ts'
import type { InjectedBug, SimulatedMemberProcess, StartMemberProcess } from './host.ts'

export type ClusterOptions = {
  readonly seed: number
  readonly memberCount: number
  readonly clientCount: number
  readonly swarmCount: number
  readonly meanClientPauseMs: number
  /** If true, peers that stop announcing expire during the simulation. */
  readonly silentPeersExpire: boolean
  readonly snapshotLogBytes: number
  readonly preferHighest: boolean
  readonly maxVoters: number
  /** If true, the cluster bootstraps on an older version and is upgraded during the run. */
  readonly performsRollingUpgrade: boolean
  readonly diskLatency: DiskLatency
  /** Maximum clock drift, as a fraction. */
  readonly maxClockDriftFraction: number
  readonly injectedBug: InjectedBug | null
  /** Rate of changes at which front ends start rate limiting. 0 disables it. */
  readonly floodThreshold: number
  readonly startMemberProcess: StartMemberProcess
  readonly raftCore: Core
  readonly printTraceLine: ((line: string) => void) | null
}

export type SimulatedNode = {
  readonly nodeNumber: number
  readonly name: string
  /** True if the node joins a running cluster instead of bootstrapping one. */
  readonly joinsExistingCluster: boolean
  clock: MemberClock
  disk: VirtualDisk
  /** Simulation time from which the node runs a release that supports the newest cluster version. */
  readonly upgradeAtMs: number
  member: SimulatedMemberProcess | null
  frontEnd: FrontEnd | null
  startCount: number
  /** True if the node is permanently gone and never returns under this member ID. */
  isPermanentlyGone: boolean
  /** True while a graceful stop is in progress. */
  isStoppingGracefully: boolean
  /**
   * True if the node's disk is an older copy of its own or a copy of another node's. The cluster must reject
   * it.
   */
  runsFromCopiedDisk: boolean
  /** If this node runs from a copy of another running node's disk, the number of that node. Otherwise 0. */
  copiedFromNodeNumber: number
  /** Callbacks that arrived while the process was paused. */
  callbacksDeferredByPause: (() => void)[]
}
