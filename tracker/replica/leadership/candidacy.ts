// Decides when this member may vote and when it should campaign. Combines the timing rules in election.ts
// with the member's state: the last leader, and the wait after a restart that protects that leader's lease.

import { MSG_TIMEOUT_NOW, MSG_VOTE } from '@skep/raft/message.ts'
import { campaignRankOf, Election, type ElectionTimes } from './election.ts'

const MSG_PRE_VOTE = 17

export type CandidacyOptions = ElectionTimes & {
  readonly id: number
  /** Returns a member's priority. The member with the highest one campaigns first. */
  readonly preference: (id: number) => number
  /** True on the first start or for a sole voter, when no leader's lease can depend on this member. */
  readonly skipStartupWait: boolean
}

export class Candidacy {
  readonly election: Election
  private readonly options: CandidacyOptions
  /**
   * A restarted voter neither votes nor campaigns before this time, because a leader's lease may still depend
   * on it.
   */
  private readonly noVotingUntilMs: number
  private lastLeader = 0
  campaigns = 0
  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  ignoredVoteRequests = 0

  constructor(options: CandidacyOptions, nowMs: number) {
    this.options = options
    this.election = new Election(options, nowMs)
    if (options.skipStartupWait) this.election.skipInitialTimeout(nowMs)
    this.noVotingUntilMs = options.skipStartupWait
      ? Number.NEGATIVE_INFINITY
      : nowMs + this.election.timeoutMs
  }

  /** Records the current leader. For 0 the previous leader is kept, because it is the one presumed dead. */
  setLeader(leader: number): void {
    if (leader !== 0) this.lastLeader = leader
  }

  /** Returns true if a message of this type must be ignored because the member has just restarted. */
  shouldIgnore(type: number, nowMs: number): boolean {
    if (nowMs >= this.noVotingUntilMs) return false
    if (type !== MSG_VOTE && type !== MSG_PRE_VOTE && type !== MSG_TIMEOUT_NOW) return false
    this.ignoredVoteRequests++
    return true
  }

  /**
   * Returns the time of the next campaign if no leader is heard before then, or the time at which to check
   * again.
   */
  nextCampaignMs(getVoters: () => readonly number[], nowMs: number): number {
    // Fast path, since this runs on every iteration: skip the ranking while the leader is alive.
    if (nowMs < this.election.earliestCampaignMs) return this.election.earliestCampaignMs
    const voters = getVoters()
    const { id, preference } = this.options
    const rank = campaignRankOf({ id, voters, leader: this.lastLeader, preference })
    return Math.max(this.election.nextCampaignMs(rank, voters.length), this.noVotingUntilMs)
  }

  /** Records a campaign. Returns true if it is the first since the last message from a leader. */
  recordCampaign(nowMs: number): boolean {
    this.election.recordCampaign(nowMs)
    this.campaigns++
    return this.election.isFirstAttempt
  }
}
