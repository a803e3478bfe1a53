// Cluster time: a timestamp in log entries that the leader advances by its monotonic clock. It is independent
// of wall-clock time and never goes backwards. It does not catch up after a period without a leader or with a
// stalled disk.

/** Maximum time by which one log entry advances the cluster time. */
const MAX_ADVANCE_PER_ENTRY_MS = 2000

export class ClusterClock {
  private clusterTimeMs: number
  private advancedAtMs: number

  /**
   * `timeMs` is the applied cluster time when this leader took over, and `nowMs` its local clock at that
   * moment.
   */
  constructor(timeMs: number, nowMs: number) {
    this.clusterTimeMs = timeMs
    this.advancedAtMs = nowMs
  }

  /** Returns the cluster time for an entry proposed now, in whole milliseconds. */
  advanceClusterTime(nowMs: number): number {
    const elapsedMs = Math.floor(nowMs - this.advancedAtMs)
    if (elapsedMs <= 0) return this.clusterTimeMs
    // Time beyond the maximum step is discarded, not carried over.
    this.advancedAtMs = elapsedMs > MAX_ADVANCE_PER_ENTRY_MS ? nowMs : this.advancedAtMs + elapsedMs
    this.clusterTimeMs += Math.min(elapsedMs, MAX_ADVANCE_PER_ENTRY_MS)
    return this.clusterTimeMs
  }
}
