// Replaces a leader that is alive but does not serve its followers, for example because its links are slow or
// lose some messages. Raft replaces only a silent leader. The rules depend on results, not on causes
// (docs/concepts/consistency.md#failover, "A sick leader"):
//
// - `served`: the normal state.
// - `unserved`: the follower has had no lease, or no commit of its oldest batch, for a while.
// - `offering`: it is served, and an unserved follower hears it. The leader then transfers leadership to it.
// - `ignoring`: a majority is unserved, or the leader does not act on the offers. Ignoring the leader is the
//   same as a partition, so the leases end before the election. The followers listen again from time to time,
//   because they may be a majority only in an outdated configuration.

import { MSG_APP, MSG_HEARTBEAT, MSG_PRE_VOTE } from '@skep/raft/message.ts'
import { FailedLeaders } from './failed-leaders.ts'
import type { TransferPolicy } from './transfer-policy.ts'
import { type LeaderVerdict, Verdicts } from './verdicts.ts'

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
/** A longer gap between two updates means that this member itself was stalled. */
const MAX_UPDATE_GAP = 0.75
/** A commit may take this many writes. */
const WRITES_PER_COMMIT = 4
const CATCH_UP_LAG_ENTRIES = 100

type Condition = 'judging' | 'leading' | 'leased' | 'served' | 'wants election' | `asked by ${number}`

export class LeaderWatch {
  verdict: LeaderVerdict = { leaderRequest: '', trustedIds: null }
  state: 'served' | 'unserved' | 'offering' | 'ignoring' = 'served'
  /** This member's last offer to lead, with the unserved followers that it was made for. */
  lastOffer = { term: 0, forIds: [] as readonly number[] }
  /** True while an offer waits for the back-off. Only a batch then shows whether this member is served. */
  needsProbe = false
  readonly others: Verdicts
  readonly failedLeaders = new FailedLeaders()
  private readonly memberId: number
  private readonly intervalMs: number
  private readonly policy: Pick<TransferPolicy, 'offerBackoffMs'>
  private last: LeaderWatchInput | null = null
  private lastLeader = { id: 0, term: 0 }
  /** The time since which each of the conditions that `track` knows has held. */
  private readonly heldSinceMs = new Map<Condition, number>()
  /** The end of the last lease that had not already expired when it arrived. */
  private leaseUntilMs = 0

  constructor(memberId: number, keepaliveMs: number, policy: LeaderWatch['policy']) {
    this.memberId = memberId
    this.intervalMs = Math.max(1000, keepaliveMs)
    this.policy = policy
    this.others = new Verdicts(this.intervalMs)
  }

  /** Updates the verdict. Call it several times per second. Returns true if the others must be told now. */
  update(input: LeaderWatchInput): boolean {
    const { nowMs, term, leaderId, voterIds } = input
    const heard = voterIds.filter((id) => this.others.reportOf(id, nowMs) !== null)
    const followers = heard.filter((id) => id !== leaderId)
    const judgedFor = this.track('judging', followers.length > 0 && this.canJudgeLeader(input), nowMs)
    const ledFor = this.track('leading', leaderId === this.memberId && heard.length > 0, nowMs)
    const waitedMs = this.measureWaitMs(input)
    const hasWaitedTooLongIn = (intervals: number): boolean =>
      Math.min(waitedMs, intervals * this.intervalMs) > this.maxWaitMs(input.writeTimeMs)
    const isUnserved = hasWaitedTooLongIn(judgedFor)
    const asking = followers.filter(
      (id) => !input.isDraining && this.others.asks(id, this.memberId, term, nowMs),
    )
    const offeredFor = this.updateOffer(input, judgedFor >= 0 ? asking : [])
    this.last = input
    if (leaderId !== 0) this.lastLeader = { id: leaderId, term }

    if (isUnserved && input.isLeaderHeard) this.failedLeaders.add(leaderId, term, nowMs)
    if (hasWaitedTooLongIn(ledFor)) this.failedLeaders.add(this.memberId, term, nowMs)
    // An isolation has ended once this member hears another, so it explains no later failure.
    if (heard.length === 0) this.failedLeaders.delete(this.memberId)
    // This member's own failure as leader counts only until it has been served again.
    const failed = voterIds.filter(
      (id) => (isUnserved || id !== this.memberId) && this.failedLeaders.has(id, nowMs, isUnserved),
    )
    // If a majority has failed as leader, the fault is this member's own or that of all members.
    const trustedIds = 2 * failed.length > voterIds.length ? [] : heard.filter((id) => !failed.includes(id))
    const hasAlternative = asking.length > 0 || followers.some((id) => trustedIds.includes(id))
    const requestCount = 1 + followers.filter((id) => this.others.requestOf(id, term, nowMs) !== '').length
    // An unserved majority needs no trusted alternative. The members that failed earlier may have healed.
    const wantsElection =
      (isUnserved || (offeredFor >= IGNORE_AFTER_OFFER && hasAlternative)) &&
      2 * requestCount > voterIds.length
    const wantedFor = this.track('wants election', wantsElection, nowMs)

    if (wantsElection && wantedFor % IGNORE_PERIOD < IGNORE_FOR) this.state = 'ignoring'
    else this.state = isUnserved ? 'unserved' : offeredFor >= 0 ? 'offering' : 'served'
    const leaderRequest = isUnserved ? 'unserved' : offeredFor >= 0 ? 'offer' : ''
    const hasChanged = leaderRequest !== this.verdict.leaderRequest
    this.verdict = { leaderRequest, trustedIds }
    return hasChanged
  }

  /** Returns for how many intervals a condition has held without a break, or -Infinity if it does not. */
  private track(condition: Condition, holds: boolean, nowMs: number): number {
    if (holds) return (nowMs - this.heldSinceMs.getOrInsert(condition, nowMs)) / this.intervalMs
    this.heldSinceMs.delete(condition)
    return Number.NEGATIVE_INFINITY
  }

  /** Returns how long this member has waited for a lease or a commit, and notices when a fault has ended. */
  private measureWaitMs({ nowMs, leaseUntilMs, oldestChangeAtMs }: LeaderWatchInput): number {
    if (leaseUntilMs > nowMs) this.leaseUntilMs = leaseUntilMs
    const waitingSinceMs = Math.min(this.leaseUntilMs, oldestChangeAtMs)
    // A fault that prevented leases has ended when they return, even if another one now prevents commits.
    for (const [condition, sinceMs] of [
      ['served', waitingSinceMs],
      ['leased', this.leaseUntilMs],
    ] as const)
      if (this.track(condition, nowMs - sinceMs <= this.intervalMs / 2, nowMs) > SERVED_AFTER)
        this.failedLeaders.onServed(condition === 'served' ? nowMs : this.heldSinceMs.get(condition)!)
    return nowMs - waitingSinceMs
  }

  /** Returns for how many intervals this member has offered to lead, or a negative number if it does not. */
  private updateOffer({ nowMs, term, voterIds }: LeaderWatchInput, asking: readonly number[]): number {
    const backoffOf = (id: number): number => this.policy.offerBackoffMs(id, term, nowMs) / this.intervalMs
    const askedFor = (id: number): number => this.track(`asked by ${id}`, asking.includes(id), nowMs)
    const durations = voterIds.map((id) => askedFor(id) - OFFER_AFTER - backoffOf(id))
    this.needsProbe = asking.some((id) => backoffOf(id) > 0)
    const forIds = voterIds.filter((_, i) => durations[i]! >= 0)
    if (forIds.length > 0) this.lastOffer = { term, forIds }
    return Math.max(...durations)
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
    const lag = (this.others.reportOf(leaderId, nowMs)?.applied ?? 0) - appliedIndex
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
    if (type === MSG_PRE_VOTE) {
      const hasFailedAnother = from === this.lastLeader.id && this.lastOffer.term === this.lastLeader.term
      const hasFailed = hasFailedAnother || this.failedLeaders.has(from, nowMs)
      return hasFailed && nowMs < timeoutEndsAtMs + this.intervalMs
    }
    return (
      this.state === 'ignoring' && term === this.last?.term && (type === MSG_APP || type === MSG_HEARTBEAT)
    )
  }

  /** Returns true if every voter that accepts this member as leader would also accept `id`. */
  isTrusted(id: number, nowMs: number): boolean {
    return (
      !this.failedLeaders.has(id, nowMs) &&
      (this.last?.voterIds ?? []).every((voter) => {
        const trustedIds = this.others.reportOf(voter, nowMs)?.trustedIds
        return voter === id || !trustedIds?.includes(this.memberId) || trustedIds.includes(id)
      })
    )
  }
}
