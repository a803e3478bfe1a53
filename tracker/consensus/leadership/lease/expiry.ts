// Computes until when a replica may serve reads from its own table (docs/concepts/consistency.md, "Lease").
// The functions are pure. Times are in milliseconds, each on the monotonic clock of the member that took it.
//
// Every frame carries its sender's timestamp and echoes the newest one received in this term. An echo of
// time t proves that the other member still followed this leader at t, without synchronized clocks. Raft's
// CheckQuorum is not sufficient, because a partitioned leader can stay in office for two election timeouts.
//
// A lease ends before an election can start, so a new leader has no old lease to wait for or to inherit.

import type { ConfState, Status } from '@skep/raft'

/**
 * Lease duration as a fraction of the shortest possible election timeout. It allows 10 % clock drift between
 * members.
 */
const LEASE_TO_ELECTION_TIMEOUT_RATIO = 0.9

/** Returns the duration of a read lease, which is shorter than the shortest election timeout. */
export function leaseDurationMs(electionTicks: number, tickMs: number): number {
  return Math.floor(LEASE_TO_ELECTION_TIMEOUT_RATIO * (electionTicks - 1) * tickMs)
}

/**
 * Returns the latest local timestamp that a majority of `voters` has echoed, or -Infinity if there is none.
 * This member counts as having echoed `nowMs`.
 */
function latestTimeEchoedByMajority(
  voters: readonly number[],
  self: number,
  nowMs: number,
  echoed: ReadonlyMap<number, number>,
): number {
  if (voters.length === 0) return Number.POSITIVE_INFINITY
  const times = voters.map((id) => (id === self ? nowMs : (echoed.get(id) ?? Number.NEGATIVE_INFINITY)))
  times.sort((a, b) => b - a)
  return times[Math.floor(voters.length / 2)]!
}

export type LeaderLeaseInput = {
  readonly selfId: number
  readonly nowMs: number
  readonly confState: ConfState
  /** The latest local timestamp that each member has echoed in this term. */
  readonly echoedTimeMsByMember: ReadonlyMap<number, number>
  readonly leaseDurationMs: number
  /** True once an entry of the leader's own term is applied. */
  readonly hasAppliedEntryOfOwnTerm: boolean
  /** True if TimeoutNow was sent in this term, so that another member may be elected before any timeout. */
  readonly timeoutNowSent: boolean
}

/**
 * Returns the time at which the leader's lease ends. A joint configuration requires a majority of both
 * halves.
 */
export function leaderLeaseExpiryMs(f: LeaderLeaseInput): number {
  if (!f.hasAppliedEntryOfOwnTerm || f.timeoutNowSent) return Number.NEGATIVE_INFINITY
  const { voters, votersOutgoing } = f.confState
  // With a single voter, no other member can be elected.
  if (voters.length === 1 && voters[0] === f.selfId && votersOutgoing.length === 0)
    return Number.POSITIVE_INFINITY
  const since = Math.min(
    latestTimeEchoedByMajority(voters, f.selfId, f.nowMs, f.echoedTimeMsByMember),
    latestTimeEchoedByMajority(votersOutgoing, f.selfId, f.nowMs, f.echoedTimeMsByMember),
  )
  return since + f.leaseDurationMs
}

/**
 * A member's period as the leader of a term. A request that was multicast to all members is answered only by
 * the lease-holding leader, and only if it arrived after `leadingSinceMs`, when no earlier leader's lease was
 * valid any more. An earlier leader thus answers only requests that arrived before, even if it was paused and
 * responds late, so two members never answer the same request.
 *
 * This holds because a lease is shorter than the voters' election timeout by more than the clock drift, and
 * because a leader gives up its lease before a leadership transfer.
 */
export type LeaderTenure = { readonly term: number; readonly leadingSinceMs: number }
export const NO_TENURE: LeaderTenure = { term: 0, leadingSinceMs: Number.POSITIVE_INFINITY }

/** Maximum difference between the arrival times of a multicast request at different members. */
const MAX_MULTICAST_SKEW_MS = 50

/** Returns the current leadership period, given the previous one and the core's status. */
export function currentTenure(
  previous: LeaderTenure,
  status: Pick<Status, 'role' | 'term'>,
  nowMs: number,
): LeaderTenure {
  if (status.role !== 'leader') return NO_TENURE
  return previous.term === status.term
    ? previous
    : { term: status.term, leadingSinceMs: nowMs + MAX_MULTICAST_SKEW_MS }
}

/** The lease information in a leader's frame. */
export type LeaseGrant = {
  /** The receiver's latest timestamp that the leader had processed in this term when it sent the frame. */
  readonly echoedLocalTimeMs: number
  /** Time since the leader's lease was last confirmed, on the leader's clock at the time of sending. */
  readonly leaderLeaseAgeMs: number
  /** The leader's commit index at the time of sending. */
  readonly leaderCommitIndex: number
}

/**
 * Returns the time at which a follower's or learner's lease ends, or -Infinity if the grant's commit index is
 * not applied yet. The lease counts from the follower's own timestamp that the leader echoed, minus the age
 * of the leader's lease.
 */
export function followerLeaseExpiryMs(grant: LeaseGrant, appliedIndex: number, lease: number): number {
  return appliedIndex < grant.leaderCommitIndex
    ? Number.NEGATIVE_INFINITY
    : grant.echoedLocalTimeMs + lease - grant.leaderLeaseAgeMs
}
