// Downloads one file from an HTTP(S) origin so that it can be published. A broken connection is resumed with
// a range request (RFC 9110, section 14) if a strong entity tag shows that the file is the same. No piece
// hash covers these bytes, so every response is checked. The SHA-256 digest is computed on the way.

import { createHash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { dirname } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { DatasetFailure } from '@skep/wire/agent/datasets.ts'
import type { AddressPolicy } from '../../network/address-policy.ts'
import { describeFetchError, openFollowingRedirects } from '../../network/fetch.ts'
import { requireFreeSpace } from '../../storage/fs/free-space.ts'

/** A request fails if the origin sends nothing for this long. */
const IDLE_TIMEOUT_MS = 30_000
/** The download fails after this many requests in a row that got no further into the file. */
const MAX_REQUESTS_WITHOUT_PROGRESS = 3
const RETRY_DELAY_MS = 500
const STRONG_ETAG = /^".{1,254}"$/

/** A failure of the origin or of its data. The message contains no part of a URL except the host. */
export class OriginError extends Error {
  readonly reason: DatasetFailure['reason']
  constructor(reason: DatasetFailure['reason'], message: string) {
    super(message)
    this.reason = reason
  }
}

export type DownloadOptions = {
  readonly addressPolicy: AddressPolicy
  readonly userAgent: string
  /** Value of the `Authorization` header. It is not sent on after a redirect to another origin. */
  readonly authorization?: string | undefined
  /** The expected SHA-256 digest in lowercase hex. */
  readonly sha256?: string | undefined
  /** The entity tag of a copy that the caller already has. */
  readonly knownEtag?: string | undefined
  readonly signal: AbortSignal
  /** Reports received bytes, and the completed fraction of the file (0 if its size is unknown). */
  readonly onBytes: (count: number, fraction: number) => void
}

/** `etag` is the origin's strong entity tag for the file, if it sent one. */
export type DownloadedFile = { readonly sha256: string; readonly etag?: string | undefined }

/**
 * Downloads `url` to the new file `path`. Resolves to null, and leaves the file empty, if the origin confirms
 * `knownEtag`. Rejects with an `OriginError`, a file system error or the reason of the signal.
 */
export async function downloadFile(
  url: string,
  path: string,
  options: DownloadOptions,
): Promise<DownloadedFile | null> {
  await using file = await open(path, 'ax')
  const download = new Download(file, dirname(path), options)
  const { host } = new URL(url)
  for (let failures = 0, furthestBytes = 0; ; ) {
    try {
      if (!(await download.request(url))) return null
      break
    } catch (error) {
      options.signal.throwIfAborted()
      if (error instanceof OriginError || download.hasDiskFailed) throw error
      failures = download.writtenBytes > furthestBytes ? 0 : failures + 1
      furthestBytes = Math.max(furthestBytes, download.writtenBytes)
      if (failures === MAX_REQUESTS_WITHOUT_PROGRESS)
        throw new OriginError(
          'OriginUnreachable',
          `cannot download from ${host}: ${describeFetchError(error as Error)}`,
        )
      await sleep(RETRY_DELAY_MS * failures)
    }
  }
  const sha256 = download.hash.digest('hex')
  if (options.sha256 !== undefined && sha256 !== options.sha256)
    throw new OriginError(
      'DigestMismatch',
      `the file from ${host} has the SHA-256 digest ${sha256}, but ${options.sha256} was expected`,
    )
  await file.sync()
  return { sha256, etag: download.etag }
}

/** The state of a download across its requests. */
class Download {
  hash = createHash('sha256')
  writtenBytes = 0
  etag: string | undefined
  hasDiskFailed = false
  /** The size of the file, or NaN if the origin has not stated it. */
  private sizeBytes = Number.NaN
  private readonly file: FileHandle
  private readonly directory: string
  private readonly options: DownloadOptions

  constructor(file: FileHandle, directory: string, options: DownloadOptions) {
    this.file = file
    this.directory = directory
    this.options = options
  }

  /** Requests the rest of the file and stores it. Resolves to false if the origin confirms `knownEtag`. */
  async request(url: string): Promise<boolean> {
    const { addressPolicy, userAgent, authorization, knownEtag, onBytes } = this.options
    const idle = new AbortController()
    const timer = setTimeout(() => idle.abort(), IDLE_TIMEOUT_MS)
    const signal = AbortSignal.any([this.options.signal, idle.signal])
    const headers = {
      'user-agent': userAgent,
      'accept-encoding': 'identity',
      ...(authorization !== undefined && { authorization }),
      ...(this.writtenBytes === 0 && knownEtag !== undefined && { 'if-none-match': knownEtag }),
      ...(this.writtenBytes > 0 &&
        this.etag !== undefined && { range: `bytes=${this.writtenBytes}-`, 'if-range': this.etag }),
    }
    let response: IncomingMessage | undefined
    try {
      response = (await openFollowingRedirects(url, { addressPolicy, headers, signal })).response
      if (response.statusCode === 304 && 'if-none-match' in headers) return false
      const endBytes = await this.acceptResponse(response, new URL(url).host)
      for await (const chunk of response as AsyncIterable<Buffer>) {
        await this.onDisk(this.file.writeFile(chunk))
        timer.refresh()
        this.hash.update(chunk)
        this.writtenBytes += chunk.length
        onBytes(chunk.length, this.writtenBytes / this.sizeBytes || 0)
      }
      if (this.writtenBytes > endBytes) throw this.startOver('the response is longer than its range')
      if (this.writtenBytes < this.sizeBytes) throw new Error('the response ended early')
      return true
    } catch (error) {
      throw idle.signal.aborted ? new Error(`no data within ${IDLE_TIMEOUT_MS / 1000} s`) : error
    } finally {
      clearTimeout(timer)
      response?.destroy()
    }
  }

  /**
   * Checks a response, and starts the file again unless the response continues it. Returns the offset at
   * which the body must end, or NaN if that is unknown.
   */
  private async acceptResponse({ statusCode = 0, headers }: IncomingMessage, host: string): Promise<number> {
    const status = `HTTP status ${statusCode}`
    if (statusCode >= 500 || statusCode === 429) throw new Error(status)
    if (statusCode === 412 || statusCode === 416) throw this.startOver(status)
    if (statusCode !== 200 && statusCode !== 206)
      throw new OriginError('OriginUnreachable', `cannot download from ${host}: ${status}`)
    const doubt = doubtAboutBody(headers)
    if (doubt !== null && this.options.sha256 === undefined)
      throw new OriginError(
        'InvalidSource',
        `cannot download from ${host}: ${doubt}; to publish the bytes as they are sent, give their SHA-256 digest`,
      )
    const range = rangeOf(statusCode, headers)
    if (range === null) throw this.startOver('the response has an invalid Content-Range')
    // SeaweedFS and rclone ignore `If-Range`, so the response itself must show that the file is the same.
    const isSameFile = this.etag !== undefined && headers.etag === this.etag
    if (isSameFile && !Number.isNaN(this.sizeBytes) && range.size !== this.sizeBytes)
      throw this.startOver('the length of the file has changed')
    if (range.start > 0 && !(isSameFile && range.start === this.writtenBytes))
      throw this.startOver('the response does not continue the file')
    const wasRangeRequested = this.writtenBytes > 0 && this.etag !== undefined
    if (wasRangeRequested && !('content-range' in headers) && !(isSameFile && range.size === this.sizeBytes))
      throw this.startOver('the response may be only a part of the file')
    this.sizeBytes = range.size
    if (range.start === 0) {
      this.hash = createHash('sha256')
      this.writtenBytes = 0
      this.etag = headers.etag?.match(STRONG_ETAG)?.[0]
      await this.onDisk(this.file.truncate(0))
      await this.onDisk(requireFreeSpace(this.directory, this.sizeBytes || 0))
    }
    return range.end
  }

  /** Makes the next request ask for the whole file, and returns the error that ends this request. */
  private startOver(reason: string): Error {
    this.etag = undefined
    return new Error(reason)
  }

  private onDisk(operation: Promise<void>): Promise<void> {
    return operation.catch((error: Error) => {
      this.hasDiskFailed = true
      throw error
    })
  }
}

/**
 * Returns the byte offsets of a response's body (`end` is exclusive) and the size of the whole file. Unknown
 * values are NaN. Returns null if the headers contradict each other.
 */
function rangeOf(statusCode: number, headers: IncomingHttpHeaders) {
  const length = Number(headers['content-length'])
  // The status does not identify a partial response: rclone sends ranges with status 200.
  const range = headers['content-range']
  if (range === undefined) return statusCode === 200 ? { start: 0, end: length, size: length } : null
  const [, first, last, total] = /^bytes (\d+)-(\d+)\/(\d+)$/.exec(range) ?? []
  const [start, end, size] = [Number(first), Number(last) + 1, Number(total)]
  return end <= size && (Number.isNaN(length) || length === end - start) ? { start, end, size } : null
}

/** Returns why a response's body may not be the file that the user expects, or null. */
function doubtAboutBody(headers: IncomingHttpHeaders): string | null {
  const encoding = headers['content-encoding'] || 'identity'
  // Some S3 servers repeat `aws-chunked` from the upload, although they send plain bytes.
  if (!/^(identity|aws-chunked)$/i.test(encoding))
    return `the file has the Content-Encoding ${encoding.slice(0, 40)}`
  const hasEnd = 'content-length' in headers || headers['transfer-encoding']?.toLowerCase() === 'chunked'
  return hasEnd ? null : 'the response has no length, so a broken connection would go unnoticed'
}
