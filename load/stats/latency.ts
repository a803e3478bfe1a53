// A latency histogram in milliseconds, on Node's HDR histogram. Quantiles are accurate to 1 % and 1 us.

import { createHistogram } from 'node:perf_hooks'

/** Larger values, above one hour, are recorded as this many microseconds. */
const MAX_US = 2 ** 32

export class LatencyHistogram {
  private readonly histogram = createHistogram({ highest: MAX_US, figures: 2 })
  /** Maximum value. The histogram would round it. */
  longest = 0

  get total(): number {
    return this.histogram.count
  }

  add(milliseconds: number): void {
    this.histogram.record(milliseconds > 0.001 ? Math.min(MAX_US, Math.ceil(milliseconds * 1000)) : 1)
    if (milliseconds > this.longest) this.longest = milliseconds
  }

  /** Returns quantile `q` (above 0, up to 1) by the nearest-rank method, or 0 if the histogram is empty. */
  quantile(q: number): number {
    const { total } = this
    if (total === 0) return 0
    return Math.min(this.histogram.percentile((Math.ceil(q * total) / total) * 100) / 1000, this.longest)
  }

  merge(other: LatencyHistogram): void {
    this.histogram.add(other.histogram)
    this.longest = Math.max(this.longest, other.longest)
  }

  clear(): void {
    this.histogram.reset()
    this.longest = 0
  }
}
