// Decides how long requests accumulate before they are handled as one batch. A wake-up and a commit cost the
// same for one request as for fifty, and at the loads of real trackers they are most of the CPU time. One
// rule serves the front ends' polls and the replica's commits (ARCHITECTURE.md, "Batches").
//
// The rule alternates between two phases. First it measures the request rate without a delay. If that rate
// would fill batches, it delays. Independent clients (an open loop) then keep their rate. Clients that wait
// for each response (a closed loop) slow down, which ends the delay. A client that waits for commits also
// waits for polls, so the front ends do not delay while the replica measures again.

/**
 * The longest delays as multiples of `--batch-delay`, which is that of a standalone replica's commit. A
 * cluster's commit costs more. A UDP announce waits for two polls, because a connect precedes it. A commit
 * wakes the UDP worker, and with these factors one of its next polls ends shortly before the next commit.
 */
export const DELAY_FACTORS = { udpPoll: 0.3, httpPoll: 0.6, clusterCommit: 1.8 } as const

/** A delay must promise batches of this size, and it ends if they are less than half as large. */
const MIN_BATCH_SIZE = 3
/** Larger batches save little more. */
export const MAX_BATCH_SIZE = 128
/**
 * Batches of this size already share the fixed cost. If they form quickly without a delay, the clients are
 * often a bursty closed loop, whose rate a short measurement underestimates.
 */
const LARGE_BATCH_SIZE = 16
/** Minimum number of requests from which a rate is estimated. */
const MIN_SAMPLE_SIZE = 12
/** A delay ends if it lowers the request rate below this fraction, apart from the sampling error. */
const MIN_RATE_RATIO = 0.9
/** Number of requests by which an open loop may fall behind by chance, in addition to two batches. */
const CHANCE_SHORTFALL = 8
/** Maximum duration of either phase. */
const MAX_PHASE_MS = 8000
/** A pause of this length means that the next requests are a new load. */
const IDLE_MS = 1000

export type BatchDelay = {
  /** The time from the start of one batch to the start of the next. It is 0 while the rate is measured. */
  readonly delayMs: number
  readonly maxDelayMs: number
  readonly lastBatchAtMs: number
  /** Infinity until the first batch after a delay, whose requests accumulated before the measurement. */
  readonly phaseStartMs: number
  /** While measuring: the requests so far. While delaying: the number of them that may still stay away. */
  readonly count: number
  /** Minimum duration of a measurement. It grows each time that a delay slows the clients down. */
  readonly measureMs: number
  /** The earliest end of the measurement that follows a delay. */
  readonly remeasuresUntilMs: number
  /** While delaying: the lowest request rate that is plausible for an open loop. */
  readonly minRequestsPerMs: number
}

/** Returns the state of a thread that has been idle. With a `maxDelayMs` of 0, nothing is ever delayed. */
export function idleBatchDelay(maxDelayMs: number, nowMs = Number.NEGATIVE_INFINITY): BatchDelay {
  return {
    delayMs: 0,
    maxDelayMs,
    lastBatchAtMs: nowMs,
    phaseStartMs: nowMs,
    count: 0,
    measureMs: maxDelayMs / 2,
    remeasuresUntilMs: Number.NEGATIVE_INFINITY,
    minRequestsPerMs: 0,
  }
}

/**
 * Returns the state after a batch of `size` requests was taken at `nowMs`. A front end passes the replica's
 * `remeasuresUntilMs` as `undelayedUntilMs`.
 */
export function nextBatchDelay(
  state: BatchDelay,
  size: number,
  nowMs: number,
  undelayedUntilMs = 0,
): BatchDelay {
  const { maxDelayMs, measureMs, minRequestsPerMs } = state
  const gapMs = nowMs - state.lastBatchAtMs
  const phaseMs = nowMs - state.phaseStartMs
  const measuring = idleBatchDelay(maxDelayMs, nowMs)
  if (gapMs >= IDLE_MS || nowMs < undelayedUntilMs) return measuring
  const count = state.count + size
  const delayAt = (requestsPerMs: number): number => Math.min(maxDelayMs, MAX_BATCH_SIZE / requestsPerMs)

  if (state.delayMs > 0) {
    const allowance = Math.min(count - minRequestsPerMs * gapMs, maxShortfall(state))
    if (allowance < 0 || phaseMs >= MAX_PHASE_MS) {
      const ms = allowance < 0 ? Math.min(measureMs * 4, MAX_PHASE_MS) : measuring.measureMs
      return {
        ...measuring,
        phaseStartMs: Number.POSITIVE_INFINITY,
        measureMs: ms,
        remeasuresUntilMs: nowMs + ms,
      }
    }
    const delayMs = delayAt(Math.max(minRequestsPerMs, size / Math.max(gapMs, state.delayMs)))
    return { ...state, lastBatchAtMs: nowMs, count: allowance, delayMs }
  }

  // A pause would make the rate look lower than it is, and a large batch needs no delay.
  if (gapMs > maxDelayMs) return measuring
  const isLarge = size >= LARGE_BATCH_SIZE && delayAt(size / gapMs) < maxDelayMs / 2
  if (phaseMs < 0 || (state.count === 0 && gapMs > maxDelayMs / 2) || isLarge)
    return { ...state, lastBatchAtMs: nowMs, phaseStartMs: nowMs, count: 0 }
  if (phaseMs <= measureMs || count < MIN_SAMPLE_SIZE) return { ...state, lastBatchAtMs: nowMs, count }
  const requestsPerMs = count / phaseMs
  if (requestsPerMs * maxDelayMs < MIN_BATCH_SIZE) return measuring
  const delaying = {
    ...measuring,
    measureMs,
    delayMs: delayAt(requestsPerMs),
    // The count of a Poisson process has a standard deviation of its square root.
    minRequestsPerMs: Math.max(
      requestsPerMs * (MIN_RATE_RATIO - 1 / Math.sqrt(count)),
      MIN_BATCH_SIZE / 2 / maxDelayMs,
    ),
  }
  return { ...delaying, count: maxShortfall(delaying) }
}

function maxShortfall({ minRequestsPerMs, delayMs }: BatchDelay): number {
  return CHANCE_SHORTFALL + 2 * delayMs * minRequestsPerMs
}

/** Returns the earliest time for the next batch. */
export function nextBatchAtMs({ lastBatchAtMs, delayMs }: BatchDelay): number {
  return lastBatchAtMs + delayMs
}
