// Statistics for all requests of a run: counters, latency histograms, and a time series for plots.

import { faultsOf, newTally, type Tally } from '../generator/verify.ts'
import { Latency } from '../stats/latency.ts'

export const ACTIONS = ['connect', 'announce', 'scrape'] as const
/** Maximum number of points in the time series. When it is reached, adjacent points are merged. */
const MAX_POINTS = 1200
/** Maximum number of distinct error messages that are counted. */
const MAX_ERROR_TEXTS = 8

/** Latency statistics in milliseconds. */
type LatencyStats = { count: number; p50: number; p90: number; p99: number; p999: number; longest: number }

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

export type Counts = {
  sent: number
  answered: number
  lost: number
  errors: number
  /** Requests that were never sent, because the window or the rate limit held them back until the timeout. */
  held: number
  retransmitted: number
  violations: number
  peers: number
}

export type Report = {
  readonly seconds: number
  readonly counts: Counts
  readonly waits: Record<(typeof ACTIONS)[number], LatencyStats>
  readonly tally: Tally
  readonly errorTexts: Record<string, number>
  /** Seconds covered by each point of `lines`. */
  readonly lineSeconds: number
  readonly lines: readonly TimeSeriesPoint[]
}

const newCounts = (): Counts => ({
  sent: 0,
  answered: 0,
  lost: 0,
  errors: 0,
  held: 0,
  retransmitted: 0,
  violations: 0,
  peers: 0,
})

export class LoadStats {
  counts = newCounts()
  readonly tally = newTally()
  private readonly waits = ACTIONS.map(() => new Latency())
  private readonly errorTexts = new Map<string, number>()
  private readonly now = new Latency()
  private lines: TimeSeriesPoint[] = []
  private lineMs = 1000
  private startMs = -1
  private lineAt = 0
  private commandPrefix = { sent: 0, answered: 0, lost: 0 }

  /** Records a response. `action` is an index into `ACTIONS`. */
  answered(action: number, milliseconds: number): void {
    this.counts.answered++
    this.waits[action]!.add(milliseconds)
    if (action === 1) this.now.add(milliseconds)
  }

  error(text: string): void {
    this.counts.errors++
    if (this.errorTexts.size < MAX_ERROR_TEXTS || this.errorTexts.has(text))
      this.errorTexts.set(text, (this.errorTexts.get(text) ?? 0) + 1)
  }

  /** Resets the statistics. The counts of invalid responses are kept. */
  begin(): void {
    this.counts = newCounts()
    for (const waits of [...this.waits, this.now]) waits.clear()
    this.lines = []
    this.lineMs = 1000
    this.startMs = -1
    this.commandPrefix = { sent: 0, answered: 0, lost: 0 }
  }

  /** Appends the time series points that are complete. Call it several times per second. */
  tick(nowMs: number): void {
    if (this.startMs < 0) {
      if (this.counts.sent === 0) return
      this.startMs = this.lineAt = nowMs
    }
    while (nowMs - this.lineAt >= this.lineMs) {
      const { sent, answered, lost } = this.counts
      this.lines.push({
        at: (this.lineAt - this.startMs) / 1000,
        sent: sent - this.commandPrefix.sent,
        answered: answered - this.commandPrefix.answered,
        lost: lost - this.commandPrefix.lost,
        p50: this.now.quantile(0.5),
        p99: this.now.quantile(0.99),
        longest: this.now.longest,
      })
      this.commandPrefix = { sent, answered, lost }
      this.now.clear()
      this.lineAt += this.lineMs
      if (this.lines.length >= MAX_POINTS) this.halve()
    }
  }

  report(nowMs: number): Report {
    this.tick(nowMs)
    this.counts.violations = faultsOf(this.tally)
    const waits = this.waits.map((one) => ({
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
      waits: { connect: waits[0]!, announce: waits[1]!, scrape: waits[2]! },
      tally: this.tally,
      errorTexts: Object.fromEntries(this.errorTexts),
      lineSeconds: this.lineMs / 1000,
      lines: this.lines,
    }
  }

  /** Merges pairs of points, adding the counts and keeping the higher latencies. */
  private halve(): void {
    const halved: TimeSeriesPoint[] = []
    for (let i = 0; i + 1 < this.lines.length; i += 2) {
      const [a, b] = [this.lines[i]!, this.lines[i + 1]!]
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
    this.lines = halved
    this.lineMs *= 2
  }
}
