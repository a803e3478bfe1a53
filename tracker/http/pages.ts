// What a browser or a probe sees: the start page, statistics, metrics, liveness and readiness.
// Refuses: to compute any of it; what it shows is handed in.

import type { Head } from './head.ts'
import type { Probe } from './health.ts'
import { announceUrls, type Figures, startPage, statsPage } from './people.ts'

export type PageSources = {
  readonly version: string
  /** Where UDP announces go; 0: nowhere. */
  readonly udpPort: number
  /** The page that shows the cluster to who has a token, with its parts; null: nothing is called so. */
  readonly app: (path: string, encodings: string) => Page | null
  /** JSON of /stats. */
  readonly stats: () => object | Promise<object>
  /** Text of /metrics. */
  readonly metricsText: () => Promise<string>
  /** Caught up once since start, and a lease within the last seconds. */
  readonly ready: () => Probe
  /** All threads alive. */
  readonly live: () => Probe
}

export type Page = {
  readonly status: number
  readonly type: string
  readonly body: string | Buffer
  /** Header fields beside those of all pages. */
  readonly fields?: { readonly [name: string]: string }
  /** There are none beside them. */
  readonly bare?: true
}

const TEXT = 'text/plain; charset=utf-8'
const text = (status: number, body: string): Page => ({ status, type: TEXT, body: `${body}\n` })
const probe = ({ ok, reason, note = '' }: Probe): Page =>
  text(ok ? 200 : 503, ok ? `ok${note && `\n${note}`}` : reason)
const html = (body: string): Page => ({ status: 200, type: 'text/html; charset=utf-8', body })
/** Browsers name it; programs name JSON, or anything. */
const takesHtml = (accept: string): boolean =>
  /(^|[\s,])text\/html\s*(,|;(?!\s*q=0(\.0*)?\s*(,|$))|$)/i.test(accept)

export const PATHS = ['/', '/announce', '/scrape', '/app', '/stats', '/metrics', '/livez', '/readyz'] as const

/** The page of `path`, for who asks from that host and takes that. */
export async function pageOf(
  path: string,
  { host, accept, secure = false, fields }: Pick<Head, 'host' | 'accept' | 'secure' | 'fields'>,
  sources: PageSources,
): Promise<Page> {
  const { version, udpPort, ready } = sources
  switch (path) {
    case '/': {
      // Without its figures the page still says how to announce.
      const figures = (await Promise.resolve(sources.stats()).catch(() => ({}))) as Figures
      return html(startPage(announceUrls(host, udpPort, secure), version, ready(), figures))
    }
    case '/stats': {
      const stats = await sources.stats()
      if (takesHtml(accept)) return html(statsPage(version, ready(), stats as Figures))
      const announce = announceUrls(host, udpPort, secure)
      return {
        status: 200,
        type: 'application/json',
        body: `${JSON.stringify({ ...stats, announce }, null, 2)}\n`,
      }
    }
    case '/metrics':
      return {
        status: 200,
        type: 'text/plain; version=0.0.4; charset=utf-8',
        body: await sources.metricsText(),
      }
    case '/livez':
      return probe(sources.live())
    case '/readyz':
      return probe(sources.ready())
    case '/robots.txt':
      return text(200, 'User-agent: *\nDisallow: /')
    default: {
      const encodings = fields.find(([name]) => name === 'accept-encoding')?.[1] ?? ''
      const part = sources.app(path, encodings)
      if (part !== null) return part
      return text(404, `Nothing here. This is a BitTorrent tracker: it answers ${PATHS.join(' ')}`)
    }
  }
}

/** Whoever asks while it is being made gets the same: a page is made once, however many want it. */
export function together<T>(make: () => Promise<T>): () => Promise<T> {
  let making: Promise<T> | null = null
  return () => {
    making ??= make().finally(() => {
      making = null
    })
    return making
  }
}
