// Election timing. Raft still decides elections; this module only sets which member campaigns first and when.
// That bounds the outage after a leader failure, unlike randomized timeouts. No member campaigns while others
// may still consider the leader alive.

/** The state that determines the order in which voters start an election after the leader fails. */
export type CampaignRankInput = {
  readonly id: number
  /** All voters, including the outgoing ones of a joint configuration. */
  readonly voters: readonly number[]
  /** The last known leader, which is presumed dead, or 0 if there is none. */
  readonly leader: number
  /** Returns a member's priority. The member with the highest one campaigns first. */
  readonly preference: (id: number) => number
}

/** Returns this member's position in the campaign order, starting at 0, or -1 if it is not a voter. */
export const campaignRankOf = (s: CampaignRankInput): number => {
  const mine = s.preference(s.id)
  if (!s.voters.includes(s.id)) return -1
  const others = s.voters.filter((v) => v !== s.id && v !== s.leader)
  return others.filter((v) => s.preference(v) > mine || (s.preference(v) === mine && v > s.id)).length
}

/**
 * Extra wait after the election timeout before the first campaign, in ticks and capped in milliseconds. Other
 * members may have heard from the leader slightly later, and they ignore vote requests until their own
 * timeout ends.
 */
const [MARGIN_TICKS, MAX_MARGIN_MS] = [1.5, 20]
/**
 * Maximum delay between the first campaigns of successive candidates after a leader failure. In later rounds
 * they campaign a full tick apart. The short spacing limits the outage if the first candidate lacks the last
 * entry and cannot win. Distant members may split the first vote, but not the next.
 */
const MAX_RANK_SPACING_MS = 40
/** The retry interval doubles after each run of this many campaigns, at most twice. */
const ATTEMPTS_PER_BACKOFF = 4

export type ElectionTimes = { readonly tickMs: number; readonly electionTicks: number }

export class Election {
  private readonly times: ElectionTimes
  private lastContactMs: number
  private campaignAttempts = 0
  private lastCampaignAtMs = Number.NEGATIVE_INFINITY
  private notBeforeMs = Number.NEGATIVE_INFINITY

  /** `lastContactMs` is the last time at which a leader was, or may have been, heard. */
  constructor(times: ElectionTimes, lastContactMs: number) {
    this.times = times
    this.lastContactMs = lastContactMs
  }

  /** Skips the first election timeout, for when no leader's lease can depend on this member. */
  skipInitialTimeout(nowMs: number): void {
    this.lastContactMs = nowMs - this.timeoutMs - this.marginMs
    this.notBeforeMs = nowMs
  }

  /** True if at most one campaign has started since a leader was heard. */
  get isFirstAttempt(): boolean {
    return this.campaignAttempts <= 1
  }

  get timeoutMs(): number {
    return this.times.electionTicks * this.times.tickMs
  }

  private get marginMs(): number {
    return Math.min(MARGIN_TICKS * this.times.tickMs, MAX_MARGIN_MS)
  }

  /** Time at which the election timeout ends. This member never campaigns earlier. */
  get earliestCampaignMs(): number {
    return this.lastContactMs + this.timeoutMs
  }

  /** Resets the election timer: the leader was heard, or this member has voted or is the leader. */
  resetTimer(nowMs: number): void {
    this.lastContactMs = nowMs
    this.campaignAttempts = 0
    this.lastCampaignAtMs = Number.NEGATIVE_INFINITY
  }

  /** Postpones this member's campaign by one tick per voter, because another member is campaigning. */
  postpone(nowMs: number, voters: number): void {
    this.notBeforeMs = nowMs + voters * this.times.tickMs
  }

  /** Returns the time of the next campaign on this member's clock. */
  nextCampaignMs(rank: number, voters: number): number {
    if (rank < 0) return Number.POSITIVE_INFINITY
    const { tickMs } = this.times
    const rankDelayMs =
      this.campaignAttempts === 0 ? rank * Math.min(tickMs, MAX_RANK_SPACING_MS) : (voters + rank) * tickMs
    const first = this.earliestCampaignMs + this.marginMs + rankDelayMs
    const doubled = Math.min(2, Math.floor(this.campaignAttempts / ATTEMPTS_PER_BACKOFF))
    const again = this.lastCampaignAtMs + voters * tickMs * 2 ** doubled
    return Math.max(first, again, this.notBeforeMs + rank * tickMs)
  }

  recordCampaign(nowMs: number): void {
    this.lastCampaignAtMs = nowMs
    this.campaignAttempts++
  }
}
