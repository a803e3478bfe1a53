// Decides when a worker should sleep briefly before polling its sockets, so that several datagrams share one
// wake-up, like interrupt coalescing in a network card. At a few thousand requests per second, wake-ups are
// most of the CPU cost. It does not coalesce where that would only add latency: at low rates, on a busy core,
// or with closed-loop clients, which send only after a response.

/** Minimum arrival rate at which it pays off to delay polling so that datagrams share a wake-up. */
const MIN_DATAGRAMS_PER_MS_TO_DELAY = 4
/**
 * Polling is delayed only if the worker is idle for this fraction of the time. A busy one gets batches
 * anyway.
 */
const MIN_IDLE_FRACTION_TO_DELAY = 0.15
/** Length of the window over which the datagram arrival rate is measured, in milliseconds. */
const RATE_MEASUREMENT_WINDOW_MS = 10
/** How long polling stays delayed before the arrival rate is measured again, in milliseconds. */
const DELAYED_POLLING_PERIOD_MS = 250
/**
 * If delaying polls cuts the arrival rate below this fraction of the earlier rate, clients are waiting for
 * each response before they send again, so the delay is turned off.
 */
const MIN_RATE_RATIO_TO_KEEP_DELAYING = 0.7
/**
 * Initial time for which the poll delay stays off after it has slowed the clients down, in milliseconds. It
 * doubles each time that happens again.
 */
const MIN_BACKOFF_MS = 40
const MAX_BACKOFF_MS = 2560

export class WakeupCoalescer {
  /** How long to sleep before polling, so that datagrams share a wake-up. 0 disables the delay. */
  private readonly delayMicroseconds: number
  private isDelayingPolls = false
  private measureStartMs = -1
  private datagramsInMeasurement = 0
  private idleMsInMeasurement = 0
  /** The arrival rate that was last measured while polling was not delayed. */
  private baselineDatagramsPerMs = 0
  private hasCheckedRateWhileDelaying = false
  private noDelayUntilMs = -Infinity
  private backoffMs = MIN_BACKOFF_MS

  constructor(delayMicroseconds: number) {
    this.delayMicroseconds = delayMicroseconds
  }

  /** Records `n` received datagrams. */
  recordDatagrams(n: number): void {
    this.datagramsInMeasurement += n
  }

  /** Records `ms` milliseconds of idle sleep. */
  recordSleep(ms: number): void {
    this.idleMsInMeasurement += ms
  }

  /** Returns how long to delay before the next poll, in microseconds, or 0 for no delay. */
  nextDelayMicroseconds(nowMs: number): number {
    if (this.delayMicroseconds === 0) return 0
    if (this.measureStartMs < 0) this.startMeasuring(nowMs)
    const elapsedMs = nowMs - this.measureStartMs
    if (elapsedMs >= RATE_MEASUREMENT_WINDOW_MS) {
      if (!this.isDelayingPolls) this.decideWhetherToDelay(nowMs, elapsedMs)
      else if (!this.hasCheckedRateWhileDelaying) this.maybeBackOff(nowMs, elapsedMs)
      else if (elapsedMs >= DELAYED_POLLING_PERIOD_MS) this.stopDelayingPolls(nowMs)
    }
    return this.isDelayingPolls ? this.delayMicroseconds : 0
  }

  private startMeasuring(nowMs: number): void {
    this.measureStartMs = nowMs
    this.datagramsInMeasurement = 0
    this.idleMsInMeasurement = 0
  }

  private decideWhetherToDelay(nowMs: number, elapsedMs: number): void {
    this.baselineDatagramsPerMs = this.datagramsInMeasurement / elapsedMs
    const idle = this.idleMsInMeasurement / elapsedMs
    this.isDelayingPolls =
      this.baselineDatagramsPerMs >= MIN_DATAGRAMS_PER_MS_TO_DELAY &&
      idle >= MIN_IDLE_FRACTION_TO_DELAY &&
      nowMs >= this.noDelayUntilMs
    this.hasCheckedRateWhileDelaying = false
    this.startMeasuring(nowMs)
  }

  /**
   * Stops delaying polls for a while if the request rate fell, which means that clients wait for each
   * response before they send again.
   */
  private maybeBackOff(nowMs: number, elapsedMs: number): void {
    this.hasCheckedRateWhileDelaying = true
    if (
      this.datagramsInMeasurement / elapsedMs >=
      this.baselineDatagramsPerMs * MIN_RATE_RATIO_TO_KEEP_DELAYING
    ) {
      this.backoffMs = MIN_BACKOFF_MS
      return
    }
    this.noDelayUntilMs = nowMs + this.backoffMs
    this.backoffMs = Math.min(this.backoffMs * 2, MAX_BACKOFF_MS)
    this.stopDelayingPolls(nowMs)
  }

  private stopDelayingPolls(nowMs: number): void {
    this.isDelayingPolls = false
    this.startMeasuring(nowMs)
  }
}
