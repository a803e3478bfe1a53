// A simulated network between numbered nodes. Messages are delayed, lost, duplicated or reordered according
// to a seed, and links can be cut or stalled in either direction. `send` has datagram semantics.
// `sendInOrder` models a connection, which delivers in order or breaks.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'

/** The network's background delay and fault rates. */
export type NetworkConditions = {
  /** Minimum delay of every message, in milliseconds. */
  readonly delayMs: number
  /** Mean of an additional, exponentially distributed delay. */
  readonly jitterMs: number
  /** Probability that a message is lost, from 0 to 1. `repeat` is the probability that it is duplicated. */
  readonly loss: number
  readonly repeat: number
  /** Probability that a datagram may overtake earlier ones. */
  readonly reorder: number
}

export const RELIABLE_CONDITIONS: NetworkConditions = {
  delayMs: 0.2,
  jitterMs: 0.3,
  loss: 0,
  repeat: 0,
  reorder: 0,
}

/**
 * A step in the life of a message. `waits` means that it is in flight, and `repeated` that it was duplicated.
 */
export type DeliveryEvent = 'waits' | 'repeated' | 'delivered' | 'lost' | 'cut'

export type NetworkEvents<T> = {
  deliver(from: number, to: number, payload: T): void
  /** Called for each step in the life of a message, for tracing and counting. */
  result?(result: DeliveryEvent, from: number, to: number, payload: T): void
  /** Called when a connection breaks. Its messages that were still in flight are lost. */
  broken?(from: number, to: number, channel: number): void
}

/** Maximum number of messages in flight on one link. Further messages are dropped. */
const MAX_IN_FLIGHT = 10_000

type Link = {
  cut: boolean
  clearMs: number
  waiting: number
  /** Ordering state by channel. Datagrams and each connection are ordered independently. */
  readonly lanes: Map<number, ChannelState>
}
type ChannelState = {
  /** Arrival time of the last ordered message. */
  lastMs: number
  /** Connection generation. It is incremented when the connection breaks. */
  connection: number
}
const DATAGRAM_CHANNEL = -1

export class Network<T> {
  conditions: NetworkConditions = RELIABLE_CONDITIONS
  /** If set, it decides when each message arrives, in place of the delays of `conditions`. */
  carry: ((from: number, to: number, payload: T, arriveAt: (ms: number) => void) => void) | null = null
  private readonly clock: VirtualClock
  private readonly random: Random
  private readonly events: NetworkEvents<T>
  private readonly links = new Map<number, Map<number, Link>>()
  /**
   * Time by which every message sent so far will have arrived. `heal` does not speed up messages that a stall
   * has delayed.
   */
  arrivedMs = 0

  constructor(clock: VirtualClock, random: Random, events: NetworkEvents<T>) {
    this.clock = clock
    this.random = random
    this.events = events
  }

  /** Sends one datagram. */
  send(from: number, to: number, payload: T): void {
    const link = this.getLink(from, to)
    const { random, conditions } = this
    if (link.cut || random.chance(conditions.loss) || link.waiting >= MAX_IN_FLIGHT) {
      this.report(link.cut ? 'cut' : 'lost', from, to, payload)
      return
    }
    this.report('waits', from, to, payload)
    const lane = random.chance(conditions.reorder) ? null : channelStateOf(link, DATAGRAM_CHANNEL)
    this.scheduleDelivery(link, lane, from, to, payload)
    if (!random.chance(conditions.repeat)) return
    this.report('repeated', from, to, payload)
    this.scheduleDelivery(link, null, from, to, payload)
  }

  /**
   * Sends one message on the connection `channel`, in order and at most once. Where a datagram would be lost,
   * the connection breaks and its in-flight messages are dropped. The next send opens a new connection.
   */
  sendInOrder(from: number, to: number, payload: T, channel = 0): void {
    const link = this.getLink(from, to)
    const { random, conditions } = this
    if (link.cut || random.chance(conditions.loss) || link.waiting >= MAX_IN_FLIGHT) {
      this.report(link.cut ? 'cut' : 'lost', from, to, payload)
      this.break(from, to, channel)
      return
    }
    this.report('waits', from, to, payload)
    this.scheduleDelivery(link, channelStateOf(link, channel), from, to, payload, channel)
  }

  /** Breaks the connection from `from` to `to`. */
  break(from: number, to: number, channel = 0): void {
    channelStateOf(this.getLink(from, to), channel).connection++
    this.events.broken?.(from, to, channel)
  }

  /** Cuts the link from `from` to `to`. Messages that arrive while it is cut are dropped too. */
  cut(from: number, to: number): void {
    this.getLink(from, to).cut = true
  }

  /** Cuts all links between different groups, in both directions. */
  partition(groups: readonly (readonly number[])[]): void {
    groups.forEach((group, g) => {
      groups.forEach((other, o) => {
        if (g !== o) for (const a of group) for (const b of other) this.cut(a, b)
      })
    })
  }

  /** Stalls the link from `from` to `to`. Messages sent during the next `ms` are held until then. */
  stallLink(from: number, to: number, ms: number): void {
    this.getLink(from, to).clearMs = this.clock.now() + ms
  }

  healLink(from: number, to: number): void {
    this.getLink(from, to).cut = false
  }

  /** Repairs all cut links and ends all stalls. */
  heal(): void {
    for (const row of this.links.values())
      for (const link of row.values()) {
        link.cut = false
        link.clearMs = 0
      }
  }

  isCut(from: number, to: number): boolean {
    return this.getLink(from, to).cut
  }

  /**
   * Schedules a delivery. With a null `lane`, the message may overtake others. For a connection's `channel`,
   * a dropped message breaks the connection.
   */
  private scheduleDelivery(
    link: Link,
    lane: ChannelState | null,
    from: number,
    to: number,
    payload: T,
    channel = DATAGRAM_CHANNEL,
  ): void {
    const { conditions, random, clock } = this
    const connection = lane?.connection
    link.waiting++
    const arriveAt = (ms: number): void => {
      this.arrivedMs = Math.max(this.arrivedMs, ms)
      clock.after(ms - clock.now(), () => {
        link.waiting--
        const sameConnection = lane?.connection === connection
        const arrives = !link.cut && sameConnection
        this.report(arrives ? 'delivered' : link.cut ? 'cut' : 'lost', from, to, payload)
        if (arrives) this.events.deliver(from, to, payload)
        else if (channel !== DATAGRAM_CHANNEL && sameConnection) this.break(from, to, channel)
      })
    }
    if (this.carry !== null) {
      this.carry(from, to, payload, arriveAt)
      return
    }
    const start = Math.max(clock.now(), link.clearMs)
    let at = start + conditions.delayMs + random.exponential(conditions.jitterMs)
    if (lane !== null) lane.lastMs = at = Math.max(at, lane.lastMs)
    arriveAt(at)
  }

  private report(result: DeliveryEvent, from: number, to: number, payload: T): void {
    this.events.result?.(result, from, to, payload)
  }

  private getLink(from: number, to: number): Link {
    let row = this.links.get(from)
    if (row === undefined) this.links.set(from, (row = new Map()))
    let link = row.get(to)
    if (link === undefined) row.set(to, (link = { cut: false, clearMs: 0, waiting: 0, lanes: new Map() }))
    return link
  }
}

function channelStateOf(link: Link, channel: number): ChannelState {
  let lane = link.lanes.get(channel)
  if (lane === undefined) link.lanes.set(channel, (lane = { lastMs: 0, connection: 0 }))
  return lane
}
