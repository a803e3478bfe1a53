// Multitracker logic for one torrent (BEP 12): which tracker to announce to, when, and with which event. It
// does no I/O, and time and randomness are injected.
//
// Trackers are tried one at a time in tier order, and one that responds moves to the front of its tier. If a
// tracker is slow, the next one is tried in parallel. Announce intervals are respected, and `completed` is
// not repeated.

import { backoffMs } from '@skep/wire/backoff.ts'

/** The torrent statistics that an announce reports. */
export type AnnounceStats = {
  /** Bytes uploaded since the `started` announce. */
  readonly uploaded: number
  /** Bytes of the pieces that were downloaded and verified since then. */
  readonly downloaded: number
  /** Bytes still missing. 0 means the torrent is seeding. */
  readonly left: number
  /** True if `left` is made up, because the metadata of a magnet link has not arrived yet. */
  readonly isSizeUnknown?: boolean
  /** True for a partial seed (BEP 21), whose missing pieces are all unwanted. */
  readonly isPartialSeed?: boolean
  /** Number of additional peers wanted. */
  readonly peersWanted: number
}

export type AnnounceEvent = 'started' | 'completed' | 'stopped' | ''

export type AnnounceOutcome =
  | {
      readonly kind: 'success'
      readonly intervalSeconds: number
      /** Null if the tracker sent no `min interval`. */
      readonly minIntervalSeconds: number | null
      readonly seeders: number
      readonly leechers: number
      readonly returnedPeerCount: number
      readonly warning: string
      /** The `ADDRESS:PORT` that responded. A host name may have several addresses. */
      readonly trackerEndpoint: string
    }
  /** The tracker returned a failure. `retryAfterSeconds` is the delay that it requested, or null for none. */
  | { readonly kind: 'refused'; readonly reason: string; readonly retryAfterSeconds: number | 'never' | null }
  | { readonly kind: 'silent'; readonly reason: string }

export type Tracker = {
  readonly url: string
  tier: number
  /**
   * The tracker's status. In `queued`, an announce is waiting to be sent. In `unusable`, the URL is
   * unsupported, and `warningOrError` says why.
   */
  state: 'idle' | 'queued' | 'announcing' | 'working' | 'failing' | 'unusable'
  /** True if the last announce that has ended was successful. Null before the first one. */
  isAccepting: boolean | null
  /** Warning or error from the last announce, for display. */
  warningOrError: string
  /** The `ADDRESS:PORT` of the last successful response, or empty if there was none. */
  lastEndpoint: string
  seeders: number
  leechers: number
  returnedPeerCount: number
  /** Time of the last announce, or -Infinity if there was none. */
  announcedAtMs: number
  /** Time at which the next announce is due. */
  nextAnnounceAtMs: number
  /** Earliest time for a forced re-announce. */
  earliestReannounceAtMs: number
  /** Earliest time for an announce that corrects a made-up `left`. Null if the tracker has a real one. */
  sizeCorrectionAtMs: number | null
  consecutiveFailures: number
  /** True if the tracker may list this peer and must receive `stopped`. */
  mayListThisPeer: boolean
  /** True if the tracker still has to receive `completed`. */
  needsCompletedEvent: boolean
}

const INFINITE_FUTURE_MS = Number.POSITIVE_INFINITY
const INFINITE_PAST_MS = Number.NEGATIVE_INFINITY
export const DAY_MS = 86_400_000
/** The delays before the retries of a failed announce. They start and double as in BEP 15. */
const RETRY_BACKOFF = { initialMs: 15_000, maxMs: 1_800_000 }
/** Lower bound for the announce interval that a tracker requests. The upper bound is one day. */
const SHORTEST_ALLOWED_INTERVAL_MS = 10_000
/** If a tracker has not responded after this long, the next one is tried in parallel. */
const FAILOVER_DELAY_MS = 3000
/** Delay before the next tracker is tried in parallel, if it is a replica of the slow tracker's cluster. */
const REPLICA_FAILOVER_DELAY_MS = 1000
/** Announce intervals and retry delays are lengthened by a random fraction of up to this much. */
const INTERVAL_JITTER_FRACTION = 0.05
/** Minimum time between announces if the tracker sent no `min interval`. */
const DEFAULT_MIN_INTERVAL_MS = 60_000
const MAX_TRACKERS_PER_TORRENT = 64

/** Knowledge about trackers that is shared between torrents. */
export type SharedTrackerInfo = {
  /** True if both URLs lead to replicas of one tracker. */
  isSameTracker(a: string, b: string): boolean
  /** True if the tracker is currently unresponsive. */
  isUnresponsive(url: string): boolean
}

export type PendingAnnounce = { readonly tracker: Tracker; readonly event: AnnounceEvent }

export class TrackerTiers {
  trackers: Tracker[] = []
  private completedEventState: 'none' | 'pending' | 'acknowledged' = 'none'
  /** A magnet link turns out to be private only with its metadata. */
  isPrivate: boolean
  private readonly randomFraction: () => number
  private readonly sharedInfo: SharedTrackerInfo

  /** `randomFraction` returns a random number in [0, 1). */
  constructor(isPrivate: boolean, randomFraction: () => number, known: SharedTrackerInfo) {
    this.isPrivate = isPrivate
    this.randomFraction = randomFraction
    this.sharedInfo = known
  }

  /**
   * Replaces the tracker list. Existing trackers keep their state, unless they are in `reset` and do not list
   * this peer. `unsupportedReason` returns why a URL is unsupported, or null.
   */
  setTrackers(
    tiers: readonly (readonly string[])[],
    unsupportedReason: (url: string) => string | null,
    reset: readonly string[] = [],
  ): void {
    const old = new Map(this.trackers.map((tracker) => [tracker.url, tracker]))
    const updated = new Map<string, Tracker>()
    tiers.forEach((urls, tier) => {
      for (const url of this.shuffleUrls(urls)) {
        if (updated.has(url) || updated.size === MAX_TRACKERS_PER_TORRENT) continue
        const known = old.get(url)
        const keepsState = known !== undefined && (known.mayListThisPeer || !reset.includes(url))
        const tracker = keepsState ? known : newTracker(url, unsupportedReason(url))
        tracker.tier = tier
        updated.set(url, tracker)
      }
    })
    this.trackers = [...updated.values()]
  }

  /**
   * Returns the announces to send now and marks their trackers `queued`. The caller must follow up with
   * `recordAnnounceSent` and `recordReply`.
   */
  takeDueAnnounces(nowMs: number, stats: AnnounceStats): PendingAnnounce[] {
    const announces: PendingAnnounce[] = []
    const enqueue = (tracker: Tracker): void => {
      tracker.state = 'queued'
      // Many trackers count a download only if `completed` arrives before they see the peer as a seeder.
      const first = this.completedEventState === 'pending' ? 'completed' : 'started'
      // Without a passkey, Skep takes `left` only from an announce with an event. Private trackers take it
      // from any announce, and may object to a second `started`.
      const restarts = !this.isPrivate && needsSize(tracker, stats)
      const later = tracker.needsCompletedEvent ? 'completed' : restarts ? 'started' : ''
      announces.push({ tracker, event: tracker.mayListThisPeer ? later : first })
    }
    for (const tracker of this.trackers)
      if (tracker.needsCompletedEvent && tracker.state === 'working') enqueue(tracker)
    for (const tracker of this.walkEligibleTrackers(nowMs, stats))
      if (tracker.state !== 'queued' && tracker.state !== 'announcing' && dueAtMs(tracker, stats) <= nowMs)
        enqueue(tracker)
    return announces
  }

  /** Returns the time at which the next announce or failover is due, or Infinity if there is none. */
  nextWakeupAtMs(nowMs: number, stats: AnnounceStats): number {
    let next = INFINITE_FUTURE_MS
    for (const tracker of this.walkEligibleTrackers(nowMs, stats)) {
      if (tracker.state === 'queued') continue
      const at = tracker.state === 'announcing' ? this.failoverAtMs(tracker) : dueAtMs(tracker, stats)
      if (at > nowMs) next = Math.min(next, at)
      else if (tracker.state !== 'announcing') return nowMs
    }
    return next
  }

  /** Marks the tracker as `announcing` and records the time at which the announce is sent. */
  recordAnnounceSent(tracker: Tracker, nowMs: number): void {
    tracker.state = 'announcing'
    tracker.announcedAtMs = nowMs
  }

  /** `stats` are the current statistics, and `sentStats` those of the announce. */
  recordReply(
    { tracker, event }: PendingAnnounce,
    reply: AnnounceOutcome,
    nowMs: number,
    stats: AnnounceStats,
    sentStats = stats,
  ): void {
    if (reply.kind !== 'success') {
      this.recordFailure(tracker, reply, nowMs)
      return
    }
    const minIntervalMs = Math.min(
      DAY_MS,
      Math.max(SHORTEST_ALLOWED_INTERVAL_MS, (reply.minIntervalSeconds ?? 0) * 1000),
    )
    const intervalMs = Math.max(minIntervalMs, Math.min(DAY_MS, reply.intervalSeconds * 1000))
    Object.assign(tracker, {
      state: 'working',
      isAccepting: true,
      consecutiveFailures: 0,
      mayListThisPeer: true,
      warningOrError: reply.warning,
      lastEndpoint: reply.trackerEndpoint,
      seeders: reply.seeders,
      leechers: reply.leechers,
      returnedPeerCount: reply.returnedPeerCount,
    } satisfies Partial<Tracker>)
    // If a download needs peers and none were returned, re-announce after `min interval`.
    const retryEarly = isDownloadWithoutPeers(tracker, stats) && reply.minIntervalSeconds !== null
    tracker.nextAnnounceAtMs =
      tracker.announcedAtMs +
      (retryEarly ? minIntervalMs : intervalMs) * (1 + this.randomFraction() * INTERVAL_JITTER_FRACTION)
    tracker.earliestReannounceAtMs =
      tracker.announcedAtMs +
      (reply.minIntervalSeconds === null ? Math.min(intervalMs, DEFAULT_MIN_INTERVAL_MS) : minIntervalMs)
    // After a second `started`, a tracker could count again the bytes that it was already told.
    const needsCorrection = sentStats.isSizeUnknown && sentStats.uploaded + sentStats.downloaded === 0
    tracker.sizeCorrectionAtMs = needsCorrection
      ? tracker.announcedAtMs + (reply.minIntervalSeconds === null ? 0 : minIntervalMs)
      : null
    if (event === 'completed') {
      this.completedEventState = 'acknowledged'
      // Do not send `completed` to trackers that are not working now. They may be replicas of the tracker
      // that just acknowledged it, and would count the download twice.
      for (const other of this.trackers)
        if (other === tracker || other.state !== 'working') other.needsCompletedEvent = false
    } else if (event === 'started' && this.completedEventState === 'pending')
      tracker.needsCompletedEvent = true
    const others = this.trackers.filter((other) => other !== tracker)
    const front = others.findIndex(({ tier }) => tier >= tracker.tier)
    this.trackers = others.toSpliced(front < 0 ? others.length : front, 0, tracker)
  }

  private recordFailure(
    tracker: Tracker,
    reply: Exclude<AnnounceOutcome, { kind: 'success' }>,
    nowMs: number,
  ): void {
    const retryDelayMs = backoffMs(RETRY_BACKOFF, tracker.consecutiveFailures++)
    const requestedSeconds = reply.kind === 'refused' ? reply.retryAfterSeconds : null
    tracker.state = 'failing'
    tracker.isAccepting = false
    tracker.warningOrError = reply.reason
    tracker.earliestReannounceAtMs = nowMs
    tracker.nextAnnounceAtMs =
      nowMs +
      (requestedSeconds === null
        ? retryDelayMs
        : requestedSeconds === 'never'
          ? INFINITE_FUTURE_MS
          : Math.max(RETRY_BACKOFF.initialMs, Math.min(DAY_MS, requestedSeconds * 1000)))
    tracker.nextAnnounceAtMs +=
      (tracker.nextAnnounceAtMs - nowMs) * this.randomFraction() * INTERVAL_JITTER_FRACTION || 0
  }

  /**
   * Records that the download finished. Trackers that already list this peer get `completed` immediately, and
   * others as their first event.
   */
  markDownloadCompleted(): void {
    if (this.completedEventState !== 'none') return
    this.completedEventState = 'pending'
    for (const tracker of this.trackers) tracker.needsCompletedEvent = tracker.mayListThisPeer
  }

  /** Forces a re-announce: as early as each tracker allows, and immediately for failed trackers. */
  reannounce(nowMs: number, ignoresMinInterval = false): void {
    for (const tracker of this.trackers) {
      tracker.consecutiveFailures = 0
      tracker.nextAnnounceAtMs = Math.min(
        tracker.nextAnnounceAtMs,
        ignoresMinInterval && tracker.state === 'working'
          ? nowMs
          : Math.max(nowMs, tracker.earliestReannounceAtMs),
      )
    }
  }

  /** True if every tracker is unusable, failing, or returned no peers although peers are wanted. */
  areAllFailingOrEmpty(stats: AnnounceStats): boolean {
    return this.trackers.every(
      (tracker) =>
        tracker.state === 'unusable' ||
        tracker.consecutiveFailures > 0 ||
        (tracker.mayListThisPeer && wantsPeersButGotNone(tracker, stats)),
    )
  }

  /** Returns copies of the trackers that may know this peer and must receive `stopped`. */
  listTrackersToNotify(): Tracker[] {
    return this.trackers
      .filter(({ mayListThisPeer, state }) => mayListThisPeer || state === 'announcing')
      .map((tracker) => ({
        ...tracker,
        needsCompletedEvent: tracker.needsCompletedEvent || this.completedEventState === 'pending',
      }))
  }

  /**
   * Yields the trackers to consider, in order, up to and including the first one that is working or still
   * worth waiting for.
   */
  private *walkEligibleTrackers(nowMs: number, stats: AnnounceStats): Generator<Tracker> {
    const withoutPeers: Tracker[] = []
    for (const tracker of this.trackers) {
      if (tracker.state === 'unusable') continue
      // Skip replicas and same-tier siblings of a tracker that returned no peers, since they have none
      // either.
      if (
        withoutPeers.some(
          (emptyTracker) =>
            emptyTracker.tier === tracker.tier ||
            this.sharedInfo.isSameTracker(emptyTracker.url, tracker.url),
        )
      )
        continue
      yield tracker
      if (tracker.state === 'working') {
        if (this.isPrivate || !isDownloadWithoutPeers(tracker, stats)) return
        withoutPeers.push(tracker)
      } else if (
        tracker.consecutiveFailures === 0 &&
        (tracker.state !== 'announcing' || nowMs < this.failoverAtMs(tracker))
      )
        return
    }
  }

  /** Returns the time after which the next tracker is tried in parallel. */
  private failoverAtMs(tracker: Tracker): number {
    if (this.sharedInfo.isUnresponsive(tracker.url)) return tracker.announcedAtMs
    const next = this.trackers[this.trackers.indexOf(tracker) + 1]
    const replica = next !== undefined && this.sharedInfo.isSameTracker(tracker.url, next.url)
    return tracker.announcedAtMs + (replica ? REPLICA_FAILOVER_DELAY_MS : FAILOVER_DELAY_MS)
  }

  private shuffleUrls(urls: readonly string[]): string[] {
    const remaining = [...urls]
    return urls.map(() => remaining.splice(Math.floor(this.randomFraction() * remaining.length), 1)[0]!)
  }
}

/** True if the tracker has a made-up `left`, although the download now knows its size. */
function needsSize(tracker: Tracker, { isSizeUnknown, left }: AnnounceStats): boolean {
  return tracker.sizeCorrectionAtMs !== null && !isSizeUnknown && left > 0
}

function dueAtMs(tracker: Tracker, stats: AnnounceStats): number {
  return tracker.state === 'working' && needsSize(tracker, stats)
    ? Math.min(tracker.nextAnnounceAtMs, tracker.sizeCorrectionAtMs!)
    : tracker.nextAnnounceAtMs
}

/** True if the torrent wants peers, to download or to upload, and this tracker returned none. */
function wantsPeersButGotNone(tracker: Tracker, { peersWanted }: AnnounceStats): boolean {
  return peersWanted > 0 && tracker.returnedPeerCount === 0
}

/**
 * True if the torrent still downloads and this tracker returned no peers. A seeder may be alone for months,
 * so it announces neither to further tiers nor before the interval has passed.
 */
function isDownloadWithoutPeers(tracker: Tracker, stats: AnnounceStats): boolean {
  return stats.left > 0 && stats.isPartialSeed !== true && wantsPeersButGotNone(tracker, stats)
}

function newTracker(url: string, unsupportedReason: string | null): Tracker {
  return {
    url,
    tier: 0,
    state: unsupportedReason === null ? 'idle' : 'unusable',
    isAccepting: unsupportedReason === null ? null : false,
    warningOrError: unsupportedReason ?? '',
    lastEndpoint: '',
    seeders: 0,
    leechers: 0,
    returnedPeerCount: 0,
    consecutiveFailures: 0,
    mayListThisPeer: false,
    needsCompletedEvent: false,
    announcedAtMs: INFINITE_PAST_MS,
    nextAnnounceAtMs: INFINITE_PAST_MS,
    earliestReannounceAtMs: INFINITE_PAST_MS,
    sizeCorrectionAtMs: null,
  }
}
