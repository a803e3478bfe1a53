// A job is one request from a script, with its result so far. ../scripts/messages.ts describes both.

import { count, integer } from '@skep/wire/json.ts'
import { CONNECT, SCRAPE } from '@skep/wire/tracker/udp-tracker.ts'
import * as v from 'valibot'
import { EVENTS, emptyResult, type Result } from '../scripts/messages.ts'

/** Exclusive upper bound of torrent numbers. */
const MAX_TORRENTS = 1 << 20
const MAX_COUNT = 1_000_000
/** Number of latencies of equal weight that stand for a larger job's. */
const QUANTILES = 32

/** Validates a request and fills in its defaults. */
export const JobRequest = v.pipe(
  v.object({
    action: integer(CONNECT, SCRAPE),
    count: v.optional(integer(1, MAX_COUNT), 1),
    firstPeer: v.optional(integer(0, 2 ** 31 - MAX_COUNT), 0),
    firstTorrent: v.optional(count, 0),
    torrents: v.optional(integer(1, MAX_TORRENTS), 1),
    event: v.optional(v.picklist(EVENTS), 'none'),
    seeders: v.optional(v.number(), 0),
    left: v.optional(integer(0, 2 ** 32 - 1), 0x3200_0000),
    numwant: v.optional(integer(-1, 0xffff), -1),
    spreadMilliseconds: v.optional(v.pipe(v.number(), v.minValue(0), v.maxValue(60_000)), 0),
    scrape: v.optional(integer(1, 15), 1),
    latencies: v.optional(v.picklist(['quantiles', 'all', 'none']), 'quantiles'),
  }),
  v.check(
    ({ firstTorrent, torrents }) => firstTorrent + torrents <= MAX_TORRENTS,
    `torrent numbers must be below ${MAX_TORRENTS}`,
  ),
)
export type JobRequest = v.InferOutput<typeof JobRequest>

export class Job {
  readonly request: JobRequest
  /** Time at which the job's first request is due, in milliseconds. */
  readonly startMs: number
  /** Number of requests started so far. `inFlightRequestCount` counts those that are still in flight. */
  startedRequestCount = 0
  inFlightRequestCount = 0
  readonly result = emptyResult()
  private readonly onDone: (result: Result) => void

  constructor(request: JobRequest, startMs: number, onDone: (result: Result) => void) {
    this.request = request
    this.startMs = startMs
    this.onDone = onDone
  }

  /** Returns the time at which the next request is due. */
  nextDueAtMs(): number {
    return this.startMs + (this.startedRequestCount * this.request.spreadMilliseconds) / this.request.count
  }

  recordLatency(milliseconds: number): void {
    const { result } = this
    if (this.request.latencies !== 'none') result.latencies.push(milliseconds)
    result.milliseconds = Math.max(result.milliseconds, milliseconds)
    result.answered++
  }

  /** Completes the result and passes it on. */
  finish(): void {
    const { result } = this
    result.status =
      result.held > 0 ? 'held' : result.errors > 0 ? 'error' : result.lost > 0 ? 'lost' : 'answered'
    if (this.request.latencies === 'quantiles' && result.answered > QUANTILES) {
      const sorted = Float64Array.from(result.latencies).sort()
      result.latencies = Array.from(
        { length: QUANTILES },
        (_, i) => sorted[Math.floor(((i + 0.5) * sorted.length) / QUANTILES)]!,
      )
    }
    this.onDone(result)
  }
}
