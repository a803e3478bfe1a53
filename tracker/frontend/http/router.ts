// Routes every request that does not take the fast path, for both HTTP/1.1 and HTTP/2: RPCs, pages, and
// tracker requests in less common forms. Tracker requests get the same responses as on the fast path.

import { monotonicMs } from '../../threads/state.ts'
import type { Responder } from './announce/pending-request.ts'
import { MAX_TARGET_BYTES } from './announce/query.ts'
import { RETRY_AFTER_SECONDS, UNAVAILABLE } from './announce/responses.ts'
import { ANNOUNCE, type HttpTracker, SCRAPE } from './announce/tracker.ts'
import { addressText, type ClientAddress, type TrustedNetworks } from './common/address.ts'
import type { HttpCounts } from './common/counters.ts'
import {
  errorCallResponse,
  type HttpResponse,
  headerValue,
  type RequestHead,
  type RpcHandler,
  toHttpResponse,
} from './common/messages.ts'
import { type ConnectionSource, type IterationBudget, PAGE_WORK_UNITS } from './common/scheduling.ts'
import { PAGE_HEADERS, type Page, type PageSources, renderPage, textPage } from './pages/pages.ts'
import { matchTrackerRoute, withPasskey } from './routes.ts'

/** HTTP Strict Transport Security (RFC 6797) for 180 days. */
const HSTS = { 'Strict-Transport-Security': 'max-age=15552000' }

export type RouterOptions = {
  readonly tracker: HttpTracker
  readonly rpc: RpcHandler
  readonly pages: PageSources
  readonly counts: HttpCounts
  readonly networks: TrustedNetworks
  readonly budget: IterationBudget
  /** If true, plaintext requests are redirected to HTTPS. */
  readonly requireTls: boolean
  /** If true, pages served over TLS have a Strict-Transport-Security header. */
  readonly hsts: boolean
  /** Logs an unexpected error. The client gets a 500. */
  readonly onError: (error: unknown) => void
}

export type HttpRequest = {
  readonly head: RequestHead
  /** The request body. Only RPCs use it. */
  readonly body: Uint8Array<ArrayBuffer>
  readonly source: ConnectionSource
  /** Aborted when the client disconnects. */
  readonly signal: AbortSignal
}

export class Router {
  private readonly options: RouterOptions

  constructor(options: RouterOptions) {
    this.options = options
  }

  /** True if the request's body must be read before it is routed. */
  needsBody({ path }: RequestHead): boolean {
    return this.options.rpc.matches(path)
  }

  /** Returns the response to a request. Never rejects, but may never settle if the client disconnects. */
  async route(request: HttpRequest): Promise<HttpResponse> {
    const { rpc, counts, networks, requireTls } = this.options
    const { head, source } = request
    const isRpc = rpc.matches(head.path)
    // RPCs over loopback need no TLS, because they do not cross a network.
    if (requireTls && !source.secure && !(isRpc && isLoopback(source))) {
      counts.refusedPlain++
      return { ...pageResponse(redirectToTls(head)), close: true }
    }
    const client = source.trusted
      ? networks.client(headerValue(head.fields, 'x-forwarded-for'))
      : source.client
    if (isRpc) return this.routeRpc(request, client)
    counts.slowPath++
    const { method, path, query } = head
    if (path.length + query.length >= MAX_TARGET_BYTES) {
      counts.badRequests++
      const page = textPage(414, `The request target must not be longer than ${MAX_TARGET_BYTES} bytes`)
      return { ...this.pageResponse(page, source), close: true }
    }
    const route = matchTrackerRoute(path)
    if (method !== 'GET' && (route !== null || method !== 'HEAD')) {
      const fields = { Allow: route === null ? 'GET, HEAD' : 'GET' }
      return this.pageResponse({ ...textPage(405, `${method} is not allowed for this path`), fields }, source)
    }
    if (route !== null) {
      const kind = route.name === 'announce' ? ANNOUNCE : SCRAPE
      return this.routeToTracker(kind, withPasskey(query, route.passkey), client, request.signal)
    }
    // An info_hash on another path means a wrong announce URL. Send a tracker failure, which clients display.
    if (method === 'GET' && /(^|&)info(_|%5f)hash=/i.test(query)) {
      const { tracker } = this.options
      tracker.failWrongPath()
      return trackerResponse(tracker.status, tracker.body)
    }
    return this.routeToPage(request)
  }

  private async routeRpc(
    { head, body, source, signal }: HttpRequest,
    client: ClientAddress | null,
  ): Promise<HttpResponse> {
    const { rpc, counts, onError } = this.options
    const { httpVersion, method, path, fields } = head
    const secure =
      source.secure ||
      (source.trusted && fields.some(([name, value]) => name === 'x-forwarded-proto' && value === 'https'))
    counts.calls++
    try {
      return toHttpResponse(
        await rpc.handle({ httpVersion, method, path, fields, body, client, secure, signal }),
      )
    } catch (error) {
      onError(error)
      return toHttpResponse(errorCallResponse(500, 'internal', 'internal error; see the tracker log'))
    }
  }

  private routeToTracker(
    kind: number,
    query: string,
    client: ClientAddress | null,
    signal: AbortSignal,
  ): Promise<HttpResponse> {
    const { tracker } = this.options
    return new Promise((resolve) => {
      const responder: Responder = {
        codec: null,
        get disconnected() {
          return signal.aborted
        },
        respond: (status, body) => resolve(trackerResponse(status, body)),
      }
      if (tracker.request(kind, query, 0, query.length, client, responder, monotonicMs()))
        responder.respond(tracker.status, tracker.body)
    })
  }

  private async routeToPage({ head, source }: HttpRequest): Promise<HttpResponse> {
    const { counts, budget, pages, onError } = this.options
    counts.pages++
    budget.charge(source.quota, PAGE_WORK_UNITS)
    const page = await renderPage(head, source.secure, pages).catch((error: unknown) => {
      onError(error)
      return textPage(500, 'Internal error; see the tracker log')
    })
    return this.pageResponse(page, source)
  }

  private pageResponse(page: Page, { secure }: ConnectionSource): HttpResponse {
    return pageResponse(secure && this.options.hsts ? { ...page, fields: { ...page.fields, ...HSTS } } : page)
  }
}

const isLoopback = ({ client, trusted }: ConnectionSource): boolean =>
  !trusted && /^127\.|^::1$/.test(addressText(client))

/** Returns a redirect to the same URL over HTTPS, which tracker clients and browsers follow. */
function redirectToTls({ host, path, query }: RequestHead): Page {
  const message = 'TLS is required: use https or wss'
  if (!/^[A-Za-z0-9.:[\]_-]{1,255}$/.test(host)) return textPage(400, message)
  const location = `https://${host}${encodeURI(path)}${query === '' ? '' : `?${query}`}`
  return { ...textPage(307, message), fields: { Location: location } }
}

function pageResponse({ status, type, body, fields, omitDefaultFields }: Page): HttpResponse {
  const bytes = typeof body === 'string' ? Buffer.from(body) : (body as Buffer<ArrayBuffer>)
  const headers = {
    ...contentHeaders(status, type, bytes),
    ...(!omitDefaultFields && PAGE_HEADERS),
    ...fields,
  }
  return { status, headers, body: bytes }
}

/** Builds an HTTP response from a bencoded `body` that has one character per byte. */
function trackerResponse(status: number, body: string): HttpResponse {
  const bytes = Buffer.from(body, 'latin1')
  return { status, headers: contentHeaders(status, 'text/plain', bytes), body: bytes }
}

const contentHeaders = (status: number, type: string, body: Uint8Array): HttpResponse['headers'] => ({
  'Content-Type': type,
  'Content-Length': String(body.length),
  ...(status === UNAVAILABLE && { 'Retry-After': String(RETRY_AFTER_SECONDS) }),
})
