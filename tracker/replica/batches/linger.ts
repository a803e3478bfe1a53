// Adaptive linger time: how long changes accumulate before they are sent as a batch. A cycle (propose, write,
// notify) has a fixed cost. When cycles are slow because of busy CPUs or a slow disk, lingering longer adds
// little relative latency and saves CPU.

/** Changes accumulate for this multiple of the average time that it takes to propose and write an entry. */
const LINGER_CYCLES = 3
/**
 * Weight of the latest sample in the exponential moving average of the time to propose and write an entry.
 */
const SMOOTHING_FACTOR = 1 / 8
/** Maximum time for which changes accumulate before a batch is sent, as a multiple of `--linger`. */
const MAX_LINGER_FACTOR = 4

export class Linger {
  private readonly minMs: number
  private cycleMs = 0
  ms: number

  /** `minMs` is the value of `--linger`: the minimum time for which changes accumulate. */
  constructor(minMs: number) {
    this.minMs = minMs
    this.ms = minMs
  }

  /** Records how long a loop iteration took until its disk write ended, and adapts the linger time. */
  recordCycle(ms: number): void {
    this.cycleMs += (ms - this.cycleMs) * SMOOTHING_FACTOR
    this.ms = Math.min(Math.max(LINGER_CYCLES * this.cycleMs, this.minMs), MAX_LINGER_FACTOR * this.minMs)
  }
}
