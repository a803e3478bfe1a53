// Computes how fast a replica may send bulk data without delaying Raft's messages. It has no clock or I/O.
//
// TCP fills the queue of a narrow line, and heartbeats then wait in that queue. Like LEDBAT (RFC 6817), this
// controller therefore treats a rising round-trip time as congestion. Unlike LEDBAT, it gets no
// acknowledgements of the data. It times pings that pass the same queues, and sends one window in each of
// their round trips. Each path has its own window, and the slowest path that data may take sets its rate.

/** A transfer gets this rate whatever the pings show, so that it always ends. It is about 256 kbit/s. */
export const MIN_BYTES_PER_MS = 32
/** A piece holds the data of this much time. No round trip counts as shorter. */
export const PIECE_MS = 20
export const MIN_PIECE_BYTES = 4096
/** Any line carries this much without a noticeable queue. */
const INITIAL_WINDOW_BYTES = 8192
/** A longer queue shrinks the window. This is far below the limit of a good link. */
const MAX_QUEUE_MS = 50
/** The same for the round trip of a commit, which also waits for the disk and for the commit before it. */
export const MAX_COMMIT_QUEUE_MS = 150
/**
 * On a busy machine, round trips vary by more than that without any queue. So a delay of this multiple of the
 * jitter (RFC 3550, section 6.4.1) is no queue either. The maximum limits each sample of the jitter.
 */
const [JITTER_FACTOR, JITTER_GAIN, MAX_JITTER_MS] = [3, 1 / 8, 100]
/** The queue is the shortest of this many round trips, which filters out jitter and resent packets. */
const FILTER_LENGTH = 4
/** A window shrinks to this share of what the path holds without a queue, so that the queue drains. */
const DRAIN_FACTOR = 0.9
/**
 * In each round trip, a window grows by the data of up to this much time, which bounds the queue that it can
 * cause. After a window has shrunk, its growth starts at 0 and returns to this within `RECOVERY_MS`.
 */
const [MAX_GROWTH_MS, RECOVERY_MS] = [150, 6000]
/** The round trip without a queue is the shortest of the last one or two periods, because routes change. */
const BASE_PERIOD_MS = 10_000

/** `testedRate` is the rate at that time, or 0 if the senders had too little data to reach it. */
type Ping = { readonly sentAtMs: number; readonly testedRate: number }
type Response = Ping & { readonly rttMs: number }

/** The round trips to one other machine, and the window that they allow. */
export class Path {
  private readonly maxQueueMs: number
  private windowBytes = INITIAL_WINDOW_BYTES
  private readonly unanswered: Ping[] = []
  /** The latest round trips, newest first. */
  private roundTripsMs: number[] = []
  private jitterMs = 0
  /** The round trip without a queue. */
  private baseMs = 0
  /** The shortest round trips of this period and of the previous one. */
  private shortestMs = [Infinity, Infinity]
  private periodEndsAtMs = Number.NEGATIVE_INFINITY
  /** The newest response, until the window has been adapted to it. */
  private newResponse: Response | null = null
  private previousSentAtMs = Number.NEGATIVE_INFINITY
  private shrunkAtMs = Number.NEGATIVE_INFINITY
  /** Earlier pings have seen the queue for which the window has already shrunk. */
  private drainedAtMs = Number.NEGATIVE_INFINITY

  constructor(maxQueueMs = MAX_QUEUE_MS) {
    this.maxQueueMs = maxQueueMs
  }

  /** Starts again with a small window, because a new transfer may take a narrower line or a longer route. */
  restart(): void {
    this.shortestMs = [Infinity, Infinity]
    this.newResponse = null
    this.windowBytes = INITIAL_WINDOW_BYTES
    this.shrunkAtMs = Number.NEGATIVE_INFINITY
  }

  addPing(ping: Ping): void {
    this.unanswered.push(ping)
  }

  /** Records the response to a ping, which need not be a recorded one. */
  addResponse(sentAtMs: number, nowMs: number): void {
    if (nowMs >= this.periodEndsAtMs) {
      this.shortestMs = [Infinity, this.shortestMs[0]!]
      this.periodEndsAtMs = nowMs + BASE_PERIOD_MS
    }
    this.shortestMs[0] = Math.min(this.shortestMs[0]!, nowMs - sentAtMs)
    // An echoed time is rounded down.
    const count = this.unanswered.findLastIndex((ping) => ping.sentAtMs < sentAtMs + 1) + 1
    const testedRate = this.unanswered.splice(0, count).at(-1)?.testedRate ?? 0
    this.newResponse = { sentAtMs, testedRate, rttMs: nowMs - sentAtMs }
  }

  /** Adapts the window, and returns the rate in bytes per millisecond. */
  updateRate(nowMs: number): number {
    // Responses that have waited for a lost packet arrive together, so only the newest one counts.
    if (this.newResponse !== null) this.adaptWindow(this.newResponse, nowMs)
    this.newResponse = null
    // An overdue response slows the data before it arrives.
    const overdueMs = nowMs - (this.unanswered[0]?.sentAtMs ?? nowMs)
    return this.windowBytes / (Math.max(this.baseMs, this.roundTripsMs[0] ?? 0, overdueMs) + PIECE_MS)
  }

  private adaptWindow({ sentAtMs, testedRate, rttMs }: Response, nowMs: number): void {
    const differenceMs = Math.min(MAX_JITTER_MS, Math.abs(rttMs - (this.roundTripsMs[0] ?? rttMs)))
    this.jitterMs += JITTER_GAIN * (differenceMs - this.jitterMs)
    this.roundTripsMs = [rttMs, ...this.roundTripsMs].slice(0, FILTER_LENGTH)
    this.baseMs = Math.min(...this.shortestMs) + Math.max(0, JITTER_FACTOR * this.jitterMs - this.maxQueueMs)
    const { baseMs } = this
    const queueMs = Math.min(...this.roundTripsMs) - baseMs
    const [cycleMs, idleCycleMs] = [Math.max(baseMs, rttMs) + PIECE_MS, baseMs + PIECE_MS]
    if (queueMs > this.maxQueueMs && sentAtMs > this.drainedAtMs) {
      // The waits of a commit must not leave the line idle.
      const keptMs = this.maxQueueMs - MAX_QUEUE_MS
      this.windowBytes *= (DRAIN_FACTOR * (idleCycleMs + keptMs)) / (idleCycleMs + queueMs)
      this.shrunkAtMs = nowMs
      this.drainedAtMs = nowMs + 2 * rttMs
    } else if (rttMs - baseMs <= this.maxQueueMs) {
      const recovered = Math.min(1, (nowMs - this.shrunkAtMs) / RECOVERY_MS)
      const growthMs = Math.min(idleCycleMs, recovered * MAX_GROWTH_MS)
      const cycleCount = Math.min(1, (sentAtMs - this.previousSentAtMs) / cycleMs)
      // Only a window that has been in use grows. Another path may have set the rate.
      if (this.windowBytes < testedRate * (cycleMs + growthMs))
        this.windowBytes *= (1 + growthMs / cycleMs) ** cycleCount
    }
    this.windowBytes = Math.max(this.windowBytes, MIN_BYTES_PER_MS * idleCycleMs)
    this.previousSentAtMs = sentAtMs
  }
}

/** Returns the rate that all paths allow, in bytes per millisecond. Without a path, it is Infinity. */
export function updateSharedRate(paths: readonly Path[], nowMs: number): number {
  return Math.max(MIN_BYTES_PER_MS, Math.min(...paths.map((path) => path.updateRate(nowMs))))
}

/** Returns how many bytes may be sent at once at this rate. */
export function pieceBytesAt(bytesPerMs: number): number {
  return Math.max(MIN_PIECE_BYTES, Math.floor(bytesPerMs * PIECE_MS))
}
