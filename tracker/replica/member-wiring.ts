// Creates and connects a member's components. They call each other directly, and use hooks for state that the
// member owns: the time, the Raft status and the joint configuration. member.ts runs them.

import type { ConfState, Entry, Status } from '@skep/raft'
import { MAX_MISSED_KEEPALIVES } from '../threads/timeouts.ts'
import { BatchForwarder } from './batches/forward.ts'
import { LeaderBatcher } from './batches/leader.ts'
import { Linger } from './batches/linger.ts'
import { batchFromOtherProcessMessage } from './directory/incarnations.ts'
import { DiskFailureHandler } from './disk-stall.ts'
import type { EventLog } from './events.ts'
import { Candidacy } from './leadership/candidacy.ts'
import { DiskHealth } from './leadership/disk-health.ts'
import type { LeaveJointGuard } from './leadership/joint-exit.ts'
import { leaseDurationMs } from './leadership/lease.ts'
import { ReadLeaseTracker } from './leadership/leases.ts'
import type { MemberOptions } from './member-options.ts'
import { OutgoingMessages } from './outgoing.ts'
import type { MemberContacts } from './peers.ts'
import { LeadershipTransfers } from './planned-transfers.ts'
import { Replica } from './ready-loop/replica.ts'
import { VERDICT_BATCH_REJECTED } from './transport/frames/frame-body.ts'

/** Ticks per keepalive interval. The election timeout in ticks is `MAX_MISSED_KEEPALIVES` times this. */
export const TICKS_PER_KEEPALIVE = 10
/**
 * Raft ticks between heartbeats. Renewing a follower's lease takes up to three heartbeats, which must fit
 * within the lease duration with room for lost ones.
 */
const TICKS_PER_HEARTBEAT = 2

/**
 * Callbacks through which a member's components read and change its state. They are not called until all
 * components exist.
 */
export type MemberHooks = {
  readonly events: EventLog
  readonly peers: MemberContacts
  /** Returns the current time in milliseconds, as last passed to the member by its caller. */
  readonly now: () => number
  /** Returns the Raft status as last read by the member. */
  readonly raftStatus: () => Status
  /** Returns true if member `id` runs a release that is too old for the current cluster version. */
  readonly isMemberVersionTooOld: (id: number) => boolean
  readonly leaveJointGuard: () => LeaveJointGuard
  readonly otherMemberIds: () => readonly number[]
  readonly releaseLease: () => void
  /** Stops this process for the given reason, because it runs from a stale or duplicate data directory. */
  readonly stopAsDuplicateOrStale: (reason: string) => void
  readonly onLeadershipChange: (isLeader: boolean, nowMs: number) => void
  readonly onConfigurationChange: (confState: ConfState, entry: Entry | null) => void
}

/** Returns all voters, including the outgoing ones of a joint configuration. */
export const votersOf = ({ voters, votersOutgoing }: ConfState): number[] => [
  ...new Set([...voters, ...votersOutgoing]),
]

export function createMemberComponents<T>(options: MemberOptions<T>, nowMs: number, hooks: MemberHooks) {
  const { id: memberId, feed, transport, group, keepaliveMs } = options
  const { events, isMemberVersionTooOld } = hooks
  const leaderPriorityOf = options.leaderPriorityOf ?? ((member: number) => member)
  const linger = new Linger()
  const tickMs = keepaliveMs / TICKS_PER_KEEPALIVE
  const electionTicks = TICKS_PER_KEEPALIVE * MAX_MISSED_KEEPALIVES
  const leaseTracker = new ReadLeaseTracker(memberId, leaseDurationMs(electionTicks, tickMs), (to) =>
    transport.sendKeepalive(group, to),
  )
  const releaseLease = (): void => {
    hooks.releaseLease()
    options.onLeaseReleased?.()
  }
  const diskHealth = new DiskHealth(electionTicks * tickMs)
  const outgoingMessages: OutgoingMessages = new OutgoingMessages({
    send: (to, message) => (isMemberVersionTooOld(to) ? undefined : transport.send(group, to, message)),
    linger,
    canSendEntries: (to) => hooks.leaveJointGuard().canSendEntries(to, hooks.raftStatus().commit),
    sendSnapshotMessage: (to, message) => {
      if (isMemberVersionTooOld(to)) return hooks.peers.recordSnapshotWithheld(to)
      events.add(hooks.now(), 'snapshot sent', hooks.raftStatus().term, to)
      options.snapshotTransport?.sendSnapshot(to, message)
    },
    onVoteGranted: () =>
      candidacy.electionTimer.postponeCampaign(hooks.now(), votersOf(replica.confState).length),
    releaseLease,
  })
  const { forwarder, batcher } = createBatching(options, hooks, linger, () => replica)
  const entrySource = createEntrySource(batcher, hooks)
  const send = (_: number, to: number, message: Uint8Array) => outgoingMessages.send(to, message, hooks.now())
  const timing = { tickMs, electionTicks, heartbeatTicks: TICKS_PER_HEARTBEAT }
  const replica: Replica = new Replica({ ...options, ...timing, entrySource, transport: { send } }, nowMs)
  const canVoteRightAfterStart = options.isFirstStart || replica.isSoleVoter
  const candidacy = new Candidacy(
    { memberId, tickMs, electionTicks, leaderPriorityOf, canVoteRightAfterStart },
    nowMs,
  )
  const leadershipTransfers = new LeadershipTransfers({
    memberId,
    keepaliveMs,
    catchUpTimeoutMs: candidacy.electionTimer.timeoutMs,
    leaderPriorityOf,
    transfersToHighestPriority: options.transfersToHighestPriority ?? false,
    isLeaderByRequestedTransfer: options.isLeaderByRequestedTransfer ?? (() => false),
    replica,
    diskHealth,
    events,
    outgoingMessages,
    batcher,
  })
  const diskFailureHandler = new DiskFailureHandler({
    memberId,
    group,
    transport,
    feed,
    events,
    forwarder,
    batcher,
    diskHealth,
    notifyIntervalMs: TICKS_PER_HEARTBEAT * tickMs,
    otherMemberIds: hooks.otherMemberIds,
    pickNextLeader: () => leadershipTransfers.pickNextLeaderId(hooks.now()),
    releaseLease,
  })
  return {
    linger,
    leaseTracker,
    diskHealth,
    outgoingMessages,
    forwarder,
    batcher,
    replica,
    candidacy,
    leadershipTransfers,
    diskFailureHandler,
  }
}

/**
 * Creates the components that send this member's batches to the leader and, as leader, propose all batches.
 */
function createBatching<T>(
  options: MemberOptions<T>,
  hooks: MemberHooks,
  linger: Linger,
  replica: () => Replica,
) {
  const { id: memberId, incarnation, feed, transport, group, keepaliveMs } = options
  const sendBatch = (to: number, number: number, section: Uint8Array): boolean =>
    transport.sendBatch(group, to, incarnation, number, section)
  const forwarder = new BatchForwarder({
    memberId,
    incarnation,
    feed,
    linger,
    sendBatch,
    resendAfterMs: keepaliveMs,
    requestTimeoutMs: options.requestTimeoutMs,
    onDuplicateProcess: (batchIncarnation, number) =>
      hooks.stopAsDuplicateOrStale(batchFromOtherProcessMessage(batchIncarnation, number)),
  })
  const batcher = new LeaderBatcher({
    memberId,
    incarnation,
    feed,
    linger,
    forwarder,
    areProposalsPaused: () => hooks.leaveJointGuard().pendingProposal !== null,
    hasUncommittedEntries: () => replica().status.commit < replica().status.lastIndex,
    sendRejection: (to, batchIncarnation, number) =>
      transport.sendBatchVerdict(group, to, batchIncarnation, number, VERDICT_BATCH_REJECTED),
    onLeadershipChange: hooks.onLeadershipChange,
    term: () => replica().status.term,
  })
  return { forwarder, batcher }
}

const createEntrySource = <T>(
  batcher: LeaderBatcher<T>,
  hooks: MemberHooks,
): ConstructorParameters<typeof Replica>[0]['entrySource'] => ({
  nextDueMs: (nowMs) => batcher.nextDueMs(nowMs),
  nextEntry: (nowMs) => batcher.nextEntry(nowMs),
  onProposed: (appended) => batcher.onProposed(appended),
  onBecameLeader: (nowMs) => batcher.onBecameLeader(nowMs),
  onLostLeadership: () => batcher.onLostLeadership(),
  onConfigurationChange: hooks.onConfigurationChange,
})
