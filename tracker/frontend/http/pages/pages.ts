// Routes the non-tracker pages: the start page, statistics, metrics, probes and the web UI. Their data comes
// from `PageDataSources`.

import type { ProbeResult } from '@skep/runtime/probe-server.ts'
import { METRICS_CONTENT_TYPE } from '@skep/runtime/prometheus.ts'
import { publicAnnounceUrls, servedUrls } from '@skep/wire/tracker/public-urls.ts'
import { headerValue, type RequestHead } from '../request/messages.ts'
import { announceUrls, CONTENT_SECURITY_POLICY, type Stats, startPage, statsPage } from './html.ts'

export type PageDataSources = {
  readonly version: string
  /** The UDP tracker port, or 0 if UDP is disabled. */
  readonly udpPort: number
  /** The values of `--public-url`. Without them, announce URLs use the request's Host header. */
  readonly publicUrls?: readonly string[]
  /** If false, only UDP announce URLs are shown. */
  readonly httpAnnounces?: boolean
  /** With `health`, the health port serves the statistics and metrics instead of this port. */
  readonly statsPort?: 'http' | 'health'
  /** Returns a file of the web UI, or null if there is none at `path`. */
  readonly webUiFile: (path: string, encodings: string) => Page | null
  /** Returns the tracker's statistics, which /stats serves as JSON or HTML. */
  readonly stats: () => object | Promise<object>
  /** Returns the text for /metrics. */
  readonly metricsText: () => Promise<string>
  /** Readiness: the replica has caught up at least once and held a read lease within the last few seconds. */
  readonly ready: () => ProbeResult
  /** Liveness: all threads are running. */
  readonly live: () => ProbeResult
}

export type Page = {
  readonly status: number
  readonly contentType: string
  readonly body: string | Buffer
  /** Header fields in addition to the defaults for pages. */
  readonly extraHeaders?: { readonly [name: string]: string }
  /** If true, the response omits the default header fields (PAGE_HEADERS). */
  readonly omitDefaultHeaders?: true
}

/** Default header fields of every page. */
export const PAGE_HEADERS: { readonly [name: string]: string } = {
  'Cache-Control': 'no-store',
  Vary: 'Accept',
  'X-Content-Type-Options': 'nosniff',
  'Referrer-Policy': 'no-referrer',
  'Content-Security-Policy': CONTENT_SECURITY_POLICY,
}

const TEXT_CONTENT_TYPE = 'text/plain; charset=utf-8'

export function textPage(status: number, body: string): Page {
  return {
    status,
    contentType: TEXT_CONTENT_TYPE,
    body: `${body}\n`,
  }
}

function probePage({ ok, reason, note = '' }: ProbeResult): Page {
  return textPage(ok ? 200 : 503, ok ? `ok${note && `\n${note}`}` : reason)
}

function htmlPage(body: string): Page {
  return { status: 200, contentType: 'text/html; charset=utf-8', body }
}

/** True if the Accept header lists text/html explicitly, as browsers do and API clients do not. */
function acceptsHtml(accept: string): boolean {
  return /(^|[\s,])text\/html\s*(,|;(?!\s*q=0(\.0*)?\s*(,|$))|$)/i.test(accept)
}

const PATHS_LISTED_IN_404 = [
  '/',
  '/announce',
  '/scrape',
  '/app',
  '/stats',
  '/metrics',
  '/livez',
  '/readyz',
] as const

/** Renders the resource at `path`, adapted to the request's Host and Accept headers. */
export async function renderPage(
  { path, host, headerFields }: RequestHead,
  secure: boolean,
  sources: PageDataSources & { readonly httpPort: () => number },
): Promise<Page> {
  const { version, udpPort, ready, publicUrls = [] } = sources
  const urls =
    publicUrls.length === 0
      ? announceUrls(host, udpPort, secure)
      : publicAnnounceUrls(publicUrls, [{ udpPort, httpPort: sources.httpPort(), requiresTls: secure }])
  const announce = servedUrls(urls, sources.httpAnnounces === false)
  const hidesStats = sources.statsPort === 'health'
  if (hidesStats && (path === '/stats' || path === '/metrics')) {
    // The announce URLs are public, and `skep swarms register` reads them from /stats.
    const error = `${path} is served only on the health port (--stats-port health)`
    return { status: 403, contentType: 'application/json', body: `${JSON.stringify({ error, announce })}\n` }
  }
  switch (path) {
    case '/': {
      // If the statistics fail, the start page still shows the announce URLs.
      const figures = (await Promise.resolve(sources.stats()).catch(() => ({}))) as Stats
      const { passkeys, health, healthSummary } = figures
      const shown = hidesStats ? { passkeys, health, healthSummary } : figures
      return htmlPage(startPage(announce, version, ready(), shown))
    }
    case '/stats': {
      const stats = await sources.stats()
      if (acceptsHtml(headerValue(headerFields, 'accept')))
        return htmlPage(statsPage(version, ready(), stats as Stats))
      return {
        status: 200,
        contentType: 'application/json',
        body: `${JSON.stringify({ ...stats, announce }, null, 2)}\n`,
      }
    }
    case '/metrics':
      return {
        status: 200,
        contentType: METRICS_CONTENT_TYPE,
        body: await sources.metricsText(),
      }
    case '/livez':
      return probePage(sources.live())
    case '/readyz':
      return probePage(sources.ready())
    case '/robots.txt':
      return textPage(200, 'User-agent: *\nDisallow: /')
    default: {
      const file = sources.webUiFile(path, headerValue(headerFields, 'accept-encoding'))
      if (file !== null) return file
      return textPage(404, `Not found. This BitTorrent tracker serves ${PATHS_LISTED_IN_404.join(' ')}`)
    }
  }
}
