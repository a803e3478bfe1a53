// A framed connection over one socket, with coalesced writes, frame decoding and traffic counters. Both the
// dialing and the accepting side use it.

import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import { errorMessageOf } from '@skep/runtime/error-message.ts'
import { type BaseHeaderFields, type Frame, MAX_BODY_BYTES, type RaftHeaderFields } from './frames/frame.ts'
import { FrameDecoder } from './frames/frame-decoder.ts'
import { type Split, unsplit } from './frames/types.ts'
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
  /** The writes that are delayed or split, and those behind them. They run one at a time. */
  private slowWriteCount = 0
  private lastSlowWrite = Promise.resolve()
  private isOpen = true
  private isFlushingBeforeClose = false
  private isSocketPaused = false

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
    const batch = this.takeBatch()
    if (batch === null) return
    if (this.injectedWriteDelayMs > 0 || this.slowWriteCount > 0) void this.writeSlowly(batch, unsplit)
    else this.socket.write(batch.bytes, () => this.onWriteFinished(batch))
  }

  /**
   * Like `flush`, but writes the pieces that `split` yields, while later frames wait. Resolves when the
   * socket has taken the last piece, or the connection has closed.
   */
  async flushInPieces(split: Split): Promise<void> {
    const batch = this.takeBatch(Number.POSITIVE_INFINITY)
    if (batch !== null) await this.writeSlowly(batch, split)
  }

  private writeSlowly(batch: CoalescedWrite, split: Split): Promise<void> {
    const delay = this.injectedWriteDelayMs > 0 && sleep(this.injectedWriteDelayMs)
    this.slowWriteCount++
    return (this.lastSlowWrite = Promise.all([this.lastSlowWrite, delay]).then(async () => {
      for await (const piece of split(batch.bytes)) {
        if (!this.isOpen) return
        await new Promise((resolve) => this.socket.write(piece, resolve))
        this.lastWriteFinishedAtMs = this.now()
      }
      this.slowWriteCount--
      this.onWriteFinished(batch)
    }))
  }

  /** Closes the connection and discards queued frames. */
  close(reason: string): void {
    if (!this.isOpen) return
    this.isOpen = false
    this.socket.destroy()
    this.events.onClosed(reason)
  }

  /** Sends the queued frames, then closes. Further input is ignored. */
  flushAndClose(reason: string): void {
    if (!this.isOpen) return
    this.isFlushingBeforeClose = true
    this.flush()
    this.socket.end(() => this.close(reason))
  }

  private takeBatch(maxUnflushedBytes?: number): CoalescedWrite | null {
    const batch = this.outbox.takeCoalescedWrite(maxUnflushedBytes)
    if (batch === null) return null
    this.counters.writes++
    this.counters.sentFrames += batch.frameCount
    this.counters.sentBytes += batch.bytes.length
    return batch
  }

  private onWriteFinished(batch: CoalescedWrite): void {
    this.outbox.onWriteFinished(batch)
    this.lastWriteFinishedAtMs = this.now()
    this.flush()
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
