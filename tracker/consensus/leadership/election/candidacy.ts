// Decides when this member may vote and when it should campaign. Combines the timing rules in timing.ts
// with the member's state: the last leader, and the promise on which that leader's lease depends.

import {
  MSG_PRE_VOTE,
  MSG_PRE_VOTE_RESP,
  MSG_TIMEOUT_NOW,
  MSG_VOTE,
  messageInfo,
} from '@skep/raft/message.ts'
import { campaignRank, type ElectionTimeoutOptions, ElectionTimer } from './timing.ts'

/** After this many terms without a leader, the candidates are presumed to campaign at the same moments. */
const MAX_LEADERLESS_TERMS = 6

export type CandidacyOptions = ElectionTimeoutOptions & {
  readonly memberId: number
  /** Returns a member's priority for leadership. The member with the highest priority campaigns first. */
  readonly leaderPriorityOf: (id: number) => number
  /** Returns the time in which a majority can respond to this member, or 0 if that is unknown. */
  readonly roundTripMs: () => number
  /**
   * True if the member may vote and campaign immediately after it starts. That is safe on its first start or
   * as the sole voter, because no leader's lease can then depend on it.
   */
  readonly canVoteRightAfterStart: boolean
}

export class Candidacy {
  readonly electionTimer: ElectionTimer
  private readonly options: CandidacyOptions
  /**
   * A restarted voter neither votes nor campaigns before this time, because a leader's lease may still depend
   * on it.
   */
  private readonly noVotingUntilMs: number
  /**
   * The promise to the leader of `term` to help elect no other before `untilMs`. The Raft core has a similar
   * rule, but any message of a later term makes it forget its leader.
   */
  private promise = { term: 0, untilMs: Number.NEGATIVE_INFINITY }
  lastKnownLeaderId = 0
  lastKnownLeaderTerm = 0
  private leaderlessTerms = 0
  private term = 0
  /**
   * Number of vote requests and MsgTimeoutNow messages ignored because they came too soon after a restart.
   */
  ignoredVoteRequests = 0

  constructor(options: CandidacyOptions, nowMs: number) {
    this.options = options
    this.electionTimer = new ElectionTimer(options, nowMs)
    if (options.canVoteRightAfterStart) this.electionTimer.skipInitialTimeout(nowMs)
    this.noVotingUntilMs = options.canVoteRightAfterStart
      ? Number.NEGATIVE_INFINITY
      : nowMs + this.electionTimer.timeoutMs
  }

  /** Records the current leader's ID. 0 (no leader) is ignored, so that the failed leader stays known. */
  setLeader(leader: number, term: number): void {
    if (leader !== 0) [this.lastKnownLeaderId, this.lastKnownLeaderTerm] = [leader, term]
    this.leaderlessTerms = leader === 0 ? this.leaderlessTerms + Number(term !== this.term) : 0
    this.term = term
  }

  /** Returns the leader of the current `term`, even if it has become silent, or 0 if it was never heard. */
  leaderOf(term: number): number {
    return term === this.lastKnownLeaderTerm ? this.lastKnownLeaderId : 0
  }

  /** Makes or renews the promise. Call it on receiving a frame whose timestamp this member will echo. */
  promiseSupport(term: number, nowMs: number): void {
    this.promise = { term, untilMs: nowMs + this.electionTimer.timeoutMs }
  }

  /**
   * Returns true if a message would make this member vote or campaign against its promise. The election of a
   * transfer is exempt, because the leader has released its lease.
   */
  breaksPromise(type: number, message: Uint8Array, nowMs: number): boolean {
    if (type !== MSG_VOTE && type !== MSG_PRE_VOTE && type !== MSG_PRE_VOTE_RESP) return false
    const info = nowMs < this.promise.untilMs ? messageInfo(message) : null
    return info !== null && info.term > this.promise.term && !info.isTransfer
  }

  /**
   * Returns true if a message grants a pre-vote for a term that has already begun. The Raft core would count
   * it for the next term, so a member without a majority could depose that term's leader.
   */
  isStalePreVote(type: number, message: Uint8Array): boolean {
    const info = type === MSG_PRE_VOTE_RESP ? messageInfo(message) : null
    return info !== null && !info.reject && info.term <= this.term
  }

  /** Returns true if a message of this type must be ignored because the member has just restarted. */
  ignoresAfterRestart(type: number, nowMs: number): boolean {
    if (nowMs >= this.noVotingUntilMs) return false
    if (type !== MSG_VOTE && type !== MSG_PRE_VOTE && type !== MSG_TIMEOUT_NOW) return false
    this.ignoredVoteRequests++
    return true
  }

  /**
   * Returns the time of the next campaign if no leader is heard before then, or the time at which to check
   * again.
   */
  nextCampaignAtMs(getVoters: () => readonly number[], nowMs: number): number {
    // Fast path: do not compute the order of candidates before the election timeout has ended.
    if (nowMs < this.electionTimer.timeoutEndsAtMs) return this.electionTimer.timeoutEndsAtMs
    const voters = getVoters()
    const { memberId, leaderPriorityOf, roundTripMs, tickMs } = this.options
    // Two candidates can stay in step: the last leader shares its rank with another voter, and the interval
    // between repeated campaigns is the same for all ranks. Distinct ranks and intervals separate them.
    const isVoteSplit = this.leaderlessTerms >= MAX_LEADERLESS_TERMS
    const rank = campaignRank({
      memberId,
      voters,
      lastKnownLeaderId: isVoteSplit ? 0 : this.lastKnownLeaderId,
      leaderPriorityOf,
    })
    const atMs = this.electionTimer.nextCampaignAtMs(rank, voters.length, roundTripMs())
    return Math.max(atMs + (isVoteSplit ? rank * tickMs : 0), this.noVotingUntilMs, this.promise.untilMs)
  }

  /** Records a campaign. Returns true if it is the first since the last message from a leader. */
  recordCampaign(nowMs: number): boolean {
    this.electionTimer.recordCampaign(nowMs)
    return this.electionTimer.isFirstCampaignAttempt
  }
}
