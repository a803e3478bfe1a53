// Resumable streams over the bulk connection: a begin frame, chunks and an end frame, with acknowledgements
// on the same connection. The owner reopens a broken stream, which continues at the chunk that the receiver
// requests. Chunks must arrive in order, and reading pauses while the receiver processes one.

import type { FramedConnection } from './connection.ts'
import type { FrameSink, FrameWriter } from './frame-writer.ts'
import {
  type Frame,
  HEADER_BYTES,
  MAX_FRAME_BYTES,
  STREAM_ACK,
  STREAM_BEGIN,
  STREAM_CHUNK,
  STREAM_END,
} from './frames/frame.ts'
import {
  decodeStreamAck,
  decodeStreamBegin,
  decodeStreamPart,
  encodeStreamAck,
  encodeStreamBegin,
  encodeStreamPart,
  MAX_STREAM_HEAD_BYTES,
  type Rejection,
  STREAM_COMPLETE,
  STREAM_CONTINUE,
  STREAM_REJECTED,
} from './frames/frame-body.ts'
import type { StreamBegin, StreamOut, StreamSink } from './frames/types.ts'
import { StreamFailed } from './frames/types.ts'

/** The part of a connection that a stream uses. */
export type StreamConnection = FrameSink & Pick<FramedConnection, 'waitUntilBelow'>

/** Maximum size of a chunk. */
const MAX_CHUNK_BYTES = MAX_FRAME_BYTES - HEADER_BYTES - 8
/** A stream's sender waits while at least this many bytes are queued on the connection. */
const HIGH_WATER_BYTES = 1024 * 1024
/** Maximum number of concurrent streams from one member. */
const MAX_STREAMS = 4

type Deferred<T> = { promise: Promise<T>; resolve: (value: T) => void; reject: (error: Error) => void }
const createDeferred = <T>(): Deferred<T> => {
  const s = Promise.withResolvers<T>()
  // Avoid an unhandled rejection. Callers that do not await this promise see the failure elsewhere.
  s.promise.catch(() => {})
  return s
}

type OutgoingStreamState = {
  readonly first: Deferred<number>
  readonly done: Deferred<void>
  failed: StreamFailed | null
}

/**
 * The outgoing streams to one member. `connection` returns its bulk connection, or null while that is down.
 */
export class OutgoingStreams {
  private readonly writer: FrameWriter
  private readonly member: number
  private readonly connection: () => StreamConnection | null
  private readonly openStreams = new Map<number, OutgoingStreamState>()
  private lastStreamNumber = 0

  constructor(writer: FrameWriter, member: number, connection: () => StreamConnection | null) {
    this.writer = writer
    this.member = member
    this.connection = connection
  }

  open(group: number, head: Uint8Array, totalBytes: number): StreamOut {
    if (head.length > MAX_STREAM_HEAD_BYTES)
      throw new RangeError(
        `a stream header of ${head.length} bytes exceeds the maximum of ${MAX_STREAM_HEAD_BYTES} bytes`,
      )
    const stream = ++this.lastStreamNumber
    const s: OutgoingStreamState = { first: createDeferred(), done: createDeferred(), failed: null }
    const connection = this.connection()
    this.openStreams.set(stream, s)
    const begin = encodeStreamBegin(stream, totalBytes)
    if (
      connection === null ||
      !this.writer.writeUnstamped(connection, STREAM_BEGIN, this.member, head, begin, group)
    )
      this.fail(stream, new StreamFailed('the bulk connection is down'))
    let number = -1
    const part = async (kind: number, body?: Uint8Array): Promise<void> => {
      if (number < 0) number = await s.first.promise
      if (s.failed !== null) throw s.failed
      const prefix = encodeStreamPart(stream, kind === STREAM_CHUNK ? number++ : number)
      if (connection === null || !this.writer.writeUnstamped(connection, kind, this.member, body, prefix))
        throw this.fail(stream, new StreamFailed('the bulk connection is closed or its send queue is full'))
    }
    return {
      first: s.first.promise,
      write: async (chunk) => {
        if (chunk.length > MAX_CHUNK_BYTES)
          throw new RangeError(
            `a stream chunk of ${chunk.length} bytes exceeds the maximum of ${MAX_CHUNK_BYTES} bytes`,
          )
        await part(STREAM_CHUNK, chunk)
        // This threshold is far below the queue limit, so the next chunk fits.
        await connection!.waitUntilBelow(HIGH_WATER_BYTES).catch(() => {})
        if (s.failed !== null) throw s.failed
      },
      end: async () => {
        await part(STREAM_END)
        await s.done.promise
      },
      abort: () => {
        // An end frame with a wrong chunk count signals the abort to the receiver.
        if (connection !== null && this.openStreams.has(stream))
          this.writer.writeUnstamped(
            connection,
            STREAM_END,
            this.member,
            undefined,
            encodeStreamPart(stream, 2 ** 32 - 1),
          )
        this.fail(stream, new StreamFailed('aborted by the sender'))
      },
    }
  }

  /** Handles a STREAM_ACK. */
  handleAck(frame: Frame): void {
    const ack = decodeStreamAck(frame.body)
    const s = ack === null ? undefined : this.openStreams.get(ack.stream)
    if (ack === null || s === undefined) return
    if (ack.status === STREAM_CONTINUE) s.first.resolve(ack.chunk)
    else if (ack.status === STREAM_COMPLETE) {
      s.done.resolve()
      this.openStreams.delete(ack.stream)
    } else {
      this.fail(ack.stream, new StreamFailed(ack.message, true))
    }
  }

  onConnectionLost(reason: string): void {
    for (const stream of [...this.openStreams.keys()]) this.fail(stream, new StreamFailed(reason))
  }

  private fail(stream: number, error: StreamFailed): StreamFailed {
    const s = this.openStreams.get(stream)
    if (s === undefined) return error
    s.failed = error
    s.first.reject(error)
    s.done.reject(error)
    this.openStreams.delete(stream)
    return error
  }
}

type IncomingStreamState = { readonly sink: StreamSink; next: number }

/** The incoming streams of one connection. */
export class IncomingStreams {
  private readonly writer: FrameWriter
  private readonly connection: () => StreamConnection
  private readonly member: number
  private readonly onBegin: (begin: StreamBegin) => StreamSink | Rejection
  private readonly openStreams = new Map<number, IncomingStreamState>()

  constructor(
    writer: FrameWriter,
    connection: () => StreamConnection,
    member: number,
    onBegin: (begin: StreamBegin) => StreamSink | Rejection,
  ) {
    this.writer = writer
    this.connection = connection
    this.member = member
    this.onBegin = onBegin
  }

  /**
   * Handles a stream frame. If it returns a promise, pass no further frame until that resolves. Throws if the
   * frame is malformed.
   */
  receive(frame: Frame): Promise<void> | undefined {
    if (frame.kind === STREAM_BEGIN) {
      this.begin(frame)
      return
    }
    const part = decodeStreamPart(frame.body)
    if (part === null) throw new Error('received a malformed stream frame')
    const r = this.openStreams.get(part.stream)
    // The stream was rejected, and the sender does not know yet.
    if (r === undefined) return
    if (frame.kind === STREAM_END) return this.end(part.stream, r, part.number)
    if (part.number !== r.next) {
      this.reject(part.stream, r, `received stream chunk ${part.number}, expected chunk ${r.next}`)
      return
    }
    r.next++
    return r.sink.write(part.bytes).catch((e: unknown) => this.reject(part.stream, r, messageOf(e)))
  }

  onConnectionLost(reason: string): void {
    for (const r of this.openStreams.values()) r.sink.broken(reason)
    this.openStreams.clear()
  }

  private begin(frame: Frame): void {
    const begin = decodeStreamBegin(frame.body)
    if (begin === null) throw new Error('received a malformed STREAM_BEGIN frame')
    const { stream, totalBytes } = begin
    const head = Uint8Array.from(begin.head)
    const sink: StreamSink | Rejection =
      this.openStreams.size >= MAX_STREAMS
        ? {
            code: 'too many connections',
            message: `the maximum of ${MAX_STREAMS} concurrent streams is reached`,
          }
        : this.onBegin({ group: frame.group, from: frame.from, head, totalBytes })
    if ('message' in sink) {
      this.sendAck(stream, STREAM_REJECTED, 0, sink.message)
      return
    }
    this.openStreams.set(stream, { sink, next: sink.first })
    this.sendAck(stream, STREAM_CONTINUE, sink.first)
  }

  private async end(stream: number, r: IncomingStreamState, chunks: number): Promise<void> {
    if (chunks !== r.next)
      return this.reject(stream, r, `the stream was aborted after ${r.next} of ${chunks} chunks`)
    try {
      await r.sink.end()
      this.openStreams.delete(stream)
      this.sendAck(stream, STREAM_COMPLETE, r.next)
    } catch (error) {
      this.openStreams.delete(stream)
      this.sendAck(stream, STREAM_REJECTED, 0, messageOf(error))
    }
  }

  private reject(stream: number, r: IncomingStreamState, message: string): void {
    if (!this.openStreams.delete(stream)) return
    r.sink.broken(message)
    this.sendAck(stream, STREAM_REJECTED, 0, message)
  }

  private sendAck(stream: number, status: number, chunk: number, message = ''): void {
    const body = encodeStreamAck({ stream, status, chunk, message })
    this.writer.writeUnstamped(this.connection(), STREAM_ACK, this.member, body)
  }
}

const messageOf = (error: unknown): string => (error instanceof Error ? error.message : String(error))
