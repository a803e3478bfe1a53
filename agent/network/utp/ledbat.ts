// Congestion control for uTP: LEDBAT (RFC 6817) with slow start and periodic slowdowns. The window shrinks
// when the queuing delay exceeds a target, so an upload yields to other traffic before the router's buffer
// fills.

/** The queuing delay to aim for. RFC 6817 allows up to 100 ms, which is noticeable in calls and games. */
const TARGET_DELAY_MS = 50
/** Window growth per round trip when the queue is empty (BEP 29). */
const GAIN_BYTES = 3000
/** Until the first loss, the window may grow by this fraction per round trip, to fill long, fast paths. */
const LOSSLESS_GAIN_FRACTION = 1 / 8
const MIN_WINDOW_BYTES = 2800
const INITIAL_WINDOW_BYTES = 14_000
const INITIAL_TIMEOUT_MS = 1000
const MIN_TIMEOUT_MS = 500
const MINUTE_MS = 60_000
/** The base delay is the minimum over this many minutes (RFC 6817, BASE_HISTORY). */
const BASE_HISTORY_MINUTES = 10
/** The current delay is the minimum of this many samples, to filter noise (RFC 6817, CURRENT_FILTER). */
const CURRENT_FILTER_SAMPLES = 4

/** Tracks by how much a delay exceeds its minimum of the last minutes. */
class DelayHistory {
  private readonly minimumPerMinute = [Number.POSITIVE_INFINITY]
  private readonly recentSamples = new Float64Array(CURRENT_FILTER_SAMPLES).fill(Number.POSITIVE_INFINITY)
  private sampleCount = 0
  baseMs = Number.POSITIVE_INFINITY

  add(delayMs: number): void {
    this.recentSamples[this.sampleCount++ % CURRENT_FILTER_SAMPLES] = delayMs
    this.minimumPerMinute[0] = Math.min(this.minimumPerMinute[0]!, delayMs)
    this.baseMs = Math.min(this.baseMs, delayMs)
  }

  startNextMinute(): void {
    if (this.minimumPerMinute.unshift(Number.POSITIVE_INFINITY) > BASE_HISTORY_MINUTES)
      this.minimumPerMinute.pop()
    this.baseMs = Math.min(...this.minimumPerMinute)
  }

  /** The current delay minus the base delay, or infinity before the first sample. */
  get excessMs(): number {
    let current = Number.POSITIVE_INFINITY
    for (const sample of this.recentSamples) current = Math.min(current, sample)
    return this.sampleCount === 0 ? current : Math.max(0, current - this.baseMs)
  }
}

export class Ledbat {
  /** The congestion window: the maximum number of bytes in flight. */
  windowBytes = INITIAL_WINDOW_BYTES
  smoothedRttMs = 0
  private rttVarianceMs = 0
  private slowStartThresholdBytes = Number.POSITIVE_INFINITY
  private readonly oneWayDelays = new DelayHistory()
  private readonly roundTripTimes = new DelayHistory()
  /** The peer's first delay report. Later ones are relative to it, because the 32-bit values wrap around. */
  private firstDelayMicros = 0
  private currentMinute = -1
  private slowdownEndsAtMs = 0
  private lastLossAtMs = Number.NEGATIVE_INFINITY

  get minRttMs(): number {
    return this.roundTripTimes.baseMs
  }

  /** The retransmission timeout before backoff (BEP 29). */
  get timeoutMs(): number {
    if (this.smoothedRttMs === 0) return INITIAL_TIMEOUT_MS
    return Math.max(MIN_TIMEOUT_MS, this.smoothedRttMs + Math.max(4 * this.rttVarianceMs, MIN_TIMEOUT_MS / 2))
  }

  addRttSample(rttMs: number): void {
    this.roundTripTimes.add(rttMs)
    if (this.smoothedRttMs === 0) this.smoothedRttMs = rttMs
    this.rttVarianceMs += (Math.abs(this.smoothedRttMs - rttMs) - this.rttVarianceMs) / 4
    this.smoothedRttMs += (rttMs - this.smoothedRttMs) / 8
  }

  /**
   * Adapts the window to an ACK. `delayMicros` is its `timestamp_difference_microseconds`. The window grows
   * only if `isWindowLimited`, that is, if the sender has recently filled it.
   */
  onAck(ackedBytes: number, delayMicros: number, isWindowLimited: boolean, nowMs: number): void {
    this.firstDelayMicros ||= delayMicros
    if (delayMicros !== 0) this.oneWayDelays.add(((delayMicros - this.firstDelayMicros) | 0) / 1000)
    // Clock drift can inflate the one-way delay, and a queue on the return path can inflate the round-trip
    // time. A queue on our path shows in both.
    const delayMs = Math.min(this.oneWayDelays.excessMs, this.roundTripTimes.excessMs)
    if (delayMs === Number.POSITIVE_INFINITY) return
    if (Math.floor(nowMs / MINUTE_MS) !== this.currentMinute) this.startNextMinute(delayMs, nowMs)
    if (nowMs < this.slowdownEndsAtMs) return
    if (delayMs > TARGET_DELAY_MS) {
      const excessFraction = Math.min(1, (delayMs - TARGET_DELAY_MS) / this.smoothedRttMs)
      this.shrinkWindowTo(this.windowBytes - (ackedBytes * excessFraction) / 2)
    } else if (isWindowLimited) this.windowBytes += ackedBytes * this.growthPerAckedByte(delayMs)
  }

  /** Halves the window, unless the packet was sent before the last reduction. */
  onLoss(sentAtMs: number, nowMs: number): void {
    if (sentAtMs <= this.lastLossAtMs) return
    this.lastLossAtMs = nowMs
    this.shrinkWindowTo(this.windowBytes / 2)
  }

  onTimeout(sentAtMs: number, nowMs: number): void {
    if (this.windowBytes > MIN_WINDOW_BYTES) this.onLoss(sentAtMs, nowMs)
    this.windowBytes = MIN_WINDOW_BYTES
  }

  private growthPerAckedByte(delayMs: number): number {
    if (this.windowBytes < this.slowStartThresholdBytes) return 1
    const minGain = this.lastLossAtMs === Number.NEGATIVE_INFINITY ? LOSSLESS_GAIN_FRACTION : 0
    return Math.max(minGain, GAIN_BYTES / this.windowBytes) * (1 - delayMs / TARGET_DELAY_MS)
  }

  /** Reduces the window and ends slow start. */
  private shrinkWindowTo(bytes: number): void {
    this.windowBytes = this.slowStartThresholdBytes = Math.max(MIN_WINDOW_BYTES, bytes)
  }

  /**
   * Ages the delay histories, and lets the queue drain for two round trips. Otherwise our own queue would
   * become part of the base delay, and the latency would keep rising. All connections share the clock, so
   * they slow down together.
   */
  private startNextMinute(delayMs: number, nowMs: number): void {
    this.currentMinute = Math.floor(nowMs / MINUTE_MS)
    this.oneWayDelays.startNextMinute()
    this.roundTripTimes.startNextMinute()
    if (delayMs < TARGET_DELAY_MS / 4) return
    this.slowStartThresholdBytes = this.windowBytes
    this.windowBytes = Math.max(MIN_WINDOW_BYTES, this.windowBytes / 4)
    this.slowdownEndsAtMs = nowMs + 2 * this.smoothedRttMs
  }
}
