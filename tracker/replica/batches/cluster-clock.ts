// Cluster time: a timestamp in log entries that the leader advances by its monotonic clock. It is independent
// of wall-clock time and never goes backwards. It does not catch up after a period without a leader or with a
// stalled disk.

/** Maximum amount by which one entry advances the clock. */
export const MAX_STEP_MS = 2000

export class ClusterClock {
  private time: number
  private seen: number

  /**
   * `timeMs` is the applied cluster time when this leader took over, and `nowMs` its local clock at that
   * moment.
   */
  constructor(timeMs: number, nowMs: number) {
    this.time = timeMs
    this.seen = nowMs
  }

  /** Returns the cluster time for an entry proposed now, in whole milliseconds. */
  next(nowMs: number): number {
    const passed = Math.floor(nowMs - this.seen)
    if (passed <= 0) return this.time
    // Time beyond the maximum step is discarded, not carried over.
    this.seen = passed > MAX_STEP_MS ? nowMs : this.seen + passed
    this.time += Math.min(passed, MAX_STEP_MS)
    return this.time
  }
}
