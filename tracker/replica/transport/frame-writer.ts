// Writes this replica's frames. Fills in the header's identity, timestamp and Raft state, and flushes the
// frames of one loop iteration together.

import type { FramedConnection } from './connection.ts'
import type { WireClock } from './frames/echo.ts'
import { clusterDigest, type Head, newStamp } from './frames/frame.ts'
import type { LocalIdentity, Receiver } from './frames/types.ts'

/** The part of a connection that the writer uses. */
export type FrameSink = Pick<FramedConnection, 'push' | 'flush'>

const EMPTY: Uint8Array = new Uint8Array(0)
/** The empty Raft state in the header of frames that do not belong to a Raft group. */
const BLANK_STAMP = newStamp()

export class FrameWriter {
  private readonly clock: WireClock
  private readonly now: () => number
  private readonly receiver: Pick<Receiver, 'stamp'>
  private readonly head: Head = {
    kind: 0,
    maxClusterVersion: 0,
    clusterHigh: 0,
    clusterLow: 0,
    from: 0,
    to: 0,
    group: 0,
    sentUs: 0,
  }
  private readonly stamp = newStamp()
  private readonly pongStamp = newStamp()
  private readonly unflushedSinks = new Set<FrameSink>()
  private flushing = false
  self: LocalIdentity
  /**
   * Number of dials so far, to all members. Receivers use it to recognize this process's newest connection.
   */
  dialCount = 0
  /** This replica's certificate-only port, advertised in each hello, or 0 for none. */
  tlsPort = 0

  constructor(self: LocalIdentity, clock: WireClock, now: () => number, receiver: Pick<Receiver, 'stamp'>) {
    this.self = self
    this.clock = clock
    this.now = now
    this.receiver = receiver
    this.identify(self)
  }

  identify(self: LocalIdentity): void {
    const { high, low } = clusterDigest(self.clusterId)
    this.self = self
    this.head.clusterHigh = high
    this.head.clusterLow = low
    this.head.from = self.id
    this.head.maxClusterVersion = self.maxClusterVersion
  }

  /** Writes a frame with the group's current Raft state. Returns false if the queue is full. */
  writeStamped(
    connection: FrameSink,
    kind: number,
    group: number,
    to: number,
    body = EMPTY,
    prefix = EMPTY,
  ): boolean {
    this.receiver.stamp(group, to, this.stamp)
    return this.push(connection, kind, group, to, this.stamp, body, prefix)
  }

  /** Writes a frame without Raft state, for connection control or streams. */
  writeUnstamped(
    connection: FrameSink,
    kind: number,
    to: number,
    body = EMPTY,
    prefix = EMPTY,
    group = 0,
  ): boolean {
    return this.push(connection, kind, group, to, BLANK_STAMP, body, prefix)
  }

  /** Writes a frame that echoes the recipient's timestamp. */
  writeEcho(connection: FrameSink, kind: number, to: number, sentUs: number): boolean {
    this.pongStamp.echoUs = sentUs
    return this.push(connection, kind, 0, to, this.pongStamp, EMPTY, EMPTY)
  }

  /** Flushes all frames written since the last flush, with one write per connection. */
  flush(): void {
    for (const connection of this.unflushedSinks) connection.flush()
    this.unflushedSinks.clear()
  }

  private push(
    connection: FrameSink,
    kind: number,
    group: number,
    to: number,
    stamp: typeof BLANK_STAMP,
    body: Uint8Array,
    prefix: Uint8Array,
  ): boolean {
    const { head } = this
    head.kind = kind
    head.group = group
    head.to = to
    head.sentUs = this.clock.toWire(this.now())
    if (!connection.push(head, stamp, body, prefix)) return false
    this.unflushedSinks.add(connection)
    if (!this.flushing) {
      // Flush in a microtask, in case the caller does not.
      this.flushing = true
      queueMicrotask(() => {
        this.flushing = false
        this.flush()
      })
    }
    return true
  }
}
