// Scrapes swarm sizes for paused torrents (BEP 15, 48) every 30 minutes, batching many torrents per request.
// Active torrents get the counts from announce responses instead. Only the first tracker that responds is
// used.

import { decodeScrapeReply, scrapeQuery, scrapeUrl } from '@skep/wire/tracker/http-tracker.ts'
import { hostPortOf } from '../../network/address-policy.ts'
import {
  type AnnounceContext,
  chooseSignerForTracker,
  fetchFromTracker,
  trackerUrlError,
} from './announce.ts'

const SCRAPE_INTERVAL_MS = 30 * 60_000
/** Delay before a scrape, so that torrents that are paused together share one request. */
const SCRAPE_BATCH_DELAY_MS = 500
/** Interval for checking which scrapes are due. */
const DUE_CHECK_INTERVAL_MS = 60_000
/** Maximum infohashes per request. A datagram holds 74, and a URL should stay below 4 KiB. */
const MAX_TORRENTS_PER_REQUEST = 50

export type SwarmCounts = { readonly seeders: number; readonly leechers: number }

type ScrapeEntry = {
  readonly infoHash: Uint8Array
  readonly announceUrls: readonly string[]
  readonly onSwarmCounts: (url: string, counts: SwarmCounts) => void
  /** Index of the tracker URL to use for the torrent's next scrape. */
  nextUrlIndex: number
  /** Time of the torrent's next scrape, or Infinity while one is in flight. */
  nextScrapeAtMs: number
}

export class PausedTorrentScraper {
  private readonly context: AnnounceContext
  private readonly scrapedTorrents = new Set<ScrapeEntry>()
  private readonly stopController = new AbortController()
  private readonly dueCheckTimer = setInterval(() => this.scrapeDueTorrents(), DUE_CHECK_INTERVAL_MS)
  private batchTimer: NodeJS.Timeout | undefined

  constructor(context: AnnounceContext) {
    this.context = context
  }

  /**
   * Starts scraping a torrent. `urls` are announce URLs in order of preference. Returns a function that stops
   * it.
   */
  startPeriodicScrape(
    infoHash: Uint8Array,
    urls: readonly string[],
    onSwarmCounts: ScrapeEntry['onSwarmCounts'],
  ): () => void {
    const usable = urls.filter((url) => trackerUrlError(url) === null)
    const entry: ScrapeEntry = {
      infoHash,
      announceUrls: usable,
      onSwarmCounts,
      nextUrlIndex: 0,
      nextScrapeAtMs: 0,
    }
    if (usable.length > 0) this.scrapedTorrents.add(entry)
    this.scheduleBatch()
    return () => this.scrapedTorrents.delete(entry)
  }

  stop(): void {
    clearInterval(this.dueCheckTimer)
    clearTimeout(this.batchTimer)
    this.stopController.abort()
  }

  private scheduleBatch(): void {
    this.batchTimer ??= setTimeout(() => {
      this.batchTimer = undefined
      this.scrapeDueTorrents()
    }, SCRAPE_BATCH_DELAY_MS)
  }

  private scrapeDueTorrents(): void {
    const due = [...this.scrapedTorrents].filter(
      ({ nextScrapeAtMs }) => nextScrapeAtMs <= this.context.addressPolicy.network.now(),
    )
    for (const [url, torrents] of Map.groupBy(
      due,
      ({ announceUrls, nextUrlIndex }) => announceUrls[nextUrlIndex]!,
    ))
      for (let from = 0; from < torrents.length; from += MAX_TORRENTS_PER_REQUEST)
        void this.scrapeBatch(url, torrents.slice(from, from + MAX_TORRENTS_PER_REQUEST))
  }

  private async scrapeBatch(url: string, torrents: readonly ScrapeEntry[]): Promise<void> {
    for (const entry of torrents) entry.nextScrapeAtMs = Number.POSITIVE_INFINITY
    const infoHashes = torrents.map(({ infoHash }) => infoHash)
    const counts = await (/^udp:/i.test(url)
      ? this.scrapeUdp(url, infoHashes)
      : this.scrapeHttp(url, infoHashes))
    if (this.stopController.signal.aborted) return
    for (const [i, entry] of torrents.entries()) {
      const result = counts?.[i]
      if (result === undefined) entry.nextUrlIndex = (entry.nextUrlIndex + 1) % entry.announceUrls.length
      // After a failed scrape, try the next tracker now. After a success or the last tracker, wait an
      // interval.
      entry.nextScrapeAtMs =
        this.context.addressPolicy.network.now() +
        (result === undefined && entry.nextUrlIndex > 0 ? 0 : SCRAPE_INTERVAL_MS)
      if (result !== undefined && this.scrapedTorrents.has(entry)) entry.onSwarmCounts(url, result)
    }
    if (counts === null) this.scheduleBatch()
  }

  /** Scrapes a UDP tracker. Returns the counts per infohash, or null if there is no valid response. */
  private async scrapeUdp(url: string, infoHashes: Uint8Array[]): Promise<readonly SwarmCounts[] | null> {
    const hostPort = hostPortOf(url)!
    const resolved = await this.context.addressPolicy.resolveAllowedAddresses(hostPort)
    if (!resolved.ok || this.stopController.signal.aborted) return null
    return await new Promise((resolve) => {
      this.context.udpClient.startRequest({
        endpoints: resolved.addresses.map((address) => ({ address, port: hostPort.port })),
        buildRequest: (connectionId, transactionId) => ({
          kind: 'scrape',
          connectionId,
          transactionId,
          infoHashes,
        }),
        onOutcome: (outcome) =>
          resolve(
            outcome.kind === 'success' && outcome.response.kind === 'scrape' ? outcome.response.counts : null,
          ),
      })
    })
  }

  private async scrapeHttp(
    url: string,
    infoHashes: Uint8Array[],
  ): Promise<readonly (SwarmCounts | undefined)[] | null> {
    const baseUrl = scrapeUrl(url.split('#')[0]!)
    if (baseUrl === null) return null
    const fullUrl = `${baseUrl}${baseUrl.includes('?') ? '&' : '?'}${scrapeQuery(infoHashes)}`
    const signed = chooseSignerForTracker(this.context, url, false)?.signUrl(fullUrl) ?? fullUrl
    const fetched = await fetchFromTracker(this.context, signed, { signal: this.stopController.signal })
    const reply = fetched.ok ? decodeScrapeReply(fetched.bytes) : null
    if (reply?.kind !== 'scrape') return null
    return infoHashes.map((infoHash) => {
      const counts = reply.files.get(infoHash.toHex())
      return counts && { seeders: counts.complete, leechers: counts.incomplete }
    })
  }
}
