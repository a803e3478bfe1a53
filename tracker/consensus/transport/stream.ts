// Resumable streams over the bulk connection: a begin frame, chunks and an end frame, with acknowledgements
// on the same connection. The owner reopens a broken stream, which continues at the chunk that the receiver
// requests. Chunks must arrive in order, and reading pauses while the receiver processes one.

import { errorMessageOf } from '@skep/runtime/error-message.ts'
import type { FramedConnection } from './connection.ts'
import type { FrameSink, FrameWriter } from './frame-writer.ts'
import {
  type Frame,
  MAX_BODY_BYTES,
  STREAM_ACK_FRAME,
  STREAM_BEGIN_FRAME,
  STREAM_CHUNK_FRAME,
  STREAM_END_FRAME,
} from './frames/frame.ts'
import {
  decodeStreamAck,
  decodeStreamBegin,
  decodeStreamChunkOrEnd,
  encodeChunkId,
  encodeStreamAck,
  encodeStreamBegin,
  MAX_STREAM_METADATA_BYTES,
  type Rejection,
  STREAM_STATUS_COMPLETE,
  STREAM_STATUS_CONTINUE,
  STREAM_STATUS_REJECTED,
} from './frames/frame-body.ts'
import type { OutgoingStream, StreamBegin, StreamSink } from './frames/types.ts'
import { StreamFailed, unsplit } from './frames/types.ts'

/** The part of a connection that a stream uses. */
export type StreamConnection = FrameSink & Pick<FramedConnection, 'flushInPieces'>

/** Maximum size of a chunk. */
const MAX_CHUNK_BYTES = MAX_BODY_BYTES - 8
/** Maximum number of concurrent streams from one member. */
const MAX_STREAMS_PER_MEMBER = 4

function createDeferred<T>(): PromiseWithResolvers<T> {
  const s = Promise.withResolvers<T>()
  // Avoid an unhandled rejection. Callers that do not await this promise see the failure elsewhere.
  s.promise.catch(() => {})
  return s
}

type OutgoingStreamState = {
  readonly firstNeededChunk: PromiseWithResolvers<number>
  readonly completion: PromiseWithResolvers<void>
  isAccepted: boolean
  failure: StreamFailed | null
}

/**
 * The outgoing streams to one member. `connection` returns its bulk connection, or null while that is down.
 */
export class OutgoingStreams {
  private readonly frameWriter: FrameWriter
  private readonly peerMemberId: number
  private readonly connection: () => StreamConnection | null
  private readonly openStreamsById = new Map<number, OutgoingStreamState>()
  private lastStreamId = 0

  constructor(writer: FrameWriter, member: number, connection: () => StreamConnection | null) {
    this.frameWriter = writer
    this.peerMemberId = member
    this.connection = connection
  }

  /** True while a stream is open whose receiver has responded. */
  get hasAcceptedStream(): boolean {
    return this.openStreamsById.values().some(({ isAccepted }) => isAccepted)
  }

  open(head: Uint8Array, totalBytes: number): OutgoingStream {
    if (head.length > MAX_STREAM_METADATA_BYTES)
      throw new RangeError(
        `stream metadata of ${head.length} bytes exceeds the maximum of ${MAX_STREAM_METADATA_BYTES} bytes`,
      )
    const stream = ++this.lastStreamId
    const s: OutgoingStreamState = {
      firstNeededChunk: createDeferred(),
      completion: createDeferred(),
      isAccepted: false,
      failure: null,
    }
    const connection = this.connection()
    this.openStreamsById.set(stream, s)
    const begin = encodeStreamBegin(stream, totalBytes)
    if (
      connection === null ||
      !this.frameWriter.writeWithoutRaftState(connection, STREAM_BEGIN_FRAME, this.peerMemberId, head, begin)
    )
      this.fail(stream, new StreamFailed('the bulk connection is down'))
    let number = -1
    const queue = (kind: number, body?: Uint8Array): void => {
      if (s.failure !== null) throw s.failure
      const prefix = encodeChunkId(stream, kind === STREAM_CHUNK_FRAME ? number++ : number)
      if (
        connection === null ||
        !this.frameWriter.writeWithoutRaftState(connection, kind, this.peerMemberId, body, prefix)
      )
        throw this.fail(stream, new StreamFailed('the bulk connection is closed or its send queue is full'))
    }
    return {
      firstNeededChunk: s.firstNeededChunk.promise,
      write: async (chunk, split = unsplit) => {
        if (chunk.length > MAX_CHUNK_BYTES)
          throw new RangeError(
            `a stream chunk of ${chunk.length} bytes exceeds the maximum of ${MAX_CHUNK_BYTES} bytes`,
          )
        if (number < 0) number = await s.firstNeededChunk.promise
        // Nothing may be awaited between these two, or the frame would be flushed whole.
        queue(STREAM_CHUNK_FRAME, chunk)
        await connection!.flushInPieces(split)
        if (s.failure !== null) throw s.failure
      },
      end: async () => {
        if (number < 0) number = await s.firstNeededChunk.promise
        queue(STREAM_END_FRAME)
        await s.completion.promise
      },
      abort: () => {
        // An end frame with a wrong chunk count signals the abort to the receiver.
        if (connection !== null && this.openStreamsById.has(stream))
          this.frameWriter.writeWithoutRaftState(
            connection,
            STREAM_END_FRAME,
            this.peerMemberId,
            undefined,
            encodeChunkId(stream, 2 ** 32 - 1),
          )
        this.fail(stream, new StreamFailed('aborted by the sender'))
      },
    }
  }

  /** Handles the receiver's response to a stream: the chunk to start from, completion or rejection. */
  handleAck(frame: Frame): void {
    const ack = decodeStreamAck(frame.body)
    const s = ack === null ? undefined : this.openStreamsById.get(ack.streamId)
    if (ack === null || s === undefined) return
    s.isAccepted = true
    if (ack.status === STREAM_STATUS_CONTINUE) s.firstNeededChunk.resolve(ack.nextChunkNumber)
    else if (ack.status === STREAM_STATUS_COMPLETE) {
      s.completion.resolve()
      this.openStreamsById.delete(ack.streamId)
    } else {
      this.fail(ack.streamId, new StreamFailed(ack.message, true))
    }
  }

  onConnectionLost(reason: string): void {
    for (const stream of [...this.openStreamsById.keys()]) this.fail(stream, new StreamFailed(reason))
  }

  private fail(stream: number, error: StreamFailed): StreamFailed {
    const s = this.openStreamsById.get(stream)
    if (s === undefined) return error
    s.failure = error
    s.firstNeededChunk.reject(error)
    s.completion.reject(error)
    this.openStreamsById.delete(stream)
    return error
  }
}

type IncomingStreamState = { readonly sink: StreamSink; nextChunkNumber: number }

/** The incoming streams of one connection. */
export class IncomingStreams {
  private readonly frameWriter: FrameWriter
  private readonly connection: () => StreamConnection
  private readonly peerMemberId: number
  private readonly onBegin: (begin: StreamBegin) => StreamSink | Rejection
  private readonly openStreamsById = new Map<number, IncomingStreamState>()

  constructor(
    writer: FrameWriter,
    connection: () => StreamConnection,
    member: number,
    onBegin: (begin: StreamBegin) => StreamSink | Rejection,
  ) {
    this.frameWriter = writer
    this.connection = connection
    this.peerMemberId = member
    this.onBegin = onBegin
  }

  /**
   * Handles a stream frame. If it returns a promise, pass no further frame until that resolves. Throws if the
   * frame is malformed.
   */
  receive(frame: Frame): Promise<void> | undefined {
    if (frame.kind === STREAM_BEGIN_FRAME) {
      this.handleBeginFrame(frame)
      return
    }
    const part = decodeStreamChunkOrEnd(frame.body)
    if (part === null) throw new Error('received a malformed stream frame')
    const r = this.openStreamsById.get(part.streamId)
    // Ignore frames of a stream that is no longer open. It was rejected, and the sender does not know yet.
    if (r === undefined) return
    if (frame.kind === STREAM_END_FRAME) return this.end(part.streamId, r, part.number)
    if (part.number !== r.nextChunkNumber) {
      this.reject(
        part.streamId,
        r,
        `received stream chunk ${part.number}, expected chunk ${r.nextChunkNumber}`,
      )
      return
    }
    r.nextChunkNumber++
    return r.sink.write(part.bytes).catch((e: unknown) => this.reject(part.streamId, r, errorMessageOf(e)))
  }

  onConnectionLost(reason: string): void {
    for (const r of this.openStreamsById.values()) r.sink.onStreamBroken(reason)
    this.openStreamsById.clear()
  }

  private handleBeginFrame(frame: Frame): void {
    const begin = decodeStreamBegin(frame.body)
    if (begin === null) throw new Error('received a malformed STREAM_BEGIN frame')
    const { streamId, totalBytes } = begin
    const streamMetadata = Uint8Array.from(begin.streamMetadata)
    const sink: StreamSink | Rejection =
      this.openStreamsById.size >= MAX_STREAMS_PER_MEMBER
        ? {
            code: 'too many connections',
            message: `the maximum of ${MAX_STREAMS_PER_MEMBER} concurrent streams is reached`,
          }
        : this.onBegin({ from: frame.from, streamMetadata, totalBytes })
    if ('message' in sink) {
      this.sendAck(streamId, STREAM_STATUS_REJECTED, 0, sink.message)
      return
    }
    this.openStreamsById.set(streamId, { sink, nextChunkNumber: sink.firstNeededChunk })
    this.sendAck(streamId, STREAM_STATUS_CONTINUE, sink.firstNeededChunk)
  }

  private async end(stream: number, r: IncomingStreamState, chunks: number): Promise<void> {
    if (chunks !== r.nextChunkNumber)
      return this.reject(stream, r, `the stream was aborted after ${r.nextChunkNumber} of ${chunks} chunks`)
    try {
      await r.sink.end()
      this.openStreamsById.delete(stream)
      this.sendAck(stream, STREAM_STATUS_COMPLETE, r.nextChunkNumber)
    } catch (error) {
      this.openStreamsById.delete(stream)
      this.sendAck(stream, STREAM_STATUS_REJECTED, 0, errorMessageOf(error))
    }
  }

  private reject(stream: number, r: IncomingStreamState, message: string): void {
    if (!this.openStreamsById.delete(stream)) return
    r.sink.onStreamBroken(message)
    this.sendAck(stream, STREAM_STATUS_REJECTED, 0, message)
  }

  private sendAck(streamId: number, status: number, nextChunkNumber: number, message = ''): void {
    const body = encodeStreamAck({ streamId, status, nextChunkNumber, message })
    this.frameWriter.writeWithoutRaftState(this.connection(), STREAM_ACK_FRAME, this.peerMemberId, body)
  }
}
