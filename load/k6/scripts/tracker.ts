// A UDP tracker client (BEP 15) for scripts in an unmodified k6. It sends its requests through `skep bench
// bridge`.
//
//   import { Tracker } from './tracker.ts'
//   const tracker = new Tracker('udp://127.0.0.1:6969/announce')
//   export async function run() { await tracker.announce({ torrent: 1, peer: __VU, event: 'started' }) }
//
// Promises never reject, because k6 does not count an exception in an iteration as a failure. Instead,
// `status` gives each request's outcome, the metrics count it, and thresholds fail the run.

import { sleep } from 'k6'
import execution from 'k6/execution'
import http, { type Params } from 'k6/http'
import { Counter, Gauge, Trend } from 'k6/metrics'
import { emptyResult, type Mix, type Request, type Result } from './messages.ts'

/** The actions of BEP 15. */
const [CONNECT, ANNOUNCE, SCRAPE] = [0, 1, 2]
const durationByAction = ['connect', 'announce', 'scrape'].map(
  (action) => new Trend(`tracker_${action}_duration`, true),
)
const resultCounters = (['answered', 'lost', 'errors', 'held', 'retransmitted', 'violations'] as const).map(
  (field) => [field, new Counter(`tracker_${field}`)] as const,
)
const sentCounter = new Counter('tracker_sent')
const bridgeErrorCounter = new Counter('tracker_bridge_errors')

/**
 * Exact metrics for the whole run, which `report` sets from the bridge's histograms. Each metric costs 2.5 KB
 * per VU, so they exist only in the VU that runs `setup` and `teardown`.
 */
const exactMetrics =
  __VU > 0
    ? undefined
    : {
        loss: new Gauge('tracker_loss'),
        peersEach: new Gauge('tracker_peers_per_announce'),
        p50: new Gauge('tracker_announce_p50', true),
        p99: new Gauge('tracker_announce_p99', true),
        longest: new Gauge('tracker_announce_longest', true),
      }

/** Number of attempts, one second apart, to reach the bridge. */
const MAX_BRIDGE_ATTEMPTS = 10
/** Number of peers per batch in `fill`. */
const JOINS_PER_FILL_BATCH = 1000
/**
 * Each batch of new peers is spread over this time. Sent at once, they would count as a flood and not be
 * stored.
 */
const FILL_BATCH_SPREAD_MS = 50
/** HTTP timeout. It exceeds the bridge's own limit, so that the bridge decides what is lost. */
const HTTP_TIMEOUT = '130s'
const BRIDGE_HINT =
  'start `npx skep bench bridge` and set BRIDGE to the address that it prints, or use `npm run k6`'

/** A tracker client that sends the requests of one tick in one blocking POST. */
export class Tracker {
  readonly url: string
  private readonly crowd: number
  private readonly bridgeUrl: string
  private readonly params: Params
  private readonly queue: [Request, (result: Result) => void][] = []
  private hasLoggedError = false

  /** `crowd` (0 to 15) selects a peer population. For a local tracker, each has its own source addresses. */
  constructor(url: string, crowd = 0) {
    this.url = url
    this.crowd = crowd
    const [bridge = '', token = ''] = findBridge().split('#')
    this.bridgeUrl = bridge
    // Without a fixed name tag, k6 would create a tag value for every URL.
    this.params = { headers: { authorization: `Bearer ${token}` }, timeout: '10s', tags: { name: 'bridge' } }
  }

  connect(): Promise<Result> {
    return this.enqueue({ action: CONNECT })
  }

  /** Sends one announce. `left: 0` marks a seeder. */
  announce({
    torrent = 0,
    peer = 0,
    ...mix
  }: { torrent?: number; peer?: number } & Pick<Mix, 'event' | 'left' | 'numwant'> = {}): Promise<Result> {
    return this.many(1, { ...mix, firstTorrent: torrent, firstPeer: peer })
  }

  scrape(torrent = 0): Promise<Result> {
    return this.many(1, { firstTorrent: torrent, scrape: 1 })
  }

  /** Sends `count` announces or scrapes for consecutive peers. */
  many(count: number, mix: Mix = {}): Promise<Result> {
    return this.enqueue({ ...mix, count, action: mix.scrape ? SCRAPE : ANNOUNCE })
  }

  /** Aborts the test unless the bridge and the tracker respond. Call it from `setup`. */
  async check(): Promise<void> {
    // If the bridge and k6 were started together, the bridge may not be listening yet.
    for (let i = 0; i < MAX_BRIDGE_ATTEMPTS && http.get(this.path('/report'), this.params).status === 0; i++)
      sleep(1)
    const { status, body } = http.get(this.path('/report'), this.params)
    if (status === 0) execution.test.abort(`no bridge: ${BRIDGE_HINT}`)
    if (status !== 200) execution.test.abort(`cannot test ${this.url}: ${body}`)
    if ((await this.connect()).status !== 'answered') execution.test.abort(`${this.url} does not respond`)
  }

  /** Announces the initial peers, then calls `begin`. */
  async fill(peers: number, mix: Mix): Promise<void> {
    for (let firstPeer = 0; firstPeer < peers; firstPeer += JOINS_PER_FILL_BATCH)
      await this.many(Math.min(JOINS_PER_FILL_BATCH, peers - firstPeer), {
        ...mix,
        firstPeer,
        event: 'started',
        latencies: 'none',
        spreadMilliseconds: FILL_BATCH_SPREAD_MS,
      })
    this.begin()
  }

  /** Resets the bridge's statistics, so that `report` excludes the setup. Call it at the end of `setup`. */
  begin(): void {
    if (http.post(this.path('/begin'), null, this.params).status !== 200) bridgeErrorCounter.add(1)
  }

  /** Sets the exact metrics of the run, which the thresholds use. Call it once from `teardown`. */
  report(): void {
    if (exactMetrics === undefined) throw new Error('report() may only be called in teardown')
    const { status, body } = http.get(this.path('/report'), this.params)
    if (status !== 200) {
      bridgeErrorCounter.add(1)
      exactMetrics.loss.add(1)
      return
    }
    const { counts, announces } = JSON.parse(body as string)
    const all = counts.answered + counts.errors + counts.lost
    exactMetrics.loss.add(all === 0 ? 1 : counts.lost / all)
    if (announces.count === 0) return
    exactMetrics.peersEach.add(counts.peers / announces.count)
    exactMetrics.p50.add(announces.p50)
    exactMetrics.p99.add(announces.p99)
    exactMetrics.longest.add(announces.longest)
  }

  private enqueue(request: Request): Promise<Result> {
    if (this.queue.length === 0) Promise.resolve().then(() => this.flush())
    return new Promise((fulfill) => this.queue.push([request, fulfill]))
  }

  /** Posts the queued requests, records their results in the metrics, and fulfills their promises. */
  private flush(): void {
    const batch = this.queue.splice(0)
    const results = this.post(batch.map(([request]) => request))
    for (const [i, [{ action }, fulfill]] of batch.entries()) {
      const result = results[i] ?? emptyResult()
      for (const milliseconds of result.latencies) durationByAction[action]!.add(milliseconds)
      fulfill(result)
    }
    for (const [field, counter] of resultCounters) {
      const sum = results.reduce((sum, result) => sum + result[field], 0)
      if (sum > 0) counter.add(sum)
    }
    sentCounter.add(results.reduce((sum, { answered, lost, errors }) => sum + answered + lost + errors, 0))
  }

  /** Returns the result of each request, or no results if the bridge fails. */
  private post(requests: Request[]): Result[] {
    const params = { ...this.params, timeout: HTTP_TIMEOUT }
    const { status, body, error } = http.post(this.path('/batch'), JSON.stringify(requests), params)
    if (status === 200) return JSON.parse(body as string)
    const reason = status === 0 ? error : String(body)
    // k6 reports "context canceled" when the test ends, which is not an error.
    if (!reason.includes('context canceled')) {
      bridgeErrorCounter.add(requests.length)
      if (!this.hasLoggedError) console.error(`a request to the bridge failed: ${reason}`)
      this.hasLoggedError = true
    }
    return []
  }

  /** Returns the URL of a bridge endpoint for this tracker. */
  private path(name: string): string {
    return `${this.bridgeUrl}${name}?crowd=${this.crowd}&to=${encodeURIComponent(this.url)}`
  }
}

function findBridge(): string {
  const named = __ENV.BRIDGE ?? ''
  if (!named.startsWith('/')) return named
  try {
    return open(named).trim()
  } catch {
    // The file may be missing when the script is only loaded for its options.
    return ''
  }
}
