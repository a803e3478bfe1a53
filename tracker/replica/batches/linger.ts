// Adaptive linger time: how long changes accumulate before they are sent as a batch. A cycle (propose, write,
// notify) has a fixed cost. When cycles are slow because of busy CPUs or a slow disk, lingering longer adds
// little relative latency and saves CPU.

/** Changes accumulate for this multiple of the average time that it takes to propose and write an entry. */
const LINGER_TO_LOG_WRITE_TIME_RATIO = 3
/**
 * Weight of the latest sample in the exponential moving average of the time to propose and write an entry.
 */
const MOVING_AVERAGE_WEIGHT = 1 / 8
const MIN_LINGER_MS = 2
const MAX_LINGER_MS = 8

export class Linger {
  private averageProposeAndWriteMs = 0
  lingerMs = MIN_LINGER_MS

  /** Records how long a loop iteration took until its disk write ended, and adapts the linger time. */
  recordProposeAndWriteTime(ms: number): void {
    this.averageProposeAndWriteMs += (ms - this.averageProposeAndWriteMs) * MOVING_AVERAGE_WEIGHT
    this.lingerMs = Math.min(
      Math.max(LINGER_TO_LOG_WRITE_TIME_RATIO * this.averageProposeAndWriteMs, MIN_LINGER_MS),
      MAX_LINGER_MS,
    )
  }
}
