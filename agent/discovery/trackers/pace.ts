// Paces the requests of many torrents to the same tracker. Each successful response lets two more requests
// go at once, as in TCP's slow start. A tracker that is silent or refuses gets them at a slow, fixed rate.
// Leechers go before seeders. A request to an idle tracker is not delayed.

/** Gap between requests to a tracker that does not respond successfully, in milliseconds. */
const SLOW_REQUEST_INTERVAL_MS = 25
/** Responses release further requests only while fewer than this many are in flight. */
const MAX_REQUESTS_IN_FLIGHT = 16

export type Clock = {
  now(): number
  after(ms: number, run: () => void): unknown
}

/**
 * An announce's queue priority, from highest to lowest: `unreported` (a `stopped` event with uploads that the
 * tracker has not counted), `leaving` (any other `stopped` event), `leecher`, `seeder`.
 */
export type AnnouncePriority = 'unreported' | 'leaving' | 'leecher' | 'seeder'

/** Sends a request, and resolves with true if it has succeeded. Returns null if it is no longer needed. */
type Send = () => Promise<boolean> | null

type TrackerQueue = Record<AnnouncePriority, Send[]> & {
  inFlightCount: number
  /** Number of requests that may be sent without waiting. */
  credit: number
}

export class AnnouncePacer {
  /** When a request last succeeded. */
  lastSuccessAtMs = Number.NEGATIVE_INFINITY
  private readonly queuesByTracker = new Map<string, TrackerQueue>()
  private readonly clock: Clock

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Queues `send` for the tracker. It runs synchronously if the tracker is idle. */
  schedule(tracker: string, priority: AnnouncePriority, send: Send): void {
    const known = this.queuesByTracker.get(tracker)
    const queue = known ?? {
      unreported: [],
      leaving: [],
      leecher: [],
      seeder: [],
      inFlightCount: 0,
      credit: 0,
    }
    this.queuesByTracker.set(tracker, queue)
    queue[priority].push(send)
    if (known === undefined) this.sendAtSlowRate(tracker, queue)
    else this.spendCredit(queue)
  }

  private sendAtSlowRate(tracker: string, queue: TrackerQueue): void {
    if (this.sendNext(queue))
      this.clock.after(SLOW_REQUEST_INTERVAL_MS, () => this.sendAtSlowRate(tracker, queue))
    else this.queuesByTracker.delete(tracker)
  }

  private spendCredit(queue: TrackerQueue): void {
    while (queue.credit > 0 && this.sendNext(queue)) queue.credit--
  }

  /** Returns false if no request is waiting. */
  private sendNext(queue: TrackerQueue): boolean {
    for (;;) {
      const send =
        queue.unreported.shift() ?? queue.leaving.shift() ?? queue.leecher.shift() ?? queue.seeder.shift()
      if (send === undefined) return false
      const sent = send()
      if (sent === null) continue
      queue.inFlightCount++
      void sent.then((hasSucceeded) => {
        queue.inFlightCount--
        if (!hasSucceeded) return
        this.lastSuccessAtMs = this.clock.now()
        queue.credit = Math.min(queue.credit + 2, MAX_REQUESTS_IN_FLIGHT - queue.inFlightCount)
        this.spendCredit(queue)
      })
      return true
    }
  }
}
