// The network between simulated members: datagrams and ordered connections. A connection breaks when it loses
// a message or when either process ends. It carries nothing until it has been redialed.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import { Network, RELIABLE_CONDITIONS } from '@skep/testing/sim/network.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { CHANNELS } from '../replica/transport/frames/types.ts'
import type { Trace } from './env/trace.ts'
import type { Frame, Member } from './host.ts'

/** Interval between reconnection attempts. */
const REDIAL_INTERVAL_MS = 150

/** The network's view of a node. */
export type ConnectionEnd = {
  readonly startCount: number
  readonly lost: boolean
  readonly member: Member | null
}

export type ConnectionsOptions = {
  readonly clock: VirtualClock
  readonly random: Random
  readonly trace: Trace
  readonly end: (number: number) => ConnectionEnd
  /** Delivers a message to `member`. */
  readonly deliver: (from: number, to: number, frame: Frame, member: Member) => void
  /** Signals that asynchronous work is pending. */
  readonly signalPendingWork: () => void
}

export class Connections {
  readonly network: Network<Frame>
  private readonly options: ConnectionsOptions
  /** The process that each connection message was addressed to when it was sent. */
  private readonly receivers = new WeakMap<Frame, Member | null>()
  /** Maps a node's number to the node that runs a copy of its disk and has taken over its address. */
  private readonly takenAddresses = new Map<number, number>()
  private readonly redialingNodes = new Set<number>()
  /** Connections that are broken and being redialed. */
  private readonly downLinks = new Set<string>()

  constructor(options: ConnectionsOptions) {
    this.options = options
    const { clock, random, trace } = options
    this.network = new Network<Frame>(clock, random, {
      deliver: (from, to, frame) => this.deliverFrame(from, to, frame),
      broken: (from, to, channel) => this.onLinkBroken(from, to, channel),
      result: (outcome, from, to, frame) => {
        if (outcome === 'waits') trace.note(from, 'send', to, ...frame.label)
        else if (outcome === 'repeated') trace.note(from, 'repeated', to, ...frame.label)
        else if (outcome !== 'delivered') trace.note(from, 'lost', to, ...frame.label)
      },
    })
    this.network.conditions = RELIABLE_CONDITIONS
  }

  send(from: number, to: number, frame: Frame): void {
    const { channel } = frame
    this.redialingNodes.add(from)
    if (channel === null) this.network.send(from, to, frame)
    else if (this.isDown(from, to, channel)) this.options.trace.note(from, 'lost', to, ...frame.label)
    else {
      this.receivers.set(frame, this.listenerAt(to).member)
      this.network.sendInOrder(from, to, frame, channel)
    }
  }

  /** Returns true if a connection is down and the sender knows it. */
  isDown(from: number, to: number, channel: number): boolean {
    return (
      this.network.isCut(from, to) ||
      this.listenerAt(to).member?.serving !== true ||
      this.downLinks.has(this.linkKey(from, to, channel))
    )
  }

  private linkKey(from: number, to: number, channel: number): string {
    return `${from} ${this.options.end(from).startCount} ${to} ${channel}`
  }

  /** Routes the address of node `number` to node `by`, as after a network or DNS change. */
  takeOverAddress(number: number, by: number): void {
    this.takenAddresses.set(number, by)
    this.breakAll(number)
  }

  /** Gives the addresses that node `by` has taken over back to their original nodes. */
  returnAddresses(by: number): void {
    for (const [number, taker] of this.takenAddresses)
      if (taker === by) {
        this.takenAddresses.delete(number)
        this.breakAll(number)
      }
  }

  /** Returns the node number whose address this node uses. */
  addressOwner(number: number): number {
    return [...this.takenAddresses].find(([, by]) => by === number)?.[0] ?? number
  }

  private breakAll(to: number): void {
    for (const from of this.redialingNodes)
      if (from !== to) for (const channel of CHANNELS) this.network.break(from, to, channel)
  }

  private listenerAt(number: number): ConnectionEnd {
    return this.options.end(this.takenAddresses.get(number) ?? number)
  }

  private deliverFrame(from: number, to: number, frame: Frame): void {
    const at = frame.reply === true ? to : (this.takenAddresses.get(to) ?? to)
    const { member } = this.options.end(at)
    const ended = member?.serving !== true || this.receivers.get(frame) !== member
    if (frame.channel !== null && ended) {
      this.options.trace.note(from, 'lost', to, ...frame.label)
      this.network.break(from, to, frame.channel)
    } else if (member !== null) this.options.deliver(from, at, frame, member)
  }

  /** Notifies both ends of a broken connection and starts redialing. */
  private onLinkBroken(from: number, to: number, channel: number): void {
    const { clock, trace, end, signalPendingWork } = this.options
    const key = this.linkKey(from, to, channel)
    if (this.downLinks.has(key)) return
    this.downLinks.add(key)
    trace.note(from, 'broken', to, channel)
    const { member } = end(from)
    member?.broken(to, channel)
    this.listenerAt(to).member?.broken(from, channel)
    signalPendingWork()
    const dial = (): void => {
      if (member === null || end(from).member !== member || end(to).lost) return
      if (this.network.isCut(from, to) || this.listenerAt(to).member?.serving !== true)
        clock.after(REDIAL_INTERVAL_MS, dial)
      else {
        this.downLinks.delete(key)
        trace.note(from, 'connected', to, channel)
        member.connected(to, channel)
        signalPendingWork()
      }
    }
    clock.after(REDIAL_INTERVAL_MS, dial)
  }
}
