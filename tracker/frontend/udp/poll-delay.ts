// Decides when a worker should sleep briefly before polling its sockets, so that several datagrams share one
// wake-up, like interrupt coalescing in a network card. At a few thousand requests per second, wake-ups are
// most of the CPU cost. It does not coalesce where that would only add latency: at low rates, on a busy core,
// or with closed-loop clients, which send only after a response.

/** Minimum number of datagrams per millisecond for coalescing to pay off. */
const MIN_DATAGRAMS_PER_MS = 4
/** Minimum idle fraction, measured without coalescing. A busy worker gets batches anyway. */
const MIN_IDLE_FRACTION = 0.15
/** Duration of a measurement of the arrival rate, in milliseconds. */
const MEASUREMENT_MS = 10
/** How long coalescing stays on before the next measurement, in milliseconds. */
const COALESCE_MS = 250
/** If the rate drops below this fraction during coalescing, the clients are closed-loop. */
const MIN_RATE_RATIO = 0.7
/** Backoff range after closed-loop clients were detected, in milliseconds. It doubles with each detection. */
const MIN_BACKOFF_MS = 40
const MAX_BACKOFF_MS = 2560

export class WakeupCoalescer {
  /** The coalescing delay in microseconds. 0 disables coalescing. */
  private readonly delayMicroseconds: number
  private coalescing = false
  private measureStartMs = -1
  private receivedCount = 0
  private asleepMs = 0
  /** Datagrams per millisecond in the last measurement without coalescing. */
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
   * Stops coalescing and backs off if the request rate fell, because closed-loop clients slow down with the
   * server.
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
