// Serves torrent files to players and browsers while they download, with range requests (RFC 9110, section
// 14). Torrent content is untrusted: only audio, video and raster images with an allowlisted extension are
// served inline, and everything else as an attachment. Each URL must carry a signature for its file.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { FairSlots } from '@skep/runtime/limits/fair-slots.ts'
import type { Media as MediaUrl } from '@skep/wire/agent/control.ts'
import { CommandError } from '../../session/state/command-error.ts'
import type { ControlledAgent, MediaFile } from '../../session/state/controlled-agent.ts'
import type { AccessControl } from '../auth/access.ts'
import { type Principal, slotOwnerOf } from '../auth/devices.ts'

/** Media types by file extension. SVG, HTML and PDF are excluded because they can contain scripts. */
const MEDIA_TYPES_BY_EXTENSION: Readonly<Record<string, string>> = {
  avif: 'image/avif',
  bmp: 'image/bmp',
  gif: 'image/gif',
  jpeg: 'image/jpeg',
  jpg: 'image/jpeg',
  png: 'image/png',
  webp: 'image/webp',
  aac: 'audio/aac',
  flac: 'audio/flac',
  m4a: 'audio/mp4',
  mp3: 'audio/mpeg',
  oga: 'audio/ogg',
  ogg: 'audio/ogg',
  opus: 'audio/ogg',
  wav: 'audio/wav',
  avi: 'video/x-msvideo',
  m4v: 'video/mp4',
  mkv: 'video/x-matroska',
  mov: 'video/quicktime',
  mp4: 'video/mp4',
  mpeg: 'video/mpeg',
  mpg: 'video/mpeg',
  ogv: 'video/ogg',
  ts: 'video/mp2t',
  webm: 'video/webm',
}
const ATTACHMENT_CONTENT_TYPE = 'application/octet-stream'
/** Content Security Policy for attachments: no scripts and no subresources. */
const ATTACHMENT_CSP = "sandbox; default-src 'none'"
/**
 * Content Security Policy for inline media. It allows the same origin, because the browser's built-in player
 * fetches the file again.
 */
const INLINE_MEDIA_CSP = "sandbox allow-same-origin; default-src 'none'; img-src 'self'; media-src 'self'"
/** Maximum number of concurrent file streams. A player opens two or three. */
const MAX_CONCURRENT_STREAMS = 32
const MEDIA_PATH_PATTERN = /^\/media\/([0-9a-f]{40})\/(\d{1,9})\/(\d{1,16})\/([\w-]{43})\/[^/]*$/

export class MediaServer {
  private readonly agent: ControlledAgent
  private readonly accessControl: AccessControl
  private readonly now: () => number
  private readonly stopController = new AbortController()
  private readonly streamSlots = new FairSlots<ServerResponse>(MAX_CONCURRENT_STREAMS, (response) =>
    response.destroy(),
  )

  constructor(agent: ControlledAgent, access: AccessControl, now: () => number) {
    this.agent = agent
    this.accessControl = access
    this.now = now
  }

  /**
   * Returns a signed URL, which is valid until it expires or `principal` is revoked. Throws a command error
   * if the file is unknown or unreadable.
   */
  async createSignedUrl(infoHash: string, fileIndex: number, principal: Principal): Promise<MediaUrl> {
    const found = await this.agent.openMediaFile(infoHash, fileIndex)
    if (found === null)
      throw new CommandError('unknown', `file ${fileIndex} not found in torrent ${infoHash}`)
    const { signature, expiresAt } = this.accessControl.signMediaUrl(
      { infoHash, fileIndex },
      principal,
      this.now(),
    )
    const name = encodeURIComponent(found.name.toWellFormed())
    return {
      path: `/media/${infoHash}/${fileIndex}/${expiresAt}/${signature}/${name}`,
      type: mediaTypeOf(found.name) ?? ATTACHMENT_CONTENT_TYPE,
      expiresAt,
    }
  }

  /**
   * Serves an HTTP request under `/media/` and returns true. Returns false for any other path. `admit` is
   * called for a valid signature, and returns false if it has closed the connection.
   */
  async handleRequest(
    request: IncomingMessage,
    response: ServerResponse,
    admit: (principal: Principal) => boolean,
  ): Promise<boolean> {
    const path = request.url ?? ''
    if (!path.startsWith('/media/')) return false
    const [, infoHash = '', file = '', expiresAt = '', signature = ''] = MEDIA_PATH_PATTERN.exec(path) ?? []
    const fileRef = { infoHash, fileIndex: Number(file) }
    const principal = this.accessControl.verifyMediaSignature(
      fileRef,
      Number(expiresAt),
      signature,
      this.now(),
    )
    if (principal === null)
      return sendError(
        response,
        403,
        'the signature of this URL is invalid or has expired; request a new URL',
      )
    if (!admit(principal)) return true
    const found = await this.findMediaFile(infoHash, Number(file))
    if (response.destroyed) return true
    if (found instanceof CommandError) return sendError(response, 409, found.message)
    if (found === null) return sendError(response, 404, 'the torrent was removed')
    // Browsers ignore the `download` attribute of a cross-origin link, so the URL asks for an attachment.
    const range = writeFileHead(response, found, path.endsWith('?download'))
    if (range === null) return true
    if (!this.streamSlots.tryAcquire(response, slotOwnerOf(principal))) response.destroy()
    else
      await this.streamBody(
        found.read(range.from, range.to, this.streamAbortSignal(response, principal)),
        response,
      )
    return true
  }

  private async findMediaFile(infoHash: string, file: number): Promise<MediaFile | CommandError | null> {
    try {
      return await this.agent.openMediaFile(infoHash, file)
    } catch (error) {
      if (error instanceof CommandError) return error
      throw error
    }
  }

  stop(): void {
    this.stopController.abort()
  }

  private streamAbortSignal(response: ServerResponse, { revokedSignal }: Principal): AbortSignal {
    const clientClosed = new AbortController()
    response.once('close', () => clientClosed.abort())
    return AbortSignal.any([clientClosed.signal, this.stopController.signal, revokedSignal])
  }

  private async streamBody(bytes: AsyncIterable<Uint8Array>, response: ServerResponse): Promise<void> {
    try {
      await pipeline(Readable.from(bytes, { objectMode: false }), response)
    } catch {
      // The player disconnected or the torrent was removed. The client detects the truncation from
      // `Content-Length`.
      response.destroy()
    } finally {
      this.streamSlots.release(response)
    }
  }
}

/**
 * Writes the status and headers for an untrusted file, and returns the range to send. Returns null if that
 * has ended the response.
 */
export function writeFileHead(
  response: ServerResponse,
  { name, sizeBytes }: Omit<MediaFile, 'read'>,
  isAttachment: boolean,
  acceptsRanges = true,
): ByteRange | null {
  const range = parseRange(acceptsRanges ? response.req.headers.range : '', sizeBytes)
  const type = isAttachment ? null : mediaTypeOf(name)
  response
    .setHeader('accept-ranges', acceptsRanges ? 'bytes' : 'none')
    .setHeader('cache-control', 'private, no-store')
    .setHeader('content-security-policy', type === null ? ATTACHMENT_CSP : INLINE_MEDIA_CSP)
    .setHeader('cross-origin-resource-policy', 'same-site')
  if (type === null)
    response.setHeader(
      'content-disposition',
      `attachment; filename*=UTF-8''${encodeURIComponent(name.toWellFormed())}`,
    )
  if (range === null) {
    response.setHeader('content-range', `bytes */${sizeBytes}`)
    sendError(response, 416, 'range not satisfiable')
    return null
  }
  const { from, to } = range
  if (range.isPartialContent) response.setHeader('content-range', `bytes ${from}-${to - 1}/${sizeBytes}`)
  response.setHeader('content-length', to - from)
  response.writeHead(range.isPartialContent ? 206 : 200, { 'content-type': type ?? ATTACHMENT_CONTENT_TYPE })
  if (response.req.method !== 'HEAD' && from < to) return range
  response.end()
  return null
}

export function mediaTypeOf(name: string): string | null {
  const end = name.slice(name.lastIndexOf('.') + 1).toLowerCase()
  return Object.hasOwn(MEDIA_TYPES_BY_EXTENSION, end) ? MEDIA_TYPES_BY_EXTENSION[end]! : null
}

export function sendError(response: ServerResponse, code: number, text: string): true {
  response.writeHead(code, { 'content-type': 'text/plain; charset=utf-8' })
  response.end(`${text}\n`)
  return true
}

type ByteRange = { readonly from: number; readonly to: number; readonly isPartialContent: boolean }

/**
 * Parses a `Range` header into [from, to). Returns null if the range is unsatisfiable. A missing, invalid or
 * multi-range header selects the whole file.
 */
function parseRange(header: string | undefined, sizeBytes: number): ByteRange | null {
  const fullRange = { from: 0, to: sizeBytes, isPartialContent: false }
  const [, first = '', last = ''] = /^bytes=(\d{0,15})-(\d{0,15})$/.exec(header ?? '') ?? []
  if (first === '' && last === '') return fullRange
  if (first === '') {
    const from = Math.max(0, sizeBytes - Number(last))
    return Number(last) === 0 || sizeBytes === 0 ? null : { from, to: sizeBytes, isPartialContent: true }
  }
  if (last !== '' && Number(last) < Number(first)) return fullRange
  const to = last === '' ? sizeBytes : Math.min(sizeBytes, Number(last) + 1)
  return Number(first) >= sizeBytes ? null : { from: Number(first), to, isPartialContent: true }
}
