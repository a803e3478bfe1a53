// One HTTP/1.1 client connection. Requests are processed one at a time and in order. Ordinary tracker
// requests take the fast path (fast-path.ts), and all others go to node:http (http1-exchange.ts). To
// bound memory, reading pauses while the client is not reading responses, while a response is pending, and
// while the connection waits for its next time slice.

import type { Socket } from 'node:net'
import { TLS_HANDSHAKE_BYTE } from '@skep/cli/tls/server-tls.ts'
import { monotonicMs } from '../../threads/state.ts'
import type { Responder } from './announce/pending-request.ts'
import { httpResponse } from './announce/responses.ts'
import type { ClientAddress } from './common/address.ts'
import { errorCallResponse, type HttpResponse, MAX_CALL_BYTES, toHttpResponse } from './common/messages.ts'
import {
  type AddressQuota,
  CONNECTION_WORK_UNITS,
  type ConnectionSource,
  SLOW_PATH_WORK_UNITS,
  workUnitsOf,
} from './common/scheduling.ts'
import type { ConnectionOwner, UpgradeTarget } from './connection-owner.ts'
import { MAX_HEAD_BYTES } from './fast-path.ts'
import { Http1Exchange, isIncompleteHead } from './http1-exchange.ts'
import { MAX_UNSENT_BYTES } from './listeners.ts'
import { isWebSocket } from './websocket-upgrade.ts'

/** Responses to pipelined requests are flushed when they reach this many bytes. */
const RESPONSE_FLUSH_BYTES = 32 * 1024
/**
 * Maximum number of bytes read and discarded after the last response. Draining avoids a TCP reset that could
 * discard the response.
 */
const MAX_LINGER_BYTES = 1024 * 1024

/**
 * Time limit for a new connection to send something, and for a request to arrive completely, in milliseconds.
 */
const FIRST_REQUEST_TIMEOUT_MS = 10_000
/** Idle timeout between requests, in milliseconds. */
const KEEP_ALIVE_MS = 60_000
/** Idle timeout when the server is near its connection limit, in milliseconds. */
const NEAR_LIMIT_IDLE_MS = 5000
/** Time limit for a client to read its responses, in milliseconds. */
const UNREAD_RESPONSE_TIMEOUT_MS = 30_000
/** Time limit for a client to close its side after the last response, in milliseconds. */
const LINGER_MS = 2000

export class Http1Connection implements Responder, ConnectionSource {
  disconnected = false
  readonly codec = null
  readonly trusted: boolean
  readonly client: ClientAddress
  readonly quota: AddressQuota
  readonly secure: boolean
  /** True if TLS is required and this connection does not use it. */
  private readonly needsTls: boolean
  /** Monotonic time of the last activity, in milliseconds. */
  private lastActiveMs: number
  /** True once at least one response has been sent. */
  private hasResponded = false
  /** True while a response is pending. */
  private responsePending = false
  /** True while the connection waits for its next time slice. */
  private waitingForTimeSlice = false
  /** True while the client is not reading its responses. Reading is paused until it does. */
  private backpressured = false
  /** True once the last response has been written. */
  private closing = false
  /** True once the client has closed its sending side. It may still read. */
  private clientEnded = false
  private readingPaused = false
  /** Unprocessed input: pipelined requests or an incomplete one. */
  private input = ''
  /** Time at which the incomplete request started to arrive, or 0 if there is none. */
  private requestStartMs = 0
  private bufferedBytes = 0
  private discardedBytes = 0
  /** The request that node:http is currently handling (the slow path), if any. */
  private exchange: Http1Exchange | null = null
  /** True while a streaming response is being sent. */
  private streaming = false
  /** Callback that resumes a node:http response once the client has read the buffered output. */
  private onDrained: (() => void) | null = null
  /** True if the connection closes after the pending response. */
  private closeAfterResponse = false
  private readonly socket: Socket
  private readonly owner: ConnectionOwner

  constructor(socket: Socket, source: ConnectionSource, owner: ConnectionOwner, nowMs: number) {
    this.socket = socket
    this.client = source.client
    this.trusted = source.trusted
    this.quota = source.quota
    this.secure = source.secure
    this.needsTls = owner.tls === 'required' && !source.secure
    this.owner = owner
    this.lastActiveMs = nowMs
    socket.on('data', this.onData)
    socket.on('end', this.onEnd)
    socket.on('drain', this.onDrain)
    socket.on('error', this.onError)
    socket.on('close', this.onClose)
  }

  private readonly onData = (chunk: Buffer): void => {
    if (this.closing) {
      this.discardedBytes += chunk.length
      if (this.discardedBytes > MAX_LINGER_BYTES) this.socket.destroy()
      return
    }
    const text = chunk.toString('latin1', 0, chunk.length)
    if (this.responsePending || this.backpressured || this.waitingForTimeSlice) {
      this.setBuffered(this.input + text)
      this.pause()
    } else this.processInput(this.input === '' ? text : this.input + text)
  }

  private readonly onEnd = (): void => {
    this.clientEnded = true
    // A half-closed client still gets its pending response. During a streaming response, a half-close counts
    // as a disconnect, because the response would never end.
    if (this.streaming) this.socket.destroy()
    else this.updateReadFlow()
  }

  private readonly onDrain = (): void => {
    this.lastActiveMs = monotonicMs()
    if (!this.backpressured || this.socket.writableLength >= MAX_UNSENT_BYTES) return
    this.backpressured = false
    this.updateBufferedBytes()
    const { onDrained } = this
    this.onDrained = null
    onDrained?.()
    this.processBufferedInput()
  }

  private readonly onError = (): void => void this.socket.destroy()

  private readonly onClose = (): void => {
    this.disconnected = true
    this.exchange?.abort()
    this.input = ''
    this.owner.trackBuffered(-this.bufferedBytes)
    this.bufferedBytes = 0
    this.owner.onClosed(this)
  }

  /** Processes as many requests in `text` as the time slice allows, and buffers the rest. */
  private processInput(text: string): void {
    const { owner, quota } = this
    const { tracker, fastPath, budget } = owner
    const now = monotonicMs()
    this.lastActiveMs = now
    if (this.input !== '') this.setBuffered('')
    let units = CONNECTION_WORK_UNITS
    let out = ''
    let at = 0
    while (at < text.length) {
      if (units <= 0 || !budget.hasRoomFor(quota)) {
        this.waitingForTimeSlice = true
        owner.defer(this)
        break
      }
      const from = at
      if (this.exchange !== null || this.needsTls || !fastPath.read(text, at)) {
        if (this.exchange === null && text.startsWith('\r\n', at)) {
          at += 2
          continue
        }
        if (this.exchange === null && at === 0 && !this.hasResponded && this.detectOtherProtocol(text)) return
        // Write the responses to earlier pipelined requests first, because node:http may write `100 Continue`
        // at once.
        if (out !== '') this.write(out)
        out = ''
        at = this.readSlowPath(text, at)
        if (this.disconnected || this.closing) return
        break
      }
      const client = this.trusted ? owner.networks.client(fastPath.forwardedFor) : this.client
      this.closeAfterResponse = fastPath.close
      at = fastPath.next
      this.responsePending = !tracker.request(
        fastPath.kind,
        fastPath.query,
        fastPath.queryFrom,
        fastPath.queryEnd,
        client,
        this,
        now,
      )
      const response = this.responsePending
        ? ''
        : httpResponse(tracker.status, tracker.body, this.closeAfterResponse)
      const cost = workUnitsOf(at - from, response.length)
      units -= cost
      budget.charge(quota, cost)
      out += response
      this.requestStartMs = 0
      if (this.responsePending) break
      this.hasResponded = true
      if (this.closeAfterResponse) {
        this.finishConnection(out)
        return
      }
      if (out.length < RESPONSE_FLUSH_BYTES) continue
      this.write(out)
      out = ''
      if (this.backpressured) break
    }
    if (at < text.length) this.setBuffered(at === 0 ? text : text.slice(at))
    if (out !== '') this.write(out)
    owner.scheduleFlush()
    this.updateReadFlow()
  }

  /**
   * Hands the connection off if its first bytes are a TLS handshake or the HTTP/2 preface. Returns true in
   * that case.
   */
  private detectOtherProtocol(text: string): boolean {
    const { owner } = this
    if (text.charCodeAt(0) === TLS_HANDSHAKE_BYTE && owner.tls !== 'off' && !this.secure) {
      this.waitingForTimeSlice = true
      this.setBuffered(text)
      owner.scheduleHandshake(this.quota, () => {
        if (this.disconnected) return
        const { input } = this
        this.setBuffered('')
        this.upgrade(input, 'tls')
      })
      return true
    }
    if (!text.startsWith(HTTP2_PREFACE)) return false
    this.upgrade(text, 'http2')
    return true
  }

  /**
   * Detaches from the socket and hands it to the HTTP/2, WebSocket or TLS handler, which enforces its own
   * limits.
   */
  private upgrade(rest: string, to: UpgradeTarget): void {
    const { socket } = this
    socket.pause()
    socket.off('data', this.onData)
    socket.off('end', this.onEnd)
    socket.off('drain', this.onDrain)
    socket.off('error', this.onError)
    socket.off('close', this.onClose)
    this.disconnected = true
    this.exchange?.abort()
    this.updateBufferedBytes()
    this.owner.upgrade(this, socket, rest, to)
  }

  /**
   * Passes the request at text[from..] to node:http, and routes it once enough of it has arrived. Returns the
   * offset of the unread input.
   */
  private readSlowPath(text: string, from: number): number {
    const { owner } = this
    let at = from
    if (this.exchange === null) {
      if (isIncompleteHead(text, at)) return at
      this.exchange = new Http1Exchange((bytes, done) => this.writeSlowPath(bytes, done))
      at = this.exchange.readHead(text, at)
      owner.budget.charge(this.quota, SLOW_PATH_WORK_UNITS)
    }
    const { exchange } = this
    const { head, signal } = exchange
    const needsBody = head !== null && owner.router.needsBody(head)
    if (needsBody) at = exchange.readBody(text, at)
    owner.budget.charge(this.quota, workUnitsOf(at - from, 0))
    if (head === null || exchange.errorStatus !== 0) this.sendError(exchange.errorStatus)
    else if (owner.webSockets && !this.needsTls && isWebSocket(head)) this.upgrade(text.slice(at), head)
    else if (exchange.bodyTooLarge) {
      owner.counts.badRequests++
      const error = errorCallResponse(
        429,
        'resource_exhausted',
        `the request body exceeds ${MAX_CALL_BYTES} bytes`,
      )
      void this.sendSlowPath(exchange, { ...toHttpResponse(error), close: true })
    } else if (exchange.complete || !needsBody)
      void this.sendSlowPath(
        exchange,
        owner.router.route({ head, body: exchange.takeBody(), source: this, signal }),
      )
    else this.updateBufferedBytes()
    return at
  }

  private async sendSlowPath(
    exchange: Http1Exchange,
    pending: HttpResponse | Promise<HttpResponse>,
  ): Promise<void> {
    this.responsePending = true
    this.requestStartMs = 0
    const response = await pending
    this.streaming = !(response.body instanceof Uint8Array)
    if (this.streaming && this.clientEnded) this.socket.destroy()
    await exchange.send(response, (close) => {
      this.exchange = null
      this.updateBufferedBytes()
      this.streaming = false
      this.closeAfterResponse = close
      this.completeRequest('')
    })
  }

  /** Writes part of a slow-path response. Calls `done` once there is no backpressure. */
  private writeSlowPath(bytes: Buffer, done: () => void): void {
    if (this.disconnected) return
    this.lastActiveMs = monotonicMs()
    if (bytes.length > 0) this.write(bytes)
    if (this.backpressured) this.onDrained = done
    else done()
  }

  respond(status: number, body: string): void {
    this.completeRequest(httpResponse(status, body, this.closeAfterResponse))
  }

  /** Completes the pending request. `response` is the part of its response that has not been written yet. */
  private completeRequest(response: string): void {
    if (this.disconnected) return
    this.responsePending = false
    this.hasResponded = true
    this.lastActiveMs = monotonicMs()
    if (this.closeAfterResponse) {
      this.finishConnection(response)
      return
    }
    if (response !== '') this.write(response)
    this.processBufferedInput()
  }

  /** Resumes a connection that had used up its work budget. Defers it again if there is still none. */
  runTimeSlice(): void {
    if (this.disconnected) return
    if (!this.owner.budget.hasRoomFor(this.quota)) {
      this.owner.defer(this)
      return
    }
    this.waitingForTimeSlice = false
    this.processBufferedInput()
  }

  /** Processes the buffered requests, unless the connection is waiting or closing. */
  private processBufferedInput(): void {
    if (this.responsePending || this.backpressured || this.waitingForTimeSlice || this.closing) return
    if (this.input === '') this.updateReadFlow()
    else this.processInput(this.input)
  }

  /**
   * Called when no buffered input can be processed. Pauses or resumes reading, or closes the connection if
   * the client is done.
   */
  private updateReadFlow(): void {
    if (this.closing || this.disconnected) return
    if (this.responsePending || this.backpressured || this.waitingForTimeSlice) {
      if (this.input !== '') this.pause()
      return
    }
    const idle = this.input === '' && this.exchange === null
    this.requestStartMs = idle ? 0 : this.requestStartMs || this.lastActiveMs
    if (this.readingPaused) {
      this.readingPaused = false
      this.socket.resume()
    }
    if (!this.clientEnded) return
    if (idle) this.socket.end()
    else this.sendError(400)
  }

  /** Rejects a malformed or incomplete request and closes the connection. */
  private sendError(status: number): void {
    this.owner.counts.badRequests++
    this.exchange?.abort()
    this.finishConnection(httpResponse(status, `${ERROR_MESSAGES[status]}\n`, true))
  }

  private pause(): void {
    if (this.readingPaused) return
    this.readingPaused = true
    this.socket.pause()
  }

  private write(text: string | Uint8Array): void {
    const { socket } = this
    // A TLS socket's high-water mark is above MAX_UNSENT_BYTES and cannot be set, so `drain` may not fire.
    // Use the write callback.
    const out = this.secure ? this.onDrain : undefined
    if (typeof text === 'string') socket.write(text, 'latin1', out)
    else socket.write(text, out)
    if (socket.writableLength < MAX_UNSENT_BYTES) return
    this.backpressured = true
    this.owner.counts.backpressure++
    this.pause()
    this.updateBufferedBytes()
  }

  /**
   * Sends the last response. Further input is read and discarded, so that the response reaches the client.
   */
  private finishConnection(out: string): void {
    this.closing = true
    this.hasResponded = true
    this.socket.end(out, 'latin1')
    this.setBuffered('')
    if (this.readingPaused) this.socket.resume()
    this.owner.scheduleFlush()
  }

  private setBuffered(rest: string): void {
    // Copy the text, because a slice would keep the whole chunk in memory.
    this.input = rest === '' ? '' : Buffer.from(rest, 'latin1').toString('latin1')
    this.updateBufferedBytes()
  }

  private updateBufferedBytes(): void {
    const unsentBytes = this.backpressured || this.closing ? this.socket.writableLength : 0
    const requestBytes = this.input.length + (this.exchange?.retainedBytes ?? 0)
    const bufferedBytes = this.disconnected ? 0 : requestBytes + unsentBytes
    const delta = bufferedBytes - this.bufferedBytes
    this.bufferedBytes = bufferedBytes
    if (delta === 0 || this.owner.trackBuffered(delta) || delta < 0) return
    this.owner.counts.bufferLimitExceeded++
    this.socket.destroy()
  }

  /**
   * Closes the connection if it has timed out. Called once per second. `nearLimit` is true when few
   * connection slots are left.
   */
  sweep(nowMs: number, nearLimit: boolean): void {
    const { owner, socket } = this
    const idleMs = nowMs - this.lastActiveMs
    const unread = this.backpressured || socket.writableLength > 0
    if ((this.responsePending || this.waitingForTimeSlice) && !this.backpressured) return
    if (
      this.requestStartMs !== 0 &&
      nowMs - this.requestStartMs > FIRST_REQUEST_TIMEOUT_MS &&
      !unread &&
      !this.closing
    ) {
      owner.counts.connectionsTimedOut++
      this.sendError(408)
      return
    }
    const timeoutMs = unread
      ? UNREAD_RESPONSE_TIMEOUT_MS
      : this.closing
        ? LINGER_MS
        : Math.min(
            this.hasResponded ? KEEP_ALIVE_MS : FIRST_REQUEST_TIMEOUT_MS,
            nearLimit ? NEAR_LIMIT_IDLE_MS : KEEP_ALIVE_MS,
          )
    if (idleMs < timeoutMs) return
    if (!this.closing) owner.counts.connectionsTimedOut++
    socket.destroy()
  }

  /** Called on shutdown, after all pending requests have received their responses. */
  shutdown(): void {
    this.socket.destroy()
  }

  /** Closes the connection. A pending response is lost. */
  close(): void {
    this.socket.destroy()
  }
}

/**
 * The start of the HTTP/2 connection preface (RFC 9113, section 3.4). No HTTP/1.1 request starts this way.
 */
const HTTP2_PREFACE = 'PRI * HTTP/2.0\r\n\r\n'

const ERROR_MESSAGES: { readonly [status: number]: string } = {
  400: 'Malformed HTTP request',
  408: `The request was not complete within ${FIRST_REQUEST_TIMEOUT_MS / 1000} s`,
  431: `The request headers exceed ${MAX_HEAD_BYTES} bytes`,
  505: 'Unsupported HTTP version',
}
