// Fetches a small HTTP(S) response from an untrusted server, such as a tracker response or a .torrent file.
// Size (also after decompression), time and redirects are limited. `AddressPolicy` checks every hop against
// SSRF, and the checked address is the one that is dialed. If an address is slow, the next one is tried in
// parallel. Rejects other protocols and redirects from HTTPS to HTTP.

import { once } from 'node:events'
import { type Agent, type ClientRequest, type IncomingMessage, request as requestHttp } from 'node:http'
import { request as requestHttps } from 'node:https'
import { isIP } from 'node:net'
import { promisify } from 'node:util'
import { unzip } from 'node:zlib'
import type { HttpsProxy } from '@skep/runtime/https-proxy.ts'
import { agentOptionName } from '@skep/runtime/options/agent-flags.ts'
import { decode } from '@skep/wire/bittorrent/bencode.ts'
import { REPLY_LIMITS } from '@skep/wire/tracker/http-tracker.ts'
import { type AddressPolicy, type HostPort, hostPortOf } from './address-policy.ts'

/** If one IP address of a host has not responded after this long, the next is tried in parallel. */
const NEXT_ADDRESS_DELAY_MS = 1500
/** An address that a policy allows only for a host that the user has named. */
const INTERNAL_ADDRESS = '169.254.0.1'
const MAX_REDIRECTS = 5
const REDIRECT_STATUSES = new Set([301, 302, 303, 307, 308])

export type FetchLimits = {
  readonly addressPolicy: AddressPolicy
  /** Maximum body size, both before and after decompression. */
  readonly maxBytes: number
  /** Timeout for the whole fetch, including redirects. */
  readonly timeoutMs: number
  /** Restricts the request to IPv4 or IPv6. By default, both are tried. */
  readonly family?: 4 | 6
  readonly headers?: Readonly<Record<string, string>>
  /** If set, the request is a POST with this body. */
  readonly postBody?: string
  readonly signal?: AbortSignal
  /** Keep-alive agents from `Network.createHttpAgents`. Without them, each request opens a connection. */
  readonly httpAgents?: Readonly<Record<string, Agent>>
  /**
   * The proxy is asked for the checked address, because a name could resolve to an internal address there. It
   * gets the name only if the policy allows internal addresses for that name.
   */
  readonly httpsProxy?: HttpsProxy
}

export type FetchResult =
  | {
      readonly ok: true
      readonly status: number
      readonly retryAfterSeconds: number | null
      readonly bytes: Uint8Array
      /** IP address of the server that responded, or its host name if a proxy resolved it. */
      readonly serverAddress: string
    }
  /** A failed fetch. `reason` is shown to users, so it contains no part of the URL except the host. */
  | { readonly ok: false; readonly reason: string; readonly magnetRedirect?: MagnetRedirect }

/** A redirect to a magnet link, and the address of the server that sent it. */
type MagnetRedirect = { readonly link: string; readonly serverAddress: string }

/** An expected failure whose message can be shown to users. */
class FetchError extends Error {
  magnetRedirect?: MagnetRedirect
}

/** The address policy rejects all addresses of the host. */
export class ForbiddenAddressError extends FetchError {}

/**
 * Fetches a URL within the given limits. Never rejects. Any HTTP status counts as success and is left to the
 * caller.
 */
export async function fetchWithLimits(url: string, limits: FetchLimits): Promise<FetchResult> {
  // `AbortSignal.any` is slow, and the timer of `AbortSignal.timeout` cannot be cleared.
  const aborter = new AbortController()
  const { signal } = aborter
  const abort = (): void => aborter.abort()
  const timer = setTimeout(abort, limits.timeoutMs).unref()
  if (limits.signal?.aborted) abort()
  limits.signal?.addEventListener('abort', abort)
  try {
    const { response, serverAddress } = await openFollowingRedirects(url, { ...limits, signal })
    const { statusCode = 0 } = response
    return {
      ok: true,
      status: statusCode,
      serverAddress,
      bytes: await readBody(response, limits.maxBytes),
      retryAfterSeconds: parseRetryAfterSeconds(response),
    }
  } catch (error) {
    if (signal.aborted && !limits.signal?.aborted)
      return { ok: false, reason: `no response within ${limits.timeoutMs / 1000} s` }
    const magnetRedirect = error instanceof FetchError ? error.magnetRedirect : undefined
    return {
      ok: false,
      reason: describeFetchError(error as Error),
      ...(magnetRedirect && { magnetRedirect }),
    }
  } finally {
    clearTimeout(timer)
    limits.signal?.removeEventListener('abort', abort)
  }
}

/**
 * Returns `Retry-After` (RFC 9110, section 10.2.3) in seconds from now, or null if it is missing or invalid.
 */
export function parseRetryAfterSeconds({ headers }: IncomingMessage): number | null {
  const text = headers['retry-after'] ?? ''
  const seconds = /^\d{1,9}$/.test(text) ? Number(text) : (Date.parse(text) - Date.now()) / 1000
  return seconds >= 0 ? seconds : null
}

export type HttpRequestOptions = Omit<FetchLimits, 'maxBytes' | 'timeoutMs'> & {
  readonly signal: AbortSignal
}

/**
 * Sends the request, follows redirects and resolves once the headers arrive. The caller must read the body.
 * Use `describeFetchError` to describe a rejection.
 */
export async function openFollowingRedirects(
  first: string,
  limits: HttpRequestOptions,
): Promise<OpenedResponse> {
  let url = URL.parse(first)
  // Credentials are meant for the first origin, not for one that it redirects to.
  const firstOrigin = url?.origin
  const { authorization: _, ...publicHeaders } = limits.headers ?? {}
  let referrer: string | undefined
  for (let redirects = 0; ; redirects++) {
    if (url === null || !/^https?:$/.test(url.protocol))
      throw new FetchError('not an http:// or https:// URL')
    const hostPort = hostPortOf(url.origin)
    if (hostPort === null) throw new FetchError('the URL has no valid host and port')
    const resolved =
      limits.httpsProxy?.covers(url) &&
      limits.addressPolicy.rejectionReason(INTERNAL_ADDRESS, hostPort) === null
        ? ({ ok: true, addresses: [hostPort.host] } as const)
        : await limits.addressPolicy.resolveAllowedAddresses(hostPort, referrer)
    if (!resolved.ok) throw new (resolved.isForbidden ? ForbiddenAddressError : FetchError)(resolved.reason)
    const { family } = limits
    const addresses = resolved.addresses.filter(
      (address) => !family || address.includes(':') === (family === 6),
    )
    if (addresses.length === 0) throw new FetchError(`${hostPort.host} has no IPv${family} address`)
    const from = url
    const hopLimits = from.origin === firstOrigin ? limits : { ...limits, headers: publicHeaders }
    const { response, serverAddress } = await requestFirstRespondingAddress(
      addresses,
      limits.signal,
      (one, signal) => sendRequest(from, hostPort, one, { ...hopLimits, signal }),
    )
    const { statusCode = 0, headers } = response
    if (!REDIRECT_STATUSES.has(statusCode) || headers.location === undefined)
      return { response, serverAddress }
    if (response.complete) response.resume()
    else response.destroy()
    if (/^magnet:/i.test(headers.location)) {
      const failed = new FetchError(`${hostPort.host} redirects to a magnet link`)
      // Node decodes headers as Latin-1, but servers send unescaped names in UTF-8.
      failed.magnetRedirect = { link: Buffer.from(headers.location, 'latin1').toString(), serverAddress }
      throw failed
    }
    if (redirects === MAX_REDIRECTS) throw new FetchError(`more than ${MAX_REDIRECTS} redirects`)
    url = URL.parse(headers.location, url.href)
    referrer = serverAddress
    if (from.protocol === 'https:' && url?.protocol === 'http:')
      throw new FetchError(`${hostPort.host} redirects from https:// to http://`)
  }
}

export type OpenedResponse = { readonly response: IncomingMessage; readonly serverAddress: string }

/**
 * Tries the addresses in order, starting the next when one fails or is slow. Resolves to the first response
 * and aborts the other attempts.
 */
function requestFirstRespondingAddress(
  addresses: readonly string[],
  signal: AbortSignal,
  sendRequest: (address: string, signal: AbortSignal) => Promise<OpenedResponse>,
): Promise<OpenedResponse> {
  if (addresses.length === 1) return sendRequest(addresses[0]!, signal)
  return new Promise((resolve, reject) => {
    const attempts: AbortController[] = []
    let failed = 0
    let timer: NodeJS.Timeout | undefined
    const next = (): void => {
      clearTimeout(timer)
      const address = addresses[attempts.length]
      if (address === undefined) return
      const attemptAbort = new AbortController()
      attempts.push(attemptAbort)
      if (attempts.length < addresses.length) timer = setTimeout(next, NEXT_ADDRESS_DELAY_MS)
      sendRequest(address, AbortSignal.any([signal, attemptAbort.signal])).then(
        (opened) => {
          clearTimeout(timer)
          for (const other of attempts) if (other !== attemptAbort) other.abort()
          resolve(opened)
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

async function sendRequest(
  url: URL,
  hostPort: HostPort,
  serverAddress: string,
  limits: HttpRequestOptions,
): Promise<OpenedResponse> {
  const secure = url.protocol === 'https:'
  const isHostName = isIP(hostPort.host) === 0
  const agents: Readonly<Record<string, Agent>> =
    limits.httpAgents ?? limits.addressPolicy.network.createHttpAgents()
  const send = (): ClientRequest =>
    (secure ? requestHttps : requestHttp)({
      host: serverAddress,
      port: hostPort.port,
      method: limits.postBody === undefined ? 'GET' : 'POST',
      path: url.pathname + url.search,
      signal: limits.signal,
      ...(url.username === '' ? {} : { auth: decodeURIComponent(`${url.username}:${url.password}`) }),
      ...(secure && isHostName ? { servername: hostPort.host } : {}),
      agent: limits.httpsProxy?.covers(url) ? limits.httpsProxy.agent : agents[url.protocol],
      // Other clients accept sloppy headers, such as lines that end without CR. Nothing is forwarded from
      // here, so request smuggling, which the strict parser prevents, does not apply.
      insecureHTTPParser: true,
      headers: { host: url.host, 'accept-encoding': 'gzip', ...limits.headers },
    })
  for (;;) {
    const sent = send()
    // Ignore request errors after the headers, such as from an abort. Reading the body reports those.
    sent.on('error', () => {})
    // For HTTP status 101, Node without this listener reports neither a response nor an error, and ignores
    // the abort signal.
    sent.on('upgrade', (_, socket) => {
      socket.destroy()
      sent.emit('error', new FetchError(`${hostPort.host} switches to another protocol (HTTP status 101)`))
    })
    sent.end(limits.postBody)
    try {
      const [response] = (await once(sent, 'response')) as [IncomingMessage]
      return { response, serverAddress }
    } catch (error) {
      // The server may close a keep-alive connection just as it is reused. Retry in that case.
      if (!sent.reusedSocket || limits.signal.aborted) throw error
    }
  }
}

async function readBody(response: IncomingMessage, maxBytes: number): Promise<Uint8Array> {
  const chunks: Buffer[] = []
  let length = 0
  try {
    for await (const chunk of response as AsyncIterable<Buffer>) {
      length += chunk.length
      if (length > maxBytes)
        throw new FetchError(`the response is larger than the limit of ${maxBytes} bytes`)
      chunks.push(chunk)
    }
  } catch (error) {
    // Some trackers overstate Content-Length. Accept a short body if it is complete, valid bencode.
    const isClosed = (error as NodeJS.ErrnoException).code === 'ECONNRESET'
    if (!isClosed || !decode(Buffer.concat(chunks), REPLY_LIMITS).ok) throw error
  }
  const body = Buffer.concat(chunks)
  if (!/^((x-)?gzip|deflate)$/i.test(response.headers['content-encoding'] ?? '')) return body
  return promisify(unzip)(body, { maxOutputLength: maxBytes }).catch(() => {
    throw new FetchError(`the compressed response is invalid, or expands past the limit of ${maxBytes} bytes`)
  })
}

const UNTRUSTED_CERTIFICATE_MESSAGE = `the certificate is not signed by a trusted CA; add the CA with ${agentOptionName('ca')}`

const MESSAGE_BY_ERROR_CODE: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'the connection was refused',
  ECONNRESET: 'the connection was closed before a response',
  EHOSTUNREACH: 'the host is unreachable',
  ENETUNREACH: 'the host is unreachable',
  ETIMEDOUT: 'the connection timed out',
  DEPTH_ZERO_SELF_SIGNED_CERT: UNTRUSTED_CERTIFICATE_MESSAGE,
  SELF_SIGNED_CERT_IN_CHAIN: UNTRUSTED_CERTIFICATE_MESSAGE,
  UNABLE_TO_GET_ISSUER_CERT: UNTRUSTED_CERTIFICATE_MESSAGE,
  UNABLE_TO_GET_ISSUER_CERT_LOCALLY: UNTRUSTED_CERTIFICATE_MESSAGE,
  UNABLE_TO_VERIFY_LEAF_SIGNATURE: UNTRUSTED_CERTIFICATE_MESSAGE,
}

/** Returns a user-facing description of the error. It contains no part of the URL except the host. */
export function describeFetchError(error: Error): string {
  return MESSAGE_BY_ERROR_CODE[(error as NodeJS.ErrnoException).code ?? ''] ?? error.message
}
