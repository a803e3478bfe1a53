// UDP trackers (BEP 15) in scripts of an unmodified k6, through the bridge that `skep bench bridge` is:
//
//   import { Tracker } from './tracker.ts'
//   const tracker = new Tracker('udp://127.0.0.1:6969/announce')
//   export async function run() { await tracker.announce({ torrent: 1, peer: __VU, event: 'started' }) }
//
// Every promise is fulfilled, whatever happens: `status` says what came of a request, the metrics count it,
// and thresholds fail the run. Refuses: to throw into an iteration, which k6 would not count as a failure.

import { sleep } from 'k6'
import execution from 'k6/execution'
import http, { type Params } from 'k6/http'
import { Gauge } from 'k6/metrics'
import { Asking, bridgeErrors, type Mix } from './asking.ts'

/**
 * Of the whole run and exact, from the bridge's own histograms: set by `report`. Each metric takes 2.5 KB of
 * each VU; only the one that runs `setup` and `teardown` needs these.
 */
const exact =
  __VU > 0
    ? undefined
    : {
        loss: new Gauge('tracker_loss'),
        peersEach: new Gauge('tracker_peers_per_announce'),
        p50: new Gauge('tracker_announce_p50', true),
        p99: new Gauge('tracker_announce_p99', true),
        longest: new Gauge('tracker_announce_longest', true),
      }

/** Seconds that a bridge has to begin. */
const TRIES = 10
/** Peers of one message. */
const TOGETHER = 1000
/** They join over so long: all at once they would be a flood, and not be stored. */
const FILL_MS = 50
/** Beyond the bridge's own limit, so that it is the bridge that says what is lost. */
const PATIENCE = '130s'
const HOW = 'start `npx skep bench bridge` and set BRIDGE to the address that it prints, or use `npm run k6`'

/** Requests of one turn leave in one POST; the iteration waits for it. */
export class Tracker extends Asking {
  readonly url: string
  private readonly crowd: number
  private readonly bridge: string
  private readonly batches: string
  private readonly params: Params
  readonly headers: Record<string, string>

  /** `crowd`: of another number (to 15) are peers from other addresses, where the tracker is this machine. */
  constructor(url: string, crowd = 0) {
    super()
    this.url = url
    this.crowd = crowd
    const [bridge = '', token = ''] = findBridge().split('#')
    this.bridge = bridge
    this.headers = { authorization: `Bearer ${token}` }
    this.batches = this.path('/batch')
    this.params = { headers: this.headers, responseType: 'binary', timeout: PATIENCE, tags: TAGS }
  }

  /** Aborts the test unless the tracker answers: for `setup`. */
  async check(): Promise<void> {
    const params = { headers: this.headers, timeout: '10s', tags: TAGS }
    // Where both are started at once, the bridge may not be there yet.
    for (let i = 0; i < TRIES && http.get(this.path('/report'), params).status === 0; i++) sleep(1)
    const { status } = await this.connect()
    if (status === 'failed') execution.test.abort(`no bridge: ${HOW}`)
    if (status !== 'answered') execution.test.abort(`${this.url} does not answer`)
  }

  /** The first peers join, then `begin`. */
  async fill(peers: number, mix: Mix): Promise<void> {
    for (let firstPeer = 0; firstPeer < peers; firstPeer += TOGETHER)
      await this.many(Math.min(TOGETHER, peers - firstPeer), {
        ...{ ...mix, firstPeer, event: 'started', latencies: 'none', spreadMilliseconds: FILL_MS },
      })
    this.begin()
  }

  /** What was asked so far, to fill the tracker, does not count in `report`: for the end of `setup`. */
  begin(): void {
    const params = { headers: this.headers, timeout: '10s', tags: TAGS }
    if (http.post(this.path('/begin'), null, params).status !== 200) bridgeErrors.add(1)
  }

  /** Exact figures of the whole run, for thresholds: for `teardown`, once. */
  report(): void {
    if (exact === undefined) throw new Error('report() is for teardown')
    const { status, body } = http.get(this.path('/report'), {
      headers: this.headers,
      timeout: '10s',
      tags: TAGS,
    })
    if (status !== 200) {
      bridgeErrors.add(1)
      exact.loss.add(1)
      return
    }
    const { counts, waits } = JSON.parse(body as string)
    const all = counts.answered + counts.errors + counts.lost
    exact.loss.add(all === 0 ? 1 : counts.lost / all)
    if (waits.announce.count === 0) return
    exact.peersEach.add(counts.peers / waits.announce.count)
    exact.p50.add(waits.announce.p50)
    exact.p99.add(waits.announce.p99)
    exact.longest.add(waits.announce.longest)
  }

  protected override send(message: ArrayBuffer): void {
    const { status, body, error } = http.post(this.batches, message, this.params)
    if (status === 200) this.take(body as ArrayBuffer)
    else this.fail(status === 0 ? error : `status ${status}`)
  }

  /** Where the bridge answers for this tracker. */
  path(name: string): string {
    return `${this.bridge}${name}?crowd=${this.crowd}&to=${encodeURIComponent(this.url)}`
  }
}

/** Else every tracker's URL would be a tag of its own. */
const TAGS = { name: 'bridge' }

function findBridge(): string {
  const named = __ENV.BRIDGE ?? ''
  if (!named.startsWith('/')) return named
  try {
    return open(named).trim()
  } catch {
    // Whoever only looks at the script's options has no bridge.
    return ''
  }
}
