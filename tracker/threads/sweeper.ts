// Runs a front end's periodic sweep over its clients. Without clients it slows to once per second, because
// wakeups are the only cost of an idle front end.

/** Sweep interval while idle, and the time without clients after which the sweeper becomes idle. */
const IDLE_INTERVAL_MS = 1000

export class Sweeper {
  private readonly intervalMs: number
  private readonly sweep: () => boolean
  private timer: NodeJS.Timeout | undefined
  private idle = false
  /** Number of consecutive sweeps that found no clients. */
  private emptySweeps = 0

  /** `sweep` returns true if there are clients. The timer does not keep the process alive. */
  constructor(intervalMs: number, sweep: () => boolean) {
    this.intervalMs = intervalMs
    this.sweep = sweep
    this.reschedule(false)
  }

  /**
   * Called when a client arrives. If the sweeper is idle, it sweeps immediately and resumes the normal rate.
   */
  wake(): void {
    this.emptySweeps = 0
    if (!this.idle) return
    this.reschedule(false)
    this.sweep()
  }

  stop(): void {
    clearInterval(this.timer)
    this.idle = false
  }

  private reschedule(idle: boolean): void {
    clearInterval(this.timer)
    this.idle = idle
    this.timer = setInterval(() => this.tick(), idle ? IDLE_INTERVAL_MS : this.intervalMs).unref()
  }

  private tick(): void {
    this.emptySweeps = this.sweep() ? 0 : this.emptySweeps + 1
    const idle = this.emptySweeps * this.intervalMs >= IDLE_INTERVAL_MS
    if (idle !== this.idle) this.reschedule(idle)
  }
}
