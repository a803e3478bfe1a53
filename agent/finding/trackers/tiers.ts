// A torrent's trackers (BEP 12): whom to ask next, when, and which event to say. Decided without sockets,
// clock or chance. One tracker is asked at a time, those of a tier before the next tier's, and who answered
// moves to the front of his tier. Who says nothing for a few seconds has the next one asked beside him.
// Refuses: to come before a tracker's interval is over, and to say `completed` twice.

/** What the torrent is, as trackers must know it. */
export type Facts = {
  /** Bytes, since `started`. */
  readonly uploaded: number
  readonly downloaded: number
  /** Bytes still missing; 0 makes a seeder. */
  readonly left: number
  /** A partial seed (BEP 21): something is missing, and not wanted. */
  readonly partial?: boolean
  /** Peers that would be of use beyond those that are known; 0: none. */
  readonly wanted: number
}

export type Event = 'started' | 'completed' | 'stopped' | ''

export type Reply =
  | {
      readonly kind: 'answered'
      readonly intervalSeconds: number
      /** Null: none was said. */
      readonly minIntervalSeconds: number | null
      readonly seeders: number
      readonly leechers: number
      readonly peersCount: number
      readonly warning: string
      /** `ADDRESS:PORT`: which of several that one name leads to. */
      readonly from: string
    }
  /** The tracker says no. `retrySeconds`: when he may be asked again; null: he did not say. */
  | { readonly kind: 'refused'; readonly reason: string; readonly retrySeconds: number | 'never' | null }
  | { readonly kind: 'silent'; readonly reason: string }

export type Tracker = {
  readonly url: string
  tier: number
  /** `queued`: its turn is near; `unusable`: never asked, `message` says why. */
  state: 'idle' | 'queued' | 'asking' | 'working' | 'failing' | 'unusable'
  /** Of the last answer: a warning, or what went wrong. For people. */
  message: string
  /** Who gave the last answer, as `Reply.from`; '': nobody yet. */
  answeredBy: string
  seeders: number
  leechers: number
  peersCount: number
  /** When it was asked last; LONG_AGO: never. */
  askedMs: number
  /** Not to be asked before. */
  dueMs: number
  /** Not even if there is news. */
  earliestMs: number
  failures: number
  /** It may know us: `stopped` is owed. */
  joined: boolean
  /** `completed` is owed. */
  owed: boolean
}

const NEVER = Number.POSITIVE_INFINITY
const LONG_AGO = Number.NEGATIVE_INFINITY
const DAY_MS = 86_400_000
/** After a failure so long times 2^n (BEP 15 has this for datagrams), up to the most. */
const AGAIN_MS = 15_000
const AGAIN_MOST_MS = 1_800_000
/** Trackers that ask for less, or for more than a day, get this. */
const INTERVAL_LEAST_MS = 10_000
/** Longer than a good tracker takes, shorter than people wait: then the next one is asked beside it. */
const SILENT_MS = 3000
/** The same where the next one is another replica of the same tracker. */
const SILENT_REPLICA_MS = 1000
/** Announces are spread over this much more than the interval. */
const JITTER = 0.05
/** A tracker that does not say how soon it may be asked again is left alone for so long. */
const UNASKED_LEAST_MS = 60_000
const TRACKERS_MOST = 64

/** What other torrents learnt of trackers. */
export type Known = {
  /** Both URLs lead to replicas of one tracker. */
  same(a: string, b: string): boolean
  /** It leaves others waiting just now. */
  silent(url: string): boolean
}

export type Ask = { readonly tracker: Tracker; readonly event: Event }

export class Tiers {
  trackers: Tracker[] = []
  private completion: 'none' | 'untold' | 'told' = 'none'
  private readonly isPrivate: boolean
  private readonly chance: () => number
  private readonly known: Known

  /** `chance`: from 0 to below 1. */
  constructor(isPrivate: boolean, chance: () => number, known: Known) {
    this.isPrivate = isPrivate
    this.chance = chance
    this.known = known
  }

  /** Those that stay keep what is known of them. `refusal`: why a URL cannot be asked, or null. */
  set(
    tiers: readonly (readonly string[])[],
    refusal: (url: string) => string | null,
    anew: readonly string[] = [],
  ): void {
    const old = new Map(this.trackers.map((one) => [one.url, one]))
    const made = new Map<string, Tracker>()
    tiers.forEach((urls, tier) => {
      for (const url of this.shuffled(urls)) {
        if (made.has(url) || made.size === TRACKERS_MOST) continue
        const known = old.get(url)
        const stays = known !== undefined && (known.joined || !anew.includes(url))
        const tracker = stays ? known : newTracker(url, refusal(url))
        tracker.tier = tier
        made.set(url, tracker)
      }
    })
    this.trackers = [...made.values()]
  }

  /** Whom to ask now. Each that is returned is `queued` until `asked` and `heard`. */
  due(nowMs: number, facts: Facts): Ask[] {
    const asks: Ask[] = []
    const ask = (tracker: Tracker): void => {
      tracker.state = 'queued'
      // Many count only those downloads of whose end they hear before they know a seeder.
      const first = this.completion === 'untold' ? 'completed' : 'started'
      asks.push({ tracker, event: !tracker.joined ? first : tracker.owed ? 'completed' : '' })
    }
    for (const tracker of this.trackers) if (tracker.owed && tracker.state === 'working') ask(tracker)
    for (const tracker of this.walk(nowMs, facts))
      if (tracker.state !== 'queued' && tracker.state !== 'asking' && tracker.dueMs <= nowMs) ask(tracker)
    return asks
  }

  /** When `due` will have something to say, if nothing happens before. */
  nextMs(nowMs: number, facts: Facts): number {
    let next = NEVER
    for (const tracker of this.walk(nowMs, facts)) {
      if (tracker.state === 'queued') continue
      const at = tracker.state === 'asking' ? this.silentMs(tracker) : tracker.dueMs
      if (at > nowMs) next = Math.min(next, at)
      else if (tracker.state !== 'asking') return nowMs
    }
    return next
  }

  /** The request leaves now. */
  asked(tracker: Tracker, nowMs: number): void {
    tracker.state = 'asking'
    tracker.askedMs = nowMs
  }

  heard({ tracker, event }: Ask, reply: Reply, nowMs: number, facts: Facts): void {
    if (reply.kind !== 'answered') {
      this.failed(tracker, reply, nowMs)
      return
    }
    const leastMs = Math.min(DAY_MS, Math.max(INTERVAL_LEAST_MS, (reply.minIntervalSeconds ?? 0) * 1000))
    const wholeMs = Math.max(leastMs, Math.min(DAY_MS, reply.intervalSeconds * 1000))
    Object.assign(tracker, {
      ...{ state: 'working', failures: 0, joined: true, message: reply.warning, answeredBy: reply.from },
      ...{ seeders: reply.seeders, leechers: reply.leechers, peersCount: reply.peersCount },
    })
    // Who says how soon he may be asked again means those who found nobody.
    const soon = isLonely(tracker, facts) && reply.minIntervalSeconds !== null
    tracker.dueMs = tracker.askedMs + (soon ? leastMs : wholeMs) * (1 + this.chance() * JITTER)
    tracker.earliestMs =
      tracker.askedMs + (reply.minIntervalSeconds === null ? Math.min(wholeMs, UNASKED_LEAST_MS) : leastMs)
    if (event === 'completed') {
      this.completion = 'told'
      // Whoever does not answer now may be a replica of this one, and would count it twice.
      for (const other of this.trackers)
        if (other === tracker || other.state !== 'working') other.owed = false
    } else if (event === 'started' && this.completion === 'untold') tracker.owed = true
    const rest = this.trackers.filter((one) => one !== tracker)
    const front = rest.findIndex(({ tier }) => tier >= tracker.tier)
    this.trackers = rest.toSpliced(front < 0 ? rest.length : front, 0, tracker)
  }

  private failed(tracker: Tracker, reply: Exclude<Reply, { kind: 'answered' }>, nowMs: number): void {
    const againMs = Math.min(AGAIN_MOST_MS, AGAIN_MS * 2 ** tracker.failures++)
    const saidMs = reply.kind === 'refused' && reply.retrySeconds !== null ? reply.retrySeconds : null
    tracker.state = 'failing'
    tracker.message = reply.reason
    tracker.earliestMs = nowMs
    tracker.dueMs =
      nowMs +
      (saidMs === null
        ? againMs
        : saidMs === 'never'
          ? NEVER
          : Math.max(AGAIN_MS, Math.min(DAY_MS, saidMs * 1000)))
    tracker.dueMs += (tracker.dueMs - nowMs) * this.chance() * JITTER || 0
  }

  /**
   * Everything was just loaded: those who know us as a leecher hear it at once, others as the first
   * that they hear of us.
   */
  completed(): void {
    if (this.completion !== 'none') return
    this.completion = 'untold'
    for (const tracker of this.trackers) tracker.owed = tracker.joined
  }

  /** They should hear from us now: as soon as they allow it, and those that failed at once. */
  again(nowMs: number): void {
    for (const tracker of this.trackers) {
      tracker.failures = 0
      tracker.dueMs = Math.min(tracker.dueMs, Math.max(nowMs, tracker.earliestMs))
    }
  }

  /** None is of use now: they do not answer, or know nobody who is needed. */
  failing(facts: Facts): boolean {
    return this.trackers.every(
      (one) => one.state === 'unusable' || one.failures > 0 || (one.joined && isLonely(one, facts)),
    )
  }

  /** Ends the session. Returns copies of the trackers that may know this peer and must receive `stopped`. */
  leave(): Tracker[] {
    const told = this.trackers
      .filter(({ joined, state }) => joined || state === 'asking')
      .map((tracker) => ({ ...tracker, owed: tracker.owed || this.completion === 'untold' }))
    for (const tracker of this.trackers) {
      tracker.joined = tracker.owed = false
      if (tracker.state === 'unusable' || tracker.state === 'failing') continue
      tracker.state = 'idle'
      tracker.dueMs = tracker.earliestMs = LONG_AGO
    }
    return told
  }

  /** The trackers that count now: those before one that does its work, and that one. */
  private *walk(nowMs: number, facts: Facts): Generator<Tracker> {
    const lonely: Tracker[] = []
    for (const tracker of this.trackers) {
      if (tracker.state === 'unusable') continue
      // Another tracker may know somebody; a replica of the same one does not.
      if (lonely.some((one) => one.tier === tracker.tier || this.known.same(one.url, tracker.url))) continue
      yield tracker
      if (tracker.state === 'working') {
        if (this.isPrivate || !isLonely(tracker, facts)) return
        lonely.push(tracker)
      } else if (tracker.failures === 0 && (tracker.state !== 'asking' || nowMs < this.silentMs(tracker)))
        return
    }
  }

  /** Until when nobody else is asked. */
  private silentMs(tracker: Tracker): number {
    if (this.known.silent(tracker.url)) return tracker.askedMs
    const next = this.trackers[this.trackers.indexOf(tracker) + 1]
    const replica = next !== undefined && this.known.same(tracker.url, next.url)
    return tracker.askedMs + (replica ? SILENT_REPLICA_MS : SILENT_MS)
  }

  private shuffled(urls: readonly string[]): string[] {
    const rest = [...urls]
    return urls.map(() => rest.splice(Math.floor(this.chance() * rest.length), 1)[0]!)
  }
}

/** It looks for peers, and this tracker knew nobody. */
const isLonely = (tracker: Tracker, { left, wanted }: Facts): boolean =>
  left > 0 && wanted > 0 && tracker.peersCount === 0

const newTracker = (url: string, refusal: string | null): Tracker => ({
  ...{ url, tier: 0, state: refusal === null ? 'idle' : 'unusable', message: refusal ?? '' },
  answeredBy: '',
  ...{ seeders: 0, leechers: 0, peersCount: 0, failures: 0, joined: false, owed: false },
  ...{ askedMs: LONG_AGO, dueMs: LONG_AGO, earliestMs: LONG_AGO },
})
