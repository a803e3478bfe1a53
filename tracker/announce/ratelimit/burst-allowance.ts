// Token buckets that admit changes above the rate limit, so that a short burst is not treated as a flood. A
// seedbox starts or stops thousands of torrents within milliseconds, and libtorrent never resends a
// `stopped`. The caller supplies the time.

/** A bucket holds this many seconds of the rate limit's capacity, and at most MAX_BURST_CHANGES. */
const BURST_SECONDS = 8
const MAX_BURST_CHANGES = 65_536
/**
 * Number of senders that may use the bucket for joins at the same time. A flood from many addresses gains
 * only the traffic of these few.
 */
const MAX_BURSTING_SENDERS = 8
/** A sender's burst ends after this long without a join above the rate limit, in milliseconds. */
const BURST_END_MS = 1000
/** Fraction of the capacity at which each bucket for changes that must be committed refills. */
const MUST_COMMIT_REFILL_FRACTION = 1 / 2

export class BurstAllowance {
  private readonly capacityPerMs: number
  private readonly bucketSize: number
  private joinTokens: number
  /**
   * Separate buckets for anonymous leaves and completions, and for changes with a passkey. No kind of flood
   * can use up the tokens of another kind.
   */
  private readonly mustCommitTokens = new Float64Array(2)
  private readonly burstingSenderKeys = new Int32Array(MAX_BURSTING_SENDERS)
  private readonly burstEndsAtMs = new Float64Array(MAX_BURSTING_SENDERS).fill(Number.NEGATIVE_INFINITY)

  /** `perSecond` is the capacity of the rate limit, in changes per second. */
  constructor(perSecond: number) {
    this.capacityPerMs = perSecond / 1000
    this.bucketSize = Math.min(perSecond * BURST_SECONDS, MAX_BURST_CHANGES)
    this.joinTokens = this.bucketSize
    this.mustCommitTokens.fill(this.bucketSize)
  }

  /** Adds the tokens for `elapsedMs`. Joins get none during an overload, so that a flood gets one burst. */
  refill(elapsedMs: number, isOverloaded: boolean): void {
    const tokens = elapsedMs * this.capacityPerMs
    if (!isOverloaded) this.joinTokens = Math.min(this.bucketSize, this.joinTokens + tokens)
    for (let i = 0; i < this.mustCommitTokens.length; i++)
      this.mustCommitTokens[i] = Math.min(
        this.bucketSize,
        this.mustCommitTokens[i]! + tokens * MUST_COMMIT_REFILL_FRACTION,
      )
  }

  /** Takes a token for a leave, a completion or a change with a passkey. Returns false if none is left. */
  takeMustCommitToken(hasPasskey: boolean): boolean {
    const bucket = hasPasskey ? 1 : 0
    if (this.mustCommitTokens[bucket]! < 1) return false
    this.mustCommitTokens[bucket]!--
    return true
  }

  /** Takes a token for an anonymous join. Returns false if none is left or too many senders are bursting. */
  takeJoinToken(senderKey: number, nowMs: number): boolean {
    if (this.joinTokens < 1) return false
    let slot = -1
    for (let i = 0; i < MAX_BURSTING_SENDERS; i++) {
      if (this.burstingSenderKeys[i] === senderKey) {
        slot = i
        break
      }
      if (this.burstEndsAtMs[i]! < nowMs) slot = i
    }
    if (slot < 0) return false
    this.burstingSenderKeys[slot] = senderKey
    this.burstEndsAtMs[slot] = nowMs + BURST_END_MS
    this.joinTokens--
    return true
  }
}
