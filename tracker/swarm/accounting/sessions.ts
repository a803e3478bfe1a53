// Decides how many bytes an announce adds to a user's totals (docs/decisions/0033-accounting-by-session.md).
// This module is pure; ledger.ts stores the sessions.
//
// A session is one run of a client on one torrent. Its totals start at zero and grow until `stopped` (BEP 3).
// Announces may be lost, duplicated, and reordered by up to MAX_DELAY_SECONDS, and `started` may repeat a
// running session's totals. Announces carry no session ID, so a sequence of them can have several
// explanations. These rules credit the explanation with the fewest bytes.
//
// A `started` without totals may be a duplicate, or may begin another session. Until later totals decide
// that, the running session notes it as a *spare start*.

import type { SESSION_STATE } from '../records/accounting.ts'
import type { Values } from '../records/record.ts'

/** Maximum time by which an announce may be delayed. A UDP connection ID is valid for as long (BEP 15). */
export const MAX_DELAY_SECONDS = 120
/** Maximum number of stored sessions of one peer ID in one torrent. */
const MAX_SESSIONS_PER_PEER_ID = 32
const MAX_SPARE_STARTS = 15
/** Replaces the keys of a client that announces both with and without one. */
const SHARED_KEY = 0x5bd1e995
/** Maximum time between the IPv4 and the IPv6 `started` of a client that uses a key per address family. */
export const DUAL_STACK_START_SECONDS = 2
/** Bytes per second on a 100 Gbit/s link. Faster growth of a total is ignored. */
const MAX_BYTES_PER_SECOND = 12.5e9
/** Added to the time between two announces when their transfer rate is checked. */
const RATE_CHECK_MARGIN_SECONDS = 32
/** The assumed age of a session whose previous announce is unknown, for the check of its transfer rate. */
const UNKNOWN_SESSION_AGE_SECONDS = 7200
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
export type Session = Values<typeof SESSION_STATE.fields>

/** What one announce adds to a user's statistics for a torrent. */
export type Credit = ByteTotals & {
  /** The rules here leave it at 0, and seed-time.ts decides it. */
  seedSeconds: number
  completed: boolean
  /** Why reported bytes were ignored, or null. A `stale` report is covered by a later one. */
  ignoredBecause: 'stale' | 'implausible' | 'full' | 'too many sessions' | null
  /**
   * True if its session was rolled back, so that the feed may have delivered all but its seed time before.
   */
  mayBeDelivered?: boolean
}

export type SessionContext = {
  /** A session with all fields zero, which is used if the report opens one. */
  readonly blankSession: Session
  /** Returns false if there is no space for another session. */
  readonly mayOpenSession: () => boolean
  /** True if an unfinished session of this client may have been dropped after its bytes were credited. */
  readonly mayHaveBeenForgotten: boolean
}

/**
 * Applies a report to the sessions of one passkey, torrent and peer ID, and returns its credit. It modifies
 * the sessions, and may add one to the array or remove one from it.
 */
export function applyReport(sessions: Session[], report: Report, context: SessionContext): Credit {
  return new SessionUpdate(sessions, unifyKeys(sessions, report), context).apply()
}

/**
 * Returns the report to apply. A client may send its key to only some URLs of a tracker. Keys then cannot
 * tell its sessions apart, so the report and the sessions all get the same one.
 */
function unifyKeys(sessions: Session[], report: Report): Report {
  const conflicts = (key: number, endpoint: number): boolean =>
    endpoint !== 0 && (key === SHARED_KEY || (key === 0) !== (report.key === 0))
  const hasConflict = sessions.some(
    ({ ipv4Key, ipv4Endpoint, ipv6Key, ipv6Endpoint }) =>
      conflicts(ipv4Key, ipv4Endpoint) || conflicts(ipv6Key, ipv6Endpoint),
  )
  if (!hasConflict) return report
  for (const session of sessions) session.ipv4Key = session.ipv6Key = SHARED_KEY
  return { ...report, key: SHARED_KEY }
}

const NO_BYTES: Readonly<ByteTotals> = { downloaded: 0, uploaded: 0 }
const TOTALS = ['downloaded', 'uploaded'] as const

export function isActive(session: Session): boolean {
  return !session.isStopped && !session.isSuperseded
}

/** True if a report has the session's key, or none like the session, and at least its totals. */
export function hasKeyAndTotalsOf(session: Session, report: Report): boolean {
  const keys = [
    ...(session.ipv4Endpoint === 0 ? [] : [session.ipv4Key]),
    ...(session.ipv6Endpoint === 0 ? [] : [session.ipv6Key]),
  ]
  return (keys.includes(report.key) || keys.includes(SHARED_KEY)) && isAtMost(session, report)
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

class SessionUpdate {
  private readonly sessions: Session[]
  private readonly report: Report
  private readonly context: SessionContext
  private readonly credit: Credit = {
    downloaded: 0,
    uploaded: 0,
    seedSeconds: 0,
    completed: false,
    ignoredBecause: null,
  }

  constructor(sessions: Session[], report: Report, context: SessionContext) {
    this.sessions = sessions
    this.report = report
    this.context = context
  }

  apply(): Credit {
    const { sessions, report, credit } = this
    const isFirstAnnounce = report.event === 'started' && isZero(report)
    const own = isFirstAnnounce ? [] : this.sessionsOfClient()
    const isCompletion =
      report.left === 0 &&
      (report.event === 'completed' || own.some((session) => isActive(session) && session.left > 0)) &&
      !own.some((session) => session.hasCompleted)
    if (isFirstAnnounce) this.applyFirstAnnounce()
    else this.applyTotals(own)
    if (isCompletion && sessions.length > 0) {
      credit.completed = true
      for (const session of this.sessionsOfClient()) session.hasCompleted = true
    }
    return credit
  }

  /**
   * Returns the sessions that the report may belong to. The key tells apart two machines with one peer ID.
   * aria2 changes its key with every announce, so the endpoint is tried next. A client may also change both.
   */
  private sessionsOfClient(): Session[] {
    const { sessions } = this
    const byKey = sessions.filter((session) => this.hasKey(session))
    if (byKey.some((session) => isActive(session) || this.awaitsStop(session))) return byKey
    if (sessions.some((session) => this.isOwnerUncertain(session))) return [...sessions]
    if (!sessions.some((session) => isActive(session) && this.hasEndpoint(session))) return [...sessions]
    return sessions.filter((session) => this.isKnownTo(session) || this.endpointOf(session) === 0)
  }

  /** Applies a `started` without totals. It begins a session, or is a late or repeated copy. */
  private applyFirstAnnounce(): void {
    const { sessions, report } = this
    const own = sessions.filter((session) => this.isKnownTo(session) || this.isOwnerUncertain(session))
    for (const session of own) this.creditBytesBeforeBaseline(session)
    const active = own.filter(isActive)
    const related = own.some((session) => this.hasKey(session))
      ? own
      : [...own, ...sessions.filter((session) => this.mayBeOtherFamilyOf(session))]
    const isRestart = related.every((session) => isZero(session) || this.isStartAfter(session))
    const running = related.find(
      (session) => isActive(session) && (isZero(session) || !isRestart) && !this.isKeyReplaced(session),
    )
    if (running !== undefined) this.addSpareStart(running)
    else if (this.open(NO_BYTES) === null) return
    if (!isRestart) return
    for (const session of active) {
      if (isZero(session) || !this.isKnownTo(session)) continue
      session.isSuperseded = true
      session.changedAt = report.now
      session.left = report.left
    }
  }

  private creditBytesBeforeBaseline(session: Session): void {
    if (this.isRecent(session.startedAt))
      for (const total of TOTALS)
        if (this.isPlausible(session.uncredited[total], UNKNOWN_SESSION_AGE_SECONDS))
          this.credit[total] += session.uncredited[total]
    session.uncredited = NO_BYTES
  }

  private addSpareStart(session: Session): void {
    const { report } = this
    const isNewFamily = this.endpointOf(session) === 0
    // A dual-stack client sends `started` once per address family.
    if (!isNewFamily || !this.hasKey(session)) {
      session.spareStarts = Math.min(MAX_SPARE_STARTS, session.spareStarts + 1)
      session.startedAt = report.now
      session.uncredited = NO_BYTES
    }
    if (isNewFamily && (this.hasKey(session) || this.mayBeOtherFamilyOf(session))) {
      if (!this.hasKey(session)) session.hasUncertainOwner = true
      this.recordSender(session)
    }
    if (!isZero(session)) return
    session.left = report.left
    session.seenAt = report.now
  }

  /** Applies any other announce to `own`, the sessions that it may belong to. */
  private applyTotals(own: Session[]): void {
    const { report } = this
    const same = own.filter((session) => isEqual(session, report))
    // A client that keeps its totals while it is paused resumes with exactly the totals of its `stopped`.
    if (report.event === 'started') for (const session of same) session.isStopped = false
    const isRepeat = report.event !== 'stopped' && same.some(isActive)
    // Transmission retries `stopped` for minutes. Without a newer session, such a retry is recognized at any
    // age.
    const isRetry = same.length > 0 && !own.some(isActive) && same.every((session) => session.isStopped)
    if (isRetry || (!isRepeat && own.some((session) => this.mayBeDelayedFrom(session)))) {
      this.credit.ignoredBecause = 'stale'
      return
    }
    const candidates = own.filter((session) => isAtMost(session, report) && this.mayContinue(session, own))
    const mayBeForgottenClient =
      this.context.mayHaveBeenForgotten && !own.some((session) => this.isKnownTo(session))
    const session = candidates.length > 0 ? highestOf(candidates) : this.openWithoutFirstAnnounce(own)
    if (candidates.length > 0 ? session!.isRolledBack : own.some(({ isRolledBack }) => isRolledBack))
      this.credit.mayBeDelivered = true
    if (session !== null) this.advance(session, candidates.length === 0)
    if (mayBeForgottenClient) Object.assign(this.credit, NO_BYTES)
  }

  /**
   * True if the report may be an older or repeated announce of the session, so that it proves no new bytes.
   */
  private mayBeDelayedFrom(session: Session): boolean {
    const { report } = this
    if (report.event === 'stopped')
      return session.isStopped && isEqual(report, session) && !this.isSentAfter(session)
    if (isEqual(report, session)) return this.isRecent(session.changedAt)
    return (
      !this.isSentAfter(session) &&
      (isAtMost(report, session) || (session.isSuperseded && isAtMost(session, report)))
    )
  }

  /**
   * True if the session can still receive this report. A superseded session can receive its late `stopped`.
   * It also resumes if its own key or endpoint reports again, because a second machine may have superseded
   * it.
   */
  private mayContinue(session: Session, own: Session[]): boolean {
    if (!session.isSuperseded) return !session.isStopped
    if (!this.isSentAfter(session)) return true
    if (this.hasKey(session) && own.every((other) => other === session || !this.hasKey(other))) return true
    return this.hasEndpoint(session) && !own.some((other) => isActive(other) && this.hasEndpoint(other))
  }

  /**
   * Opens a session for a report that continues none. It counts from zero if a spare start accounts for it.
   * Otherwise the report's totals may have been credited before, so they only set the baseline.
   */
  private openWithoutFirstAnnounce(own: Session[]): Session | null {
    const { report } = this
    const isHashFailure = own.some(
      (session) =>
        isActive(session) &&
        session.hasProgressed &&
        report.uploaded >= session.uploaded &&
        report.downloaded >= session.downloaded * MIN_FRACTION_AFTER_HASH_FAILURES,
    )
    if (isHashFailure) return this.open(report)
    const resumed = own.filter((session) => session.isStopped && isAtMost(session, report)).sort(byMostBytes)
    const spare = own.find((session) => session.spareStarts > 0)
    // A client that keeps its totals may resume without `started`. Its spare start was then a duplicate.
    if (spare !== undefined && resumed.length === 0) {
      spare.spareStarts--
      const session = this.open(NO_BYTES)
      if (session !== null) session.hasUncertainOwner = spare.hasUncertainOwner || !this.isKnownTo(spare)
      return session
    }
    // Higher totals after `stopped` are new bytes, whether or not the client has reset its totals.
    const isAboveAll = own.every((session) => isAtMost(session, report))
    const session = this.open((isAboveAll ? resumed[0] : undefined) ?? report)
    if (session === null) return null
    session.hasUncertainOwner = true
    if (!this.context.mayHaveBeenForgotten)
      session.uncredited = { downloaded: session.downloaded, uploaded: session.uploaded }
    return session
  }

  /** Adds a session that continues from `baseline`, or returns null if there is no space. */
  private open(baseline: ByteTotals): Session | null {
    const { sessions } = this
    const session = this.context.blankSession
    const isAtLimit = sessions.length >= MAX_SESSIONS_PER_PEER_ID
    if (isAtLimit || !this.context.mayOpenSession()) {
      const ended = sessions.find((other) => !isActive(other) && !this.isRecent(other.changedAt))
      if (ended === undefined) {
        this.credit.ignoredBecause = isAtLimit ? 'too many sessions' : 'full'
        return null
      }
      sessions.splice(sessions.indexOf(ended), 1)
      // The ended session goes early, and a repeat of its completion must still not count.
      session.isInScrape = ended.isInScrape
      session.isInV2Scrape = ended.isInV2Scrape
    }
    session.downloaded = baseline.downloaded
    session.uploaded = baseline.uploaded
    session.left = this.report.left
    session.startedAt = session.changedAt = session.seenAt = this.report.now
    this.recordSender(session)
    sessions.push(session)
    return session
  }

  /** Credits the growth of the session's totals. */
  private advance(session: Session, isNew: boolean): void {
    const { report, credit } = this
    const gap = report.now - session.seenAt
    for (const total of TOTALS) {
      const growth = report[total] - session[total]
      if (growth === 0 || !this.isPlausible(growth, isNew ? UNKNOWN_SESSION_AGE_SECONDS : gap)) continue
      credit[total] += growth
      session[total] = report[total]
      session.changedAt = report.now
    }
    if (credit.downloaded > 0 && report.left < session.left) session.hasProgressed = true
    if (credit.ignoredBecause === null) session.isRolledBack = false
    session.left = Math.min(session.left, report.left)
    session.seenAt = report.now
    // The session is still running, so its spare starts were duplicates.
    if (report.event === 'started' || !this.isRecent(session.startedAt)) session.spareStarts = 0
    if (report.event === 'stopped') {
      session.isStopped = true
      session.changedAt = report.now
    }
    const isKnownClient = this.hasKey(session) || (report.key === 0 && this.hasEndpoint(session))
    if (!isKnownClient) session.hasUncertainOwner = true
    this.recordSender(session)
  }

  private recordSender(session: Session): void {
    const { isIpv6, key, endpoint } = this.report
    if (isIpv6) [session.ipv6Key, session.ipv6Endpoint] = [key, endpoint]
    else [session.ipv4Key, session.ipv4Endpoint] = [key, endpoint]
  }

  private isPlausible(bytes: number, seconds: number): boolean {
    if (bytes <= MAX_BYTES_PER_SECOND * (seconds + RATE_CHECK_MARGIN_SECONDS)) return true
    this.credit.ignoredBecause = 'implausible'
    return false
  }

  /** True if the report was certainly sent after the session's last change. */
  private isSentAfter(session: Session): boolean {
    return !this.isRecent(session.changedAt) || (session.hasProgressed && this.report.left < session.left)
  }

  /** True if a `started` without totals is certainly newer than the session's totals. */
  private isStartAfter(session: Session): boolean {
    return !this.isRecent(session.changedAt) || (session.hasProgressed && this.report.left <= session.left)
  }

  /** True if the client has chosen a new key at the session's endpoint, which marks a new session. */
  private isKeyReplaced(session: Session): boolean {
    return (
      this.report.key !== 0 &&
      !this.hasKey(session) &&
      this.hasEndpoint(session) &&
      !session.hasUncertainOwner
    )
  }

  private isRecent(time: number): boolean {
    return this.report.now - time <= MAX_DELAY_SECONDS
  }

  /**
   * True if the report may come from the session's client over its other address family. A client should use
   * one key for both (BEP 7). With two keys, it is recognized only if it starts in both families together.
   */
  private mayBeOtherFamilyOf(session: Session): boolean {
    const { key, now } = this.report
    return (
      this.endpointOf(session) === 0 &&
      (key === 0 || (isZero(session) && now - session.changedAt <= DUAL_STACK_START_SECONDS))
    )
  }

  private awaitsStop(session: Session): boolean {
    return session.isSuperseded && this.isRecent(session.changedAt)
  }

  private isOwnerUncertain(session: Session): boolean {
    return session.hasUncertainOwner && (isActive(session) || this.isRecent(session.changedAt))
  }

  private isKnownTo(session: Session): boolean {
    return this.hasKey(session) || this.hasEndpoint(session)
  }

  private hasKey(session: Session): boolean {
    const { key } = this.report
    return key !== 0 && (session.ipv4Key === key || session.ipv6Key === key)
  }

  private hasEndpoint(session: Session): boolean {
    return this.endpointOf(session) === this.report.endpoint
  }

  /** Returns the session's endpoint in the report's address family, or 0 if it has none there. */
  private endpointOf(session: Session): number {
    return this.report.isIpv6 ? session.ipv6Endpoint : session.ipv4Endpoint
  }
}

/**
 * Returns the session to continue if a report may belong to any of `candidates`. It gives that session the
 * highest of each total by exchanging them, so that only the growth beyond all candidates is credited. The
 * other candidates stay active for the reports of their own clients.
 */
function highestOf(candidates: Session[]): Session {
  const highest = candidates.sort(byMostBytes)[0]!
  for (const other of candidates) {
    other.isSuperseded = false
    for (const total of TOTALS)
      if (other[total] > highest[total]) [other[total], highest[total]] = [highest[total], other[total]]
  }
  return highest
}
