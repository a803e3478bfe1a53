// Scrapes swarm sizes for paused torrents (BEP 15, 48) every 30 minutes, batching many torrents per request.
// Active torrents get the counts from announce responses instead. Only the first tracker that responds is
// used.

import { decodeScrapeReply, scrapeQuery, scrapeUrl } from '@skep/wire/tracker/http-tracker.ts'
import { fetchWithin } from '../fetch.ts'
import { hostPortOf } from '../address-policy.ts'
import { type AnnounceContext, signerFor, trackerUrlError } from './announce.ts'

const SCRAPE_INTERVAL_MS = 30 * 60_000
/** Delay that batches torrents paused at the same time. */
const BATCH_DELAY_MS = 500
/** Interval for checking which scrapes are due. */
const TICK_MS = 60_000
/** Maximum infohashes per request. A datagram holds 74, and a URL should stay below 4 KiB. */
const MAX_TORRENTS_PER_REQUEST = 50
const HTTP_TIMEOUT_MS = 30_000
const MAX_RESPONSE_BYTES = 64 * 1024

export type SwarmCounts = { readonly seeders: number; readonly leechers: number }

type ScrapeEntry = {
  readonly infoHash: Uint8Array
  readonly urls: readonly string[]
  readonly told: (url: string, counts: SwarmCounts) => void
  /** Index of the URL to try next. */
  at: number
  /** Infinity while a scrape is in flight. */
  dueMs: number
}

export class Scrapes {
  private readonly context: AnnounceContext
  private readonly followed = new Set<ScrapeEntry>()
  private readonly stopping = new AbortController()
  private readonly timer = setInterval(() => this.scrapeDue(), TICK_MS)
  private batchTimer: NodeJS.Timeout | undefined

  constructor(context: AnnounceContext) {
    this.context = context
  }

  /**
   * Starts scraping a torrent. `urls` are announce URLs in order of preference. Returns a function that stops
   * it.
   */
  follow(infoHash: Uint8Array, urls: readonly string[], told: ScrapeEntry['told']): () => void {
    const usable = urls.filter((url) => trackerUrlError(url) === null)
    const asked: ScrapeEntry = { infoHash, urls: usable, told, at: 0, dueMs: 0 }
    if (usable.length > 0) this.followed.add(asked)
    this.scheduleBatch()
    return () => this.followed.delete(asked)
  }

  stop(): void {
    clearInterval(this.timer)
    clearTimeout(this.batchTimer)
    this.stopping.abort()
  }

  private scheduleBatch(): void {
    this.batchTimer ??= setTimeout(() => {
      this.batchTimer = undefined
      this.scrapeDue()
    }, BATCH_DELAY_MS)
  }

  private scrapeDue(): void {
    const due = [...this.followed].filter(({ dueMs }) => dueMs <= performance.now())
    for (const [url, torrents] of Map.groupBy(due, ({ urls, at }) => urls[at]!))
      for (let from = 0; from < torrents.length; from += MAX_TORRENTS_PER_REQUEST)
        void this.scrapeBatch(url, torrents.slice(from, from + MAX_TORRENTS_PER_REQUEST))
  }

  private async scrapeBatch(url: string, torrents: readonly ScrapeEntry[]): Promise<void> {
    for (const one of torrents) one.dueMs = Number.POSITIVE_INFINITY
    const infoHashes = torrents.map(({ infoHash }) => infoHash)
    const counts = await (/^udp:/i.test(url) ? this.byUdp(url, infoHashes) : this.byHttp(url, infoHashes))
    if (this.stopping.signal.aborted) return
    for (const [i, one] of torrents.entries()) {
      const result = counts?.[i]
      if (result === undefined) one.at = (one.at + 1) % one.urls.length
      // Try the next tracker immediately. After the last one, start over at the next interval.
      one.dueMs = performance.now() + (result === undefined && one.at > 0 ? 0 : SCRAPE_INTERVAL_MS)
      if (result !== undefined && this.followed.has(one)) one.told(url, result)
    }
    if (counts === null) this.scheduleBatch()
  }

  /** Returns null if there is no valid response. */
  private async byUdp(url: string, infoHashes: Uint8Array[]): Promise<readonly SwarmCounts[] | null> {
    const hostPort = hostPortOf(url)!
    const resolved = await this.context.reach.resolve(hostPort)
    if (!resolved.ok || this.stopping.signal.aborted) return null
    return await new Promise((resolve) => {
      this.context.udp.ask({
        endpoints: resolved.addresses.map((address) => ({ address, port: hostPort.port })),
        make: (connectionId, transactionId) => ({ kind: 'scrape', connectionId, transactionId, infoHashes }),
        done: (outcome) =>
          resolve(
            outcome.kind === 'answered' && outcome.answer.kind === 'scrape' ? outcome.answer.counts : null,
          ),
      })
    })
  }

  private async byHttp(
    url: string,
    infoHashes: Uint8Array[],
  ): Promise<readonly (SwarmCounts | undefined)[] | null> {
    const asked = scrapeUrl(url.split('#')[0]!)
    if (asked === null) return null
    const { reach, agents, userAgent } = this.context
    const whole = `${asked}${asked.includes('?') ? '&' : '?'}${scrapeQuery(infoHashes)}`
    const fetched = await fetchWithin(signerFor(this.context, url, false)?.url(whole) ?? whole, {
      ...{
        reach,
        agents,
        signal: this.stopping.signal,
        timeoutMs: HTTP_TIMEOUT_MS,
        bytesMost: MAX_RESPONSE_BYTES,
      },
      headers: { 'user-agent': userAgent },
    })
    const reply = fetched.ok ? decodeScrapeReply(fetched.bytes) : null
    if (reply?.kind !== 'scrape') return null
    return infoHashes.map((infoHash) => {
      const counts = reply.files.get(infoHash.toHex())
      return counts && { seeders: counts.complete, leechers: counts.incomplete }
    })
  }
}
