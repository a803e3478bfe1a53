// The environment of one run of a simulated replica's process, and the bugs that can be planted in it.

import type { Core } from '@skep/raft'
import type { MemberClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import type { LogDisk } from '../consensus/log/disk.ts'
import type { Channel } from '../consensus/transport/frames/types.ts'
import type { ReplicaOptions } from '../replica-thread/messages.ts'
import type { Store } from '../swarm/table/store.ts'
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
  'rule-ignores-version': 'an upgraded member applies a new rule before the cluster version has risen',
  'raises-version-early': 'the leader raises the cluster version although a member does not support it',
  'forgets-votes': 'votes are not persisted',
  'skips-entries': 'all members sometimes skip the same committed entry',
  'sends-no-snapshots': 'a lagging member is never sent a snapshot',
  'rejects-members': 'a current member is sometimes rejected as removed',
  'skips-event-commit': 'an announce event that matches the local table is acknowledged without a commit',
  'records-copy-address': "a member's new address is recorded before the leader has confirmed its process",
  'admits-copies': 'a member that runs from a stale or duplicate disk is admitted',
  'serves-expired-requests': 'a front end serves requests that waited past their deadline',
  'resends-expired-changes': 'a member sends changes to the leader after their deadline',
  'hides-failed-requests': 'a front end drops half of its requests, and the health does not show it',
  'trusts-any-leader': 'followers keep a leader that does not serve them',
  'never-backs-off': 'leadership transfers take no account of earlier elections',
  'breaks-lease-promise': 'a follower votes although it has just echoed a heartbeat',
  'heartbeats-await-disk': 'a leader sends no heartbeats during a write',
  'prefers-sick-members': 'leadership returns to the preferred member although it is not fit to lead',
  'blames-new-links': 'a link counts as bad while its connections are being opened',
  'backs-up-without-lease': 'a replica takes a backup although it is not serving',
  'shares-backup-names': 'two schedules give their backups the same names',
} as const
export type InjectedBug = keyof typeof INJECTED_BUG_DESCRIPTIONS

/** A message between members. The simulator reads only these fields. */
export interface Frame {
  /** The channel of the connection that delivers it once and in order, or null for a datagram. */
  readonly channel: number | null
  /** The connection that it would use in the TCP transport, even if it is simulated as a datagram. */
  readonly tcpChannel?: Channel
  readonly bytes?: Uint8Array
  /** Its size under real load, where one batch holds the changes of many clients. */
  readonly sizeBytes?: number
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
  readonly options: ReplicaOptions
  /** The highest cluster version that this process supports. */
  readonly maxClusterVersion: number
  readonly raftCore: Core
  readonly clock: MemberClock
  readonly random: Random
  readonly disk: LogDisk
  /** The front ends' view of the serving state, through which they wake the replica. */
  readonly frontEndServingState: SharedReplicaState
  /** The simulated backup restores, which all nodes share and the current leader performs. */
  readonly backupRestores: SimulatedBackupRestores
  readonly sharedPasskey: SimulatedPasskey
  readonly snapshotBallastBytes: number
  readonly injectedBug: InjectedBug | null
  /** Reports the member's Raft ID. */
  onRaftIdAssigned(id: number): void
  /** Starts the front ends, and returns the observer of this process. */
  onTableOpened(store: Store): MemberObserver
  recordTraceEvent(kind: EventKind, ...numbers: number[]): void
  /** Sends a message to node `to`. */
  send(to: number, frame: Frame): void
  /** Returns true if the connection to `to` is down and the sender knows it. */
  isConnectionDown(to: number, channel: number): boolean
  /** Returns the ID of the member that listens at the address of node `to`, or 0. */
  memberIdAt(to: number): number
  /** Breaks the connection that `from` has dialed to this member. */
  breakConnection(from: number, channel: number): void
  wakeFrontEnd(): void
  /** Reports that the process has exited on its own. */
  onProcessFailed(error: unknown): void
  /** Reports that a requested stop has finished. */
  onGracefulStopDone(): void
}

export function addressOfNode(number: number): string {
  return `h${number}:5560`
}

export function nodeNumberOfAddress(address: string): number {
  return Number(/^h(\d+):/.exec(address)?.[1] ?? 0)
}
