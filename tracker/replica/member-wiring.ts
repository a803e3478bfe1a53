// Creates and connects a member's components. They call each other directly, and use hooks for state that the
// member owns: the time, the Raft status and the joint configuration. member.ts runs them.

import type { ConfState, Entry, Status } from '@skep/raft'
import { BatchForwarder } from './batches/forward.ts'
import { LeaderBatcher } from './batches/leader.ts'
import { Linger } from './batches/linger.ts'
import { foreignBatchMessage } from './directory/incarnations.ts'
import { DiskStall } from './disk-stall.ts'
import type { EventLog } from './events.ts'
import { Candidacy } from './leadership/candidacy.ts'
import { DiskHealth } from './leadership/disk-health.ts'
import type { JointExit } from './leadership/joint-exit.ts'
import { leaseMs } from './leadership/lease.ts'
import { Leases } from './leadership/leases.ts'
import type { MemberOptions } from './member-options.ts'
import { OutgoingMessages } from './outgoing.ts'
import type { Peers } from './peers.ts'
import { LeadershipTransfers } from './planned-transfers.ts'
import { Replica } from './ready-loop/replica.ts'
import { NOTICE_REJECTED } from './transport/frames/frame-body.ts'

/** Ticks per keepalive interval. The election timeout in ticks is `maxMissedKeepalives` times this. */
export const KEEPALIVE_TICKS = 10
/**
 * Ticks between heartbeats. A follower's lease starts at a timestamp that made a round trip to the leader,
 * minus the age of the leader's lease. That takes up to three heartbeats, which must fit in a lease with room
 * for lost ones.
 */
const HEARTBEAT_TICKS = 2

/**
 * Callbacks through which a member's components read and change its state. They are not called until all
 * components exist.
 */
export type MemberHooks = {
  readonly events: EventLog
  readonly peers: Peers
  /** Returns the time that was passed to the member's current call, in milliseconds. */
  readonly now: () => number
  /** Returns the Raft status as last read by the member. */
  readonly status: () => Status
  /** Returns true if member `id` does not support the cluster version. */
  readonly isTooOld: (id: number) => boolean
  readonly joint: () => JointExit
  readonly others: () => readonly number[]
  readonly releaseLease: () => void
  /** Stops this process for the given reason, because it runs from a stale or duplicate data directory. */
  readonly rejectIncarnation: (reason: string) => void
  readonly onLeadershipChange: (isLeader: boolean, nowMs: number) => void
  readonly onConfigurationChange: (confState: ConfState, entry: Entry | null) => void
}

export type MemberComponents<T> = {
  readonly linger: Linger
  readonly leases: Leases
  readonly diskHealth: DiskHealth
  readonly outgoing: OutgoingMessages
  readonly forwarder: BatchForwarder<T>
  readonly batcher: LeaderBatcher<T>
  readonly replica: Replica
  readonly candidacy: Candidacy
  readonly leadershipTransfers: LeadershipTransfers
  readonly diskStall: DiskStall<T>
}

/** Returns all voters, including the outgoing ones of a joint configuration. */
export const votersOf = ({ voters, votersOutgoing }: ConfState): number[] => [
  ...new Set([...voters, ...votersOutgoing]),
]

export function wireMember<T>(
  options: MemberOptions<T>,
  nowMs: number,
  hooks: MemberHooks,
): MemberComponents<T> {
  const { id, feed, transport, group, keepaliveMs } = options
  const { events, isTooOld } = hooks
  const preference = options.preference ?? ((member: number) => member)
  const linger = new Linger(options.lingerMs)
  const tickMs = keepaliveMs / KEEPALIVE_TICKS
  const electionTicks = KEEPALIVE_TICKS * options.maxMissedKeepalives
  const leases = new Leases(id, leaseMs(electionTicks, tickMs), (to) => transport.keepalive(group, to))
  const releaseLease = (): void => {
    hooks.releaseLease()
    options.onLeaseReleased?.()
  }
  const diskHealth = new DiskHealth(electionTicks * tickMs)
  const outgoing: OutgoingMessages = new OutgoingMessages({
    send: (to, message) => (isTooOld(to) ? undefined : transport.send(group, to, message)),
    linger,
    canSendEntries: (to) => hooks.joint().canSendEntries(to, hooks.status().commit),
    snapshot: (to, message) => {
      if (isTooOld(to)) return hooks.peers.withholdSnapshot(to)
      events.add(hooks.now(), 'snapshot sent', hooks.status().term, to)
      options.snapshots?.offer(to, message)
    },
    onVoteGranted: () => candidacy.election.postpone(hooks.now(), votersOf(replica.confState).length),
    releaseLease,
  })
  const { forwarder, batcher } = wireBatching(options, hooks, linger, () => replica)
  const replica: Replica = new Replica(
    {
      ...options,
      tickMs,
      electionTicks,
      heartbeatTicks: HEARTBEAT_TICKS,
      source: createEntrySource(batcher, hooks),
      transport: { send: (_: number, to: number, m: Uint8Array) => outgoing.send(to, m, hooks.now()) },
    },
    nowMs,
  )
  const skipStartupWait = options.isFirstStart || replica.isSoleVoter
  const candidacy = new Candidacy({ id, tickMs, electionTicks, preference, skipStartupWait }, nowMs)
  const leadershipTransfers = new LeadershipTransfers({
    id,
    keepaliveMs,
    timeoutMs: candidacy.election.timeoutMs,
    preference,
    preferHighest: options.preferHighest ?? false,
    leadsByRequest: options.leadsByRequest ?? (() => false),
    replica,
    diskHealth,
    events,
    outgoing,
    pauseProposals: (paused) => {
      batcher.pausedForTransfer = paused
    },
  })
  const diskStall = new DiskStall({
    id,
    group,
    transport,
    feed,
    events,
    forwarder,
    batcher,
    diskHealth,
    intervalMs: HEARTBEAT_TICKS * tickMs,
    others: hooks.others,
    successor: () => leadershipTransfers.successor(hooks.now()),
    releaseLease,
  })
  return {
    linger,
    leases,
    diskHealth,
    outgoing,
    forwarder,
    batcher,
    replica,
    candidacy,
    leadershipTransfers,
    diskStall,
  }
}

/**
 * Creates the components that send this member's batches to the leader and, as leader, propose all batches.
 */
function wireBatching<T>(
  options: MemberOptions<T>,
  hooks: MemberHooks,
  linger: Linger,
  replica: () => Replica,
): Pick<MemberComponents<T>, 'forwarder' | 'batcher'> {
  const { id, incarnation, feed, transport, group, keepaliveMs } = options
  const sendBatch = (to: number, number: number, section: Uint8Array): boolean =>
    transport.sendBatch(group, to, incarnation, number, section)
  const forwarder = new BatchForwarder({
    id,
    incarnation,
    feed,
    linger,
    send: sendBatch,
    resendAfterMs: keepaliveMs,
    onForeignBatch: (batchIncarnation, number) =>
      hooks.rejectIncarnation(foreignBatchMessage(batchIncarnation, number)),
  })
  const batcher = new LeaderBatcher({
    id,
    incarnation,
    feed,
    linger,
    forwarder,
    isPaused: () => hooks.joint().inProgress !== null,
    hasUncommitted: () => replica().status.commit < replica().status.lastIndex,
    sendRejection: (to, batchIncarnation, number) =>
      transport.sendNotice(group, to, batchIncarnation, number, NOTICE_REJECTED),
    onLeading: hooks.onLeadershipChange,
    term: () => replica().status.term,
  })
  return { forwarder, batcher }
}

const createEntrySource = <T>(
  batcher: LeaderBatcher<T>,
  hooks: MemberHooks,
): ConstructorParameters<typeof Replica>[0]['source'] => ({
  nextDueMs: (nowMs) => batcher.nextDueMs(nowMs),
  next: (nowMs) => batcher.next(nowMs),
  onProposed: (appended) => batcher.onProposed(appended),
  onBecameLeader: (nowMs) => batcher.onBecameLeader(nowMs),
  onLostLeadership: () => batcher.onLostLeadership(),
  onConfigurationChange: hooks.onConfigurationChange,
})
