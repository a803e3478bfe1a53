// Types of the messages between the main thread and the replica thread: startup options, commands, their
// responses, and the events that the replica thread emits.

import type { MessagePort } from 'node:worker_threads'
import type { ShardFrontEnds } from '../../../shard/forward/network.ts'
import type { StoreBuffers } from '../../../swarm/table/layout.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import type { FrontEndRingBuffers } from '../../../threads/producer.ts'
import type { ProposalOutcome } from '../../batches/proposals.ts'
import type { ClusterEvent } from '../../events.ts'
import type { DurationHistogram } from '../../histogram.ts'
import type { VersionUpgrade } from '../../membership/cluster-version.ts'
import type { MembershipReply } from '../../membership/controller.ts'
import type { MembershipRequest } from '../../membership/requests.ts'
import type { TransferStatus } from '../../snapshot/transfer.ts'
import type { InjectedNetworkFault, RejectedConnectionRecord } from '../../transport/frames/types.ts'
import type { PublishOutcome } from './publication-queue.ts'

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

export type MemberStatus = {
  readonly id: number
  readonly name: string
  /** The member number shown to users (`--id`), or 0 if it is not known yet. */
  readonly shortMemberId: number
  readonly address: string
  readonly isVoter: boolean
  readonly isLocalReplica: boolean
  /**
   * The member's Raft match index, or null if it is unknown, as it is on a follower for other members.
   */
  readonly matchIndex: number | null
  readonly lagInLogEntries: number | null
  /** Raft progress state: probe, replicate or snapshot. '' unless this replica is the leader. */
  readonly raftProgressState: string
  /** Time since the last frame from the member, or null if none has arrived. */
  readonly msSinceContact: number | null
  /** True if the member reports that its disk writes fail. */
  readonly diskFailing: boolean
  /** The highest cluster version that the member supports, or 0 if it is unknown. */
  readonly clusterVersion: number
  /**
   * The member's start count (incarnation) that this replica accepts as current, or 0 if none is recorded.
   */
  readonly incarnation: number
  /**
   * The applied index in the member's last status report (about a second old), or null before its first.
   */
  readonly appliedIndex: number | null
  readonly softwareVersion: string
  readonly diskUsageBytes: number | null
  readonly controlAddress: string
  readonly draining: boolean
  /** ID of the voter with the same name that this learner replaces, or 0 for none. */
  readonly replacedVoterId: number
  /** Connection state: connected, connecting, dialing, refused or cut. '' for this replica itself. */
  readonly connectionState: string
  readonly connectionDetail: string
  readonly sendQueueBytes: number
  readonly rttMs: number | null
  readonly sentBytes: number
  readonly receivedBytes: number
  /** Number of writes to the member's sockets. */
  readonly socketWriteCount: number
}

/** A cluster event with its wall-clock time and the name and number of the member that it concerns. */
export type ClusterEventForDisplay = Omit<ClusterEvent, 'atMs'> & {
  readonly at: string
  readonly name: string
  /** The `--id` of the member that the event concerns, or 0 for none. */
  readonly memberNumber: number
}

export type ReplicaStatus = {
  readonly id: number
  readonly name: string
  readonly clusterId: string
  readonly role: 'follower' | 'candidate' | 'leader' | 'pre-candidate'
  readonly term: number
  /** The leader's member ID, or 0 if it is unknown. */
  readonly leaderId: number
  readonly members: readonly MemberStatus[]
  /**
   * The feature version that all members have agreed on (see swarm/table/cluster-version.ts).
   */
  readonly clusterVersion: number
  readonly nextClusterVersionUpgrade: VersionUpgrade
  /** True while the cluster is in a joint configuration. */
  readonly isJointConfiguration: boolean
  /** True while a membership change is in progress, either joint or requested on this replica. */
  readonly isMembershipChanging: boolean
  readonly draining: boolean
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  readonly removalReason: string
  readonly snapshotTransfers: readonly TransferStatus[]
  readonly rejectedConnections: readonly RejectedConnectionRecord[]
  /** A hash that identifies the active network key, or '' for a standalone replica. */
  readonly networkKeyFingerprint: string
  /** The reason why this replica did not get the ID requested with `--id`, or '' if there is no conflict. */
  readonly shortIdConflictMessage: string
  /** Members that advertise an address other than the one that the cluster has recorded. */
  readonly membersWithNewAddress: readonly { readonly name: string; readonly address: string }[]
  /**
   * Number of connections rejected since startup because they came from a stale or duplicate copy of a
   * member.
   */
  readonly copiedDataDirRejectionCount: number
  /** The reason why the last stale or duplicate copy of a member was rejected, or '' if there was none. */
  readonly lastCopyRejectionReason: string
  /** What the next membership change is waiting for, or '' if nothing. */
  readonly membershipPendingReason: string
  readonly commitIndex: number
  readonly appliedIndex: number
  readonly firstLogIndex: number
  readonly lastIndex: number
  readonly logBytes: number
  readonly snapshotIndex: number
  readonly isTakingSnapshot: boolean
  readonly snapshotsTaken: number
  readonly diskFull: boolean
  /** The current write error or the error of the last snapshot, or '' if there is none. */
  readonly diskError: string
  readonly failedDiskWriteCount: number
  /** True while the replica holds a lease and serves announces. */
  readonly serving: boolean
  /** Time left on the lease unless it is renewed. Infinity for a single replica. */
  readonly leaseRemainingMs: number
  /** True if changes are rejected because no majority can write to disk. */
  readonly isRejectingWrites: boolean
  /**
   * Number of iterations of the replica's main loop that did work.
   */
  readonly busyLoopIterationCount: number
  readonly logSyncCount: number
  readonly logSyncDurationsMs: DurationHistogram
  /**
   * Number of committed batches that contained changes. `commitLatencySumMs` sums the latency of each one's
   * oldest change.
   */
  readonly committedBatchCount: number
  readonly commitLatencySumMs: number
  readonly batchedChangeCount: number
  readonly batchedPeerRefreshCount: number
  readonly rejectedChangeCount: number
  readonly timedOutChangeCount: number
  readonly appliedEntryCount: number
  readonly droppedProposals: number
  /**
   * Number of batches of changes that this replica forwarded to a leader.
   */
  readonly batchesForwardedToLeader: number
  readonly batchesResentToLeader: number
  readonly batchesRejectedByLeader: number
  /**
   * Number of batches of changes from followers that this replica proposed to Raft as the leader.
   */
  readonly proposedFollowerBatchCount: number
  readonly rejectedFollowerBatchCount: number
  readonly outOfOrderFollowerBatchCount: number
  readonly malformedFollowerBatchCount: number
  readonly electionsStartedCount: number
  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  readonly ignoredVoteRequests: number
  readonly invalidMessageCount: number
  /** Number of commit notifications that were piggybacked on another frame. */
  readonly piggybackedCommitNoticeCount: number
  readonly incarnation: number
  /** The cluster's replicated clock in milliseconds, which log entries advance. */
  readonly clusterTimeMs: number
  /** Size of the Raft core's WebAssembly memory. */
  readonly raftCoreMemoryBytes: number
  readonly consistency: 'committed' | 'relaxed'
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

/** A command for the replica thread. */
export type ReplicaCommandWithoutId =
  | { readonly kind: 'status' }
  | { readonly kind: 'snapshot' }
  | { readonly kind: 'propose'; readonly entry: Uint8Array }
  /** Publishes a torrent, given as an encoded record (see swarm/table/publications.ts). */
  | { readonly kind: 'publish'; readonly publicationRecord: Int32Array }
  | { readonly kind: 'members'; readonly request: MembershipRequest }
  | { readonly kind: 'events'; readonly afterEventNumber: number }
  /** Adds an audit entry to the event log. */
  | { readonly kind: 'note'; readonly detail: string; readonly replicateToAllMembers: boolean }
  | { readonly kind: 'fault'; readonly member: number; readonly fault: InjectedNetworkFault | null }
  | { readonly kind: 'localFault'; readonly fault: InjectedReplicaFault }
  | { readonly kind: 'drain'; readonly isDraining: boolean }
  | { readonly kind: 'backup'; readonly includeCredentials: boolean }
  | { readonly kind: 'backupChunk'; readonly id: string }
  | { readonly kind: 'endBackup'; readonly id: string }
  | { readonly kind: 'keys'; readonly keys: readonly string[] }
  | { readonly kind: 'seedAddresses'; readonly seedAddresses: readonly string[] }
  | { readonly kind: 'stop'; readonly purge: boolean }

/** The response type of each command. */
export type ResponseByCommandKind = {
  readonly status: ReplicaStatus
  readonly snapshot: number
  readonly propose: ProposalOutcome
  readonly publish: PublishOutcome
  readonly members: MembershipReply
  readonly events: readonly ClusterEventForDisplay[]
  readonly note: undefined
  readonly fault: boolean
  readonly localFault: boolean
  readonly drain: string
  readonly backup: StartedBackup
  readonly backupChunk: Uint8Array | null
  readonly endBackup: undefined
  readonly keys: undefined
  readonly seedAddresses: undefined
  readonly stop: undefined
}

/** A command with its ID, which the response echoes. */
export type ReplicaCommand = ReplicaCommandWithoutId & { readonly commandId: number }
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
