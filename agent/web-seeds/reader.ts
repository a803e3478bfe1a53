// Reads files from a web seed (BEP 19). A response covers far more than the block that is read and stays
// open, so that consecutive reads share one HTTP request. This also works if the server ignores `Range`.

import type { Agent, IncomingMessage } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contents } from '@skep/wire/bittorrent/contents.ts'
import type { AddressPolicy } from '../discovery/address-policy.ts'
import { describeFetchError, openFollowingRedirects, parseRetryAfterSeconds } from '../discovery/fetch.ts'
import type { RateLimiter } from '../peer/rate-limit.ts'
import { type FileRange, webSeedFileUrl } from './ranges.ts'

const MIB = 1024 * 1024
/**
 * Initial length of an HTTP range request. It grows while responses are read to their end, and shrinks when
 * one is abandoned.
 */
const FIRST_RANGE_BYTES = 16 * MIB
const MIN_RANGE_BYTES = MIB
const MAX_RANGE_BYTES = 1024 * MIB
/** Up to this many unneeded response bytes are read and discarded, which is cheaper than a new connection. */
const MAX_GAP_BYTES = 256 * 1024
/** A response that ends early is resumed with a new request if it has delivered this much. */
const MIN_PROGRESS_BYTES = 16 * 1024
const TIMEOUT_MS = 30_000
/** Request Timeout, Too Many Requests, Service Unavailable: these are about the server, not about a file. */
const SERVER_BUSY_STATUSES = [408, 429, 503]

export type ReaderOptions = {
  readonly url: string
  readonly contents: Contents
  readonly addressPolicy: AddressPolicy
  readonly userAgent: string
  /** Connection pools by protocol. */
  readonly agents: Readonly<Record<string, Agent>>
  /** The download rate limiter. The reader charges it for the response bytes that it discards. */
  readonly limiter: RateLimiter
  /**
   * True if the piece will probably be requested. An HTTP range ends before the first piece that will not.
   */
  readonly isNeeded: (piece: number) => boolean
  /** Called when the server sends a whole file instead of a range. */
  readonly onRangeIgnored: () => void
}

/** Thrown if the server works, but does not have the file from the offset `fromBytes` on. */
export class FileError extends Error {
  readonly fromBytes: number

  constructor(message: string, fromBytes = 0) {
    super(message)
    this.fromBytes = fromBytes
  }
}

/** Thrown if the web seed as a whole has failed, rather than one of its files. */
export class ServerError extends Error {
  readonly retryAfterSeconds: number | null

  constructor(message: string, retryAfterSeconds: number | null = null) {
    super(message)
    this.retryAfterSeconds = retryAfterSeconds
  }
}

/** An open response. Offsets are in bytes from the start of the file. */
type OpenResponse = {
  readonly file: number
  readonly response: IncomingMessage
  readonly chunks: AsyncIterator<Buffer>
  /** True for HTTP status 206 (Partial Content). Otherwise the body is the whole file. */
  readonly partial: boolean
  readonly end: number
  /** The file offset of the first byte in `buffered`. */
  position: number
  buffered: Buffer
  deliveredBytes: number
}

export class Reader {
  private readonly options: ReaderOptions
  private readonly host: string
  private readonly closeController = new AbortController()
  private body: OpenResponse | null = null
  private maxRangeLengthBytes = FIRST_RANGE_BYTES
  private timedOut = false

  constructor(options: ReaderOptions) {
    this.options = options
    this.host = new URL(options.url).hostname
  }

  /** Copies a file range to `into` at `range.atBytes`. Rejects with `FileError` or `ServerError`. */
  async read({ file, fromBytes, lengthBytes, atBytes }: FileRange, into: Buffer): Promise<void> {
    const end = fromBytes + lengthBytes
    try {
      for (let from = fromBytes; from < end; ) {
        const body = this.reusableResponse(file, from) ?? (await this.requestRange(file, from, end))
        if (body.buffered.length === 0 && !(await this.readNextChunk(body))) continue
        const skipped = Math.min(from - body.position, body.buffered.length)
        const length = Math.min(body.buffered.length - skipped, end - from, body.end - from)
        body.buffered.copy(into, atBytes + from - fromBytes, skipped, skipped + length)
        body.buffered = body.buffered.subarray(skipped + length)
        body.position += skipped + length
        body.deliveredBytes += length
        from += length
        if (skipped > 0) await this.throttle(skipped)
        if (body.position === body.end) await this.drainResponse(body)
      }
    } catch (error) {
      this.discardResponse()
      if (this.timedOut) throw new ServerError(`${this.host} sent nothing for ${TIMEOUT_MS / 1000} s`)
      throw error instanceof FileError || error instanceof ServerError
        ? error
        : new ServerError(describeFetchError(error as Error))
    }
  }

  close(): void {
    this.closeController.abort()
    this.discardResponse()
  }

  private discardResponse(): void {
    this.body?.response.destroy()
    this.body = null
  }

  /** Returns the open response if it can cheaply reach file offset `from`. Otherwise closes it. */
  private reusableResponse(file: number, from: number): OpenResponse | null {
    const { body } = this
    if (body === null) return null
    const ahead = body.file === file && from >= body.position && from < body.end
    if (ahead && (!body.partial || from - body.position <= MAX_GAP_BYTES + body.buffered.length)) return body
    this.maxRangeLengthBytes = Math.max(MIN_RANGE_BYTES, this.maxRangeLengthBytes / 4)
    this.discardResponse()
    return null
  }

  /** Requests the bytes from `from` to `minEnd`, and as many of the following ones as are needed. */
  private async requestRange(file: number, from: number, minEnd: number): Promise<OpenResponse> {
    const { url, contents, addressPolicy, agents, userAgent } = this.options
    const size = contents.files[file]!.lengthBytes
    const wantedEnd = Math.max(minEnd, this.rangeEnd(file, from))
    const headers = {
      range: `bytes=${from}-${wantedEnd - 1}`,
      'accept-encoding': 'identity',
      'user-agent': userAgent,
    }
    // Use a new abort signal for each request, because listeners on the reader's own signal would pile up.
    const signal = AbortSignal.any([this.closeController.signal])
    const { response } = await this.withTimeout(
      openFollowingRedirects(webSeedFileUrl(url, contents, file), { addressPolicy, agents, headers, signal }),
    )
    const range = responseRangeOf(response, from, size, this.host)
    if (range instanceof Error) {
      response.destroy()
      throw range
    }
    const partial = response.statusCode === 206
    if (!partial && range.end === size && wantedEnd - from < size) this.options.onRangeIgnored()
    const chunks = response[Symbol.asyncIterator]()
    this.body = { file, response, chunks, partial, ...range, buffered: Buffer.alloc(0), deliveredBytes: 0 }
    return this.body
  }

  private rangeEnd(file: number, from: number): number {
    const { pieceLengthBytes, files } = this.options.contents
    const { offsetBytes, lengthBytes } = files[file]!
    const limit = offsetBytes + Math.min(lengthBytes, from + this.maxRangeLengthBytes)
    let piece = Math.floor((offsetBytes + from) / pieceLengthBytes) + 1
    while (piece * pieceLengthBytes < limit && this.options.isNeeded(piece)) piece++
    return Math.min(lengthBytes, piece * pieceLengthBytes - offsetBytes)
  }

  /** Reads the next chunk. Resolves with false if the response broke off and a new request can continue. */
  private async readNextChunk(body: OpenResponse): Promise<boolean> {
    const next = await this.withTimeout(body.chunks.next()).catch(() => null)
    if (next !== null && !next.done) {
      body.buffered = next.value
      return true
    }
    this.closeController.signal.throwIfAborted()
    if (next !== null && !body.partial)
      throw fileTooShortError(body.position, this.options.contents.files[body.file]!.lengthBytes)
    if (body.deliveredBytes < MIN_PROGRESS_BYTES)
      throw new ServerError(`${this.host} sent a truncated response`)
    this.discardResponse()
    return false
  }

  /** Reads the end of a response, so that its connection can be used again. */
  private async drainResponse(body: OpenResponse): Promise<void> {
    const next =
      body.buffered.length > 0
        ? { done: false }
        : await this.withTimeout(body.chunks.next()).catch(() => null)
    if (next?.done === false && body.partial)
      throw new ServerError(`${this.host} sent more than the requested range`)
    if (body.deliveredBytes >= this.maxRangeLengthBytes)
      this.maxRangeLengthBytes = Math.min(MAX_RANGE_BYTES, 4 * this.maxRangeLengthBytes)
    this.discardResponse()
  }

  private async throttle(bytes: number): Promise<void> {
    const { limiter } = this.options
    limiter.spend(bytes)
    const waitMs = limiter.waitMs(performance.now())
    if (waitMs > 0) await sleep(waitMs, null, { signal: this.closeController.signal })
  }

  /** Closes the reader if `step` takes too long. */
  private async withTimeout<T>(step: Promise<T>): Promise<T> {
    const timer = setTimeout(() => {
      this.timedOut = true
      this.close()
    }, TIMEOUT_MS)
    try {
      return await step
    } finally {
      clearTimeout(timer)
    }
  }
}

const fileTooShortError = (length: number, size: number): FileError =>
  new FileError(`the server's file has ${length} bytes instead of ${size}`, length)

/** Returns the byte range of the file that a response carries, or an error if it lacks the offset `from`. */
function responseRangeOf(
  response: IncomingMessage,
  from: number,
  size: number,
  host: string,
): Pick<OpenResponse, 'position' | 'end'> | Error {
  const { statusCode = 0, headers } = response
  if (SERVER_BUSY_STATUSES.includes(statusCode))
    return new ServerError(
      `${host} responded with HTTP status ${statusCode}`,
      parseRetryAfterSeconds(response),
    )
  if (statusCode === 200) {
    const length = Number(headers['content-length'] ?? size)
    return length <= from ? fileTooShortError(length, size) : { position: 0, end: Math.min(length, size) }
  }
  // Parse the `Content-Range` header (RFC 9110, section 14.4).
  const [, first, last, total] =
    /^bytes[ =](?:(\d+)-(\d+)|\*)\/(\d+|\*)$/i.exec(headers['content-range'] ?? '') ?? []
  if (Number(total) <= from) return fileTooShortError(Number(total), size)
  if (statusCode !== 206) return new FileError(`HTTP status ${statusCode}`, statusCode === 416 ? from : 0)
  if (Number(first) <= from && from <= Number(last)) return { position: Number(first), end: Number(last) + 1 }
  return new FileError('the response does not contain the requested range')
}
