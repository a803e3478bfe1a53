// A framed connection over one socket, with coalesced writes, frame decoding and traffic counters. Both the
// dialing and the accepting side use it.

import type { Socket } from 'node:net'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { type BaseHeaderFields, type Frame, MAX_BODY_BYTES, type RaftHeaderFields } from './frames/frame.ts'
import { FrameDecoder } from './frames/frame-decoder.ts'
import { type CoalescedWrite, Outbox } from './outbox.ts'

/** Maximum size of a body, and of the send queue, before the other side has identified itself. */
export const MAX_HANDSHAKE_BODY_BYTES = 64 * 1024

/** Traffic counters of one member, over all its connections. */
export type TrafficCounters = {
  sentFrames: number
  sentBytes: number
  writes: number
  receivedFrames: number
  receivedBytes: number
}

export function newTrafficCounters(): TrafficCounters {
  return {
    sentFrames: 0,
    sentBytes: 0,
    writes: 0,
    receivedFrames: 0,
    receivedBytes: 0,
  }
}

export type ConnectionEvents = {
  /**
   * Handles a frame. If it returns a promise, reading pauses until that resolves, and a rejection closes the
   * connection.
   */
  readonly onFrame: (frame: Frame) => Promise<void> | undefined
  /** Called after all frames of one read are delivered. */
  readonly onReadFinished?: () => void
  /** Called exactly once when the connection closes, whichever side closed it. */
  readonly onClosed: (reason: string) => void
}

type DrainWaiter = {
  readonly thresholdBytes: number
  readonly resolve: () => void
  readonly reject: (e: Error) => void
}

export class FramedConnection {
  readonly socket: Socket
  counters = newTrafficCounters()
  /** Time at which data was last received on this connection. */
  lastReceivedAtMs: number
  lastWriteFinishedAtMs: number
  /** Delay of all writes, set by fault injection. */
  injectedWriteDelayMs = 0
  private readonly outbox = new Outbox(MAX_HANDSHAKE_BODY_BYTES)
  private readonly decoder = new FrameDecoder(MAX_HANDSHAKE_BODY_BYTES)
  private readonly events: ConnectionEvents
  private readonly now: () => number
  private readonly delayedWrites: CoalescedWrite[] = []
  private readonly drainWaiters: DrainWaiter[] = []
  private isOpen = true
  private isFlushingBeforeClose = false
  private isSocketPaused = false
  private closeReason = ''

  constructor(socket: Socket, now: () => number, events: ConnectionEvents) {
    this.socket = socket
    this.now = now
    this.events = events
    this.lastReceivedAtMs = this.lastWriteFinishedAtMs = now()
    socket.setNoDelay(true)
    socket.on('data', (piece: Buffer) => {
      this.receive(piece)
      this.decoder.freeInputBufferIfUnused()
    })
    socket.on('error', (error) => this.close(error.message.trim()))
    socket.on('end', () => this.close('the peer closed the connection'))
    socket.on('close', () => this.close('the connection was closed'))
  }

  get queuedBytes(): number {
    return this.outbox.queuedBytes
  }

  /** True while reading is paused for a frame handler. */
  get isReadPaused(): boolean {
    return this.isSocketPaused
  }

  /** Allows frames of any size, and a send queue of `maxQueuedBytes`, once the other side is trusted. */
  raiseLimits(maxQueuedBytes: number): void {
    this.decoder.maxBodyBytes = MAX_BODY_BYTES
    this.outbox.maxQueuedBytes = maxQueuedBytes
  }

  /** Queues a frame for the next `flush`. Returns false if the connection is closed or the queue is full. */
  queueFrame(
    head: BaseHeaderFields,
    stamp: RaftHeaderFields,
    body: Uint8Array,
    prefix?: Uint8Array,
  ): boolean {
    return this.isOpen && this.outbox.queueFrame(head, stamp, body, prefix)
  }

  flush(): void {
    if (!this.isOpen) return
    const batch = this.outbox.takeCoalescedWrite()
    if (batch === null) return
    if (this.injectedWriteDelayMs === 0 && this.delayedWrites.length === 0) this.write(batch)
    else this.writeAfterInjectedDelay(batch)
  }

  private writeAfterInjectedDelay(batch: CoalescedWrite): void {
    this.delayedWrites.push(batch)
    setTimeout(() => {
      const due = this.delayedWrites.shift()
      if (due !== undefined && this.isOpen) this.write(due)
    }, this.injectedWriteDelayMs)
  }

  /** Resolves when fewer than `bytes` are queued. Rejects if the connection closes. */
  waitUntilQueueBelow(bytes: number): Promise<void> {
    if (!this.isOpen) return Promise.reject(new Error(this.closeReason))
    if (this.queuedBytes < bytes) return Promise.resolve()
    return new Promise((resolve, reject) =>
      this.drainWaiters.push({ thresholdBytes: bytes, resolve, reject }),
    )
  }

  /** Closes the connection and discards queued frames. */
  close(reason: string): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.closeReason = reason
    this.socket.destroy()
    for (const w of this.drainWaiters.splice(0)) w.reject(new Error(reason))
    this.events.onClosed(reason)
  }

  /** Sends the queued frames, then closes. Further input is ignored. */
  flushAndClose(reason: string): void {
    if (!this.isOpen) return
    this.isFlushingBeforeClose = true
    this.flush()
    this.socket.end(() => this.close(reason))
  }

  private write(batch: CoalescedWrite): void {
    this.counters.writes++
    this.counters.sentFrames += batch.frameCount
    this.counters.sentBytes += batch.bytes.length
    this.socket.write(batch.bytes, () => {
      this.outbox.onWriteFinished(batch)
      this.lastWriteFinishedAtMs = this.now()
      if (!this.isOpen) return
      this.flush()
      for (let i = this.drainWaiters.length - 1; i >= 0; i--)
        if (this.queuedBytes < this.drainWaiters[i]!.thresholdBytes)
          this.drainWaiters.splice(i, 1)[0]!.resolve()
    })
  }

  /** Handles input. Only the owner of a socket that emits no `data` events calls this. */
  receive(piece: Uint8Array): void {
    this.counters.receivedBytes += piece.length
    this.lastReceivedAtMs = this.now()
    if (!this.isOpen || this.isFlushingBeforeClose) return
    this.decoder.push(piece)
    this.dispatchFrames()
  }

  private dispatchFrames(): void {
    const { decoder } = this
    for (let f = decoder.nextFrame(); f !== null; f = decoder.nextFrame()) {
      this.counters.receivedFrames++
      const work = this.events.onFrame(f)
      if (work !== undefined) {
        void this.pauseReadingUntilSettled(work)
        return
      }
      if (!this.isOpen || this.isFlushingBeforeClose) return
    }
    if (decoder.error !== null) this.close(`received a malformed frame: ${decoder.error}`)
    else this.events.onReadFinished?.()
  }

  /** Pauses reading until `work` settles, which applies backpressure to the sender. */
  private async pauseReadingUntilSettled(work: Promise<void>): Promise<void> {
    this.socket.pause()
    this.isSocketPaused = true
    try {
      await work
    } catch (error) {
      this.close(errorMessageOf(error))
    }
    this.isSocketPaused = false
    if (!this.isOpen || this.isFlushingBeforeClose) return
    this.lastReceivedAtMs = this.now()
    this.dispatchFrames()
    if (!this.isSocketPaused) this.socket.resume()
  }
}
