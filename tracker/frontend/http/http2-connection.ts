// One HTTP/2 connection. Node does the framing. This class schedules the requests, passes them to the same
// handlers as HTTP/1.1, and enforces limits on streams, headers, bytes and idle time.

import {
  constants,
  performServerHandshake,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2'
import type { Socket } from 'node:net'
import { monotonicMs } from '../../threads/state.ts'
import type { ClientAddress } from './common/address.ts'
import { type HttpResponse, MAX_CALL_BYTES, type RequestHead } from './common/messages.ts'
import {
  type AddressQuota,
  type ConnectionSource,
  SLOW_PATH_WORK_UNITS,
  workUnitsOf,
} from './common/scheduling.ts'
import type { ConnectionOwner } from './connection-owner.ts'
import { parseTarget } from './routes.ts'

/** Maximum number of concurrent streams per connection. */
const MAX_STREAMS = 100
/** Maximum number of header fields per request. */
const MAX_HEADER_FIELDS = 64
const MAX_HEADER_BYTES = 16 * 1024
/** Maximum memory that Node may use for one connection, in MiB. */
const MAX_SESSION_MIB = 2
/** Time limit for the first request, and for any request to arrive completely, in milliseconds. */
const FIRST_REQUEST_TIMEOUT_MS = 10_000
/** Idle time after which the server sends GOAWAY, in milliseconds. */
const IDLE_TIMEOUT_MS = 60_000
/** Idle timeout when the server is near its connection limit, in milliseconds. */
const NEAR_LIMIT_IDLE_MS = 5000
/** Time limit for a client to read a response, in milliseconds. */
const UNREAD_RESPONSE_TIMEOUT_MS = 30_000
/** Time limit for a client to close the connection after GOAWAY, in milliseconds. */
const CLOSE_TIMEOUT_MS = 2000

type Fields = { readonly [name: string]: string | string[] | undefined }
type Exchange = {
  readonly stream: ServerHttp2Stream
  readonly fields: Fields
  readonly sinceMs: number
  body: Buffer<ArrayBuffer>
  /** Time at which the response was written, in monotonic milliseconds, or 0 if it has not been written. */
  respondedMs: number
  complete: boolean
  /** True if the response body is sent in chunks as they are produced, as for WatchSwarms. */
  streaming: boolean
  bufferedBytes: number
}

export class Http2Connection {
  readonly client: ClientAddress
  readonly quota: AddressQuota
  private readonly socket: Socket
  private readonly session: ServerHttp2Session
  readonly trusted: boolean
  readonly secure: boolean
  private readonly owner: ConnectionOwner
  private readonly openExchanges = new Set<Exchange>()
  /** Complete requests that wait for their time slice, in order. */
  private waitingExchanges: Exchange[] = []
  private waitingForTimeSlice = false
  private hasResponded = false
  private lastActiveMs: number
  private closingSinceMs = 0

  /** Starts HTTP/2 on the socket. `first` is the input already read from it, with one character per byte. */
  constructor(
    socket: Socket,
    first: string,
    source: ConnectionSource,
    owner: ConnectionOwner,
    nowMs: number,
  ) {
    this.client = source.client
    this.quota = source.quota
    this.trusted = source.trusted
    this.secure = source.secure
    this.owner = owner
    this.lastActiveMs = nowMs
    socket.unshift(Buffer.from(first, 'latin1'))
    socket.on('error', () => socket.destroy())
    this.socket = socket
    socket.once('end', () => this.onHalfClosed())
    socket.once('close', () => {
      for (const exchange of this.openExchanges) this.endExchange(exchange)
      owner.onClosed(this)
    })
    this.session = performServerHandshake(socket, {
      settings: { maxConcurrentStreams: MAX_STREAMS, maxHeaderListSize: MAX_HEADER_BYTES },
      maxHeaderListPairs: MAX_HEADER_FIELDS,
      maxSessionMemory: MAX_SESSION_MIB,
    } as Parameters<typeof performServerHandshake>[1])
    this.session.on('error', () => this.session.destroy())
    this.session.on('close', () => socket.destroy())
    this.session.on('stream', (stream, fields) => this.onStream(stream, fields as Fields))
  }

  /**
   * Handles a half-close by the client. Complete requests still get responses, and then the connection
   * closes. Incomplete requests and streaming responses are canceled, because they would never end.
   */
  private onHalfClosed(): void {
    for (const { complete, streaming, stream } of this.openExchanges)
      if (!complete || streaming) stream.close(constants.NGHTTP2_CANCEL)
    this.closingSinceMs ||= monotonicMs()
    this.session.close()
  }

  private onStream(stream: ServerHttp2Stream, fields: Fields): void {
    const now = monotonicMs()
    this.lastActiveMs = now
    const exchange: Exchange = {
      stream,
      fields,
      sinceMs: now,
      body: Buffer.alloc(0),
      respondedMs: 0,
      complete: false,
      streaming: false,
      bufferedBytes: 0,
    }
    stream.on('error', () => {})
    stream.once('close', () => this.endExchange(exchange))
    if (this.openExchanges.size >= MAX_STREAMS) {
      stream.close(constants.NGHTTP2_REFUSED_STREAM)
      return
    }
    this.openExchanges.add(exchange)
    stream.on('data', (chunk: Buffer<ArrayBuffer>) => {
      // Keep one byte over the limit to detect an oversized body, and discard the rest.
      if (exchange.body.length <= MAX_CALL_BYTES)
        exchange.body = Buffer.concat([exchange.body, chunk]).subarray(0, MAX_CALL_BYTES + 1)
      if (exchange.body.length > MAX_CALL_BYTES) this.onRequestComplete(exchange)
    })
    stream.once('end', () => this.onRequestComplete(exchange))
  }

  private onRequestComplete(exchange: Exchange): void {
    if (exchange.complete) return
    exchange.complete = true
    this.waitingExchanges.push(exchange)
    if (!this.waitingForTimeSlice) this.runTimeSlice()
  }

  /** Serves as many waiting requests as the current time slice allows. */
  runTimeSlice(): void {
    this.waitingForTimeSlice = false
    const { owner, quota } = this
    while (this.waitingExchanges.length > 0) {
      if (!owner.budget.hasRoomFor(quota)) {
        this.waitingForTimeSlice = true
        owner.defer(this)
        break
      }
      const exchange = this.waitingExchanges.shift()!
      if (this.openExchanges.has(exchange)) this.serve(exchange)
    }
    owner.scheduleFlush()
  }

  private serve(exchange: Exchange): void {
    const { stream, fields, body } = exchange
    this.hasResponded = true
    const target = headerText(fields[':path'])
    this.owner.budget.charge(this.quota, workUnitsOf(target.length + body.length, 0) + SLOW_PATH_WORK_UNITS)
    const { path, query } = parseTarget(target)
    const head: RequestHead = {
      httpVersion: '2.0',
      method: headerText(fields[':method']),
      path,
      query,
      host: headerText(fields[':authority'] ?? fields.host),
      fields: Object.entries(fields).map(([name, value]) => [name, headerText(value)]),
    }
    const aborter = new AbortController()
    stream.once('close', () => aborter.abort())
    void this.owner.router
      .route({ head, body, source: this, signal: aborter.signal })
      .then((response) =>
        response.body instanceof Uint8Array
          ? this.respond(exchange, response, response.body)
          : this.streamResponse(exchange, response, response.body),
      )
  }

  /** Sends a streaming response. The next chunk is produced only after the previous one has drained. */
  private async streamResponse(
    exchange: Exchange,
    { status, headers, trailer = null }: HttpResponse,
    body: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const { stream } = exchange
    exchange.streaming = true
    // Cancel the streaming response if the connection started closing while the request was being routed.
    if (this.closingSinceMs !== 0) stream.close(constants.NGHTTP2_CANCEL)
    const waitForTrailers = trailer !== null
    if (this.isOpen(exchange)) stream.respond({ ':status': status, ...headers }, { waitForTrailers })
    for await (const chunk of body) {
      if (!this.isOpen(exchange)) return
      this.lastActiveMs = monotonicMs()
      // Until it drains, the chunk counts as an unread response for the timeout.
      exchange.respondedMs = this.lastActiveMs
      if (!this.trackBuffered(exchange, chunk.length)) return
      if (!stream.write(chunk)) await whenDrained(stream)
      this.owner.trackBuffered(-exchange.bufferedBytes)
      exchange.bufferedBytes = 0
      exchange.respondedMs = 0
    }
    if (!this.isOpen(exchange)) return
    exchange.respondedMs = monotonicMs()
    if (trailer !== null) stream.once('wantTrailers', () => stream.sendTrailers(Object.fromEntries(trailer)))
    stream.end()
  }

  private isOpen(exchange: Exchange): boolean {
    const { stream } = exchange
    return !stream.destroyed && !stream.closed && !this.session.destroyed && this.openExchanges.has(exchange)
  }

  /**
   * Accounts for buffered response bytes. If the global limit is exceeded, closes the connection and returns
   * false.
   */
  private trackBuffered(exchange: Exchange, bytes: number): boolean {
    exchange.bufferedBytes = bytes
    if (this.owner.trackBuffered(bytes)) return true
    this.owner.counts.bufferLimitExceeded++
    this.session.destroy()
    return false
  }

  private respond(
    exchange: Exchange,
    { status, headers, trailer = null }: HttpResponse,
    body: Uint8Array,
  ): void {
    const { stream, fields } = exchange
    if (!this.isOpen(exchange)) return
    this.lastActiveMs = monotonicMs()
    exchange.respondedMs = this.lastActiveMs
    if (!this.trackBuffered(exchange, body.length)) return
    // Discard any request body that is still arriving.
    stream.resume()
    if (trailer !== null) stream.once('wantTrailers', () => stream.sendTrailers(Object.fromEntries(trailer)))
    const bodiless = fields[':method'] === 'HEAD' || (body.length === 0 && trailer === null)
    stream.respond(
      { ':status': status, ...headers },
      { endStream: bodiless, waitForTrailers: trailer !== null && !bodiless },
    )
    if (!bodiless) stream.end(body)
  }

  private endExchange(exchange: Exchange): void {
    if (this.openExchanges.delete(exchange)) this.owner.trackBuffered(-exchange.bufferedBytes)
    exchange.bufferedBytes = 0
  }

  /**
   * Closes streams and the connection if they have timed out. Called once per second. `nearLimit` is true
   * when few connection slots are left.
   */
  sweep(nowMs: number, nearLimit: boolean): void {
    const { owner, session, socket } = this
    if (this.closingSinceMs !== 0) {
      if (nowMs - this.closingSinceMs > CLOSE_TIMEOUT_MS && this.openExchanges.size === 0) socket.destroy()
    }
    for (const exchange of this.openExchanges) {
      if (exchange.respondedMs !== 0) {
        if (nowMs - exchange.respondedMs < UNREAD_RESPONSE_TIMEOUT_MS) continue
        owner.counts.sessionsTimedOut++
        socket.destroy()
        return
      }
      if (exchange.complete || nowMs - exchange.sinceMs < FIRST_REQUEST_TIMEOUT_MS) continue
      owner.counts.streamsTimedOut++
      exchange.stream.close(constants.NGHTTP2_CANCEL)
    }
    if (this.openExchanges.size > 0 || this.closingSinceMs !== 0) return
    const timeoutMs = Math.min(
      this.hasResponded ? IDLE_TIMEOUT_MS : FIRST_REQUEST_TIMEOUT_MS,
      nearLimit ? NEAR_LIMIT_IDLE_MS : IDLE_TIMEOUT_MS,
    )
    if (nowMs - this.lastActiveMs < timeoutMs) return
    owner.counts.sessionsTimedOut++
    this.closingSinceMs = nowMs
    session.close()
  }

  /** Stops accepting streams. The connection closes after the last response. */
  shutdown(): void {
    this.session.close()
  }

  close(): void {
    this.socket.destroy()
  }
}

const headerText = (value: string | string[] | undefined): string =>
  value === undefined ? '' : typeof value === 'string' ? value : value.join(',')

/** Resolves when the stream has drained or closed. */
const whenDrained = (stream: ServerHttp2Stream): Promise<void> =>
  new Promise((resolve) => {
    const done = (): void => {
      stream.off('drain', done)
      stream.off('close', done)
      resolve()
    }
    stream.on('drain', done)
    stream.on('close', done)
  })
