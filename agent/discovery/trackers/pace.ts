// Paces the requests of many torrents to the same tracker. Leechers go before seeders. A request to an idle
// tracker is not delayed.

/** Gap between requests to one tracker, in milliseconds. 1,000 torrents take 25 s. */
const REQUEST_GAP_MS = 25
/** Gap between `stopped` announces. It is short because they come in bulk and shutdown waits only briefly. */
const STOPPED_ANNOUNCE_GAP_MS = 0.5

export type Clock = {
  now(): number
  after(ms: number, run: () => void): unknown
}

/**
 * An announce's queue priority, from highest to lowest: `leaving` (a `stopped` event), `leecher`, `seeder`.
 */
export type AnnouncePriority = 'leaving' | 'leecher' | 'seeder'

type TrackerQueue = {
  readonly waiting: Readonly<Record<AnnouncePriority, (() => void)[]>>
  /** Earliest time for the next request. */
  nextSlotMs: number
  timerPending: boolean
}

export class AnnouncePacer {
  private readonly queues = new Map<string, TrackerQueue>()
  private readonly clock: Clock

  constructor(clock: Clock) {
    this.clock = clock
  }

  /** Queues `send` for the tracker. It runs synchronously if the tracker is idle. */
  schedule(tracker: string, urgency: AnnouncePriority, send: () => void): void {
    let queue = this.queues.get(tracker)
    if (queue === undefined) {
      queue = { waiting: { leaving: [], leecher: [], seeder: [] }, nextSlotMs: 0, timerPending: false }
      this.queues.set(tracker, queue)
    }
    queue.waiting[urgency].push(send)
    if (!queue.timerPending) this.runDue(tracker, queue)
  }

  private runDue(tracker: string, queue: TrackerQueue): void {
    const { leaving, leecher, seeder } = queue.waiting
    queue.timerPending = false
    while (queue.nextSlotMs <= this.clock.now()) {
      const gapMs = leaving.length > 0 ? STOPPED_ANNOUNCE_GAP_MS : REQUEST_GAP_MS
      const send = leaving.shift() ?? leecher.shift() ?? seeder.shift()
      if (send === undefined) {
        this.queues.delete(tracker)
        return
      }
      queue.nextSlotMs = this.clock.now() + gapMs
      send()
    }
    queue.timerPending = true
    this.clock.after(queue.nextSlotMs - this.clock.now(), () => this.runDue(tracker, queue))
  }
}
