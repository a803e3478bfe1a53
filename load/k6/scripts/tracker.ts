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
import { Gauge } from 'k6/metrics'
import { bridgeErrorCounter, type Mix, RequestBatcher } from './client.ts'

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
export class Tracker extends RequestBatcher {
  readonly url: string
  private readonly crowd: number
  private readonly bridgeUrl: string
  private readonly batchUrl: string
  private readonly params: Params
  private readonly batchParams: Params
  readonly headers: Record<string, string>

  /** `crowd` (0 to 15) selects a peer population. For a local tracker, each has its own source addresses. */
  constructor(url: string, crowd = 0) {
    super()
    this.url = url
    this.crowd = crowd
    const [bridge = '', token = ''] = findBridge().split('#')
    this.bridgeUrl = bridge
    this.headers = { authorization: `Bearer ${token}` }
    this.batchUrl = this.path('/batch')
    this.params = { headers: this.headers, timeout: '10s', tags: BRIDGE_REQUEST_TAGS }
    this.batchParams = { ...this.params, responseType: 'binary', timeout: HTTP_TIMEOUT }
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
    const { counts, waits } = JSON.parse(body as string)
    const all = counts.answered + counts.errors + counts.lost
    exactMetrics.loss.add(all === 0 ? 1 : counts.lost / all)
    if (waits.announce.count === 0) return
    exactMetrics.peersEach.add(counts.peers / waits.announce.count)
    exactMetrics.p50.add(waits.announce.p50)
    exactMetrics.p99.add(waits.announce.p99)
    exactMetrics.longest.add(waits.announce.longest)
  }

  protected override send(message: ArrayBuffer): void {
    const { status, body, error } = http.post(this.batchUrl, message, this.batchParams)
    if (status === 200) this.take(body as ArrayBuffer)
    else this.fail(status === 0 ? error : `status ${status}`)
  }

  /** Returns the URL of a bridge endpoint for this tracker. */
  path(name: string): string {
    return `${this.bridgeUrl}${name}?crowd=${this.crowd}&to=${encodeURIComponent(this.url)}`
  }
}

/** A fixed name tag. Otherwise k6 would create a tag value for every URL. */
const BRIDGE_REQUEST_TAGS = { name: 'bridge' }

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
