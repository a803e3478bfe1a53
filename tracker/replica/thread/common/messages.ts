// Types of the messages between the main thread and the replica thread: startup options, commands, their
// responses, and the events that the replica thread emits.

import type { MessagePort } from 'node:worker_threads'
import type { ShardFrontEnds } from '../../../shard/forward/network.ts'
import type { StoreBuffers } from '../../../swarm/table/layout.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import type { FrontEndRingBuffers } from '../../../threads/producer.ts'

export type ReplicaOptions = {
  readonly dataDir: string
  readonly name: string
  /** The member number shown to users (`--id`). If null or absent, it is derived from the name. */
  readonly id?: number | null
  /**
   * Memory for the swarm table (`--memory`). It sets a new cluster's capacity. A replica fails to start with
   * less than its cluster had at bootstrap.
   */
  readonly memoryBytes: number
  readonly storesPeerDetails: boolean
  /** Backup file from which to bootstrap a new cluster. */
  readonly restoreFrom?: string | null
  /** Bootstrap settings for a new cluster. An existing cluster uses those in its log. */
  readonly bootstrapSettings: Settings
  readonly servingStateBuffer: SharedArrayBuffer
  /** The front ends' ring buffers. The Raft log identifies a front end by its index in this array. */
  readonly frontEndRingBuffers: readonly FrontEndRingBuffers[]
  /** Message port to the WebSocket front end (see threads/relay.ts). */
  readonly webSocketRelayPort?: MessagePort
  /**
   * The front ends' queues of requests for other shards. If absent, the replica cannot be part of a shard.
   */
  readonly shardFrontEnds?: ShardFrontEnds
  /** Log size at which a snapshot is taken and the log is compacted. */
  readonly snapshotThresholdLogBytes: number
  /** Uptime after which this replica agrees to raise the cluster version. All replicas must agree. */
  readonly raiseClusterVersionAfterMs?: number
  /** Maximum time that a change waits to be committed. Its outcome is then reported as unknown. */
  readonly requestTimeoutMs?: number
  /** With `relaxed`, a change is acknowledged before it is committed. */
  readonly consistency?: 'committed' | 'relaxed'
  /** If true, a standalone replica accepts injected faults. In a cluster, `allowFaultInjection` decides. */
  readonly allowFaults?: boolean
  /** Null or absent for a standalone replica, which others cannot join. */
  readonly cluster?: ClusterOptions | null
  /**
   * The program version, which is reported to the other members.
   */
  readonly softwareVersion?: string
  readonly controlAddress?: string
}

export type ClusterOptions = {
  /** The advertised `host:port` at which other replicas reach this one. */
  readonly address: string
  /** Address on which to listen for other replicas. */
  readonly listenHost: string
  readonly replicaPort: number
  /** `--initial-members`, including this replica. */
  readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  /** `--join`: addresses of members of a running cluster, or null to bootstrap a new one. */
  readonly joinAddresses: readonly string[] | null
  /** Initial replica addresses from `--peers-file`, or null if there is no such file. */
  readonly seedAddresses?: readonly string[] | null
  /** `--shard` and `--shard-join`. If absent, the replica belongs to shard 0. */
  readonly shard?: number
  readonly shardJoin?: readonly string[]
  /** If true, joins as a permanent learner. */
  readonly joinAsLearner: boolean
  /** Shared secrets with which replicas authenticate. The first is used for outgoing connections. */
  readonly networkKeys: readonly string[]
  readonly keepaliveMs: number
  /**
   * Learners are promoted automatically up to this many voters. If `autoPromote` is false, they are promoted
   * only on request.
   */
  readonly maxVoters: number
  readonly autoPromote: boolean
  /** If true, leadership moves to the up-to-date member with the highest `--id`. */
  readonly preferHighestIdAsLeader: boolean
  /** If true (`--allow-faults`), faults may be injected into this replica for testing. */
  readonly allowFaultInjection: boolean
}

export type ReplicaFailureKind =
  | 'damaged'
  | 'locked'
  | 'format'
  | 'disk'
  | 'full'
  | 'forbidden'
  | 'refused'
  | 'copy'
  | 'stopped'
  | 'port'
  | 'panic'
  | 'bug'

/** A started backup, whose chunks are fetched by `id`. */
export type StartedBackup = {
  readonly id: string
  readonly snapshotIndex: number
  readonly totalBytes: number
}

/** A fault to inject into this replica. A duration of 0 ends the fault immediately. */
export type InjectedReplicaFault =
  /** Blocks the replica thread. */
  | { readonly kind: 'pause'; readonly durationMs: number }
  /** Delays each log write by `delayMs`. */
  | { readonly kind: 'slow disk'; readonly delayMs: number; readonly durationMs: number }

/** A message for the replica thread. A response echoes `commandId`. */
export type ReplicaCommand =
  /** Calls one of the functions in commands.ts. */
  | { readonly kind: 'call'; readonly commandId: number; readonly name: string; readonly args: unknown[] }
  | { readonly kind: 'stop'; readonly commandId: number; readonly purge: boolean }
  | { readonly kind: 'keys'; readonly keys: readonly string[] }
  | { readonly kind: 'seedAddresses'; readonly seedAddresses: readonly string[] }
/** An event or response from the replica thread. */
export type ReplicaThreadEvent =
  | { readonly kind: 'open'; readonly store: StoreBuffers }
  | { readonly kind: 'serving' }
  | { readonly kind: 'note'; readonly message: string }
  | { readonly kind: 'warning'; readonly message: string }
  | { readonly kind: 'removed'; readonly message: string }
  /**
   * The reason why another member rejects this process as a stale or duplicate copy, or '' once one accepts
   * it.
   */
  | { readonly kind: 'incarnationRejected'; readonly message: string }
  | {
      readonly kind: 'failed'
      readonly failureKind: ReplicaFailureKind
      readonly message: string
      readonly stack?: string
    }
  | { readonly kind: 'response'; readonly commandId: number; readonly value: unknown }
  | { readonly kind: 'error'; readonly commandId: number; readonly message: string }
