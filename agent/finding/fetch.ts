// One small answer by HTTP or HTTPS from somebody who is not trusted: a tracker's, or a .torrent by its URL.
// Bounded in bytes (also once they are unpacked), time and redirects; every step is judged by `Reach`, and
// the judged address is the one that is dialled. Where an address of a name is silent, the next one is asked
// beside it. Refuses: other protocols, and redirects from HTTPS to HTTP.

import { once } from 'node:events'
import { type Agent, type ClientRequest, type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import { promisify } from 'node:util'
import { unzip } from 'node:zlib'
import { decode } from '@skep/wire/bencode.ts'
import { REPLY_LIMITS } from '@skep/wire/http-tracker.ts'
import { type Place, placeOf, type Reach } from './reach.ts'

/** An address that says nothing for so long has the next one beside it. */
const SILENT_MS = 1500
const REDIRECTS_MOST = 5
const REDIRECTS = new Set([301, 302, 303, 307, 308])

export type FetchLimits = {
  readonly reach: Reach
  /** Of the body, packed and unpacked. */
  readonly bytesMost: number
  /** For all together. */
  readonly timeoutMs: number
  /** Only by addresses of this family. */
  readonly family?: 4 | 6
  readonly headers?: Readonly<Record<string, string>>
  readonly signal?: AbortSignal
  /** Connections that are kept, by protocol: `http:`, `https:`. */
  readonly agents?: Readonly<Record<string, Agent>>
}

export type Fetched =
  | {
      readonly ok: true
      readonly status: number
      /** Media type, in small letters; '': none was said. */
      readonly type: string
      readonly retryAfterSeconds: number | null
      readonly bytes: Uint8Array
      /** Whom it came from. */
      readonly address: string
    }
  /** `reason`: for people; nothing of the URL but its host is in it. */
  | { readonly ok: false; readonly reason: string; readonly magnet?: MagnetRedirect }

/** A redirect to a magnet link, and the address of the server that sent it. */
type MagnetRedirect = { readonly link: string; readonly address: string }

/** The World's failures: what they say is shown to people. */
class Failed extends Error {
  magnet?: MagnetRedirect
}

/** Never rejects. Any status is an answer; it is the caller's to judge. */
export async function fetchWithin(url: string, limits: FetchLimits): Promise<Fetched> {
  // `AbortSignal.timeout` would stay, and wake the process, long after each answer.
  const late = new AbortController()
  const timer = setTimeout(() => late.abort(), limits.timeoutMs).unref()
  const signal = limits.signal === undefined ? late.signal : AbortSignal.any([late.signal, limits.signal])
  try {
    const { answer, address } = await open(url, { ...limits, signal })
    const { statusCode = 0, headers } = answer
    return {
      ...{ ok: true, status: statusCode, address, bytes: await bodyOf(answer, limits.bytesMost) },
      type: (headers['content-type'] ?? '').split(';')[0]!.trim().toLowerCase(),
      retryAfterSeconds: retryAfter(answer),
    }
  } catch (error) {
    if (late.signal.aborted) return { ok: false, reason: `no response within ${limits.timeoutMs / 1000} s` }
    const magnet = error instanceof Failed ? error.magnet : undefined
    return { ok: false, reason: reasonOf(error as Error), ...(magnet && { magnet }) }
  } finally {
    clearTimeout(timer)
  }
}

/** Null: not said, or not in seconds. */
export const retryAfter = ({ headers }: IncomingMessage): number | null =>
  /^\d{1,9}$/.test(headers['retry-after'] ?? '') ? Number(headers['retry-after']) : null

export type Asking = Pick<FetchLimits, 'reach' | 'family' | 'headers' | 'agents'> & {
  readonly signal: AbortSignal
}

/** The head of an answer, redirects followed; its body is the caller's to read. Rejects: see `reasonOf`. */
export async function open(first: string, limits: Asking): Promise<Headed> {
  let url = URL.parse(first)
  for (let redirects = 0; ; redirects++) {
    if (url === null || !/^https?:$/.test(url.protocol)) throw new Failed('not an http:// or https:// URL')
    const place = placeOf(url.href)
    if (place === null) throw new Failed('the URL has no valid host and port')
    const resolved = await limits.reach.resolve(place)
    if (!resolved.ok) throw new Failed(resolved.reason)
    const { family } = limits
    const addresses = resolved.addresses.filter((one) => !family || one.includes(':') === (family === 6))
    if (addresses.length === 0) throw new Failed(`${place.host} has no IPv${family} address`)
    const from = url
    const { answer, address } = await firstOf(addresses, limits.signal, (one, signal) =>
      ask(from, place, one, { ...limits, signal }),
    )
    const { statusCode = 0, headers } = answer
    if (!REDIRECTS.has(statusCode) || headers.location === undefined) return { answer, address }
    answer.destroy()
    if (/^magnet:/i.test(headers.location)) {
      const failed = new Failed(`${place.host} redirects to a magnet link`)
      // Node decodes headers as Latin-1, but servers send unescaped names in UTF-8.
      failed.magnet = { link: Buffer.from(headers.location, 'latin1').toString(), address }
      throw failed
    }
    if (redirects === REDIRECTS_MOST) throw new Failed(`more than ${REDIRECTS_MOST} redirects`)
    url = URL.parse(headers.location, url.href)
    if (from.protocol === 'https:' && url?.protocol === 'http:')
      throw new Failed(`${place.host} redirects from https:// to http://`)
  }
}

export type Headed = { readonly answer: IncomingMessage; readonly address: string }

/** Asks one after the other, the next as soon as the last failed or was silent for a while; ends the rest. */
function firstOf(
  addresses: readonly string[],
  signal: AbortSignal,
  ask: (address: string, signal: AbortSignal) => Promise<Headed>,
): Promise<Headed> {
  return new Promise((resolve, reject) => {
    const others: AbortController[] = []
    let failed = 0
    let timer: NodeJS.Timeout | undefined
    const next = (): void => {
      clearTimeout(timer)
      const address = addresses[others.length]
      if (address === undefined) return
      const own = new AbortController()
      others.push(own)
      if (others.length < addresses.length) timer = setTimeout(next, SILENT_MS)
      ask(address, AbortSignal.any([signal, own.signal])).then(
        (headed) => {
          clearTimeout(timer)
          for (const other of others) if (other !== own) other.abort()
          resolve(headed)
        },
        (error: Error) => {
          if (++failed === addresses.length || signal.aborted) {
            clearTimeout(timer)
            reject(error)
          } else next()
        },
      )
    }
    next()
  })
}

async function ask(url: URL, place: Place, address: string, limits: Asking): Promise<Headed> {
  const secure = url.protocol === 'https:'
  const named = place.host !== address
  const send = (): ClientRequest =>
    (secure ? requestHttps : requestHttp)({
      ...{ host: address, port: place.port, path: url.pathname + url.search, signal: limits.signal },
      ...(url.username === '' ? {} : { auth: decodeURIComponent(`${url.username}:${url.password}`) }),
      ...(secure && named ? { servername: place.host } : {}),
      ...(limits.agents === undefined ? {} : { agent: limits.agents[url.protocol] }),
      // Other clients accept sloppy headers, such as lines that end without CR. Nothing is forwarded from
      // here, so request smuggling, which the strict parser prevents, does not apply.
      insecureHTTPParser: true,
      headers: { host: url.host, 'accept-encoding': 'gzip', ...limits.headers },
    })
  for (;;) {
    const sent = send()
    // Taken back while its answer is read, it says so here, too.
    sent.on('error', () => {})
    // Without this listener Node reports neither a response nor an error, and ignores the abort signal.
    sent.on('upgrade', (_, socket) => {
      socket.destroy()
      sent.emit('error', new Failed(`${place.host} switches to another protocol (HTTP status 101)`))
    })
    sent.end()
    try {
      const [answer] = (await once(sent, 'response')) as [IncomingMessage]
      return { answer, address }
    } catch (error) {
      // A connection that was kept may be closed by the other side just then.
      if (!sent.reusedSocket || limits.signal.aborted) throw error
    }
  }
}

async function bodyOf(answer: IncomingMessage, bytesMost: number): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  let length = 0
  try {
    for await (const chunk of answer as AsyncIterable<Buffer>) {
      length += chunk.length
      if (length > bytesMost) throw new Failed(`the response is larger than the limit of ${bytesMost} bytes`)
      chunks.push(chunk)
    }
  } catch (error) {
    // Some trackers overstate Content-Length. Bencode shows by itself whether it is complete.
    const isClosed = (error as NodeJS.ErrnoException).code === 'ECONNRESET'
    if (!isClosed || !decode(Buffer.concat(chunks), REPLY_LIMITS).ok) throw error
  }
  const body = Buffer.concat(chunks)
  if (!/^((x-)?gzip|deflate)$/i.test(answer.headers['content-encoding'] ?? '')) return body
  return promisify(unzip)(body, { maxOutputLength: bytesMost }).catch(() => {
    throw new Failed(`the compressed response is invalid, or expands past the limit of ${bytesMost} bytes`)
  })
}

const STRANGE = 'the certificate is not signed by a trusted CA; add the CA with --ca'

const REASONS: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'the connection was refused',
  ECONNRESET: 'the connection was closed before a response',
  EHOSTUNREACH: 'the host is unreachable',
  ENETUNREACH: 'the host is unreachable',
  ETIMEDOUT: 'the connection timed out',
  DEPTH_ZERO_SELF_SIGNED_CERT: STRANGE,
  SELF_SIGNED_CERT_IN_CHAIN: STRANGE,
  UNABLE_TO_GET_ISSUER_CERT: STRANGE,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: STRANGE,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: STRANGE,
}

/** What went wrong, for people; nothing of the URL but its host is in it. */
export const reasonOf = (error: Error): string =>
  REASONS[(error as NodeJS.ErrnoException).code ?? ''] ?? error.message
