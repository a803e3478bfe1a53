// The trackers of all torrents of this process: each torrent comes, says `started`, comes again when its
// interval is over, says `completed` once and `stopped` whenever it rests or ends. Who decides is tiers.ts.
// Refuses: trackers for browsers (no WebRTC here), and to name more than a tracker's host in what it shows or
// logs: the rest of an announce URL may be somebody's ticket.

import { Agent } from 'node:http'
import { Agent as SecureAgent } from 'node:https'
import type { Peer } from '@skep/wire/compact.ts'
import { watchMoves } from '../moves.ts'
import { placeOf, type Reach } from '../reach.ts'
import { TrackerRecords } from '../records.ts'
import { announce, isUdp, refusalOf, type Ways } from './announce.ts'
import { type Departure, Departures } from './departures.ts'
import { Hosts } from './hosts.ts'
import { Pace } from './pace.ts'
import { PeerNames } from './peer-names.ts'
import { Scrapes } from './scrapes.ts'
import type { Signer } from './signer.ts'
import { type Ask, type Event, type Facts, type Reply, Tiers, type Tracker } from './tiers.ts'
import { openUdpTrackers } from './udp.ts'

/** For `stopped` of one torrent, and of all when the process ends. */
const GOODBYE_MS = 4000
/** Trackers that are tried in that time where the first is silent. */
const GOODBYES_MOST = 3
/** How long `stopped` waits for an earlier announce; longer for `completed`, which must not be repeated. */
const IN_FLIGHT_MS = 1000
const IN_FLIGHT_COMPLETED_MS = 2500
/** Peers that are asked for at most. */
const WANTED_MOST = 200
/** Connections to one HTTP tracker, and how long one is kept without use. */
const SOCKETS_MOST = 8
const SOCKET_KEPT_MS = 15_000
const EXTERNAL_MOST = 8
/** A tracker that takes longer than this is not waited for by other torrents. */
const SILENT_MS = 1000
/** Whether a torrent needs peers is looked at that often. */
const SLEEP_MOST_MS = 60_000

export type TrackersOptions = {
  readonly reach: Reach
  /** 32 bits, the same for as long as the process lives, and nobody else's: by it trackers know us again. */
  readonly key: number
  /** Where peers connect to, at this moment. */
  port(): number
  readonly userAgent: string
  /** By a client key; null: there is none. */
  readonly signer?: Signer | null
  /** As `ADDRESS:PORT`; unsaid: those of the system. */
  readonly nameServers?: readonly string[]
}

export type TorrentOptions = {
  /** 20 bytes, as in handshakes. */
  readonly peerId: Uint8Array
  /** 20 bytes each (`swarmHashes` of wire/metainfo.ts): a hybrid torrent has two. */
  readonly infoHashes: readonly Uint8Array[]
  /** Its own (BEP 12): the next is asked only where those before are of no use. */
  readonly tiers: readonly (readonly string[])[]
  /** Announced to whatever its own do. */
  readonly beside?: readonly (readonly string[])[]
  /** BEP 27: only one of its trackers at a time. */
  readonly private: boolean
  /** An earlier session finished the download, and no tracker has acknowledged `completed` yet. */
  readonly completed?: boolean
  /** A tracker acknowledged `completed`. May be called after `stop`, which waits for it. Must not reject. */
  onCompletedAcknowledged?(): Promise<void>
  facts(): Facts
  onPeers(peers: readonly Peer[]): void
  /** Something of `view` is different. */
  onState?(): void
}

export type TrackerView = {
  /** Protocol, host and port; never path and query. */
  readonly tracker: string
  readonly tier: number
  readonly state: Tracker['state']
  /** What it warned of or why it failed; '': nothing to say. A stranger's text. */
  readonly message: string
  /** Which of several that its name leads to gave the last answer, as `ADDRESS:PORT`; '': nobody yet. */
  readonly answeredBy: string
  readonly seeders: number
  readonly leechers: number
  /** Milliseconds until it is asked next; null: nobody knows. */
  readonly nextMs: number | null
}

export type TorrentTrackers = {
  /** All was just loaded (not: was found complete). */
  completed(): void
  /** Those that stay are not asked anew, but for those of `anew` that have only failed. */
  setTiers(tiers: Urls, beside?: Urls, anew?: readonly string[]): void
  /** There is no tracker, it does not answer, or it knows nobody: other ways to peers are needed. */
  failing(): boolean
  view(): TrackerView[]
  /** Ends the session. Resolves when each tracker has responded to `stopped` or timed out. */
  stop(): Promise<void>
}

/** By tier. */
type Urls = readonly (readonly string[])[]

export type Trackers = {
  /** URLs that the user gave a torrent: they may lead anywhere. */
  name(urls: readonly string[]): void
  add(torrent: TorrentOptions): TorrentTrackers
  /** The swarm of a torrent that rests, as one of these trackers tells; what is returned ends it. */
  watch(infoHash: Uint8Array, urls: readonly string[], told: (view: TrackerView) => void): () => void
  /** How trackers see us (BEP 24), newest last. */
  externalAddresses(): readonly string[]
  /** Every torrent says `stopped`; takes some seconds at most. */
  stop(): Promise<void>
}

export function openTrackers(options: TrackersOptions): Trackers {
  const kept = { keepAlive: true, maxSockets: SOCKETS_MOST, timeout: SOCKET_KEPT_MS }
  const agents = { 'http:': new Agent(kept), 'https:': new SecureAgent(kept) }
  const hosts = new Hosts()
  const records = new TrackerRecords(options.nameServers)
  const udp = openUdpTrackers(hosts)
  const clock = { now: () => performance.now(), after: (ms: number, run: () => void) => setTimeout(run, ms) }
  const external = new Set<string>()
  const shared: Shared = {
    ...{
      ways: { signer: null, ...options, udp, agents, hosts, records, peerNames: new PeerNames() },
      port: options.port,
      pace: new Pace(clock),
    },
    departures: new Departures(),
    onExternalAddress(address) {
      external.delete(address)
      external.add(address)
      if (external.size > EXTERNAL_MOST) external.delete(external.values().next().value!)
    },
  }
  const torrents = new Set<Torrent>()
  const scrapes = new Scrapes(shared.ways)
  const settle = watchMoves(() => {
    for (const torrent of torrents) torrent.again()
  })
  return {
    name: options.reach.name,
    add(torrent) {
      const added = new Torrent(shared, torrent, () => torrents.delete(added))
      torrents.add(added)
      return added
    },
    watch: (infoHash, urls, told) =>
      scrapes.follow(infoHash, urls, (url, counts) =>
        told({
          ...{ tracker: shown(url), tier: 0, state: 'working', message: '', answeredBy: '', nextMs: null },
          ...counts,
        }),
      ),
    externalAddresses: () => [...external],
    async stop() {
      scrapes.stop()
      settle()
      await within(GOODBYE_MS, Promise.all([...torrents].map((torrent) => torrent.stopForExit())))
      for (const torrent of torrents) torrent.abort()
      udp.close()
      records.stop()
      for (const agent of Object.values(agents)) agent.destroy()
    },
  }
}

type Shared = {
  readonly ways: Ways
  readonly pace: Pace
  readonly departures: Departures
  port(): number
  onExternalAddress(address: string): void
}

/** One announce to one tracker. It consists of a request for each info-hash and address family. */
type Exchange = {
  readonly url: string
  readonly event: Event
  readonly reply: Promise<Reply>
  /** Resolves when none of its requests is in flight or will be retransmitted. */
  readonly settled: Promise<unknown>
  abort(): void
}

class Torrent implements TorrentTrackers {
  private readonly shared: Shared
  private readonly options: TorrentOptions
  /** Its own, and those beside them: each list works whatever the other does. */
  private readonly lists: readonly Tiers[]
  private readonly gone: () => void
  private readonly trackerIds = new Map<string, Map<string, string>>()
  private timer: NodeJS.Timeout | undefined
  /** `superseded`: it is leaving, and a later session of the torrent has begun. */
  private phase: 'running' | 'leaving' | 'superseded' | 'aborted' = 'running'
  private leaving: Promise<void> | null = null
  private readonly exiting = Promise.withResolvers<void>()
  private readonly inFlight = new Set<Exchange>()
  /** The latest announce to each tracker URL. */
  private readonly latest = new Map<string, Pick<Exchange, 'event' | 'reply'>>()
  /** The tracker URLs that acknowledged `completed`. */
  private readonly acknowledged: Set<string>

  constructor(shared: Shared, options: TorrentOptions, gone: () => void) {
    this.shared = shared
    this.options = options
    this.gone = gone
    const { hosts } = shared.ways
    const known = {
      same: (a: string, b: string) => {
        const [first, second] = [placeOf(a), placeOf(b)]
        return first !== null && second !== null && hosts.same(first.host, second.host)
      },
      silent: (url: string) => hosts.isSilent(shown(url)),
    }
    this.lists = [0, 1].map(() => new Tiers(options.private, Math.random, known))
    const earlier = shared.departures.of(options.infoHashes)
    for (const departure of earlier) departure.supersede()
    // The previous session's `completed` may still be in flight.
    this.acknowledged = (options.completed ? earlier.at(-1)?.acknowledged : undefined) ?? new Set()
    if (options.completed) for (const tiers of this.lists) tiers.completed()
    this.setTiers(options.tiers, options.beside)
  }

  completed(): void {
    for (const tiers of this.lists) tiers.completed()
    this.turn()
  }

  /** The machine is elsewhere, or was away: as soon as trackers allow it they hear so. */
  again(): void {
    for (const tiers of this.lists) tiers.again(performance.now())
    this.turn()
  }

  stop(): Promise<void> {
    this.leaving ??= this.leave()
    return this.leaving
  }

  /** Like `stop`, but `stopped` waits only briefly for earlier announces. */
  stopForExit(): Promise<void> {
    this.exiting.resolve()
    return this.stop()
  }

  /** Cancels all requests and sends no further ones. */
  abort(): void {
    this.phase = 'aborted'
    for (const exchange of this.inFlight) exchange.abort()
  }

  /** Sends `stopped` to each tracker that may know this peer, and holds back later sessions meanwhile. */
  private async leave(): Promise<void> {
    clearTimeout(this.timer)
    this.phase = 'leaving'
    // The caller may discard the torrent's state as soon as this returns.
    const facts = this.options.facts()
    const goodbyes = this.lists.flatMap((tiers) => {
      const all = tiers.trackers.filter(({ state }) => state !== 'unusable').map(({ url }) => url)
      const contacted = tiers.leave().filter(({ url }) => this.latest.has(url))
      return contacted.map((tracker) => ({ tracker, done: this.sayGoodbye(tracker, all, facts) }))
    })
    // Any other tracker may be a replica with the same swarm, so all of them wait for a short time.
    const grace = Promise.all(
      goodbyes.map(({ tracker, done }) => within(tracker.joined ? GOODBYE_MS : SILENT_MS, done)),
    )
    const departure: Departure = {
      acknowledged: this.acknowledged,
      supersede: () => {
        if (this.phase === 'leaving') this.phase = 'superseded'
      },
      cleared: async (url) => {
        const isSame = (other: { readonly url: string }): boolean => shown(other.url) === shown(url)
        await Promise.all([
          grace,
          ...goodbyes.filter(({ tracker }) => isSame(tracker)).map(({ done }) => done),
        ])
        await Promise.all([...this.inFlight].filter(isSame).map(({ settled }) => settled))
      },
    }
    const remove = this.shared.departures.add(this.options.infoHashes, departure)
    for (const exchange of this.inFlight)
      if (!goodbyes.some(({ tracker }) => tracker.url === exchange.url)) exchange.abort()
    await Promise.all(goodbyes.map(({ done }) => done))
    void Promise.all([...this.inFlight].map(({ settled }) => settled))
      .then(remove)
      .then(this.gone)
  }

  /**
   * Sends a pending `completed`, then `stopped`. If the tracker does not respond, `stopped` goes to the next
   * of `others`: that may be a replica of the same tracker, and any other tracker ignores it.
   */
  private async sayGoodbye({ url, owed }: Tracker, others: readonly string[], facts: Facts): Promise<void> {
    const isSettled = await this.drain(url)
    const { event, reply } = this.latest.get(url)!
    const isUnsent = owed && event !== 'completed' && !this.acknowledged.has(url)
    if (isUnsent && isSettled && (await reply).kind === 'answered' && this.phase !== 'aborted') {
      this.send(url, 'completed', facts)
      await this.drain(url)
    }
    const urls = [...new Set([url, ...others])].slice(0, GOODBYES_MOST)
    const timeoutMs = Math.ceil(GOODBYE_MS / urls.length)
    for (const next of urls) {
      await new Promise<void>((go) => this.shared.pace.take(shown(next), 'leaving', go))
      // A later session may have announced to the other trackers by now.
      if (this.phase === 'aborted' || (this.phase === 'superseded' && next !== url)) return
      const stopped = this.send(next, 'stopped', facts)
      if (isUdp(next)) void within(timeoutMs, stopped.settled).then(stopped.abort)
      if (((await within(timeoutMs, stopped.reply))?.kind ?? 'silent') !== 'silent') return
    }
  }

  /**
   * Waits for the announces in flight to a tracker; returns whether all have ended. UDP requests are
   * cancelled after a short time. Cancelling an HTTP request would not keep the tracker from processing it
   * later, so it is awaited until it times out, unless the process is exiting.
   */
  private async drain(url: string): Promise<boolean> {
    const pending = (): Exchange[] => [...this.inFlight].filter((exchange) => exchange.url === url)
    await Promise.all(
      pending().map(async ({ event, settled, abort }) => {
        if (!isUdp(url)) await Promise.race([settled, this.exiting.promise])
        await within(event === 'completed' ? IN_FLIGHT_COMPLETED_MS : IN_FLIGHT_MS, settled)
        if (!isUdp(url)) return
        abort()
        await settled
      }),
    )
    return pending().length === 0
  }

  setTiers(tiers: Urls, beside: Urls = [], anew: readonly string[] = []): void {
    const own = new Set(tiers.flat())
    this.lists[0]!.set(tiers, refusalOf, anew)
    this.lists[1]!.set(
      beside.map((urls) => urls.filter((url) => !own.has(url))),
      refusalOf,
      anew,
    )
    this.turn()
  }

  failing(): boolean {
    const used = this.lists.filter(({ trackers }) => trackers.length > 0)
    return used.length === 0 || used.some((tiers) => tiers.failing(this.options.facts()))
  }

  view(): TrackerView[] {
    const nowMs = performance.now()
    const [own, beside] = this.lists as [Tiers, Tiers]
    const besideFrom = Math.max(-1, ...own.trackers.map(({ tier }) => tier)) + 1
    return [...own.trackers, ...beside.trackers].map((tracker, i) => {
      const { url, tier, state, message, answeredBy, seeders, leechers, dueMs } = tracker
      return {
        ...{ tracker: shown(url), tier: i < own.trackers.length ? tier : besideFrom + tier },
        ...{ state, message, answeredBy, seeders, leechers },
        nextMs:
          state === 'working' || (state === 'failing' && dueMs < 1e15) ? Math.max(0, dueMs - nowMs) : null,
      }
    })
  }

  /** Does what is due, and comes again when something will be. */
  private turn(): void {
    if (this.phase !== 'running') return
    const nowMs = performance.now()
    const facts = this.options.facts()
    for (const tiers of this.lists)
      for (const ask of tiers.due(nowMs, facts))
        this.shared.pace.take(shown(ask.tracker.url), facts.left > 0 ? 'leecher' : 'seeder', () => {
          if (this.phase === 'running') void this.ask(tiers, ask)
        })
    // Those that left at once have been here meanwhile.
    clearTimeout(this.timer)
    const nextMs = Math.min(...this.lists.map((tiers) => tiers.nextMs(nowMs, facts)))
    // Those that only look do so together: a thousand torrents wake the process once a second at most.
    const lookMs = SLEEP_MOST_MS - (nowMs % 1000)
    this.timer = setTimeout(() => this.turn(), Math.max(1, Math.min(lookMs, nextMs - nowMs)))
  }

  private async ask(tiers: Tiers, ask: Ask): Promise<void> {
    const { url, joined } = ask.tracker
    tiers.asked(ask.tracker, performance.now())
    this.turn()
    for (const departure of this.shared.departures.of(this.options.infoHashes)) await departure.cleared(url)
    if (this.phase !== 'running') return
    const isRepeat = ask.event === 'completed' && this.acknowledged.has(url)
    const event = !isRepeat ? ask.event : joined ? '' : 'started'
    const reply = await this.send(url, event, this.options.facts()).reply
    if (this.phase !== 'running') return
    tiers.heard(ask, reply, performance.now(), this.options.facts())
    this.options.onState?.()
    this.turn()
  }

  private send(url: string, event: Event, facts: Facts): Exchange {
    const { ways, port, onExternalAddress } = this.shared
    const { infoHashes, peerId, onPeers, onCompletedAcknowledged } = this.options
    let trackerIds = this.trackerIds.get(url)
    if (trackerIds === undefined) this.trackerIds.set(url, (trackerIds = new Map()))
    const late = setTimeout(() => ways.hosts.setSilent(shown(url), true), SILENT_MS)
    const cancel = new AbortController()
    const requests: Promise<unknown>[] = []
    const reply = announce(ways, {
      url,
      infoHashes,
      peerId,
      port: port(),
      event,
      facts,
      signal: cancel.signal,
      trackerIds,
      private: this.options.private,
      numwant: event === 'stopped' ? 0 : Math.min(WANTED_MOST, facts.wanted),
      onPeers: (peers) => this.phase === 'running' && onPeers(peers),
      onExternalAddress,
      onRequest: (request) => requests.push(request),
    })
    const settled = reply.then(async ({ kind }) => {
      clearTimeout(late)
      if (!cancel.signal.aborted) ways.hosts.setSilent(shown(url), kind === 'silent')
      if (event === 'completed' && kind === 'answered') {
        this.acknowledged.add(url)
        await onCompletedAcknowledged?.()
      }
      await Promise.all(requests)
      this.inFlight.delete(exchange)
    })
    const exchange: Exchange = { url, event, reply, settled, abort: () => cancel.abort() }
    this.inFlight.add(exchange)
    this.latest.set(url, { event, reply })
    return exchange
  }
}

/** Resolves to the promise's value, or to undefined after `ms` milliseconds. */
function within<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  const timeout = Promise.withResolvers<undefined>()
  const timer = setTimeout(() => timeout.resolve(undefined), ms)
  return Promise.race([promise, timeout.promise]).finally(() => clearTimeout(timer))
}

const shown = (url: string): string => {
  const parsed = URL.parse(url)
  return parsed === null ? 'no URL' : `${parsed.protocol}//${parsed.host}`
}
