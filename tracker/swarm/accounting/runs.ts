// Decides how many bytes an announce adds to a user's totals (docs/decisions/accounting-by-session.md).
// This module is pure; ledger.ts stores the runs.
//
// A run is one client's work on one torrent. Its totals start at zero and grow until `stopped` (BEP 3).
// Announces may be lost, duplicated, and reordered by up to MAX_DELAY_SECONDS, and `started` may repeat an
// active run's totals. Announces carry no run ID, so a sequence of them can have several explanations. These
// rules credit the explanation with the fewest bytes. testdata/runs.txt has an example of each rule.
//
// A `started` without totals may be a duplicate, or may begin another run. Until later totals decide that,
// the active run notes it as a *spare start*.

import type { RUN_STATE } from '../records/accounting.ts'
import type { Values } from '../records/record.ts'

/** Maximum time by which an announce may be delayed. A UDP connection ID is valid for as long (BEP 15). */
export const MAX_DELAY_SECONDS = 120
/** Maximum number of stored runs of one peer ID in one torrent. */
const MAX_RUNS_PER_PEER_ID = 32
const MAX_SPARE_STARTS = 15
/** Replaces the keys of a client that announces both with and without one. */
const SHARED_KEY = 0x5bd1e995
/** Maximum time between the IPv4 and the IPv6 `started` of a client that uses a key per address family. */
export const DUAL_STACK_START_SECONDS = 2
/** Bytes per second on a 100 Gbit/s link. Faster growth of a total is ignored. */
const MAX_BYTES_PER_SECOND = 12.5e9
/** Added to the time between two announces when their transfer rate is checked. */
const RATE_CHECK_MARGIN_SECONDS = 32
/** The assumed age of a run whose previous announce is unknown, for the check of its transfer rate. */
const UNKNOWN_RUN_AGE_SECONDS = 7200
/**
 * libtorrent subtracts pieces that fail their hash check. `downloaded` may fall to this fraction that way.
 */
const MIN_FRACTION_AFTER_HASH_FAILURES = 7 / 8

export type ByteTotals = { downloaded: number; uploaded: number }

/** One announce, reduced to what accounting needs. */
export type Report = Readonly<ByteTotals> & {
  readonly event: 'none' | 'started' | 'completed' | 'stopped'
  readonly left: number
  /** The announce's `key` parameter, or 0 if it has none. */
  readonly key: number
  /** A nonzero hash of the address and port. */
  readonly endpoint: number
  readonly isIpv6: boolean
  /** Cluster time in seconds. */
  readonly now: number
}

/** records/accounting.ts explains the fields. */
export type Run = Values<typeof RUN_STATE.fields>

/** What one announce adds to a user's statistics for a torrent. */
export type Credit = ByteTotals & {
  /** The rules here leave it at 0, and seed-time.ts decides it. */
  seedSeconds: number
  completed: boolean
  /** Why reported bytes were ignored, or null. A `stale` report is covered by a later one. */
  ignoredBecause: 'stale' | 'implausible' | 'full' | 'too many runs' | null
  /**
   * True if its run was rolled back, so that the feed may have delivered all but its seed time before.
   */
  mayBeDelivered?: boolean
}

export type RunContext = {
  /** A run with all fields zero, which is used if the report opens one. */
  readonly blankRun: Run
  /** Returns false if there is no space for another run. */
  readonly mayOpenRun: () => boolean
  /** True if an unfinished run of this client may have been dropped after its bytes were credited. */
  readonly mayHaveBeenForgotten: boolean
}

/**
 * Applies a report to the runs of one passkey, torrent and peer ID, and returns its credit. It modifies
 * the runs, and may add one to the array or remove one from it.
 */
export function applyReport(runs: Run[], report: Report, context: RunContext): Credit {
  return new RunUpdate(runs, unifyKeys(runs, report), context).apply()
}

/**
 * Returns the report to apply. A client may send its key to only some URLs of a tracker. Keys then cannot
 * tell its runs apart, so the report and the runs all get the same one.
 */
function unifyKeys(runs: Run[], report: Report): Report {
  const conflicts = (key: number, endpoint: number): boolean =>
    endpoint !== 0 && (key === SHARED_KEY || (key === 0) !== (report.key === 0))
  const hasConflict = runs.some(
    ({ ipv4Key, ipv4Endpoint, ipv6Key, ipv6Endpoint }) =>
      conflicts(ipv4Key, ipv4Endpoint) || conflicts(ipv6Key, ipv6Endpoint),
  )
  if (!hasConflict) return report
  for (const run of runs) run.ipv4Key = run.ipv6Key = SHARED_KEY
  return { ...report, key: SHARED_KEY }
}

const NO_BYTES: Readonly<ByteTotals> = { downloaded: 0, uploaded: 0 }
const TOTALS = ['downloaded', 'uploaded'] as const

export function isActive(run: Run): boolean {
  return !run.isStopped && !run.isSuperseded
}

/** True if a report has the run's key, or none like the run, and at least its totals. */
export function hasKeyAndTotalsOf(run: Run, report: Report): boolean {
  const keys = [
    ...(run.ipv4Endpoint === 0 ? [] : [run.ipv4Key]),
    ...(run.ipv6Endpoint === 0 ? [] : [run.ipv6Key]),
  ]
  return (keys.includes(report.key) || keys.includes(SHARED_KEY)) && isAtMost(run, report)
}

function isAtMost(a: ByteTotals, b: ByteTotals): boolean {
  return a.downloaded <= b.downloaded && a.uploaded <= b.uploaded
}

function isEqual(a: ByteTotals, b: ByteTotals): boolean {
  return isAtMost(a, b) && isAtMost(b, a)
}

function isZero(totals: ByteTotals): boolean {
  return isAtMost(totals, NO_BYTES)
}

function byMostBytes(a: ByteTotals, b: ByteTotals): number {
  return b.downloaded + b.uploaded - a.downloaded - a.uploaded
}

class RunUpdate {
  private readonly runs: Run[]
  private readonly report: Report
  private readonly context: RunContext
  private readonly credit: Credit = {
    downloaded: 0,
    uploaded: 0,
    seedSeconds: 0,
    completed: false,
    ignoredBecause: null,
  }

  constructor(runs: Run[], report: Report, context: RunContext) {
    this.runs = runs
    this.report = report
    this.context = context
  }

  apply(): Credit {
    const { runs, report, credit } = this
    const isFirstAnnounce = report.event === 'started' && isZero(report)
    const own = isFirstAnnounce ? [] : this.runsOfClient()
    const isCompletion =
      report.left === 0 &&
      (report.event === 'completed' || own.some((run) => isActive(run) && run.left > 0)) &&
      !own.some((run) => run.hasCompleted)
    if (isFirstAnnounce) this.applyFirstAnnounce()
    else this.applyTotals(own)
    if (isCompletion && runs.length > 0) {
      credit.completed = true
      for (const run of this.runsOfClient()) run.hasCompleted = true
    }
    return credit
  }

  /**
   * Returns the runs that the report may belong to. The key tells apart two machines with one peer ID.
   * aria2 changes its key with every announce, so the endpoint is tried next. A client may also change both.
   */
  private runsOfClient(): Run[] {
    const { runs } = this
    const byKey = runs.filter((run) => this.hasKey(run))
    if (byKey.some((run) => isActive(run) || this.awaitsStop(run))) return byKey
    if (runs.some((run) => this.isOwnerUncertain(run))) return [...runs]
    if (!runs.some((run) => isActive(run) && this.hasEndpoint(run))) return [...runs]
    return runs.filter((run) => this.isKnownTo(run) || this.endpointOf(run) === 0)
  }

  /** Applies a `started` without totals. It begins a run, or is a late or repeated copy. */
  private applyFirstAnnounce(): void {
    const { runs, report } = this
    const own = runs.filter((run) => this.isKnownTo(run) || this.isOwnerUncertain(run))
    for (const run of own) this.creditBytesBeforeBaseline(run)
    const active = own.filter(isActive)
    const related = own.some((run) => this.hasKey(run))
      ? own
      : [...own, ...runs.filter((run) => this.mayBeOtherFamilyOf(run))]
    const isRestart = related.every((run) => isZero(run) || this.isStartAfter(run))
    const running = related.find(
      (run) => isActive(run) && (isZero(run) || !isRestart) && !this.isKeyReplaced(run),
    )
    if (running !== undefined) this.addSpareStart(running)
    else if (this.open(NO_BYTES) === null) return
    if (!isRestart) return
    for (const run of active) {
      if (isZero(run) || !this.isKnownTo(run)) continue
      run.isSuperseded = true
      run.changedAt = report.now
      run.left = report.left
    }
  }

  private creditBytesBeforeBaseline(run: Run): void {
    if (this.isRecent(run.startedAt))
      for (const total of TOTALS)
        if (this.isPlausible(run.uncredited[total], UNKNOWN_RUN_AGE_SECONDS))
          this.credit[total] += run.uncredited[total]
    run.uncredited = NO_BYTES
  }

  private addSpareStart(run: Run): void {
    const { report } = this
    const isNewFamily = this.endpointOf(run) === 0
    // A dual-stack client sends `started` once per address family.
    if (!isNewFamily || !this.hasKey(run)) {
      run.spareStarts = Math.min(MAX_SPARE_STARTS, run.spareStarts + 1)
      run.startedAt = report.now
      run.uncredited = NO_BYTES
    }
    if (isNewFamily && (this.hasKey(run) || this.mayBeOtherFamilyOf(run))) {
      if (!this.hasKey(run)) run.hasUncertainOwner = true
      this.recordSender(run)
    }
    if (!isZero(run)) return
    run.left = report.left
    run.seenAt = report.now
  }

  /** Applies any other announce to `own`, the runs that it may belong to. */
  private applyTotals(own: Run[]): void {
    const { report } = this
    const same = own.filter((run) => isEqual(run, report))
    // A client that keeps its totals while it is paused resumes with exactly the totals of its `stopped`.
    if (report.event === 'started') for (const run of same) run.isStopped = false
    const isRepeat = report.event !== 'stopped' && same.some(isActive)
    // Transmission retries `stopped` for minutes. Without a newer run, such a retry is recognized at any
    // age.
    const isRetry = same.length > 0 && !own.some(isActive) && same.every((run) => run.isStopped)
    if (isRetry || (!isRepeat && own.some((run) => this.mayBeDelayedFrom(run)))) {
      this.credit.ignoredBecause = 'stale'
      return
    }
    const candidates = own.filter((run) => isAtMost(run, report) && this.mayContinue(run, own))
    const mayBeForgottenClient = this.context.mayHaveBeenForgotten && !own.some((run) => this.isKnownTo(run))
    const run = candidates.length > 0 ? highestOf(candidates) : this.openWithoutFirstAnnounce(own)
    if (candidates.length > 0 ? run!.isRolledBack : own.some(({ isRolledBack }) => isRolledBack))
      this.credit.mayBeDelivered = true
    if (run !== null) this.advance(run, candidates.length === 0)
    if (mayBeForgottenClient) Object.assign(this.credit, NO_BYTES)
  }

  /**
   * True if the report may be an older or repeated announce of the run, so that it proves no new bytes.
   */
  private mayBeDelayedFrom(run: Run): boolean {
    const { report } = this
    if (report.event === 'stopped') return run.isStopped && isEqual(report, run) && !this.isSentAfter(run)
    if (isEqual(report, run)) return this.isRecent(run.changedAt)
    return !this.isSentAfter(run) && (isAtMost(report, run) || (run.isSuperseded && isAtMost(run, report)))
  }

  /**
   * True if the run can still receive this report. A superseded run can receive its late `stopped`.
   * It also resumes if its own key or endpoint reports again, because a second machine may have superseded
   * it.
   */
  private mayContinue(run: Run, own: Run[]): boolean {
    if (!run.isSuperseded) return !run.isStopped
    if (!this.isSentAfter(run)) return true
    if (this.hasKey(run) && own.every((other) => other === run || !this.hasKey(other))) return true
    return this.hasEndpoint(run) && !own.some((other) => isActive(other) && this.hasEndpoint(other))
  }

  /**
   * Opens a run for a report that continues none. It counts from zero if a spare start accounts for it.
   * Otherwise the report's totals may have been credited before, so they only set the baseline.
   */
  private openWithoutFirstAnnounce(own: Run[]): Run | null {
    const { report } = this
    const isHashFailure = own.some(
      (run) =>
        isActive(run) &&
        run.hasProgressed &&
        report.uploaded >= run.uploaded &&
        report.downloaded >= run.downloaded * MIN_FRACTION_AFTER_HASH_FAILURES,
    )
    if (isHashFailure) return this.open(report)
    const resumed = own.filter((run) => run.isStopped && isAtMost(run, report)).sort(byMostBytes)
    const spare = own.find((run) => run.spareStarts > 0)
    // A client that keeps its totals may resume without `started`. Its spare start was then a duplicate.
    if (spare !== undefined && resumed.length === 0) {
      spare.spareStarts--
      const run = this.open(NO_BYTES)
      if (run !== null) run.hasUncertainOwner = spare.hasUncertainOwner || !this.isKnownTo(spare)
      return run
    }
    // Higher totals after `stopped` are new bytes, whether or not the client has reset its totals.
    const isAboveAll = own.every((run) => isAtMost(run, report))
    const run = this.open((isAboveAll ? resumed[0] : undefined) ?? report)
    if (run === null) return null
    run.hasUncertainOwner = true
    if (!this.context.mayHaveBeenForgotten)
      run.uncredited = { downloaded: run.downloaded, uploaded: run.uploaded }
    return run
  }

  /** Adds a run that continues from `baseline`, or returns null if there is no space. */
  private open(baseline: ByteTotals): Run | null {
    const { runs } = this
    const run = this.context.blankRun
    const isAtLimit = runs.length >= MAX_RUNS_PER_PEER_ID
    if (isAtLimit || !this.context.mayOpenRun()) {
      const ended = runs.find((other) => !isActive(other) && !this.isRecent(other.changedAt))
      if (ended === undefined) {
        this.credit.ignoredBecause = isAtLimit ? 'too many runs' : 'full'
        return null
      }
      runs.splice(runs.indexOf(ended), 1)
      // The ended run goes early, and a repeat of its completion must still not count.
      run.isInScrape = ended.isInScrape
      run.isInV2Scrape = ended.isInV2Scrape
    }
    run.downloaded = baseline.downloaded
    run.uploaded = baseline.uploaded
    run.left = this.report.left
    run.startedAt = run.changedAt = run.seenAt = this.report.now
    this.recordSender(run)
    runs.push(run)
    return run
  }

  /** Credits the growth of the run's totals. */
  private advance(run: Run, isNew: boolean): void {
    const { report, credit } = this
    const gap = report.now - run.seenAt
    for (const total of TOTALS) {
      const growth = report[total] - run[total]
      if (growth === 0 || !this.isPlausible(growth, isNew ? UNKNOWN_RUN_AGE_SECONDS : gap)) continue
      credit[total] += growth
      run[total] = report[total]
      run.changedAt = report.now
    }
    if (credit.downloaded > 0 && report.left < run.left) run.hasProgressed = true
    if (credit.ignoredBecause === null) run.isRolledBack = false
    run.left = Math.min(run.left, report.left)
    run.seenAt = report.now
    // The run goes on, so its spare starts were duplicates.
    if (report.event === 'started' || !this.isRecent(run.startedAt)) run.spareStarts = 0
    if (report.event === 'stopped') {
      run.isStopped = true
      run.changedAt = report.now
    }
    const isKnownClient = this.hasKey(run) || (report.key === 0 && this.hasEndpoint(run))
    if (!isKnownClient) run.hasUncertainOwner = true
    this.recordSender(run)
  }

  private recordSender(run: Run): void {
    const { isIpv6, key, endpoint } = this.report
    if (isIpv6) [run.ipv6Key, run.ipv6Endpoint] = [key, endpoint]
    else [run.ipv4Key, run.ipv4Endpoint] = [key, endpoint]
  }

  private isPlausible(bytes: number, seconds: number): boolean {
    if (bytes <= MAX_BYTES_PER_SECOND * (seconds + RATE_CHECK_MARGIN_SECONDS)) return true
    this.credit.ignoredBecause = 'implausible'
    return false
  }

  /** True if the report was certainly sent after the run's last change. */
  private isSentAfter(run: Run): boolean {
    return !this.isRecent(run.changedAt) || (run.hasProgressed && this.report.left < run.left)
  }

  /** True if a `started` without totals is certainly newer than the run's totals. */
  private isStartAfter(run: Run): boolean {
    return !this.isRecent(run.changedAt) || (run.hasProgressed && this.report.left <= run.left)
  }

  /** True if the client has chosen a new key at the run's endpoint, which marks a new run. */
  private isKeyReplaced(run: Run): boolean {
    return this.report.key !== 0 && !this.hasKey(run) && this.hasEndpoint(run) && !run.hasUncertainOwner
  }

  private isRecent(time: number): boolean {
    return this.report.now - time <= MAX_DELAY_SECONDS
  }

  /**
   * True if the report may come from the run's client over its other address family. A client should use
   * one key for both (BEP 7). With two keys, it is recognized only if it starts in both families together.
   */
  private mayBeOtherFamilyOf(run: Run): boolean {
    const { key, now } = this.report
    return (
      this.endpointOf(run) === 0 &&
      (key === 0 || (isZero(run) && now - run.changedAt <= DUAL_STACK_START_SECONDS))
    )
  }

  private awaitsStop(run: Run): boolean {
    return run.isSuperseded && this.isRecent(run.changedAt)
  }

  private isOwnerUncertain(run: Run): boolean {
    return run.hasUncertainOwner && (isActive(run) || this.isRecent(run.changedAt))
  }

  private isKnownTo(run: Run): boolean {
    return this.hasKey(run) || this.hasEndpoint(run)
  }

  private hasKey(run: Run): boolean {
    const { key } = this.report
    return key !== 0 && (run.ipv4Key === key || run.ipv6Key === key)
  }

  private hasEndpoint(run: Run): boolean {
    return this.endpointOf(run) === this.report.endpoint
  }

  /** Returns the run's endpoint in the report's address family, or 0 if it has none there. */
  private endpointOf(run: Run): number {
    return this.report.isIpv6 ? run.ipv6Endpoint : run.ipv4Endpoint
  }
}

/**
 * Returns the run to continue if a report may belong to any of `candidates`. It gives that run the
 * highest of each total by exchanging them, so that only the growth beyond all candidates is credited. The
 * other candidates stay active for the reports of their own clients.
 */
function highestOf(candidates: Run[]): Run {
  const highest = candidates.sort(byMostBytes)[0]!
  for (const other of candidates) {
    other.isSuperseded = false
    for (const total of TOTALS)
      if (other[total] > highest[total]) [other[total], highest[total]] = [highest[total], other[total]]
  }
  return highest
}
