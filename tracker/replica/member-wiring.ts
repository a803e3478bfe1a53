// Creates and connects a member's components. They call each other directly, and use hooks for state that the
// member owns: the time, the Raft status and the joint configuration. member.ts runs them.

import type { ConfState, Entry, Status } from '@skep/raft'
import { Forward } from './batches/forward.ts'
import { Leading } from './batches/leader.ts'
import { Linger } from './batches/linger.ts'
import type { Timeline } from './events.ts'
import { Candidacy } from './leadership/candidacy.ts'
import type { JointEnd } from './leadership/joint-exit.ts'
import { leaseMs } from './leadership/lease.ts'
import { Leases } from './leadership/leases.ts'
import { ReadyVotes } from './leadership/ready-votes.ts'
import type { MemberOptions } from './member-options.ts'
import { foreignBatchMessage } from './directory/incarnations.ts'
import { LeadershipTransfers } from './planned-transfers.ts'
import { Outgoing } from './outgoing.ts'
import type { Peers } from './peers.ts'
import { Replica } from './ready-loop/replica.ts'
import { Stall } from './stall.ts'
import { NOTICE_REFUSED } from './transport/frames/frame-body.ts'

/** Ticks per keepalive interval. The election timeout is `missed` times this. */
export const KEEPALIVE_TICKS = 10
/**
 * Ticks between heartbeats. A follower's lease starts at a timestamp that made a round trip to the leader,
 * minus the age of the leader's lease. That takes up to three heartbeats, which must fit in a lease with room
 * for lost ones.
 */
const HEARTBEAT_TICKS = 2

/** Access from the components to the member. Hooks are not called until wiring is complete. */
export type Hooks = {
  readonly events: Timeline
  readonly peers: Peers
  /** Returns the time of the current step. */
  readonly now: () => number
  /** Returns the Raft status as last read by the member. */
  readonly status: () => Status
  /** Returns true if member `id` does not support the cluster version. */
  readonly tooOld: (id: number) => boolean
  readonly joint: () => JointEnd
  readonly others: () => readonly number[]
  readonly yields: () => void
  /** Stops this incarnation, with a reason. */
  readonly refuse: (reason: string) => void
  readonly leads: (leads: boolean, nowMs: number) => void
  readonly configured: (confState: ConfState, entry: Entry | null) => void
}

export type MemberComponents<T> = {
  readonly linger: Linger
  readonly leases: Leases
  readonly votes: ReadyVotes
  readonly outgoing: Outgoing
  readonly forward: Forward<T>
  readonly leading: Leading<T>
  readonly replica: Replica
  readonly candidacy: Candidacy
  readonly moves: LeadershipTransfers
  readonly stall: Stall<T>
}

/** Returns all voters, including the outgoing ones of a joint configuration. */
export const votersOf = ({ voters, votersOutgoing }: ConfState): number[] => [
  ...new Set([...voters, ...votersOutgoing]),
]

export function wireMember<T>(options: MemberOptions<T>, nowMs: number, hooks: Hooks): MemberComponents<T> {
  const { id, incarnation, feed, transport, group, keepaliveMs } = options
  const { events, tooOld } = hooks
  const preference = options.preference ?? ((member: number) => member)
  const linger = new Linger(options.lingerMs)
  const tickMs = keepaliveMs / KEEPALIVE_TICKS
  const electionTicks = KEEPALIVE_TICKS * options.missed
  const leases = new Leases(id, leaseMs(electionTicks, tickMs), (to) => transport.keepalive(group, to))
  const yields = (): void => {
    hooks.yields()
    options.onYield?.()
  }
  const votes = new ReadyVotes(electionTicks * tickMs)
  const outgoing: Outgoing = new Outgoing({
    send: (to, message) => (tooOld(to) ? undefined : transport.send(group, to, message)),
    linger,
    admits: (to) => hooks.joint().admits(to, hooks.status().commit),
    snapshot: (to, message) => {
      if (tooOld(to)) return hooks.peers.withhold(to)
      events.add(hooks.now(), 'snapshot sent', hooks.status().term, to)
      options.snapshots?.offer(to, message)
    },
    voted: () => candidacy.election.rival(hooks.now(), votersOf(replica.confState).length),
    yields,
  })
  const sendBatch = (to: number, number: number, section: Uint8Array): boolean =>
    transport.sendBatch(group, to, incarnation, number, section)
  const forward = new Forward({
    ...{ id, incarnation, feed, linger, send: sendBatch, againMs: keepaliveMs },
    strange: (batchIncarnation, number) => hooks.refuse(foreignBatchMessage(batchIncarnation, number)),
  })
  const leading: Leading<T> = new Leading({
    ...{ id, incarnation, feed, linger, forward },
    held: () => hooks.joint().underWay !== null,
    uncommitted: () => replica.status.commit < replica.status.lastIndex,
    notice: (to, batchIncarnation, number) =>
      transport.sendNotice(group, to, batchIncarnation, number, NOTICE_REFUSED),
    onLeading: hooks.leads,
    term: () => replica.status.term,
  })
  const replica: Replica = new Replica(
    {
      ...{ core: options.core, group, id, log: options.log, machine: options.machine },
      ...{ loose: options.loose, snapshotLogBytes: options.snapshotLogBytes },
      ...{ tickMs, electionTicks, heartbeatTicks: HEARTBEAT_TICKS },
      source: sourceOf(leading, hooks),
      transport: { send: (_: number, to: number, m: Uint8Array) => outgoing.post(to, m, hooks.now()) },
    },
    nowMs,
  )
  const quiet = options.fresh || replica.alone
  const candidacy = new Candidacy({ id, tickMs, electionTicks, preference, quiet }, nowMs)
  const moves = new LeadershipTransfers({
    ...{ id, keepaliveMs, timeoutMs: candidacy.election.timeoutMs, preference },
    preferHighest: options.preferHighest ?? false,
    staysPut: options.staysPut ?? (() => false),
    ...{ replica, votes, events, outgoing },
    hold: (holding) => {
      leading.holding = holding
    },
  })
  const stall = new Stall({
    ...{ id, group, transport, feed, events, forward, leading, votes, everyMs: HEARTBEAT_TICKS * tickMs },
    others: hooks.others,
    heir: () => moves.successor(hooks.now()),
    yields,
  })
  return { linger, leases, votes, outgoing, forward, leading, replica, candidacy, moves, stall }
}

const sourceOf = <T>(
  leading: Leading<T>,
  hooks: Hooks,
): ConstructorParameters<typeof Replica>[0]['source'] => ({
  due: (nowMs) => leading.due(nowMs),
  next: (nowMs) => leading.next(nowMs),
  proposed: (appended) => leading.proposed(appended),
  leading: (nowMs) => leading.leading(nowMs),
  lost: () => leading.lost(),
  configured: hooks.configured,
})
