// Routes the requests that the fast path does not handle: pages, errors, and tracker requests in less common
// forms. Tracker requests get the same responses as on the fast path. Methods other than GET and HEAD get a
// 405.

import { isCall } from '../rpc/service.ts'
import type { Waiter } from './announce/pending-request.ts'
import { MAX_TARGET_BYTES } from './announce/query.ts'
import { ANNOUNCE, type HttpTracker, SCRAPE } from './announce/tracker.ts'
import { addressText, type ClientAddress } from './common/address.ts'
import type { HttpCounts } from './common/counters.ts'
import type { ConnectionSource, SlowPathResult } from './connection-owner.ts'
import type { Head } from './head.ts'
import { type Page, type PageSources, pageOf } from './pages/pages.ts'
import { matchTrackerRoute, withPasskey } from './routes.ts'

export type GeneralOptions = {
  readonly tracker: HttpTracker
  readonly counts: HttpCounts
  readonly pages: PageSources
  /** Logs the error when a page fails to render. The client gets a 500. */
  readonly onError: (error: unknown) => void
}

const text = (status: number, body: string, fields: Page['fields'] = {}): SlowPathResult => ({
  kind: 'page',
  page: { status, type: 'text/plain; charset=utf-8', body: `${body}\n`, fields },
})

/**
 * Returns a redirect to the same URL over HTTPS, which tracker clients and browsers follow. Returns null for
 * RPCs over loopback, which need no TLS because they do not cross a network.
 */
export function redirectToTls(
  { host, path, query }: Pick<Head, 'host' | 'path' | 'query'>,
  { asker, trusted }: Pick<ConnectionSource, 'asker' | 'trusted'>,
  counts: HttpCounts,
): Page | null {
  if (isCall(path) && !trusted && /^127\.|^::1$/.test(addressText(asker))) return null
  counts.refusedPlain++
  const validHost = /^[A-Za-z0-9.:[\]_-]{1,255}$/.test(host)
  const location = `https://${host}${encodeURI(path)}${query === '' ? '' : `?${query}`}`
  return {
    status: validHost ? 307 : 400,
    type: 'text/plain; charset=utf-8',
    body: 'Only TLS is spoken here: ask by https, or wss\n',
    ...(validHost && { fields: { Location: location } }),
  }
}

const ERROR_MESSAGES: { readonly [status: number]: string } = {
  400: 'This is no HTTP request',
  408: 'The request did not arrive in time',
  414: `The request is longer than ${MAX_TARGET_BYTES} bytes`,
  431: 'The headers are too long',
  505: 'Only 1.0 and 1.1 of HTTP are spoken here',
}

export function handleGeneralRequest(
  head: Head,
  asker: ClientAddress | null,
  waiter: Waiter,
  nowMs: number,
  { tracker, counts, pages, onError }: GeneralOptions,
): SlowPathResult {
  const { fault, method, path, query } = head
  if (fault !== 0) {
    counts.badRequests++
    return text(fault, ERROR_MESSAGES[fault]!)
  }
  const route = matchTrackerRoute(path)
  if (method !== 'GET' && (route !== null || method !== 'HEAD'))
    return text(405, `${method} is not for this path`, { Allow: route === null ? 'GET, HEAD' : 'GET' })
  if (route !== null) {
    const kind = route.name === 'announce' ? ANNOUNCE : SCRAPE
    const fullQuery = withPasskey(query, route.passkey)
    const completed = tracker.request(kind, fullQuery, 0, fullQuery.length, asker, waiter, nowMs)
    return { kind: completed ? 'tracker' : 'parked' }
  }
  // The client has an announce URL with the wrong path. Respond with a tracker failure, which the client
  // shows to its user.
  if (method === 'GET' && /(^|&)info(_|%5f)hash=/i.test(query)) {
    tracker.misplaced()
    return { kind: 'tracker' }
  }
  counts.pages++
  const rendered = pageOf(path, head, pages).catch((error: unknown): Page => {
    onError(error)
    return { status: 500, type: 'text/plain', body: 'This page could not be made; the log says why\n' }
  })
  return { kind: 'pages', page: rendered }
}
