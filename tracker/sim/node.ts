// Options of a simulated cluster, and the state of one of its nodes: disk, clock and current process.

import type { Core } from '@skep/raft'
import type { MemberClock } from '@skep/testing/sim/clock.ts'
import type { ReplicaOptions } from '../replica-thread/messages.ts'
import type { TableLimits } from '../swarm/table/limits.ts'
import type { DiskLatency, VirtualDisk } from './env/virtual-disk.ts'
import type { FrontEnd } from './front-end.ts'
import { type InjectedBug, KEEPALIVE_INTERVAL_MS, REQUEST_TIMEOUT_MS } from './host.ts'
import type { SimulatedProcess } from './process.ts'

export type ClusterOptions = {
  readonly seed: number
  readonly memberCount: number
  readonly clientCount: number
  readonly swarmCount: number
  readonly meanClientPauseMs: number
  /** If true, peers that stop announcing expire during the simulation. */
  readonly silentPeersExpire: boolean
  readonly snapshotLogBytes: number
  readonly snapshotPartBytes?: number
  /** How much larger than its table each snapshot is (ballast.ts). */
  readonly snapshotBallastBytes?: number
  readonly preferHighest: boolean
  readonly batchDelayMs: number
  readonly maxVoters: number
  /** If true, the cluster is upgraded to the version of next-version.ts during the run. */
  readonly performsRollingUpgrade: boolean
  readonly diskLatency: DiskLatency
  /** Maximum clock drift, as a fraction. */
  readonly maxClockDriftFraction: number
  readonly injectedBug: InjectedBug | null
  /** Rate of changes at which front ends start rate limiting. 0 disables it. */
  readonly floodThreshold: number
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
  /** Simulation time from which the node runs a release that supports the next cluster version. */
  readonly upgradeAtMs: number
  member: SimulatedProcess | null
  frontEnd: FrontEnd | null
  startCount: number
  /** True if the node is not restarted after a clean stop. */
  staysStopped?: boolean
  /** True if the node is permanently gone and never returns under this member ID. */
  isPermanentlyGone: boolean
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

/** Capacities of a swarm table: small enough to hash quickly, and large enough that it never fills up. */
const TABLE_LIMITS: TableLimits = {
  torrents: 1024,
  extensions: 64,
  pages4: 128,
  pages6: 64,
  pagesTags: 64,
  directoryWords: 4096,
  access: 16,
  publications: 1024,
  feedLines: 1024,
  details: false,
}
/** The `--id` that an initial member requests, by its name. The values are chosen to conflict. */
const REQUESTED_ID_BY_NAME: Readonly<Record<string, number>> = { r2: 18, r4: 18, r5: 2 }

/** Returns the options with which a node's replica starts, apart from the settings and shared buffers. */
export function replicaOptionsOf(
  { name, joinsExistingCluster }: SimulatedNode,
  { snapshotLogBytes, snapshotPartBytes = 2048, maxVoters, preferHighest, batchDelayMs }: ClusterOptions,
  addresses: Pick<NonNullable<ReplicaOptions['cluster']>, 'address' | 'initialMembers' | 'joinAddresses'>,
) {
  return {
    name,
    id: joinsExistingCluster ? null : (REQUESTED_ID_BY_NAME[name] ?? null),
    dataDir: '',
    peerDetails: false,
    bootstrapLimits: TABLE_LIMITS,
    snapshotLogBytes,
    batchDelayMs,
    snapshotPartBytes,
    requestTimeoutMs: REQUEST_TIMEOUT_MS,
    raiseClusterVersionAfterMs: 0,
    cluster: {
      ...addresses,
      replicaHost: '',
      replicaPort: 0,
      networkKeys: ['the simulated network has no authentication'],
      learner: false,
      allowFaults: false,
      keepaliveMs: KEEPALIVE_INTERVAL_MS,
      maxVoters,
      preferHighest,
    },
  }
}
