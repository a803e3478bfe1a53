// Snapshot streams between simulated members, using the production stream code over ordered connections that
// can break. Frames that arrive while a chunk is being processed are queued, as in a socket.

import type { FrameWriter } from '../../replica/transport/frame-writer.ts'
import {
  type Frame,
  MAX_FRAME_BYTES,
  STREAM_ACK,
  STREAM_BEGIN,
  STREAM_CHUNK,
  STREAM_END,
} from '../../replica/transport/frames/frame.ts'
import type { Rejection } from '../../replica/transport/frames/frame-body.ts'
import { FrameDecoder } from '../../replica/transport/frames/frame-decoder.ts'
import type { StreamBegin, StreamOut, StreamSink } from '../../replica/transport/frames/types.ts'
import { IncomingStreams, OutgoingStreams, type StreamConnection } from '../../replica/transport/stream.ts'

/** The incoming streams from one member over one connection. */
type IncomingConnection = {
  readonly streams: IncomingStreams
  readonly decoder: FrameDecoder
  tail: Promise<void>
  finished: boolean
}

export type StreamsOptions = {
  readonly writer: FrameWriter
  /** Returns the bulk connection to a member ID, or null if there is none. */
  readonly wire: (to: number) => StreamConnection | null
  /** Called when an acknowledgement cannot be sent to a member. */
  readonly onAckFailed: (member: number) => void
  /** Called for an incoming stream. Returns its sink or a rejection. */
  readonly onBegin: (begin: StreamBegin) => StreamSink | Rejection
}

export const isStreamFrameKind = (kind: number): boolean =>
  kind === STREAM_BEGIN || kind === STREAM_CHUNK || kind === STREAM_END || kind === STREAM_ACK

/** Incoming and outgoing streams by member ID. */
export class Streams {
  private readonly options: StreamsOptions
  private readonly outgoing = new Map<number, OutgoingStreams>()
  private readonly incoming = new Map<number, IncomingConnection>()

  constructor(options: StreamsOptions) {
    this.options = options
  }

  open(to: number, group: number, head: Uint8Array, totalBytes: number): StreamOut {
    let streams = this.outgoing.get(to)
    if (streams === undefined) {
      streams = new OutgoingStreams(this.options.writer, to, () => this.options.wire(to))
      this.outgoing.set(to, streams)
    }
    return streams.open(group, head, totalBytes)
  }

  /** Handles a stream frame or acknowledgement. `bytes` is the whole encoded frame. */
  receive(frame: Frame, bytes: Uint8Array): void {
    if (frame.kind === STREAM_ACK) this.outgoing.get(frame.from)?.handleAck(frame)
    else this.enqueue(this.incomingFrom(frame.from), bytes)
  }

  private incomingFrom(member: number): IncomingConnection {
    const { writer, wire, onBegin, onAckFailed } = this.options
    let incoming = this.incoming.get(member)
    if (incoming === undefined) {
      // Acknowledgements use the stream's own connection, so a failure to send one means that it has broken.
      const ackSink = (): StreamConnection => ({
        push: (...frame) => {
          const sent = wire(member)?.push(...frame) ?? false
          if (!sent) onAckFailed(member)
          return sent
        },
        flush: () => {},
        waitUntilBelow: () => Promise.resolve(),
      })
      incoming = {
        streams: new IncomingStreams(writer, ackSink, member, onBegin),
        decoder: new FrameDecoder(MAX_FRAME_BYTES),
        tail: Promise.resolve(),
        finished: false,
      }
      this.incoming.set(member, incoming)
    }
    return incoming
  }

  /** Queues a frame behind the earlier ones. */
  private enqueue(incoming: IncomingConnection, bytes: Uint8Array): void {
    incoming.tail = incoming.tail.then(() => {
      if (incoming.finished) return
      incoming.decoder.push(bytes)
      const frame = incoming.decoder.next()
      if (frame === null) throw new Error('received a malformed stream frame')
      return incoming.streams.receive(frame)
    })
  }

  /**
   * Called when `member` rejects this member. If it was sending a stream here, its connection is broken too.
   */
  onRejected(member: number): void {
    if (this.incoming.has(member)) this.options.onAckFailed(member)
    this.broken(member)
  }

  /** Called when the connection with a member breaks, in either direction. */
  broken(member: number): void {
    this.outgoing.get(member)?.onConnectionLost('the connection broke')
    const incoming = this.incoming.get(member)
    if (incoming === undefined) return
    this.incoming.delete(member)
    incoming.finished = true
    incoming.streams.onConnectionLost('the connection broke')
  }
}
