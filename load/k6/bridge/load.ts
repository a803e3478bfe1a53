// The load on one tracker: its source sockets, its request queue, and the loop that sends and receives.
// Between iterations the process sleeps until a socket is readable. Remote trackers are rejected unless the
// user has declared them their own.

import { ANNOUNCE, encodeUrlData } from '@skep/wire/tracker/udp-tracker.ts'
import type { LoadSockets } from '../../generator/sockets.ts'
import { defaultSources, isLocal, openSources, readTarget, TargetError } from '../../generator/target.ts'
import { Exchange, type ExchangeSettings } from './exchange.ts'
import { Job, type JobRequest } from './job.ts'
import { AnnouncedPeers } from './peers.ts'
import { LoadStats, type Report } from './statistics.ts'

export type LoadSettings = Omit<ExchangeSettings, 'bep41OptionBytes'> & {
  readonly sourceAddressCount: number
  readonly engine: 'auto' | 'mmsg' | 'dgram'
  /** True if scripts may name trackers on other machines (`--i-own-this-tracker`). */
  readonly allowRemoteTrackers: boolean
}

/** Receive buffer size. It holds a response with 74 IPv6 peers, with room to detect an oversized one. */
const MAX_RESPONSE_BYTES = 2048
/** Maximum sleep while requests are in flight, so that new requests from scripts are picked up promptly. */
const MAX_SLEEP_MS = 1
/** Maximum length of the path and query that are sent as BEP 41 URL data. */
const MAX_PATH_LENGTH = 200
/** Paths that carry no information, and so are not sent as URL data. */
const PLAIN_PATHS = ['', '/', '/announce']
/** The number of `stopped` announces that are sent at once. It fits a default socket buffer. */
const STOPS_PER_BATCH = 192
const MAX_STOP_ATTEMPTS = 3
/** A single announce with the event `stopped` (3 in BEP 15). */
const STOP_REQUEST = {
  action: ANNOUNCE,
  event: 3,
  numwant: 0,
  id: 0,
  bytesLeft: 0,
  torrentCount: 1,
  requestCount: 1,
  sendDurationMs: 0,
  seeders: 0,
  latencyReportMode: 0,
  infoHashesPerScrape: 1,
}

export class Load {
  readonly url: string
  readonly engine: string
  private readonly sockets: LoadSockets
  private readonly exchange: Exchange
  private readonly stats: LoadStats
  private isWaitingForSockets = false
  private isIterationScheduled = false
  private closed = false

  private constructor(url: string, io: LoadSockets, exchange: Exchange, stats: LoadStats) {
    this.url = url
    this.engine = io.engine
    this.sockets = io
    this.exchange = exchange
    this.stats = stats
  }

  /**
   * Opens the sockets for a tracker URL. Each `peerGroup` number has its own source addresses. Throws
   * TargetError if the URL is invalid or not allowed.
   */
  static async open(url: string, peerGroup: number, settings: LoadSettings): Promise<Load> {
    const target = await readTarget(url)
    if (!isLocal(target) && !settings.allowRemoteTrackers)
      throw new TargetError(
        `${target.address} is not this machine. Load-testing another party's tracker is an attack. If the tracker is yours, start the bridge with --i-own-this-tracker`,
      )
    const path = /^\w+:\/\/[^/?]*(.*)$/.exec(url)?.[1] ?? ''
    if (path.length > MAX_PATH_LENGTH)
      throw new TargetError(`the path has more than ${MAX_PATH_LENGTH} characters`)
    const bep41OptionBytes = encodeUrlData(
      PLAIN_PATHS.includes(path) ? new Uint8Array(0) : new TextEncoder().encode(path),
    )
    const crowds = await defaultSources(target, settings.sourceAddressCount * (peerGroup + 1))
    const sources = crowds.slice(-settings.sourceAddressCount)
    const { sockets, sourceLayout, sourceAddressBytes } = await openSources(target, sources, {
      engine: settings.engine,
      maxResponseBytes: MAX_RESPONSE_BYTES,
    })
    const stats = new LoadStats()
    const announced = new AnnouncedPeers(sourceLayout, target.family, sourceAddressBytes)
    return new Load(
      url,
      sockets,
      new Exchange(sockets, sourceLayout, announced, stats, { ...settings, bep41OptionBytes }),
      stats,
    )
  }

  /** Starts a job for each request. Each job finishes within twice the timeout. */
  submitRequests(requests: readonly JobRequest[], done: (job: Job) => void): void {
    const now = performance.now()
    for (const request of requests) this.exchange.add(new Job(request, now, done))
    if (this.isIterationScheduled) return
    // Requests from one event loop iteration are sent together.
    this.isIterationScheduled = true
    setImmediate(this.runScheduled)
  }

  /**
   * Announces `stopped` for every simulated peer, and resolves to the number of peers for which the tracker
   * has not confirmed it. It gives up if a whole batch fails.
   */
  async removePeers(): Promise<number> {
    const pending = this.exchange.announcedPeers
      .list()
      .map(({ torrent, peer }) => ({ ...STOP_REQUEST, firstTorrentNumber: torrent, firstPeerNumber: peer }))
    let unconfirmed = 0
    while (pending.length > 0 && !this.closed) {
      let batch: readonly JobRequest[] = pending.splice(-STOPS_PER_BATCH)
      const { length } = batch
      for (let attempt = 0; attempt < MAX_STOP_ATTEMPTS && batch.length > 0; attempt++)
        batch = await this.sendAndListFailed(batch)
      unconfirmed += batch.length
      if (batch.length === length) break
    }
    return unconfirmed + pending.length
  }

  private sendAndListFailed(requests: readonly JobRequest[]): Promise<JobRequest[]> {
    return new Promise((resolve) => {
      const jobs: Job[] = []
      this.submitRequests(requests, (job) => {
        if (jobs.push(job) === requests.length)
          resolve(
            jobs
              .filter(({ answeredRequestCount }) => answeredRequestCount === 0)
              .map(({ request }) => request),
          )
      })
    })
  }

  /** Resets the statistics. */
  resetStatistics(): void {
    this.stats.reset()
  }

  report(): Report {
    return this.stats.report(performance.now())
  }

  close(): void {
    this.closed = true
    // If a poll is pending on the sockets, its callback closes them.
    if (!this.isWaitingForSockets) this.exchange.close()
  }

  private readonly runScheduled = (): void => {
    // A wake-up since then may already have run the iteration.
    if (this.isIterationScheduled && !this.closed) this.iterate()
  }

  private iterate(): void {
    this.isIterationScheduled = false
    const received = this.exchange.iterate(performance.now())
    if (this.isWaitingForSockets || !this.exchange.hasUnfinishedJobs) return
    this.isWaitingForSockets = true
    this.sockets.onceReadable(received ? 0 : MAX_SLEEP_MS, this.wake)
  }

  private readonly wake = (): void => {
    this.isWaitingForSockets = false
    if (this.closed) this.exchange.close()
    else this.iterate()
  }
}
