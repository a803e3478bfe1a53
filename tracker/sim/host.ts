// The interface between the simulator and one incarnation of a member: the environment that the member gets,
// and what it must expose.

import type { Core } from '@skep/raft'
import type { MemberClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { LogDisk } from '../replica/log/disk.ts'
import type { MembershipRequest } from '../replica/membership/requests.ts'
import type { BootstrapRecord } from '../swarm/entries/entry.ts'
import type { Store } from '../swarm/table/store.ts'
import type { FrontEndRingBuffers } from '../threads/producer.ts'
import type { SharedReplicaState } from '../threads/state.ts'
import type { EventKind } from './env/trace.ts'
import type { SimulatedPasskey } from './passkeys.ts'
import type { SimulatedBackupRestores } from './restores.ts'

/** The default request timeout. */
export const REQUEST_TIMEOUT_MS = 3500
export const KEEPALIVE_INTERVAL_MS = 1000

/** Canaries: bugs that can be injected to verify that the simulator detects them. */
export const INJECTED_BUG_DESCRIPTIONS = {
  'acks-before-commit': 'a change is acknowledged before it is committed',
  'lease-not-checked': 'a leader serves reads without checking its lease',
  'follower-needs-no-lease': 'a follower serves reads without a lease',
  'sends-old-changes': 'a batch sometimes repeats the changes of the previous batch',
  'keeps-incarnation': 'a restarted process reuses its previous incarnation number',
  'repeats-ids': 'every joining replica picks the same member ID',
  'skip-fsync': 'log writes are acknowledged before they are synced',
  'apply-out-of-order': 'two committed entries are sometimes applied in the wrong order',
  'snapshot-not-isolated': 'a snapshot includes writes made after it started',
  'votes-after-restart': 'a restarted voter votes without waiting for leases to expire',
  'forgets-votes': 'votes are not persisted',
  'skips-entries': 'all members sometimes skip the same committed entry',
  'sends-no-snapshots': 'a lagging member is never sent a snapshot',
  'rejects-members': 'a current member is sometimes rejected as removed',
  'skips-event-commit': 'an announce event that matches the local table is acknowledged without a commit',
  'records-copy-address': "a member's new address is recorded before the leader has confirmed its process",
  'admits-copies': 'a member that runs from a stale or duplicate disk is admitted',
  'serves-expired-requests': 'a front end serves requests that waited past their deadline',
  'resends-expired-changes': 'a member sends changes to the leader after their deadline',
} as const
export type InjectedBug = keyof typeof INJECTED_BUG_DESCRIPTIONS

/** A message between members. The simulator reads only these fields. */
export interface Frame {
  /** The channel of the connection that delivers it once and in order, or null for a datagram. */
  readonly channel: number | null
  /**
   * True for a response, which goes to the requesting node even if another node has taken over its address.
   */
  readonly isResponse?: boolean
  /** Trace fields: type, term, index and number of entries. */
  readonly traceFields: readonly [number, number, number, number]
}

/** Observer through which a member reports events to the checkers. */
export interface MemberObserver {
  /** The table was reset to a snapshot at `index`, or to the empty state for 0. */
  onSnapshotRestored(index: number): void
  /**
   * Reports the incarnation number of a starting process. It identifies this run of the member in its
   * batches.
   */
  onProcessStarted(incarnation: number): void
  onEntryApplied(index: number, term: number, data: Uint8Array): void
  /** Called when log entry `index` has removed member `id` from the cluster. */
  onMemberRemoved(id: number, index: number): void
  onRoleChanged(role: string, term: number, leader: number): void
  /** Another member has told this one that it was removed. */
  onToldOfOwnRemoval(): void
}

export type NodeEnvironment = {
  /** Node number, starting at 1. */
  readonly nodeNumber: number
  /** Number of starts of this node, including this one. */
  readonly startCount: number
  readonly name: string
  readonly address: string
  /** The initial members. Empty for a joining replica, which uses `joinAddresses`. */
  readonly initialMembers: readonly { readonly name: string; readonly address: string }[]
  readonly joinAddresses: readonly string[] | null
  readonly maxVoters: number
  /** The highest cluster version that this process supports. */
  readonly maxClusterVersion: number
  readonly createBootstrapRecord: (clusterId: string, clusterVersion: number) => BootstrapRecord
  readonly raftCore: Core
  readonly clock: MemberClock
  readonly random: Random
  readonly disk: LogDisk
  readonly store: Store
  readonly sharedServingState: SharedReplicaState
  readonly frontEndRingBuffers: readonly FrontEndRingBuffers[]
  readonly snapshotLogBytes: number
  /** If true, leadership moves to the up-to-date member with the highest `--id`. */
  readonly preferHighest: boolean
  readonly invariantObserver: MemberObserver
  /** The simulated backup restores, which all nodes share and the current leader performs. */
  readonly backupRestores: SimulatedBackupRestores
  readonly sharedPasskey: SimulatedPasskey
  readonly injectedBug: InjectedBug | null
  /** Reports the member's Raft ID. */
  onRaftIdAssigned(id: number): void
  recordTraceEvent(kind: EventKind, ...numbers: number[]): void
  /** Sends a message to node `to`. */
  send(to: number, frame: Frame): void
  /** Returns true if the connection to `to` is down and the sender knows it. */
  isConnectionDown(to: number, channel: number): boolean
  /** Breaks the connection that `from` has dialed to this member. */
  breakConnection(from: number, channel: number): void
  wakeFrontEnd(): void
  /** Signals that asynchronous work is pending, which must run before time advances. */
  signalPendingAsyncWork(): void
  /**
   * Reports that the process has exited on its own. `bug` is false for a disk failure, after which it is
   * restarted.
   */
  onProcessFailed(error: unknown, bug: boolean): void
  /** Reports that a requested stop has finished. */
  onGracefulStopDone(): void
}

/** One run of a simulated member's process, from its start until it stops or crashes. */
export interface SimulatedMemberProcess {
  receive(from: number, frame: Frame): void
  /** The connection to or from `member` broke, and messages on it may have been lost. */
  onConnectionBroken(member: number, channel: number): void
  /** Called when a broken connection to node `member` has been reestablished. */
  onReconnected(member: number, channel: number): void
  /** The process on node `member` has ended, and its connections are closed. */
  onOtherProcessExit(member: number): void
  /** Submits a membership or leadership request. */
  requestMembershipChange(request: MembershipRequest): void
  /** Wakes the member's main loop, because a front end has queued changes or peer refreshes. */
  wakeEventLoop(): void
  /** Requests a graceful stop. The member calls `onGracefulStopDone` when it is done. */
  stopGracefully(): void
  /** Kills the process. None of its callbacks may act afterwards. */
  killProcess(): void
  /** True if the member has finished starting and accepts connections from other members. */
  readonly acceptsMemberConnections: boolean
  /** Node numbers of all cluster members in this member's applied Raft configuration, including itself. */
  readonly memberNodeNumbers: readonly number[]
  /** Node numbers of the voters, with one list per half of a joint configuration. */
  readonly voterNodesPerJointConfigHalf: readonly (readonly number[])[]
  /** True while the member is in a joint Raft configuration, in the middle of a membership change. */
  readonly isInJointConfiguration: boolean
  /** True if the member has applied its whole Raft log, so that no membership change is pending. */
  readonly hasAppliedWholeLog: boolean
  /**
   * True if the member has won a Raft election. `isLeader` also requires that it has applied an entry of its
   * term.
   */
  readonly hasRaftLeaderRole: boolean
  /** True if the member was the leader as of its last loop iteration. */
  readonly isLeader: boolean
  readonly term: number
  readonly appliedLogIndex: number
  /** Number of write batches that the member's Raft log has synced to disk. */
  readonly syncedLogBatchCount: number
  /**
   * Returns the number of synced log batches that this member has on record for the member `of`, or -1 if it
   * has no record of that member's current process.
   */
  lastKnownSyncedBatchCountOf(of: SimulatedMemberProcess): number
  /**
   * A random ID of this run of the process, which distinguishes it from one started from a copy of its disk.
   */
  readonly processStartNonce: string
}
export type StartMemberProcess = (environment: NodeEnvironment) => SimulatedMemberProcess

export const addressOfNode = (number: number): string => `h${number}:5560`

export const nodeNumberOfAddress = (address: string): number => Number(/^h(\d+):/.exec(address)?.[1] ?? 0)
