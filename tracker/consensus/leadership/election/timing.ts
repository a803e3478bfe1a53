// Election timing. Raft still decides elections; this module only sets which member campaigns first and when.
// That bounds the outage after a leader failure, unlike randomized timeouts. No member campaigns while others
// may still consider the leader alive.

/** The state that determines the order in which voters start an election after the leader fails. */
export type CampaignOrderInput = {
  readonly memberId: number
  /** All voters, including the outgoing ones of a joint configuration. */
  readonly voters: readonly number[]
  /** The last known leader, which is presumed dead, or 0 if there is none. */
  readonly lastKnownLeaderId: number
  /** Returns a member's priority for leadership. The member with the highest priority campaigns first. */
  readonly leaderPriorityOf: (id: number) => number
}

/**
 * Returns how many voters start an election before this member after the leader fails, or -1 if this member
 * is not a voter.
 */
export function campaignRank(s: CampaignOrderInput): number {
  const mine = s.leaderPriorityOf(s.memberId)
  if (!s.voters.includes(s.memberId)) return -1
  const others = s.voters.filter((v) => v !== s.memberId && v !== s.lastKnownLeaderId)
  return others.filter(
    (v) => s.leaderPriorityOf(v) > mine || (s.leaderPriorityOf(v) === mine && v > s.memberId),
  ).length
}

/**
 * Extra wait after the election timeout before the first campaign, in ticks and capped in milliseconds. Other
 * members may have heard from the leader slightly later, and they ignore vote requests until their own
 * timeout ends.
 */
const [CAMPAIGN_DELAY_TICKS, MAX_CAMPAIGN_DELAY_MS] = [1.5, 20]
/**
 * Maximum delay between the first campaigns of successive candidates after a leader failure. In later rounds
 * they campaign a full tick apart. The short spacing limits the outage if the first candidate lacks the last
 * entry and cannot win.
 */
const MAX_GAP_BETWEEN_CANDIDATES_MS = 40
/** The interval between election campaigns doubles after this many failed ones, at most twice. */
const CAMPAIGNS_PER_BACKOFF_STEP = 4

export type ElectionTimeoutOptions = { readonly tickMs: number; readonly electionTicks: number }

export class ElectionTimer {
  private readonly timeoutOptions: ElectionTimeoutOptions
  lastLeaderContactAtMs: number
  private campaignAttempts = 0
  private lastCampaignAtMs = Number.NEGATIVE_INFINITY
  private postponedUntilMs = Number.NEGATIVE_INFINITY

  /** `lastContactMs` is the last time at which a leader was, or may have been, heard. */
  constructor(times: ElectionTimeoutOptions, lastContactMs: number) {
    this.timeoutOptions = times
    this.lastLeaderContactAtMs = lastContactMs
  }

  /** Skips the first election timeout, for when no leader's lease can depend on this member. */
  skipInitialTimeout(nowMs: number): void {
    this.lastLeaderContactAtMs = nowMs - this.timeoutMs - this.extraWaitMs
    this.postponedUntilMs = nowMs
  }

  /** True if at most one campaign has started since a leader was heard. */
  get isFirstCampaignAttempt(): boolean {
    return this.campaignAttempts <= 1
  }

  get timeoutMs(): number {
    return this.timeoutOptions.electionTicks * this.timeoutOptions.tickMs
  }

  private get extraWaitMs(): number {
    return Math.min(CAMPAIGN_DELAY_TICKS * this.timeoutOptions.tickMs, MAX_CAMPAIGN_DELAY_MS)
  }

  /** Time at which the election timeout ends. This member never campaigns earlier. */
  get timeoutEndsAtMs(): number {
    return this.lastLeaderContactAtMs + this.timeoutMs
  }

  /** Resets the election timer: the leader was heard, or this member is the leader. */
  resetTimer(nowMs: number): void {
    this.lastLeaderContactAtMs = nowMs
    this.campaignAttempts = 0
    this.lastCampaignAtMs = Number.NEGATIVE_INFINITY
  }

  /** Postpones this member's campaign by one tick per voter, because another member is campaigning. */
  postponeCampaign(nowMs: number, voters: number): void {
    this.postponedUntilMs = nowMs + voters * this.timeoutOptions.tickMs
  }

  /**
   * Returns the time of the next campaign on this member's clock. Each earlier candidate gets `roundTripMs`
   * to collect its votes, and so does this member's last campaign. Distant members would otherwise split the
   * vote, or campaign again before the votes have arrived.
   */
  nextCampaignAtMs(rank: number, voters: number, roundTripMs = 0): number {
    if (rank < 0) return Number.POSITIVE_INFINITY
    const { tickMs } = this.timeoutOptions
    const rankDelayMs =
      this.campaignAttempts === 0
        ? rank * Math.min(tickMs, MAX_GAP_BETWEEN_CANDIDATES_MS)
        : (voters + rank) * tickMs
    const first = this.timeoutEndsAtMs + this.extraWaitMs + rankDelayMs
    const doubled = Math.min(2, Math.floor(this.campaignAttempts / CAMPAIGNS_PER_BACKOFF_STEP))
    const again = this.lastCampaignAtMs + voters * tickMs * 2 ** doubled
    const roundTrips = rank + Math.min(1, this.campaignAttempts)
    return Math.max(first, again, this.postponedUntilMs + rank * tickMs) + roundTrips * roundTripMs
  }

  recordCampaign(nowMs: number): void {
    this.lastCampaignAtMs = nowMs
    this.campaignAttempts++
  }
}
