// One HTTP/2 connection. Node does the framing. This class schedules the requests, passes them to the same
// handlers as HTTP/1.1, and enforces limits on streams, headers, bytes and idle time.

import {
  constants,
  performServerHandshake,
  type ServerHttp2Session,
  type ServerHttp2Stream,
} from 'node:http2'
import type { Socket } from 'node:net'
import type { ClientAddress } from '@skep/wire/net/client-address.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { ConnectionOwner } from './connection-owner.ts'
import { type HttpResponse, headerValue, MAX_RPC_BODY_BYTES, type RequestHead } from './request/messages.ts'
import { REQUEST_ARRIVAL_TIMEOUT_MS, UNREAD_RESPONSE_TIMEOUT_MS } from './request/socket-limits.ts'
import { parseTarget } from './routes.ts'
import {
  type AddressQuota,
  type ConnectionSource,
  SLOW_PATH_REQUEST_WORK_UNITS,
  workUnitsOf,
} from './scheduling.ts'

/** Maximum number of concurrent streams per connection. */
const MAX_STREAMS_PER_CONNECTION = 100
/** Maximum number of header fields per request. */
const MAX_HEADER_FIELDS = 64
const MAX_HEADER_BYTES = 16 * 1024
/** Maximum memory that Node may use for one connection, in MiB. */
const MAX_SESSION_MEMORY_MIB = 2
/** Idle time after which the server sends GOAWAY, in milliseconds. */
const IDLE_TIMEOUT_MS = 60_000
/** Idle timeout when the server is near its connection limit, in milliseconds. */
const IDLE_TIMEOUT_NEAR_CAPACITY_MS = 5000
/** Time limit for a client to close the connection after GOAWAY, in milliseconds. */
const CLOSE_AFTER_GOAWAY_MS = 2000

type Http2Headers = { readonly [name: string]: string | string[] | undefined }
type Http2Exchange = {
  readonly stream: ServerHttp2Stream
  readonly head: RequestHead
  readonly openedAtMs: number
  /** Time at which the request counts as having arrived, once it is scheduled. */
  arrivedAtMs: number
  body: Buffer<ArrayBuffer>
  /** Time at which the response was written, in monotonic milliseconds, or 0 if it has not been written. */
  respondedAtMs: number
  isRequestComplete: boolean
  /** True once the request has all that its handler needs. The rest of its body is discarded. */
  isScheduled: boolean
  /** True if the response body is sent in chunks as they are produced, as for WatchSwarms. */
  isStreamingResponse: boolean
  bufferedBytes: number
}

export class Http2Connection {
  readonly client: ClientAddress
  readonly quota: AddressQuota
  private readonly socket: Socket
  private readonly session: ServerHttp2Session
  readonly isTrustedProxy: boolean
  readonly usesTls: boolean
  readonly inputSinceMs: number
  private readonly owner: ConnectionOwner
  private readonly openExchanges = new Set<Http2Exchange>()
  /** Requests that wait for work budget in a later event loop iteration, oldest first. */
  private deferredExchanges: Http2Exchange[] = []
  private waitingForTimeSlice = false
  private hasSentAnyResponse = false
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
    this.isTrustedProxy = source.isTrustedProxy
    this.usesTls = source.usesTls
    this.inputSinceMs = source.inputSinceMs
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
      settings: { maxConcurrentStreams: MAX_STREAMS_PER_CONNECTION, maxHeaderListSize: MAX_HEADER_BYTES },
      maxHeaderListPairs: MAX_HEADER_FIELDS,
      maxSessionMemory: MAX_SESSION_MEMORY_MIB,
    } as Parameters<typeof performServerHandshake>[1])
    this.session.on('error', () => this.session.destroy())
    this.session.on('close', () => socket.destroy())
    this.session.on('stream', (stream, fields) => this.onStream(stream, fields as Http2Headers))
  }

  get idleSinceMs(): number | null {
    return this.hasSentAnyResponse && this.openExchanges.size === 0 ? this.lastActiveMs : null
  }

  /**
   * Handles a half-close by the client. Complete requests still get responses, and then the connection
   * closes. Incomplete requests and streaming responses are canceled, because they would never end.
   */
  private onHalfClosed(): void {
    for (const { isRequestComplete, isStreamingResponse, stream } of this.openExchanges)
      if (!isRequestComplete || isStreamingResponse) stream.close(constants.NGHTTP2_CANCEL)
    this.closingSinceMs ||= monotonicMs()
    this.session.close()
  }

  private onStream(stream: ServerHttp2Stream, requestHeaders: Http2Headers): void {
    const now = monotonicMs()
    this.lastActiveMs = now
    const exchange: Http2Exchange = {
      stream,
      head: requestHeadOf(requestHeaders),
      openedAtMs: now,
      arrivedAtMs: now,
      body: Buffer.alloc(0),
      respondedAtMs: 0,
      isRequestComplete: false,
      isScheduled: false,
      isStreamingResponse: false,
      bufferedBytes: 0,
    }
    stream.on('error', () => {})
    stream.once('close', () => this.endExchange(exchange))
    if (this.openExchanges.size >= MAX_STREAMS_PER_CONNECTION) {
      stream.close(constants.NGHTTP2_REFUSED_STREAM)
      return
    }
    this.openExchanges.add(exchange)
    stream.on('data', (chunk: Buffer<ArrayBuffer>) => {
      if (exchange.isScheduled) return
      // Keep one byte over the limit to detect an oversized body.
      exchange.body = Buffer.concat([exchange.body, chunk]).subarray(0, MAX_RPC_BODY_BYTES + 1)
      if (exchange.body.length > MAX_RPC_BODY_BYTES) this.schedule(exchange)
    })
    stream.once('end', () => {
      exchange.isRequestComplete = true
      this.schedule(exchange)
    })
    // A client that streams its request may wait for a response before it ends the body.
    if (!stream.endAfterHeaders && !this.owner.router.needsBodyBeforeRouting(exchange.head))
      this.schedule(exchange)
  }

  private schedule(exchange: Http2Exchange): void {
    if (exchange.isScheduled) return
    exchange.isScheduled = true
    exchange.arrivedAtMs = this.owner.stallDetector.arrivalTimeMs(monotonicMs(), this.inputSinceMs)
    this.deferredExchanges.push(exchange)
    if (!this.waitingForTimeSlice) this.runTimeSlice()
  }

  /** Serves as many queued requests as the work budget of this event loop iteration allows. */
  runTimeSlice(): void {
    this.waitingForTimeSlice = false
    const { owner, quota } = this
    while (this.deferredExchanges.length > 0) {
      if (!owner.workBudget.hasBudgetLeftFor(quota)) {
        this.waitingForTimeSlice = true
        owner.deferToNextIteration(this)
        break
      }
      const exchange = this.deferredExchanges.shift()!
      if (this.openExchanges.has(exchange)) this.serve(exchange)
    }
    owner.scheduleIterationEnd()
  }

  private serve(exchange: Http2Exchange): void {
    const { stream, head, body, arrivedAtMs } = exchange
    this.hasSentAnyResponse = true
    const target = headerValue(head.headerFields, ':path')
    this.owner.workBudget.chargeWorkUnits(
      this.quota,
      workUnitsOf(target.length + body.length, 0) + SLOW_PATH_REQUEST_WORK_UNITS,
    )
    const aborter = new AbortController()
    stream.once('close', () => aborter.abort())
    void this.owner.router
      .route({ head, body, source: this, arrivedAtMs, signal: aborter.signal })
      .then((response) =>
        response.body instanceof Uint8Array
          ? this.respond(exchange, response, response.body)
          : this.streamResponse(exchange, response, response.body),
      )
  }

  /** Sends a streaming response. The next chunk is produced only after the previous one has drained. */
  private async streamResponse(
    exchange: Http2Exchange,
    { status, headers, trailer = null }: HttpResponse,
    body: AsyncIterable<Uint8Array>,
  ): Promise<void> {
    const { stream } = exchange
    exchange.isStreamingResponse = true
    // Cancel the streaming response if the connection started closing while the request was being routed.
    if (this.closingSinceMs !== 0) stream.close(constants.NGHTTP2_CANCEL)
    const waitForTrailers = trailer !== null
    if (this.isOpen(exchange)) stream.respond({ ':status': status, ...headers }, { waitForTrailers })
    for await (const chunk of body) {
      if (!this.isOpen(exchange)) return
      this.lastActiveMs = monotonicMs()
      // Start the timeout for unread responses. It runs until the client has read this chunk.
      exchange.respondedAtMs = this.lastActiveMs
      if (!this.countBufferedBytesOrClose(exchange, chunk.length)) return
      if (!stream.write(chunk)) await whenDrained(stream)
      this.owner.tryAddBufferedBytes(-exchange.bufferedBytes)
      exchange.bufferedBytes = 0
      exchange.respondedAtMs = 0
    }
    if (!this.isOpen(exchange)) return
    exchange.respondedAtMs = monotonicMs()
    if (trailer !== null) stream.once('wantTrailers', () => stream.sendTrailers(Object.fromEntries(trailer)))
    stream.end()
  }

  private isOpen(exchange: Http2Exchange): boolean {
    const { stream } = exchange
    return !stream.destroyed && !stream.closed && !this.session.destroyed && this.openExchanges.has(exchange)
  }

  /**
   * Accounts for buffered response bytes. If the global limit is exceeded, closes the connection and returns
   * false.
   */
  private countBufferedBytesOrClose(exchange: Http2Exchange, bytes: number): boolean {
    exchange.bufferedBytes = bytes
    let connectionBytes = 0
    for (const { bufferedBytes } of this.openExchanges) connectionBytes += bufferedBytes
    if (this.owner.tryAddBufferedBytes(bytes, connectionBytes)) return true
    this.owner.httpCounters.bufferLimitExceeded++
    this.session.destroy()
    return false
  }

  private respond(
    exchange: Http2Exchange,
    { status, headers, trailer = null }: HttpResponse,
    body: Uint8Array,
  ): void {
    const { stream, head } = exchange
    if (!this.isOpen(exchange)) return
    this.lastActiveMs = monotonicMs()
    exchange.respondedAtMs = this.lastActiveMs
    if (!this.countBufferedBytesOrClose(exchange, body.length)) return
    if (trailer !== null) stream.once('wantTrailers', () => stream.sendTrailers(Object.fromEntries(trailer)))
    const bodiless = head.method === 'HEAD' || (body.length === 0 && trailer === null)
    stream.respond(
      { ':status': status, ...headers },
      { endStream: bodiless, waitForTrailers: trailer !== null && !bodiless },
    )
    if (!bodiless) stream.end(body)
  }

  private endExchange(exchange: Http2Exchange): void {
    if (this.openExchanges.delete(exchange)) this.owner.tryAddBufferedBytes(-exchange.bufferedBytes)
    exchange.bufferedBytes = 0
  }

  /**
   * Closes streams and the connection if they have timed out. Called once per second. `nearLimit` is true
   * when few connection slots are left.
   */
  closeIfTimedOut(nowMs: number, nearLimit: boolean): void {
    const { owner, session, socket } = this
    if (this.closingSinceMs !== 0) {
      if (nowMs - this.closingSinceMs > CLOSE_AFTER_GOAWAY_MS && this.openExchanges.size === 0)
        socket.destroy()
    }
    for (const exchange of this.openExchanges) {
      if (exchange.respondedAtMs !== 0 && nowMs - exchange.respondedAtMs >= UNREAD_RESPONSE_TIMEOUT_MS) {
        owner.httpCounters.sessionsTimedOut++
        socket.destroy()
        return
      }
      // A canceled stream emits no `close` event if the client is gone before the cancellation is sent.
      if (exchange.stream.closed) {
        if (exchange.respondedAtMs === 0) this.endExchange(exchange)
        continue
      }
      if (exchange.isRequestComplete || nowMs - exchange.openedAtMs < REQUEST_ARRIVAL_TIMEOUT_MS) continue
      owner.httpCounters.streamsTimedOut++
      exchange.stream.close(constants.NGHTTP2_CANCEL)
    }
    if (this.openExchanges.size > 0 || this.closingSinceMs !== 0) return
    const timeoutMs = Math.min(
      this.hasSentAnyResponse ? IDLE_TIMEOUT_MS : REQUEST_ARRIVAL_TIMEOUT_MS,
      nearLimit ? IDLE_TIMEOUT_NEAR_CAPACITY_MS : IDLE_TIMEOUT_MS,
    )
    if (nowMs - this.lastActiveMs < timeoutMs) return
    owner.httpCounters.sessionsTimedOut++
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

function requestHeadOf(headers: Http2Headers): RequestHead {
  const { path, query } = parseTarget(headerText(headers[':path']))
  return {
    httpVersion: '2.0',
    method: headerText(headers[':method']),
    path,
    query,
    host: headerText(headers[':authority'] ?? headers.host),
    headerFields: Object.entries(headers).map(([name, value]) => [name, headerText(value)]),
  }
}

function headerText(value: string | string[] | undefined): string {
  return value === undefined ? '' : typeof value === 'string' ? value : value.join(',')
}

/** Resolves when the stream has drained or closed. */
function whenDrained(stream: ServerHttp2Stream): Promise<void> {
  return new Promise((resolve) => {
    const done = (): void => {
      stream.off('drain', done)
      stream.off('close', done)
      resolve()
    }
    stream.on('drain', done)
    stream.on('close', done)
  })
}
