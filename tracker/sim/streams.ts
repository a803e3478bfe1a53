// Snapshot streams between simulated members, using the production stream code over ordered connections that
// can break. Frames that arrive while a chunk is being processed are queued, as in a socket.

import type { FrameWriter } from '../consensus/transport/frame-writer.ts'
import {
  type Frame,
  MAX_FRAME_BYTES,
  STREAM_ACK_FRAME,
  STREAM_BEGIN_FRAME,
  STREAM_CHUNK_FRAME,
  STREAM_END_FRAME,
} from '../consensus/transport/frames/frame.ts'
import type { Rejection } from '../consensus/transport/frames/frame-body.ts'
import { FrameDecoder } from '../consensus/transport/frames/frame-decoder.ts'
import type { OutgoingStream, StreamBegin, StreamSink } from '../consensus/transport/frames/types.ts'
import { IncomingStreams, OutgoingStreams, type StreamConnection } from '../consensus/transport/stream.ts'

/** The incoming streams from one member over one connection. */
type IncomingConnection = {
  readonly streams: IncomingStreams
  readonly decoder: FrameDecoder
  lastQueuedFrameHandled: Promise<void>
  isClosed: boolean
}

export type SnapshotStreamsOptions = {
  readonly writer: FrameWriter
  /** Returns the bulk connection to a member ID, or null if there is none. */
  readonly bulkConnectionTo: (to: number) => StreamConnection | null
  /** Called when an acknowledgement cannot be sent to a member. */
  readonly onAckSendFailed: (member: number) => void
  /** Called for an incoming stream. Returns its sink or a rejection. */
  readonly onIncomingStream: (begin: StreamBegin) => StreamSink | Rejection
}

export function isStreamFrameKind(kind: number): boolean {
  return (
    kind === STREAM_BEGIN_FRAME ||
    kind === STREAM_CHUNK_FRAME ||
    kind === STREAM_END_FRAME ||
    kind === STREAM_ACK_FRAME
  )
}

/** Incoming and outgoing streams by member ID. */
export class SimulatedSnapshotStreams {
  private readonly options: SnapshotStreamsOptions
  private readonly outgoingByMemberId = new Map<number, OutgoingStreams>()
  private readonly incomingByMemberId = new Map<number, IncomingConnection>()

  constructor(options: SnapshotStreamsOptions) {
    this.options = options
  }

  open(to: number, head: Uint8Array, totalBytes: number): OutgoingStream {
    let streams = this.outgoingByMemberId.get(to)
    if (streams === undefined) {
      streams = new OutgoingStreams(this.options.writer, to, () => this.options.bulkConnectionTo(to))
      this.outgoingByMemberId.set(to, streams)
    }
    return streams.open(head, totalBytes)
  }

  hasAcceptedStreamTo(member: number): boolean {
    return this.outgoingByMemberId.get(member)?.hasAcceptedStream === true
  }

  /** Handles a stream frame or acknowledgement. `bytes` is the whole encoded frame. */
  receive(frame: Frame, bytes: Uint8Array): void {
    if (frame.kind === STREAM_ACK_FRAME) this.outgoingByMemberId.get(frame.from)?.handleAck(frame)
    else this.enqueueIncomingFrame(this.getOrCreateIncomingConnection(frame.from), bytes)
  }

  private getOrCreateIncomingConnection(member: number): IncomingConnection {
    const { writer, bulkConnectionTo, onIncomingStream, onAckSendFailed } = this.options
    let incoming = this.incomingByMemberId.get(member)
    if (incoming === undefined) {
      // Acknowledgements use the stream's own connection, so a failure to send one means that it has broken.
      const ackSink = (): StreamConnection => ({
        queueFrame: (...frame) => {
          const sent = bulkConnectionTo(member)?.queueFrame(...frame) ?? false
          if (!sent) onAckSendFailed(member)
          return sent
        },
        flush: () => {},
        flushInPieces: async () => {},
      })
      incoming = {
        streams: new IncomingStreams(writer, ackSink, member, onIncomingStream),
        decoder: new FrameDecoder(MAX_FRAME_BYTES),
        lastQueuedFrameHandled: Promise.resolve(),
        isClosed: false,
      }
      this.incomingByMemberId.set(member, incoming)
    }
    return incoming
  }

  /** Queues a frame behind the earlier ones. */
  private enqueueIncomingFrame(incoming: IncomingConnection, bytes: Uint8Array): void {
    incoming.lastQueuedFrameHandled = incoming.lastQueuedFrameHandled.then(() => {
      if (incoming.isClosed) return
      incoming.decoder.push(bytes)
      const frame = incoming.decoder.nextFrame()
      if (frame === null) throw new Error('received a malformed stream frame')
      return incoming.streams.receive(frame)
    })
  }

  /**
   * Called when `member` rejects this member. If it was sending a stream here, its connection is broken too.
   */
  onRejectedByMember(member: number): void {
    if (this.incomingByMemberId.has(member)) this.options.onAckSendFailed(member)
    this.onConnectionBroken(member)
  }

  /** Called when the connection with a member breaks, in either direction. */
  onConnectionBroken(member: number): void {
    this.outgoingByMemberId.get(member)?.onConnectionLost('the connection broke')
    const incoming = this.incomingByMemberId.get(member)
    if (incoming === undefined) return
    this.incomingByMemberId.delete(member)
    incoming.isClosed = true
    incoming.streams.onConnectionLost('the connection broke')
  }
}
