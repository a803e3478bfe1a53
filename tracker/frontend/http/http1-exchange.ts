// One HTTP/1.x request that does not take the fast path, with its response. node:http parses the request and
// serializes the response over an in-memory stream. The connection keeps the socket, so that it can enforce
// its limits and return to the fast path afterwards.
//
// If Node took over the socket, one health check would slow down all later announces on a proxy's connection,
// and every limit would need a second implementation.

import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { Duplex } from 'node:stream'
import { MAX_REQUEST_HEAD_BYTES } from './fast-path.ts'
import { type HttpResponse, MAX_RPC_BODY_BYTES, type RequestHead } from './request/messages.ts'
import { parseTarget } from './routes.ts'

/** The empty line that ends a request head, and also a chunked body (RFC 9112, sections 2.1 and 7.1). */
const BLANK_LINE = '\r\n\r\n'
/** Maximum size of a chunked body including its framing, in bytes. */
const MAX_CHUNKED_BODY_BYTES = 8 * MAX_RPC_BODY_BYTES
/** Approximate memory of one parsed header field, in bytes. */
const MEMORY_PER_HEADER_BYTES = 128

/** A node:http server that only parses and never listens. Each request reaches it as an in-memory stream. */
const parsingOnlyServer = createServer({
  maxHeaderSize: 2 * MAX_REQUEST_HEAD_BYTES,
  requireHostHeader: false,
  keepAliveTimeout: 0,
})
// By default Node drops excess headers, which could hide Content-Length. Disable that limit; the size limit
// of the request head still applies.
parsingOnlyServer.maxHeadersCount = 0
for (const event of ['request', 'checkExpectation'])
  parsingOnlyServer.on(event, (request: IncomingMessage, response: ServerResponse) =>
    request.socket.emit('request', request, response),
  )
parsingOnlyServer.on('clientError', (_error, stream) => stream.destroy())

/** True if text[at..] looks like the start of a request head whose remainder has not arrived yet. */
export function isIncompleteRequestHead(text: string, at: number): boolean {
  if (text.length - at > MAX_REQUEST_HEAD_BYTES || text.includes(BLANK_LINE, at)) return false
  const lineFeed = text.indexOf('\n', at)
  return /[a-z\r]/i.test(text[at]!) && (lineFeed < 0 || text[lineFeed - 1] === '\r')
}

/**
 * Percent-encodes unprintable bytes in the request line. Some clients send an info_hash as raw bytes, which
 * Node rejects.
 */
function percentEncodeRequestLine(head: string): string {
  return head.replace(/^[^\r\n]*/, (line) =>
    line.replace(/[^ -~]/g, (byte) => `%${byte.charCodeAt(0).toString(16).padStart(2, '0')}`),
  )
}

export class Http1Exchange {
  /** The request head, once it is parsed and valid. */
  head: RequestHead | null = null
  /** The HTTP error status to respond with if the request is invalid, or 0 if it is valid. */
  errorStatus = 0
  /** True if the body exceeds the 16 KiB limit for RPC requests. */
  bodyTooLarge = false
  private readonly inMemorySocket: Duplex
  private readonly aborter = new AbortController()
  private request!: IncomingMessage
  private response!: ServerResponse
  private bodyBytesRead = 0
  /** Resumes a streaming response that waits for its last chunk to be written. */
  private resumeStreamingResponse = (): void => {}

  /** `write` sends response bytes to the client, and calls `done` when it can take more. */
  constructor(write: (bytes: Buffer, done: () => void) => void) {
    this.inMemorySocket = new Duplex({
      read() {},
      writev: (chunks, done) => write(Buffer.concat(chunks.map(({ chunk }) => chunk)), done),
    })
    this.inMemorySocket.on('request', (request: IncomingMessage, response: ServerResponse) => {
      this.request = request
      this.response = response
    })
    parsingOnlyServer.emit('connection', this.inMemorySocket)
  }

  /** True once the whole request has been parsed. */
  get isRequestComplete(): boolean {
    return this.head !== null && this.request.complete
  }

  /** Approximate memory of the parsed request, in bytes. It is 0 once the response is sent or aborted. */
  get requestMemoryBytes(): number {
    if (this.head === null || this.inMemorySocket.destroyed) return 0
    return this.head.headerFields.length * MEMORY_PER_HEADER_BYTES + this.request.readableLength
  }

  /** Aborted when the client disconnects before the response is complete. */
  get signal(): AbortSignal {
    return this.aborter.signal
  }

  /** Removes and returns the body that has been parsed so far. */
  takeParsedBody(): Buffer<ArrayBuffer> {
    return (this.request.read(this.request.readableLength) as Buffer<ArrayBuffer> | null) ?? Buffer.alloc(0)
  }

  /**
   * Parses the head at text[at..], which has one character per byte and for which `isIncompleteRequestHead`
   * is false. Sets `head` or `errorStatus`, and returns the offset after the head.
   */
  readHead(text: string, at: number): number {
    const blank = text.indexOf(BLANK_LINE, at)
    const end = blank < 0 ? text.length : blank + BLANK_LINE.length
    if (end - at > MAX_REQUEST_HEAD_BYTES) this.errorStatus = 431
    else if (
      !this.feedNodeParser(percentEncodeRequestLine(text.slice(at, end))) ||
      this.request === undefined
    )
      this.errorStatus = 400
    else if (this.request.httpVersionMajor !== 1) this.errorStatus = 505
    // Node removes only the chunked coding, so any other one would reach the handler (RFC 9112, section 6.1).
    else if (!/^chunked$/i.test(this.request.headers['transfer-encoding'] ?? 'chunked'))
      this.errorStatus = 501
    else {
      this.head = requestHeadOf(this.request)
      if (this.head === null) this.errorStatus = 400
    }
    return end
  }

  /**
   * Parses as much of the body at text[at..] as is possible without reading into the next request. Returns
   * the offset of the unread input, which must be passed again once more has arrived.
   */
  readBody(text: string, from: number): number {
    const { request } = this
    const length = Number(request.headers['content-length'] ?? 0)
    let at = from
    while (!request.complete) {
      // Node's parser does not report where a request ends, so feed it only up to the next possible end:
      // Content-Length, or a blank line in a chunked body.
      const blank = length > 0 ? -1 : text.indexOf(BLANK_LINE, at)
      const end = length > 0 ? at + length : blank < 0 ? text.length + 1 : blank + BLANK_LINE.length
      this.bodyTooLarge =
        length > MAX_RPC_BODY_BYTES || this.bodyBytesRead + end - at > MAX_CHUNKED_BODY_BYTES
      if (this.bodyTooLarge || end > text.length) break
      if (!this.feedNodeParser(text.slice(at, end))) this.errorStatus = 400
      this.bodyBytesRead += end - at
      at = end
      this.bodyTooLarge = request.readableLength > MAX_RPC_BODY_BYTES
      if (this.bodyTooLarge || this.errorStatus !== 0) break
    }
    // Merge the body chunks read so far into one buffer. Node allocates a buffer per chunk, so a body of
    // one-byte chunks would take megabytes.
    if (at > from && !request.complete) request.unshift(this.takeParsedBody())
    return at
  }

  /** Runs Node's parser synchronously. Returns false if it rejects the input. */
  private feedNodeParser(input: string): boolean {
    this.inMemorySocket.emit('data', Buffer.from(input, 'latin1'))
    return !this.inMemorySocket.destroyed
  }

  /**
   * Sends the response, and calls `done` afterwards unless the exchange is aborted. `close` is true if the
   * connection must be closed, which is the case after a stream and if a request body was left unread.
   */
  async send(
    { status, headers, body, closeConnection }: HttpResponse,
    done: (close: boolean) => void,
  ): Promise<void> {
    const { response, inMemorySocket } = this
    const isUnary = body instanceof Uint8Array
    const keepAlive =
      response.shouldKeepAlive && this.isRequestComplete && isUnary && closeConnection !== true
    response.statusCode = status
    for (const [name, value] of Object.entries(headers)) response.setHeader(name, value)
    response.setHeader('Connection', keepAlive ? 'keep-alive' : 'close')
    if (isUnary) response.setHeader('Content-Length', body.length)
    else {
      response.flushHeaders()
      for await (const chunk of body) {
        if (inMemorySocket.destroyed) return
        await new Promise<void>((resolve) => {
          this.resumeStreamingResponse = resolve
          response.write(chunk, () => resolve())
        })
      }
    }
    response.end(isUnary ? body : '', () => {
      inMemorySocket.destroy()
      done(!keepAlive)
    })
  }

  /** Cancels the request and releases Node's parser. */
  abort(): void {
    this.aborter.abort()
    this.inMemorySocket.destroy()
    this.resumeStreamingResponse()
  }
}

/** Returns the head of a request, or null if its Host header or target is invalid (RFC 9112, section 3.2). */
function requestHeadOf({
  method = '',
  url = '',
  rawHeaders,
  httpVersionMinor,
}: IncomingMessage): RequestHead | null {
  const headerFields: [string, string][] = []
  for (let i = 0; i < rawHeaders.length; i += 2)
    headerFields.push([rawHeaders[i]!.toLowerCase(), rawHeaders[i + 1]!])
  const hosts = headerFields.filter(([name]) => name === 'host')
  if (hosts.length > 1 || (hosts.length === 0 && httpVersionMinor > 0)) return null
  const { authority, path, query } = parseTarget(url)
  if (!path.startsWith('/') && method !== 'OPTIONS') return null
  return { httpVersion: '1.1', method, path, query, host: authority ?? hosts[0]?.[1] ?? '', headerFields }
}
