// Types of the messages between the main thread and the replica thread: startup options, commands, their
// responses, and the events that the replica thread emits.

import type { MessagePort } from 'node:worker_threads'
import type { StoreBuffers } from '../../../swarm/table/layout.ts'
import type { Settings } from '../../../swarm/table/settings.ts'
import type { ProducerBuffers } from '../../../threads/producer.ts'
import type { Outcome } from '../../batches/proposals.ts'
import type { ClusterEvent } from '../../events.ts'
import type { Histogram } from '../../histogram.ts'
import type { VersionUpgrade } from '../../membership/cluster-version.ts'
import type { MembershipReply } from '../../membership/controller.ts'
import type { MembershipRequest } from '../../membership/requests.ts'
import type { TransferStatus } from '../../snapshot/transfer.ts'
import type { Pem } from '../../transport/auth/certificates.ts'
import type { Fault, RejectedConnectionRecord } from '../../transport/frames/types.ts'
import type { PublishOutcome } from './publication-queue.ts'

export type ReplicaOptions = {
  readonly dataDir: string
  readonly name: string
  /** The member number shown to users (`--id`). If null or absent, it is derived from the name. */
  readonly id?: number | null
  readonly fsync: 'always' | 'interval'
  /**
   * Memory for the swarm table (`--memory`). It sets a new cluster's capacity. A replica fails to start with
   * less than its cluster had at bootstrap.
   */
  readonly memoryBytes: number
  readonly peerDetails: boolean
  /** Backup file from which to bootstrap a new cluster. */
  readonly restoreFrom?: string | null
  /** Bootstrap settings for a new cluster. An existing cluster uses those in its log. */
  readonly bootstrapSettings: Settings
  readonly control: SharedArrayBuffer
  /** The front ends' ring buffers. A front end's array index identifies it in the log's batches. */
  readonly producers: readonly ProducerBuffers[]
  /** Port to the WebSocket front end (see threads/relay.ts). */
  readonly relays?: MessagePort
  /** How long a batch waits for more changes. */
  readonly lingerMs: number
  /** Log size at which a snapshot is taken and the log is compacted. */
  readonly snapshotLogBytes: number
  /** Uptime after which this replica agrees to raise the cluster version. All replicas must agree. */
  readonly raiseClusterVersionAfterMs?: number
  /** Maximum time that a change waits to be committed. Its outcome is then reported as unknown. */
  readonly requestTimeoutMs?: number
  /** With `relaxed`, a change is acknowledged before it is committed. */
  readonly consistency?: 'committed' | 'relaxed'
  /** Null or absent for a standalone replica, which others cannot join. */
  readonly cluster?: ClusterOptions | null
  /**
   * The program version. It and `controlAddress` (host:port, or '' on loopback) are reported to the other
   * members.
   */
  readonly version?: string
  readonly controlAddress?: string
}

export type ReplicaTls = {
  readonly pem: Pem
  /** The port that accepts only certificate authentication. */
  readonly port: number
  /** If true, replicas can no longer connect with the network key alone. */
  readonly required: boolean
}

export type ClusterOptions = {
  /** The advertised `host:port` at which other replicas reach this one. */
  readonly address: string
  /** Listen address for other replicas. A `replicaPort` of 0 picks a free port. */
  readonly host: string
  readonly replicaPort: number
  /** `--initial-members`, including this replica. */
  readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  /** `--join`: addresses of members of a running cluster, or null to bootstrap a new one. */
  readonly join: readonly string[] | null
  /** Addresses from `--peers-file`, or null if there is none. Updates arrive as commands. */
  readonly seedAddresses?: readonly string[] | null
  /** If true, joins as a permanent learner. */
  readonly learner: boolean
  /**
   * The `--replica-tls-*` settings. Updates arrive as commands. If null or absent, only the network key is
   * used.
   */
  readonly certificates?: ReplicaTls | null
  /** Network keys. The first is used for outgoing connections. Updates arrive as commands. */
  readonly networkKeys: readonly string[]
  readonly keepaliveMs: number
  /** Number of missed keepalives (heartbeats) after which the leader is considered dead. */
  readonly maxMissedKeepalives: number
  /**
   * Learners are promoted automatically up to this many voters. If `autoPromote` is false, they are promoted
   * only on request.
   */
  readonly maxVoters: number
  readonly autoPromote: boolean
  /** If true, leadership moves to the caught-up member with the highest number (`--id`). */
  readonly preferHighest: boolean
  /** If true (`--allow-faults`), faults may be injected into this replica for testing. */
  readonly allowFaults: boolean
}

export type MemberStatus = {
  readonly id: number
  readonly name: string
  /** The member number shown to users (`--id`), or 0 if it is not known yet. */
  readonly number: number
  readonly address: string
  readonly voter: boolean
  readonly self: boolean
  /**
   * The member's match index. `lag` is the number of entries that it lacks. Both are null unless this replica
   * is the leader.
   */
  readonly match: number | null
  readonly lag: number | null
  /** Raft progress state: probe, replicate or snapshot. '' unless this replica is the leader. */
  readonly progress: string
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
   * The member's applied index. This and the next four fields come from its status report, which is about a
   * second old. They are null, '' or false before the first report.
   */
  readonly applied: number | null
  readonly version: string
  readonly diskBytes: number | null
  readonly controlAddress: string
  readonly draining: boolean
  /** ID of the voter with the same name that this learner replaces, or 0 for none. */
  readonly replaces: number
  /** Connection state: connected, connecting, dialing, refused or cut. '' for this replica itself. */
  readonly connectionState: string
  readonly connectionDetail: string
  readonly queuedBytes: number
  readonly rttMs: number | null
  readonly sentBytes: number
  readonly receivedBytes: number
  /** Number of writes to the member's sockets. */
  readonly writes: number
}

/** A cluster event with its wall-clock time and the name and number of the member that it concerns. */
export type DisplayEvent = Omit<ClusterEvent, 'atMs'> & {
  readonly at: string
  readonly name: string
  /** Number of the member that the event concerns, as in MemberStatus. */
  readonly memberNumber: number
}

export type ReplicaStatus = {
  readonly id: number
  readonly name: string
  readonly clusterId: string
  readonly role: 'follower' | 'candidate' | 'leader' | 'pre-candidate'
  readonly term: number
  /** The leader's member ID, or 0 if it is unknown. */
  readonly leader: number
  readonly members: readonly MemberStatus[]
  /**
   * The cluster version (see swarm/table/cluster-version.ts). `versionUpgrade` is the version to upgrade to
   * now, or 0 with an optional reason.
   */
  readonly clusterVersion: number
  readonly versionUpgrade: VersionUpgrade
  /** True while the cluster is in a joint configuration. */
  readonly joint: boolean
  /** True while a membership change is in progress, either joint or requested on this replica. */
  readonly isChanging: boolean
  readonly draining: boolean
  /** The reason why this replica was removed from the cluster, or '' while it is a member. */
  readonly removed: string
  readonly transfers: readonly TransferStatus[]
  readonly rejectedConnections: readonly RejectedConnectionRecord[]
  /** Name of the active network key, or '' for a standalone replica. */
  readonly networkKey: string
  /** The reason why this replica's number differs from `--id`. '' if it matches or none was given. */
  readonly numberConflict: string
  /** Members that advertise an address other than the one in the directory. */
  readonly moved: readonly { readonly name: string; readonly address: string }[]
  /**
   * Number of connections rejected since startup because they came from a stale or duplicate copy of a
   * member.
   */
  readonly rejectedIncarnations: number
  /** The reason why the last stale or duplicate copy of a member was rejected, or '' if there was none. */
  readonly lastIncarnationRejection: string
  /** What the next membership change is waiting for, or '' if nothing. */
  readonly pendingReason: string
  readonly commit: number
  readonly applied: number
  readonly firstIndex: number
  readonly lastIndex: number
  readonly logBytes: number
  readonly snapshotIndex: number
  readonly snapshotRunning: boolean
  readonly snapshotsTaken: number
  readonly diskFull: boolean
  /** The current write error or the error of the last snapshot, or '' if there is none. */
  readonly diskError: string
  readonly failedWrites: number
  /** True while the replica holds a lease and serves announces. */
  readonly serving: boolean
  /** Time left on the lease unless it is renewed. Infinity for a single replica. */
  readonly leaseMs: number
  /** True if changes are rejected because no majority can write to disk. */
  readonly rejectingChanges: boolean
  /** True if the machine crashed since the last clean stop while running with `--fsync interval`. */
  readonly uncleanShutdown: boolean
  /**
   * Number of loop iterations that did work. `syncs` counts log writes, and `syncMs` holds their durations.
   */
  readonly busyIterations: number
  readonly syncs: number
  readonly syncMs: Histogram
  /**
   * Number of committed batches that contained changes. `commitLatencySumMs` sums the latency of each one's
   * oldest change.
   */
  readonly committedBatches: number
  readonly commitLatencySumMs: number
  readonly changes: number
  readonly refreshes: number
  readonly refused: number
  readonly unknown: number
  readonly appliedEntries: number
  readonly droppedProposals: number
  /**
   * Number of batches that this replica forwarded to a leader. The next two fields count resent and rejected
   * ones.
   */
  readonly forwardedBatches: number
  readonly resentBatches: number
  readonly rejectedBatches: number
  /**
   * Number of followers' batches that this replica proposed as leader. The next three fields count rejected,
   * out-of-order and malformed batches.
   */
  readonly proposedSections: number
  readonly rejectedSections: number
  readonly earlySections: number
  readonly malformedSections: number
  readonly campaigns: number
  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  readonly ignoredVoteRequests: number
  readonly badMessages: number
  /** Number of commit notifications that were piggybacked on another frame. */
  readonly mergedCommitNotifications: number
  readonly incarnation: number
  /** Cluster time in milliseconds. */
  readonly timeMs: number
  /** Size of the Raft core's WebAssembly memory. */
  readonly coreBytes: number
  readonly fsync: string
  readonly consistency: 'committed' | 'relaxed'
}

export type FailureKind =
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
export type StartedBackup = { readonly id: string; readonly index: number; readonly totalBytes: number }

/** A fault to inject into this replica. It ends after `forMs`, or immediately if that is 0. */
export type LocalFault =
  /** Blocks the replica thread. */
  | { readonly kind: 'pause'; readonly forMs: number }
  /** Delays each log write by `delayMs`. */
  | { readonly kind: 'slow disk'; readonly delayMs: number; readonly forMs: number }

/** A command for the replica thread. */
export type ReplicaCommandBody =
  | { readonly kind: 'status' }
  | { readonly kind: 'snapshot' }
  | { readonly kind: 'propose'; readonly entry: Uint8Array }
  /** Publishes a torrent, given as an encoded record (see swarm/table/publications.ts). */
  | { readonly kind: 'publish'; readonly record: Int32Array }
  | { readonly kind: 'members'; readonly request: MembershipRequest }
  | { readonly kind: 'events'; readonly since: number }
  /** Adds an audit entry to the event log. */
  | { readonly kind: 'note'; readonly detail: string; readonly replicate: boolean }
  | { readonly kind: 'fault'; readonly member: number; readonly fault: Fault | null }
  | { readonly kind: 'localFault'; readonly fault: LocalFault }
  | { readonly kind: 'drain'; readonly on: boolean }
  | { readonly kind: 'backup' }
  | { readonly kind: 'backupChunk'; readonly id: string }
  | { readonly kind: 'endBackup'; readonly id: string }
  | { readonly kind: 'keys'; readonly keys: readonly string[] }
  | { readonly kind: 'seedAddresses'; readonly seedAddresses: readonly string[] }
  | { readonly kind: 'certificates'; readonly pem: Pem }
  | { readonly kind: 'stop'; readonly purge: boolean }

/** The response type of each command. */
export type ReplicaResponses = {
  readonly status: ReplicaStatus
  readonly snapshot: number
  readonly propose: Outcome
  /** 'early' means that the cluster version does not support publishing torrents yet. */
  readonly publish: PublishOutcome | 'early'
  readonly members: MembershipReply
  readonly events: readonly DisplayEvent[]
  readonly note: undefined
  readonly fault: boolean
  readonly localFault: boolean
  readonly drain: string
  readonly backup: StartedBackup
  readonly backupChunk: Uint8Array | null
  readonly endBackup: undefined
  readonly keys: undefined
  readonly seedAddresses: undefined
  readonly certificates: undefined
  readonly stop: undefined
}

/** A command with its sequence number, which the response echoes. */
export type ReplicaCommand = ReplicaCommandBody & { readonly number: number }
/** An event or response from the replica thread. */
export type ReplicaThreadEvent =
  | { readonly kind: 'open'; readonly store: StoreBuffers }
  | { readonly kind: 'serving' }
  | { readonly kind: 'note'; readonly message: string }
  | { readonly kind: 'removed'; readonly message: string }
  /**
   * The reason why another member rejects this process as a stale or duplicate copy, or '' once one accepts
   * it.
   */
  | { readonly kind: 'incarnationRejected'; readonly message: string }
  | {
      readonly kind: 'failed'
      readonly failure: FailureKind
      readonly message: string
      readonly stack?: string
    }
  | { readonly kind: 'response'; readonly number: number; readonly value: unknown }
  | { readonly kind: 'error'; readonly number: number; readonly message: string }
