// The trackers of all torrents of this process: each torrent comes, says `started`, comes again when its
// interval is over, says `completed` once and `stopped` whenever it rests or ends. Who decides is tiers.ts.
// Refuses: trackers for browsers (no WebRTC here), and to name more than a tracker's host in what it shows or
// logs: the rest of an announce URL may be somebody's ticket.

import { once } from 'node:events'
import { Agent } from 'node:http'
import { Agent as SecureAgent } from 'node:https'
import type { Peer } from '@skep/wire/compact.ts'
import { watchMoves } from '../moves.ts'
import { placeOf, type Reach } from '../reach.ts'
import { TrackerRecords } from '../records.ts'
import { announce, refusalOf, type Ways } from './announce.ts'
import { Hosts } from './hosts.ts'
import { Pace } from './pace.ts'
import { Scrapes } from './scrapes.ts'
import type { Signer } from './signer.ts'
import { type Ask, type Event, type Facts, type Reply, Tiers, type Tracker } from './tiers.ts'
import { openUdpTrackers } from './udp.ts'

/** For `stopped` of one torrent, and of all when the process ends. */
const GOODBYE_MS = 4000
/** Trackers that are tried in that time where the first is silent. */
const GOODBYES_MOST = 3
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
  /** All of it has just come, or was made here, and no tracker has heard so. */
  readonly completed?: boolean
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
  /** For good. Resolves when `stopped` was heard, or after some seconds. */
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
      ways: { signer: null, ...options, udp, agents, hosts, records },
      port: options.port,
      pace: new Pace(clock),
    },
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
      await Promise.all([...torrents].map((torrent) => torrent.stop()))
      udp.close()
      records.stop()
      for (const agent of Object.values(agents)) agent.destroy()
    },
  }
}

type Shared = {
  readonly ways: Ways
  readonly pace: Pace
  port(): number
  onExternalAddress(address: string): void
}

class Torrent implements TorrentTrackers {
  private readonly shared: Shared
  private readonly options: TorrentOptions
  /** Its own, and those beside them: each list works whatever the other does. */
  private readonly lists: readonly Tiers[]
  private readonly gone: () => void
  private readonly trackerIds = new Map<string, Map<string, string>>()
  private timer: NodeJS.Timeout | undefined
  /** Ends what is under way. */
  private readonly running = new AbortController()
  private leaving: Promise<void> | null = null

  constructor(shared: Shared, options: TorrentOptions, gone: () => void) {
    this.shared = shared
    this.options = options
    this.gone = gone
    const { hosts } = shared.ways
    const known = {
      same: (a: string, b: string) => hosts.same(placeOf(a)!.host, placeOf(b)!.host),
      silent: (url: string) => hosts.isSilent(shown(url)),
    }
    this.lists = [0, 1].map(() => new Tiers(options.private, Math.random, known))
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
    this.leaving ??= this.leave().then(this.gone)
    return this.leaving
  }

  /**
   * Each that knows us hears it. For one that is silent the next of the list does: it may be another replica
   * of the same tracker, and to any other it means nothing.
   */
  private async leave(): Promise<void> {
    clearTimeout(this.timer)
    this.running.abort()
    // Whoever asks for it to stop may know nothing of it soon.
    const facts = this.options.facts()
    const told = this.lists.flatMap((tiers) => {
      const all = tiers.trackers.filter(({ state }) => state !== 'unusable').map(({ url }) => url)
      return tiers.leave().map(({ url }) => [...new Set([url, ...all])].slice(0, GOODBYES_MOST))
    })
    const signal = AbortSignal.timeout(GOODBYE_MS)
    const late = once(signal, 'abort')
    const heard = Promise.all(
      told.map(async (urls) => {
        for (const url of urls) {
          await new Promise<void>((go) => this.shared.pace.take(shown(url), 'leaving', go))
          const own = AbortSignal.any([signal, AbortSignal.timeout(Math.ceil(GOODBYE_MS / urls.length))])
          if (signal.aborted || (await this.say(url, 'stopped', own, facts)).kind !== 'silent') return
        }
      }),
    )
    await Promise.race([heard, late])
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
    const { signal } = this.running
    if (signal.aborted) return
    const nowMs = performance.now()
    const facts = this.options.facts()
    for (const tiers of this.lists)
      for (const ask of tiers.due(nowMs, facts))
        this.shared.pace.take(shown(ask.tracker.url), facts.left > 0 ? 'leecher' : 'seeder', () => {
          if (!signal.aborted) void this.ask(tiers, ask)
        })
    // Those that left at once have been here meanwhile.
    clearTimeout(this.timer)
    const nextMs = Math.min(...this.lists.map((tiers) => tiers.nextMs(nowMs, facts)))
    // Those that only look do so together: a thousand torrents wake the process once a second at most.
    const lookMs = SLEEP_MOST_MS - (nowMs % 1000)
    this.timer = setTimeout(() => this.turn(), Math.max(1, Math.min(lookMs, nextMs - nowMs)))
  }

  private async ask(tiers: Tiers, ask: Ask): Promise<void> {
    const { signal } = this.running
    tiers.asked(ask.tracker, performance.now())
    this.turn()
    const reply = await this.say(ask.tracker.url, ask.event, signal)
    if (signal.aborted) return
    tiers.heard(ask, reply, performance.now(), this.options.facts())
    this.options.onState?.()
    this.turn()
  }

  private async say(
    url: string,
    event: Event,
    signal: AbortSignal,
    facts = this.options.facts(),
  ): Promise<Reply> {
    const { ways, port, onExternalAddress } = this.shared
    const { infoHashes, peerId, onPeers } = this.options
    let trackerIds = this.trackerIds.get(url)
    if (trackerIds === undefined) this.trackerIds.set(url, (trackerIds = new Map()))
    const late = setTimeout(() => ways.hosts.setSilent(shown(url), true), SILENT_MS)
    const reply = await announce(ways, {
      ...{ url, infoHashes, peerId, port: port(), event, facts, signal, trackerIds },
      private: this.options.private,
      ...{ onPeers, onExternalAddress },
      numwant: event === 'stopped' ? 0 : Math.min(WANTED_MOST, facts.wanted),
    })
    clearTimeout(late)
    if (!signal.aborted) ways.hosts.setSilent(shown(url), reply.kind === 'silent')
    return reply
  }
}

const shown = (url: string): string => {
  const parsed = URL.parse(url)
  return parsed === null ? 'no URL' : `${parsed.protocol}//${parsed.host}`
}
