// Tracks which members report in their frames that their disk writes fail. If no majority can store a change,
// it is rejected immediately instead of being appended. Unreachable members do not count as failing; Raft
// handles those.

import type { ConfState } from '@skep/raft'

export class DiskHealth {
  /** Expiry time of each member's failure report. */
  private readonly failingUntilMs = new Map<number, number>()
  private readonly failureReportTtlMs: number

  /** A failure report expires after `reportTtlMs` unless it is repeated. */
  constructor(reportTtlMs: number) {
    this.failureReportTtlMs = reportTtlMs
  }

  /** Records whether a member reports that its disk writes fail. Returns true if that has changed. */
  recordDiskState(member: number, diskFailing: boolean, nowMs: number): boolean {
    const wasFailing = this.failingUntilMs.has(member)
    if (diskFailing) this.failingUntilMs.set(member, nowMs + this.failureReportTtlMs)
    else if (wasFailing) this.failingUntilMs.delete(member)
    return wasFailing !== diskFailing
  }

  canWriteToDisk(member: number, nowMs: number): boolean {
    const until = this.failingUntilMs.get(member)
    return until === undefined || until < nowMs
  }

  /** Returns true if no majority can write to disk, in either half of a joint configuration. */
  lacksWritableMajority(confState: ConfState, nowMs: number): boolean {
    if (this.failingUntilMs.size === 0) return false
    return [confState.voters, confState.votersOutgoing].some((voters) => {
      const ready = voters.filter((id) => this.canWriteToDisk(id, nowMs)).length
      return voters.length > 0 && ready <= Math.floor(voters.length / 2)
    })
  }
}
