// A job is one request record from a script, with its results so far. This module also decodes request
// records and encodes result records, whose layout is defined in ../scripts/records.ts.

import * as record from '../scripts/records.ts'

export type JobRequest = {
  /** An action of ../scripts/records.ts. The MANY_* actions are batches for consecutive peers. */
  readonly action: number
  readonly event: number
  /** Number of peers wanted, or -1 for the tracker's default. */
  readonly numwant: number
  readonly id: number
  readonly firstTorrentNumber: number
  readonly firstPeerNumber: number
  /** Bytes left to download. In a batch, about `seeders` of every 256 peers report 0 instead. */
  readonly bytesLeft: number
  readonly torrentCount: number
  readonly requestCount: number
  readonly sendDurationMs: number
  readonly seeders: number
  readonly latencyReportMode: number
  readonly infoHashesPerScrape: number
}

export class Job {
  readonly request: JobRequest
  /** Time at which the job's first request is due, in milliseconds. */
  readonly startMs: number
  /** Number of requests started so far. `inFlightRequestCount` counts those that are still in flight. */
  startedRequestCount = 0
  inFlightRequestCount = 0
  answeredRequestCount = 0
  lostRequestCount = 0
  errorResponseCount = 0
  unsentRequestCount = 0
  protocolViolationCount = 0
  retransmissionCount = 0
  returnedPeerCount = 0
  maxLatencyMs = 0
  /** This field and the three counts below hold the values of the last response. */
  announceIntervalSeconds = 0
  leechers = 0
  seeders = 0
  completedDownloads = 0
  readonly latenciesMs: Float32Array
  readonly onDone: (job: Job) => void

  constructor(request: JobRequest, startMs: number, done: (job: Job) => void) {
    this.request = request
    this.startMs = startMs
    this.onDone = done
    this.latenciesMs =
      request.latencyReportMode === record.WANT_NONE ? NO_LATENCIES : new Float32Array(request.requestCount)
  }

  get isScrape(): boolean {
    return this.request.action === record.SCRAPE || this.request.action === record.MANY_SCRAPES
  }

  get isBatch(): boolean {
    return this.request.action >= record.MANY_ANNOUNCES
  }

  /** Returns the time at which the next request is due. */
  nextDueAtMs(): number {
    const { sendDurationMs, requestCount } = this.request
    return sendDurationMs === 0
      ? this.startMs
      : this.startMs + (this.startedRequestCount * sendDurationMs) / requestCount
  }

  recordLatency(milliseconds: number): void {
    if (this.latenciesMs.length > 0) this.latenciesMs[this.answeredRequestCount] = milliseconds
    if (milliseconds > this.maxLatencyMs) this.maxLatencyMs = milliseconds
    this.answeredRequestCount++
  }
}

const NO_LATENCIES = new Float32Array(0)

/** Decodes the request record at word index `at`. Returns an error message if it is invalid. */
export function readJobRequest(words: Uint32Array, at: number): JobRequest | string {
  const head = words[at]!
  const action = head & 0xff
  const numwant = head >>> 16
  const event = (head >>> 8) & 0xff
  if (action > record.MANY_SCRAPES) return `unknown action ${action}`
  if (event > 3) return `unknown event ${event}`
  const many = action >= record.MANY_ANNOUNCES
  const last = words[at + 7]!
  const ask: JobRequest = {
    action,
    event,
    numwant: numwant === 0xffff ? -1 : numwant,
    id: words[at + 1]!,
    firstTorrentNumber: words[at + 2]!,
    firstPeerNumber: words[at + 3]!,
    bytesLeft: many ? LEECHER_LEFT_BYTES : words[at + 4]!,
    torrentCount: many ? words[at + 4]! : 1,
    requestCount: many ? words[at + 5]! : 1,
    sendDurationMs: many ? words[at + 6]! : 0,
    seeders: last & 0xff,
    latencyReportMode: many ? (last >>> 8) & 0xff : record.WANT_NONE,
    infoHashesPerScrape: many ? Math.max(1, (last >>> 16) & 0xff) : 1,
  }
  if (ask.requestCount < 1 || ask.requestCount > record.MAX_BATCH_REQUESTS)
    return `a batch must have from 1 to ${record.MAX_BATCH_REQUESTS} requests`
  if (ask.torrentCount < 1) return 'a batch needs at least one torrent'
  if (ask.firstTorrentNumber + ask.torrentCount > record.MAX_TORRENTS)
    return `torrent numbers must be below ${record.MAX_TORRENTS}`
  if (ask.firstPeerNumber + ask.requestCount > record.MAX_PEERS)
    return `peer numbers must be below ${record.MAX_PEERS}`
  if (ask.infoHashesPerScrape > record.MAX_SCRAPE_HASHES)
    return `a scrape may have at most ${record.MAX_SCRAPE_HASHES} info_hashes`
  if (ask.sendDurationMs > record.MAX_SPREAD_MS)
    return `a batch may be spread over at most ${record.MAX_SPREAD_MS} ms`
  return ask
}

/** The `left` value of leechers in a batch, in bytes. */
const LEECHER_LEFT_BYTES = 0x3200_0000

/** Encodes the result record of a finished job. */
export function encodeJobResult(job: Job): Uint8Array {
  const { request } = job
  const status =
    job.unsentRequestCount > 0
      ? record.HELD
      : job.errorResponseCount > 0
        ? record.ERROR_RESPONSE
        : job.lostRequestCount > 0
          ? record.LOST
          : record.ANSWERED
  if (!job.isBatch) {
    const words = new Uint32Array(record.RECORD_WORDS)
    words[0] = request.action | (status << 8) | (Math.min(job.returnedPeerCount, 0xffff) << 16)
    words[1] = request.id
    new Float32Array(words.buffer)[2] = job.maxLatencyMs
    words[3] = job.announceIntervalSeconds
    words[4] = job.leechers
    words[5] = job.seeders
    words[6] = job.retransmissionCount | (job.protocolViolationCount << 16)
    words[7] = job.completedDownloads
    return new Uint8Array(words.buffer)
  }
  const latencies = latencySamplesOrQuantiles(job)
  const words = new Uint32Array(
    Math.ceil((2 * record.RECORD_WORDS + latencies.length) / record.RECORD_WORDS) * record.RECORD_WORDS,
  )
  const floats = new Float32Array(words.buffer)
  words[0] = request.action | (status << 8)
  words.set(
    [
      request.id,
      job.answeredRequestCount,
      job.lostRequestCount,
      job.errorResponseCount,
      job.unsentRequestCount,
      job.protocolViolationCount,
      job.retransmissionCount,
      job.returnedPeerCount,
    ],
    1,
  )
  floats[9] = job.maxLatencyMs
  words[10] = latencies.length
  floats.set(latencies, 2 * record.RECORD_WORDS)
  return new Uint8Array(words.buffer)
}

/**
 * Returns a job's latencies. If the request wants quantiles, more than `QUANTILES` are reduced to that many.
 */
function latencySamplesOrQuantiles({ request, latenciesMs, answeredRequestCount }: Job): Float32Array {
  const all = latenciesMs.subarray(0, answeredRequestCount)
  if (request.latencyReportMode !== record.WANT_QUANTILES || answeredRequestCount <= record.QUANTILES)
    return all
  all.sort()
  return Float32Array.from(
    { length: record.QUANTILES },
    (_, i) => all[Math.floor(((i + 0.5) * answeredRequestCount) / record.QUANTILES)]!,
  )
}
