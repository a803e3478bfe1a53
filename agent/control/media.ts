// Files of torrents for players and browsers, in ranges (RFC 9110, 14) and while they arrive. What a torrent
// holds is a stranger's: only audio, video and raster images by a fixed table of names are shown, anything
// else is handed out as a file to save. Refuses: URLs without a signature for that one file.

import type { IncomingMessage, ServerResponse } from 'node:http'
import { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Media as MediaUrl, Stretch } from '@skep/wire/control.ts'
import type { Access } from './access.ts'
import type { Controlled, MediaFile } from './agent.ts'
import type { Holder } from './devices.ts'
import { Refusal } from './refusal.ts'

/** By the end of a name. No SVG, HTML or PDF: they can carry scripts. */
const TYPES: Readonly<Record<string, string>> = {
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
/** Of one `read`: several are under way, and patches go on beside them. */
const STRETCH_BYTES = 128 * 1024
const SAVED = 'application/octet-stream'
/** No scripts, and nothing from elsewhere. */
const SAVED_POLICY = "sandbox; default-src 'none'"
/** The same; but a browser's own player fetches the file once more, which only its own origin may. */
const SHOWN_POLICY = "sandbox allow-same-origin; default-src 'none'; img-src 'self'; media-src 'self'"
/** Files that are read at once; players open two or three. */
const READS_MOST = 32
const PATH = /^\/media\/([0-9a-f]{40})\/(\d{1,9})\/(\d{1,16})\/([\w-]{43})\/[^/]*$/

export type Wanted = { readonly torrent: string; readonly file: number; readonly from: number }

export class Media {
  private readonly agent: Controlled
  private readonly access: Access
  private readonly now: () => number
  private readonly stopping = new AbortController()
  private reads = 0

  constructor(agent: Controlled, access: Access, now: () => number) {
    this.agent = agent
    this.access = access
    this.now = now
  }

  /** Good while `holder` may command. Throws `Refusal`. */
  urlOf(infoHash: string, file: number, holder: Holder): MediaUrl {
    const found = this.agent.mediaFile(infoHash, file)
    if (found === null) throw new Refusal('unknown', `file ${file} not found in torrent ${infoHash}`)
    const { signature, expiresAt } = this.access.signMedia({ infoHash, file }, holder, this.now())
    const name = encodeURIComponent(found.name.toWellFormed())
    return {
      path: `/media/${infoHash}/${file}/${expiresAt}/${signature}/${name}`,
      type: typeOf(found.name) ?? SAVED,
      expiresAt,
    }
  }

  /** Rejects with `Refusal`. */
  async read({ torrent, file, from }: Wanted, signal: AbortSignal): Promise<Stretch> {
    const found = this.agent.mediaFile(torrent, file)
    if (found === null) throw new Refusal('unknown', `file ${file} not found in torrent ${torrent}`)
    const { name, sizeBytes } = found
    const to = Math.min(sizeBytes, from + STRETCH_BYTES)
    const parts: Uint8Array[] = []
    if (from < to)
      for await (const part of found.read(from, to, AbortSignal.any([signal, this.stopping.signal])))
        parts.push(part)
    const bytes = Buffer.concat(parts)
    if (from + bytes.length < to) throw new Refusal('impossible', 'the torrent is paused; resume it first')
    return { bytes: bytes.toString('base64'), sizeBytes, type: typeOf(name) ?? SAVED }
  }

  /** False: the request is for something else. */
  async answer(request: IncomingMessage, response: ServerResponse): Promise<boolean> {
    const path = request.url ?? ''
    if (!path.startsWith('/media/')) return false
    const [, infoHash = '', file = '', expiresAt = '', signature = ''] = PATH.exec(path) ?? []
    const place = { infoHash, file: Number(file) }
    const holder = this.access.signedFor(place, Number(expiresAt), signature, this.now())
    if (holder === null)
      return refuse(response, 403, 'the signature of this URL is invalid or has expired; request a new URL')
    const found = this.find(infoHash, Number(file))
    if (found instanceof Refusal) return refuse(response, 409, found.message)
    if (found === null) return refuse(response, 404, 'the torrent was removed')
    const range = rangeOf(request.headers.range, found.sizeBytes)
    const type = typeOf(found.name)
    response.setHeader('accept-ranges', 'bytes')
    response.setHeader('cache-control', 'private, no-store')
    response.setHeader('content-security-policy', type === null ? SAVED_POLICY : SHOWN_POLICY)
    response.setHeader('cross-origin-resource-policy', 'same-site')
    if (type === null)
      response.setHeader(
        'content-disposition',
        `attachment; filename*=UTF-8''${encodeURIComponent(found.name.toWellFormed())}`,
      )
    if (range === null) {
      response.setHeader('content-range', `bytes */${found.sizeBytes}`)
      return refuse(response, 416, 'range not satisfiable')
    }
    const { from, to } = range
    if (range.partial) response.setHeader('content-range', `bytes ${from}-${to - 1}/${found.sizeBytes}`)
    response.setHeader('content-length', to - from)
    response.writeHead(range.partial ? 206 : 200, { 'content-type': type ?? SAVED })
    if (request.method === 'HEAD' || from === to) response.end()
    else if (this.reads >= READS_MOST) response.destroy()
    else await this.send(found.read(from, to, this.signalOf(response, holder)), response)
    return true
  }

  private find(infoHash: string, file: number): MediaFile | Refusal | null {
    try {
      return this.agent.mediaFile(infoHash, file)
    } catch (error) {
      if (error instanceof Refusal) return error
      throw error
    }
  }

  stop(): void {
    this.stopping.abort()
  }

  private signalOf(response: ServerResponse, { revoked }: Holder): AbortSignal {
    const gone = new AbortController()
    response.once('close', () => gone.abort())
    return AbortSignal.any([gone.signal, this.stopping.signal, revoked])
  }

  private async send(bytes: AsyncIterable<Uint8Array>, response: ServerResponse): Promise<void> {
    this.reads++
    try {
      await pipeline(Readable.from(bytes, { objectMode: false }), response)
    } catch {
      // The player has seen enough, or the torrent is gone: the length that was promised tells it.
      response.destroy()
    } finally {
      this.reads--
    }
  }
}

const typeOf = (name: string): string | null => {
  const end = name.slice(name.lastIndexOf('.') + 1).toLowerCase()
  return Object.hasOwn(TYPES, end) ? TYPES[end]! : null
}

function refuse(response: ServerResponse, code: number, text: string): true {
  response.writeHead(code, { 'content-type': 'text/plain; charset=utf-8' })
  response.end(`${text}\n`)
  return true
}

type Range = { readonly from: number; readonly to: number; readonly partial: boolean }

/**
 * The bytes that a request wants, `to` left out; null: there are none such. Several ranges: all of the file.
 */
function rangeOf(header: string | undefined, sizeBytes: number): Range | null {
  const whole = { from: 0, to: sizeBytes, partial: false }
  const [, first = '', last = ''] = /^bytes=(\d{0,15})-(\d{0,15})$/.exec(header ?? '') ?? []
  if (first === '' && last === '') return whole
  if (first === '') {
    const from = Math.max(0, sizeBytes - Number(last))
    return Number(last) === 0 || sizeBytes === 0 ? null : { from, to: sizeBytes, partial: true }
  }
  if (last !== '' && Number(last) < Number(first)) return whole
  const to = last === '' ? sizeBytes : Math.min(sizeBytes, Number(last) + 1)
  return Number(first) >= sizeBytes ? null : { from: Number(first), to, partial: true }
}
