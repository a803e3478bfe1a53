// The network between simulated members: datagrams and ordered connections. A connection breaks when it loses
// a message or when either process ends. It carries nothing until it has been redialed. A stuck connection
// carries nothing either, but its sender does not know that until the liveness check closes it.

import type { VirtualClock } from '@skep/testing/sim/clock.ts'
import type { Random } from '@skep/testing/sim/random.ts'
import { CHANNELS, CONTROL_CHANNEL } from '../consensus/transport/frames/types.ts'
import type { Lines } from './env/lines.ts'
import { Network, RELIABLE_CONDITIONS } from './env/network.ts'
import type { Trace } from './env/trace.ts'
import type { Frame } from './host.ts'
import type { SimulatedProcess } from './process.ts'

/** Interval between reconnection attempts. */
const REDIAL_INTERVAL_MS = 150
/** The mean time after which the TCP transport closes a silent connection. */
const STUCK_CONNECTION_TIMEOUT_MS = 3500
const CLOSING_FRAME: Frame = { channel: null, tcpChannel: CONTROL_CHANNEL, traceFields: [0, 0, 0, 0] }

/** The state of a simulated node that decides whether connections to it work. */
export type NodeConnectionState = {
  readonly startCount: number
  readonly isPermanentlyGone: boolean
  readonly member: SimulatedProcess | null
}

/** A fault of one direction of a link. `messageType` is the type in a message's trace fields. */
export type LinkFault = {
  readonly delayMs?: (messageType: number) => number
  readonly loses?: (messageType: number) => boolean
  /** Returns true if a frame never arrives, so that it blocks the frames behind it on its connection. */
  readonly blocks?: (frame: Frame) => boolean
}

export type ConnectionsOptions = {
  readonly clock: VirtualClock
  readonly random: Random
  readonly trace: Trace
  readonly nodeByNumber: (number: number) => NodeConnectionState
  /** Delivers a message to `member`. */
  readonly deliver: (from: number, to: number, frame: Frame, member: SimulatedProcess) => void
}

export class Connections {
  readonly network: Network<Frame>
  private readonly options: ConnectionsOptions
  /** For each message on an ordered connection, the process that was listening when it was sent. */
  private readonly intendedProcessByFrame = new WeakMap<Frame, SimulatedProcess | null>()
  /** Maps a node's number to the node that runs a copy of its disk and has taken over its address. */
  private readonly addressTakerByOriginalNode = new Map<number, number>()
  private readonly nodesThatHaveSentFrames = new Set<number>()
  /** Connections that are broken and being redialed. */
  private readonly brokenConnectionKeys = new Set<string>()
  private readonly stuckConnectionKeys = new Set<string>()
  private readonly linkFaults = new Set<{ readonly links: ReadonlySet<string>; readonly fault: LinkFault }>()

  constructor(options: ConnectionsOptions) {
    this.options = options
    const { clock, random, trace } = options
    this.network = new Network<Frame>(clock, random, {
      deliver: (from, to, frame) => this.deliverFrame(from, to, frame),
      broken: (from, to, channel) => this.onConnectionBroken(from, to, channel),
      result: (outcome, from, to, frame) => {
        if (outcome === 'waits') trace.recordEvent(from, 'send', to, ...frame.traceFields)
        else if (outcome === 'repeated') trace.recordEvent(from, 'repeated', to, ...frame.traceFields)
        else if (outcome !== 'delivered') trace.recordEvent(from, 'lost', to, ...frame.traceFields)
      },
    })
    this.network.conditions = RELIABLE_CONDITIONS
  }

  /** Sends all further frames over `lines`, each on the connection that the TCP transport would use. */
  useLines(lines: Lines): void {
    this.network.carry = (from, to, { tcpChannel, bytes }, arriveAt) => {
      const { startCount } = this.options.nodeByNumber(to)
      const key = tcpChannel === undefined ? '' : `${this.connectionKey(from, to, tcpChannel)} ${startCount}`
      lines.send(from, to, key, bytes?.length ?? 0, arriveAt)
    }
  }

  /** Tells a node that the process on node `from` has ended. On lines, its last frames arrive before that. */
  notifyOfExit(from: number, to: NodeConnectionState & { readonly nodeNumber: number }): void {
    const { member, nodeNumber } = to
    const { startCount } = this.options.nodeByNumber(from)
    const notify = (): void => member?.transport?.onProcessExit(from, startCount)
    const { network, options } = this
    if (network.carry === null) notify()
    else
      network.carry(from, nodeNumber, CLOSING_FRAME, (ms) =>
        options.clock.after(ms - options.clock.now(), notify),
      )
  }

  /** Adds a fault to each link. Returns a function that removes it. */
  addLinkFault(links: readonly (readonly [from: number, to: number])[], fault: LinkFault): () => void {
    const entry = { links: new Set(links.map((link) => link.join(' '))), fault }
    this.linkFaults.add(entry)
    return () => void this.linkFaults.delete(entry)
  }

  /** Repairs all links. */
  heal(): void {
    this.linkFaults.clear()
    this.network.heal()
    this.network.conditions = RELIABLE_CONDITIONS
  }

  send(from: number, to: number, frame: Frame): void {
    if (!this.passesFaults(from, to, frame)) {
      this.options.trace.recordEvent(from, 'lost', to, ...frame.traceFields)
      return
    }
    const { channel } = frame
    this.nodesThatHaveSentFrames.add(from)
    if (channel === null) this.network.send(from, to, frame)
    else if (this.isConnectionKnownDown(from, to, channel))
      this.options.trace.recordEvent(from, 'lost', to, ...frame.traceFields)
    else {
      this.intendedProcessByFrame.set(frame, this.nodeListeningAtAddressOf(to).member)
      this.network.sendInOrder(from, to, frame, channel)
    }
  }

  /** Applies the faults of a link to a frame. Returns false if the frame is lost. */
  private passesFaults(from: number, to: number, frame: Frame): boolean {
    if (this.linkFaults.size + this.stuckConnectionKeys.size === 0) return true
    const { channel, tcpChannel, traceFields } = frame
    const faults = [...this.linkFaults].flatMap(({ links, fault }) =>
      links.has(`${from} ${to}`) ? fault : [],
    )
    if (tcpChannel !== undefined) {
      const key = this.connectionKey(from, to, tcpChannel)
      if (this.stuckConnectionKeys.has(key)) return false
      if (!this.brokenConnectionKeys.has(key) && faults.some(({ blocks }) => blocks?.(frame))) {
        this.stuckConnectionKeys.add(key)
        this.options.clock.after(STUCK_CONNECTION_TIMEOUT_MS, () => {
          this.stuckConnectionKeys.delete(key)
          if (key === this.connectionKey(from, to, tcpChannel)) this.network.break(from, to, tcpChannel)
        })
        return false
      }
    }
    if (faults.some(({ loses }) => loses?.(traceFields[0]))) {
      if (channel !== null) this.network.break(from, to, channel)
      return false
    }
    const delaysMs = faults.flatMap(({ delayMs }) => delayMs?.(traceFields[0]) ?? [])
    if (delaysMs.length > 0) this.network.stallLink(from, to, Math.max(...delaysMs))
    return true
  }

  /** Returns true if a connection is down and the sender knows it. */
  isConnectionKnownDown(from: number, to: number, channel: number): boolean {
    return (
      this.network.isCut(from, to) ||
      this.nodeListeningAtAddressOf(to).member?.acceptsMemberConnections !== true ||
      this.brokenConnectionKeys.has(this.connectionKey(from, to, channel))
    )
  }

  private connectionKey(from: number, to: number, channel: number): string {
    return `${from} ${this.options.nodeByNumber(from).startCount} ${to} ${channel}`
  }

  /** Routes the address of node `number` to node `by`, as after a network or DNS change. */
  takeOverAddress(number: number, by: number): void {
    this.addressTakerByOriginalNode.set(number, by)
    this.breakAllConnectionsTo(number)
  }

  /** Gives the addresses that node `by` has taken over back to their original nodes. */
  releaseTakenOverAddresses(by: number): void {
    for (const [number, taker] of this.addressTakerByOriginalNode)
      if (taker === by) {
        this.addressTakerByOriginalNode.delete(number)
        this.breakAllConnectionsTo(number)
      }
  }

  /** Returns the node number whose address this node uses. */
  originalOwnerOfNodeAddress(number: number): number {
    return [...this.addressTakerByOriginalNode].find(([, by]) => by === number)?.[0] ?? number
  }

  private breakAllConnectionsTo(to: number): void {
    for (const from of this.nodesThatHaveSentFrames)
      if (from !== to) for (const channel of CHANNELS) this.network.break(from, to, channel)
  }

  nodeListeningAtAddressOf(number: number): NodeConnectionState {
    return this.options.nodeByNumber(this.addressTakerByOriginalNode.get(number) ?? number)
  }

  private deliverFrame(from: number, to: number, frame: Frame): void {
    const at = frame.isResponse === true ? to : (this.addressTakerByOriginalNode.get(to) ?? to)
    const { member } = this.options.nodeByNumber(at)
    const ended =
      member?.acceptsMemberConnections !== true || this.intendedProcessByFrame.get(frame) !== member
    if (frame.channel !== null && ended) {
      this.options.trace.recordEvent(from, 'lost', to, ...frame.traceFields)
      this.network.break(from, to, frame.channel)
    } else if (member !== null) this.options.deliver(from, at, frame, member)
  }

  /** Notifies both ends of a broken connection and starts redialing. */
  private onConnectionBroken(from: number, to: number, channel: number): void {
    const { clock, trace, nodeByNumber } = this.options
    const key = this.connectionKey(from, to, channel)
    if (this.brokenConnectionKeys.has(key)) return
    this.brokenConnectionKeys.add(key)
    trace.recordEvent(from, 'broken', to, channel)
    const { member } = nodeByNumber(from)
    member?.transport?.onConnectionBroken(to, channel)
    this.nodeListeningAtAddressOf(to).member?.transport?.onConnectionBroken(from, channel)
    const dial = (): void => {
      if (member === null || nodeByNumber(from).member !== member || nodeByNumber(to).isPermanentlyGone)
        return
      if (
        this.network.isCut(from, to) ||
        this.nodeListeningAtAddressOf(to).member?.acceptsMemberConnections !== true
      )
        clock.after(REDIAL_INTERVAL_MS, dial)
      else {
        this.brokenConnectionKeys.delete(key)
        trace.recordEvent(from, 'connected', to, channel)
        member.transport?.onReconnected(to, channel)
      }
    }
    clock.after(REDIAL_INTERVAL_MS, dial)
  }
}
