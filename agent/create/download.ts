// Downloads one file from an HTTP(S) origin so that it can be published. A broken connection is resumed with
// a range request (RFC 9110, section 14), and the SHA-256 digest is computed on the way.

import { createHash } from 'node:crypto'
import { type FileHandle, open } from 'node:fs/promises'
import type { IncomingMessage } from 'node:http'
import { dirname } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { DatasetFailure } from '@skep/wire/agent/datasets.ts'
import type { AddressPolicy } from '../discovery/address-policy.ts'
import { describeFetchError, openFollowingRedirects } from '../discovery/fetch.ts'
import { requireFreeSpace } from '../storage/fs/free-space.ts'

/** A request fails if the origin sends nothing for this long. */
const IDLE_TIMEOUT_MS = 30_000
/** The download fails after this many requests in a row that got no further into the file. */
const MAX_REQUESTS_WITHOUT_PROGRESS = 3
const RETRY_DELAY_MS = 500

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
  /** The `If-Range` value that identifies the file being downloaded. */
  private validator: string | undefined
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
        this.validator !== undefined && { range: `bytes=${this.writtenBytes}-`, 'if-range': this.validator }),
    }
    let response: IncomingMessage | undefined
    try {
      response = (await openFollowingRedirects(url, { addressPolicy, headers, signal })).response
      if (response.statusCode === 304 && 'if-none-match' in headers) return false
      await this.acceptResponse(response, new URL(url).host)
      for await (const chunk of response as AsyncIterable<Buffer>) {
        await this.onDisk(this.file.writeFile(chunk))
        timer.refresh()
        this.hash.update(chunk)
        this.writtenBytes += chunk.length
        onBytes(chunk.length, this.writtenBytes / this.sizeBytes || 0)
      }
      if (this.writtenBytes < this.sizeBytes) throw new Error('the response ended early')
      return true
    } catch (error) {
      throw idle.signal.aborted ? new Error(`no data within ${IDLE_TIMEOUT_MS / 1000} s`) : error
    } finally {
      clearTimeout(timer)
      response?.destroy()
    }
  }

  /** Checks the status, and starts the file again unless the response continues it. */
  private async acceptResponse({ statusCode = 0, headers }: IncomingMessage, host: string): Promise<void> {
    const continues = headers['content-range']?.startsWith(`bytes ${this.writtenBytes}-`)
    if (statusCode === 206 && this.writtenBytes > 0 && continues) return
    if (statusCode >= 500 || statusCode === 429) throw new Error(`HTTP status ${statusCode}`)
    if (statusCode !== 200)
      throw new OriginError('OriginUnreachable', `cannot download from ${host}: HTTP status ${statusCode}`)
    this.hash = createHash('sha256')
    this.writtenBytes = 0
    this.etag = headers.etag?.startsWith('"') && headers.etag.length <= 256 ? headers.etag : undefined
    this.validator = this.etag ?? headers['last-modified']
    this.sizeBytes = Number(headers['content-length'])
    await this.onDisk(this.file.truncate(0))
    await this.onDisk(requireFreeSpace(this.directory, this.sizeBytes || 0))
  }

  private onDisk(operation: Promise<void>): Promise<void> {
    return operation.catch((error: Error) => {
      this.hasDiskFailed = true
      throw error
    })
  }
}
