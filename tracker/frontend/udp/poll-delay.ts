// Decides when a worker should sleep briefly before polling its sockets, so that several datagrams share one
// wake-up, like interrupt coalescing in a network card. At a few thousand requests per second, wake-ups are
// most of the CPU cost. It does not coalesce where that would only add latency: at low rates, on a busy core,
// or with closed-loop clients, which send only after a response.

/** Minimum arrival rate at which it pays off to delay polling so that datagrams share a wake-up. */
const MIN_DATAGRAMS_PER_MS = 4
/**
 * Polling is delayed only if the worker is idle for this fraction of the time. A busy one gets batches
 * anyway.
 */
const MIN_IDLE_FRACTION = 0.15
/** Duration of a measurement of the arrival rate, in milliseconds. */
const MEASUREMENT_MS = 10
/** How long polling stays delayed before the arrival rate is measured again, in milliseconds. */
const COALESCE_MS = 250
/** If delayed polling cuts the arrival rate below this fraction, the clients are waiting for responses. */
const MIN_RATE_RATIO = 0.7
/**
 * How long polling is not delayed after a delay has slowed the clients, in milliseconds. It doubles each
 * time.
 */
const MIN_BACKOFF_MS = 40
const MAX_BACKOFF_MS = 2560

export class WakeupCoalescer {
  /** How long to sleep before polling, so that datagrams share a wake-up. 0 disables the delay. */
  private readonly delayMicroseconds: number
  private coalescing = false
  private measureStartMs = -1
  private receivedCount = 0
  private asleepMs = 0
  /** The arrival rate that was last measured while polling was not delayed. */
  private baselineDatagramsPerMs = 0
  private rateChecked = false
  private backoffUntilMs = -Infinity
  private backoffMs = MIN_BACKOFF_MS

  constructor(delayMicroseconds: number) {
    this.delayMicroseconds = delayMicroseconds
  }

  /** Records `n` received datagrams. */
  recordReceived(n: number): void {
    this.receivedCount += n
  }

  /** Records `ms` milliseconds of idle sleep. */
  recordSleep(ms: number): void {
    this.asleepMs += ms
  }

  /** Returns how long to delay before the next poll, in microseconds, or 0 for no delay. */
  nextDelayMicroseconds(nowMs: number): number {
    if (this.delayMicroseconds === 0) return 0
    if (this.measureStartMs < 0) this.startMeasuring(nowMs)
    const elapsedMs = nowMs - this.measureStartMs
    if (elapsedMs >= MEASUREMENT_MS) {
      if (!this.coalescing) this.decideCoalescing(nowMs, elapsedMs)
      else if (!this.rateChecked) this.checkCoalescedRate(nowMs, elapsedMs)
      else if (elapsedMs >= COALESCE_MS) this.stopCoalescing(nowMs)
    }
    return this.coalescing ? this.delayMicroseconds : 0
  }

  private startMeasuring(nowMs: number): void {
    this.measureStartMs = nowMs
    this.receivedCount = 0
    this.asleepMs = 0
  }

  private decideCoalescing(nowMs: number, elapsedMs: number): void {
    this.baselineDatagramsPerMs = this.receivedCount / elapsedMs
    const idle = this.asleepMs / elapsedMs
    this.coalescing =
      this.baselineDatagramsPerMs >= MIN_DATAGRAMS_PER_MS &&
      idle >= MIN_IDLE_FRACTION &&
      nowMs >= this.backoffUntilMs
    this.rateChecked = false
    this.startMeasuring(nowMs)
  }

  /**
   * Stops delaying polls for a while if the request rate fell, which means that clients wait for each
   * response before they send again.
   */
  private checkCoalescedRate(nowMs: number, elapsedMs: number): void {
    this.rateChecked = true
    if (this.receivedCount / elapsedMs >= this.baselineDatagramsPerMs * MIN_RATE_RATIO) {
      this.backoffMs = MIN_BACKOFF_MS
      return
    }
    this.backoffUntilMs = nowMs + this.backoffMs
    this.backoffMs = Math.min(this.backoffMs * 2, MAX_BACKOFF_MS)
    this.stopCoalescing(nowMs)
  }

  private stopCoalescing(nowMs: number): void {
    this.coalescing = false
    this.startMeasuring(nowMs)
  }
}
