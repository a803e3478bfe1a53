// Detects that an event loop did not run for a while, for example because its process was frozen. Node.js
// cannot tell when buffered input arrived, so the input that a stall has left in the kernel counts as having
// arrived at the start of the stall. Reading that input is the drain.
//
// Only that input prolongs the drain. If new input did, a busy thread would reject every request, and the
// retries would keep it busy.

import { setImmediate } from 'node:timers/promises'

/** A thread that is late by more than this has stalled, in milliseconds. */
export const MIN_STALL_MS = 500
/** An event loop iteration reads every open socket. The input passes TLS and HTTP/2 within this many. */
const DRAIN_ITERATIONS = 8

/** A first-in, first-out queue in the kernel that takes many iterations to read, such as an accept queue. */
export type InputQueue = {
  /** Returns an upper bound of the current length. */
  readonly maxLength: () => number
  /** The number of items at its front that may be from a stall. */
  oldCount: number
}

export class StallDetector {
  private readonly maxTickGapMs: number
  private readonly flushOtherThreads: (() => Promise<void>) | undefined
  private readonly queues = new Set<InputQueue>()
  private lastTickAtMs = Number.POSITIVE_INFINITY
  /** Start of the stall whose buffered input is being read, or Infinity if there is none. */
  private stalledAtMs = Number.POSITIVE_INFINITY
  /** End of the last stall. */
  private resumedAtMs = Number.NEGATIVE_INFINITY
  private drainIterationsLeft = 0
  private flushed: Promise<void> | undefined

  /**
   * `tickIntervalMs` is the longest time between two calls of `tick` while the event loop runs normally.
   * `flushOtherThreads` resolves when the threads that relay input have passed on what they have.
   */
  constructor(tickIntervalMs: number, flushOtherThreads?: () => Promise<void>) {
    this.maxTickGapMs = tickIntervalMs + MIN_STALL_MS
    this.flushOtherThreads = flushOtherThreads
  }

  /** Records that the event loop is running. */
  tick(nowMs: number): void {
    this.detectStall(nowMs)
    this.lastTickAtMs = nowMs
  }

  /**
   * Returns the time at which input that is read now counts as having arrived. `inputSinceMs` is a time
   * before which its connection cannot have sent it.
   */
  arrivalTimeMs(nowMs: number, inputSinceMs: number): number {
    this.detectStall(nowMs)
    return this.isDraining && this.hasStalledSince(inputSinceMs)
      ? Math.max(this.stalledAtMs, inputSinceMs)
      : nowMs
  }

  hasStalledSince(timeMs: number): boolean {
    return timeMs < this.resumedAtMs
  }

  /** True while input from a stall may still be unread. */
  get isDraining(): boolean {
    return this.stalledAtMs !== Number.POSITIVE_INFINITY
  }

  /** Makes each drain wait for the items that the queue has at the end of the stall. */
  addQueue(maxLength: () => number): InputQueue {
    const queue = { maxLength, oldCount: 0 }
    this.queues.add(queue)
    return queue
  }

  removeQueue(queue: InputQueue): void {
    this.queues.delete(queue)
  }

  /** Records that `count` items were taken from a queue. Returns the time at which the first one arrived. */
  dequeue(queue: InputQueue, nowMs: number, count = 1): number {
    // The length of the queue no longer includes these items.
    if (this.detectStall(nowMs)) return this.stalledAtMs
    if (!this.isDraining) return nowMs
    // Queues take turns, so this one's new items can delay another one's old items.
    if (this.queues.values().some(({ oldCount }) => oldCount > 0)) this.drainIterationsLeft = DRAIN_ITERATIONS
    if (queue.oldCount <= 0) return nowMs
    queue.oldCount -= count
    return this.stalledAtMs
  }

  /** Returns true if a stall has just ended. */
  private detectStall(nowMs: number): boolean {
    if (nowMs - this.lastTickAtMs <= this.maxTickGapMs) return false
    const wasDraining = this.isDraining
    this.stalledAtMs = Math.min(this.stalledAtMs, this.lastTickAtMs)
    this.lastTickAtMs = nowMs
    this.resumedAtMs = nowMs
    this.drainIterationsLeft = DRAIN_ITERATIONS
    for (const queue of this.queues) queue.oldCount = queue.maxLength()
    this.flushed = this.flushOtherThreads?.()
    if (!wasDraining) void this.drain()
    return true
  }

  private async drain(): Promise<void> {
    for (; this.drainIterationsLeft > 0; this.drainIterationsLeft--) {
      await this.flushed
      await setImmediate()
    }
    this.stalledAtMs = Number.POSITIVE_INFINITY
  }
}
