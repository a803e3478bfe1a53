// Exact statistics for all requests of a run. k6's own metrics get only a sample of the latencies.

import { newTally } from '../../generator/verify.ts'
import { LatencyHistogram } from '../../stats/latency.ts'

/** Maximum number of distinct error messages that are counted. */
const MAX_ERROR_TEXTS = 8

export type Report = ReturnType<LoadStats['report']>

function newCounts() {
  return { answered: 0, lost: 0, errors: 0, held: 0, peers: 0 }
}

export class LoadStats {
  counts = newCounts()
  readonly tally = newTally()
  private readonly announceLatency = new LatencyHistogram()
  private readonly errorTexts = new Map<string, number>()

  recordResponse(isAnnounce: boolean, milliseconds: number): void {
    this.counts.answered++
    if (isAnnounce) this.announceLatency.add(milliseconds)
  }

  recordError(text: string): void {
    this.counts.errors++
    if (this.errorTexts.size < MAX_ERROR_TEXTS || this.errorTexts.has(text))
      this.errorTexts.set(text, (this.errorTexts.get(text) ?? 0) + 1)
  }

  /** Resets the statistics. The counts of invalid responses are kept. */
  reset(): void {
    this.counts = newCounts()
    this.announceLatency.clear()
  }

  report() {
    const latency = this.announceLatency
    return {
      counts: this.counts,
      /** The number of responses to announces, and their latency in milliseconds. */
      announces: {
        count: latency.total,
        p50: latency.quantile(0.5),
        p99: latency.quantile(0.99),
        longest: latency.longest,
      },
      tally: this.tally,
      errorTexts: Object.fromEntries(this.errorTexts),
    }
  }
}
