// Virtual time for simulations. `VirtualClock` is the global event queue, and advances only on request.
// `MemberClock` is one member's view of it, with its own origin and rate, and can jump or pause. Events run
// one at a time, and ties run in scheduling order.

export type Timer = {
  /** Due time in global milliseconds, or Infinity if the timer is not queued. */
  readonly at: number
}

type Event = { at: number; order: number; run: (() => void) | null }

/** A source of time and timers: the global clock or a member's clock. */
export interface Ticker {
  now(): number
  /** Schedules `run` after `ms` milliseconds of this clock. */
  after(ms: number, run: () => void): Timer
  cancel(timer: Timer): void
}

export class VirtualClock implements Ticker {
  private time = 0
  private order = 0
  private readonly heap: Event[] = []

  /** Returns the milliseconds since the start of the simulation. */
  now(): number {
    return this.time
  }

  after(ms: number, run: () => void): Timer {
    return this.push(this.time + Math.max(0, ms), run)
  }

  /** Schedules `run` every `ms`, starting after `ms`. Pass the result to `cancel` to stop it. */
  every(ms: number, run: () => void): Timer {
    const event: Event = { at: this.time + ms, order: this.order++, run: null }
    event.run = () => {
      run()
      event.at = this.time + ms
      event.order = this.order++
      this.insert(event)
    }
    return this.insert(event)
  }

  cancel(timer: Timer): void {
    ;(timer as Event).run = null
  }

  /** Returns the due time of the next event, or Infinity if there is none. */
  next(): number {
    this.forgetCancelled()
    return this.heap[0]?.at ?? Number.POSITIVE_INFINITY
  }

  /** Advances to the next event and runs it. Returns false if there is none. */
  step(): boolean {
    this.forgetCancelled()
    const event = this.pop()
    if (event === undefined) return false
    this.time = event.at
    event.run!()
    return true
  }

  /** Advances the clock by `ms`, running every event that becomes due. */
  advance(ms: number): void {
    const until = this.time + ms
    while (this.next() <= until) this.step()
    this.time = until
  }

  private push(at: number, run: () => void): Event {
    return this.insert({ at, order: this.order++, run })
  }

  private forgetCancelled(): void {
    while (this.heap.length > 0 && this.heap[0]!.run === null) this.pop()
  }

  private insert(event: Event): Event {
    const heap = this.heap
    let i = heap.push(event) - 1
    while (i > 0) {
      const parent = (i - 1) >> 1
      if (!before(event, heap[parent]!)) break
      heap[i] = heap[parent]!
      i = parent
    }
    heap[i] = event
    return event
  }

  private pop(): Event | undefined {
    const heap = this.heap
    const first = heap[0]
    const last = heap.pop()
    if (first === undefined || last === undefined || heap.length === 0) return first
    let i = 0
    for (let child = 1; child < heap.length; child = 2 * i + 1) {
      if (child + 1 < heap.length && before(heap[child + 1]!, heap[child]!)) child++
      if (!before(heap[child]!, last)) break
      heap[i] = heap[child]!
      i = child
    }
    heap[i] = last
    return first
  }
}

const before = (a: Event, b: Event): boolean => a.at < b.at || (a.at === b.at && a.order < b.order)

/** Resolution of a member's clock, in steps per millisecond. */
const STEPS = 1024
/**
 * A tiny delay added to a member's timers, so that rounding never fires one before its clock reads the due
 * time.
 */
const LATE_MS = 1e-6

type MemberTimer = { at: number; due: number; event: Timer | null; readonly run: () => void }

/** A member's monotonic clock, with its own origin and rate. */
export class MemberClock implements Ticker {
  private readonly context: VirtualClock
  private own: number
  private anchor: number
  private rate: number
  private stopped = false
  private readonly timers = new Set<MemberTimer>()

  /**
   * `originMs` is the initial reading. `rate` is the number of this clock's milliseconds per global
   * millisecond.
   */
  constructor(context: VirtualClock, originMs: number, rate: number) {
    this.context = context
    this.own = originMs
    this.rate = rate
    this.anchor = context.now()
  }

  /** Returns the time rounded down to 1/1024 ms, so that sums of readings are exact in floating point. */
  now(): number {
    return Math.floor(this.exact() * STEPS) / STEPS
  }

  private exact(): number {
    return this.own + (this.context.now() - this.anchor) * this.rate
  }

  /** Rounds the due time up to a whole step, so that callers do not keep waiting for a remaining fraction. */
  after(ms: number, run: () => void): Timer {
    const due = Math.ceil((this.now() + Math.max(0, ms)) * STEPS) / STEPS
    const timer: MemberTimer = { at: 0, due, event: null, run }
    this.timers.add(timer)
    this.queue(timer)
    return timer
  }

  cancel(timer: Timer): void {
    const own = timer as MemberTimer
    this.timers.delete(own)
    if (own.event !== null) this.context.cancel(own.event)
  }

  /**
   * Jumps forward, as a monotonic clock can after a VM migration or a counter correction. Throws if `ms` is
   * negative.
   */
  jump(ms: number): void {
    if (ms < 0) throw new RangeError(`a monotonic clock cannot go back (${ms} ms)`)
    this.change(ms, this.rate)
  }

  setRate(rate: number): void {
    this.change(0, rate)
  }

  /** Pauses the process, like SIGSTOP. The clock keeps advancing, but no timers run. */
  stop(): void {
    this.stopped = true
    this.change(0, this.rate)
  }

  /** Resumes the process. Overdue timers run immediately, in order. */
  goOn(): void {
    this.stopped = false
    this.change(0, this.rate)
  }

  get standing(): boolean {
    return this.stopped
  }

  /** Cancels all timers, as when the process exits. */
  clear(): void {
    for (const timer of this.timers) this.cancel(timer)
  }

  private change(jumpMs: number, rate: number): void {
    this.own = this.exact() + jumpMs
    this.anchor = this.context.now()
    this.rate = rate
    const timers = [...this.timers].sort((a, b) => a.due - b.due)
    for (const timer of timers) {
      if (timer.event !== null) this.context.cancel(timer.event)
      this.queue(timer)
    }
  }

  private queue(timer: MemberTimer): void {
    timer.event = null
    timer.at = Number.POSITIVE_INFINITY
    if (this.stopped) return
    timer.event = this.context.after((timer.due - this.exact()) / this.rate + LATE_MS, () => {
      this.timers.delete(timer)
      timer.run()
    })
    timer.at = timer.event.at
  }
}
