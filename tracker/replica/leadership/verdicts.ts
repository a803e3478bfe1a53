// What the other members have last said about the leader in their status reports.

/** What a member tells the others in its status report. */
export type LeaderVerdict = {
  readonly leaderRequest: '' | 'unserved' | 'offer'
  /** The voters that this member hears and would accept as leader, or null for a release without verdicts. */
  readonly trustedIds: readonly number[] | null
}

// Durations in report intervals.
const REPORT_EXPIRY = 2.5
/** If a follower is unserved this often within this time, the last time counts even if it is short. */
const [RELAPSE_COUNT, RELAPSE_PERIOD] = [3, 300]

type Report = LeaderVerdict & { readonly applied: number }
type ReceivedReport = Report & {
  readonly term: number
  readonly atMs: number
  /** The last few times in this term at which the sender became unserved, newest first. */
  readonly unservedAtMs: readonly number[]
}

export class Verdicts {
  private readonly intervalMs: number
  private readonly reports = new Map<number, ReceivedReport>()

  constructor(intervalMs: number) {
    this.intervalMs = intervalMs
  }

  recordReport(from: number, term: number, report: Report, nowMs: number): void {
    const last = this.reports.get(from)
    const earlier = last?.term === term ? last.unservedAtMs : []
    const begins = report.leaderRequest === 'unserved' && last?.leaderRequest !== 'unserved'
    const unservedAtMs = begins ? [nowMs, ...earlier].slice(0, RELAPSE_COUNT) : earlier
    this.reports.set(from, { ...report, term, atMs: nowMs, unservedAtMs })
  }

  /**
   * Returns true if follower `id` is unserved or has just relapsed, and would accept `volunteerId` as leader.
   */
  asks(id: number, volunteerId: number, term: number, nowMs: number): boolean {
    const report = this.reportOf(id, nowMs)
    if (!report?.trustedIds?.includes(volunteerId)) return false
    const ageOf = (i: number): number => (nowMs - (report.unservedAtMs[i] ?? -Infinity)) / this.intervalMs
    const hasRelapsed =
      report.term === term && ageOf(0) < REPORT_EXPIRY && ageOf(RELAPSE_COUNT - 1) < RELAPSE_PERIOD
    return hasRelapsed || this.requestOf(id, term, nowMs) === 'unserved'
  }

  /** Returns a member's request to the leader of `term`, which cannot serve a member in a later term. */
  requestOf(id: number, term: number, nowMs: number): LeaderVerdict['leaderRequest'] {
    const report = this.reportOf(id, nowMs)
    if (report === null || report.term < term) return ''
    return report.term === term ? report.leaderRequest : 'unserved'
  }

  /** Returns a member's report, or null if it is not heard. */
  reportOf(id: number, nowMs: number): ReceivedReport | null {
    const report = this.reports.get(id)
    return report !== undefined && nowMs - report.atMs < REPORT_EXPIRY * this.intervalMs ? report : null
  }
}
