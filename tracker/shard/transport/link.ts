// A link is an authenticated connection from a replica to the replica port of another shard's replica. It
// begins with a query frame that names the deployment, and then carries the frames below. The dialing side
// sends pings and forwarded requests, and opens channels.
//
// A frame is three little-endian 32-bit words (body length in bytes, kind, channel ID) and the body, padded
// to a multiple of four bytes.

import type { FramedConnection } from '../../replica/transport/connection.ts'
import {
  type ChannelRouter,
  CLOSE_CHANNEL,
  MAX_MESSAGE_BYTES,
  Multiplexer,
  OPEN_CHANNEL,
} from './channels.ts'

/**
 * The frame kinds that follow those of a multiplexer (channels.ts). A ping's body is the deployment ID as 32
 * hex digits, or empty while the sender does not know it.
 */
export const PING = 4
/** The body is the replica's shard (word 0), 1 if it serves requests (word 1), and its clock (word 2). */
export const PONG = 5
/** The bodies of these two kinds are consecutive records (forward/records.ts). */
export const REQUESTS = 6
export const RESPONSES = 7

const HEADER_BYTES = 12
const INITIAL_BUFFER_BYTES = 128 * 1024
const MAX_REUSED_BYTES = 512 * 1024
/** A link is closed if more output than this waits for the other side to read it. */
const MAX_QUEUED_BYTES = 2 * MAX_MESSAGE_BYTES

const paddedLength = (bytes: number): number => (bytes + 3) & ~3

export type LinkHandlers = {
  /** Handles a frame that belongs to no channel. Its body is words[at..end), valid only during the call. */
  readonly onFrame: (link: Link, kind: number, words: Int32Array, at: number, end: number) => void
  readonly onChannel: ChannelRouter
}

/** The parts of a connection that a link uses. */
export type LinkConnection = Pick<FramedConnection, 'socket' | 'close' | 'takeOverInput'>

export class Link {
  readonly multiplexer: Multiplexer
  private readonly connection: LinkConnection
  private readonly handlers: LinkHandlers
  private input = new Uint8Array(INITIAL_BUFFER_BYTES)
  private inputWords = new Int32Array(this.input.buffer)
  private inputBytes = 0
  private output = Buffer.alloc(0)
  private isCorked = false

  constructor(connection: LinkConnection, handlers: LinkHandlers) {
    this.connection = connection
    this.handlers = handlers
    this.multiplexer = new Multiplexer((kind, id, body) => {
      this.corkUntilNextIteration()
      this.send(kind, body, id)
    }, handlers.onChannel)
    connection.takeOverInput((bytes) => this.receive(bytes))
    connection.socket.once('close', () => this.multiplexer.closeAll('the connection to its replica was lost'))
  }

  get isClosed(): boolean {
    return this.connection.socket.destroyed
  }

  close(reason: string): void {
    this.connection.close(reason)
  }

  /** Copies and sends one frame. */
  send(kind: number, body: Uint8Array, channelId = 0): void {
    const { socket } = this.connection
    if (socket.writableLength > MAX_QUEUED_BYTES) this.close('the other replica does not read')
    if (socket.destroyed) return
    const frame = this.frameBufferOf(HEADER_BYTES + paddedLength(body.length))
    frame.writeInt32LE(0, frame.length - 4)
    frame.writeInt32LE(body.length, 0)
    frame.writeInt32LE(kind, 4)
    frame.writeInt32LE(channelId, 8)
    frame.set(body, HEADER_BYTES)
    socket.write(frame)
  }

  /**
   * Returns a buffer for the next frame, and reuses one if the socket has finished all writes. At tens of
   * megabytes per second, a new buffer for each frame causes constant full garbage collections.
   */
  private frameBufferOf(bytes: number): Buffer {
    if (this.connection.socket.writableLength > 0 || bytes > MAX_REUSED_BYTES)
      return Buffer.allocUnsafe(bytes)
    if (bytes > this.output.length)
      this.output = Buffer.allocUnsafeSlow(Math.min(2 * bytes, MAX_REUSED_BYTES))
    return this.output.subarray(0, bytes)
  }

  sendWords(kind: number, words: Int32Array, count = words.length): void {
    this.send(kind, new Uint8Array(words.buffer, words.byteOffset, count * 4))
  }

  /** Lets the channel frames of one event loop iteration share a write. */
  private corkUntilNextIteration(): void {
    if (this.isCorked) return
    this.isCorked = true
    this.connection.socket.cork()
    setImmediate(() => {
      this.isCorked = false
      this.connection.socket.uncork()
    })
  }

  /** Handles input, which is copied. Call it only for a socket that emits no `data` events. */
  receive(bytes: Uint8Array): void {
    if (this.inputBytes + bytes.length > this.input.length)
      this.resizeInput(2 * (this.inputBytes + bytes.length))
    const { input, inputWords } = this
    input.set(bytes, this.inputBytes)
    this.inputBytes += bytes.length
    let at = 0
    while (at + HEADER_BYTES <= this.inputBytes && !this.isClosed) {
      const length = inputWords[at >> 2]! >>> 0
      const kind = inputWords[(at >> 2) + 1]!
      if (length > MAX_MESSAGE_BYTES || kind < OPEN_CHANNEL || kind > RESPONSES)
        return void this.close('received a malformed frame')
      const body = at + HEADER_BYTES
      if (body + paddedLength(length) > this.inputBytes) break
      if (kind > CLOSE_CHANNEL) this.handlers.onFrame(this, kind, inputWords, body >> 2, (body + length) >> 2)
      else this.receiveChannelFrame(kind, inputWords[(at >> 2) + 2]!, input.slice(body, body + length))
      at = body + paddedLength(length)
    }
    if (at === 0) return
    input.copyWithin(0, at, this.inputBytes)
    this.inputBytes -= at
    if (this.inputBytes === 0 && input.length > 8 * INITIAL_BUFFER_BYTES)
      this.resizeInput(INITIAL_BUFFER_BYTES)
  }

  private receiveChannelFrame(kind: number, channelId: number, body: Uint8Array): void {
    try {
      this.multiplexer.receiveFrame(kind, channelId, body)
    } catch (error) {
      this.close(`received a malformed channel frame: ${(error as Error).message}`)
    }
  }

  private resizeInput(bytes: number): void {
    const input = new Uint8Array(paddedLength(bytes))
    input.set(this.input.subarray(0, this.inputBytes))
    this.input = input
    this.inputWords = new Int32Array(input.buffer)
  }
}
