// One HTTP/1.1 client connection. Requests are processed one at a time and in order. Ordinary tracker
// requests take the fast path (fast-path.ts), and all others the general parser (head.ts, router.ts). To
// bound memory, reading pauses while the client is not reading responses, while a response is pending, and
// while the connection waits for its next time slice.

import type { Socket } from 'node:net'
import { TLS_HANDSHAKE_BYTE } from '@skep/cli/tls/server-tls.ts'
import { monotonicMs } from '../../threads/state.ts'
import {
  arrivedOverTls,
  errorCallResponse,
  isCall,
  isStream,
  MAX_CALL_BYTES,
  type StreamCallResponse,
} from '../rpc/service.ts'
import type { Waiter } from './announce/pending-request.ts'
import { callResponse, httpResponse, pageResponse, streamHead } from './announce/responses.ts'
import { bodyOf } from './body.ts'
import type { ClientAddress } from './common/address.ts'
import { type AddressQuota, CALL_UNITS, CONNECTION_UNITS, PAGE_UNITS, unitsOf } from './common/scheduling.ts'
import type { ConnectionOwner, ConnectionSource, UpgradeTarget } from './connection-owner.ts'
import { endOfHead, type Head, INCOMPLETE_HEAD, invalidHead, NOT_HTTP, readHead } from './head.ts'
import { UNSENT_BYTES } from './listeners.ts'
import type { Page } from './pages/pages.ts'
import { redirectToTls } from './router.ts'
import { isWebSocket } from './websocket-upgrade.ts'

/** Responses to pipelined requests are flushed when they reach this many bytes. */
const BATCH_BYTES = 32 * 1024
/**
 * Maximum number of bytes read and discarded after the last response. Draining avoids a TCP reset that could
 * discard the response.
 */
const MAX_LINGER_BYTES = 1024 * 1024

/**
 * Time limit for a new connection to send something, and for a request to arrive completely, in milliseconds.
 */
const FIRST_REQUEST_MS = 10_000
/** Idle timeout between requests, in milliseconds. */
const KEEP_ALIVE_MS = 60_000
/** Idle timeout when the server is near its connection limit, in milliseconds. */
const NEAR_LIMIT_IDLE_MS = 5000
/** Time limit for a client to read its responses, in milliseconds. */
const UNREAD_MS = 30_000
/** Time limit for a client to close its side after the last response, in milliseconds. */
const LINGER_MS = 2000

export class Connection implements Waiter, ConnectionSource {
  gone = false
  readonly form = null
  readonly trusted: boolean
  readonly asker: ClientAddress
  readonly place: AddressQuota
  readonly secure: boolean
  /** True if TLS is required and this connection does not use it. */
  private readonly needsTls: boolean
  /** Monotonic time of the last activity, in milliseconds. */
  private activeMs: number
  /** True once at least one response has been sent. */
  private served = false
  /** True while a response is pending. */
  private busy = false
  /** True while the connection waits for its next time slice. */
  private queued = false
  /** True while the client is not reading its responses. Reading is paused until it does. */
  private backpressured = false
  /** True once the last response has been written. */
  private closing = false
  /** True once the client has closed its sending side. It may still read. */
  private ended = false
  private paused = false
  /** Unprocessed input: pipelined requests or an incomplete one. */
  private rest = ''
  /** Time at which the incomplete request started to arrive, or 0 if there is none. */
  private partialMs = 0
  private bufferedBytes = 0
  private dropped = 0
  /** Offset of the request after the current one. */
  private next = 0
  /** True if `100 Continue` was sent for the current request. */
  private continued = false
  /** The RPC in progress, if any. It is aborted if the client disconnects. */
  private call: { abort(): void } | null = null
  private streaming = false
  /** Resumes a streaming response after backpressure. */
  private drained: () => void = () => {}
  /** Framing options for the pending response. */
  private closeAfter = false
  private keepAlive = false
  private headOnly = false
  private readonly socket: Socket
  private readonly owner: ConnectionOwner

  constructor(socket: Socket, visitor: ConnectionSource, owner: ConnectionOwner, nowMs: number) {
    this.socket = socket
    this.asker = visitor.asker
    this.trusted = visitor.trusted
    this.place = visitor.place
    this.secure = visitor.secure
    this.needsTls = owner.tls === 'required' && !visitor.secure
    this.owner = owner
    this.activeMs = nowMs
    socket.on('data', this.onData)
    socket.on('end', this.onEnd)
    socket.on('drain', this.onDrain)
    socket.on('error', this.onError)
    socket.on('close', this.onClose)
  }

  private readonly onData = (chunk: Buffer): void => {
    if (this.closing) {
      this.dropped += chunk.length
      if (this.dropped > MAX_LINGER_BYTES) this.socket.destroy()
      return
    }
    const text = chunk.toString('latin1', 0, chunk.length)
    if (this.busy || this.backpressured || this.queued) {
      this.setBuffered(this.rest + text)
      this.pause()
    } else this.process(this.rest === '' ? text : this.rest + text)
  }

  private readonly onEnd = (): void => {
    this.ended = true
    // A half-closed client still gets its pending response. A stream never ends, so there a half-close counts
    // as a disconnect.
    if (this.streaming) this.socket.destroy()
    else this.updateFlow()
  }

  private readonly onDrain = (): void => {
    this.activeMs = monotonicMs()
    if (!this.backpressured || this.socket.writableLength >= UNSENT_BYTES) return
    this.backpressured = false
    this.account()
    this.drained()
    this.continue()
  }

  private readonly onError = (): void => void this.socket.destroy()

  private readonly onClose = (): void => {
    this.gone = true
    this.call?.abort()
    this.drained()
    this.rest = ''
    this.owner.hold(-this.bufferedBytes)
    this.bufferedBytes = 0
    this.owner.left(this)
  }

  /** Processes as many requests in `text` as the time slice allows, and buffers the rest. */
  private process(text: string): void {
    const { owner, place } = this
    const { tracker, plain, turns } = owner
    const now = monotonicMs()
    this.activeMs = now
    if (this.rest !== '') this.setBuffered('')
    let units = CONNECTION_UNITS
    let out = ''
    let at = 0
    while (at < text.length) {
      if (units <= 0 || !turns.roomFor(place)) {
        this.queued = true
        owner.later(this)
        break
      }
      const from = at
      let response: string
      if (!this.needsTls && plain.read(text, at)) {
        const asker = this.trusted ? owner.networks.client(plain.forwardedFor) : this.asker
        this.closeAfter = plain.close
        this.keepAlive = false
        const { kind, query, queryFrom, queryEnd, next } = plain
        this.busy = !tracker.request(kind, query, queryFrom, queryEnd, asker, this, now)
        response = this.busy ? '' : httpResponse(tracker.status, tracker.body, this.closeAfter)
        at = next
      } else {
        if (text.charCodeAt(at) === 13 && text.charCodeAt(at + 1) === 10) {
          at += 2
          continue
        }
        if (at === 0 && !this.served && this.detectOtherProtocol(text)) return
        const end = endOfHead(text, at)
        if (end === INCOMPLETE_HEAD) break
        const result = this.handleSlowPath(text, at, end, now)
        if (this.gone) return
        if (result === null) break
        response = result
        if (end > 0) at = this.next
      }
      const cost = unitsOf(at - from, response.length)
      units -= cost
      turns.use(place, cost)
      out += response
      this.partialMs = 0
      if (this.busy) break
      this.served = true
      if (this.closeAfter) {
        this.finish(out)
        return
      }
      if (out.length < BATCH_BYTES) continue
      this.write(out)
      out = ''
      if (this.backpressured) break
    }
    if (at < text.length) this.setBuffered(at === 0 ? text : text.slice(at))
    if (out !== '') this.write(out)
    owner.worked()
    this.updateFlow()
  }

  /**
   * Hands the connection off if its first bytes are a TLS handshake or the HTTP/2 preface. Returns true in
   * that case.
   */
  private detectOtherProtocol(text: string): boolean {
    const { owner } = this
    if (text.charCodeAt(0) === TLS_HANDSHAKE_BYTE && owner.tls !== 'off' && !this.secure) {
      this.queued = true
      this.setBuffered(text)
      owner.handshake(this.place, () => {
        if (this.gone) return
        const { rest } = this
        this.setBuffered('')
        this.upgrade(rest, 'tls')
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
  private upgrade(rest: string, to: UpgradeTarget): null {
    const { socket } = this
    socket.pause()
    socket.off('data', this.onData)
    socket.off('end', this.onEnd)
    socket.off('drain', this.onDrain)
    socket.off('error', this.onError)
    socket.off('close', this.onClose)
    this.gone = true
    this.owner.upgrade(this, socket, rest, to)
    return null
  }

  /**
   * Handles a request on the slow path. Returns the response, or '' with `busy` set if it will be sent later.
   * Returns null if the request is incomplete or the connection was upgraded.
   */
  private handleSlowPath(text: string, at: number, end: number, now: number): string | null {
    const { owner } = this
    const head = end > 0 ? readHead(text, at, end) : end === NOT_HTTP ? BAD_REQUEST : HEADERS_TOO_LARGE
    const asker = this.trusted ? owner.networks.client(head.forwardedFor) : this.asker
    this.next = end
    const redirect = this.needsTls && head.fault === 0 ? redirectToTls(head, this, owner.counts) : null
    if (redirect !== null) {
      this.closeAfter = true
      return this.pageText(redirect)
    }
    if (head.fault === 0 && isCall(head.path)) return this.handleCall(text, end, head, asker)
    if (owner.webSockets && isWebSocket(head)) return this.upgrade(text.slice(end), head)
    owner.counts.slowPath++
    const answer = owner.general({ ...head, secure: this.secure }, asker, this, now)
    this.closeAfter = head.close
    this.keepAlive = head.keepAlive
    this.headOnly = head.method === 'HEAD'
    switch (answer.kind) {
      case 'page':
        return this.pageText(answer.page)
      case 'tracker':
        return httpResponse(owner.tracker.status, owner.tracker.body, head.close, head.keepAlive)
      case 'pages':
        owner.turns.use(this.place, PAGE_UNITS)
        void answer.page.then((page) => this.reply(this.pageText(page)))
        break
      case 'parked':
        break
    }
    this.busy = true
    return ''
  }

  private handleCall(text: string, end: number, head: Head, asker: ClientAddress | null): string | null {
    const { owner } = this
    const body = bodyOf(text, end, head, MAX_CALL_BYTES)
    if (body.kind === 'partial') {
      const expects = head.fields.some(([name, value]) => name === 'expect' && /^100-continue$/i.test(value))
      if (expects && !this.continued) this.write('HTTP/1.1 100 Continue\r\n\r\n')
      this.continued = true
      return null
    }
    this.continued = false
    this.keepAlive = false
    this.closeAfter = head.closeAfterBody || body.kind !== 'body'
    if (body.kind === 'long') {
      owner.counts.badRequests++
      const message = `a request may have ${MAX_CALL_BYTES} bytes`
      return callResponse(errorCallResponse(429, 'resource_exhausted', message), true)
    }
    if (body.kind !== 'body') {
      owner.counts.badRequests++
      return callResponse(errorCallResponse(400, 'invalid_argument', 'the body is broken'), true)
    }
    this.next = body.next
    owner.turns.use(this.place, CALL_UNITS)
    const { method, path, fields } = head
    const secure = arrivedOverTls(this, fields)
    const gone = new AbortController()
    const { signal } = gone
    this.call = gone
    const bytes = Buffer.from(body.text, 'latin1') as Buffer<ArrayBuffer>
    void owner
      .call({ httpVersion: '1.1', method, path, fields, body: bytes, asker, signal, secure })
      .then((answer) => {
        if (isStream(answer)) return this.stream(answer)
        this.call = null
        this.reply(callResponse(answer, this.closeAfter))
      })
    this.busy = true
    return ''
  }

  /**
   * Sends a streaming response. Closing the connection marks its end, so chunks need no length. The next
   * chunk is produced only when there is no backpressure.
   */
  private async stream(answer: StreamCallResponse): Promise<void> {
    this.closeAfter = true
    this.streaming = true
    if (this.ended) this.socket.destroy()
    else this.write(streamHead(answer))
    for await (const piece of answer.body) {
      if (this.gone) return
      this.activeMs = monotonicMs()
      this.write(piece)
      if (this.backpressured) await new Promise<void>((resolve) => (this.drained = resolve))
    }
    this.call = null
    this.reply('')
  }

  private pageText(page: Page): string {
    const more = this.secure ? this.owner.secureFields : {}
    return pageResponse(page, more, this.headOnly, this.closeAfter, this.keepAlive)
  }

  answer(status: number, body: string): void {
    this.reply(httpResponse(status, body, this.closeAfter, this.keepAlive))
  }

  private reply(response: string): void {
    if (this.gone) return
    this.busy = false
    this.served = true
    this.activeMs = monotonicMs()
    if (this.closeAfter) {
      this.finish(response)
      return
    }
    this.write(response)
    this.continue()
  }

  /** Called when the connection's next time slice starts. */
  turn(): void {
    if (this.gone) return
    if (!this.owner.turns.roomFor(this.place)) {
      this.owner.later(this)
      return
    }
    this.queued = false
    this.continue()
  }

  /** Continues with buffered input. */
  private continue(): void {
    if (this.busy || this.backpressured || this.queued || this.closing) return
    if (this.rest === '') this.updateFlow()
    else this.process(this.rest)
  }

  /**
   * Called when no buffered input can be processed. Pauses or resumes reading, or closes the connection if
   * the client is done.
   */
  private updateFlow(): void {
    if (this.closing || this.gone) return
    if (this.busy || this.backpressured || this.queued) {
      if (this.rest !== '') this.pause()
      return
    }
    this.partialMs = this.rest === '' ? 0 : this.partialMs || this.activeMs
    if (this.paused) {
      this.paused = false
      this.socket.resume()
    }
    if (!this.ended) return
    if (this.rest === '') this.socket.end()
    else this.sendError(BAD_REQUEST)
  }

  private sendError(head: Head): void {
    const answer = this.owner.general(head, null, this, this.activeMs)
    this.closeAfter = true
    this.headOnly = false
    if (answer.kind === 'page') this.finish(this.pageText(answer.page))
  }

  private pause(): void {
    if (this.paused) return
    this.paused = true
    this.socket.pause()
  }

  private write(text: string | Uint8Array): void {
    const { socket } = this
    // A TLS socket's high-water mark is higher than ours and cannot be set, so `drain` may not fire. Use the
    // write callback.
    const out = this.secure ? this.onDrain : undefined
    if (typeof text === 'string') socket.write(text, 'latin1', out)
    else socket.write(text, out)
    if (socket.writableLength < UNSENT_BYTES) return
    this.backpressured = true
    this.owner.counts.backpressure++
    this.pause()
    this.account()
  }

  /**
   * Sends the last response. Further input is read and discarded, so that the response reaches the client.
   */
  private finish(out: string): void {
    this.closing = true
    this.served = true
    this.socket.end(out, 'latin1')
    this.setBuffered('')
    if (this.paused) this.socket.resume()
    this.owner.worked()
  }

  private setBuffered(rest: string): void {
    // Copy the text, because a slice would keep the whole chunk in memory.
    this.rest = rest === '' ? '' : Buffer.from(rest, 'latin1').toString('latin1')
    this.account()
  }

  private account(): void {
    const bufferedBytes =
      this.rest.length + (this.backpressured || this.closing ? this.socket.writableLength : 0)
    const more = bufferedBytes - this.bufferedBytes
    this.bufferedBytes = bufferedBytes
    if (more === 0 || this.owner.hold(more) || more < 0) return
    this.owner.counts.bufferLimitExceeded++
    this.socket.destroy()
  }

  /**
   * Closes the connection if it has timed out. Called once per second. `nearLimit` is true when few
   * connection slots are left.
   */
  sweep(nowMs: number, nearLimit: boolean): void {
    const { owner, socket } = this
    const idleMs = nowMs - this.activeMs
    const unread = this.backpressured || socket.writableLength > 0
    if ((this.busy || this.queued) && !this.backpressured) return
    if (this.partialMs !== 0 && nowMs - this.partialMs > FIRST_REQUEST_MS && !unread && !this.closing) {
      owner.counts.connectionsTimedOut++
      this.sendError(REQUEST_TIMEOUT)
      return
    }
    const timeoutMs = unread
      ? UNREAD_MS
      : this.closing
        ? LINGER_MS
        : Math.min(
            this.served ? KEEP_ALIVE_MS : FIRST_REQUEST_MS,
            nearLimit ? NEAR_LIMIT_IDLE_MS : KEEP_ALIVE_MS,
          )
    if (idleMs < timeoutMs) return
    if (!this.closing) owner.counts.connectionsTimedOut++
    socket.destroy()
  }

  /** Called on shutdown, after all pending requests have received their responses. */
  farewell(): void {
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
const BAD_REQUEST = invalidHead(400)
const REQUEST_TIMEOUT = invalidHead(408)
const HEADERS_TOO_LARGE = invalidHead(431)
