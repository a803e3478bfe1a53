// Statistics for all requests of a run: counters, latency histograms, and a time series for plots.

import { countFaults, newTally } from '../../generator/verify.ts'
import { LatencyHistogram } from '../../stats/latency.ts'

const ACTIONS = ['connect', 'announce', 'scrape'] as const
/** Maximum number of points in the time series. When it is reached, adjacent points are merged. */
const MAX_TIME_SERIES_POINTS = 1200
/** Maximum number of distinct error messages that are counted. */
const MAX_ERROR_TEXTS = 8

export type TimeSeriesPoint = {
  /** Seconds since the first request. */
  readonly at: number
  readonly sent: number
  readonly answered: number
  readonly lost: number
  /** Announce latency in milliseconds. */
  readonly p50: number
  readonly p99: number
  readonly longest: number
}

export type Report = ReturnType<LoadStats['report']>

function newCounts() {
  return {
    sent: 0,
    answered: 0,
    lost: 0,
    errors: 0,
    /** Requests never sent, because the window or the rate limit held them back until the timeout. */
    held: 0,
    retransmitted: 0,
    violations: 0,
    peers: 0,
  }
}

export class LoadStats {
  counts = newCounts()
  readonly tally = newTally()
  private readonly latencyByAction = ACTIONS.map(() => new LatencyHistogram())
  private readonly errorTexts = new Map<string, number>()
  private readonly intervalLatency = new LatencyHistogram()
  private timeSeries: TimeSeriesPoint[] = []
  private intervalMs = 1000
  private startMs = -1
  private intervalBoundaryMs = 0
  private countsAtLastPoint = { sent: 0, answered: 0, lost: 0 }

  /** Records a response. `action` is an index into `ACTIONS`. */
  recordResponse(action: number, milliseconds: number): void {
    this.counts.answered++
    this.latencyByAction[action]!.add(milliseconds)
    if (action === 1) this.intervalLatency.add(milliseconds)
  }

  recordError(text: string): void {
    this.counts.errors++
    if (this.errorTexts.size < MAX_ERROR_TEXTS || this.errorTexts.has(text))
      this.errorTexts.set(text, (this.errorTexts.get(text) ?? 0) + 1)
  }

  /** Resets the statistics. The counts of invalid responses are kept. */
  reset(): void {
    this.counts = newCounts()
    for (const waits of [...this.latencyByAction, this.intervalLatency]) waits.clear()
    this.timeSeries = []
    this.intervalMs = 1000
    this.startMs = -1
    this.countsAtLastPoint = { sent: 0, answered: 0, lost: 0 }
  }

  /** Appends the time series points that are complete. Call it several times per second. */
  tick(nowMs: number): void {
    if (this.startMs < 0) {
      if (this.counts.sent === 0) return
      this.startMs = this.intervalBoundaryMs = nowMs
    }
    while (nowMs - this.intervalBoundaryMs >= this.intervalMs) {
      const { sent, answered, lost } = this.counts
      this.timeSeries.push({
        at: (this.intervalBoundaryMs - this.startMs) / 1000,
        sent: sent - this.countsAtLastPoint.sent,
        answered: answered - this.countsAtLastPoint.answered,
        lost: lost - this.countsAtLastPoint.lost,
        p50: this.intervalLatency.quantile(0.5),
        p99: this.intervalLatency.quantile(0.99),
        longest: this.intervalLatency.longest,
      })
      this.countsAtLastPoint = { sent, answered, lost }
      this.intervalLatency.clear()
      this.intervalBoundaryMs += this.intervalMs
      if (this.timeSeries.length >= MAX_TIME_SERIES_POINTS) this.halveResolution()
    }
  }

  report(nowMs: number) {
    this.tick(nowMs)
    this.counts.violations = countFaults(this.tally)
    const waits = this.latencyByAction.map((one) => ({
      count: one.total,
      p50: one.quantile(0.5),
      p90: one.quantile(0.9),
      p99: one.quantile(0.99),
      p999: one.quantile(0.999),
      longest: one.longest,
    }))
    return {
      seconds: this.startMs < 0 ? 0 : (nowMs - this.startMs) / 1000,
      counts: { ...this.counts },
      /** Latency statistics in milliseconds. */
      waits: { connect: waits[0]!, announce: waits[1]!, scrape: waits[2]! },
      tally: this.tally,
      errorTexts: Object.fromEntries(this.errorTexts),
      /** Seconds covered by each point of `lines`. */
      lineSeconds: this.intervalMs / 1000,
      lines: this.timeSeries,
    }
  }

  /** Merges pairs of points, adding the counts and keeping the higher latencies. */
  private halveResolution(): void {
    const halved: TimeSeriesPoint[] = []
    for (let i = 0; i + 1 < this.timeSeries.length; i += 2) {
      const [a, b] = [this.timeSeries[i]!, this.timeSeries[i + 1]!]
      halved.push({
        at: a.at,
        sent: a.sent + b.sent,
        answered: a.answered + b.answered,
        lost: a.lost + b.lost,
        p50: Math.max(a.p50, b.p50),
        p99: Math.max(a.p99, b.p99),
        longest: Math.max(a.longest, b.longest),
      })
    }
    this.timeSeries = halved
    this.intervalMs *= 2
  }
}
