// A job is one request record from a script, with its results so far. This module also decodes request
// records and encodes result records, whose layout is defined in ../k6/records.ts.

import * as record from '../k6/records.ts'

export type JobRequest = {
  /** An action of ../k6/records.ts. The MANY_* actions are batches for consecutive peers. */
  readonly action: number
  readonly event: number
  /** Number of peers wanted, or -1 for the tracker's default. */
  readonly numwant: number
  readonly id: number
  readonly torrent: number
  readonly peer: number
  /** Bytes left to download. In a batch, about `seeders` of every 256 peers report 0 instead. */
  readonly left: number
  readonly torrents: number
  readonly n: number
  readonly spreadMs: number
  readonly seeders: number
  readonly want: number
  readonly hashes: number
}

export class Job {
  readonly request: JobRequest
  /** Time at which the job's first request is due, in milliseconds. */
  readonly startMs: number
  /** Number of requests started so far. `waiting` counts those that are still in flight. */
  next = 0
  waiting = 0
  answered = 0
  lost = 0
  errors = 0
  held = 0
  violations = 0
  retransmitted = 0
  peers = 0
  longest = 0
  /** This field and the three counts below hold the values of the last response. */
  interval = 0
  leechers = 0
  seeders = 0
  completed = 0
  readonly latencies: Float32Array
  readonly onDone: (job: Job) => void

  constructor(request: JobRequest, startMs: number, done: (job: Job) => void) {
    this.request = request
    this.startMs = startMs
    this.onDone = done
    this.latencies = request.want === record.WANT_NONE ? NO_LATENCIES : new Float32Array(request.n)
  }

  get isScrape(): boolean {
    return this.request.action === record.SCRAPE || this.request.action === record.MANY_SCRAPES
  }

  get isBatch(): boolean {
    return this.request.action >= record.MANY_ANNOUNCES
  }

  /** Returns the time at which the next request is due. */
  nextDueAtMs(): number {
    const { spreadMs, n } = this.request
    return spreadMs === 0 ? this.startMs : this.startMs + (this.next * spreadMs) / n
  }

  recordLatency(milliseconds: number): void {
    if (this.latencies.length > 0) this.latencies[this.answered] = milliseconds
    if (milliseconds > this.longest) this.longest = milliseconds
    this.answered++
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
    torrent: words[at + 2]!,
    peer: words[at + 3]!,
    left: many ? LEECHER_LEFT_BYTES : words[at + 4]!,
    torrents: many ? words[at + 4]! : 1,
    n: many ? words[at + 5]! : 1,
    spreadMs: many ? words[at + 6]! : 0,
    seeders: last & 0xff,
    want: many ? (last >>> 8) & 0xff : record.WANT_NONE,
    hashes: many ? Math.max(1, (last >>> 16) & 0xff) : 1,
  }
  if (ask.n < 1 || ask.n > record.MAX_BATCH_REQUESTS)
    return `a batch must have from 1 to ${record.MAX_BATCH_REQUESTS} requests`
  if (ask.torrents < 1) return 'a batch needs at least one torrent'
  if (ask.torrent + ask.torrents > record.MAX_TORRENTS)
    return `torrent numbers must be below ${record.MAX_TORRENTS}`
  if (ask.peer + ask.n > record.MAX_PEERS) return `peer numbers must be below ${record.MAX_PEERS}`
  if (ask.hashes > record.MAX_SCRAPE_HASHES)
    return `a scrape may have at most ${record.MAX_SCRAPE_HASHES} info_hashes`
  if (ask.spreadMs > record.MAX_SPREAD_MS)
    return `a batch may be spread over at most ${record.MAX_SPREAD_MS} ms`
  return ask
}

/** The `left` value of leechers in a batch, in bytes. */
const LEECHER_LEFT_BYTES = 0x3200_0000

/** Encodes the result record of a finished job. */
export function encodeJobResult(job: Job): Uint8Array {
  const { request } = job
  const status =
    job.held > 0
      ? record.HELD
      : job.errors > 0
        ? record.ERROR_RESPONSE
        : job.lost > 0
          ? record.LOST
          : record.ANSWERED
  if (!job.isBatch) {
    const words = new Uint32Array(record.RECORD_WORDS)
    words[0] = request.action | (status << 8) | (Math.min(job.peers, 0xffff) << 16)
    words[1] = request.id
    new Float32Array(words.buffer)[2] = job.longest
    words[3] = job.interval
    words[4] = job.leechers
    words[5] = job.seeders
    words[6] = job.retransmitted | (job.violations << 16)
    words[7] = job.completed
    return new Uint8Array(words.buffer)
  }
  const latencies = latencySamplesOrQuantiles(job)
  const words = new Uint32Array(
    Math.ceil((2 * record.RECORD_WORDS + latencies.length) / record.RECORD_WORDS) * record.RECORD_WORDS,
  )
  const floats = new Float32Array(words.buffer)
  words[0] = request.action | (status << 8)
  words.set(
    [request.id, job.answered, job.lost, job.errors, job.held, job.violations, job.retransmitted, job.peers],
    1,
  )
  floats[9] = job.longest
  words[10] = latencies.length
  floats.set(latencies, 2 * record.RECORD_WORDS)
  return new Uint8Array(words.buffer)
}

/**
 * Returns a job's latencies. If the request wants quantiles, more than `QUANTILES` are reduced to that many.
 */
function latencySamplesOrQuantiles({ request, latencies, answered }: Job): Float32Array {
  const all = latencies.subarray(0, answered)
  if (request.want !== record.WANT_QUANTILES || answered <= record.QUANTILES) return all
  all.sort()
  return Float32Array.from(
    { length: record.QUANTILES },
    (_, i) => all[Math.floor(((i + 0.5) * answered) / record.QUANTILES)]!,
  )
}
