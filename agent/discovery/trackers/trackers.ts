// The tracker client for all torrents of this process. Each torrent announces `started`, re-announces at the
// tracker's interval, and sends `completed` once and `stopped` when it is paused or removed. tiers.ts decides
// when and where. WebTorrent trackers are not supported. Views and logs show only a tracker's origin, because
// the rest of an announce URL may contain a passkey.

import { Agent } from 'node:http'
import { Agent as SecureAgent } from 'node:https'
import type { Peer } from '@skep/wire/bittorrent/compact.ts'
import { type AddressPolicy, hostPortOf } from '../address-policy.ts'
import { watchNetworkChanges } from '../network-changes.ts'
import { TrackerRecords } from '../tracker-records.ts'
import { type AnnounceContext, announce, isUdpUrl, trackerUrlError } from './announce.ts'
import { type StoppingSession, StoppingSessions } from './announce-order.ts'
import { TrackerHosts } from './hosts.ts'
import { AnnouncePacer } from './pace.ts'
import { PeerNames } from './peer-names.ts'
import { Scrapes } from './scrapes.ts'
import type { Signer } from './signer.ts'
import {
  type AnnounceStats,
  type Event,
  type PendingAnnounce,
  type Reply,
  Tiers,
  type Tracker,
} from './tiers.ts'
import { openUdpTrackers } from './udp.ts'

/** Timeout for one torrent's `stopped` announces, and for those of all torrents at shutdown. */
const STOPPED_TIMEOUT_MS = 4000
/** Maximum number of trackers that a `stopped` announce is tried on until one responds. */
const MAX_STOPPED_ATTEMPTS = 3
/** How long a `stopped` announce waits for an earlier announce that is still in flight. */
const IN_FLIGHT_WAIT_MS = 1000
/** How long `stopped` waits for a `completed` announce in flight, which must not be repeated. */
const IN_FLIGHT_COMPLETED_WAIT_MS = 2500
/** Maximum number of peers requested in one announce (`numwant`). */
const MAX_NUMWANT = 200
/** Maximum number of connections to one HTTP tracker. */
const MAX_SOCKETS_PER_TRACKER = 8
const SOCKET_IDLE_TIMEOUT_MS = 15_000
const MAX_EXTERNAL_ADDRESSES = 8
/**
 * A tracker that takes longer than this is marked unresponsive, so that other torrents do not wait for it.
 */
const UNRESPONSIVE_AFTER_MS = 1000
/** Maximum interval between checks of whether a torrent needs peers. */
const MAX_SLEEP_MS = 60_000

export type TrackersOptions = {
  readonly addressPolicy: AddressPolicy
  /**
   * The announce `key`: 32 secret bits, constant for the life of the process, by which trackers recognize
   * this client.
   */
  readonly key: number
  /** Returns the current peer listen port. */
  port(): number
  readonly userAgent: string
  /** Signs announces with a client key. Null disables signing. */
  readonly signer?: Signer | null
  /** DNS servers as `ADDRESS:PORT`. The default is the system's servers. */
  readonly nameServers?: readonly string[]
}

export type TorrentOptions = {
  /** The 20-byte peer ID used in handshakes. */
  readonly peerId: Uint8Array
  /** The torrent's 20-byte infohashes (see wire/bittorrent/metainfo.ts). A hybrid torrent has two. */
  readonly infoHashes: readonly Uint8Array[]
  /** The torrent's own tracker tiers (BEP 12). A tier is used only if the earlier ones fail. */
  readonly tiers: readonly (readonly string[])[]
  /** Additional tiers, announced to independently of the torrent's own. */
  readonly extraTiers?: readonly (readonly string[])[]
  /** True for a private torrent (BEP 27), which uses one tracker at a time. */
  readonly private: boolean
  /** True if the download finished earlier, but no tracker has acknowledged the `completed` event yet. */
  readonly completed?: boolean
  /** Called when a tracker acknowledges the `completed` event, even while `stop` runs. It must not reject. */
  onCompletedAcknowledged?(): Promise<void>
  stats(): AnnounceStats
  onPeers(peers: readonly Peer[]): void
  /** Called when the result of `view` has changed. */
  onState?(): void
}

export type TrackerView = {
  /** Protocol, host and port, without path or query. */
  readonly tracker: string
  readonly tier: number
  readonly state: Tracker['state']
  /** The tracker's warning or failure message, or empty. This is untrusted text. */
  readonly message: string
  /** The `ADDRESS:PORT` of the last successful response, or empty if there was none. */
  readonly lastEndpoint: string
  readonly seeders: number
  readonly leechers: number
  /** Milliseconds until the next announce, or null if unknown. */
  readonly nextMs: number | null
}

export type TorrentTrackers = {
  /** Reports that the download just finished. Do not call it if the files were already complete. */
  completed(): void
  /**
   * Replaces the trackers. Existing ones keep their schedule, except those listed in `reset` that have
   * never succeeded.
   */
  setTiers(tiers: TieredUrls, extraTiers?: TieredUrls, reset?: readonly string[]): void
  /** True if there is no tracker, or they fail or return no peers, so that other peer sources are needed. */
  isFailing(): boolean
  view(): TrackerView[]
  /** Stops announcing. Resolves when each tracker has responded to `stopped` or timed out. */
  stop(): Promise<void>
}

/** Announce URLs grouped by tier. */
type TieredUrls = readonly (readonly string[])[]

export type Trackers = {
  /** Exempts tracker URLs that the user configured from the SSRF policy. */
  allow(urls: readonly string[]): void
  add(torrent: TorrentOptions): TorrentTrackers
  /** Scrapes the swarm of a paused torrent from one of these trackers. Returns a function that stops it. */
  scrape(infoHash: Uint8Array, urls: readonly string[], onView: (view: TrackerView) => void): () => void
  /** Returns our external addresses as reported by trackers (BEP 24), newest last. */
  externalAddresses(): readonly string[]
  /** Sends `stopped` for every torrent and shuts down. Takes at most a few seconds. */
  stop(): Promise<void>
}

export function openTrackers(options: TrackersOptions): Trackers {
  const agentOptions = {
    keepAlive: true,
    maxSockets: MAX_SOCKETS_PER_TRACKER,
    timeout: SOCKET_IDLE_TIMEOUT_MS,
  }
  const agents = { 'http:': new Agent(agentOptions), 'https:': new SecureAgent(agentOptions) }
  const hosts = new TrackerHosts()
  const records = new TrackerRecords(options.nameServers)
  const udp = openUdpTrackers(hosts)
  const clock = { now: () => performance.now(), after: (ms: number, run: () => void) => setTimeout(run, ms) }
  const external = new Set<string>()
  const shared: SharedAnnounceState = {
    context: { signer: null, ...options, udp, agents, hosts, records, peerNames: new PeerNames() },
    port: options.port,
    pacer: new AnnouncePacer(clock),
    stoppingSessions: new StoppingSessions(),
    onExternalAddress(address) {
      external.delete(address)
      external.add(address)
      if (external.size > MAX_EXTERNAL_ADDRESSES) external.delete(external.values().next().value!)
    },
  }
  const torrents = new Set<TorrentAnnouncer>()
  const scrapes = new Scrapes(shared.context)
  const stopWatchingNetwork = watchNetworkChanges(() => {
    for (const torrent of torrents) torrent.reannounce()
  })
  return {
    allow: options.addressPolicy.allow,
    add(torrent) {
      const added = new TorrentAnnouncer(shared, torrent, () => torrents.delete(added))
      torrents.add(added)
      return added
    },
    scrape: (infoHash, urls, onView) =>
      scrapes.subscribe(infoHash, urls, (url, counts) =>
        onView({
          tracker: trackerOrigin(url),
          tier: 0,
          state: 'working',
          message: '',
          lastEndpoint: '',
          nextMs: null,
          ...counts,
        }),
      ),
    externalAddresses: () => [...external],
    async stop() {
      scrapes.stop()
      stopWatchingNetwork()
      await withTimeout(
        STOPPED_TIMEOUT_MS,
        Promise.all([...torrents].map((torrent) => torrent.stopForExit())),
      )
      for (const torrent of torrents) torrent.abort()
      udp.close()
      records.stop()
      for (const agent of Object.values(agents)) agent.destroy()
    },
  }
}

type SharedAnnounceState = {
  readonly context: AnnounceContext
  readonly pacer: AnnouncePacer
  readonly stoppingSessions: StoppingSessions
  port(): number
  onExternalAddress(address: string): void
}

/** One announce to one tracker. It consists of a request for each info-hash and address family. */
type AnnounceExchange = {
  readonly url: string
  readonly event: Event
  readonly reply: Promise<Reply>
  /** Resolves when none of the announce's requests is in flight or will be retransmitted. */
  readonly settled: Promise<unknown>
  abort(): void
}

class TorrentAnnouncer implements TorrentTrackers {
  private readonly shared: SharedAnnounceState
  private readonly options: TorrentOptions
  /** The torrent's own tiers and the additional ones. The two lists are announced to independently. */
  private readonly tierLists: readonly Tiers[]
  private readonly onClosed: () => void
  private readonly trackerIds = new Map<string, Map<string, string>>()
  private timer: NodeJS.Timeout | undefined
  /** `leaving`: `stopped` is being sent. `superseded`: the same, but the torrent has been started again. */
  private phase: 'running' | 'leaving' | 'superseded' | 'aborted' = 'running'
  private leavePromise: Promise<void> | null = null
  private readonly processExit = Promise.withResolvers<void>()
  private readonly inFlight = new Set<AnnounceExchange>()
  /** The latest announce to each tracker URL. */
  private readonly latestAnnounceByUrl = new Map<string, Pick<AnnounceExchange, 'event' | 'reply'>>()
  /** The tracker URLs that acknowledged `completed`. */
  private readonly completedAckedUrls: Set<string>

  constructor(shared: SharedAnnounceState, options: TorrentOptions, onClosed: () => void) {
    this.shared = shared
    this.options = options
    this.onClosed = onClosed
    const { hosts } = shared.context
    const known = {
      isSameTracker: (a: string, b: string) => {
        const [first, second] = [hostPortOf(a), hostPortOf(b)]
        return first !== null && second !== null && hosts.isSameTracker(first.host, second.host)
      },
      isUnresponsive: (url: string) => hosts.isUnresponsive(trackerOrigin(url)),
    }
    this.tierLists = [0, 1].map(() => new Tiers(options.private, Math.random, known))
    const earlier = shared.stoppingSessions.sharingInfoHash(options.infoHashes)
    for (const departure of earlier) departure.supersede()
    // The previous session's `completed` may still be in flight.
    this.completedAckedUrls = (options.completed ? earlier.at(-1)?.acknowledged : undefined) ?? new Set()
    if (options.completed) for (const tiers of this.tierLists) tiers.markCompleted()
    this.setTiers(options.tiers, options.extraTiers)
  }

  completed(): void {
    for (const tiers of this.tierLists) tiers.markCompleted()
    this.tick()
  }

  /** Re-announces as soon as the trackers allow, after a suspend or address change. */
  reannounce(): void {
    for (const tiers of this.tierLists) tiers.reannounce(performance.now())
    this.tick()
  }

  stop(): Promise<void> {
    this.leavePromise ??= this.leaveAllTrackers()
    return this.leavePromise
  }

  /** Like `stop`, but `stopped` waits only briefly for earlier announces. */
  stopForExit(): Promise<void> {
    this.processExit.resolve()
    return this.stop()
  }

  /** Cancels all requests and sends no further ones. */
  abort(): void {
    this.phase = 'aborted'
    for (const exchange of this.inFlight) exchange.abort()
  }

  /** Sends `stopped` to each tracker that may know this peer, and delays a restart's announces until then. */
  private async leaveAllTrackers(): Promise<void> {
    clearTimeout(this.timer)
    this.phase = 'leaving'
    // The caller may discard the torrent's state as soon as this returns.
    const stats = this.options.stats()
    const stops = this.tierLists.flatMap((tiers) => {
      const all = tiers.trackers.filter(({ state }) => state !== 'unusable').map(({ url }) => url)
      const contacted = tiers.endSession().filter(({ url }) => this.latestAnnounceByUrl.has(url))
      return contacted.map((tracker) => ({ tracker, done: this.announceStopped(tracker, all, stats) }))
    })
    // If the torrent restarts, its announces to every tracker wait briefly for these `stopped` announces,
    // because any tracker may be a replica with the same swarm.
    const grace = Promise.all(
      stops.map(({ tracker, done }) =>
        withTimeout(tracker.isRegistered ? STOPPED_TIMEOUT_MS : UNRESPONSIVE_AFTER_MS, done),
      ),
    )
    const departure: StoppingSession = {
      acknowledged: this.completedAckedUrls,
      supersede: () => {
        if (this.phase === 'leaving') this.phase = 'superseded'
      },
      whenCleared: async (url) => {
        const isSame = (other: { readonly url: string }): boolean =>
          trackerOrigin(other.url) === trackerOrigin(url)
        await Promise.all([grace, ...stops.filter(({ tracker }) => isSame(tracker)).map(({ done }) => done)])
        await Promise.all([...this.inFlight].filter(isSame).map(({ settled }) => settled))
      },
    }
    const remove = this.shared.stoppingSessions.add(this.options.infoHashes, departure)
    for (const exchange of this.inFlight)
      if (!stops.some(({ tracker }) => tracker.url === exchange.url)) exchange.abort()
    await Promise.all(stops.map(({ done }) => done))
    void Promise.all([...this.inFlight].map(({ settled }) => settled))
      .then(remove)
      .then(this.onClosed)
  }

  /**
   * Sends a pending `completed`, then `stopped`. If the tracker does not respond, `stopped` goes to the next
   * of `others`: that may be a replica of the same tracker, and any other tracker ignores it.
   */
  private async announceStopped(
    { url, needsCompleted }: Tracker,
    others: readonly string[],
    stats: AnnounceStats,
  ): Promise<void> {
    const isSettled = await this.awaitInFlightAnnounces(url)
    const { event, reply } = this.latestAnnounceByUrl.get(url)!
    const isUnsent = needsCompleted && event !== 'completed' && !this.completedAckedUrls.has(url)
    if (isUnsent && isSettled && (await reply).kind === 'success' && this.phase !== 'aborted') {
      this.send(url, 'completed', stats)
      await this.awaitInFlightAnnounces(url)
    }
    const urls = [...new Set([url, ...others])].slice(0, MAX_STOPPED_ATTEMPTS)
    const timeoutMs = Math.ceil(STOPPED_TIMEOUT_MS / urls.length)
    for (const next of urls) {
      await new Promise<void>((resolve) =>
        this.shared.pacer.schedule(trackerOrigin(next), 'leaving', resolve),
      )
      // If the torrent was started again, it may already have announced to the other trackers, so skip them.
      if (this.phase === 'aborted' || (this.phase === 'superseded' && next !== url)) return
      const stopped = this.send(next, 'stopped', stats)
      if (isUdpUrl(next)) void withTimeout(timeoutMs, stopped.settled).then(stopped.abort)
      if (((await withTimeout(timeoutMs, stopped.reply))?.kind ?? 'silent') !== 'silent') return
    }
  }

  /**
   * Waits for the announces in flight to a tracker; returns whether all have ended. UDP requests are
   * cancelled after a short time. Cancelling an HTTP request would not keep the tracker from processing it
   * later, so it is awaited until it times out, unless the process is exiting.
   */
  private async awaitInFlightAnnounces(url: string): Promise<boolean> {
    const pending = (): AnnounceExchange[] => [...this.inFlight].filter((exchange) => exchange.url === url)
    await Promise.all(
      pending().map(async ({ event, settled, abort }) => {
        if (!isUdpUrl(url)) await Promise.race([settled, this.processExit.promise])
        await withTimeout(event === 'completed' ? IN_FLIGHT_COMPLETED_WAIT_MS : IN_FLIGHT_WAIT_MS, settled)
        if (!isUdpUrl(url)) return
        abort()
        await settled
      }),
    )
    return pending().length === 0
  }

  setTiers(tiers: TieredUrls, extraTiers: TieredUrls = [], reset: readonly string[] = []): void {
    const ownTrackers = new Set(tiers.flat())
    this.tierLists[0]!.setTrackers(tiers, trackerUrlError, reset)
    this.tierLists[1]!.setTrackers(
      extraTiers.map((urls) => urls.filter((url) => !ownTrackers.has(url))),
      trackerUrlError,
      reset,
    )
    this.tick()
  }

  isFailing(): boolean {
    const used = this.tierLists.filter(({ trackers }) => trackers.length > 0)
    return used.length === 0 || used.some((tiers) => tiers.isFailing(this.options.stats()))
  }

  view(): TrackerView[] {
    const nowMs = performance.now()
    const [ownTiers, extraTiers] = this.tierLists as [Tiers, Tiers]
    const firstExtraTier = Math.max(-1, ...ownTiers.trackers.map(({ tier }) => tier)) + 1
    return [...ownTiers.trackers, ...extraTiers.trackers].map((tracker, i) => {
      const { url, tier, state, message, lastEndpoint, seeders, leechers, dueMs } = tracker
      return {
        tracker: trackerOrigin(url),
        tier: i < ownTiers.trackers.length ? tier : firstExtraTier + tier,
        state,
        message,
        lastEndpoint,
        seeders,
        leechers,
        nextMs:
          state === 'working' || (state === 'failing' && dueMs < 1e15) ? Math.max(0, dueMs - nowMs) : null,
      }
    })
  }

  /** Sends the announces that are due and schedules the next call. */
  private tick(): void {
    if (this.phase !== 'running') return
    const nowMs = performance.now()
    const stats = this.options.stats()
    for (const tiers of this.tierLists)
      for (const announce of tiers.takeDue(nowMs, stats))
        this.shared.pacer.schedule(
          trackerOrigin(announce.tracker.url),
          stats.left > 0 ? 'leecher' : 'seeder',
          () => {
            if (this.phase === 'running') void this.runAnnounce(tiers, announce)
          },
        )
    // An announce that was sent synchronously has re-entered this method and set a timer.
    clearTimeout(this.timer)
    const nextMs = Math.min(...this.tierLists.map((tiers) => tiers.nextMs(nowMs, stats)))
    // Align idle checks to whole seconds, so that 1,000 torrents wake the process at most once per second.
    const idleCheckMs = MAX_SLEEP_MS - (nowMs % 1000)
    this.timer = setTimeout(() => this.tick(), Math.max(1, Math.min(idleCheckMs, nextMs - nowMs)))
  }

  private async runAnnounce(tiers: Tiers, announce: PendingAnnounce): Promise<void> {
    const { url, isRegistered } = announce.tracker
    tiers.recordSent(announce.tracker, performance.now())
    this.tick()
    for (const departure of this.shared.stoppingSessions.sharingInfoHash(this.options.infoHashes))
      await departure.whenCleared(url)
    if (this.phase !== 'running') return
    const isRepeat = announce.event === 'completed' && this.completedAckedUrls.has(url)
    const event = !isRepeat ? announce.event : isRegistered ? '' : 'started'
    const reply = await this.send(url, event, this.options.stats()).reply
    if (this.phase !== 'running') return
    tiers.recordReply(announce, reply, performance.now(), this.options.stats())
    this.options.onState?.()
    this.tick()
  }

  private send(url: string, event: Event, stats: AnnounceStats): AnnounceExchange {
    const { context, port, onExternalAddress } = this.shared
    const { infoHashes, peerId, onPeers, onCompletedAcknowledged } = this.options
    let trackerIds = this.trackerIds.get(url)
    if (trackerIds === undefined) this.trackerIds.set(url, (trackerIds = new Map()))
    const slowTimer = setTimeout(
      () => context.hosts.setUnresponsive(trackerOrigin(url), true),
      UNRESPONSIVE_AFTER_MS,
    )
    const cancel = new AbortController()
    const requests: Promise<unknown>[] = []
    const reply = announce(context, {
      url,
      infoHashes,
      peerId,
      port: port(),
      event,
      stats,
      signal: cancel.signal,
      trackerIds,
      private: this.options.private,
      numwant: event === 'stopped' ? 0 : Math.min(MAX_NUMWANT, stats.peersWanted),
      onPeers: (peers) => this.phase === 'running' && onPeers(peers),
      onExternalAddress,
      onRequest: (request) => requests.push(request),
    })
    const settled = reply.then(async ({ kind }) => {
      clearTimeout(slowTimer)
      if (!cancel.signal.aborted) context.hosts.setUnresponsive(trackerOrigin(url), kind === 'silent')
      if (event === 'completed' && kind === 'success') {
        this.completedAckedUrls.add(url)
        await onCompletedAcknowledged?.()
      }
      await Promise.all(requests)
      this.inFlight.delete(exchange)
    })
    const exchange: AnnounceExchange = { url, event, reply, settled, abort: () => cancel.abort() }
    this.inFlight.add(exchange)
    this.latestAnnounceByUrl.set(url, { event, reply })
    return exchange
  }
}

/** Resolves to the promise's value, or to undefined after `ms` milliseconds. */
function withTimeout<T>(ms: number, promise: Promise<T>): Promise<T | undefined> {
  const timeout = Promise.withResolvers<undefined>()
  const timer = setTimeout(() => timeout.resolve(undefined), ms)
  return Promise.race([promise, timeout.promise]).finally(() => clearTimeout(timer))
}

const trackerOrigin = (url: string): string => {
  const parsed = URL.parse(url)
  return parsed === null ? 'no URL' : `${parsed.protocol}//${parsed.host}`
}
