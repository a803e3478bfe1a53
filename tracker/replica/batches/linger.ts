// Adaptive linger time: how long changes accumulate before they are sent as a batch. A cycle (propose, write,
// notify) has a fixed cost. When cycles are slow because of busy CPUs or a slow disk, lingering longer adds
// little relative latency and saves CPU.

/** The linger time as a multiple of the average cycle duration. */
const LINGER_CYCLES = 3
/** Weight of the latest cycle in the exponential moving average. */
const SMOOTHING_FACTOR = 1 / 8
/** Maximum linger time as a multiple of the minimum. */
const MAX_LINGER_FACTOR = 4

export class Linger {
  private readonly minMs: number
  private cycleMs = 0
  ms: number

  /** The minimum linger time comes from `--linger`. */
  constructor(minMs: number) {
    this.minMs = minMs
    this.ms = minMs
  }

  /** Records a cycle's duration, from its start to the end of its disk write. */
  recordCycle(ms: number): void {
    this.cycleMs += (ms - this.cycleMs) * SMOOTHING_FACTOR
    this.ms = Math.min(Math.max(LINGER_CYCLES * this.cycleMs, this.minMs), MAX_LINGER_FACTOR * this.minMs)
  }
}
