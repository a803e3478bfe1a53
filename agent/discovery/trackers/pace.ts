// Paces the requests of many torrents to the same tracker. Leechers go before seeders. A request to an idle
// tracker is not delayed.

/** Gap between requests to one tracker, in milliseconds. 1,000 torrents take 25 s. */
const MIN_REQUEST_INTERVAL_MS = 25
/** Gap between `stopped` announces. It is short because they come in bulk and shutdown waits only briefly. */
const MIN_STOPPED_INTERVAL_MS = 0.5

export type Clock = {
  now(): number
  after(ms: number, run: () => void): unknown
}

/**
 * An announce's queue priority, from highest to lowest: `leaving` (a `stopped` event), `leecher`, `seeder`.
 */
export type AnnouncePriority = 'leaving' | 'leecher' | 'seeder'

type TrackerQueue = {
  readonly sendCallbacksByPriority: Readonly<Record<AnnouncePriority, (() => void)[]>>
  /** The earliest time at which the next request may be sent to this tracker, in milliseconds. */
  nextSendAtMs: number
  isTimerPending: boolean
}

export class AnnouncePacer {
  private readonly queuesByTracker = new Map<string, TrackerQueue>()
  private readonly clock: Clock

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Queues `send` for the tracker. It runs synchronously if the tracker is idle. */
  schedule(tracker: string, priority: AnnouncePriority, send: () => void): void {
    let queue = this.queuesByTracker.get(tracker)
    if (queue === undefined) {
      queue = {
        sendCallbacksByPriority: { leaving: [], leecher: [], seeder: [] },
        nextSendAtMs: 0,
        isTimerPending: false,
      }
      this.queuesByTracker.set(tracker, queue)
    }
    queue.sendCallbacksByPriority[priority].push(send)
    if (!queue.isTimerPending) this.sendDueRequests(tracker, queue)
  }

  private sendDueRequests(tracker: string, queue: TrackerQueue): void {
    const { leaving, leecher, seeder } = queue.sendCallbacksByPriority
    queue.isTimerPending = false
    while (queue.nextSendAtMs <= this.clock.now()) {
      const gapMs = leaving.length > 0 ? MIN_STOPPED_INTERVAL_MS : MIN_REQUEST_INTERVAL_MS
      const send = leaving.shift() ?? leecher.shift() ?? seeder.shift()
      if (send === undefined) {
        this.queuesByTracker.delete(tracker)
        return
      }
      queue.nextSendAtMs = this.clock.now() + gapMs
      send()
    }
    queue.isTimerPending = true
    this.clock.after(queue.nextSendAtMs - this.clock.now(), () => this.sendDueRequests(tracker, queue))
  }
}
