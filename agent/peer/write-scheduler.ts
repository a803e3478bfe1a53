// Schedules writes. Each connection is flushed once, after the current event loop callback. Connections that
// a rate limit blocks resume in round-robin order when the limit allows.

/** Minimum delay before rate-limited connections are retried. Finer timers cost more than they gain. */
const MIN_WAIT_MS = 5
/** Maximum delay before rate-limited connections are retried, so that a changed limit takes effect soon. */
const MAX_WAIT_MS = 250
/** A near-zero wait that a rate-limited connection returns to let the other connections send first. */
export const YIELD_MS = 0.001

export type Sender = {
  /** Flushes the messages that are not rate-limited. */
  flushMessages(): void
  /**
   * Sends rate-limited traffic. Returns the milliseconds to wait for the limit, or 0 if no limit is blocking.
   */
  sendRateLimited(nowMs: number): number
  /** True if the last `sendRateLimited` sent anything. */
  readonly madeProgress: boolean
  /** True while the sender is scheduled for the next flush. */
  isScheduled: boolean
}

export class SendScheduler {
  private scheduledSenders: Sender[] = []
  private readonly rateLimitedSenders = new Set<Sender>()
  private timer: NodeJS.Timeout | null = null

  /** Schedules `sender` for the next flush. */
  add(sender: Sender): void {
    if (sender.isScheduled) return
    sender.isScheduled = true
    if (this.scheduledSenders.push(sender) === 1) process.nextTick(this.flush)
  }

  /** Forgets a closed connection. */
  remove(sender: Sender): void {
    this.rateLimitedSenders.delete(sender)
  }

  private readonly flush = (): void => {
    const scheduled = this.scheduledSenders
    this.scheduledSenders = []
    const nowMs = performance.now()
    let minWait = Number.POSITIVE_INFINITY
    for (const sender of scheduled) {
      sender.isScheduled = false
      sender.flushMessages()
      if (this.rateLimitedSenders.has(sender)) continue
      const wait = sender.sendRateLimited(nowMs)
      if (wait === 0) continue
      this.rateLimitedSenders.add(sender)
      minWait = Math.min(minWait, wait)
    }
    this.serveRateLimitedSenders(minWait)
  }

  /** Serves the rate-limited senders round-robin until all are blocked, then sets a timer. */
  private serveRateLimitedSenders(waitMs: number): void {
    let minWait = waitMs
    const nowMs = performance.now()
    for (let progressed = true; progressed && minWait <= YIELD_MS; ) {
      progressed = false
      minWait = Number.POSITIVE_INFINITY
      for (const sender of [...this.rateLimitedSenders]) {
        const wait = sender.sendRateLimited(nowMs)
        progressed ||= sender.madeProgress
        if (wait === 0 || sender.madeProgress) this.rateLimitedSenders.delete(sender)
        if (wait === 0) continue
        this.rateLimitedSenders.add(sender)
        minWait = Math.min(minWait, wait)
      }
    }
    if (this.rateLimitedSenders.size > 0 && minWait < Number.POSITIVE_INFINITY)
      this.timer ??= setTimeout(this.wake, Math.min(MAX_WAIT_MS, Math.max(MIN_WAIT_MS, minWait)))
  }

  private readonly wake = (): void => {
    this.timer = null
    this.serveRateLimitedSenders(YIELD_MS)
  }
}
