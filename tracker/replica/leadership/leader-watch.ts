// Replaces a leader that is alive but does not serve its followers, for example because its links are slow or
// lose some messages. Raft replaces only a silent leader. The rules depend on results, not on causes
// (docs/concepts/consistency.md#failover, "A sick leader"):
//
// - A follower is unserved if it has had no lease, or no commit of its oldest batch, for a while.
// - A served follower offers to lead if an unserved one hears it. The leader then transfers leadership.
// - If a majority is unserved, or the leader does not act on the offers, these followers ignore the leader.
//   That is the same as a partition, so the leases end before the election.
//   They listen again from time to time, because they may be a majority only in an outdated configuration.
// - A leader that has failed is avoided for a time that grows with each failure.

import { MSG_APP, MSG_HEARTBEAT, MSG_PRE_VOTE } from '@skep/raft/message.ts'

/** What a member tells the others in its status report. */
export type LeaderVerdict = {
  readonly leaderRequest: '' | 'unserved' | 'offer'
  /** The voters that this member hears and would accept as leader, or null for a release without verdicts. */
  readonly trustedIds: readonly number[] | null
}

export type LeaderWatchInput = {
  readonly nowMs: number
  readonly term: number
  /** The leader of this term, or 0 if it was never heard. */
  readonly leaderId: number
  /** False for a leader that is silent. It is not avoided later, because its absence is plain to see. */
  readonly isLeaderHeard: boolean
  readonly voterIds: readonly number[]
  readonly appliedIndex: number
  readonly leaseUntilMs: number
  /** Arrival time of the oldest uncommitted change, or `nowMs` if there is none. */
  readonly oldestChangeAtMs: number
  readonly writeTimeMs: number
  readonly isReceivingSnapshot: boolean
  /** The latest local time that the leader has echoed. Its age is at least the round-trip time. */
  readonly echoedByLeaderMs: number
  readonly isDraining: boolean
}

// Durations in keepalive intervals, which count as at least the second between two status reports.
const UNSERVED_AFTER = 1.5
/** Longer than a lease, so that a single one does not count as being served again. */
const SERVED_AFTER = 2.5
const OFFER_AFTER = 1
const IGNORE_AFTER_OFFER = 1.5
/** While no election follows, the leader is ignored for the first duration in each period of the second. */
const [IGNORE_FOR, IGNORE_PERIOD] = [8, 10]
const REPORT_EXPIRY = 2.5
/** A longer gap between two updates means that this member itself was stalled. */
const MAX_UPDATE_GAP = 0.75
/**
 * An unserved member avoids a failed leader for this long, or for the second duration if it has not been
 * served since. Both grow with each further failure.
 */
const [FIRST_AVOIDANCE, FIRST_AVOIDANCE_IF_NEVER_SERVED] = [4, 64]
const AVOIDANCE_GROWTH_FACTOR = 4
/** A served member avoids a failed leader for this long, and then forgets its failures. */
const MAX_AVOIDANCE = 600
/** A commit may take this many writes. */
const WRITES_PER_COMMIT = 4
const CATCH_UP_LAG_ENTRIES = 100

type Report = LeaderVerdict & { readonly applied: number }

export class LeaderWatch {
  verdict: LeaderVerdict = { leaderRequest: '', trustedIds: null }
  /** True if the messages of the current term's leader are ignored. */
  isIgnoringLeader = false
  private readonly memberId: number
  private readonly intervalMs: number
  private readonly reports = new Map<number, Report & { readonly term: number; readonly atMs: number }>()
  private readonly failures = new Map<number, { count: number; term: number; atMs: number }>()
  private last: LeaderWatchInput | null = null
  private watchingSinceMs = 0
  /** The end of the last lease that had not already expired when it arrived. */
  private leaseUntilMs = 0
  private lastWaitedAtMs = 0
  private lastLackedLeaseAtMs = 0
  /** This member has been served since the failures up to this time. */
  private lastServedAtMs = 0
  private ignoringSinceMs = 0
  private askedSinceMs = Number.POSITIVE_INFINITY

  constructor(memberId: number, keepaliveMs: number) {
    this.memberId = memberId
    this.intervalMs = Math.max(1000, keepaliveMs)
  }

  recordReport(from: number, term: number, report: Report, nowMs: number): void {
    this.reports.set(from, { ...report, term, atMs: nowMs })
  }

  /** Records that `id` has failed to lead in `term`, or to take over after it. */
  recordFailure(id: number, term: number, nowMs: number): void {
    const earlier = this.hasFailed(id, nowMs) ? this.failures.get(id)! : { count: 0, term: 0 }
    this.failures.set(id, { count: earlier.count + (earlier.term === term ? 0 : 1), term, atMs: nowMs })
  }

  /** Forgets the failures of a member that has restarted, which may have repaired it. */
  forgetFailures(id: number): void {
    this.failures.delete(id)
  }

  /** Updates the verdict. Call it several times per second. Returns true if the others must be told now. */
  update(input: LeaderWatchInput): boolean {
    const { nowMs, term, leaderId, voterIds } = input
    const { memberId, intervalMs } = this
    const heard = voterIds.filter((id) => this.reportOf(id, nowMs) !== null)
    const followers = heard.filter((id) => id !== leaderId)
    const restarts = followers.length === 0 || !this.canJudgeLeader(input)
    this.last = input
    const isAsked =
      !input.isDraining &&
      followers.some(
        (id) =>
          this.requestOf(id, term, nowMs) === 'unserved' &&
          this.reports.get(id)!.trustedIds?.includes(memberId),
      )
    if (restarts) this.watchingSinceMs = nowMs
    this.askedSinceMs = isAsked && !restarts ? Math.min(this.askedSinceMs, nowMs) : Number.POSITIVE_INFINITY

    if (input.leaseUntilMs > nowMs) this.leaseUntilMs = input.leaseUntilMs
    const waitingSinceMs = Math.min(this.leaseUntilMs, input.oldestChangeAtMs)
    if (waitingSinceMs < nowMs - intervalMs / 2) this.lastWaitedAtMs = nowMs
    if (this.leaseUntilMs < nowMs - intervalMs / 2) this.lastLackedLeaseAtMs = nowMs
    const servedSinceMs = nowMs - SERVED_AFTER * intervalMs
    if (this.lastWaitedAtMs < servedSinceMs) this.lastServedAtMs = nowMs
    // A fault that prevented leases has ended when they return, even if another one now prevents commits.
    if (this.lastLackedLeaseAtMs < servedSinceMs)
      this.lastServedAtMs = Math.max(this.lastServedAtMs, this.lastLackedLeaseAtMs)
    const waitedMs = nowMs - Math.max(waitingSinceMs, this.watchingSinceMs)
    const isUnserved = waitedMs > this.maxWaitMs(input.writeTimeMs)
    if (isUnserved && input.isLeaderHeard) this.recordFailure(leaderId, term, nowMs)
    const failed = voterIds.filter((id) => this.hasFailed(id, nowMs, isUnserved))
    // If a majority has failed as leader, the fault is this member's own or that of all members.
    const trustedIds = 2 * failed.length > voterIds.length ? [] : heard.filter((id) => !failed.includes(id))
    const offeredFor = (nowMs - this.askedSinceMs) / intervalMs - OFFER_AFTER
    const leaderRequest = isUnserved ? 'unserved' : offeredFor >= 0 ? 'offer' : ''
    const hasAlternative = isAsked || followers.some((id) => trustedIds.includes(id))
    const requestCount = 1 + followers.filter((id) => this.requestOf(id, term, nowMs) !== '').length
    const wantsElection =
      (isUnserved || offeredFor >= IGNORE_AFTER_OFFER) && hasAlternative && 2 * requestCount > voterIds.length
    if (!wantsElection) this.ignoringSinceMs = nowMs
    this.isIgnoringLeader =
      wantsElection && ((nowMs - this.ignoringSinceMs) / intervalMs) % IGNORE_PERIOD < IGNORE_FOR
    const hasChanged = leaderRequest !== this.verdict.leaderRequest
    this.verdict = { leaderRequest, trustedIds }
    return hasChanged
  }

  /** Returns how long a follower waits for a lease or a commit before it is unserved. */
  maxWaitMs(writeTimeMs: number): number {
    return UNSERVED_AFTER * this.intervalMs + WRITES_PER_COMMIT * writeTimeMs
  }

  /** Returns false if the leader is new, or if this member has itself been unable to make progress. */
  private canJudgeLeader(input: LeaderWatchInput): boolean {
    const { nowMs, term, leaderId, appliedIndex } = input
    const { last, memberId } = this
    if (last?.term !== term || last.leaderId !== leaderId || leaderId === memberId) return false
    const lag = (this.reportOf(leaderId, nowMs)?.applied ?? 0) - appliedIndex
    return (
      input.voterIds.includes(memberId) &&
      nowMs - last.nowMs < MAX_UPDATE_GAP * this.intervalMs &&
      // A snapshot does not explain a slow round trip.
      !(input.isReceivingSnapshot && nowMs - input.echoedByLeaderMs < this.intervalMs) &&
      !(lag > CATCH_UP_LAG_ENTRIES && appliedIndex > last.appliedIndex)
    )
  }

  /**
   * Returns true if a Raft message must be ignored. A member that has failed gets no pre-vote until the
   * others have had time to win, counted from `timeoutEndsAtMs`, the end of the election timeout. `term` is
   * the sender's own. A sender in an earlier term gets Raft's response, which may be its only way to learn
   * the current term.
   */
  ignores(type: number, from: number, term: number, timeoutEndsAtMs: number, nowMs: number): boolean {
    if (term < (this.last?.term ?? 0)) return false
    if (type === MSG_PRE_VOTE) return nowMs < timeoutEndsAtMs + this.intervalMs && this.hasFailed(from, nowMs)
    return this.isIgnoringLeader && term === this.last?.term && (type === MSG_APP || type === MSG_HEARTBEAT)
  }

  offersToLead(id: number, term: number, nowMs: number): boolean {
    return this.requestOf(id, term, nowMs) === 'offer'
  }

  /** Returns true if every voter that accepts this member as leader would also accept `id`. */
  isTrusted(id: number, nowMs: number): boolean {
    return (
      !this.hasFailed(id, nowMs) &&
      (this.last?.voterIds ?? []).every((voter) => {
        const trustedIds = this.reportOf(voter, nowMs)?.trustedIds
        return voter === id || !trustedIds?.includes(this.memberId) || trustedIds.includes(id)
      })
    )
  }

  private hasFailed(id: number, nowMs: number, isUnserved = false): boolean {
    const failure = this.failures.get(id)
    if (failure === undefined) return false
    const first = failure.atMs <= this.lastServedAtMs ? FIRST_AVOIDANCE : FIRST_AVOIDANCE_IF_NEVER_SERVED
    const backoff = isUnserved ? first * AVOIDANCE_GROWTH_FACTOR ** (failure.count - 1) : Infinity
    return nowMs - failure.atMs < Math.min(backoff, MAX_AVOIDANCE) * this.intervalMs
  }

  /** Returns a member's request to the leader of `term`, which cannot serve a member in a later term. */
  private requestOf(id: number, term: number, nowMs: number): LeaderVerdict['leaderRequest'] {
    const report = this.reportOf(id, nowMs)
    if (report === null || report.term < term) return ''
    return report.term === term ? report.leaderRequest : 'unserved'
  }

  private reportOf(id: number, nowMs: number) {
    const report = this.reports.get(id)
    return report !== undefined && nowMs - report.atMs < REPORT_EXPIRY * this.intervalMs ? report : null
  }
}
