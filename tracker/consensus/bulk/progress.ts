// The progress of a snapshot, backup or migration, as the status shows it.

export type TransferProgress = {
  readonly bytes: number
  readonly totalBytes: number
  /** Share of the data that has been transferred, from 0 to 100. */
  readonly percentDone: number
  /** Transfer rate of the current attempt, or 0 if it is not known yet. */
  readonly bytesPerSecond: number
  /** Estimated remaining time, or null if it is unknown. */
  readonly secondsLeft: number | null
}

/**
 * Computes percentage, rate and remaining time. `bytes` of `totalBytes` are transferred, `attemptBytes` of
 * them since `sinceMs`.
 */
export function transferProgress(
  bytes: number,
  totalBytes: number,
  attemptBytes: number,
  sinceMs: number,
  nowMs: number,
): TransferProgress {
  const bytesPerSecond = nowMs > sinceMs && attemptBytes > 0 ? (attemptBytes * 1000) / (nowMs - sinceMs) : 0
  const left = Math.max(0, totalBytes - bytes)
  return {
    bytes,
    totalBytes,
    percentDone: totalBytes === 0 ? 100 : Math.min(100, (bytes * 100) / totalBytes),
    bytesPerSecond,
    secondsLeft: bytesPerSecond === 0 ? null : left / bytesPerSecond,
  }
}
