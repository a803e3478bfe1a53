// Multitracker logic for one torrent (BEP 12): which tracker to announce to, when, and with which event. It
// does no I/O, and time and randomness are injected.
//
// Trackers are tried one at a time in tier order, and one that responds moves to the front of its tier. If a
// tracker is slow, the next one is tried in parallel. Announce intervals are respected, and `completed` is
// not repeated.

/** The torrent statistics that an announce reports. */
export type AnnounceStats = {
  /** Bytes transferred since `started`. */
  readonly uploaded: number
  readonly downloaded: number
  /** Bytes still missing. 0 means the torrent is seeding. */
  readonly left: number
  /** True for a partial seed (BEP 21), whose missing pieces are all unwanted. */
  readonly isPartialSeed?: boolean
  /** Number of additional peers wanted. */
  readonly peersWanted: number
}

export type Event = 'started' | 'completed' | 'stopped' | ''

export type Reply =
  | {
      readonly kind: 'success'
      readonly intervalSeconds: number
      /** Null if the tracker sent no `min interval`. */
      readonly minIntervalSeconds: number | null
      readonly seeders: number
      readonly leechers: number
      readonly peersCount: number
      readonly warning: string
      /** The `ADDRESS:PORT` that responded. A host name may have several addresses. */
      readonly from: string
    }
  /** The tracker returned a failure. `retrySeconds` is the requested retry delay, or null if it gave none. */
  | { readonly kind: 'refused'; readonly reason: string; readonly retrySeconds: number | 'never' | null }
  | { readonly kind: 'silent'; readonly reason: string }

export type Tracker = {
  readonly url: string
  tier: number
  /**
   * `queued`: an announce is waiting to be sent. `unusable`: the URL is unsupported, and `message` says why.
   */
  state: 'idle' | 'queued' | 'announcing' | 'working' | 'failing' | 'unusable'
  /** Warning or error from the last announce, for display. */
  message: string
  /** Endpoint of the last successful response (see `Reply.from`), or empty if there was none. */
  lastEndpoint: string
  seeders: number
  leechers: number
  peersCount: number
  /** Time of the last announce, or -Infinity if there was none. */
  announcedAtMs: number
  /** Time at which the next announce is due. */
  dueMs: number
  /** Earliest time for a forced re-announce. */
  earliestMs: number
  failures: number
  /** True if the tracker may list this peer and must receive `stopped`. */
  isRegistered: boolean
  /** True if the tracker still has to receive `completed`. */
  needsCompleted: boolean
}

const NEVER_MS = Number.POSITIVE_INFINITY
const NEVER_ANNOUNCED = Number.NEGATIVE_INFINITY
const DAY_MS = 86_400_000
/** Retry delay after n earlier failures is this times 2^n, as in BEP 15, up to the maximum. */
const BASE_RETRY_MS = 15_000
const MAX_RETRY_MS = 1_800_000
/** Announce intervals are clamped between this and one day. */
const MIN_INTERVAL_MS = 10_000
/** If a tracker has not responded after this long, the next one is tried in parallel. */
const FAILOVER_DELAY_MS = 3000
/** Delay before the next tracker is tried in parallel, if it is a replica of the slow tracker's cluster. */
const REPLICA_FAILOVER_MS = 1000
/** Maximum random extension of an interval, as a fraction. */
const INTERVAL_JITTER_FRACTION = 0.05
/** Minimum time between announces if the tracker sent no `min interval`. */
const DEFAULT_MIN_INTERVAL_MS = 60_000
const MAX_TRACKERS = 64

/** Knowledge about trackers that is shared between torrents. */
export type SharedTrackerInfo = {
  /** True if both URLs lead to replicas of one tracker. */
  isSameTracker(a: string, b: string): boolean
  /** True if the tracker is currently unresponsive. */
  isUnresponsive(url: string): boolean
}

export type PendingAnnounce = { readonly tracker: Tracker; readonly event: Event }

export class Tiers {
  trackers: Tracker[] = []
  private completion: 'none' | 'pending' | 'acknowledged' = 'none'
  private readonly isPrivate: boolean
  private readonly randomUnit: () => number
  private readonly sharedInfo: SharedTrackerInfo

  /** `randomUnit` returns a random number in [0, 1). */
  constructor(isPrivate: boolean, randomUnit: () => number, known: SharedTrackerInfo) {
    this.isPrivate = isPrivate
    this.randomUnit = randomUnit
    this.sharedInfo = known
  }

  /**
   * Replaces the tracker list. Existing trackers keep their state, unless they are in `reset` and do not list
   * this peer. `refusal` returns why a URL is unsupported, or null.
   */
  setTrackers(
    tiers: readonly (readonly string[])[],
    refusal: (url: string) => string | null,
    reset: readonly string[] = [],
  ): void {
    const old = new Map(this.trackers.map((tracker) => [tracker.url, tracker]))
    const updated = new Map<string, Tracker>()
    tiers.forEach((urls, tier) => {
      for (const url of this.shuffleUrls(urls)) {
        if (updated.has(url) || updated.size === MAX_TRACKERS) continue
        const known = old.get(url)
        const keepsState = known !== undefined && (known.isRegistered || !reset.includes(url))
        const tracker = keepsState ? known : newTracker(url, refusal(url))
        tracker.tier = tier
        updated.set(url, tracker)
      }
    })
    this.trackers = [...updated.values()]
  }

  /**
   * Returns the announces to send now and marks their trackers `queued`. The caller must follow up with
   * `recordSent` and `recordReply`.
   */
  takeDue(nowMs: number, stats: AnnounceStats): PendingAnnounce[] {
    const announces: PendingAnnounce[] = []
    const enqueue = (tracker: Tracker): void => {
      tracker.state = 'queued'
      // Many trackers count a download only if `completed` arrives before they see the peer as a seeder.
      const first = this.completion === 'pending' ? 'completed' : 'started'
      announces.push({
        tracker,
        event: !tracker.isRegistered ? first : tracker.needsCompleted ? 'completed' : '',
      })
    }
    for (const tracker of this.trackers)
      if (tracker.needsCompleted && tracker.state === 'working') enqueue(tracker)
    for (const tracker of this.walkEligibleTrackers(nowMs, stats))
      if (tracker.state !== 'queued' && tracker.state !== 'announcing' && tracker.dueMs <= nowMs)
        enqueue(tracker)
    return announces
  }

  /** Returns the time at which `takeDue` should be called next, unless an event occurs earlier. */
  nextMs(nowMs: number, stats: AnnounceStats): number {
    let next = NEVER_MS
    for (const tracker of this.walkEligibleTrackers(nowMs, stats)) {
      if (tracker.state === 'queued') continue
      const at = tracker.state === 'announcing' ? this.failoverAtMs(tracker) : tracker.dueMs
      if (at > nowMs) next = Math.min(next, at)
      else if (tracker.state !== 'announcing') return nowMs
    }
    return next
  }

  /** Records that the announce is being sent. */
  recordSent(tracker: Tracker, nowMs: number): void {
    tracker.state = 'announcing'
    tracker.announcedAtMs = nowMs
  }

  recordReply({ tracker, event }: PendingAnnounce, reply: Reply, nowMs: number, stats: AnnounceStats): void {
    if (reply.kind !== 'success') {
      this.recordFailure(tracker, reply, nowMs)
      return
    }
    const minIntervalMs = Math.min(DAY_MS, Math.max(MIN_INTERVAL_MS, (reply.minIntervalSeconds ?? 0) * 1000))
    const intervalMs = Math.max(minIntervalMs, Math.min(DAY_MS, reply.intervalSeconds * 1000))
    Object.assign(tracker, {
      state: 'working',
      failures: 0,
      isRegistered: true,
      message: reply.warning,
      lastEndpoint: reply.from,
      seeders: reply.seeders,
      leechers: reply.leechers,
      peersCount: reply.peersCount,
    })
    // If peers are needed and none were returned, re-announce after `min interval`.
    const retryEarly = returnedNoPeers(tracker, stats) && reply.minIntervalSeconds !== null
    tracker.dueMs =
      tracker.announcedAtMs +
      (retryEarly ? minIntervalMs : intervalMs) * (1 + this.randomUnit() * INTERVAL_JITTER_FRACTION)
    tracker.earliestMs =
      tracker.announcedAtMs +
      (reply.minIntervalSeconds === null ? Math.min(intervalMs, DEFAULT_MIN_INTERVAL_MS) : minIntervalMs)
    if (event === 'completed') {
      this.completion = 'acknowledged'
      // A tracker that is not working now may be a replica of this one and would count the download twice.
      for (const other of this.trackers)
        if (other === tracker || other.state !== 'working') other.needsCompleted = false
    } else if (event === 'started' && this.completion === 'pending') tracker.needsCompleted = true
    const others = this.trackers.filter((other) => other !== tracker)
    const front = others.findIndex(({ tier }) => tier >= tracker.tier)
    this.trackers = others.toSpliced(front < 0 ? others.length : front, 0, tracker)
  }

  private recordFailure(tracker: Tracker, reply: Exclude<Reply, { kind: 'success' }>, nowMs: number): void {
    const backoffMs = Math.min(MAX_RETRY_MS, BASE_RETRY_MS * 2 ** tracker.failures++)
    const requestedSeconds =
      reply.kind === 'refused' && reply.retrySeconds !== null ? reply.retrySeconds : null
    tracker.state = 'failing'
    tracker.message = reply.reason
    tracker.earliestMs = nowMs
    tracker.dueMs =
      nowMs +
      (requestedSeconds === null
        ? backoffMs
        : requestedSeconds === 'never'
          ? NEVER_MS
          : Math.max(BASE_RETRY_MS, Math.min(DAY_MS, requestedSeconds * 1000)))
    tracker.dueMs += (tracker.dueMs - nowMs) * this.randomUnit() * INTERVAL_JITTER_FRACTION || 0
  }

  /**
   * Records that the download finished. Trackers that already list this peer get `completed` immediately, and
   * others as their first event.
   */
  markCompleted(): void {
    if (this.completion !== 'none') return
    this.completion = 'pending'
    for (const tracker of this.trackers) tracker.needsCompleted = tracker.isRegistered
  }

  /** Forces a re-announce: as early as each tracker allows, and immediately for failed trackers. */
  reannounce(nowMs: number): void {
    for (const tracker of this.trackers) {
      tracker.failures = 0
      tracker.dueMs = Math.min(tracker.dueMs, Math.max(nowMs, tracker.earliestMs))
    }
  }

  /** True if every tracker is unusable, failing, or returned no peers although peers are needed. */
  isFailing(stats: AnnounceStats): boolean {
    return this.trackers.every(
      (tracker) =>
        tracker.state === 'unusable' ||
        tracker.failures > 0 ||
        (tracker.isRegistered && returnedNoPeers(tracker, stats)),
    )
  }

  /** Ends announcing. Returns copies of the trackers that may know this peer and must receive `stopped`. */
  endSession(): Tracker[] {
    const toNotify = this.trackers
      .filter(({ isRegistered, state }) => isRegistered || state === 'announcing')
      .map((tracker) => ({
        ...tracker,
        needsCompleted: tracker.needsCompleted || this.completion === 'pending',
      }))
    for (const tracker of this.trackers) {
      tracker.isRegistered = tracker.needsCompleted = false
      if (tracker.state === 'unusable' || tracker.state === 'failing') continue
      tracker.state = 'idle'
      tracker.dueMs = tracker.earliestMs = NEVER_ANNOUNCED
    }
    return toNotify
  }

  /**
   * Yields the trackers to consider, in order, up to and including the first one that is working or still
   * worth waiting for.
   */
  private *walkEligibleTrackers(nowMs: number, stats: AnnounceStats): Generator<Tracker> {
    const withoutPeers: Tracker[] = []
    for (const tracker of this.trackers) {
      if (tracker.state === 'unusable') continue
      // A different tracker may know other peers, but a replica or a tracker of the same tier will not.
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
        if (this.isPrivate || !returnedNoPeers(tracker, stats)) return
        withoutPeers.push(tracker)
      } else if (
        tracker.failures === 0 &&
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
    return tracker.announcedAtMs + (replica ? REPLICA_FAILOVER_MS : FAILOVER_DELAY_MS)
  }

  private shuffleUrls(urls: readonly string[]): string[] {
    const remaining = [...urls]
    return urls.map(() => remaining.splice(Math.floor(this.randomUnit() * remaining.length), 1)[0]!)
  }
}

/** True if the torrent needs peers and this tracker returned none. */
const returnedNoPeers = (tracker: Tracker, { left, peersWanted }: AnnounceStats): boolean =>
  left > 0 && peersWanted > 0 && tracker.peersCount === 0

const newTracker = (url: string, refusal: string | null): Tracker => ({
  url,
  tier: 0,
  state: refusal === null ? 'idle' : 'unusable',
  message: refusal ?? '',
  lastEndpoint: '',
  seeders: 0,
  leechers: 0,
  peersCount: 0,
  failures: 0,
  isRegistered: false,
  needsCompleted: false,
  announcedAtMs: NEVER_ANNOUNCED,
  dueMs: NEVER_ANNOUNCED,
  earliestMs: NEVER_ANNOUNCED,
})
