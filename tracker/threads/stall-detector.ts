// Detects that an event loop did not run for a while, for example because its process was frozen. Node.js
// cannot tell when buffered input arrived. Input that is read right after a stall therefore counts as having
// arrived at the start of the stall.

/** A thread that is late by more than this has stalled, in milliseconds. */
export const MIN_STALL_MS = 500
/** The buffered input has been read once this many event loop iterations in a row found no more of it. */
const QUIET_ITERATIONS_TO_END_DRAIN = 16
/**
 * Maximum number of event loop iterations that reading the buffered input can take. Each one accepts a
 * connection or reads 32 datagrams, so this covers a full accept queue or receive buffer.
 */
const MAX_DRAIN_ITERATIONS = 2048

export class StallDetector {
  private readonly maxTickGapMs: number
  private lastTickAtMs = Number.POSITIVE_INFINITY
  /** Start of the stall whose buffered input is being read, or Infinity if there is none. */
  private stalledAtMs = Number.POSITIVE_INFINITY
  private drainIterationsLeft = 0
  private quietIterationsLeft = 0

  /** `tickIntervalMs` is the longest time between two calls of `tick` while the event loop runs normally. */
  constructor(tickIntervalMs: number) {
    this.maxTickGapMs = tickIntervalMs + MIN_STALL_MS
  }

  /** Records that the event loop is running. */
  tick(nowMs: number): void {
    this.detectStall(nowMs)
    this.lastTickAtMs = nowMs
  }

  /** Returns the time at which input that is read now counts as having arrived. */
  arrivalTimeMs(nowMs: number): number {
    this.detectStall(nowMs)
    return Math.min(nowMs, this.stalledAtMs)
  }

  /** True while input from a stall may still be unread. */
  get isDraining(): boolean {
    return this.stalledAtMs !== Number.POSITIVE_INFINITY
  }

  /** Records that a queue that is read over several event loop iterations was not empty. */
  noteQueuedInput(): void {
    this.quietIterationsLeft = QUIET_ITERATIONS_TO_END_DRAIN
  }

  private detectStall(nowMs: number): void {
    if (nowMs - this.lastTickAtMs <= this.maxTickGapMs) return
    if (!this.isDraining) {
      this.stalledAtMs = this.lastTickAtMs
      setImmediate(this.countDrainIteration)
    }
    this.lastTickAtMs = nowMs
    this.drainIterationsLeft = MAX_DRAIN_ITERATIONS
    this.noteQueuedInput()
  }

  private readonly countDrainIteration = (): void => {
    if (--this.drainIterationsLeft > 0 && --this.quietIterationsLeft > 0)
      setImmediate(this.countDrainIteration)
    else this.stalledAtMs = Number.POSITIVE_INFINITY
  }
}
